//! Components that are composed of the artifacts of several images.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use registry_client::Digest;
use runtime_contract::Image;
use serde::{Deserialize, Serialize};
use std_ext::CollectBTree;

use super::inspector::InspectorError;
use super::inspector::protocol::{Composed, Job};
use super::store::{CodeError, ImageContent, ImageStore, StoreError, StoredImage};

/// A composed component. It is a blob of the store for as long as all its parts are.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Composition {
    /// Digests of the artifacts, the root first.
    parts: Vec<Digest>,
    digest: Digest,
    /// Imports that no part satisfies.
    imports: Vec<String>,
}

/// Reason why images cannot be composed.
#[derive(Debug, thiserror::Error)]
pub enum CompositionError {
    /// An image is not on this node, or holds no single Wasm artifact.
    #[error("image {0} is not a Wasm component on this node")]
    NotAComponent(String),
    /// The components do not fit together.
    #[error(transparent)]
    Compose(#[from] InspectorError),
    /// The result cannot be compiled.
    #[error("the composed component cannot be compiled")]
    Compile(#[from] CodeError),
    /// A blob cannot be read or written.
    #[error("read or write the image store")]
    Disk(#[from] io::Error),
    /// The index cannot be updated.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl ImageStore {
    /// Returns `image` with the component that results from satisfying its imports with these images.
    ///
    /// # Errors
    /// The images cannot be composed, or the result cannot be compiled.
    pub async fn composed(
        self: &Arc<Self>,
        image: &Arc<StoredImage>,
        dependencies: &[String],
    ) -> Result<Arc<StoredImage>, CompositionError> {
        // Prevents garbage collection meanwhile.
        let _lock = self.pull_lock.read().await;
        let find = |id: &String| self.get(id).ok_or_else(|| CompositionError::NotAComponent(id.clone()));
        let images = std::iter::once(Ok(Arc::clone(image))).chain(dependencies.iter().map(find));
        let parts = images.map(|image| named_artifact(&*image?)).collect::<Result<Vec<_>, _>>()?;

        let digests: Vec<Digest> = parts.iter().map(|(_, digest)| digest.clone()).collect();
        let Composition { digest: composed, imports, .. } = {
            let _lock = self.composition_locks.lock(&digests).await;
            Box::pin(self.find_or_compose(parts, digests)).await?
        };
        self.compiled_code(&composed, Some(&image.image.id)).await?;

        let mut content = image.content.clone();
        if let ImageContent::Wasm { digest, .. } = &mut content {
            *digest = composed;
        }
        Ok(Arc::new(StoredImage {
            image: Image { imports, ..image.image.clone() },
            content,
            ..StoredImage::clone(image)
        }))
    }

    async fn find_or_compose(
        self: &Arc<Self>,
        parts: Vec<(String, Digest)>,
        digests: Vec<Digest>,
    ) -> Result<Composition, CompositionError> {
        let known = self.with_index(|index| index.compositions.iter().find(|known| known.parts == digests).cloned());
        if let Some(known) = known.filter(|known| self.blobs.path(&known.digest).is_file()) {
            return Ok(known);
        }

        let (mut inspector, session) = self.start_inspector(Job::Compose(parts)).await?;
        let (Composed { digest, imports }, session) = inspector.answer::<Composed>(session).await?;
        session.check_readable(&digest)?;

        let (store, composition) = (Arc::clone(self), Composition { parts: digests, digest, imports });
        tokio::task::spawn_blocking(move || store.record_composition(composition)).await.map_err(io::Error::other)?
    }

    fn record_composition(&self, composition: Composition) -> Result<Composition, CompositionError> {
        self.update_index(|index| {
            let artifacts = artifacts(index.images.values());
            index.compositions.retain(|other| other.parts != composition.parts && other.is_made_of(&artifacts));
            index.compositions.push(composition.clone());
        })?;
        Ok(composition)
    }

    /// Returns the composed components whose parts are all among these images.
    pub(super) fn compositions_of(&self, images: &[Arc<StoredImage>]) -> Vec<Digest> {
        let artifacts = artifacts(images);
        self.with_index(|index| {
            let complete = index.compositions.iter().filter(|composition| composition.is_made_of(&artifacts));
            complete.map(|composition| composition.digest.clone()).collect()
        })
    }
}

impl Composition {
    fn is_made_of(&self, artifacts: &BTreeSet<String>) -> bool {
        self.parts.iter().all(|part| artifacts.contains(part.as_str()))
    }
}

fn artifacts<'a>(images: impl IntoIterator<Item = &'a Arc<StoredImage>>) -> BTreeSet<String> {
    let artifacts = images.into_iter().filter_map(|image| named_artifact(image).ok());
    artifacts.map(|(_, digest)| digest.as_str().to_owned()).collect_btree()
}

/// Returns the reference of an image and the digest of its artifact.
fn named_artifact(image: &StoredImage) -> Result<(String, Digest), CompositionError> {
    let reference = image.image.reference.clone();
    let ImageContent::Wasm { digest, .. } = &image.content else {
        return Err(CompositionError::NotAComponent(reference));
    };
    Ok((reference, digest.clone()))
}
