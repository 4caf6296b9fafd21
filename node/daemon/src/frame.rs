//! The messages between the agent and a process, on a Unix stream socket.
//!
//! A frame has a header of six bytes: the length of its body (big-endian), the version, and the [`Kind`]. A descriptor
//! travels with the header.
//!
//! A process greets each connection with its configuration, if it has one, and then [`Kind::Hello`]. After that it
//! answers each request with [`Kind::Done`] or [`Kind::Failed`], and may send [`Kind::Report`] at any time.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use tokio::io::{AsyncReadExt, AsyncWriteExt, Interest};
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use wasm_primitives::{receive_with_fds, send_with_fds};

use crate::{Configuration, Sockets};

/// The version of the protocol. A release that changes it must still speak the previous one to adopted processes.
const VERSION: u8 = 1;
const HEADER_LENGTH: usize = 6;
/// Maximum number of sockets of a configuration.
const SOCKETS_MAX: usize = 16_384;
/// The kernel's maximum number of descriptors in a message. With less room, surplus ones would stay open unnoticed.
const DESCRIPTORS_MAX: usize = 253;

/// The type of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A socket of the next configuration, with its name as the body.
    Socket = 1,
    /// The data of a configuration. From the agent, it is a request to apply it.
    Configuration = 2,
    /// The end of the greeting.
    Hello = 3,
    /// A request to finish the open connections and exit. The body is the time limit in seconds, as eight bytes.
    Drain = 4,
    /// A request for the metrics.
    Metrics = 5,
    /// The response to a request that succeeded.
    Done = 6,
    /// The response to a request that failed, with the reason.
    Failed = 7,
    /// The state that the process wants the agent to know.
    Report = 8,
}

impl Kind {
    const ALL: [Self; 8] = [
        Self::Socket,
        Self::Configuration,
        Self::Hello,
        Self::Drain,
        Self::Metrics,
        Self::Done,
        Self::Failed,
        Self::Report,
    ];

    /// Maximum size of the body.
    pub(crate) fn length_max(self) -> usize {
        match self {
            Self::Configuration => 256 << 20,
            Self::Done => 64 << 20,
            Self::Report => 8 << 20,
            Self::Failed => 4096,
            Self::Socket | Self::Hello | Self::Drain | Self::Metrics => 256,
        }
    }

    /// Fails if a body is too long.
    pub(crate) fn check_length(self, length: usize) -> io::Result<()> {
        if length > self.length_max() {
            return Err(invalid(format!("a {self:?} message has {length} bytes; the limit is {}", self.length_max())));
        }
        Ok(())
    }
}

/// A received frame.
#[derive(Debug)]
pub(crate) struct Frame {
    pub kind: Kind,
    pub body: Vec<u8>,
    pub descriptor: Option<OwnedFd>,
}

impl Frame {
    /// The error for a frame that the protocol does not allow here.
    pub(crate) fn unexpected(&self) -> io::Error {
        invalid(format!("unexpected {:?} message", self.kind))
    }
}

fn invalid(message: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}

fn parse_header(header: [u8; HEADER_LENGTH]) -> io::Result<(Kind, usize)> {
    let [length @ .., version, code] = header;
    if version != VERSION {
        return Err(invalid(format!("the message has version {version}; this release reads version {VERSION}")));
    }
    let kind = Kind::ALL.into_iter().find(|kind| *kind as u8 == code);
    let kind = kind.ok_or_else(|| invalid(format!("unknown message type {code}")))?;
    let length = u32::from_be_bytes(length) as usize;
    kind.check_length(length)?;
    Ok((kind, length))
}

/// Returns the length of the body that follows a header.
///
/// # Errors
/// If the header is invalid, or the body would exceed its limit.
pub fn body_length(header: [u8; HEADER_LENGTH]) -> io::Result<usize> {
    Ok(parse_header(header)?.1)
}

/// Reads a frame. If this is cancelled, the connection must be closed.
pub(crate) async fn read(reader: &mut OwnedReadHalf) -> io::Result<Frame> {
    let (mut header, stream) = ([0; HEADER_LENGTH], reader.as_ref());
    let receive = || receive_with_fds::<DESCRIPTORS_MAX>(stream.as_fd(), &mut header);
    let (received, mut descriptors) = stream.async_io(Interest::READABLE, receive).await?;
    reader.read_exact(&mut header[received..]).await?;

    let (kind, length) = parse_header(header)?;
    let mut body = vec![0; length];
    reader.read_exact(&mut body).await?;
    Ok(Frame { kind, body, descriptor: descriptors.pop() })
}

/// Reads the next frame that is not a socket, and returns it with the sockets before it.
pub(crate) async fn read_with_sockets(reader: &mut OwnedReadHalf) -> io::Result<(Frame, Sockets)> {
    let mut sockets = Sockets::new();
    for _ in 0..=SOCKETS_MAX {
        match read(reader).await? {
            Frame { kind: Kind::Socket, body, descriptor: Some(socket) } => {
                sockets.insert(String::from_utf8_lossy(&body).into_owned(), socket.into());
            }
            frame => return Ok((frame, sockets)),
        }
    }
    Err(invalid(format!("a configuration has more than {SOCKETS_MAX} sockets")))
}

/// Writes a frame. If this is cancelled, the connection must be closed.
pub(crate) async fn write(writer: &mut OwnedWriteHalf, kind: Kind, body: &[u8]) -> io::Result<()> {
    write_with(writer, kind, body, &[]).await
}

/// Writes the sockets and the data of a configuration.
pub(crate) async fn write_configuration(writer: &mut OwnedWriteHalf, configuration: &Configuration) -> io::Result<()> {
    for (name, socket) in &configuration.sockets {
        write_with(writer, Kind::Socket, name.as_bytes(), &[socket.as_fd()]).await?;
    }
    write(writer, Kind::Configuration, &configuration.data).await
}

async fn write_with(writer: &mut OwnedWriteHalf, kind: Kind, body: &[u8], fds: &[BorrowedFd<'_>]) -> io::Result<()> {
    kind.check_length(body.len())?;
    let [a, b, c, d] = u32::try_from(body.len()).map_err(io::Error::other)?.to_be_bytes();
    let (header, stream) = ([a, b, c, d, VERSION, kind as u8], writer.as_ref());
    let sent = stream.async_io(Interest::WRITABLE, || send_with_fds(stream.as_fd(), &header, fds)).await?;
    writer.write_all(&header[sent..]).await?;
    writer.write_all(body).await
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::net::UnixStream;

    use super::*;

    async fn read_bytes(bytes: &[u8]) -> io::Result<Frame> {
        let (mut writer, reader) = UnixStream::pair().unwrap();
        writer.write_all(bytes).await.unwrap();
        drop(writer);
        read(&mut reader.into_split().0).await
    }

    #[tokio::test]
    async fn a_large_configuration_arrives_with_its_sockets() {
        let listeners: Vec<_> = (0..300).map(|_| std::net::TcpListener::bind("127.0.0.1:0").unwrap()).collect();
        let named =
            |listener: std::net::TcpListener| (listener.local_addr().unwrap().to_string(), Arc::new(listener.into()));
        let sent =
            Configuration { data: Arc::new(vec![7; 3 << 20]), sockets: listeners.into_iter().map(named).collect() };
        let (agent, process) = UnixStream::pair().unwrap();
        let ((_, mut writer), (mut reader, _open)) = (agent.into_split(), process.into_split());

        let (written, received) = tokio::join!(write_configuration(&mut writer, &sent), read_with_sockets(&mut reader));
        written.unwrap();
        let (frame, sockets) = received.unwrap();
        assert!(frame.kind == Kind::Configuration && frame.body == *sent.data);
        assert_eq!(sockets.len(), 300);
        for (name, socket) in sockets {
            assert_eq!(
                std::net::TcpListener::from(socket.try_clone().unwrap()).local_addr().unwrap().to_string(),
                name
            );
        }
    }

    #[tokio::test]
    async fn the_frames_of_version_1_are_read() {
        let frame = read_bytes(b"\0\0\0\x02\x01\x08{}").await.unwrap();
        assert_eq!((frame.kind, frame.body.as_slice()), (Kind::Report, &b"{}"[..]));
    }

    #[tokio::test]
    async fn invalid_frames_are_refused_with_the_reason() {
        let cases: [(&[u8], &str); 5] = [
            (b"\0\0\0\0\x02\x08", "has version 2"),
            (b"\0\0\0\0\x01\x63", "unknown message type 99"),
            (b"\xff\xff\xff\xff\x01\x08", "the limit is 8388608"),
            (b"\0\0\0\x05\x01\x08ab", "early eof"),
            (b"\0\0", "early eof"),
        ];
        for (bytes, reason) in cases {
            let error = read_bytes(bytes).await.unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }
}
