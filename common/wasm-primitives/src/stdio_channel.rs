//! Standard output and error of a shared worker's guests: packets with a guest's number, the stream and bytes.

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};

use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockType, recv, send, socketpair};

/// Length of a packet's header: the guest's number, and 1 for standard error.
const HEADER: usize = 9;

/// Longest content of a packet. It is short because a reader keeps every page that it has ever touched.
const MAX_CONTENT: usize = 8 * 1024;

/// Output of a guest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StdioPacket {
    /// Number of the guest.
    pub guest: u64,
    /// Whether it is standard error.
    pub is_error: bool,
    /// Content.
    pub text: Vec<u8>,
}

/// One end of the socket.
#[derive(Debug)]
pub struct StdioChannel(OwnedFd);

impl From<OwnedFd> for StdioChannel {
    /// Takes an end of [`StdioChannel::pair`] that was inherited.
    fn from(socket: OwnedFd) -> Self {
        Self(socket)
    }
}

impl From<StdioChannel> for OwnedFd {
    fn from(channel: StdioChannel) -> Self {
        channel.0
    }
}

impl AsFd for StdioChannel {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

impl AsRawFd for StdioChannel {
    fn as_raw_fd(&self) -> i32 {
        self.0.as_raw_fd()
    }
}

impl StdioChannel {
    /// Creates a connected pair.
    ///
    /// # Errors
    /// The process or the system has no descriptors left.
    pub fn pair() -> io::Result<(Self, Self)> {
        let (first, second) = socketpair(AddressFamily::Unix, SockType::SeqPacket, None, SockFlag::SOCK_CLOEXEC)?;
        Ok((Self(first), Self(second)))
    }

    /// Sends output of a guest, and waits for a slow reader.
    ///
    /// # Errors
    /// The other end is closed.
    pub fn write(&self, guest: u64, is_error: bool, text: &[u8]) -> io::Result<()> {
        for part in text.chunks(MAX_CONTENT) {
            let mut packet = Vec::with_capacity(HEADER + part.len());
            packet.extend_from_slice(&guest.to_le_bytes());
            packet.push(u8::from(is_error));
            packet.extend_from_slice(part);
            send(self.as_raw_fd(), &packet, MsgFlags::MSG_NOSIGNAL)?;
        }
        Ok(())
    }

    /// Receives the next packet; `None` if there is none, or if the other end is closed.
    ///
    /// # Errors
    /// The packet is invalid.
    pub fn read(&self) -> io::Result<Option<StdioPacket>> {
        let mut packet = vec![0; HEADER + MAX_CONTENT];
        let length = match recv(self.as_raw_fd(), &mut packet, MsgFlags::MSG_DONTWAIT) {
            Err(nix::errno::Errno::EAGAIN) | Ok(0) => return Ok(None),
            length => length?,
        };
        packet.truncate(length);
        let header = packet.split_first_chunk().and_then(|(guest, rest)| Some((guest, rest.split_first()?)));
        let Some((guest, (stream, text))) = header else {
            return Err(io::Error::new(io::ErrorKind::InvalidData, format!("an invalid packet of {length} bytes")));
        };
        Ok(Some(StdioPacket { guest: u64::from_le_bytes(*guest), is_error: *stream == 1, text: text.to_vec() }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_arrives_in_order_and_in_parts() {
        let (reader, writer) = StdioChannel::pair().unwrap();
        assert_eq!(reader.read().unwrap(), None);
        let long = vec![b'x'; MAX_CONTENT + 1];
        writer.write(7, false, &long).unwrap();
        writer.write(u64::MAX, true, b"oops").unwrap();
        let next = || reader.read().unwrap().unwrap();
        assert_eq!([next(), next()].map(|packet| packet.text).concat(), long);
        assert_eq!(next(), StdioPacket { guest: u64::MAX, is_error: true, text: b"oops".to_vec() });
        send(writer.as_raw_fd(), b"short", MsgFlags::empty()).unwrap();
        assert_eq!(reader.read().unwrap_err().kind(), io::ErrorKind::InvalidData);
        drop(writer);
        assert_eq!(reader.read().unwrap(), None);
    }
}
