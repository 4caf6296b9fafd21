//! Forks into a cgroup.
#![allow(unsafe_code, reason = "clone3 has no safe wrapper")]

use std::os::fd::{AsRawFd, BorrowedFd};

use nix::errno::Errno;

/// The side of a fork.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fork {
    Child,
    Parent,
}

/// Forks this process, which has one thread, into the cgroup of the v2 tree whose directory is given.
pub(super) fn fork_into(cgroup: Option<BorrowedFd<'_>>) -> Result<Fork, Errno> {
    const CLONE_INTO_CGROUP: u64 = 0x2_0000_0000;
    let (flags, cgroup) = cgroup.map_or((0, 0), |cgroup| (CLONE_INTO_CGROUP, cgroup.as_raw_fd().unsigned_abs().into()));
    let exit_signal = libc::SIGCHLD.unsigned_abs().into();

    // `struct clone_args` of clone(2).
    let arguments: [u64; 11] = [flags, 0, 0, 0, exit_signal, 0, 0, 0, 0, 0, cgroup];
    // SAFETY: the arguments have the given size and contain no pointers. The child continues on a copy of the memory, in
    // which no other thread can hold a lock, because this program starts no threads.
    let pid = unsafe { libc::syscall(libc::SYS_clone3, &raw const arguments, size_of_val(&arguments)) };
    Ok(if Errno::result(pid)? == 0 { Fork::Child } else { Fork::Parent })
}
