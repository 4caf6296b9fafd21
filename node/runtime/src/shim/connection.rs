//! A connection of an agent, with one request and its replies.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;

use nix::sys::socket::{getsockopt, sockopt::PeerCredentials};
use std_ext::error_chain;

use crate::protocol::{BODY_LIMIT, Reply, Request};
use crate::{sys, wire};

/// Bytes per read: most requests fit. It is one page, because a shim keeps every page that it has ever touched.
const READ_SIZE: usize = 4 * 1024;
/// Most bytes that are queued for a slow agent: the exits of all containers of a shared worker, each with its message.
/// An agent that is disconnected can connect again and gets everything once more.
const OUTGOING_LIMIT: usize = 32 << 20;

/// Result of a read.
#[derive(Debug)]
pub(super) enum Incoming {
    /// No complete request yet.
    Nothing,
    /// A request and its descriptors.
    Request(Request, Vec<OwnedFd>),
    /// The connection is closed or must be closed; with the reason, if it is an error.
    Closed(Option<String>),
}

/// A connection of an agent.
#[derive(Debug)]
pub(super) struct Connection {
    socket: UnixStream,
    version: u8,
    incoming: Vec<u8>,
    descriptors: Vec<OwnedFd>,
    outgoing: Vec<u8>,
}

impl Connection {
    /// Accepts a new connection if its peer has the same user. `version` is that of all frames.
    pub(super) fn accept(socket: UnixStream, version: u8) -> io::Result<Connection> {
        let peer = getsockopt(&socket, PeerCredentials)?;
        if peer.uid() != nix::unistd::geteuid().as_raw() {
            let message = format!("process {} of uid {} may not connect", peer.pid(), peer.uid());
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, message));
        }
        socket.set_nonblocking(true)?;
        Ok(Connection { socket, version, incoming: Vec::new(), descriptors: Vec::new(), outgoing: Vec::new() })
    }

    pub(super) fn fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }

    /// Whether bytes wait to be sent.
    pub(super) fn wants_to_write(&self) -> bool {
        !self.outgoing.is_empty()
    }

    pub(super) fn read(&mut self) -> Incoming {
        let mut buffer = [0; READ_SIZE];
        match sys::receive(self.socket.as_fd(), &mut buffer) {
            Ok((0, _)) => return Incoming::Closed(None),
            Ok((length, descriptors)) => {
                self.incoming.extend_from_slice(&buffer[..length]);
                self.descriptors.extend(descriptors);
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Incoming::Nothing,
            Err(error) => return Incoming::Closed(Some(error.to_string())),
        }
        if self.incoming.len() > BODY_LIMIT + wire::HEADER_LENGTH {
            return Incoming::Closed(Some("the request is too long".to_owned()));
        }
        if self.incoming.starts_with(&wire::SHUTDOWN_FRAME) {
            self.incoming.clear();
            return Incoming::Request(Request::Shutdown, Vec::new());
        }
        match wire::decode(&self.incoming, self.version..=self.version) {
            Ok(None) => Incoming::Nothing,
            Ok(Some((request, used))) => {
                drop(self.incoming.drain(..used));
                Incoming::Request(request, std::mem::take(&mut self.descriptors))
            }
            Err(error) => Incoming::Closed(Some(error_chain(&error))),
        }
    }

    /// Queues a reply and sends as much as the socket accepts.
    pub(super) fn reply(&mut self, reply: &Reply) -> io::Result<()> {
        let frame = wire::encode(reply, self.version)?;
        if self.outgoing.len() + frame.len() > OUTGOING_LIMIT {
            return Err(io::Error::other("the agent does not read its replies"));
        }
        self.outgoing.extend_from_slice(&frame);
        self.flush()
    }

    /// Sends the first reply of a connection with a descriptor, which is attached to its first byte.
    pub(super) fn reply_with_descriptor(&mut self, reply: &Reply, descriptor: Option<&OwnedFd>) -> io::Result<()> {
        let frame = wire::encode(reply, self.version)?;
        let descriptors: Vec<_> = descriptor.iter().map(|fd| fd.as_fd()).collect();
        let sent = sys::send_with_fds(self.socket.as_fd(), &frame, &descriptors)?;
        self.outgoing.extend_from_slice(&frame[sent..]);
        Ok(())
    }

    /// Sends as much as the socket accepts.
    pub(super) fn flush(&mut self) -> io::Result<()> {
        while !self.outgoing.is_empty() {
            match sys::send_with_fds(self.socket.as_fd(), &self.outgoing, &[]) {
                Ok(sent) => drop(self.outgoing.drain(..sent)),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}
