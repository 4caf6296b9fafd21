//! Frames on a stream socket: the length of a message, then the message in postcard. Code travels as a descriptor.

use std::collections::VecDeque;
use std::io::{self, Read};
use std::os::fd::{AsFd, OwnedFd};

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::Interest;
use tokio::net::UnixStream;
use wasm_primitives::receive_with_fds;

/// Longest message: two objects of maximum size, or the columns of fifty thousand nodes.
const LENGTH_MAX: usize = 64 << 20;

/// Bytes read at a time.
const CHUNK: usize = 64 * 1024;

/// A message can't be sent or received.
#[derive(Debug, thiserror::Error)]
pub enum FrameError {
    /// The socket failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The message is invalid.
    #[error("an invalid message: {0}")]
    Content(#[from] postcard::DeserializerError<postcard::UnexpectedEnd, !>),
    /// The message has a value that the format cannot represent.
    #[error("cannot encode a message: {0}")]
    Encoding(#[from] postcard::SerializerError<!, !>),
    /// The message is too long.
    #[error("a message of {0} bytes, the limit is {LENGTH_MAX}")]
    TooLong(usize),
}

/// Encodes a message with its length.
///
/// # Errors
/// It is too long.
pub fn encode_frame(message: &impl Serialize) -> Result<Vec<u8>, FrameError> {
    let mut frame = vec![0; 4];
    postcard::to_extend(message, &mut frame)?;
    let length = frame.len() - 4;
    let prefix = u32::try_from(length).ok().filter(|_| length <= LENGTH_MAX).ok_or(FrameError::TooLong(length))?;
    frame[..4].copy_from_slice(&prefix.to_le_bytes());
    Ok(frame)
}

fn checked_length(prefix: [u8; 4]) -> Result<usize, FrameError> {
    let length = u32::from_le_bytes(prefix) as usize;
    if length > LENGTH_MAX { Err(FrameError::TooLong(length)) } else { Ok(length) }
}

/// Reads the next message from a socket that blocks.
///
/// # Errors
/// The socket failed or timed out, or the message is invalid. Nothing more can be read then.
pub fn read_frame<T: DeserializeOwned>(socket: &mut impl Read) -> Result<T, FrameError> {
    let mut prefix = [0; 4];
    socket.read_exact(&mut prefix)?;
    let mut content = vec![0; checked_length(prefix)?];
    socket.read_exact(&mut content)?;
    Ok(postcard::from_bytes(&content)?)
}

/// Reads messages, and the descriptors that are attached to some.
#[derive(Debug, Default)]
pub struct FrameReader {
    received: Vec<u8>,
    /// Buffer of one read. It is kept, because clearing a new one takes longer than reading a short message.
    chunk: Vec<u8>,
    descriptors: VecDeque<OwnedFd>,
}

impl FrameReader {
    /// Returns the next message; `None` if the other end is closed.
    ///
    /// # Errors
    /// The socket failed, or the message is invalid.
    pub async fn next<T: DeserializeOwned>(&mut self, socket: &UnixStream) -> Result<Option<T>, FrameError> {
        loop {
            if let Some(prefix) = self.received.first_chunk::<4>() {
                let end = 4 + checked_length(*prefix)?;
                if let Some(content) = self.received.get(4..end) {
                    let message = postcard::from_bytes(content)?;
                    self.received.drain(..end);
                    return Ok(Some(message));
                }
            }
            if !self.receive(socket).await? {
                return Ok(None);
            }
        }
    }

    /// The first descriptor that was not taken yet.
    pub fn take_descriptor(&mut self) -> Option<OwnedFd> {
        self.descriptors.pop_front()
    }

    /// Receives more; `false` at the end.
    async fn receive(&mut self, socket: &UnixStream) -> io::Result<bool> {
        self.chunk.resize(CHUNK, 0);
        loop {
            socket.readable().await?;
            let receive = || receive_with_fds::<1>(socket.as_fd(), &mut self.chunk);
            match socket.try_io(Interest::READABLE, receive) {
                Ok((count, descriptors)) => {
                    self.received.extend_from_slice(self.chunk.get(..count).unwrap_or_default());
                    self.descriptors.extend(descriptors);
                    return Ok(count > 0);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
        }
    }
}
