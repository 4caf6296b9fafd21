//! Archives of `docker save` from before Docker wrote OCI layouts. Their images have no manifests, so these are built
//! here; the same archive always gives the same manifest.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::contents::ArchiveContents;
use super::image_name::ImageName;
use super::read::ArchivedImage;
use super::{ArchiveError, DOCKER_INDEX};
use crate::digest::Digest;
use crate::go_json::null_or;
use crate::image_builder::image_manifest;
use crate::manifest::{Descriptor, ImageConfig, media};

/// First bytes of gzip.
const GZIP: [u8; 2] = [0x1f, 0x8b];

/// Entry of `manifest.json`: one image.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct SavedImage {
    /// Path of its config.
    config: String,
    /// Its names, such as `app:v1`.
    #[serde(default)]
    pub(super) repo_tags: Option<Vec<String>>,
    /// Paths of its layers, the lowest first.
    #[serde(default, deserialize_with = "null_or")]
    layers: Vec<String>,
}

impl SavedImage {
    pub(super) fn list(bytes: &[u8]) -> Result<Vec<Self>, ArchiveError> {
        serde_json::from_slice(bytes).map_err(|error| broken(error.to_string()))
    }

    /// Builds the image's manifest from its config and layers.
    pub(super) fn entry(&self, contents: &mut ArchiveContents<'_>) -> Result<ArchivedImage, ArchiveError> {
        let config = descriptor(contents, &self.config, |_| media::CONFIG)?;
        let config_bytes = contents.document(&config.digest).map_err(|cause| ArchiveError::Disk { cause })?;
        let layers = self.layers.iter().map(|path| {
            descriptor(contents, path, |head| if *head == GZIP { media::LAYER_GZIP } else { media::LAYER })
        });
        let layers = layers.collect::<Result<Vec<_>, _>>()?;
        let image_config: ImageConfig = serde_json::from_slice(&config_bytes)
            .map_err(|error| broken(format!("{} is not a valid config: {error}", self.config)))?;
        if image_config.rootfs.diff_ids.len() != layers.len() {
            let layers = layers.len();
            let ids = image_config.rootfs.diff_ids.len();
            return Err(broken(format!("names {layers} layers, and {} has {ids}", self.config)));
        }
        let bytes = serde_json::to_vec(&image_manifest(config, layers)).map_err(|error| broken(error.to_string()))?;
        let digest = contents.add_bytes(&bytes)?;
        Ok(ArchivedImage { digest, name: self.image_name() })
    }

    fn image_name(&self) -> ImageName {
        match self.repo_tags.as_deref() {
            None | Some([]) => ImageName::None,
            Some(names) => ImageName::References(names.to_vec()),
        }
    }

    /// Name of this image, if it has the given config.
    pub(super) fn name_for_config(&self, contents: &ArchiveContents<'_>, config: &Digest) -> Option<ImageName> {
        (contents.digest_at(&self.config) == Some(config)).then(|| self.image_name())
    }
}

fn descriptor(
    contents: &ArchiveContents<'_>,
    path: &str,
    media_type: impl Fn(&[u8]) -> &'static str,
) -> Result<Descriptor, ArchiveError> {
    let digest = contents.digest_at(path).ok_or_else(|| broken(format!("names {path}, which the archive lacks")))?;
    let disk = |cause| ArchiveError::Disk { cause };
    let head = contents.head::<2>(digest).map_err(disk)?;
    Ok(Descriptor {
        media_type: media_type(&head).into(),
        digest: digest.clone(),
        size: contents.length(digest).map_err(disk)?,
        platform: None,
        annotations: BTreeMap::new(),
    })
}

fn broken(why: String) -> ArchiveError {
    ArchiveError::List { file: DOCKER_INDEX, why }
}
