//! The image of the default store's server, which every node has without a registry.

use std::sync::Arc;

use registry_client::image_builder::wasm_artifact;
use registry_client::manifest::PlatformPreference;
use registry_client::{Digest, PulledImage, Reference};
use runtime_contract::SandboxKind;

use super::local::Origin;
use super::pull::ImageError;
use super::store::{ImageStore, StoredImage};

/// A module that exports an empty `_start`. The worker runs its own server instead.
const PLACEHOLDER: &[u8] = b"\0asm\x01\0\0\0\
    \x01\x04\x01\x60\0\0\
    \x03\x02\x01\0\
    \x07\x0a\x01\x06_start\0\0\
    \x0a\x04\x01\x02\0\x0b";

/// Whether an image contains nothing but that module, which is part of this binary.
pub(super) fn is_built_in(stored: &StoredImage) -> bool {
    stored.content.layers().is_empty() && stored.content.binaries() == [Digest::of(PLACEHOLDER)]
}

impl ImageStore {
    /// Creates and records the image. The caller holds `pull_lock`.
    pub(super) async fn prepare_built_in(
        self: &Arc<Self>,
        parsed: &Reference,
        reference: &str,
        kind: Option<SandboxKind>,
    ) -> Result<Arc<StoredImage>, ImageError> {
        let digest = wasm_artifact(&self.blobs, PLACEHOLDER, None)
            .map_err(|source| ImageError::Disk { reference: reference.to_owned(), source })?;
        let pulled = PulledImage::from_store(parsed, &self.blobs, &digest, PlatformPreference::Wasm)?;
        self.prepare_stored(parsed, reference, kind, &pulled, Origin::Registry).await
    }
}
