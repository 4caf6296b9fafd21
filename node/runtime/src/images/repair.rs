//! Recovery from lost or damaged files of the image store.

use std::path::Path;
use std::sync::Arc;

use futures::future::BoxFuture;
use runtime_contract::SandboxKind;
use runtime_contract::runfile::{self, RunFileError};
use std_ext::error_chain;

use super::store::{ImageStore, Index, StoreError, StoredImage};

/// Reads the index. A lost one is rebuilt by the next pulls, which find the blobs and layers that are still here.
pub(super) fn read_index(file: &Path, has_blobs: bool) -> Result<Index, StoreError> {
    const CONSEQUENCE: &str = "images are pulled again, and imported ones must be imported again";
    match runfile::read(file) {
        Ok(Some(index)) => return Ok(index),
        Ok(None) if has_blobs => tracing::warn!(file = %file.display(), "there is no image index; {CONSEQUENCE}"),
        Ok(None) => {}
        Err(error @ RunFileError::Damaged { .. }) => {
            tracing::error!(%error, "discarding the image index; {CONSEQUENCE}");
        }
        Err(error) => return Err(error.into()),
    }
    Ok(Index::default())
}

/// Opens the cache of compiled code. With a new key instead of a damaged one, all code is compiled again.
pub(super) fn open_cache(dir: &Path) -> Result<wasm::Cache, StoreError> {
    match wasm::Cache::open(dir) {
        Err(wasm::CacheError::Key { path }) => {
            tracing::error!(file = %path.display(), "replacing a damaged key; all Wasm code is compiled again");
            std::fs::remove_file(&path).map_err(|source| StoreError::Open { dir: dir.to_owned(), source })?;
            Ok(wasm::Cache::open(dir)?)
        }
        cache => Ok(cache?),
    }
}

impl ImageStore {
    /// Returns the image of a reference if containers can be created from it. Damaged layers are unpacked again. If their
    /// blobs are gone too, the image counts as absent, so that it is pulled.
    pub fn find_intact<'a>(
        self: &'a Arc<Self>,
        reference: &'a str,
        kind: Option<SandboxKind>,
    ) -> BoxFuture<'a, Option<Arc<StoredImage>>> {
        Box::pin(async move {
            let image = self.get_for_kind(reference, kind)?;
            if self.is_intact(&image).await {
                return Some(image);
            }

            let id = &image.image.id;
            match Box::pin(self.prepare_again(&image)).await {
                Ok(true) => {
                    tracing::warn!(image = id, "repaired a damaged image from its blobs");
                    return self.get(id);
                }
                Ok(false) => tracing::warn!(image = id, "an image is damaged; it must be pulled or imported again"),
                Err(error) => tracing::warn!(image = id, error = error_chain(&error), "cannot repair a damaged image"),
            }
            None
        })
    }

    /// Whether the layers and the Wasm artifact of an image are here and undamaged.
    pub(super) async fn is_intact(&self, image: &StoredImage) -> bool {
        if !image.content.binaries().iter().all(|binary| self.blobs.has(binary)) {
            return false;
        }
        for layer in image.content.layers() {
            if !self.layers.is_intact(layer).await {
                return false;
            }
        }
        true
    }
}
