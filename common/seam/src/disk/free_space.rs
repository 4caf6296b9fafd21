//! Handling of a full disk. A write either fails, or blocks until there is free space: a late write loses nothing.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

/// Time between two attempts.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, Debug, Default)]
struct SpaceState {
    /// Whether writes block while the disk is full; otherwise they fail.
    wait_when_full: bool,
    /// Number of blocked writes.
    waiting_writes: u32,
}

/// Free space of a disk. Clones share the state.
#[derive(Clone, Debug, Default)]
pub struct FreeSpace(Arc<watch::Sender<SpaceState>>);

impl FreeSpace {
    /// Sets whether writes block their thread while the disk is full. With `false`, writes that are blocked now fail.
    pub fn set_wait_when_full(&self, wait: bool) {
        self.0.send_modify(|state| state.wait_when_full = wait);
    }

    /// Whether a write is blocked because the disk is full.
    #[must_use]
    pub fn is_exhausted(&self) -> bool {
        self.0.borrow().waiting_writes > 0
    }

    /// Returns when a write is blocked because the disk is full.
    pub async fn exhausted(&self) {
        let mut state = self.0.subscribe();
        // The sender lives as long as `self`.
        drop(state.wait_for(|state| state.waiting_writes > 0).await);
    }

    /// Sets whether the disk counts as full, for simulated disks.
    pub(crate) fn set_exhausted(&self, missing: bool) {
        self.0.send_modify(|state| state.waiting_writes = u32::from(missing));
    }

    /// Runs a write, and repeats it while the disk is full, if writes may block. A partial write is repeated as a
    /// whole.
    pub(super) fn retry_while_full<T>(&self, write: impl Fn() -> io::Result<T>) -> io::Result<T> {
        let mut waiting = false;
        let result = loop {
            match write() {
                Err(error) if is_full(&error) && self.0.borrow().wait_when_full => {
                    if !std::mem::replace(&mut waiting, true) {
                        tracing::error!(%error, "disk full; writes wait until there is free space");
                        self.0.send_modify(|state| state.waiting_writes += 1);
                    }
                    std::thread::sleep(RETRY_INTERVAL);
                }
                result => break result,
            }
        };
        if waiting {
            tracing::info!(written = result.is_ok(), "write no longer waits for free space");
            self.0.send_modify(|state| state.waiting_writes -= 1);
        }
        result
    }
}

fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    /// Writes to a disk that is full for some attempts; returns the result and the number of attempts.
    fn check(space: &FreeSpace, full_for: u32) -> (io::Result<()>, u32) {
        let tries = AtomicU32::new(0);
        let result = space.retry_while_full(|| match tries.fetch_add(1, Ordering::Relaxed) {
            nth if nth < full_for => Err(io::ErrorKind::StorageFull.into()),
            _ => Ok(()),
        });
        (result, tries.into_inner())
    }

    #[test]
    fn writes_to_a_full_disk_fail_or_wait_as_configured() {
        let space = FreeSpace::default();
        assert_eq!(check(&space, 1).0.unwrap_err().kind(), io::ErrorKind::StorageFull);
        space.set_wait_when_full(true);
        let (result, tries) = check(&space, 2);
        assert_eq!((result.is_ok(), tries, space.is_exhausted()), (true, 3, false));
        let waiting = std::thread::spawn({
            let space = space.clone();
            move || check(&space, u32::MAX).0
        });
        while !space.is_exhausted() {
            std::thread::yield_now();
        }
        space.set_wait_when_full(false);
        assert!(waiting.join().unwrap().is_err());
    }
}
