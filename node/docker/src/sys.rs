//! System calls without a safe wrapper in a library.
#![allow(unsafe_code, reason = "no library wraps this ioctl")]

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};

/// Whether bytes that were written to a Unix socket have not been read by its peer (`SIOCOUTQ` in unix(7)).
pub(crate) fn has_unread_output(socket: BorrowedFd<'_>) -> io::Result<bool> {
    let mut bytes: libc::c_int = 0;
    // SAFETY: the request writes one integer, to a variable that outlives the call.
    let result = unsafe { libc::ioctl(socket.as_raw_fd(), libc::TIOCOUTQ, &raw mut bytes) };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(bytes > 0) }
}
