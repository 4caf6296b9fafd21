//! Reads an image's signatures from its repository, whether that is remote or in the built-in registry.

use serde_json::Value;

use crate::digest::Digest;
use crate::manifest::Descriptor;
use crate::pull::PullError;
use crate::reference::Reference;
use crate::repositories::{Repository, RepositoryError, RepositoryStore};
use crate::source::ImageSource;

/// The repository of an image.
pub(super) enum SignedRepository<'a> {
    Remote(ImageSource),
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

    /// Lists the manifests that refer to a digest.
    pub(super) async fn referrers(&self, subject: &Digest) -> Result<Vec<Digest>, PullError> {
        let mut descriptors = Vec::new();
        match self {
            Self::Remote(source) => {
                for (remote, _) in &source.remotes {
                    // Registries without this API refuse the request in many ways.
                    let index = remote.fetch_document(&format!("referrers/{subject}")).await;
                    descriptors.extend(entries(&index.unwrap_or_default()));
                }
            }
            Self::Local(store, _) => {
                descriptors = store.referrers(&self.name()?, subject, None).map_err(|error| self.unreadable(&error))?;
            }
        }

        // Clients of such registries maintain an index under a tag (distribution specification, "Referrers Tag Schema").
        if descriptors.is_empty() {
            descriptors = entries(&self.manifest(&format!("sha256-{}", subject.hex())).await?.unwrap_or_default());
        }
        Ok(descriptors.iter().filter_map(|descriptor| descriptor["digest"].as_str()?.parse().ok()).collect())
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
        PullError::NotFound { reference: self.reference().to_string() }
    }

    fn unreadable(&self, error: &impl std::fmt::Display) -> PullError {
        PullError::Manifest { reference: self.reference().to_string(), why: error.to_string() }
    }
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

/// The descriptors in an index; none if it is invalid.
fn entries(index: &[u8]) -> Vec<Value> {
    let index: Value = serde_json::from_slice(index).unwrap_or_default();
    index["manifests"].as_array().cloned().unwrap_or_default()
}
