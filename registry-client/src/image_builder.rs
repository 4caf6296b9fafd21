//! Builds images and artifacts on this machine.

mod layered;

use std::collections::BTreeMap;
use std::io::{self, Write};

use serde::{Deserialize, Serialize};

use crate::blobs::BlobStore;
use crate::digest::Digest;
use crate::go_json::null_or;
use crate::manifest::{Descriptor, ImageConfig, Manifest, ProcessConfig, RootFs, host_architecture, media};

pub use layered::{PackedLayer, append_layer, copy_uncompressed, hash_layer, pack_layer, use_oci_media_types};

/// Time of creation of every Wasm artifact. The time of the build would give the same file another digest each time.
const CREATED: &str = "1970-01-01T00:00:00Z";

/// A file to put into an image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImageFile {
    /// Path in the image, without a leading slash.
    pub path: String,
    /// Permission bits.
    pub mode: u32,
    /// Content.
    pub content: Vec<u8>,
}

/// Builds a Linux image of one gzip layer that holds the files. Returns the digest of its manifest.
///
/// # Errors
/// When the disk cannot be written.
pub fn linux_image(blobs: &BlobStore, files: &[ImageFile], process: ProcessConfig) -> io::Result<Digest> {
    let mut tar = tar::Builder::new(Vec::new());
    for file in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(file.content.len() as u64);
        header.set_mode(file.mode);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(0);
        header.set_entry_type(tar::EntryType::Regular);
        tar.append_data(&mut header, &file.path, file.content.as_slice())?;
    }
    let tar = tar.into_inner()?;
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(&tar)?;
    let layer = put(blobs, media::LAYER_GZIP, &gzip.finish()?)?;
    let config = ImageConfig {
        architecture: host_architecture().into(),
        os: "linux".into(),
        config: process,
        rootfs: RootFs { kind: "layers".into(), diff_ids: vec![Digest::of(&tar)] },
    };
    let config = put(blobs, media::CONFIG, &serde_json::to_vec(&config)?)?;
    manifest(blobs, config, vec![layer])
}

/// Config of the CNCF Wasm artifact layout (TAG Runtime, wasm-oci-artifact).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct WasmConfig {
    /// Time of creation (RFC 3339). `wkg` reads no artifact without it.
    #[serde(default, deserialize_with = "null_or")]
    pub created: String,
    /// Always `wasm`.
    #[serde(deserialize_with = "null_or")]
    pub architecture: String,
    /// `wasip1` for modules, `wasip2` for components.
    #[serde(deserialize_with = "null_or")]
    pub os: String,
    /// Digests of the layers.
    #[serde(deserialize_with = "null_or")]
    pub layer_digests: Vec<Digest>,
    /// Interfaces of a component.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub component: Option<WasmComponent>,
}

/// `component` of [`WasmConfig`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WasmComponent {
    /// Exported interfaces.
    #[serde(deserialize_with = "null_or")]
    pub exports: Vec<String>,
    /// Imported interfaces.
    #[serde(deserialize_with = "null_or")]
    pub imports: Vec<String>,
}

/// Builds a Wasm artifact. `component` is given for components and absent for modules. Returns the digest of its
/// manifest.
///
/// # Errors
/// When the disk cannot be written.
pub fn wasm_artifact(blobs: &BlobStore, wasm: &[u8], component: Option<WasmComponent>) -> io::Result<Digest> {
    let layer = put(blobs, media::WASM_LAYER, wasm)?;
    let config = WasmConfig {
        created: CREATED.into(),
        architecture: "wasm".into(),
        os: if component.is_some() { "wasip2" } else { "wasip1" }.into(),
        layer_digests: vec![layer.digest.clone()],
        component,
    };
    let config = put(blobs, media::WASM_CONFIG, &serde_json::to_vec(&config)?)?;
    manifest(blobs, config, vec![layer])
}

/// Builds an artifact of another type, with one layer and a config of its own media type. Returns the digest of its
/// manifest.
///
/// # Errors
/// When the disk cannot be written.
pub fn artifact(blobs: &BlobStore, config: (&str, &[u8]), layer: (&str, &[u8])) -> io::Result<Digest> {
    let config = put(blobs, config.0, config.1)?;
    let layer = put(blobs, layer.0, layer.1)?;
    manifest(blobs, config, vec![layer])
}

fn put(blobs: &BlobStore, media_type: &str, bytes: &[u8]) -> io::Result<Descriptor> {
    let digest = blobs.put(bytes)?;
    let media_type = media_type.to_owned();
    let size = bytes.len() as u64;
    Ok(Descriptor { media_type, digest, size, platform: None, annotations: BTreeMap::new() })
}

fn manifest(blobs: &BlobStore, config: Descriptor, layers: Vec<Descriptor>) -> io::Result<Digest> {
    blobs.put(&serde_json::to_vec(&image_manifest(config, layers))?)
}

/// Builds a manifest with this config and these layers.
pub(crate) fn image_manifest(config: Descriptor, layers: Vec<Descriptor>) -> Manifest {
    Manifest {
        schema_version: 2,
        media_type: Some(media::MANIFEST.into()),
        artifact_type: None,
        config,
        layers,
        annotations: BTreeMap::new(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The fields are those that the crate `oci-wasm`, and so `wkg`, requires of a config and a manifest.
    #[test]
    fn a_wasm_artifact_has_what_other_tools_read() {
        let dir = tempfile::tempdir().unwrap();
        let blobs = BlobStore::open(dir.path()).unwrap();
        let component = WasmComponent { exports: vec!["wasi:cli/run@0.2.0".into()], imports: Vec::new() };
        let manifest = wasm_artifact(&blobs, b"\0asm", Some(component.clone())).unwrap();
        assert_eq!(wasm_artifact(&blobs, b"\0asm", Some(component)).unwrap(), manifest, "the digest is reproducible");
        let manifest: Manifest = serde_json::from_slice(&blobs.read(&manifest).unwrap()).unwrap();
        assert_eq!(manifest.media_type.as_deref(), Some(media::MANIFEST));
        assert_eq!(manifest.config.media_type, "application/vnd.wasm.config.v0+json");
        assert_eq!((manifest.layers.len(), &*manifest.layers[0].media_type), (1, "application/wasm"));
        let config: serde_json::Value = serde_json::from_slice(&blobs.read(&manifest.config.digest).unwrap()).unwrap();
        let expected = json!({
            "created": "1970-01-01T00:00:00Z", "architecture": "wasm", "os": "wasip2",
            "layerDigests": [Digest::of(b"\0asm")],
            "component": {"exports": ["wasi:cli/run@0.2.0"], "imports": []},
        });
        assert_eq!(config, expected);
    }
}
