//! Fixtures that tests share while they run at the same time, such as a cluster.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::cluster::Cluster;
use super::images::Images;

/// A value that is costly to make and exists once, for as long as a test uses it.
#[derive(Debug)]
pub(crate) struct Shared<T>(Mutex<Weak<T>>);

impl<T> Shared<T> {
    pub(crate) const fn new() -> Self {
        Self(Mutex::new(Weak::new()))
    }

    /// Returns the value that other tests use, or makes a new one.
    pub(crate) fn get(&self, make: impl FnOnce() -> T) -> Arc<T> {
        // A test that panicked in `make` has poisoned the lock, but left nothing behind it.
        let mut current = self.0.lock();
        current.upgrade().unwrap_or_else(|| {
            let value = Arc::new(make());
            *current = Arc::downgrade(&value);
            value
        })
    }
}

/// A cluster and its registry.
#[derive(Debug)]
pub(crate) struct Fixture {
    // Dropped before the registry that it pulls from.
    pub(crate) cluster: Cluster,
    pub(crate) images: Images,
}

/// Returns the shared cluster, which the first test starts.
pub(crate) fn fixture() -> Arc<Fixture> {
    static FIXTURE: Shared<Fixture> = Shared::new();
    let fixture = FIXTURE.get(|| Fixture { cluster: Cluster::start(), images: Images::serve() });
    fixture.cluster.enter_network();
    fixture
}
