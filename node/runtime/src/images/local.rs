//! Images that exist only on this node, because they were imported, tagged or committed here. Garbage collection keeps
//! them, since they cannot be pulled again.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::sync::Arc;

use registry_client::image_builder::append_layer;
use registry_client::manifest::{Descriptor, PlatformPreference};
use registry_client::reference::NotAReference;
use registry_client::{Client, Digest, PulledImage, Reference};
use serde_json::{Map, Value};
use std_ext::CollectBTree;

use super::import::ImportError;
use super::names;
use super::store::{ImageStore, Index, StoredImage};

/// Repository under which images are kept by their digests. No registry can have its name.
pub const UNNAMED_REPOSITORY: &str = "local.invalid/unnamed";

/// Source of a reference.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// A registry, which can deliver the image again.
    Registry,
    /// A registry, with the login of a Docker service.
    ServiceLogin,
    /// A user of this node.
    Local,
}

/// Returns the reference that keeps an image without a name.
pub(super) fn unnamed_reference(digest: &Digest) -> Result<Reference, NotAReference> {
    format!("{UNNAMED_REPOSITORY}@{digest}").parse()
}

/// Whether an id is that of an image that is kept without a name.
pub(super) fn is_unnamed(id: &str) -> bool {
    id.split_once('@').is_some_and(|(repository, _)| repository == UNNAMED_REPOSITORY)
}

impl Index {
    /// Records the source of a reference, and forgets those of references that are gone.
    pub(super) fn set_origin(&mut self, key: String, origin: Origin) {
        let local = self.local_references.get_or_insert_default();
        local.retain(|other| *other != key && self.references.contains_key(other));
        if origin == Origin::Local {
            local.insert(key);
        }
    }
}

impl ImageStore {
    /// Returns the client for registries.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Lists the ids of the images that have a local reference. One image has an id in each of its repositories, and
    /// removing the others would free nothing.
    pub fn protected_images(&self) -> Vec<String> {
        self.with_index(|index| {
            let local = index.local_references.iter().flatten().filter_map(|key| index.references.get(key));
            let digests: BTreeSet<_> = local.map(|id| names::digest(id)).collect_btree();
            index.references.values().filter(|id| digests.contains(&names::digest(id))).cloned().collect()
        })
    }

    /// Whether a reference was given on this node rather than by a registry.
    pub fn is_local(&self, reference: &str) -> bool {
        self.with_index(|index| index.local_references.as_ref().is_some_and(|local| local.contains(reference)))
    }

    /// Whether the built-in registry decides about a name that the node has: it has that name too, and either requires a
    /// login, or the node's image was imported or tagged. A build counts until it is pushed.
    pub fn must_pull(&self, reference: &str) -> bool {
        let Ok(parsed) = reference.parse::<Reference>() else { return false };
        let registry = &self.repositories;
        let is_missing = |found| matches!(found, Err(registry_client::PullError::NotFound { .. }));
        registry.serves(&parsed)
            && (registry.requires_login() || self.is_local(&parsed.to_string()))
            && !self.is_built(reference)
            && !registry.find_image(&parsed, PlatformPreference::Linux).is_none_or(is_missing)
    }

    /// Keeps an image by its digest, whatever happens to its names. Returns it as it is kept.
    ///
    /// # Errors
    /// The index cannot be written.
    pub fn keep(&self, image: &StoredImage) -> io::Result<Arc<StoredImage>> {
        let digest = names::digest(&image.image.id).ok_or(io::ErrorKind::InvalidData)?;
        let reference = unnamed_reference(&digest).map_err(io::Error::other)?;
        self.record_kept(image).map_err(io::Error::other)?;
        match self.get(&reference.to_string()) {
            Some(kept) => Ok(kept),
            None => self.tag(image, &reference).map_err(io::Error::other),
        }
    }

    /// Creates an image of the layers and the config of another one, and one more layer. Without a name it is kept by
    /// its digest.
    ///
    /// # Errors
    /// The layer cannot be written or unpacked.
    pub async fn add_layer(
        self: &Arc<Self>,
        layers: Vec<Descriptor>,
        config: Map<String, Value>,
        name: Option<Reference>,
        write_layer: impl FnOnce(&mut dyn Write) -> io::Result<()> + Send + 'static,
    ) -> Result<Arc<StoredImage>, ImportError> {
        // Prevents garbage collection until the image is recorded.
        let _lock = self.pull_lock.read().await;
        let blobs = Arc::clone(&self.blobs);
        let joined = tokio::task::spawn_blocking(move || append_layer(&blobs, layers, config, write_layer)).await;
        let digest = joined.map_err(io::Error::other).flatten().map_err(ImportError::Read)?;

        let reference = name.map_or_else(|| unnamed_reference(&digest), Ok)?;
        let pulled = PulledImage::from_store(&reference, &self.blobs, &digest, PlatformPreference::Linux)?;
        Ok(self.prepare_stored(&reference, &reference.to_string(), None, &pulled, Origin::Local).await?)
    }
}
