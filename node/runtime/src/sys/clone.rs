//! Forks a process into new namespaces and a cgroup.

use std::ffi::{c_int, c_ulong};
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd};

use nix::errno::Errno;

/// Result of [`clone`].
#[derive(Debug)]
pub(crate) enum CloneResult {
    /// In the child.
    Child,
    /// In the parent.
    Parent {
        /// The child.
        pid: i32,
        /// The child.
        pidfd: OwnedFd,
    },
}

/// `struct clone_args` of clone(2), as of Linux 5.7.
#[repr(C)]
#[derive(Default)]
struct CloneArgs {
    flags: u64,
    pidfd: u64,
    child_tid: u64,
    parent_tid: u64,
    exit_signal: u64,
    stack: u64,
    stack_size: u64,
    tls: u64,
    set_tid: u64,
    set_tid_size: u64,
    cgroup: u64,
}

/// Flag for a child that starts in a cgroup of the v2 tree; too large for the type of the other flags.
const CLONE_INTO_CGROUP: u64 = 0x2_0000_0000;

/// Forks this process into new namespaces (`CLONE_NEW…` flags) and into the cgroup of the v2 tree whose directory is
/// given; without one, into the caller's cgroup. The caller must be single-threaded.
pub(crate) fn clone(namespaces: c_int, group: Option<BorrowedFd<'_>>) -> Result<CloneResult, Errno> {
    let mut pidfd: c_int = -1;
    let mut args = CloneArgs {
        flags: flags(namespaces) | flags(libc::CLONE_PIDFD),
        pidfd: (&raw mut pidfd) as u64,
        // A sibling inherits the caller's signal, and the kernel refuses one of its own.
        exit_signal: if namespaces & libc::CLONE_PARENT == 0 { u64::from(libc::SIGCHLD.unsigned_abs()) } else { 0 },
        ..CloneArgs::default()
    };
    if let Some(group) = group {
        args.flags |= CLONE_INTO_CGROUP;
        args.cgroup = u64::from(group.as_raw_fd().unsigned_abs());
    }
    if let Some(address) = thread_id_address() {
        args.flags |= flags(libc::CLONE_CHILD_SETTID) | flags(libc::CLONE_CHILD_CLEARTID);
        args.child_tid = address;
    }
    // SAFETY: the arguments are a valid `clone_args` of the given size, whose pidfd pointer outlives the call and whose
    // pointer to a thread id is the C library's own. Without CLONE_VM and without a stack the child continues here on a
    // copy of the caller's memory, as after fork(2); with one thread no lock of the library can be held by a thread
    // that the child lacks.
    let pid = unsafe { libc::syscall(libc::SYS_clone3, &raw mut args, size_of::<CloneArgs>()) };
    match Errno::result(pid)? {
        0 => Ok(CloneResult::Child),
        pid => {
            // SAFETY: the kernel has stored a new descriptor there, which nobody else owns.
            let pidfd = unsafe { OwnedFd::from_raw_fd(pidfd) };
            Ok(CloneResult::Parent { pid: i32::try_from(pid).map_err(|_| Errno::EOVERFLOW)?, pidfd })
        }
    }
}

fn flags(flags: c_int) -> u64 {
    u64::from(flags.unsigned_abs())
}

/// Returns the address at which the C library stores the id of this thread. Like the library's own fork, ours makes the
/// kernel write the child's id there; otherwise the child would use its parent's id to signal itself. Kernels without
/// checkpointing do not return the address. Then `abort` ends the child by an illegal instruction instead of SIGABRT,
/// with no other effect.
fn thread_id_address() -> Option<u64> {
    const PR_GET_TID_ADDRESS: c_int = 40;
    let mut address: u64 = 0;
    let unused: c_ulong = 0;
    // SAFETY: the kernel writes one pointer, for which there is room, and nothing when it refuses.
    let result = unsafe { libc::prctl(PR_GET_TID_ADDRESS, &raw mut address, unused, unused, unused) };
    (result == 0 && address != 0).then_some(address)
}
