//! Exports images as archives, and pushes them to registries.

use std::io::{self, BufWriter, Write};
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use registry_client::archive::{self, ExportedImage};
use registry_client::manifest::{Document, ImageConfig, Manifest};
use registry_client::{Credentials, Digest, Progress, PushError, Reference};
use tokio::sync::mpsc;

use super::names;
use super::store::{ImageStore, StoredImage};

/// Size of an archive's chunks in bytes, and most chunks that wait for a slow reader.
const CHUNK_SIZE: usize = 1 << 17;
const CHUNKS_MAX: usize = 16;

/// Errors of an export or push.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    /// No image has this name.
    #[error("there is no image {0} on this node: `bireme image ls` lists them")]
    Unknown(String),
    /// Parts of the image are missing, because release 0.1.0 kept only what is needed to run it.
    #[error("{0}: the node has only a part of this image: pull or import it again")]
    Incomplete(String),
    /// The target is no valid reference.
    #[error(transparent)]
    Name(#[from] registry_client::reference::NotAReference),
    /// The target has a digest instead of a tag.
    #[error("{0} is a digest reference: a push needs a tag")]
    Pinned(String),
    /// The registry refused or failed.
    #[error(transparent)]
    Push(#[from] PushError),
}

/// An image with its manifest, whose blobs are all here.
#[derive(Debug)]
pub struct CompleteImage {
    /// The image.
    pub image: Arc<StoredImage>,
    /// Digest of its manifest.
    pub digest: Digest,
    /// Its manifest.
    pub manifest: Manifest,
}

impl ImageStore {
    /// Finds an image whose manifest, config and layers are all in the store.
    ///
    /// # Errors
    /// There is no such image, or a blob is missing.
    pub fn find_complete(&self, name: &str) -> Result<CompleteImage, ExportError> {
        let image = self.find_by_name(name).ok_or_else(|| ExportError::Unknown(name.to_owned()))?;
        let incomplete = || ExportError::Incomplete(name.to_owned());
        let digest = names::digest(&image.image.id).ok_or_else(incomplete)?;
        let bytes = self.blobs.read(&digest).map_err(|_| incomplete())?;
        let Ok(Document::Manifest(manifest)) = Document::parse(&bytes) else { return Err(incomplete()) };
        let mut parts = std::iter::once(&manifest.config).chain(&manifest.layers);
        if !parts.all(|part| self.blobs.has(&part.digest)) {
            return Err(incomplete());
        }
        Ok(CompleteImage { image, digest, manifest: *manifest })
    }

    /// Reads the config of an image: unchanged, and as far as it is an image config.
    pub fn read_config(&self, image: &CompleteImage) -> io::Result<(serde_json::Value, ImageConfig)> {
        let bytes = self.blobs.read(&image.manifest.config.digest)?;
        // Artifacts may have any config, or an empty one.
        let config = serde_json::from_slice(&bytes).unwrap_or_default();
        Ok((config, serde_json::from_slice(&bytes).unwrap_or_default()))
    }

    /// Writes images as an archive, in chunks. An error is the last item.
    ///
    /// # Errors
    /// There is no such image, or a blob is missing.
    pub fn export(self: &Arc<Self>, names: &[String]) -> Result<mpsc::Receiver<io::Result<Bytes>>, ExportError> {
        let exports = names.iter().map(|name| {
            let complete = self.find_complete(name)?;
            let reference = name.parse::<Reference>().ok().filter(|_| self.is_reference(name));
            Ok(ExportedImage { digest: complete.digest, reference })
        });
        let exports = exports.collect::<Result<Vec<_>, ExportError>>()?;
        let (chunks, receiver) = mpsc::channel(CHUNKS_MAX);
        let store = Arc::clone(self);
        tokio::spawn(async move {
            // Prevents garbage collection meanwhile.
            let _lock = store.pull_lock.read().await;
            let blobs = Arc::clone(&store.blobs);
            let sender = chunks.clone();
            let written = tokio::task::spawn_blocking(move || {
                archive::write(&exports, &blobs, BufWriter::with_capacity(CHUNK_SIZE, ChannelWriter(sender)))
            });
            if let Err(error) = written.await.unwrap_or_else(|error| Err(io::Error::other(error))) {
                // If the reader is gone, nobody needs the error.
                chunks.send(Err(error)).await.unwrap_or_default();
            }
        });
        Ok(receiver)
    }

    /// Pushes an image to a registry. Returns the reference with the digest.
    ///
    /// # Errors
    /// The image is incomplete, the target is invalid, or the registry refuses.
    pub fn push<'a>(
        &'a self,
        name: &'a str,
        to: &'a str,
        credentials: Option<&'a Credentials>,
        progress: Option<mpsc::Sender<Progress>>,
    ) -> BoxFuture<'a, Result<Reference, ExportError>> {
        Box::pin(async move {
            let to: Reference = to.parse()?;
            if to.digest().is_some() {
                return Err(ExportError::Pinned(to.to_string()));
            }
            let _lock = self.pull_lock.read().await;
            let complete = self.find_complete(name)?;
            self.client.push(&to, credentials, &self.blobs, &complete.digest, progress).await?;
            for part in std::iter::once(&complete.manifest.config).chain(&complete.manifest.layers) {
                self.records.add_pushed(&part.digest, &to);
            }
            if let Err(error) = self.mark_pushed(&to) {
                tracing::warn!(image = %to, %error, "cannot record that an image was pushed");
            }
            Ok(to.pinned(&complete.digest))
        })
    }
}

/// Sends written bytes over a channel.
struct ChannelWriter(mpsc::Sender<io::Result<Bytes>>);

impl Write for ChannelWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sent = self.0.blocking_send(Ok(Bytes::copy_from_slice(bytes)));
        sent.map(|()| bytes.len()).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
