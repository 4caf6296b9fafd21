//! The content of an upload, and its checksum.

use std::io;
use std::path::PathBuf;
use std::pin::Pin;

use base64::Engine;
use bytes::Bytes;
use futures::{Stream, stream};
use md5::{Digest, Md5};
use tokio::fs::File;
use tokio::io::{AsyncBufRead, AsyncBufReadExt, BufReader};
use tokio_util::io::ReaderStream;

/// Number of bytes that are hashed before other tasks get their turn.
const HASH_CHUNK_SIZE: usize = 256 << 10;

/// Size in bytes of the chunks of a body. Each one that is sent counts as progress.
const SEND_CHUNK_SIZE: usize = 128 << 10;

type Chunks = Pin<Box<dyn Stream<Item = io::Result<Bytes>> + Send + Sync>>;

/// An object or a part that is ready to be uploaded.
#[derive(Debug)]
pub struct Upload {
    pub(super) content: Content,
    pub(super) checksum: String,
}

impl Upload {
    /// Computes the checksum of bytes in memory.
    ///
    /// # Errors
    /// As [`content_md5`].
    pub async fn from_bytes(bytes: Bytes) -> io::Result<Self> {
        let checksum = content_md5(&bytes[..]).await?;
        Ok(Self { content: Content::Memory(bytes), checksum })
    }

    /// Reads a whole file to compute its checksum. Each attempt to upload it reads it again.
    ///
    /// # Errors
    /// If the file cannot be read.
    pub async fn from_file(path: PathBuf) -> io::Result<Self> {
        let file = File::open(&path).await?;
        let length = file.metadata().await?.len();
        let checksum = content_md5(BufReader::with_capacity(HASH_CHUNK_SIZE, file)).await?;
        Ok(Self { content: Content::File { path, length }, checksum })
    }
}

/// The body of a request, which can be read any number of times.
#[derive(Clone, Debug)]
pub(super) enum Content {
    Memory(Bytes),
    File { path: PathBuf, length: u64 },
}

impl Default for Content {
    fn default() -> Self {
        Self::Memory(Bytes::new())
    }
}

impl Content {
    pub(super) fn length(&self) -> u64 {
        match self {
            Self::Memory(bytes) => bytes.len() as u64,
            Self::File { length, .. } => *length,
        }
    }

    pub(super) fn chunks(&self) -> io::Result<Chunks> {
        match self {
            Self::Memory(bytes) => {
                let mut rest = bytes.clone();
                let next = move || (!rest.is_empty()).then(|| Ok(rest.split_to(rest.len().min(SEND_CHUNK_SIZE))));
                Ok(Box::pin(stream::iter(std::iter::from_fn(next))))
            }
            Self::File { path, .. } => {
                let file = File::from_std(std::fs::File::open(path)?);
                Ok(Box::pin(ReaderStream::with_capacity(file, SEND_CHUNK_SIZE)))
            }
        }
    }
}

/// Returns the value of the header `Content-MD5`.
///
/// # Errors
/// If the content cannot be read.
pub async fn content_md5(mut content: impl AsyncBufRead + Unpin) -> io::Result<String> {
    let mut hasher = Md5::new();
    loop {
        let available = content.fill_buf().await?;
        let count = available.len().min(HASH_CHUNK_SIZE);
        hasher.update(&available[..count]);
        content.consume(count);

        match count {
            0 => return Ok(base64::engine::general_purpose::STANDARD.encode(hasher.finalize())),
            HASH_CHUNK_SIZE => tokio::task::yield_now().await,
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_checksum_covers_all_chunks() {
        assert_eq!(content_md5(&b""[..]).await.unwrap(), "1B2M2Y8AsgTpgAmY7PhCfg==");
        assert_eq!(content_md5("a".repeat(1_000_000).as_bytes()).await.unwrap(), "dwfWrk4CfHDuoqk1wilvIQ==");
    }
}
