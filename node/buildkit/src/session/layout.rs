//! OCI layouts in directories of the client, which offers them as containerd content stores. The server sends and reads
//! blobs, and the client takes care of the index.

use std::io;

use bytes::BytesMut;
use futures::future::try_join;
use futures::{StreamExt, TryStreamExt, stream};
use http::{HeaderMap, HeaderName, HeaderValue};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::io::StreamReader;
use tonic::{Code, Status};

use super::{Session, io_error};
use crate::limits::{CHUNK_BYTES_MAX, QUEUED_PACKETS_MAX};
use crate::proto::Empty;
use crate::proto::session::{ReadRequest, ReadResponse, WriteAction, WriteRequest};

/// The store of `--output type=oci,tar=false`.
pub(crate) const EXPORT_STORE: &str = "export";

const READ: &str = "/containerd.services.content.v1.Content/Read";
const WRITE: &str = "/containerd.services.content.v1.Content/Write";
const STORE_HEADER: HeaderName = HeaderName::from_static("buildkit-attachable-store-id");
const TAR_BLOCK_BYTES: usize = 512;

/// Returns the store of `--cache-from` and `--cache-to` with `type=local`.
pub(crate) fn cache_store(directory: &str) -> String {
    format!("local:{directory}")
}

fn store_header(store: &str) -> io::Result<HeaderMap> {
    Ok(HeaderMap::from_iter([(STORE_HEADER, HeaderValue::from_str(store).map_err(io::Error::other)?)]))
}

impl Session {
    /// Reads a blob of a store.
    pub(super) async fn read_blob(
        &self,
        store: &str,
        digest: &str,
    ) -> io::Result<impl AsyncRead + Send + Unpin + use<>> {
        let request = stream::iter([ReadRequest { digest: digest.to_owned() }]).boxed();
        let chunks = self.streaming::<_, ReadResponse>(READ, store_header(store)?, request).await.map_err(io_error)?;
        Ok(StreamReader::new(chunks.map_ok(|chunk| chunk.data).map_err(io_error)))
    }

    /// Sends the blobs of an OCI layout, which is read as a tar archive.
    pub(crate) async fn send_layout(&self, store: &str, mut archive: impl AsyncRead + Unpin) -> io::Result<()> {
        let mut block = [0; TAR_BLOCK_BYTES];
        loop {
            archive.read_exact(&mut block).await?;
            if block == [0; TAR_BLOCK_BYTES] {
                return skip(archive).await;
            }
            let header = tar::Header::from_byte_slice(&block);
            let size = header.entry_size()?;

            let mut entry = (&mut archive).take(size.next_multiple_of(TAR_BLOCK_BYTES as u64));
            if let Some(digest) = blob_digest(header) {
                self.send_blob(store, digest, size, (&mut entry).take(size)).await?;
            }
            skip(entry).await?;
        }
    }

    /// Sends a blob, or only its beginning if the client already has it.
    async fn send_blob(
        &self,
        store: &str,
        digest: String,
        size: u64,
        mut content: impl AsyncRead + Unpin,
    ) -> io::Result<()> {
        let headers = store_header(store)?;
        let (outgoing, requests) = mpsc::channel(QUEUED_PACKETS_MAX);
        let blob =
            WriteRequest { r#ref: digest.clone(), expected: digest, total: size.cast_signed(), ..Default::default() };

        let write = async move {
            let mut offset = 0;
            loop {
                let mut chunk = BytesMut::with_capacity(CHUNK_BYTES_MAX);
                let length = content.read_buf(&mut chunk).await?;
                let action = if length == 0 { WriteAction::Commit } else { WriteAction::Write };
                let request = WriteRequest { action: action.into(), offset, data: chunk.freeze(), ..blob.clone() };

                // If the call has ended, its next response says why.
                if outgoing.send(request).await.is_err() || length == 0 {
                    return Ok::<_, Status>(());
                }
                offset += (length as u64).cast_signed();
            }
        };
        let confirm = async {
            let mut responses = self.streaming(WRITE, headers, ReceiverStream::new(requests).boxed()).await?;
            while let Some(Empty {}) = responses.message().await? {}
            Ok(())
        };

        match try_join(write, confirm).await {
            Err(status) if status.code() != Code::AlreadyExists => Err(io_error(status)),
            _ => Ok(()),
        }
    }
}

/// Returns the digest of an entry such as `blobs/sha256/…`.
fn blob_digest(header: &tar::Header) -> Option<String> {
    let path = header.path().ok()?;
    let (algorithm, hash) = path.to_str()?.trim_start_matches("./").strip_prefix("blobs/")?.split_once('/')?;
    header.entry_type().is_file().then(|| format!("{algorithm}:{hash}"))
}

async fn skip(mut reader: impl AsyncRead + Unpin) -> io::Result<()> {
    tokio::io::copy(&mut reader, &mut tokio::io::sink()).await.map(drop)
}
