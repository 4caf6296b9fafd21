//! The images that a Dockerfile names.

use std::sync::Arc;

use dockerfile::plan::{self, ImageRequest};
use futures::FutureExt;
use registry_client::image_builder::PackedLayer;
use registry_client::manifest::{ImageConfig, Manifest, Platform};
use registry_client::unpack::is_layer;
use registry_client::{Credentials, Reference};
use runtime::images::ImageStore;
use serde_json::{Map, Value};

use crate::build::{Build, Outcome, host_platform};
use crate::contract::Built;
use crate::epoch;
use crate::error::{Error, Result};
use crate::snapshot::Snapshot;
use crate::task::Task;

/// An image: a base, or the result of a stage.
#[derive(Clone)]
pub(crate) struct Image {
    pub(crate) snapshot: Snapshot,
    /// Its config. `rootfs` may be outdated.
    pub(crate) document: Map<String, Value>,
}

impl Image {
    pub(crate) fn platform(&self) -> Platform {
        let text =
            |key| self.document.get(key).and_then(Value::as_str).filter(|text| !text.is_empty()).map(str::to_owned);
        let (os, architecture) = (text("os").unwrap_or_default(), text("architecture").unwrap_or_default());
        Platform { os, architecture, variant: text("variant") }
    }

    /// Returns the image of another build for a platform, or else its first one.
    pub(crate) fn of_build(built: &Built, platform: &plan::Platform) -> Result<Self> {
        let images = &Outcome::of(built)?.images;
        let image = images.iter().find(|image| image.platform().satisfies(&oci_platform(platform))).or(images.first());
        image.cloned().ok_or_else(|| Error::Invalid("the linked build has no result".to_owned()))
    }
}

pub(crate) fn parse_reference(text: &str) -> Result<Reference> {
    text.parse().map_err(|error| Error::Invalid(format!("invalid reference format: {error}")))
}

fn oci_platform(platform: &plan::Platform) -> Platform {
    let plan::Platform { os, architecture, variant } = platform.clone();
    Platform { os, architecture, variant: Some(variant).filter(|variant| !variant.is_empty()) }
}

/// Finds an image on the node, or pulls it.
pub(crate) async fn resolve(build: &Build, request: &ImageRequest) -> Result<Image> {
    let reference = parse_reference(&request.reference)?;
    let task = Task::start(&build.progress, format!("[internal] load metadata for {reference}")).await;
    let image = find_or_pull(build, request, &reference, &task).boxed().await;
    task.finish(image).await
}

async fn find_or_pull(build: &Build, request: &ImageRequest, reference: &Reference, task: &Task) -> Result<Image> {
    let (store, wanted) = (&build.node.store, oci_platform(&request.platform));
    let is_native = request.platform == host_platform();
    if !build.request.always_pull
        && let Ok(local) = store.find_complete(&request.reference)
        && store.check_signature(&local.image).is_ok()
        && let Some(image) = lease_image(store, &local.manifest).await?
        && (is_native || image.platform().satisfies(&wanted))
    {
        return Ok(image);
    }

    let (name, credentials) = (reference.to_string(), build.credentials(reference).await?);
    let failed = || Error::system(format!("pull the image {}", request.reference));
    let image = if is_native {
        let pulled = task
            .track(&name, |progress| store.pull_for_administrator(&name, None, credentials.as_ref(), Some(progress)))
            .await;
        let pulled =
            store.find_complete(&pulled.map_err(failed())?.image.id).map_err(Error::system("read the image"))?;
        lease_image(store, &pulled.manifest).await?
    } else {
        pull_foreign(store, reference, credentials.as_ref(), wanted, task).await?
    };
    image.ok_or_else(|| Error::Invalid(format!("the image {name} was removed during the build")))
}

/// Pulls an image for another platform without giving it its name, under which pods would fail to run it.
async fn pull_foreign(
    store: &Arc<ImageStore>,
    reference: &Reference,
    credentials: Option<&Credentials>,
    platform: Platform,
    task: &Task,
) -> Result<Option<Image>> {
    let failed = || Error::system(format!("pull the image {reference}"));
    let source = store.verified_reference(reference, credentials).await;
    let source = source.map_err(Error::system(format!("verify the image {reference}")))?;

    let image = store.client().for_platform(platform.clone()).resolve(&source, credentials).await.map_err(failed())?;
    let _lease = store.lease(image.parts().iter().map(|part| part.digest.clone()).collect()).await;

    let fetched = task.track("downloading", |progress| async {
        let meter = image.meter(Some(progress));
        let fetches: Vec<_> = image.parts().into_iter().map(|part| image.fetch(part, store.blobs(), &meter)).collect();
        futures::future::try_join_all(fetches).await
    });
    fetched.await.map_err(failed())?;

    let leased = lease_image(store, &image.manifest).await?;
    if let Some(found) = leased.as_ref().map(Image::platform).filter(|found| !found.satisfies(&platform)) {
        task.warn(format!("{reference} is only available for {}/{}", found.os, found.architecture)).await;
    }
    Ok(leased)
}

/// Returns the image of a manifest, unless garbage collection has just removed it.
async fn lease_image(store: &Arc<ImageStore>, manifest: &Manifest) -> Result<Option<Image>> {
    let (document, layers) = read_image(store, manifest)?;
    let snapshot = Snapshot::new(store, layers.into_iter().map(|layer| epoch::distrust(layer.into())).collect()).await;
    let is_complete = manifest.layers.iter().all(|blob| store.blobs().has(&blob.digest));
    Ok(is_complete.then_some(Image { snapshot, document }))
}

/// Reads the config of a manifest, and pairs the layers with their uncompressed digests.
pub(crate) fn read_image(store: &ImageStore, manifest: &Manifest) -> Result<(Map<String, Value>, Vec<PackedLayer>)> {
    let bytes = store.blobs().read(&manifest.config.digest).map_err(Error::system("read the image's config"))?;
    let config: ImageConfig = serde_json::from_slice(&bytes).unwrap_or_default();
    let diff_ids = config.rootfs.diff_ids;
    if diff_ids.len() != manifest.layers.len() || !manifest.layers.iter().all(|layer| is_layer(&layer.media_type)) {
        return Err(Error::Invalid(
            "this is an artifact without a file system, which a Dockerfile cannot use".to_owned(),
        ));
    }

    let layers = manifest.layers.iter().cloned().zip(diff_ids).map(|(blob, diff_id)| PackedLayer { blob, diff_id });
    Ok((serde_json::from_slice(&bytes).unwrap_or_default(), layers.collect()))
}
