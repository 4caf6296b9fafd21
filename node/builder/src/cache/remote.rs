//! The cache in registries.
//!
//! The descriptor of each layer that the builder makes has the key of its step as an annotation, so every built image
//! is a cache of its last stage. An exported cache is an image that has the layers of all stages.

use std::collections::HashMap;
use std::sync::Arc;

use registry_client::image_builder::PackedLayer;
use registry_client::progress::Meter;
use registry_client::{Digest, ResolvedImage};
use runtime::images::Lease;

use super::Record;
use crate::base::{self, parse_reference};
use crate::build::Build;
use crate::error::{Error, Result};
use crate::task::Task;

/// Annotations of a layer: the key of its step, and the time at which it was made.
pub(crate) const KEY: &str = "dev.bireme.build.key";
pub(crate) const CREATED: &str = "dev.bireme.build.created";
/// Annotation with a second key, which is known without reading the step's input. Only exported caches have it.
const ALIAS: &str = "dev.bireme.build.alias";
/// Estimated ratio of a layer's size on disk to that of its blob.
const UNPACKED_RATIO: u64 = 4;

/// The layers that `--cache-from` offers, by their keys.
#[derive(Default)]
pub(crate) struct ImportedCache {
    /// The origin is absent if the image is on the node.
    layers: HashMap<Digest, (PackedLayer, Option<Arc<ResolvedImage>>)>,
}

impl ImportedCache {
    /// Reads the manifests. A missing cache is only a warning, since the first run of a pipeline has none.
    pub(crate) async fn open(build: &Build) -> Self {
        let mut cache = Self::default();
        for name in &build.request.cache_from {
            let task = Task::start(&build.progress, format!("importing cache manifest from {name}")).await;
            match Box::pin(cache.add(build, name)).await {
                Ok(0) => task.warn(format!("{name} was not built by Bireme, so it has no cache that it can use")).await,
                Ok(_) => {}
                Err(error) => task.warn(format!("building without the cache {name}: {error}")).await,
            }
            task.finish(Ok(())).await.unwrap_or_default();
        }
        cache
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.layers.is_empty()
    }

    /// Adds the layers of an image, and returns how many have a key.
    async fn add(&mut self, build: &Build, name: &str) -> Result<usize> {
        let store = &build.node.store;
        let (manifest, origin, _lease) = match store.find_complete(name) {
            Ok(local) if store.check_signature(&local.image).is_ok() => (local.manifest, None, None),
            _ => {
                let reference = parse_reference(name)?;
                let credentials = build.credentials(&reference).await?;
                // Later steps run the cached layers, as they run those of a base image.
                let source = store.verified_reference(&reference, credentials.as_ref()).await;
                let source = source.map_err(Error::system("verify it"))?;

                let image = store.client().resolve(&source, credentials.as_ref()).await;
                let image = image.map_err(Error::system("read its manifest"))?;
                let lease = fetch(build, &image, &image.manifest.config, &Meter::new(0, None)).await?;
                (image.manifest.clone(), Some(Arc::new(image)), Some(lease))
            }
        };

        let (_, layers) = base::read_image(store, &manifest)?;
        let mut count = 0;
        for mut layer in layers {
            let keys = [layer.blob.annotations.remove(ALIAS), layer.blob.annotations.get(KEY).cloned()];
            for key in keys.into_iter().flatten().filter_map(|key| key.parse().ok()) {
                self.layers.entry(key).or_insert_with(|| (layer.clone(), origin.clone()));
                count += 1;
            }
        }
        Ok(count)
    }

    /// Adds the layer of a key to the node's cache, if an image has it.
    pub(crate) async fn import(
        &self,
        build: &Build,
        key: &Digest,
        text: &str,
        task: &Task,
    ) -> Result<Option<Arc<Record>>> {
        let Some((layer, origin)) = self.layers.get(key) else { return Ok(None) };
        let _lease = build.node.store.lease(vec![layer.blob.digest.clone()]).await;

        if let Some(image) = origin.as_ref().filter(|_| !build.node.store.blobs().has(&layer.blob.digest)) {
            let fetched = task.track(layer.blob.digest.as_str(), |progress| async move {
                fetch(build, image, &layer.blob, &Meter::new(layer.blob.size, Some(progress))).await
            });
            if let Err(error) = fetched.await {
                task.warn(format!("running the step instead of using its cached layer: {error}")).await;
            }
        }
        if !build.node.store.blobs().has(&layer.blob.digest) {
            return Ok(None);
        }

        let size = layer.blob.size.saturating_mul(UNPACKED_RATIO);
        build.node.cache.insert(key.clone(), text, layer.clone(), size).await.map(Some)
    }
}

async fn fetch(
    build: &Build,
    image: &ResolvedImage,
    blob: &registry_client::manifest::Descriptor,
    meter: &Meter,
) -> Result<Lease> {
    let lease = build.node.store.lease(vec![blob.digest.clone()]).await;
    image.fetch(blob, build.node.store.blobs(), meter).await.map_err(Error::system("download the cache"))?;
    Ok(lease)
}

/// Returns the layers of an exported cache.
pub(crate) fn exported_layers(records: &[Arc<Record>]) -> Vec<PackedLayer> {
    let mut layers: Vec<PackedLayer> = Vec::new();
    for (key, layer) in records.iter().filter_map(|record| Some((record.key.to_string(), record.layer()?))) {
        let own_key = layer.blob.annotations.get(KEY).cloned();
        let position = layers.iter().position(|known| known.blob.annotations.get(KEY) == own_key.as_ref());
        let position = position.unwrap_or_else(|| {
            layers.push(layer);
            layers.len() - 1
        });
        if own_key.as_ref() != Some(&key) {
            layers[position].blob.annotations.insert(ALIAS.to_owned(), key);
        }
    }
    layers
}
