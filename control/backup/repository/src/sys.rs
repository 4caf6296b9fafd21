//! The system call that needs `unsafe`.

#![allow(unsafe_code, reason = "changing the action of a signal is unsafe")]

use nix::sys::signal::{SigHandler, Signal, signal};

/// Makes the process ignore SIGHUP, which `restic unlock` sends to test whether the holder of a lock is alive.
pub(crate) fn ignore_hangup() -> std::io::Result<()> {
    // SAFETY: no handler is installed, and the previous one is not called.
    unsafe { signal(Signal::SIGHUP, SigHandler::SigIgn) }?;
    Ok(())
}
