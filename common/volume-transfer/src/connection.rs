//! Messages with a length prefix, over a blocking socket.

use std::io::{self, BufRead, BufReader, BufWriter, Read, Write};
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::{CHUNK_SIZE, Reply, Result, TransferError};

/// Maximum length of a message in bytes. The longest one asks for all files of a volume.
const MESSAGE_MAX: u32 = 32 << 20;
/// Maximum time for which a peer may neither send nor read. It allows for hooks, and for syncing a slow disk.
const IDLE_TIMEOUT: Duration = Duration::from_mins(30);

/// One end of a transfer.
#[derive(Debug)]
pub struct Connection {
    reader: BufReader<UnixStream>,
    writer: BufWriter<UnixStream>,
    /// The time after which no message is received.
    deadline: Option<Instant>,
}

impl Connection {
    /// Uses a connected socket.
    ///
    /// # Errors
    /// If the socket cannot be configured.
    pub fn new(socket: UnixStream) -> io::Result<Self> {
        socket.set_read_timeout(Some(IDLE_TIMEOUT))?;
        socket.set_write_timeout(Some(IDLE_TIMEOUT))?;
        let reader = BufReader::with_capacity(CHUNK_SIZE, socket.try_clone()?);
        Ok(Self { reader, writer: BufWriter::with_capacity(CHUNK_SIZE, socket), deadline: None })
    }

    /// Connects to an asynchronous stream. The caller runs the returned future; dropping it breaks the connection.
    ///
    /// # Errors
    /// If no socket can be created.
    pub fn over(
        mut stream: impl AsyncRead + AsyncWrite + Unpin,
    ) -> io::Result<(Self, impl Future<Output = io::Result<()>>)> {
        let (blocking, relayed) = UnixStream::pair()?;
        relayed.set_nonblocking(true)?;

        let relay = async move {
            let mut relayed = tokio::net::UnixStream::from_std(relayed)?;
            tokio::io::copy_bidirectional_with_sizes(&mut stream, &mut relayed, CHUNK_SIZE, CHUNK_SIZE).await.map(drop)
        };
        Ok((Self::new(blocking)?, relay))
    }

    /// Queues a message. It is sent at the latest when this end waits for one.
    ///
    /// # Errors
    /// If the connection is broken, or the message is too long.
    pub fn send(&mut self, message: &impl Serialize) -> Result<()> {
        let bytes = postcard::to_vec(message).map_err(|_| TransferError::Protocol("a message cannot be encoded"))?;
        let length = u32::try_from(bytes.len()).ok().filter(|length| *length <= MESSAGE_MAX);
        let length = length.ok_or(TransferError::Protocol("a message is too long"))?;

        let written = self.writer.write_all(&length.to_le_bytes()).and_then(|()| self.writer.write_all(&bytes));
        written.map_err(TransferError::Connection)
    }

    /// Waits for the next message.
    ///
    /// # Errors
    /// If the connection ends, or the message is invalid.
    pub fn receive<T: DeserializeOwned>(&mut self) -> Result<T> {
        self.apply_deadline().map_err(TransferError::Connection)?;

        let mut length = [0; 4];
        self.writer.flush().and_then(|()| self.reader.read_exact(&mut length)).map_err(TransferError::Connection)?;
        let length = u32::from_le_bytes(length);
        if length > MESSAGE_MAX {
            return Err(TransferError::Protocol("a message is too long"));
        }

        let mut bytes = vec![0; length as usize];
        self.reader.read_exact(&mut bytes).map_err(TransferError::Connection)?;
        postcard::from_bytes(&bytes).map_err(|_| TransferError::Protocol("a message cannot be decoded"))
    }

    pub(crate) fn set_deadline(&mut self, deadline: Option<Instant>) -> io::Result<()> {
        self.deadline = deadline;
        self.reader.get_ref().set_read_timeout(Some(IDLE_TIMEOUT))
    }

    fn apply_deadline(&self) -> io::Result<()> {
        match self.deadline.map(|deadline| deadline.saturating_duration_since(Instant::now())) {
            Some(Duration::ZERO) => Err(io::ErrorKind::TimedOut.into()),
            Some(left) => self.reader.get_ref().set_read_timeout(Some(left.min(IDLE_TIMEOUT))),
            None => Ok(()),
        }
    }

    /// Whether the peer has sent something, or has closed the connection.
    pub(crate) fn is_readable(&mut self) -> Result<bool> {
        self.reader.get_ref().set_nonblocking(true).map_err(TransferError::Connection)?;
        let would_block = self.reader.fill_buf().is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock);
        self.reader.get_ref().set_nonblocking(false).map_err(TransferError::Connection)?;
        Ok(!would_block)
    }

    /// Reports a failure, and waits for the client to disconnect. Closing first could destroy the message on its way.
    ///
    /// # Errors
    /// If the connection is broken.
    pub fn fail(&mut self, message: String) -> Result<()> {
        self.send(&Reply::Failed(message))?;
        let drained = self.writer.flush().and_then(|()| io::copy(&mut self.reader, &mut io::sink()));
        drained.map(drop).map_err(TransferError::Connection)
    }
}
