//! Pushes images and artifacts of a [`BlobStore`].

use std::io;
use std::sync::Arc;

use futures::future::BoxFuture;
use http::HeaderValue;
use tokio::sync::mpsc;

use crate::authenticator::Actions;
use crate::blobs::BlobStore;
use crate::client::{Client, Credentials};
use crate::digest::Digest;
use crate::hosts::HostError;
use crate::local::read_document;
use crate::progress::{Meter, Progress};
use crate::reference::Reference;
use crate::remote_repository::{RemoteRepository, Upload};
use crate::repositories::ManifestLinks;
use crate::request_error::{RequestError, TRIES, with_retries};

/// Name of the manifest in messages.
const MANIFEST: &str = "the manifest";

/// Failure of a push.
#[derive(Debug, thiserror::Error)]
pub enum PushError {
    /// The registry refuses the credentials, or they do not permit a push.
    #[error("{reference}: the registry refuses the push: {why}; see `docker login`")]
    Denied {
        /// Reference that is pushed to.
        reference: String,
        /// Message of the registry.
        why: String,
    },
    /// The registry cannot be reached, or refuses the content.
    #[error("{reference}: cannot send {what}: {cause}")]
    Unreachable {
        /// Reference that is pushed to.
        reference: String,
        /// Manifest or blob.
        what: String,
        /// Cause, with its own causes.
        cause: String,
    },
    /// The content cannot be read.
    #[error("{reference}: cannot read {what}")]
    Disk {
        /// Reference that is pushed to.
        reference: String,
        /// Manifest or blob.
        what: String,
        /// Cause.
        #[source]
        cause: std::io::Error,
    },
}

impl Client {
    /// Pushes a manifest of the store and all blobs that it names, except those that the registry has already. Mirrors
    /// get nothing.
    ///
    /// # Errors
    /// See [`PushError`].
    pub fn push<'a>(
        &'a self,
        reference: &'a Reference,
        credentials: Option<&'a Credentials>,
        blobs: &'a BlobStore,
        manifest: &'a Digest,
        progress: Option<mpsc::Sender<Progress>>,
    ) -> BoxFuture<'a, Result<(), PushError>> {
        Box::pin(async move {
            let unreadable =
                |what: &str, cause| PushError::Disk { reference: reference.to_string(), what: what.to_owned(), cause };
            let bytes = read_document(blobs, manifest).map_err(|cause| unreadable(MANIFEST, cause))?;
            let links = ManifestLinks::parse(&bytes, None);
            let links = links.map_err(|why| unreadable(MANIFEST, io::Error::other(why)))?;
            let media_type = HeaderValue::from_str(links.media_type());
            let media_type = media_type.map_err(|error| unreadable(MANIFEST, io::Error::other(error)))?;
            let invalid =
                |error: HostError| push_error(reference, "anything", RequestError::Permanent(error.to_string()));
            let registry = self.registry(reference, credentials, Actions::PullAndPush).map_err(invalid)?;
            let parts: Vec<_> = links.blobs().collect();
            let meter = &Arc::new(Meter::new(parts.iter().map(|part| part.size).sum(), progress));
            for part in parts {
                let what = format!("blob {}", part.digest);
                let path = &blobs.path(&part.digest);
                let length = std::fs::metadata(path).map_err(|cause| unreadable(&what, cause))?.len();
                let blob = &Upload { digest: &part.digest, path, length, meter };
                let sent = with_retries(TRIES, || send_missing(&registry, blob)).await;
                sent.map_err(|error| push_error(reference, &what, error))?;
            }
            let name = reference.name_in_repository();
            let sent = with_retries(TRIES, || registry.put_manifest(name, &media_type, &bytes)).await;
            sent.map_err(|error| push_error(reference, MANIFEST, error))
        })
    }
}

/// Sends a blob, unless the registry has it.
async fn send_missing(registry: &RemoteRepository, blob: &Upload<'_>) -> Result<(), RequestError> {
    if registry.has_blob(blob.digest).await? {
        blob.meter.add(blob.length);
        return Ok(());
    }
    registry.upload(blob).await
}

/// Converts a failed request into an error for the user.
fn push_error(reference: &Reference, what: &str, error: RequestError) -> PushError {
    let (reference, what) = (reference.to_string(), what.to_owned());
    match error {
        RequestError::Denied(why) => PushError::Denied { reference, why },
        RequestError::NotFound(cause) | RequestError::Permanent(cause) | RequestError::Transient { why: cause, .. } => {
            PushError::Unreachable { reference, what, cause }
        }
    }
}
