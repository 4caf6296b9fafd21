//! The part of a pull that waits for the registry, and so must not hold up garbage collection.

use futures::{StreamExt, TryStreamExt};
use registry_client::ResolvedImage;
use registry_client::manifest::{Descriptor, ImageConfig};

use super::{ImageError, PARALLEL_LAYERS, PullJob};
use crate::images::Lease;
use crate::images::detect::ManifestKind;
use crate::images::layers::LayerNames;

impl PullJob<'_> {
    /// Leases the manifest of the image, and all blobs that it names.
    pub(super) async fn lease_blobs(&self, image: &ResolvedImage) -> Lease {
        let parts = image.parts().into_iter().map(|part| part.digest.clone());
        let parts = parts.chain([image.digest.clone()]).collect();
        self.store.lease(parts).await
    }

    /// Fetches the leased blobs that the image needs, without unpacking them.
    pub(super) async fn fetch_blobs(&self, image: &ResolvedImage) -> Result<(), ImageError> {
        match self.fetch_config(image).await?.1 {
            ManifestKind::Artifact(layer) => self.fetch(&layer).await,
            ManifestKind::Spin | ManifestKind::WasmImage | ManifestKind::Image => {
                self.fetch_all(&self.manifest.layers).await
            }
        }
    }

    /// Fetches the leased blobs that the image needs, and unpacks each layer as it arrives. Returns the lease on the layers.
    pub(super) async fn download(&self, image: &ResolvedImage) -> Result<Lease, ImageError> {
        let (config, kind) = self.fetch_config(image).await?;
        // A config with more entries than the manifest has layers is refused when it is unpacked.
        let diff_ids = &config.rootfs.diff_ids;
        let count = diff_ids.len().min(self.manifest.layers.len());
        let in_stack = (1..=count).map(|end| LayerNames::of(&diff_ids[..end]).in_stack);
        let names = diff_ids.iter().cloned().chain(in_stack).collect();
        let layers = self.store.lease(names).await;

        match kind {
            ManifestKind::Artifact(layer) => self.fetch(&layer).await?,
            ManifestKind::Spin => self.fetch_all(&self.manifest.layers).await?,
            ManifestKind::WasmImage | ManifestKind::Image => drop(self.unpack(self.manifest, &config).await?),
        }
        Ok(layers)
    }

    /// Stores the manifest and fetches the config. Returns the config with the kind of the image.
    async fn fetch_config(&self, image: &ResolvedImage) -> Result<(ImageConfig, ManifestKind), ImageError> {
        image.store_manifest(&self.store.blobs)?;
        self.fetch(&self.manifest.config).await?;
        let config = self.config(self.manifest)?;
        let kind = self.detect(&config)?;
        Ok((config, kind))
    }

    async fn fetch_all(&self, blobs: &[Descriptor]) -> Result<(), ImageError> {
        let fetches: Vec<_> = blobs.iter().map(|blob| self.fetch(blob)).collect();
        futures::stream::iter(fetches).buffer_unordered(PARALLEL_LAYERS).try_collect::<()>().await
    }
}
