//! Detects the kind of a manifest before anything is unpacked.
//!
//! Kinds, in order of detection: the CNCF's Wasm artifact (`application/vnd.wasm.config.v0+json`), runwasi's images of
//! Wasm layers, the older single-layer artifacts, files that were pushed without a type, and plain images whose entrypoint
//! is Wasm. Spin applications are recognized by their description, before all others.

use registry_client::manifest::{Descriptor, ImageConfig, Manifest, media};

/// Media types of Wasm layers: those of CNCF; runwasi; krustlet, Spin and older clients; older wasmCloud.
const WASM_LAYERS: [&str; 5] = [
    media::WASM_LAYER,
    "application/vnd.bytecodealliance.wasm.component.layer.v0+wasm",
    "application/vnd.bytecodealliance.wasm.module.layer.v0+wasm",
    "application/vnd.wasm.content.layer.v1+wasm",
    "application/vnd.module.wasm.content.layer.v1+wasm",
];
/// Annotation with the name of a file that a client such as oras pushed.
const TITLE: &str = "org.opencontainers.image.title";
/// Layers of a Spin application.
const SPIN_LAYERS: &str = "application/vnd.fermyon.spin.";

/// Kind of a manifest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ManifestKind {
    /// One layer is a Wasm artifact.
    Artifact(Descriptor),
    /// The layers are a Spin application.
    Spin,
    /// The layers are a root file system whose entrypoint must be Wasm, because the image's platform is.
    WasmImage,
    /// The layers are a root file system.
    Image,
}

/// Reasons to refuse a manifest.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnsupportedManifest {
    /// Several artifacts, which would have to be linked.
    #[error("the manifest holds {0} Wasm layers, and a container runs one: compose them into one component")]
    SeveralArtifacts(usize),
    /// The config is not that of an image, and no file is clearly Wasm.
    #[error(
        "this is neither an image nor a Wasm artifact, but files of the types {0}: push a program with its type, as \
         `oras push REFERENCE app.wasm:application/wasm`"
    )]
    Files(String),
    /// The config says Wasm, but there is no Wasm layer.
    #[error("the manifest's config says Wasm, but no layer is: found {0}")]
    NoArtifact(String),
}

/// Detects the kind from manifest and image config; `config` is the default if the config blob is no image config.
///
/// # Errors
/// The manifest is not supported.
pub fn detect(manifest: &Manifest, config: &ImageConfig) -> Result<ManifestKind, UnsupportedManifest> {
    let kinds = || manifest.layers.iter().map(|layer| layer.media_type.as_str());
    if kinds().any(|kind| kind.starts_with(SPIN_LAYERS)) {
        return Ok(ManifestKind::Spin);
    }
    let artifacts: Vec<&Descriptor> =
        manifest.layers.iter().filter(|layer| WASM_LAYERS.contains(&layer.media_type.as_str())).collect();
    match artifacts.as_slice() {
        [artifact] => Ok(ManifestKind::Artifact((*artifact).clone())),
        [] if manifest.config.media_type == media::WASM_CONFIG => {
            Err(UnsupportedManifest::NoArtifact(kinds().collect::<Vec<_>>().join(", ")))
        }
        [] if !manifest.config.media_type.contains("image") && !manifest.layers.is_empty() => {
            let program = untyped_program(&manifest.layers).cloned().map(ManifestKind::Artifact);
            program.ok_or_else(|| UnsupportedManifest::Files(kinds().collect::<Vec<_>>().join(", ")))
        }
        [] if is_wasm_platform(config) => Ok(ManifestKind::WasmImage),
        [] => Ok(ManifestKind::Image),
        several => Err(UnsupportedManifest::SeveralArtifacts(several.len())),
    }
}

/// Finds the program among files that were pushed without their types, which oras then calls layers of an image: the only
/// one, or the only one whose name says Wasm.
fn untyped_program(files: &[Descriptor]) -> Option<&Descriptor> {
    let is_named_wasm = |file: &&Descriptor| {
        file.annotations.get(TITLE).is_some_and(|name| name.to_ascii_lowercase().ends_with(".wasm"))
    };
    let mut named = files.iter().filter(is_named_wasm);
    match (files, named.next(), named.next()) {
        ([only], ..) | (_, Some(only), None) => Some(only),
        _ => None,
    }
}

fn is_wasm_platform(config: &ImageConfig) -> bool {
    config.architecture == "wasm" || matches!(config.os.as_str(), "wasi" | "wasip1" | "wasip2")
}

#[cfg(test)]
mod tests {
    use super::*;
    use registry_client::Digest;

    fn descriptor(media_type: &str) -> Descriptor {
        let digest = Digest::of(media_type.as_bytes());
        let annotations = std::collections::BTreeMap::new();
        Descriptor { media_type: media_type.to_owned(), digest, size: 1, platform: None, annotations }
    }

    fn check(config: &str, os: &str, layers: &[&str]) -> Result<&'static str, String> {
        let manifest = Manifest {
            schema_version: 2,
            media_type: None,
            artifact_type: None,
            config: descriptor(config),
            layers: layers.iter().map(|layer| descriptor(layer)).collect(),
            annotations: std::collections::BTreeMap::new(),
        };
        let config = ImageConfig { os: os.to_owned(), ..ImageConfig::default() };
        match detect(&manifest, &config) {
            Ok(ManifestKind::Artifact(_)) => Ok("artifact"),
            Ok(ManifestKind::Spin) => Ok("spin"),
            Ok(ManifestKind::WasmImage) => Ok("wasm image"),
            Ok(ManifestKind::Image) => Ok("image"),
            Err(refusal) => Err(refusal.to_string()),
        }
    }

    #[test]
    fn manifests_are_detected_or_refused() {
        let image = media::CONFIG;
        assert_eq!(check(media::WASM_CONFIG, "", &[media::WASM_LAYER]), Ok("artifact"));
        assert_eq!(check(image, "wasip1", &[WASM_LAYERS[1]]), Ok("artifact"));
        assert_eq!(check("application/vnd.wasm.config.v1+json", "", &[WASM_LAYERS[3]]), Ok("artifact"));
        assert_eq!(check(image, "wasi", &[media::LAYER_GZIP]), Ok("wasm image"));
        assert_eq!(check(image, "linux", &[media::LAYER_GZIP, media::LAYER]), Ok("image"));
        let refused = |result: Result<&str, String>| result.unwrap_err();
        let spin = ["application/vnd.fermyon.spin.application.v1+config", WASM_LAYERS[3]];
        assert_eq!(check(image, "", &spin), Ok("spin"));
        assert!(refused(check(media::WASM_CONFIG, "", &[media::WASM_LAYER; 2])).contains("2 Wasm layers"));
        assert!(refused(check(media::WASM_CONFIG, "", &["text/plain"])).contains("found text/plain"));
    }

    /// `oras push REFERENCE app.wasm`, and with more files.
    #[test]
    fn files_without_a_type_are_an_artifact_if_one_is_the_program() {
        let empty = "application/vnd.oci.empty.v1+json";
        assert_eq!(check(empty, "", &[media::LAYER]), Ok("artifact"));
        assert_eq!(check("application/vnd.unknown.config.v1+json", "", &["text/plain"]), Ok("artifact"));
        let refused = check(empty, "", &[media::LAYER, "text/plain"]).unwrap_err();
        assert!(refused.contains("app.wasm:application/wasm"), "{refused}");
        let file = |name: &str| {
            let annotations = [(TITLE.to_owned(), name.to_owned())].into();
            Descriptor { annotations, ..descriptor(media::LAYER) }
        };
        let files = [file("README.md"), file("app.wasm")];
        assert_eq!(untyped_program(&files), Some(&files[1]));
        assert_eq!(untyped_program(&[file("a.wasm"), file("b.wasm")]), None);
    }
}
