//! A table in which calls that arrive in any order find each other.

use std::collections::HashMap;

use tokio::sync::watch;

use crate::error::Error;
use crate::limits::ARRIVAL_WAIT_MAX;

/// A bounded table whose readers can wait for an entry.
#[derive(Debug)]
pub(crate) struct Rendezvous<T> {
    /// The noun for an entry in error messages.
    kind: &'static str,
    capacity: usize,
    entries: watch::Sender<HashMap<String, T>>,
}

/// The owner of an entry, which removes it when dropped.
#[derive(Debug)]
pub(crate) struct Registration<'a, T> {
    table: &'a Rendezvous<T>,
    id: String,
}

impl<T: Clone> Rendezvous<T> {
    pub(crate) fn new(kind: &'static str, capacity: usize) -> Self {
        Self { kind, capacity, entries: watch::Sender::default() }
    }

    /// Adds an entry, unless its id is in use or the table is full.
    pub(crate) fn register(&self, id: &str, value: T) -> Result<Registration<'_, T>, Error> {
        let mut outcome = Ok(());
        self.entries.send_if_modified(|entries| {
            if entries.contains_key(id) {
                outcome = Err(Error::Duplicate { kind: self.kind, id: id.to_owned() });
            } else if entries.len() >= self.capacity {
                outcome = Err(Error::TooMany { kind: self.kind, limit: self.capacity });
            } else {
                entries.insert(id.to_owned(), value);
            }
            outcome.is_ok()
        });
        outcome.map(|()| Registration { table: self, id: id.to_owned() })
    }

    /// Returns an entry that exists now.
    pub(crate) fn get(&self, id: &str) -> Option<T> {
        self.entries.borrow().get(id).cloned()
    }

    /// Returns an entry as soon as it exists, waiting at most [`ARRIVAL_WAIT_MAX`].
    pub(crate) async fn wait_for(&self, id: &str) -> Result<T, Error> {
        let mut changes = self.entries.subscribe();
        let arrival = async { changes.wait_for(|entries| entries.contains_key(id)).await.ok()?.get(id).cloned() };
        let entry = tokio::time::timeout(ARRIVAL_WAIT_MAX, arrival).await.ok().flatten();
        entry.ok_or_else(|| Error::Timeout { awaited: format!("{} {id:?}", self.kind), limit: ARRIVAL_WAIT_MAX })
    }
}

impl<T> Drop for Registration<'_, T> {
    fn drop(&mut self) {
        // The value is dropped outside the lock, and no reader waits for a removal.
        let mut removed = None;
        self.table.entries.send_if_modified(|entries| {
            removed = entries.remove(&self.id);
            false
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_reader_may_arrive_first() {
        let table = Rendezvous::new("build", 1);
        let mut reader = std::pin::pin!(table.wait_for("a"));
        assert!(futures::poll!(&mut reader).is_pending());

        let _entry = table.register("a", 7).unwrap();
        assert_eq!(reader.await.unwrap(), 7);
    }

    #[test]
    fn entries_are_unique_bounded_and_removed() {
        let table = Rendezvous::new("build", 1);
        let entry = table.register("a", 1).unwrap();
        assert!(matches!(table.register("a", 2), Err(Error::Duplicate { .. })));
        assert!(matches!(table.register("b", 2), Err(Error::TooMany { limit: 1, .. })));
        assert_eq!(table.get("a"), Some(1));

        drop(entry);
        assert_eq!(table.get("a"), None);
        assert!(table.register("b", 2).is_ok());
    }
}
