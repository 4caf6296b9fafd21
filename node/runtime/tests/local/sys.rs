//! System calls of these tests without a safe wrapper in a library.
#![allow(unsafe_code, reason = "raw system calls")]

use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};

use nix::errno::Errno;

/// Duplicates a descriptor of another process. Unlike a file that is opened again, it keeps its opener's credentials.
pub(crate) fn duplicate_from(pid: impl Into<i64>, descriptor: RawFd) -> OwnedFd {
    // SAFETY: both calls take integers only, and return a new descriptor that nobody else owns.
    unsafe {
        let own = |result| OwnedFd::from_raw_fd(RawFd::try_from(Errno::result(result).unwrap()).unwrap());
        let process = own(libc::syscall(libc::SYS_pidfd_open, pid.into(), 0));
        own(libc::syscall(libc::SYS_pidfd_getfd, process.as_raw_fd(), descriptor, 0))
    }
}
