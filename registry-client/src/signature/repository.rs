//! Reads an image's signatures from its repository, whether that is remote or in the built-in registry.

use serde_json::Value;

use crate::digest::Digest;
use crate::manifest::Descriptor;
use crate::pull::PullError;
use crate::reference::Reference;
use crate::repositories::{Repository, RepositoryError, RepositoryStore};
use crate::request_error::RequestError;
use crate::source::{Failures, ImageSource};

/// The repository of an image.
pub(super) enum SignedRepository<'a> {
    Remote(Box<ImageSource>),
    Local(&'a RepositoryStore, &'a Reference),
}

impl SignedRepository<'_> {
    /// The reference of the image.
    pub(super) fn reference(&self) -> &Reference {
        match self {
            Self::Remote(source) => &source.reference,
            Self::Local(_, reference) => reference,
        }
    }

    /// Returns the digest of the manifest or index that the reference names now.
    pub(super) async fn named_digest(&self) -> Result<Digest, PullError> {
        if let Self::Remote(source) = self {
            return Ok(source.named_manifest().await?.0);
        }
        let bytes = self.manifest(self.reference().name_in_repository()).await?;
        bytes.map(|bytes| Digest::of(&bytes)).ok_or_else(|| self.not_found())
    }

    /// Reads a manifest or index by tag or digest; `None` if it does not exist.
    pub(super) async fn manifest(&self, name: &str) -> Result<Option<Vec<u8>>, PullError> {
        match self {
            Self::Remote(source) => match source.fetch_manifest(name, None).await {
                Err(PullError::NotFound { .. }) => Ok(None),
                fetched => Ok(Some(fetched?.1)),
            },
            Self::Local(store, _) => match read_manifest(store, &self.name()?, name) {
                Err(RepositoryError::ManifestUnknown { .. }) => Ok(None),
                read => read.map_err(|error| self.unreadable(&error)),
            },
        }
    }

    /// Lists the manifests that refer to a digest, with an error if the list may be incomplete.
    pub(super) async fn referrers(&self, subject: &Digest) -> (Vec<Digest>, Option<PullError>) {
        let (mut digests, mut failure) = match self {
            Self::Remote(source) => remote_referrers(source, subject).await,
            Self::Local(store, _) => {
                let list = |name| store.referrers(&name, subject, None).map_err(|error| self.unreadable(&error));
                match self.name().and_then(list) {
                    Ok(entries) => (entries.iter().filter_map(|entry| entry.digest.parse().ok()).collect(), None),
                    Err(error) => (Vec::new(), Some(error)),
                }
            }
        };

        // Without this API, clients maintain an index under a tag (distribution specification, "Referrers Tag Schema").
        if digests.is_empty() {
            match self.manifest(&format!("sha256-{}", subject.hex())).await {
                Ok(index) => digests = listed_digests(&index.unwrap_or_default()),
                Err(error) => failure = Some(error),
            }
        }
        (digests, failure)
    }

    /// Reads a small blob.
    pub(super) async fn blob(&self, layer: &Descriptor) -> Result<Vec<u8>, PullError> {
        match self {
            Self::Remote(source) => source.fetch_small_blob(layer).await,
            Self::Local(store, _) => store.read_small_blob(&layer.digest).map_err(|error| self.unreadable(&error)),
        }
    }

    fn name(&self) -> Result<Repository, PullError> {
        self.reference().repository().parse().map_err(|_| self.not_found())
    }

    fn not_found(&self) -> PullError {
        PullError::NotFound { reference: self.reference().to_string(), tried: String::new() }
    }

    fn unreadable(&self, error: &impl std::fmt::Display) -> PullError {
        PullError::Manifest { reference: self.reference().to_string(), why: error.to_string() }
    }
}

/// Collects the referrers that the mirrors and the registry list, and the failures of those that are unavailable.
async fn remote_referrers(source: &ImageSource, subject: &Digest) -> (Vec<Digest>, Option<PullError>) {
    let (mut digests, mut failures) = (Vec::new(), Failures::new(source, "the list of signatures"));
    for (remote, _) in &source.remotes {
        match remote.fetch_pages(&format!("referrers/{subject}")).await {
            Ok(pages) => digests.extend(pages.iter().flat_map(|page| listed_digests(page))),
            Err(error @ RequestError::Transient { .. }) => failures.add(remote, error),
            // Registries without this API refuse the request in many ways.
            Err(_) => {}
        }
    }
    (digests, (!failures.is_empty()).then(|| failures.into_error()))
}

/// Reads a manifest of the built-in registry by tag or digest.
fn read_manifest(
    store: &RepositoryStore,
    repository: &Repository,
    name: &str,
) -> Result<Option<Vec<u8>>, RepositoryError> {
    let digest = match name.parse() {
        Ok(tag) => store.resolve_tag(repository, &tag)?,
        Err(_) => name.parse().ok(),
    };
    digest.map(|digest| Ok(store.manifest(repository, &digest)?.bytes)).transpose()
}

/// The valid digests in an index; none if it is invalid.
fn listed_digests(index: &[u8]) -> Vec<Digest> {
    let index: Value = serde_json::from_slice(index).unwrap_or_default();
    let entries = index["manifests"].as_array().into_iter().flatten();
    entries.filter_map(|entry| entry["digest"].as_str()?.parse().ok()).collect()
}
