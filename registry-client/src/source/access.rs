//! Decides whether a pull could have fetched a blob that the store has already.
//!
//! The registry of the pull may belong to an attacker and claim to have any blob. So only the answers of the blob's
//! recorded sources count: they have the bytes, and can give them to whom they like.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;

use super::{ImageSource, blob_source};
use crate::blob_records::BlobSource;
use crate::blobs::BlobStore;
use crate::client::{Client, Credentials};
use crate::digest::Digest;
use crate::reference::Reference;
use crate::remote_repository::RemoteRepository;

/// Maximum number of sources that are asked for one blob. They are asked at the same time.
const REQUESTS_MAX: usize = 8;
/// Longest wait for a source, after which the blob is downloaded instead.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The access of one pull to the sources of stored blobs.
#[derive(Debug)]
pub(crate) struct AccessCheck {
    client: Client,
    /// Credentials for the registry of the pull.
    credentials: Option<Credentials>,
    /// The sources that were asked, with their tokens; `None` for those that are not worth asking again.
    remotes: Mutex<BTreeMap<BlobSource, Option<Arc<RemoteRepository>>>>,
}

impl AccessCheck {
    pub(crate) fn new(client: Client, credentials: Option<Credentials>) -> Self {
        Self { client, credentials, remotes: Mutex::default() }
    }

    /// Whether one of the sources of a stored blob admits the pull of `image`.
    pub(super) async fn allows(&self, image: &ImageSource, blobs: &BlobStore, blob: &Digest) -> bool {
        let mut sources = image.records.as_ref().map(|records| records.sources(blob)).unwrap_or_default();
        if image.manifest_source.get().is_some_and(|source| sources.contains(source)) {
            return true;
        }

        // The length in the manifest is the choice of its author.
        let Ok(length) = blobs.path(blob).metadata().map(|file| file.len()) else { return false };
        sources.sort_by_key(|source| source.registry != image.reference.registry());
        sources.truncate(REQUESTS_MAX);
        let mut answers = FuturesUnordered::new();
        for source in sources {
            answers.push(self.ask(source, &image.reference, blob));
        }
        while let Some(answer) = answers.next().await {
            // A proxy that redirects strangers to a login page reports success too, but with another length.
            if answer == Some(length) {
                return true;
            }
        }
        false
    }

    /// Returns the length of a blob, if a source tells it to this pull.
    async fn ask(&self, source: BlobSource, image: &Reference, blob: &Digest) -> Option<u64> {
        let remote =
            self.remotes.lock().entry(source.clone()).or_insert_with(|| self.connect(&source, image)).clone()?;
        match tokio::time::timeout(REQUEST_TIMEOUT, remote.blob_length(blob)).await {
            Ok(Ok(length)) => length,
            failure => {
                tracing::debug!(%image, %blob, source = remote.base_url, ?failure, "no access to the source of a stored blob");
                self.remotes.lock().insert(source, None);
                None
            }
        }
    }

    /// Returns a source as a pull from it would reach it, unless it is a mirror that is no longer configured.
    fn connect(&self, source: &BlobSource, image: &Reference) -> Option<Arc<RemoteRepository>> {
        let reference: Reference = format!("{}/{}", source.registry, source.repository).parse().ok()?;
        let credentials = self.credentials.as_ref().filter(|_| reference.registry() == image.registry());
        let mut remotes = self.client.source(&reference, credentials).ok()?.remotes.into_iter();
        remotes.find(|(remote, _)| blob_source(&reference, remote) == *source).map(|(remote, _)| Arc::new(remote))
    }
}
