//! A cache for the sources of claimed volumes.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use crate::source::VolumeSource;

/// Sources of claimed volumes, by pod and volume. They must be known while the API is away.
#[derive(Debug, Default)]
pub struct VolumeSourceCache(Mutex<BTreeMap<(String, String), VolumeSource>>);

impl VolumeSourceCache {
    /// Forgets a pod.
    pub fn forget(&self, uid: &str) {
        self.0.lock().retain(|(owner, _), _| owner != uid);
    }

    /// The source of a pod's volume, if it is known.
    pub fn get(&self, uid: &str, volume: &str) -> Option<VolumeSource> {
        let sources = self.0.lock();
        sources.get(&(uid.to_owned(), volume.to_owned())).cloned()
    }

    /// Forgets the source of a pod's volume.
    pub fn remove(&self, uid: &str, volume: &str) {
        self.0.lock().remove(&(uid.to_owned(), volume.to_owned()));
    }

    /// Remembers the source of a pod's volume.
    pub fn insert(&self, uid: &str, volume: &str, source: VolumeSource) {
        let mut sources = self.0.lock();
        sources.insert((uid.to_owned(), volume.to_owned()), source);
    }
}
