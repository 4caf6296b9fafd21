//! Operations on the images of a node, for people and pipelines. Pods need none of them.

use std::io;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

use super::{Credentials, Image, PullProgress, Result, RuntimeError, SandboxKind};

/// Reason of [`RuntimeError::Image`] if a container uses an image that is to be removed.
pub const IMAGE_IN_USE: &str = "ImageInUse";

/// Start of the import through which an HTTP filter calls the next handler.
const NEXT_HANDLER: &str = "wasi:http/handler@0.3.";

impl Image {
    /// Whether it imports the next handler, as an HTTP filter does.
    #[must_use]
    pub fn imports_next_handler(&self) -> bool {
        self.imports.iter().any(|name| name.starts_with(NEXT_HANDLER))
    }
}

/// The bytes of an archive of images.
pub type ArchiveStream = BoxStream<'static, io::Result<Bytes>>;

/// An image and one of its references.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedImage {
    /// The reference, as pods use it.
    pub reference: String,
    /// Kind of sandbox that it was pulled for, if the pull demanded one.
    pub forced: Option<SandboxKind>,
    /// The image.
    pub image: Image,
}

/// The origin of an image on the node. It decides which pods may use an image that no pod has pulled.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ImageLineage {
    /// It was pulled, built or imported, and is no copy of another image of the node.
    #[default]
    Independent,
    /// Docker has pulled it with a service's login, or keeps it without a name.
    DockerOnly,
    /// It is a copy of these images ([`Image::id`]), which all have the same manifest.
    CopyOf(Vec<String>),
}

impl ImageLineage {
    /// Returns the ids of the images that it is a copy of. The node may have removed them since.
    #[must_use]
    pub fn sources(&self) -> &[String] {
        match self {
            Self::CopyOf(sources) => sources,
            Self::Independent | Self::DockerOnly => &[],
        }
    }
}

/// The parts of an image.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ImageDetails {
    /// The image.
    pub image: Image,
    /// All references to it.
    pub references: Vec<String>,
    /// `linux/amd64`, or `wasi/wasm`.
    pub platform: String,
    /// Its layers as a registry stores them, the lowest first.
    pub layers: Vec<Layer>,
    /// Its config, unchanged.
    pub config: serde_json::Value,
}

/// One layer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Layer {
    /// Digest of the blob.
    pub digest: String,
    /// Media type.
    pub media_type: String,
    /// Bytes.
    pub size: u64,
}

/// Result of the removal of an image.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageRemoval {
    /// References that were removed.
    pub untagged: Vec<String>,
    /// [`Image::id`] of images that were removed.
    pub deleted: Vec<String>,
    /// Bytes that were freed.
    pub freed: u64,
}

/// Management of a node's images. Images are named by reference, [`Image::id`], digest, or the beginning of a digest.
#[async_trait]
pub trait ImageService {
    /// Lists every reference of every image.
    async fn named_images(&self) -> Result<Vec<NamedImage>> {
        Err(RuntimeError::Unsupported("list images with their references".to_owned()))
    }

    /// Returns the parts of an image.
    async fn inspect_image(&self, name: &str) -> Result<ImageDetails> {
        Err(RuntimeError::Unsupported(format!("inspect image {name}")))
    }

    /// Imports the images of an archive (OCI layout, `docker save`) or a Wasm binary, ready to run. `name` replaces the
    /// reference in an archive of one image.
    async fn import_images(&self, _archive: ArchiveStream, _name: Option<String>) -> Result<Vec<NamedImage>> {
        Err(RuntimeError::Unsupported("import images".to_owned()))
    }

    /// Exports images as an archive that is an OCI layout and that `docker load` reads too.
    async fn export_images(&self, _names: &[String]) -> Result<ArchiveStream> {
        Err(RuntimeError::Unsupported("export images".to_owned()))
    }

    /// Pushes an image to a registry, as `to`. Returns the reference with the digest.
    async fn push_image(
        &self,
        name: &str,
        _to: &str,
        _credentials: Option<Credentials>,
        _progress: Option<mpsc::Sender<PullProgress>>,
    ) -> Result<String> {
        Err(RuntimeError::Unsupported(format!("push image {name}")))
    }

    /// Adds a reference to an image.
    async fn tag_image(&self, name: &str, _new: &str) -> Result<NamedImage> {
        Err(RuntimeError::Unsupported(format!("tag image {name}")))
    }

    /// Removes a reference of an image. The image is removed with its last reference, or when `name` is a digest. An
    /// image that containers use stays, unless all of them have ended and `force` is set.
    async fn remove_image(&self, name: &str, _force: bool) -> Result<ImageRemoval> {
        Err(RuntimeError::Unsupported(format!("remove image {name}")))
    }
}
