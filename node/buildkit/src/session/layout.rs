//! The transfer of an OCI layout into a directory of the client, which offers it as a containerd content store. The
//! server sends the blobs, and the client writes the index itself.

use std::io;

use bytes::BytesMut;
use futures::StreamExt;
use futures::future::try_join;
use http::{HeaderMap, HeaderName, HeaderValue};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status};

use super::{Session, io_error};
use crate::limits::{CHUNK_BYTES_MAX, QUEUED_PACKETS_MAX};
use crate::proto::Empty;
use crate::proto::session::{WriteAction, WriteRequest};

const WRITE: &str = "/containerd.services.content.v1.Content/Write";
const STORE_HEADER: HeaderName = HeaderName::from_static("buildkit-attachable-store-id");
const TAR_BLOCK_BYTES: usize = 512;

impl Session {
    /// Sends the blobs of an OCI layout, which is read as a tar archive.
    pub(crate) async fn send_layout(&self, mut archive: impl AsyncRead + Unpin) -> io::Result<()> {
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
                self.send_blob(digest, size, (&mut entry).take(size)).await?;
            }
            skip(entry).await?;
        }
    }

    /// Sends a blob, or only its beginning if the client already has it.
    async fn send_blob(&self, digest: String, size: u64, mut content: impl AsyncRead + Unpin) -> io::Result<()> {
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
            let headers = HeaderMap::from_iter([(STORE_HEADER, HeaderValue::from_static("export"))]);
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
