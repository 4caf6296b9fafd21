//! Protocol between a worker and its parent: packets over a socket, each with a version and a JSON message.
//!
//! A worker is forked by its parent, so both are of one release; the version is for the day when they are not.

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd, RawFd};
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockType, recv, socketpair};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use wasm_primitives::{receive_with_fds, send_with_fds};
use wasm_types::{WasmMetrics, WorkerExit};

/// Protocol version of this release.
const VERSION: u8 = 1;

/// Longest packet. The longest result of a call ([`CallAnswer::MAX_OUTPUT`]) takes at most six times its length as
/// JSON.
const MAX_PACKET: usize = 128 * 1024;

/// Most file descriptors in a packet.
pub const MAX_DESCRIPTORS: usize = 64;

/// Longest wait for a slow parent when the worker sends its last message.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);

/// Message to a worker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ToWorker {
    /// Calls an export in a new instance. The reply is [`FromWorker::Answer`], unless the call is cancelled first.
    /// Standard input, output and error for file commands are attached.
    Call {
        /// Id of the call, chosen by the parent.
        call: u64,
        /// Export and its arguments, or a file command: `ls`, `cat`, `test` or `tar`.
        command: Vec<String>,
    },
    /// Cancels a call and drops its instance.
    Cancel {
        /// Id of the call.
        call: u64,
    },
    /// Requests the metrics: [`FromWorker::Figures`].
    Figures,
}

/// Message from a worker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum FromWorker {
    /// The guest is linked, and listening if it serves HTTP.
    Ready,
    /// A call has ended.
    Answer {
        /// Id of the call.
        call: u64,
        /// Result.
        answer: CallAnswer,
    },
    /// Current metrics.
    Figures(Box<WasmMetrics>),
    /// The worker exits.
    End(WorkerExit),
}

/// Result of a call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallAnswer {
    /// Exit code, as of a shell: 0 for success, 1 if the export returned a failure, 126 if it cannot be called, 127 if
    /// there is none of that name, 134 for a trap.
    pub code: i32,
    /// Returned value, or error message; at most [`CallAnswer::MAX_OUTPUT`].
    pub output: String,
}

impl CallAnswer {
    /// Exit code of an export that returned `false`, or the error of a `result`.
    pub const FAILED: i32 = 1;

    /// Longest output, in bytes, as of a command in a Linux container.
    pub const MAX_OUTPUT: usize = 16 * 1024;

    pub(super) fn new(code: i32, mut output: String) -> Self {
        output.truncate(output.floor_char_boundary(Self::MAX_OUTPUT));
        Self { code, output }
    }
}

/// One end of the socket. Only [`Link::send_waiting`] blocks.
#[derive(Debug)]
pub struct Link(OwnedFd);

impl From<OwnedFd> for Link {
    /// Takes an end of [`Link::pair`] that was inherited.
    fn from(socket: OwnedFd) -> Self {
        Self(socket)
    }
}

impl From<Link> for OwnedFd {
    fn from(link: Link) -> Self {
        link.0
    }
}

impl AsFd for Link {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

impl AsRawFd for Link {
    fn as_raw_fd(&self) -> RawFd {
        self.0.as_raw_fd()
    }
}

impl Link {
    /// Creates a connected pair.
    ///
    /// # Errors
    /// The process or the system has no descriptors left.
    pub fn pair() -> io::Result<(Self, Self)> {
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let (first, second) = socketpair(AddressFamily::Unix, SockType::SeqPacket, None, flags)?;
        Ok((Self(first), Self(second)))
    }

    /// Sends a message.
    ///
    /// # Errors
    /// The other end is closed, or its buffer is full ([`io::ErrorKind::WouldBlock`]).
    pub fn send(&self, message: &impl Serialize) -> io::Result<()> {
        self.send_with_descriptors(message, &[])
    }

    /// Sends a message with at most [`MAX_DESCRIPTORS`] descriptors.
    ///
    /// # Errors
    /// As [`Link::send`].
    pub fn send_with_descriptors(&self, message: &impl Serialize, descriptors: &[BorrowedFd<'_>]) -> io::Result<()> {
        let mut packet = vec![VERSION];
        serde_json::to_writer(&mut packet, message)?;
        if packet.len() > MAX_PACKET {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the message is too long for a packet"));
        }
        send_with_fds(self.as_fd(), &packet, descriptors).map(drop)
    }

    /// Sends a message, and waits for a slow reader.
    ///
    /// # Errors
    /// The other end is closed, or does not read in time.
    pub fn send_waiting(&self, message: &impl Serialize) -> io::Result<()> {
        let deadline = Instant::now() + SEND_TIMEOUT;
        loop {
            match self.send(message) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                result => return result,
            }
            let remaining = deadline.saturating_duration_since(Instant::now());
            let mut poll_fds = [PollFd::new(self.as_fd(), PollFlags::POLLOUT)];
            match poll(&mut poll_fds, PollTimeout::try_from(remaining).unwrap_or(PollTimeout::MAX)) {
                Ok(0) => return Err(io::ErrorKind::TimedOut.into()),
                Ok(_) | Err(Errno::EINTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Receives the next message; `None` if the other end is closed.
    ///
    /// # Errors
    /// There is no message yet ([`io::ErrorKind::WouldBlock`]), or an invalid one.
    pub fn receive<T: DeserializeOwned>(&self) -> io::Result<Option<T>> {
        Ok(self.receive_with_descriptors()?.map(|(message, _)| message))
    }

    /// Receives the next message with its descriptors.
    ///
    /// # Errors
    /// As [`Link::receive`].
    pub fn receive_with_descriptors<T: DeserializeOwned>(&self) -> io::Result<Option<(T, Vec<OwnedFd>)>> {
        // Reads the length first, for a small buffer: a process keeps every page that it has ever touched, and most
        // messages are short.
        let flags = MsgFlags::MSG_PEEK | MsgFlags::MSG_TRUNC;
        let length = match recv(self.0.as_raw_fd(), &mut [], flags) {
            // The other end closed without reading everything. This error comes once, before its remaining messages.
            Err(Errno::ECONNRESET) => recv(self.0.as_raw_fd(), &mut [], flags)?,
            length => length?,
        };
        let mut packet = vec![0; length.min(MAX_PACKET)];
        let (_, descriptors) = receive_with_fds::<MAX_DESCRIPTORS>(self.as_fd(), &mut packet)?;
        match packet.split_first() {
            None => Ok(None),
            Some((&VERSION, body)) if length <= MAX_PACKET => Ok(Some((serde_json::from_slice(body)?, descriptors))),
            Some((version, _)) => {
                let message = format!("unsupported packet: version {version}, {length} bytes");
                Err(io::Error::new(io::ErrorKind::InvalidData, message))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use nix::sys::socket::send;

    use super::*;

    #[test]
    fn messages_arrive_in_order_until_the_other_end_closes() {
        let (parent, worker) = Link::pair().unwrap();
        let error = worker.receive::<ToWorker>().unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::WouldBlock);
        let answer = CallAnswer::new(1, "\u{1}".repeat(CallAnswer::MAX_OUTPUT + 1));
        assert_eq!(answer.output.len(), CallAnswer::MAX_OUTPUT);
        let messages = [FromWorker::Ready, FromWorker::Answer { call: 7, answer }];
        messages.iter().for_each(|message| worker.send_waiting(message).unwrap());
        drop(worker);
        for message in messages {
            assert_eq!(parent.receive().unwrap(), Some(message));
        }
        assert_eq!(parent.receive::<FromWorker>().unwrap(), None);
        assert!(parent.send(&ToWorker::Cancel { call: 7 }).is_err());
    }

    #[test]
    fn invalid_packets_and_other_versions_are_rejected() {
        let (parent, worker) = Link::pair().unwrap();
        let check = |packet: &[u8]| {
            send(worker.as_raw_fd(), packet, MsgFlags::empty()).unwrap();
            parent.receive::<FromWorker>().unwrap_err().kind()
        };
        assert_eq!(check(b"\x01{"), io::ErrorKind::UnexpectedEof);
        assert_eq!(check(b"\x02\"ready\""), io::ErrorKind::InvalidData);
        assert_eq!(check(&vec![VERSION; MAX_PACKET + 1]), io::ErrorKind::InvalidData);
    }
}
