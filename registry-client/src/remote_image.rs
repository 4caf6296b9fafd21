//! Reads an image's manifest and config at its registry, without pulling it.

use futures::future::BoxFuture;

use crate::client::{Client, Credentials};
use crate::manifest::{DOCUMENT_LENGTH_MAX, Descriptor, Manifest, PlatformPreference};
use crate::pull::PullError;
use crate::reference::Reference;
use crate::source::ImageSource;

/// An image at its registry.
#[derive(Debug)]
pub struct RemoteImage {
    source: ImageSource,
    preferred: PlatformPreference,
}

impl Client {
    /// Returns a reader for an image. Failed requests are not retried, since callers can do without the result.
    ///
    /// # Errors
    /// When the registry's settings cannot be used.
    pub fn remote_image(
        &self,
        reference: &Reference,
        credentials: Option<&Credentials>,
    ) -> Result<RemoteImage, PullError> {
        Ok(RemoteImage { source: self.source(reference, credentials)?.without_retries(), preferred: self.preferred })
    }
}

impl RemoteImage {
    /// Reads its manifest for this machine.
    ///
    /// # Errors
    /// See [`PullError`].
    pub fn manifest(&self) -> BoxFuture<'_, Result<Manifest, PullError>> {
        Box::pin(async move { self.source.resolve(self.preferred, None).await.map(|found| found.manifest) })
    }

    /// Reads a blob that the manifest names, of at most [`DOCUMENT_LENGTH_MAX`] bytes.
    ///
    /// # Errors
    /// See [`PullError`].
    pub fn blob<'a>(&'a self, descriptor: &'a Descriptor) -> BoxFuture<'a, Result<Vec<u8>, PullError>> {
        Box::pin(async move {
            if descriptor.size > DOCUMENT_LENGTH_MAX as u64 {
                let why = format!(
                    "blob {} has {} bytes: the limit is {DOCUMENT_LENGTH_MAX}",
                    descriptor.digest, descriptor.size
                );
                return Err(PullError::Manifest { reference: self.source.name(), why });
            }
            self.source.fetch_small_blob(descriptor).await
        })
    }

    /// Reads at most the first `length` bytes of a blob. Unlike a whole blob, they cannot be checked against its digest.
    ///
    /// # Errors
    /// See [`PullError`].
    pub fn blob_start<'a>(
        &'a self,
        descriptor: &'a Descriptor,
        length: usize,
    ) -> BoxFuture<'a, Result<Vec<u8>, PullError>> {
        Box::pin(self.source.fetch_blob_start(descriptor, length))
    }
}
