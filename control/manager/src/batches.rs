//! The periods in which controllers collect events before they decide.

use std::collections::BTreeMap;
use std::time::Duration;

use api::meta::Timestamp;

/// The end of the latest batch of each controller, by its index in the table.
#[derive(Debug, Default)]
pub(crate) struct Batches(BTreeMap<usize, Timestamp>);

impl Batches {
    /// Returns the end of a controller's open batch, or of a new one. `length` may read many objects, so it is called
    /// only for a new batch.
    pub(crate) fn end(&mut self, controller: usize, now: Timestamp, length: impl FnOnce() -> Duration) -> Timestamp {
        let end = self.0.entry(controller).or_insert(now);
        if *end <= now {
            *end = now.checked_add(length()).unwrap_or(now);
        }
        *end
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_join_the_open_batch_of_their_controller() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let length = || Duration::from_secs(5);
        let mut batches = Batches::default();

        assert_eq!(batches.end(0, at(10), length), at(15));
        assert_eq!(batches.end(0, at(14), || panic!("the batch is open")), at(15));
        assert_eq!(batches.end(1, at(14), length), at(19));
        assert_eq!(batches.end(0, at(15), length), at(20));
    }
}
