//! System calls that signals interrupt.

use std::io;

/// Repeats a system call while signals interrupt it. The kernel does not restart a call on a socket that has a timeout,
/// even for a handler with `SA_RESTART` (see signal(7)).
///
/// # Errors
/// Those of the call, except `EINTR`.
pub fn retry_interrupted<T>(mut call: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match call() {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            result => return result,
        }
    }
}
