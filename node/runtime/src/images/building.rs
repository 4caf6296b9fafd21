//! The store's interface for the image builder: layers that belong to no image yet, and the images that are made of them.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;

use futures::future::BoxFuture;
use registry_client::image_builder::{PackedLayer, hash_layer, pack_layer};
use registry_client::manifest::{Descriptor, PlatformPreference, ProcessConfig};
use registry_client::{BlobStore, Digest, PulledImage, Reference, ReusePolicy};
use runtime_contract::{Image, SandboxKind};
use serde::{Deserialize, Serialize};

use super::layers::{LayerError, LayerNames};
use super::leases::Lease;
use super::local::{Origin, unnamed_reference};
use super::names;
use super::pull::ImageError;
use super::store::{ImageContent, ImageStore, StoreError, StoredImage};

/// Annotation of the manifests that the builder writes. Unlike an entry in the index, it survives tagging and the import
/// on another node.
pub const BUILT_ANNOTATION: &str = "dev.bireme.build";

/// A layer of a build. Until an image needs its blob, it may be only a directory, which is named by its diff id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BuildLayer {
    /// Digest of its tar stream.
    pub diff_id: Digest,
    /// Its blob, if it has been packed.
    pub blob: Option<Descriptor>,
    /// Annotations that are added to those of the blob.
    #[serde(default)]
    pub annotations: BTreeMap<String, String>,
}

impl BuildLayer {
    /// Returns the value of an annotation.
    #[must_use]
    pub fn annotation(&self, key: &str) -> Option<&String> {
        self.annotations.get(key).or_else(|| self.blob.as_ref()?.annotations.get(key))
    }

    /// Lists the names of its content in the store.
    #[must_use]
    pub fn digests(&self) -> Vec<Digest> {
        self.blob.iter().map(|blob| &blob.digest).chain([&self.diff_id]).cloned().collect()
    }
}

impl From<PackedLayer> for BuildLayer {
    fn from(PackedLayer { blob, diff_id }: PackedLayer) -> Self {
        Self { diff_id, blob: Some(blob), annotations: BTreeMap::new() }
    }
}

impl StoredImage {
    /// Describes a root file system of unpacked layers that is not in the index.
    pub(crate) fn of_layers(name: &str, layers: Vec<Digest>) -> Self {
        let image = Image {
            id: name.to_owned(),
            reference: name.to_owned(),
            kind: SandboxKind::Linux,
            size: 0,
            user: None,
            imports: Vec::new(),
            exports: Vec::new(),
            uses_stores: false,
        };
        Self { image, process: ProcessConfig::default(), content: ImageContent::Linux { layers } }
    }
}

impl ImageStore {
    /// Returns the blobs. Only those of images and of leases are kept.
    pub fn blobs(&self) -> &Arc<BlobStore> {
        &self.blobs
    }

    /// Creates a layer. `fill` writes its files into an empty directory, exactly as unpacking would leave them, and `archive`
    /// writes that directory as a tar stream, which becomes a blob only with `is_packed`. Also returns the length of the
    /// stream. The work continues even if the caller is cancelled.
    ///
    /// # Errors
    /// One of the functions fails, or the disk cannot be written.
    pub async fn create_layer(
        self: &Arc<Self>,
        fill: impl FnOnce(&Path) -> io::Result<()> + Send + 'static,
        archive: impl FnOnce(&Path, &mut dyn Write) -> io::Result<()> + Send + 'static,
        is_packed: bool,
    ) -> io::Result<(BuildLayer, u64, Lease)> {
        let (store, blobs) = (Arc::clone(self), Arc::clone(&self.blobs));
        let identify = move |directory: &Path| match is_packed {
            true => pack_layer(&blobs, |out| archive(directory, out))
                .map(|(layer, length)| (layer.diff_id, (Some(layer.blob), length))),
            false => hash_layer(|out| archive(directory, out)).map(|(diff_id, length)| (diff_id, (None, length))),
        };

        let job = async move {
            // Prevents garbage collection until the digests are known.
            let _lock = store.pull_lock.read().await;
            let (diff_id, (blob, length)) = store.layers.create(fill, identify).await?;
            if let Some(blob) = &blob {
                store.records.set_diff_id(&blob.digest, &diff_id);
            }
            let layer = BuildLayer { diff_id, blob, annotations: BTreeMap::new() };
            let lease = store.leases.acquire(layer.digests());
            Ok((layer, length, lease))
        };
        tokio::spawn(job).await?
    }

    /// Makes the blob of a leased layer of [`ImageStore::create_layer`], with the same function `archive`.
    ///
    /// # Errors
    /// `archive` fails, the disk cannot be written, or the files have changed, in which case the layer is discarded.
    pub async fn pack_layer(
        &self,
        diff_id: &Digest,
        archive: impl FnOnce(&Path, &mut dyn Write) -> io::Result<()> + Send + 'static,
    ) -> io::Result<(Descriptor, Lease)> {
        let directory = self.layers.path(diff_id);
        let (layer, lease) = self.pack_stream(move |out| archive(&directory, out)).await?;
        if layer.diff_id != *diff_id {
            self.layers.discard(diff_id);
            return Err(io::Error::other(LayerError::Missing(diff_id.clone())));
        }
        self.records.set_diff_id(&layer.blob.digest, diff_id);
        Ok((layer.blob, lease))
    }

    /// Makes and leases the blob of the tar stream that `archive` writes.
    ///
    /// # Errors
    /// `archive` fails, or the disk cannot be written.
    pub async fn pack_stream(
        &self,
        archive: impl FnOnce(&mut dyn Write) -> io::Result<()> + Send + 'static,
    ) -> io::Result<(PackedLayer, Lease)> {
        // Prevents garbage collection until the digest is known.
        let _lock = self.pull_lock.read().await;
        let blobs = Arc::clone(&self.blobs);
        let (layer, _) = tokio::task::spawn_blocking(move || pack_layer(&blobs, archive)).await??;
        let lease = self.leases.acquire(vec![layer.blob.digest.clone()]);
        Ok((layer, lease))
    }

    /// Whether the store has the blob of a layer, or the intact files of one that has none.
    pub async fn has_layer(&self, layer: &BuildLayer) -> bool {
        match &layer.blob {
            Some(blob) => self.blobs.has(&blob.digest),
            None => self.layers.is_intact(&layer.diff_id).await,
        }
    }

    /// Leases a stack of layers, the lowest first, with their unpacked forms.
    pub async fn lease_layers(&self, layers: &[BuildLayer]) -> Lease {
        let diff_ids = diff_ids(layers);
        let in_stack = (0..layers.len()).map(|index| LayerNames::of(&diff_ids[..=index]).in_stack);
        self.lease(layers.iter().flat_map(BuildLayer::digests).chain(in_stack).collect()).await
    }

    /// Unpacks a leased stack of layers, as far as that has not happened yet. Returns their names for
    /// [`ImageStore::layer_paths`].
    ///
    /// # Errors
    /// A layer is invalid, or the disk cannot be written.
    pub fn unpack_layers<'a>(&'a self, layers: &'a [BuildLayer]) -> BoxFuture<'a, Result<Vec<Digest>, LayerError>> {
        Box::pin(async move {
            let (diff_ids, mut names) = (diff_ids(layers), Vec::new());
            for (index, layer) in layers.iter().enumerate() {
                let Some(blob) = &layer.blob else {
                    let name = self.has_layer(layer).await.then(|| layer.diff_id.clone());
                    names.push(name.ok_or_else(|| LayerError::Missing(layer.diff_id.clone()))?);
                    continue;
                };
                let (path, lower) = (self.blobs.path(&blob.digest), Some(self.layer_paths(&names)));
                let stack = &diff_ids[..=index];
                names.extend(self.layers.ensure_unpacked(&self.exe, path, blob, stack, lower, ReusePolicy::Any).await?);
            }
            Ok(names)
        })
    }

    /// Records the image of a leased manifest. Without a name it is kept by its digest.
    ///
    /// # Errors
    /// The image cannot be prepared, or the index cannot be written.
    pub async fn add_built(self: &Arc<Self>, manifest: &Digest, name: Option<Reference>) -> Result<(), ImageError> {
        let reference = name.map_or_else(|| unnamed_reference(manifest), Ok)?;
        let name = reference.to_string();

        // A rebuild without changes writes nothing.
        let is_unchanged = |stored: Arc<StoredImage>| names::digest(&stored.image.id).as_ref() == Some(manifest);
        if self.is_local(&name) && self.get(&name).is_some_and(is_unchanged) {
            return Ok(());
        }

        let _lock = self.pull_lock.read().await;
        let pulled = PulledImage::from_store(&reference, &self.blobs, manifest, PlatformPreference::Linux)?;
        self.prepare_stored(&reference, &name, None, &pulled, Origin::Local).await.map(drop)
    }

    /// Whether a reference names an image that was built and has not been pushed under that name.
    pub fn is_built(&self, reference: &str) -> bool {
        let Ok(name) = reference.parse::<Reference>().map(|reference| reference.to_string()) else { return false };
        let is_annotated = |name| {
            self.find_complete(name).is_ok_and(|complete| complete.manifest.annotations.contains_key(BUILT_ANNOTATION))
        };
        self.is_local(&name) && is_annotated(&name)
    }

    /// Records that a registry has a built image now, so that pull policies apply to its name again.
    ///
    /// # Errors
    /// The index cannot be written.
    pub fn mark_pushed(&self, reference: &Reference) -> Result<(), StoreError> {
        let name = reference.to_string();
        if self.is_built(&name) { self.update_index(|index| index.set_origin(name, Origin::Registry)) } else { Ok(()) }
    }
}

fn diff_ids(layers: &[BuildLayer]) -> Vec<Digest> {
    layers.iter().map(|layer| layer.diff_id.clone()).collect()
}
