//! Locks by key, so that a blob that two tasks need is fetched once.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

/// One lock for each key that is in use.
#[derive(Debug)]
pub struct KeyedLocks<K>(Mutex<HashMap<K, Weak<tokio::sync::Mutex<()>>>>);

/// Holds the lock of a key until it is dropped.
#[derive(Debug)]
#[must_use]
pub struct KeyGuard {
    _guard: OwnedMutexGuard<()>,
}

impl<K> Default for KeyedLocks<K> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Eq + Hash + Clone> KeyedLocks<K> {
    /// Waits for the lock of a key. Check afterwards whether another task has done the work.
    pub async fn lock(&self, key: &K) -> KeyGuard {
        let lock = {
            let mut locks = self.0.lock();
            locks.retain(|_, lock| lock.strong_count() > 0);
            let existing = locks.get(key).and_then(Weak::upgrade);
            existing.unwrap_or_else(|| {
                let lock = Arc::default();
                locks.insert(key.clone(), Arc::downgrade(&lock));
                lock
            })
        };
        KeyGuard { _guard: lock.lock_owned().await }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn a_lock_waits_only_for_the_same_key() {
        let locks = KeyedLocks::default();
        let first = locks.lock(&1).await;
        let _other = locks.lock(&2).await;
        let second = async { tokio::time::timeout(Duration::from_millis(20), locks.lock(&1)).await };
        assert!(second.await.is_err());
        drop(first);
        let _second = locks.lock(&1).await;
    }
}
