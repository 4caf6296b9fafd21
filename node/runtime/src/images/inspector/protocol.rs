//! The messages between the agent and the inspector, which are always of the same release.
//!
//! A frame is a length of four bytes and that many bytes. The agent sends one [`Request`]. The inspector then sends
//! [`Message`]s, and the agent replies to some of them with a file descriptor. Content is a series of frames that ends with
//! an empty one.

use std::collections::HashSet;
use std::io::{self, Read, Write};
use std::path::PathBuf;

use registry_client::Digest;
use registry_client::manifest::Manifest;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// Maximum size of a frame in bytes.
const MAX_FRAME: usize = 8 << 20;

/// Size of a frame of content in bytes.
const CHUNK: usize = 64 << 10;

/// Maximum number of characters that are kept of the start of a text in an error, and of its end.
const MAX_TEXT_START: usize = 1024;
const MAX_TEXT_END: usize = 512;

/// The task of an inspector, with its limits.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Request {
    pub(super) limits: wasm::CompileLimits,
    pub(super) job: Job,
}

/// The task of an inspector.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::images) enum Job {
    /// Answers with the [`wasm::Artifact`] of a binary.
    Inspect(Digest),
    /// Composes named binaries, the root first, and answers with a [`Composed`].
    Compose(Vec<(String, Digest)>),
    /// Answers with the [`SpinAnswer`] of Spin's artifact, then sends its files and an empty answer.
    SpinArtifact(Box<Manifest>),
    /// The same for an image that has a `/spin.toml`.
    SpinImage {
        /// Directories of the layers, the topmost first.
        layers: Vec<PathBuf>,
        /// An empty directory.
        mount_point: PathBuf,
    },
}

impl Job {
    /// Returns the blobs that the inspector may read.
    pub(super) fn blobs(&self) -> HashSet<Digest> {
        match self {
            Self::Inspect(digest) => [digest.clone()].into(),
            Self::Compose(parts) => parts.iter().map(|(_, digest)| digest.clone()).collect(),
            Self::SpinArtifact(manifest) => manifest.layers.iter().map(|layer| layer.digest.clone()).collect(),
            Self::SpinImage { .. } => HashSet::new(),
        }
    }
}

/// A message of the inspector.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message {
    /// Asks for the descriptor of a blob.
    Open(Digest),
    /// Asks for the descriptor of a URL source.
    Download {
        /// Its URL.
        url: String,
        /// Its digest.
        digest: Digest,
    },
    /// The content of a new blob follows.
    Blob(Digest),
    /// The content of static files follows.
    Stage,
    /// A path of the last such content.
    Place(PathBuf),
    /// A frame with the result follows.
    Answer,
    /// The reason why there is no result.
    Failed(String),
}

/// A composed component.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::images) struct Composed {
    pub(in crate::images) digest: Digest,
    /// Imports that no part satisfies.
    pub(in crate::images) imports: Vec<String>,
}

/// A validated Spin application.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::images) struct SpinAnswer {
    pub(in crate::images) application: Box<spin::Application>,
    /// The blobs to compile, in the order of [`spin::Application::sources`].
    pub(in crate::images) binaries: Vec<Digest>,
    /// The imports and exports of all components together.
    pub(in crate::images) interfaces: wasm::Artifact,
}

/// Leaves out the middle of a long text. Errors end with their cause or remedy.
pub(super) fn shortened(text: &str) -> String {
    let start = text.char_indices().nth(MAX_TEXT_START);
    match start.zip(text.char_indices().nth_back(MAX_TEXT_END)) {
        Some(((start, _), (end, _))) if start < end => format!("{} ... {}", &text[..start], &text[end..]),
        _ => text.to_owned(),
    }
}

fn too_large() -> io::Error {
    io::Error::other(format!("its description has more than {MAX_FRAME} bytes"))
}

fn write_frame(mut output: impl Write, bytes: &[u8]) -> io::Result<()> {
    let length = u32::try_from(bytes.len()).ok().filter(|_| bytes.len() <= MAX_FRAME).ok_or_else(too_large)?;
    output.write_all(&[&length.to_le_bytes()[..], bytes].concat())
}

pub(super) fn read_frame(mut input: impl Read) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    input.read_exact(&mut length)?;
    let length = usize::try_from(u32::from_le_bytes(length)).ok().filter(|length| *length <= MAX_FRAME);
    let mut bytes = vec![0; length.ok_or_else(too_large)?];
    input.read_exact(&mut bytes)?;
    Ok(bytes)
}

/// Sends a value as a frame of JSON.
///
/// # Errors
/// It is too large, or writing fails.
pub fn send(output: impl Write, value: &impl Serialize) -> io::Result<()> {
    write_frame(output, &serde_json::to_vec(value)?)
}

/// Sends [`Message::Answer`] and a result, or nothing if the result is too large.
pub(super) fn send_answer(mut output: impl Write, answer: &impl Serialize) -> io::Result<()> {
    let mut frames = Vec::new();
    send(&mut frames, &Message::Answer)?;
    send(&mut frames, answer)?;
    output.write_all(&frames)
}

/// Receives a frame of JSON.
///
/// # Errors
/// It is too large or invalid, or reading fails.
pub fn receive<T: DeserializeOwned>(input: impl Read) -> io::Result<T> {
    // The parser's message could quote the whole frame.
    serde_json::from_slice(&read_frame(input)?).map_err(|_| io::ErrorKind::InvalidData.into())
}

/// Sends content. It is ended even if it cannot be read, so that the reason can follow.
pub(super) fn send_content(mut output: impl Write, content: &mut dyn Read) -> io::Result<()> {
    let mut chunk = vec![0; CHUNK];
    loop {
        match std_ext::retry_interrupted(|| content.read(&mut chunk)) {
            Ok(0) => return write_frame(output, &[]),
            Ok(count) => write_frame(&mut output, &chunk[..count])?,
            Err(error) => return write_frame(output, &[]).and(Err(error)),
        }
    }
}

/// Reads content up to its end.
pub(super) struct ContentReader<R> {
    input: R,
    frame: io::Cursor<Vec<u8>>,
    has_ended: bool,
}

impl<R: Read> ContentReader<R> {
    pub(super) fn new(input: R) -> Self {
        Self { input, frame: io::Cursor::default(), has_ended: false }
    }
}

impl<R: Read> Read for ContentReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if !self.has_ended && self.frame.position() == self.frame.get_ref().len() as u64 {
            self.frame = io::Cursor::new(read_frame(&mut self.input)?);
            self.has_ended = self.frame.get_ref().is_empty();
        }
        self.frame.read(buffer)
    }
}
