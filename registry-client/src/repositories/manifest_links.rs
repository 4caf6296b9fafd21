//! The media type of a manifest, and the digests that it refers to.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer};

use crate::digest::Digest;
use crate::go_json::null_or;
use crate::manifest::{Descriptor, media};

/// Fields of a manifest or index that a registry reads. Unknown fields of other versions of the specification are
/// ignored.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ManifestLinks {
    schema_version: u32,
    media_type: Option<String>,
    artifact_type: Option<String>,
    config: Option<Descriptor>,
    #[serde(default, deserialize_with = "present")]
    layers: Option<Vec<Descriptor>>,
    #[serde(default, deserialize_with = "present")]
    manifests: Option<Vec<Descriptor>>,
    /// Manifest that this one refers to, such as the image of a signature.
    pub(crate) subject: Option<Descriptor>,
    /// Annotations, which are included in lists of referrers.
    pub(crate) annotations: Option<BTreeMap<String, Option<String>>>,
}

/// Reads a list that is present. Go writes `null` for an empty one.
fn present<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Vec<Descriptor>>, D::Error> {
    null_or(deserializer).map(Some)
}

impl ManifestLinks {
    /// Parses a document that was sent as `content_type`.
    ///
    /// # Errors
    /// Describes what is wrong, for the author of the manifest.
    pub(crate) fn parse(bytes: &[u8], content_type: Option<&str>) -> Result<Self, String> {
        let mut links: Self = serde_json::from_slice(bytes).map_err(|error| format!("it cannot be read: {error}"))?;
        if links.schema_version != 2 {
            return Err(format!("schemaVersion is {}: expected 2", links.schema_version));
        }
        // An image with `"manifests": null` is no index.
        links.manifests.take_if(|manifests| manifests.is_empty() && links.config.is_some());
        if links.manifests.is_none() && (links.config.is_none() || links.layers.is_none()) {
            return Err("it has neither config and layers nor manifests".to_owned());
        }
        match (&links.media_type, content_type) {
            (Some(declared), Some(sent)) if declared != sent => {
                return Err(format!("its mediaType is {declared}, and it was sent as {sent}"));
            }
            (None, Some(sent)) => links.media_type = Some(sent.to_owned()),
            _ => {}
        }
        Ok(links)
    }

    /// Returns the media type.
    pub(crate) fn media_type(&self) -> &str {
        let by_content = if self.manifests.is_some() { media::INDEX } else { media::MANIFEST };
        self.media_type.as_deref().unwrap_or(by_content)
    }

    /// Returns the type of the artifact, as lists of referrers show it (image specification, "Guidelines for artifact
    /// usage").
    pub(crate) fn artifact_type(&self) -> Option<&str> {
        let of_config = self.config.as_ref().map(|config| config.media_type.as_str());
        self.artifact_type.as_deref().filter(|kind| !kind.is_empty()).or(of_config)
    }

    /// Returns the config and the layers, except layers that registries may not distribute.
    pub(crate) fn blobs(&self) -> impl Iterator<Item = &Descriptor> {
        let is_external = |layer: &&Descriptor| {
            layer.media_type.contains(".foreign.") || layer.media_type.contains(".nondistributable.")
        };
        self.config.iter().chain(self.layers.iter().flatten().filter(move |layer| !is_external(layer)))
    }

    /// Returns the manifests of an index.
    pub(crate) fn manifests(&self) -> impl Iterator<Item = &Digest> {
        self.manifests.iter().flatten().map(|entry| &entry.digest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_document_is_a_manifest_or_an_index_of_its_own_type() {
        let check = |text: &str, sent: Option<&str>| {
            ManifestLinks::parse(text.as_bytes(), sent).map(|links| links.media_type().to_owned())
        };
        assert_eq!(check(r#"{"schemaVersion": 2, "manifests": []}"#, None).as_deref(), Ok(media::INDEX));
        assert_eq!(check(r#"{"schemaVersion": 2, "manifests": []}"#, Some("a/b")).as_deref(), Ok("a/b"));
        assert!(check(r#"{"schemaVersion": 2, "manifests": [], "mediaType": "x"}"#, Some("y")).is_err());
        assert_eq!(check(r#"{"schemaVersion": 2, "manifests": null}"#, None).as_deref(), Ok(media::INDEX));
        let config = format!(r#"{{"digest": "sha256:{}", "size": 2, "annotations": {{"a": null}}}}"#, "0".repeat(64));
        let artifact = format!(r#"{{"schemaVersion": 2, "config": {config}, "layers": null, "manifests": null}}"#);
        assert_eq!(check(&artifact, None).as_deref(), Ok(media::MANIFEST));
        for wrong in ["", "[]", r#"{"schemaVersion": 1, "manifests": []}"#, r#"{"schemaVersion": 2, "layers": []}"#] {
            assert!(check(wrong, None).is_err(), "{wrong}");
        }
    }
}
