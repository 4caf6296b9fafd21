//! The signal handler of `wasm run`. It is sound because it makes one call, which is async-signal-safe.
#![allow(unsafe_code, reason = "a signal handler can interrupt any code")]

use nix::sys::signal::{SaFlags, SigAction, SigHandler, SigSet, Signal, raise, sigaction};

/// Turns the first SIGINT into a SIGTERM, on which a server finishes its requests. The second one ends the process.
pub(super) fn terminate_on_first_interrupt() -> nix::Result<()> {
    extern "C" fn terminate(_: libc::c_int) {
        // It fails only for an invalid signal.
        raise(Signal::SIGTERM).unwrap_or_default();
    }

    let flags = SaFlags::SA_RESETHAND | SaFlags::SA_RESTART;
    let action = SigAction::new(SigHandler::Handler(terminate), flags, SigSet::empty());
    // SAFETY: the handler only calls `raise`.
    let previous = unsafe { sigaction(Signal::SIGINT, &action) }?;

    // Shells start background jobs with SIGINT ignored, so that Ctrl-C does not stop them.
    if matches!(previous.handler(), SigHandler::SigIgn) {
        // SAFETY: this action has no handler.
        unsafe { sigaction(Signal::SIGINT, &previous) }?;
    }
    Ok(())
}
