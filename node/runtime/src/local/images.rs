//! Implements the management of the node's images.

use std::io::{self, Read};
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt;
use registry_client::PushError;
use runtime_contract::{
    ArchiveStream, ContainerState, Credentials, IMAGE_IN_USE, ImageDetails, ImageRemoval, ImageService, Layer,
    NamedImage, PullProgress, Result, RuntimeError, SandboxKind,
};
use std_ext::error_chain;
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use super::{Inner, LocalRuntime, forward_progress, run_blocking, system_error};
use crate::images::export::ExportError;
use crate::images::import::ImportError;
use crate::images::{ImageStore, ResolvedName};

#[async_trait]
impl ImageService for LocalRuntime {
    async fn named_images(&self) -> Result<Vec<NamedImage>> {
        Ok(self.inner.images.names())
    }

    async fn inspect_image(&self, name: &str) -> Result<ImageDetails> {
        let images = Arc::clone(&self.inner.images);
        let name = name.to_owned();
        run_blocking(move || details(&images, &name)).await
    }

    async fn import_images(&self, archive: ArchiveStream, name: Option<String>) -> Result<Vec<NamedImage>> {
        let source = ArchiveReader { tasks: Handle::current(), archive, rest: Bytes::new() };
        let images = self.inner.images.import(source, name).await.map_err(import_error)?;
        let named = images.into_iter().map(|(reference, stored)| NamedImage {
            reference: reference.to_string(),
            forced: None,
            image: stored.image.clone(),
        });
        Ok(named.collect())
    }

    async fn export_images(&self, names: &[String]) -> Result<ArchiveStream> {
        let pieces = self.inner.images.export(names).map_err(export_error)?;
        Ok(futures::stream::unfold(pieces, async |mut pieces| Some((pieces.recv().await?, pieces))).boxed())
    }

    async fn push_image(
        &self,
        name: &str,
        to: &str,
        credentials: Option<Credentials>,
        progress: Option<mpsc::Sender<PullProgress>>,
    ) -> Result<String> {
        let pushed = self.inner.images.push(name, to, credentials.as_ref(), progress.map(forward_progress)).await;
        pushed.map(|pinned| pinned.to_string()).map_err(export_error)
    }

    async fn tag_image(&self, name: &str, new: &str) -> Result<NamedImage> {
        let images = &self.inner.images;
        let reference = new.parse::<registry_client::Reference>().map_err(|error| invalid(&error))?;
        if reference.digest().is_some() {
            return Err(RuntimeError::Invalid(format!(
                "{reference} is a digest reference: expected a name with a tag"
            )));
        }
        let image = images.find_by_name(name).ok_or_else(|| export_error(ExportError::Unknown(name.to_owned())))?;
        let stored = images
            .tag(&image, &reference)
            .map_err(|error| system_error("record the reference", io::Error::other(error_chain(&error))))?;
        Ok(NamedImage { reference: reference.to_string(), forced: None, image: stored.image.clone() })
    }

    async fn remove_image(&self, name: &str, force: bool) -> Result<ImageRemoval> {
        let inner = Arc::clone(&self.inner);
        let name = name.to_owned();
        run_blocking(move || remove_image(&inner, &name, force)).await
    }
}

fn details(images: &ImageStore, name: &str) -> Result<ImageDetails> {
    let complete_image = images.find_complete(name).map_err(export_error)?;
    let read = images
        .read_config(&complete_image)
        .map_err(|error| system_error(format!("read the config of {name}"), error))?;
    let (config, image_config) = read;
    let image = complete_image.image.image.clone();
    let platform = match image.kind {
        SandboxKind::Wasm => "wasi/wasm".to_owned(),
        SandboxKind::Linux => format!("{}/{}", image_config.os, image_config.architecture),
    };
    let layers = complete_image.manifest.layers.iter().map(|layer| Layer {
        digest: layer.digest.to_string(),
        media_type: layer.media_type.clone(),
        size: layer.size,
    });
    let named = images.names().into_iter().filter(|named| named.image.id == image.id);
    let references = named.map(|named| named.reference).collect();
    Ok(ImageDetails { references, platform, layers: layers.collect(), config, image })
}

/// Removes a reference, or an image with all its references, unless a container uses the image.
fn remove_image(inner: &Inner, name: &str, force: bool) -> Result<ImageRemoval> {
    let images = &inner.images;
    let resolved = images.resolve_name(name).ok_or_else(|| export_error(ExportError::Unknown(name.to_owned())))?;
    let (name, deleted) = match resolved {
        ResolvedName::Name(name) => (Some(name.clone()), images.images_named_only(&name)),
        ResolvedName::Images(ids) => (None, ids),
    };
    if !deleted.is_empty() {
        check_unused(inner, &deleted, force)?;
    }
    let failed = |error: &dyn std::error::Error| system_error("remove the image", io::Error::other(error_chain(error)));
    let untagged = images.remove_names(name.as_deref(), &deleted).map_err(|error| failed(&error))?;
    let freed = if deleted.is_empty() { 0 } else { images.collect_garbage().map_err(|error| failed(&error))? };
    Ok(ImageRemoval { untagged, deleted, freed })
}

/// Returns an error if a container uses one of the images.
fn check_unused(inner: &Inner, images: &[String], force: bool) -> Result<()> {
    let state = inner.state();
    let refused = |message: String| Err(RuntimeError::Image { reason: IMAGE_IN_USE, message });
    if !state.unmanaged.is_empty() {
        return refused(
            "pods of an incompatible release run on this node, and their images are not known: stop them first".into(),
        );
    }
    let containers = state.list_containers();
    let mut users = containers.iter().filter(|container| images.contains(&container.image));
    let has_ended = |state: &ContainerState| matches!(state, ContainerState::Exited(_));
    let Some(user) = users.clone().find(|user| !has_ended(&user.state)).or_else(|| users.next()) else { return Ok(()) };
    let pod = state.sandboxes.get(&user.sandbox).map(|entry| &entry.record.config);
    let pod = pod.map_or_else(|| user.sandbox.0.to_string(), |pod| format!("{}/{}", pod.namespace, pod.name));
    match has_ended(&user.state) {
        true if force => Ok(()),
        true => refused(format!(
            "container {} of pod {pod} used this image and has exited: use --force to remove it",
            user.name
        )),
        false => refused(format!("container {} of pod {pod} runs this image: delete the pod first", user.name)),
    }
}

fn invalid(error: &dyn std::error::Error) -> RuntimeError {
    RuntimeError::Invalid(error_chain(error))
}

fn import_error(error: ImportError) -> RuntimeError {
    match error {
        ImportError::Image(error) => RuntimeError::Image { reason: error.reason(), message: error_chain(&error) },
        other => invalid(&other),
    }
}

fn export_error(error: ExportError) -> RuntimeError {
    match error {
        ExportError::Unknown(_) => RuntimeError::NotFound(error_chain(&error)),
        ExportError::Push(PushError::Unreachable { .. } | PushError::Denied { .. }) => {
            RuntimeError::Image { reason: "ErrImagePush", message: error_chain(&error) }
        }
        other => invalid(&other),
    }
}

/// Reads an archive's stream on a thread for blocking work.
struct ArchiveReader {
    tasks: Handle,
    archive: ArchiveStream,
    rest: Bytes,
}

impl Read for ArchiveReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.rest.is_empty() {
            match self.tasks.block_on(self.archive.next()) {
                Some(piece) => self.rest = piece?,
                None => return Ok(0),
            }
        }
        let chunk = self.rest.split_to(self.rest.len().min(buffer.len()));
        buffer[..chunk.len()].copy_from_slice(&chunk);
        Ok(chunk.len())
    }
}
