//! Calls without a safe wrapper: registering sockets with the runtime of tasks, and sockets of SCTP.

#![allow(unsafe_code, reason = "tokio wants a promise about the descriptor, and nix does not know SCTP")]

use std::io;
use std::os::fd::{FromRawFd, OwnedFd};

use tokio::io::unix::AsyncFd;

use super::netlink::NetlinkSocket;

/// Lets tasks wait for messages on a socket. Must be called by a task.
pub(crate) fn registered(socket: NetlinkSocket) -> io::Result<AsyncFd<NetlinkSocket>> {
    // SAFETY: the socket owns its descriptor, which it neither closes nor replaces while it exists.
    Ok(unsafe { AsyncFd::register(socket) }?)
}

/// Whether programs of this machine can use SCTP. The kernel loads its module for the first socket, if there is one.
#[must_use]
pub fn has_sctp() -> bool {
    // SAFETY: the call takes only numbers.
    let socket = unsafe { libc::socket(libc::AF_INET, libc::SOCK_STREAM | libc::SOCK_CLOEXEC, libc::IPPROTO_SCTP) };
    // SAFETY: a descriptor that is not negative is new and belongs to nobody else.
    let socket = (socket >= 0).then(|| unsafe { OwnedFd::from_raw_fd(socket) });
    socket.is_some()
}
