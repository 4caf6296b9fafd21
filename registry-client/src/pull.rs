//! Pulls images and artifacts into a [`BlobStore`].

use std::sync::{Arc, OnceLock};

use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt};
use tokio::sync::mpsc;

use crate::authenticator::Actions;
use crate::blobs::BlobStore;
use crate::client::{Client, Credentials};
use crate::digest::Digest;
use crate::hosts::HostError;
use crate::manifest::{Descriptor, Manifest};
use crate::progress::{Meter, Progress};
use crate::reference::Reference;
use crate::request_error::TRIES;
use crate::source::{AccessCheck, ImageSource, ResolvedManifest};

/// Blobs of one image that are fetched at the same time: enough to fill a link, without a heavy load on the registry.
pub const PARALLEL_BLOBS: usize = 4;

/// The stored content that a pull may use without fetching it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReusePolicy {
    /// All content, for a user who can read the whole store anyway.
    Any,
    /// Only content that the pull is proven to have access to.
    Proven,
}

/// A pulled image. All its blobs are in the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PulledImage {
    /// Digest of the manifest for this machine.
    pub digest: Digest,
    /// Digest of the index that the reference names, if the image is for several platforms.
    pub index: Option<Digest>,
    /// The manifest.
    pub manifest: Manifest,
}

/// Failure of a pull.
#[derive(Debug, thiserror::Error)]
pub enum PullError {
    /// The registry has no such image, or hides it.
    #[error(
        "{reference}: not found in the registry; check the name and the tag, and whether it needs a pull secret{tried}"
    )]
    NotFound {
        /// Reference of the image.
        reference: String,
        /// End of the message that lists the hosts; empty without mirrors.
        tried: String,
    },
    /// The registry refuses the credentials.
    #[error("{reference}: the registry refuses the credentials: {why}")]
    Denied {
        /// Reference of the image.
        reference: String,
        /// Message of the registry.
        why: String,
    },
    /// The registry cannot be reached or fails, also after retries.
    #[error("{reference}: cannot fetch {what}: {cause}")]
    Unreachable {
        /// Reference of the image.
        reference: String,
        /// Manifest or blob.
        what: String,
        /// Cause, with its own causes.
        cause: String,
    },
    /// The registry refuses the request or breaks the protocol, or the settings for it are invalid.
    #[error("{reference}: the registry refuses {what}: {cause}")]
    Refused {
        /// Reference of the image.
        reference: String,
        /// Manifest or blob.
        what: String,
        /// Message of the registry, or reason.
        cause: String,
    },
    /// The content does not have the expected digest.
    #[error(
        "{reference}: {what} has digest {got}, not {wanted}: the content was altered on the way or in the registry"
    )]
    Mismatch {
        /// Reference of the image.
        reference: String,
        /// Manifest or blob.
        what: String,
        /// Expected digest.
        wanted: Digest,
        /// Digest of the received content.
        got: Digest,
    },
    /// The manifest is invalid, or has no image for this machine.
    #[error("{reference}: {why}")]
    Manifest {
        /// Reference of the image.
        reference: String,
        /// Reason.
        why: String,
    },
    /// The disk cannot be written.
    #[error("{reference}: cannot store {what}: {cause}")]
    Disk {
        /// Reference of the image.
        reference: String,
        /// Manifest or blob.
        what: String,
        /// Cause.
        #[source]
        cause: std::io::Error,
    },
}

impl Client {
    /// Returns the mirrors and the registry of an image.
    pub(crate) fn source(
        &self,
        reference: &Reference,
        credentials: Option<&Credentials>,
    ) -> Result<ImageSource, PullError> {
        let invalid = |error: HostError| PullError::Refused {
            reference: reference.to_string(),
            what: "anything".to_owned(),
            cause: error.to_string(),
        };
        let registry = self.registry(reference, credentials, Actions::Pull).map_err(invalid)?;
        let mut mirrors = self.mirrors(reference, credentials).map_err(invalid)?;
        mirrors.pop_if(|last| last.base_url == registry.base_url);

        // A mirror that fails is skipped; the registry is tried again.
        let remotes = mirrors.into_iter().map(|mirror| (mirror, 1)).chain([(registry, TRIES)]).collect();
        Ok(ImageSource {
            reference: reference.clone(),
            remotes,
            manifests: self.manifests.clone(),
            manifest_source: OnceLock::new(),
            records: self.records.clone(),
            access: (self.reuse == ReusePolicy::Proven)
                .then(|| Box::new(AccessCheck::new(self.clone(), credentials.cloned()))),
            slots: Arc::clone(&self.slots),
        })
    }

    /// Finds the manifest for this machine. The other blobs can then be fetched.
    ///
    /// # Errors
    /// See [`PullError`].
    pub fn resolve<'a>(
        &'a self,
        reference: &'a Reference,
        credentials: Option<&'a Credentials>,
    ) -> BoxFuture<'a, Result<ResolvedImage, PullError>> {
        Box::pin(async move {
            let source = self.source(reference, credentials)?;
            let ResolvedManifest { digest, index, manifest, bytes } =
                source.resolve(self.preferred, self.platform.as_ref()).await?;
            Ok(ResolvedImage { digest, index, manifest, bytes, source })
        })
    }

    /// Fetches and verifies the manifest, config and layers that the store does not have yet.
    ///
    /// # Errors
    /// See [`PullError`].
    pub fn pull<'a>(
        &'a self,
        reference: &'a Reference,
        credentials: Option<&'a Credentials>,
        blobs: &'a Arc<BlobStore>,
        progress: Option<mpsc::Sender<Progress>>,
    ) -> BoxFuture<'a, Result<PulledImage, PullError>> {
        Box::pin(async move {
            let image = self.resolve(reference, credentials).await?;
            image.store_manifest(blobs)?;
            let meter = image.meter(progress);
            // Futures that are created beforehand let the compiler see that the whole pull is `Send`.
            let fetches: Vec<_> = image.parts().into_iter().map(|part| image.fetch(part, blobs, &meter)).collect();
            futures::stream::iter(fetches).buffer_unordered(PARALLEL_BLOBS).try_collect::<Vec<()>>().await?;
            Ok(PulledImage { digest: image.digest, index: image.index, manifest: image.manifest })
        })
    }
}

/// An image that was found at its registry.
#[derive(Debug)]
pub struct ResolvedImage {
    /// Digest of its manifest for this machine.
    pub digest: Digest,
    /// Digest of the index that the reference names, if the image is for several platforms.
    pub index: Option<Digest>,
    /// The manifest.
    pub manifest: Manifest,
    bytes: Vec<u8>,
    source: ImageSource,
}

impl ResolvedImage {
    /// Stores the manifest.
    ///
    /// # Errors
    /// When the disk cannot be written.
    pub fn store_manifest(&self, blobs: &BlobStore) -> Result<(), PullError> {
        let disk = |cause| PullError::Disk { reference: self.source.name(), what: "the manifest".into(), cause };
        blobs.put(&self.bytes).map(drop).map_err(disk)
    }

    /// Returns the config and the layers, each once.
    #[must_use]
    pub fn parts(&self) -> Vec<&Descriptor> {
        let mut parts: Vec<&Descriptor> = Vec::new();
        for part in std::iter::once(&self.manifest.config).chain(&self.manifest.layers) {
            if parts.iter().all(|other| other.digest != part.digest) {
                parts.push(part);
            }
        }
        parts
    }

    /// Returns a meter for the bytes of all parts.
    #[must_use]
    pub fn meter(&self, progress: Option<mpsc::Sender<Progress>>) -> Meter {
        Meter::new(self.parts().iter().map(|part| part.size).fold(0, u64::saturating_add), progress)
    }

    /// Fetches a blob into the store, unless it is there and the client's [`ReusePolicy`] allows its use, and verifies it.
    /// A later call resumes a blob that broke off.
    ///
    /// # Errors
    /// See [`PullError`].
    pub fn fetch<'a>(
        &'a self,
        part: &'a Descriptor,
        blobs: &'a Arc<BlobStore>,
        meter: &'a Meter,
    ) -> BoxFuture<'a, Result<(), PullError>> {
        Box::pin(self.source.fetch_blob(part, blobs, meter))
    }
}
