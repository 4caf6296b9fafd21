//! The protocol between the store's server and its clients.
//!
//! The server begins with a [`Greeting`], the client answers with a [`Hello`], and the server with a [`Welcome`]. Then
//! the client sends [`Request`]s without waiting, and the server sends their [`Response`]s in any order. An
//! optional [`WorkloadProof`] follows the [`Hello`].
//!
//! A frame is a big-endian length of 32 bits and a message in postcard. An empty frame is a heartbeat. The order of
//! variants and fields is part of the format.

use std::io::{self, ErrorKind};
use std::time::Duration;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufWriter};
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::time::timeout;

use super::credential::Nonce;
use crate::Error;
use crate::blobs::ObjectMetadata;
use crate::key_value::{KeyPage, MAX_VALUE, Precondition};
use crate::sql::{MAX_RESULT, SqliteResult, SqliteValue};

/// Version of this protocol.
pub const VERSION: u32 = 2;

/// Maximum length of a frame of the handshake.
pub(super) const MAX_HANDSHAKE: u32 = 1024;

/// Maximum length of a request: the largest value, and room for the rest.
pub(super) const MAX_REQUEST: u32 = 17 << 20;

/// Maximum length of a response: the largest result, and room for the rest.
pub(super) const MAX_RESPONSE: u32 = 65 << 20;

const _: () = assert!(MAX_VALUE < MAX_REQUEST as usize && MAX_RESULT < MAX_RESPONSE as usize);

/// Maximum number of unanswered requests of a connection.
pub(super) const MAX_IN_FLIGHT: usize = 256;

/// Maximum number of databases, uploads and downloads that a connection has open.
pub(super) const MAX_HANDLES: usize = 256;

/// Time without a frame after which a side sends a heartbeat.
const HEARTBEAT: Duration = Duration::from_secs(3);

/// Maximum time for sending or receiving the content of one frame.
const FRAME_TIMEOUT: Duration = Duration::from_secs(30);

/// First message of the server.
#[derive(Debug, Serialize, Deserialize)]
pub struct Greeting {
    /// Newest version that the server speaks. Later versions may only append fields.
    pub(super) version: u32,
    pub(super) nonce: Nonce,
}

/// First message of the client.
#[derive(Debug, Serialize, Deserialize)]
pub struct Hello {
    /// Version that the connection will use.
    pub(super) version: u32,
    pub(super) name: String,
    pub(super) quota: u64,
    pub(super) nonce: Nonce,
    pub(super) proof: Vec<u8>,
}

/// The workload of which the store in the [`Hello`] is a revision, and the proof that the client may use its store.
#[derive(Debug, Serialize, Deserialize)]
pub struct WorkloadProof {
    pub(super) name: String,
    pub(super) proof: Vec<u8>,
}

/// The server's proof, or the reason why it refuses the client.
pub type Welcome = Result<Vec<u8>, String>;

/// An open database, upload or download: the ID of the request that opened it.
pub(super) type Handle = u64;

/// A message of the client.
#[derive(Debug, Serialize, Deserialize)]
pub struct Request {
    pub(super) id: u64,
    pub(super) operation: Operation,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Operation {
    KeyValue {
        label: String,
        operation: KeyValueOperation,
    },
    Blobs {
        container: String,
        operation: BlobOperation,
    },
    Open(Resource),
    Use(Handle, HandleOperation),
    /// Rolls back a transaction, or aborts an upload. It has no response.
    Close(Handle),
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum KeyValueOperation {
    Entry(String),
    Exists(String),
    Keys { prefix: String, cursor: Option<String> },
    Set { key: String, value: Bytes, ttl: Option<Duration>, condition: Option<Precondition> },
    Increment(String, i64),
    SetMany(Vec<(String, Bytes)>),
    DeleteMany(Vec<String>),
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum BlobOperation {
    CreateContainer,
    ContainerCreatedAt,
    DeleteContainer,
    List { after: Option<String> },
    Metadata(String),
    Delete(String),
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Resource {
    Database { label: String },
    Download { container: String, object: String, start: u64, end: u64 },
    Upload { container: String, object: String },
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum HandleOperation {
    Execute(String, Vec<SqliteValue>),
    Read,
    Write(Bytes),
    Commit,
}

/// A message of the server.
#[derive(Debug, Serialize, Deserialize)]
pub struct Response {
    pub(super) id: u64,
    pub(super) result: Result<StoreResult, Failure>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum StoreResult {
    Done,
    Bool(bool),
    Counter(i64),
    Entry(Option<(Bytes, String)>),
    Keys(KeyPage),
    Rows(SqliteResult),
    Time(Option<u64>),
    Names(Vec<String>),
    Metadata(Option<ObjectMetadata>),
    Length(u64),
    Chunk(Option<Bytes>),
}

/// An [`Error`] as it is sent.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Failure {
    NotFound(String),
    InvalidArgument(String),
    QuotaExceeded,
    Failed { attempt: String, cause: String },
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error {
            Error::NotFound(what) => Self::NotFound(what),
            Error::InvalidArgument(message) => Self::InvalidArgument(message),
            Error::QuotaExceeded => Self::QuotaExceeded,
            Error::Failed { attempt, cause } => Self::Failed { attempt, cause: cause.to_string() },
            other => Self::Failed { attempt: "use the default store".to_owned(), cause: other.to_string() },
        }
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::NotFound(what) => Self::NotFound(what),
            Failure::InvalidArgument(message) => Self::InvalidArgument(message),
            Failure::QuotaExceeded => Self::QuotaExceeded,
            Failure::Failed { attempt, cause } => Self::failed(attempt, cause),
        }
    }
}

/// Encodes a message, without its length.
///
/// # Errors
/// The message cannot be serialized.
pub fn encode(message: &impl Serialize) -> io::Result<Vec<u8>> {
    postcard::to_vec(message).map_err(io::Error::other)
}

/// Decodes a message, without its length.
///
/// # Errors
/// The bytes do not begin with such a message.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    postcard::from_bytes(bytes).map_err(|error| io::Error::new(ErrorKind::InvalidData, error))
}

/// An encoded message, and the share of a limit that it holds until it is sent.
pub(super) type Frame = (Vec<u8>, Option<OwnedSemaphorePermit>);

/// Reads the length of the next frame other than a heartbeat. It fails if the peer is silent for `patience`.
pub(super) async fn read_length(
    stream: &mut (impl AsyncRead + Unpin),
    maximum: u32,
    patience: Duration,
) -> io::Result<u32> {
    loop {
        match timeout(patience, stream.read_u32()).await?? {
            0 => {}
            length if length <= maximum => return Ok(length),
            length => return Err(io::Error::new(ErrorKind::InvalidData, format!("a frame has {length} bytes"))),
        }
    }
}

/// Reads the content of a frame.
pub(super) async fn read_content<T: DeserializeOwned>(
    stream: &mut (impl AsyncRead + Unpin),
    length: u32,
) -> io::Result<T> {
    let mut bytes = vec![0; length as usize];
    timeout(FRAME_TIMEOUT, stream.read_exact(&mut bytes)).await??;
    decode(&bytes)
}

/// Reads a message of the handshake.
pub(super) async fn read_handshake<T: DeserializeOwned>(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<T> {
    let length = read_length(stream, MAX_HANDSHAKE, FRAME_TIMEOUT).await?;
    read_content(stream, length).await
}

/// Writes a message of the handshake.
pub(super) async fn write_handshake(
    stream: &mut (impl AsyncWrite + Unpin),
    message: &(impl Serialize + Sync),
) -> io::Result<()> {
    write_frame(stream, &encode(message)?).await
}

async fn write_frame(stream: &mut (impl AsyncWrite + Unpin), content: &[u8]) -> io::Result<()> {
    stream.write_u32(u32::try_from(content.len()).map_err(io::Error::other)?).await?;
    stream.write_all(content).await
}

/// Sends frames, and heartbeats between them, until the channel is closed.
pub(super) async fn write_frames(
    stream: impl AsyncWrite + Unpin,
    mut frames: mpsc::UnboundedReceiver<Frame>,
) -> io::Result<()> {
    let mut stream = BufWriter::new(stream);
    while let Some((content, _share)) = timeout(HEARTBEAT, frames.recv()).await.unwrap_or(Some((Vec::new(), None))) {
        timeout(FRAME_TIMEOUT, write_frame(&mut stream, &content)).await??;
        if frames.is_empty() {
            timeout(FRAME_TIMEOUT, stream.flush()).await??;
        }
    }
    Ok(())
}
