//! Passing descriptors between processes, and registering one with the async runtime.
#![allow(unsafe_code, reason = "the kernel returns descriptors as plain numbers")]

use std::io::{self, IoSlice, IoSliceMut};
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};

use nix::sys::socket::{ControlMessage, ControlMessageOwned, MsgFlags, recvmsg, sendmsg};
use std_ext::retry_interrupted;
use tokio::io::unix::AsyncFd;

use crate::StdioChannel;

/// Registers the output of guests with the tokio runtime.
///
/// # Errors
/// The runtime has no room for it.
pub fn register_output(output: StdioChannel) -> io::Result<AsyncFd<StdioChannel>> {
    // SAFETY: the channel owns its descriptor for as long as it lives, and has no other.
    Ok(unsafe { AsyncFd::register(output) }?)
}

/// Receives bytes and at most `MAX` descriptors; zero bytes mean the end.
///
/// # Errors
/// Those of recvmsg(2).
pub fn receive_with_fds<const MAX: usize>(
    socket: BorrowedFd<'_>,
    buffer: &mut [u8],
) -> io::Result<(usize, Vec<OwnedFd>)> {
    let mut space = nix::cmsg_space!([RawFd; MAX]);
    retry_interrupted(|| {
        let mut parts = [IoSliceMut::new(buffer)];
        let message = recvmsg::<()>(socket.as_raw_fd(), &mut parts, Some(&mut space), MsgFlags::MSG_CMSG_CLOEXEC)?;
        let mut descriptors = Vec::new();
        for control in message.cmsgs()? {
            if let ControlMessageOwned::ScmRights(raw) = control {
                // SAFETY: the kernel made these descriptors for this call, and nobody else knows them.
                descriptors.extend(raw.into_iter().map(|fd| unsafe { OwnedFd::from_raw_fd(fd) }));
            }
        }
        Ok((message.bytes, descriptors))
    })
}

/// Sends bytes with descriptors. Returns the number of bytes sent.
///
/// # Errors
/// Those of sendmsg(2).
pub fn send_with_fds(socket: BorrowedFd<'_>, bytes: &[u8], descriptors: &[BorrowedFd<'_>]) -> io::Result<usize> {
    let raw: Vec<RawFd> = descriptors.iter().map(AsRawFd::as_raw_fd).collect();
    let rights = [ControlMessage::ScmRights(&raw)];
    let control: &[ControlMessage<'_>] = if raw.is_empty() { &[] } else { &rights };
    let parts = [IoSlice::new(bytes)];
    retry_interrupted(|| Ok(sendmsg::<()>(socket.as_raw_fd(), &parts, control, MsgFlags::MSG_NOSIGNAL, None)?))
}
