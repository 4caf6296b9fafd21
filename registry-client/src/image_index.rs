//! The indexes that archives and the built-in registry write.

use oci_distribution::manifest::{ImageIndexEntry, OciImageIndex};

use crate::digest::Digest;
use crate::manifest::media;

/// Builds an OCI index of these manifests.
pub(crate) fn image_index(manifests: Vec<ImageIndexEntry>) -> OciImageIndex {
    let media_type = Some(media::INDEX.to_owned());
    OciImageIndex { schema_version: 2, media_type, manifests, artifact_type: None, annotations: None }
}

/// Builds the entry for a document of `length` bytes, without optional fields.
pub(crate) fn index_entry(media_type: &str, digest: &Digest, length: usize) -> ImageIndexEntry {
    ImageIndexEntry {
        media_type: media_type.to_owned(),
        digest: digest.to_string(),
        size: i64::try_from(length).unwrap_or(i64::MAX),
        platform: None,
        annotations: None,
        artifact_type: None,
    }
}
