//! The quota of a store, and what its parts use.

use std::collections::HashMap;

use parking_lot::Mutex;

use super::lock;
use crate::{Error, Result};

/// A part of a store that takes space.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Part {
    Catalog,
    Blobs,
    Database(String),
}

/// The quota of a store, and what its parts use. All sizes are in bytes.
pub(super) struct Quota(Mutex<Usage>);

struct Usage {
    limit: u64,
    parts: HashMap<Part, u64>,
}

impl Usage {
    fn available_to(&self, part: &Part) -> u64 {
        let others: u64 = self.parts.iter().filter(|(other, _)| *other != part).map(|(_, size)| size).sum();
        self.limit.saturating_sub(others)
    }
}

impl Quota {
    pub(super) fn new(limit: u64) -> Self {
        Self(Mutex::new(Usage { limit, parts: HashMap::new() }))
    }

    pub(super) fn limit(&self) -> u64 {
        lock(&self.0).limit
    }

    /// Returns the size of all parts.
    pub(super) fn used(&self) -> u64 {
        lock(&self.0).parts.values().sum()
    }

    /// Returns the bytes that no part uses.
    pub(super) fn room(&self) -> u64 {
        self.limit().saturating_sub(self.used())
    }

    pub(super) fn set_limit(&self, limit: u64) {
        lock(&self.0).limit = limit;
    }

    /// Returns the size that a part may have.
    pub(super) fn available_to(&self, part: &Part) -> u64 {
        lock(&self.0).available_to(part)
    }

    /// Records the size of a part.
    pub(super) fn record(&self, part: Part, size: u64) {
        lock(&self.0).parts.insert(part, size);
    }

    /// Reserves space for blobs. The quota may be exceeded by `credit`, which is about to be released.
    pub(super) fn reserve(&self, size: u64, credit: u64) -> Result<()> {
        let mut usage = lock(&self.0);
        let available = usage.available_to(&Part::Blobs).saturating_add(credit);
        let used = usage.parts.entry(Part::Blobs).or_default();
        if used.saturating_add(size) > available {
            return Err(Error::QuotaExceeded);
        }
        *used += size;
        Ok(())
    }

    /// Releases space of blobs.
    pub(super) fn release(&self, size: u64) {
        lock(&self.0).parts.entry(Part::Blobs).and_modify(|used| *used = used.saturating_sub(size));
    }
}
