//! The store's interface for the image builder: layers that belong to no image yet, and the images that are made of them.

use std::io::{self, Write};
use std::sync::Arc;

use futures::future::BoxFuture;
use registry_client::image_builder::{PackedLayer, pack_layer};
use registry_client::manifest::{PlatformPreference, ProcessConfig};
use registry_client::{BlobStore, Digest, PulledImage, Reference};
use runtime_contract::{Image, SandboxKind};

use super::layers::{LayerError, LayerNames};
use super::leases::Lease;
use super::local::{Origin, unnamed_reference};
use super::names;
use super::pull::ImageError;
use super::store::{ImageContent, ImageStore, StoreError, StoredImage};

/// Annotation of the manifests that the builder writes. Unlike an entry in the index, it survives tagging and the import
/// on another node.
pub const BUILT_ANNOTATION: &str = "dev.bireme.build";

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

    /// Stores the tar stream that `write` writes as a layer. Also returns the length of the stream.
    ///
    /// # Errors
    /// `write` fails, or the disk cannot be written.
    pub async fn pack_layer(
        &self,
        write: impl FnOnce(&mut dyn Write) -> io::Result<()> + Send + 'static,
    ) -> io::Result<(PackedLayer, u64, Lease)> {
        // Prevents garbage collection until the digest is known.
        let _lock = self.pull_lock.read().await;
        let blobs = Arc::clone(&self.blobs);
        let (layer, length) = tokio::task::spawn_blocking(move || pack_layer(&blobs, write)).await??;

        let lease = self.leases.acquire(vec![layer.blob.digest.clone(), layer.diff_id.clone()]);
        Ok((layer, length, lease))
    }

    /// Leases a stack of layers, the lowest first, with their unpacked forms.
    pub async fn lease_layers(&self, layers: &[PackedLayer]) -> Lease {
        let diff_ids = diff_ids(layers);
        let mut digests = diff_ids.clone();
        for (index, layer) in layers.iter().enumerate() {
            digests.extend([layer.blob.digest.clone(), LayerNames::of(&diff_ids[..=index]).in_stack]);
        }
        self.lease(digests).await
    }

    /// Unpacks a leased stack of layers, as far as that has not happened yet. Returns their names for
    /// [`ImageStore::layer_paths`].
    ///
    /// # Errors
    /// A layer is invalid, or the disk cannot be written.
    pub fn unpack_layers<'a>(&'a self, layers: &'a [PackedLayer]) -> BoxFuture<'a, Result<Vec<Digest>, LayerError>> {
        Box::pin(async move {
            let (diff_ids, mut names) = (diff_ids(layers), Vec::new());
            for (index, layer) in layers.iter().enumerate() {
                let (blob, lower) = (self.blobs.path(&layer.blob.digest), Some(self.layer_paths(&names)));
                names.extend(
                    self.layers.ensure_unpacked(&self.exe, blob, &layer.blob, &diff_ids[..=index], lower).await?,
                );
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

fn diff_ids(layers: &[PackedLayer]) -> Vec<Digest> {
    layers.iter().map(|layer| layer.diff_id.clone()).collect()
}
