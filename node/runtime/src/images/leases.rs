//! Leases, which protect content from garbage collection although no image refers to it.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use registry_client::Digest;

use super::store::ImageStore;

/// The number of leases on each blob and unpacked layer.
#[derive(Debug, Default)]
pub(super) struct Leases(Mutex<HashMap<Digest, usize>>);

/// A claim on blobs and unpacked layers, which ends when it is dropped or the process exits.
#[derive(Debug)]
pub struct Lease {
    leases: Arc<Leases>,
    digests: Vec<Digest>,
}

impl Leases {
    pub(super) fn acquire(self: &Arc<Self>, digests: Vec<Digest>) -> Lease {
        let mut counts = self.counts();
        for digest in &digests {
            *counts.entry(digest.clone()).or_default() += 1;
        }
        Lease { leases: Arc::clone(self), digests }
    }

    /// Lists the file names of all leased content.
    pub(super) fn names(&self) -> Vec<String> {
        self.counts().keys().map(|digest| digest.hex().to_owned()).collect()
    }

    fn counts(&self) -> MutexGuard<'_, HashMap<Digest, usize>> {
        self.0.lock()
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let mut counts = self.leases.counts();
        for digest in &self.digests {
            match counts.get_mut(digest) {
                Some(count) if *count > 1 => *count -= 1,
                Some(_) | None => drop(counts.remove(digest)),
            }
        }
    }
}

impl ImageStore {
    /// Leases content, which need not exist yet. Whatever exists when this returns stays as long as the lease.
    pub async fn lease(&self, digests: Vec<Digest>) -> Lease {
        // A collection that is running has listed the leases already.
        let _lock = self.pull_lock.read().await;
        self.leases.acquire(digests)
    }
}
