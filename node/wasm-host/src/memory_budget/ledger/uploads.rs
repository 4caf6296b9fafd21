//! The room that uploads get for their buffers, beside the instances.

use super::Ledger;

/// Uploads of each phase can always have the capacity divided by this.
const OWN_SHARE: usize = 16;

/// Beyond that, they leave the capacity divided by this free, by their phase.
const FREE_SHARES: [usize; 2] = [2, 3];

/// The state of an upload. Each has room of its own, so that uploads which wait cannot keep all others from flowing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UploadPhase {
    /// Its request has arrived.
    Waiting,
    /// Its request starts.
    Flowing,
}

impl Ledger {
    pub(in crate::memory_budget) fn has_uploads(&self) -> bool {
        self.uploads != [0; 2]
    }

    /// Charges the buffers of an upload, if there is room. There always is for the first.
    pub(in crate::memory_budget) fn add_upload(&mut self, phase: UploadPhase, bytes: usize) -> bool {
        let charged = self.uploads[phase as usize];
        let left_free = self.initial_exposure().saturating_add(self.capacity / FREE_SHARES[phase as usize]);
        let fits = charged < self.capacity / OWN_SHARE || bytes.saturating_add(left_free) <= self.free();
        if fits {
            self.uploads[phase as usize] += bytes;
            self.overhead += bytes;
        }
        fits
    }

    pub(in crate::memory_budget) fn remove_upload(&mut self, phase: UploadPhase, bytes: usize) {
        self.uploads[phase as usize] -= bytes;
        self.overhead -= bytes;
    }
}
