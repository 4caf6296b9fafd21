//! Messages to netfilter and to generic netlink families, whose headers have the same size. Requests are answered at once, so
//! a socket needs no task of its own.

use std::io;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};

use nix::errno::Errno;
use nix::sys::socket::{
    AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType, bind, recv, sendto, setsockopt, socket,
    sockopt,
};

/// Length of a netlink header.
const HEADER: usize = 16;
/// Length of the header of netfilter messages, which follows it.
const FAMILY_HEADER: usize = 4;
/// Length of the header of an attribute.
const ATTRIBUTE_HEADER: usize = 4;
/// Bits of an attribute's type that are flags.
const ATTRIBUTE_FLAGS: u16 = 0xc000;
/// Flag of attributes that contain others.
const NESTED: u16 = 0x8000;
/// Size of the receive buffer. The kernel fills at most 32 KiB at once.
const RECEIVE_BUFFER: usize = 1 << 16;
/// Room for the largest batch, and for its answers. The kernel's default would refuse large ones.
const SOCKET_BUFFER: usize = 32 << 20;

const NLMSG_ERROR: u16 = 2;
const NLMSG_DONE: u16 = 3;

/// Flags of requests, from `linux/netlink.h`.
pub(crate) mod flags {
    pub(crate) const REQUEST: u16 = 1;
    pub(crate) const ACK: u16 = 4;
    pub(crate) const DUMP: u16 = 0x300;
    pub(crate) const CREATE: u16 = 0x400;
    pub(crate) const APPEND: u16 = 0x800;
}

/// A message, or several ones, as they are built.
#[derive(Debug, Default)]
pub(crate) struct MessageBuffer(Vec<u8>);

impl MessageBuffer {
    /// Appends a message of a netfilter subsystem. `kind` contains the subsystem and the operation.
    pub(crate) fn message(&mut self, kind: u16, flags: u16, family: u8, resource: u16, body: impl FnOnce(&mut Self)) {
        let start = self.0.len();
        self.0.extend_from_slice(&[0; 4]);
        self.0.extend_from_slice(&kind.to_ne_bytes());
        self.0.extend_from_slice(&flags.to_ne_bytes());
        self.0.extend_from_slice(&[0; 8]);
        self.0.extend_from_slice(&[family, 0]);
        self.0.extend_from_slice(&resource.to_be_bytes());
        body(self);
        let length = u32::try_from(self.0.len() - start).unwrap_or(u32::MAX);
        self.0[start..start + 4].copy_from_slice(&length.to_ne_bytes());
    }

    /// Appends a command for a generic netlink family.
    pub(crate) fn command(&mut self, family: u16, flags: u16, command: u8, body: impl FnOnce(&mut Self)) {
        self.message(family, flags, command, 0, body);
    }

    /// Appends an attribute.
    pub(crate) fn attribute(&mut self, kind: u16, value: &[u8]) {
        self.attribute_with(kind, |buffer| buffer.0.extend_from_slice(value));
    }

    /// Appends a text with its final zero.
    pub(crate) fn text(&mut self, kind: u16, text: &str) {
        self.attribute_with(kind, |buffer| {
            buffer.0.extend_from_slice(text.as_bytes());
            buffer.0.push(0);
        });
    }

    /// Appends an attribute that contains others.
    pub(crate) fn nested(&mut self, kind: u16, content: impl FnOnce(&mut Self)) {
        self.attribute_with(kind | NESTED, content);
    }

    fn attribute_with(&mut self, kind: u16, content: impl FnOnce(&mut Self)) {
        let start = self.0.len();
        self.0.extend_from_slice(&[0; 2]);
        self.0.extend_from_slice(&kind.to_ne_bytes());
        content(self);
        let length = u16::try_from(self.0.len() - start).unwrap_or(u16::MAX);
        self.0[start..start + 2].copy_from_slice(&length.to_ne_bytes());
        self.0.resize(self.0.len().next_multiple_of(4), 0);
    }

    /// Appends attributes as the kernel sent them.
    pub(crate) fn append(&mut self, attributes: &[u8]) {
        self.0.extend_from_slice(attributes);
    }

    /// Number of bytes.
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }
}

/// Iterates over attributes, as kind and value.
pub(crate) fn attributes(mut bytes: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    std::iter::from_fn(move || {
        let (head, _) = bytes.split_first_chunk::<ATTRIBUTE_HEADER>()?;
        let length = usize::from(u16::from_ne_bytes([head[0], head[1]]));
        let kind = u16::from_ne_bytes([head[2], head[3]]) & !ATTRIBUTE_FLAGS;
        let value = bytes.get(ATTRIBUTE_HEADER..length)?;
        bytes = bytes.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some((kind, value))
    })
}

/// Returns the value of the first attribute of a kind.
pub(crate) fn find_attribute(bytes: &[u8], kind: u16) -> Option<&[u8]> {
    attributes(bytes).find(|(candidate, _)| *candidate == kind).map(|(_, value)| value)
}

/// A netlink socket in one network namespace.
#[derive(Debug)]
pub(crate) struct NetlinkSocket(OwnedFd);

impl AsRawFd for NetlinkSocket {
    fn as_raw_fd(&self) -> RawFd {
        self.0.as_raw_fd()
    }
}

impl NetlinkSocket {
    /// Opens a socket to netfilter, in the network namespace of the calling thread.
    pub(crate) fn netfilter() -> io::Result<Self> {
        Self::open(SockProtocol::NetlinkNetFilter)
    }

    /// Opens a socket to the generic families.
    pub(crate) fn generic() -> io::Result<Self> {
        Self::open(SockProtocol::NetlinkGeneric)
    }

    /// Opens a socket that receives the notifications of a netfilter group. It keeps the default size of its buffer.
    pub(crate) fn subscribed(group: u32) -> io::Result<Self> {
        let socket =
            socket(AddressFamily::Netlink, SockType::Raw, SockFlag::SOCK_CLOEXEC, SockProtocol::NetlinkNetFilter)?;
        bind(socket.as_raw_fd(), &NetlinkAddr::new(0, 1 << (group - 1)))?;
        Ok(Self(socket))
    }

    fn open(protocol: SockProtocol) -> io::Result<Self> {
        let socket = socket(AddressFamily::Netlink, SockType::Raw, SockFlag::SOCK_CLOEXEC, protocol)?;
        // Without the right to exceed the system's limits, small batches still work.
        setsockopt(&socket, sockopt::SndBufForce, &SOCKET_BUFFER).ok();
        setsockopt(&socket, sockopt::RcvBufForce, &SOCKET_BUFFER).ok();
        Ok(Self(socket))
    }

    /// Sends messages that the kernel answers only if one fails.
    pub(crate) fn send(&self, buffer: &MessageBuffer) -> io::Result<()> {
        self.transmit(buffer)?;
        // The kernel has handled the messages when `sendto` returns. All answers must be read, or they would be taken
        // for those to the next request.
        let mut first = Ok(());
        loop {
            match self.receive(MsgFlags::MSG_DONTWAIT, |_, _| ()) {
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return first,
                Err(error) => first = first.and(Err(error)),
            }
        }
    }

    /// Sends a request for a list, and passes each message of the answer to a function, without its headers.
    pub(crate) fn list(&self, buffer: &MessageBuffer, mut each: impl FnMut(&[u8])) -> io::Result<()> {
        self.transmit(buffer)?;
        while !self.receive(MsgFlags::empty(), |_, body| each(body))? {}
        Ok(())
    }

    /// Passes the kind and the body of each message that has arrived to a function. Fails with `WouldBlock` if there are none.
    pub(crate) fn receive_arrived(&self, each: impl FnMut(u16, &[u8])) -> io::Result<()> {
        self.receive(MsgFlags::MSG_DONTWAIT, each).map(drop)
    }

    /// Sends messages, and leaves the answers in the socket.
    pub(crate) fn transmit(&self, MessageBuffer(bytes): &MessageBuffer) -> io::Result<()> {
        sendto(self.0.as_raw_fd(), bytes, &NetlinkAddr::new(0, 0), MsgFlags::empty())?;
        Ok(())
    }

    /// Receives one packet. Returns whether it ends the answer.
    fn receive(&self, flags: MsgFlags, mut each: impl FnMut(u16, &[u8])) -> io::Result<bool> {
        let mut buffer = vec![0; RECEIVE_BUFFER];
        let length = recv(self.0.as_raw_fd(), &mut buffer, flags)?;
        let mut rest = &buffer[..length];
        while let Some((header, _)) = rest.split_first_chunk::<HEADER>() {
            let length = u32::from_ne_bytes([header[0], header[1], header[2], header[3]]) as usize;
            let Some(body) = rest.get(HEADER..length) else { break };
            match u16::from_ne_bytes([header[4], header[5]]) {
                NLMSG_DONE => return Ok(true),
                NLMSG_ERROR => {
                    let code = body.first_chunk::<4>().map_or(0, |code| i32::from_ne_bytes(*code));
                    return if code == 0 { Ok(true) } else { Err(Errno::from_raw(-code).into()) };
                }
                kind => each(kind, body.get(FAMILY_HEADER..).unwrap_or_default()),
            }
            rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
        }
        Ok(false)
    }
}
