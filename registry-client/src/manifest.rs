//! Manifests, indexes and image configs (OCI image specification 1.1, and Docker's older media types).

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Deserializer, Serialize};

use crate::digest::Digest;
use crate::go_json::{null_or, nullable_map};

/// Media types that are read or written.
pub mod media {
    use oci_distribution::manifest as oci;

    /// OCI manifest.
    pub const MANIFEST: &str = oci::OCI_IMAGE_MEDIA_TYPE;
    /// OCI index.
    pub const INDEX: &str = oci::OCI_IMAGE_INDEX_MEDIA_TYPE;
    /// Docker's manifest, schema 2.
    pub const DOCKER_MANIFEST: &str = oci::IMAGE_MANIFEST_MEDIA_TYPE;
    /// Docker's manifest list.
    pub const DOCKER_LIST: &str = oci::IMAGE_MANIFEST_LIST_MEDIA_TYPE;
    /// OCI image config.
    pub const CONFIG: &str = oci::IMAGE_CONFIG_MEDIA_TYPE;
    /// Plain tar layer.
    pub const LAYER: &str = oci::IMAGE_LAYER_MEDIA_TYPE;
    /// Gzip layer.
    pub const LAYER_GZIP: &str = oci::IMAGE_LAYER_GZIP_MEDIA_TYPE;
    /// Zstandard layer.
    pub const LAYER_ZSTD: &str = "application/vnd.oci.image.layer.v1.tar+zstd";
    /// Docker's gzip layer.
    pub const DOCKER_LAYER_GZIP: &str = oci::IMAGE_DOCKER_LAYER_GZIP_MEDIA_TYPE;
    /// CNCF Wasm artifact: config. The Wasm media types of `oci-client` are those of an older layout.
    pub const WASM_CONFIG: &str = "application/vnd.wasm.config.v0+json";
    /// CNCF Wasm artifact: layer.
    pub const WASM_LAYER: &str = "application/wasm";
    /// Media types of manifests that a client accepts, in order of preference.
    pub const ACCEPT: [&str; 4] = [MANIFEST, INDEX, DOCKER_MANIFEST, DOCKER_LIST];
}

/// Longest manifest, index or config that is read, in bytes (the distribution specification recommends at least 4 MiB).
pub const DOCUMENT_LENGTH_MAX: usize = 4 << 20;

/// Reference to a blob: its media type, digest and size.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Descriptor {
    /// Media type of the content.
    #[serde(default, deserialize_with = "null_or")]
    pub media_type: String,
    /// Digest of the content.
    pub digest: Digest,
    /// Size in bytes.
    #[serde(deserialize_with = "null_or")]
    pub size: u64,
    /// Platform, in an index.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub platform: Option<Platform>,
    /// Annotations.
    #[serde(default, deserialize_with = "nullable_map", skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
}

/// Platform of an image.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Platform {
    /// Go's name of the architecture, or `wasm`.
    #[serde(default, deserialize_with = "null_or")]
    pub architecture: String,
    /// Go's name of the operating system, or `wasi`, `wasip1`, `wasip2`.
    #[serde(default, deserialize_with = "null_or")]
    pub os: String,
    /// Variant, e.g. `v8`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub variant: Option<String>,
}

impl Platform {
    /// Whether an image of this platform serves where another one is wanted.
    #[must_use]
    pub fn satisfies(&self, wanted: &Self) -> bool {
        let is_wasm = |platform: &Self| platform.os.starts_with("wasi");
        let has_variant = self.variant == wanted.variant || self.is_baseline() || wanted.is_baseline();
        (is_wasm(self) && is_wasm(wanted))
            || (self.os == wanted.os && self.go_architecture() == wanted.go_architecture() && has_variant)
    }

    fn is_host(&self) -> bool {
        self.os == "linux" && self.go_architecture() == host_architecture()
    }

    fn go_architecture(&self) -> &str {
        go_architecture(&self.architecture)
    }

    fn is_baseline(&self) -> bool {
        matches!(self.variant.as_deref(), None | Some("" | "v1" | "v8"))
    }
}

/// An image manifest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Manifest {
    /// Always 2.
    #[serde(default, deserialize_with = "null_or")]
    pub schema_version: u32,
    /// Media type of this manifest; some builders leave it out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub media_type: Option<String>,
    /// Type of the artifact, if it is not an image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub artifact_type: Option<String>,
    /// Config.
    pub config: Descriptor,
    /// Layers, lowest first.
    #[serde(default, deserialize_with = "null_or")]
    pub layers: Vec<Descriptor>,
    /// Annotations.
    #[serde(default, deserialize_with = "nullable_map", skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
}

/// An index of manifests by platform.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Index {
    /// Always 2.
    #[serde(default, deserialize_with = "null_or")]
    pub schema_version: u32,
    /// Manifests.
    #[serde(default, deserialize_with = "null_or")]
    pub manifests: Vec<Descriptor>,
}

/// Config of an image, with the fields that are needed to run it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageConfig {
    /// Architecture.
    #[serde(default, deserialize_with = "null_or")]
    pub architecture: String,
    /// Operating system.
    #[serde(default, deserialize_with = "null_or")]
    pub os: String,
    /// Defaults of its processes.
    #[serde(default, deserialize_with = "null_or")]
    pub config: ProcessConfig,
    /// Layers as uncompressed content.
    #[serde(default, deserialize_with = "null_or")]
    pub rootfs: RootFs,
}

/// `config` of an image's config. Docker writes `null` where there is nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ProcessConfig {
    /// `user[:group]`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// `KEY=value`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub env: Option<Vec<String>>,
    /// Program.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "entrypoint")]
    pub entrypoint: Option<Vec<String>>,
    /// Its arguments.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cmd: Option<Vec<String>>,
    /// Working directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub working_dir: Option<String>,
    /// Signal that stops it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stop_signal: Option<String>,
    /// Directories that a container gets as volumes of its own, unless something else is mounted there.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "null_or")]
    pub volumes: BTreeMap<PathBuf, serde_json::Value>,
}

/// Reads an entrypoint. One empty word, as `ENTRYPOINT [""]` leaves it, takes back that of the base image.
fn entrypoint<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Vec<String>>, D::Error> {
    let words: Option<Vec<String>> = Option::deserialize(deserializer)?;
    Ok(words.filter(|words| words.as_slice() != [""]))
}

/// `rootfs` of an image's config.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RootFs {
    /// Always `layers`.
    #[serde(rename = "type", default, deserialize_with = "null_or")]
    pub kind: String,
    /// Digest of each layer's uncompressed content, lowest first.
    #[serde(default, deserialize_with = "null_or")]
    pub diff_ids: Vec<Digest>,
}

/// Content of a manifest document.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Document {
    /// One image or artifact.
    Manifest(Box<Manifest>),
    /// Several manifests, by platform.
    Index(Index),
}

impl Document {
    /// Parses a document. The field `manifests` makes it an index; `config` and `layers` make it a manifest.
    ///
    /// # Errors
    /// When it is neither.
    pub fn parse(bytes: &[u8]) -> Result<Self, serde_json::Error> {
        let value: serde_json::Value = serde_json::from_slice(bytes)?;
        if value.get("manifests").is_some_and(|manifests| !manifests.is_null() || value["config"].is_null()) {
            serde_json::from_value(value).map(Self::Index)
        } else {
            serde_json::from_value(value).map(|manifest| Self::Manifest(Box::new(manifest)))
        }
    }
}

/// Go's name of this machine's architecture.
#[must_use]
pub fn host_architecture() -> &'static str {
    go_architecture(std::env::consts::ARCH)
}

/// Converts the kernel's name of an architecture, which some tools write into indexes, into Go's.
fn go_architecture(name: &str) -> &str {
    match name {
        "x86_64" | "x86-64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

/// Which image of an index is chosen, if it has both.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PlatformPreference {
    /// The image for Linux and this machine's architecture.
    #[default]
    Linux,
    /// The image for `wasi/wasm`.
    Wasm,
}

impl Index {
    /// Chooses the manifest for this machine: of the preferred platform, or else of the other.
    #[must_use]
    pub fn choose(&self, preferred: PlatformPreference) -> Option<&Descriptor> {
        let find = |matches: fn(&Platform) -> bool| {
            self.manifests.iter().find(|entry| entry.platform.as_ref().is_some_and(matches))
        };
        // If there are several for this architecture, the one for all its processors is chosen: the others may use
        // instructions that this machine lacks.
        let linux = find(|platform| platform.is_host() && platform.is_baseline()).or_else(|| find(Platform::is_host));
        let wasm = find(|platform| platform.architecture == "wasm" || platform.os.starts_with("wasi"));
        let chosen = match preferred {
            PlatformPreference::Linux => linux.or(wasm),
            PlatformPreference::Wasm => wasm.or(linux),
        };
        // Some tools write an index of one image without its platform.
        chosen.or(match self.manifests.as_slice() {
            [only] if only.platform.is_none() => Some(only),
            _ => None,
        })
    }

    /// Finds the manifest for a platform, preferably of the same variant.
    #[must_use]
    pub fn find(&self, wanted: &Platform) -> Option<&Descriptor> {
        let suitable = self.manifests.iter().filter_map(|entry| Some((entry, entry.platform.as_ref()?)));
        let suitable = suitable.filter(|(_, platform)| platform.satisfies(wanted));
        suitable
            .min_by_key(|(_, platform)| (platform.variant != wanted.variant, !platform.is_baseline()))
            .map(|(entry, _)| entry)
    }

    /// Lists its platforms, for messages.
    #[must_use]
    pub fn platforms(&self) -> String {
        let platforms = self.manifests.iter().filter_map(|entry| entry.platform.as_ref());
        let mut names: Vec<String> =
            platforms.map(|platform| format!("{}/{}", platform.os, platform.architecture)).collect();
        names.retain(|name| name != "unknown/unknown");
        names.dedup();
        if names.is_empty() { "unspecified platforms".to_owned() } else { names.join(", ") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(os: &str, architecture: &str) -> Descriptor {
        let platform = Platform { architecture: architecture.into(), os: os.into(), variant: None };
        let digest = Digest::of(format!("{os}/{architecture}").as_bytes());
        Descriptor {
            media_type: media::MANIFEST.into(),
            digest,
            size: 1,
            platform: Some(platform),
            annotations: BTreeMap::new(),
        }
    }

    /// Go writes `null` for empty lists and maps, and reads it like a missing field.
    #[test]
    fn null_is_like_a_missing_field() {
        let digest = Digest::of(b"");
        let descriptor =
            format!(r#"{{"mediaType": null, "digest": "{digest}", "size": 1, "platform": null, "annotations": null}}"#);
        let manifest = format!(
            r#"{{"schemaVersion": null, "mediaType": null, "artifactType": null, "config": {descriptor}, "layers": null,
                "annotations": null, "subject": null, "manifests": null}}"#
        );
        let Document::Manifest(manifest) = Document::parse(manifest.as_bytes()).unwrap() else { panic!("a manifest") };
        assert!(manifest.layers.is_empty() && manifest.config.digest == digest);
        let index = format!(
            r#"{{"schemaVersion": 2, "annotations": null, "manifests": [{descriptor}, {{"digest": "{digest}", "size": 1,
                "platform": {{"architecture": null, "os": null, "variant": null, "os.features": null}}}}]}}"#
        );
        assert!(
            matches!(Document::parse(index.as_bytes()).unwrap(), Document::Index(index) if index.manifests.len() == 2)
        );

        let empty = ImageConfig::default();
        let read = |text: &str| serde_json::from_str::<ImageConfig>(text).unwrap();
        assert_eq!(
            read(r#"{"architecture": null, "os": null, "config": null, "rootfs": null, "history": null}"#),
            empty
        );
        assert_eq!(
            read(
                r#"{"config": {"User": null, "Env": null, "Entrypoint": null, "Cmd": null, "WorkingDir": null, "Labels": null,
                    "StopSignal": null, "Volumes": null, "ExposedPorts": null, "OnBuild": null, "Healthcheck": null},
                    "rootfs": {"type": null, "diff_ids": null}}"#
            ),
            empty
        );
    }

    #[test]
    fn an_empty_entrypoint_takes_back_that_of_the_base_image() {
        let entrypoint = |text: &str| {
            serde_json::from_str::<ProcessConfig>(&format!(r#"{{"Entrypoint": {text}}}"#)).unwrap().entrypoint
        };
        assert_eq!(entrypoint(r#"[""]"#), None);
        assert_eq!(entrypoint(r#"["", "x"]"#), Some(vec![String::new(), "x".to_owned()]));
    }

    #[test]
    fn an_index_may_have_the_kernels_names_of_architectures() {
        let index = Index { schema_version: 2, manifests: vec![entry("linux", "x86_64"), entry("linux", "aarch64")] };
        let find = |architecture| index.find(&entry("linux", architecture).platform.unwrap());
        assert_eq!([find("amd64"), find("arm64")], [index.manifests.first(), index.manifests.last()]);
        assert_eq!(index.choose(PlatformPreference::Linux), find(host_architecture()));
    }

    #[test]
    fn an_index_gives_the_preferred_platform_or_the_other() {
        let both = Index {
            schema_version: 2,
            manifests: vec![entry("wasi", "wasm"), entry("linux", host_architecture()), entry("linux", "s390x")],
        };
        assert_eq!(both.choose(PlatformPreference::Linux), Some(&both.manifests[1]));
        assert_eq!(both.choose(PlatformPreference::Wasm), Some(&both.manifests[0]));
        let wasm = Index { schema_version: 2, manifests: vec![entry("windows", "amd64"), entry("wasip2", "wasm")] };
        assert_eq!(wasm.choose(PlatformPreference::Linux), Some(&wasm.manifests[1]));
        let none = Index { schema_version: 2, manifests: vec![entry("windows", "amd64"), entry("unknown", "unknown")] };
        assert_eq!(none.choose(PlatformPreference::Wasm), None);
        assert_eq!(none.platforms(), "windows/amd64");
        let mut newest = entry("linux", host_architecture());
        newest.platform.as_mut().unwrap().variant = Some("v3".into());
        let variants = Index { schema_version: 2, manifests: vec![newest, entry("linux", host_architecture())] };
        assert_eq!(variants.choose(PlatformPreference::Linux), Some(&variants.manifests[1]));
        let unnamed = Descriptor { platform: None, ..entry("", "") };
        let single = Index { schema_version: 2, manifests: vec![unnamed] };
        assert_eq!(single.choose(PlatformPreference::Linux), Some(&single.manifests[0]));
    }
}
