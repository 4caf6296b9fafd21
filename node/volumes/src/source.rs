//! Sources of volumes, parsed from a pod's specification.

use std::path::PathBuf;

use k8s_openapi::api::core::v1::{
    ClusterTrustBundleProjection, DownwardAPIVolumeFile, KeyToPath, PodCertificateProjection, PodSpec, Volume,
    VolumeProjection,
};
use node_client::quantity;
use runtime_contract::ImageFiles;

use crate::external::ExternalVolume;
use crate::host_path::HostPathKind;
use crate::persistent::LocalPersistentVolume;
use crate::{VolumeError, huge_pages, pod_certificate};

/// The API's default for `defaultMode`.
const DEFAULT_MODE: u32 = 0o644;
/// The API's default for `serviceAccountToken.expirationSeconds`.
const TOKEN_SECONDS: i64 = 3600;

/// Storage medium of an `emptyDir`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Medium {
    /// The node's disk.
    Disk,
    /// Memory.
    Memory,
    /// Huge pages of that many bytes.
    HugePages(u64),
}

/// Source of a volume.
#[derive(Clone, Debug, PartialEq)]
pub enum VolumeSource {
    /// A directory that lives as long as the pod.
    EmptyDir {
        /// Storage medium.
        medium: Medium,
        /// Size limit of a volume that is not on disk, in bytes.
        limit: Option<u64>,
        /// Permissions.
        mode: u32,
    },
    /// A path of the node.
    HostPath {
        /// The path.
        path: PathBuf,
        /// Expected type.
        kind: HostPathKind,
    },
    /// A PersistentVolume on this node, bound to a claim of the pod.
    Persistent(LocalPersistentVolume),
    /// A CSI or NFS volume, or a raw block device.
    External(ExternalVolume),
    /// Files of an image; `None` if the volume already contains them.
    Image(Option<ImageFiles>),
    /// Files from the API.
    Files {
        /// Sources of the files; later ones override earlier ones.
        parts: Vec<Projection>,
        /// Default permissions.
        mode: u32,
        /// The files are secret and must never be written to disk.
        secret: bool,
    },
}

/// Source of some files.
#[derive(Clone, Debug, PartialEq)]
pub enum Projection {
    /// Keys of a `ConfigMap`.
    ConfigMap(KeySelection),
    /// Keys of a Secret.
    Secret(KeySelection),
    /// The pod's own fields.
    Downward(Vec<DownwardAPIVolumeFile>),
    /// A token of the pod's service account.
    Token {
        /// File.
        path: String,
        /// Audience; the API server itself if empty.
        audience: String,
        /// Lifetime, in seconds.
        seconds: i64,
    },
    /// The certificates of ClusterTrustBundles.
    TrustBundle(Box<ClusterTrustBundleProjection>),
    /// A private key, and its certificate from a signer.
    Certificate(Box<PodCertificateProjection>),
}

impl Projection {
    /// Returns the paths of its tokens, keys and certificates.
    pub fn credential_paths(&self) -> Vec<&str> {
        match self {
            Self::Token { path, .. } => vec![path.as_str()],
            Self::TrustBundle(source) => vec![source.path.as_str()],
            Self::Certificate(source) => pod_certificate::paths(source).into_iter().flatten().collect(),
            Self::ConfigMap(_) | Self::Secret(_) | Self::Downward(_) => Vec::new(),
        }
    }
}

/// Selected keys of an object.
#[derive(Clone, Debug, PartialEq)]
pub struct KeySelection {
    /// Name of the object.
    pub name: String,
    /// Keys with their file names; all keys under their own names if absent.
    pub items: Option<Vec<KeyToPath>>,
    /// Whether the object and its keys may be missing.
    pub optional: bool,
}

/// Parses a volume of a pod with this specification. `pod_memory` is the pod's memory limit in bytes.
///
/// # Errors
/// If this node does not support such volumes.
pub fn parse(volume: &Volume, spec: &PodSpec, pod_memory: Option<u64>) -> Result<VolumeSource, VolumeError> {
    let files = |parts, mode: Option<i32>, secret| VolumeSource::Files { parts, mode: permissions(mode), secret };
    let keys = |name: &str, items: &Option<Vec<KeyToPath>>, optional: Option<bool>| KeySelection {
        name: name.to_owned(),
        items: items.clone().filter(|items| !items.is_empty()),
        optional: optional.unwrap_or(false),
    };
    if let Some(source) = &volume.config_map {
        let keys = keys(&source.name, &source.items, source.optional);
        return Ok(files(vec![Projection::ConfigMap(keys)], source.default_mode, false));
    }
    if let Some(source) = &volume.secret {
        let name = source.secret_name.as_deref().unwrap_or_default();
        return Ok(files(
            vec![Projection::Secret(keys(name, &source.items, source.optional))],
            source.default_mode,
            true,
        ));
    }
    if let Some(source) = &volume.downward_api {
        let items = source.items.clone().unwrap_or_default();
        return Ok(files(vec![Projection::Downward(items)], source.default_mode, false));
    }
    if let Some(source) = &volume.projected {
        let parts: Vec<Projection> = source
            .sources
            .iter()
            .flatten()
            // Kubernetes accepts a source without any field.
            .filter(|projection| **projection != VolumeProjection::default())
            .map(|projection| parse_projection(&volume.name, projection, &keys))
            .collect::<Result<_, _>>()?;
        let secret = parts
            .iter()
            .any(|part| matches!(part, Projection::Secret(_) | Projection::Token { .. } | Projection::Certificate(_)));
        return Ok(files(parts, source.default_mode, secret));
    }
    if let Some(source) = &volume.host_path {
        let text = source.type_.as_deref().unwrap_or_default();
        let kind = HostPathKind::parse(text)
            .ok_or_else(|| VolumeError::refused(&volume.name, format!("hostPath.type {text} is unknown")))?;
        return Ok(VolumeSource::HostPath { path: PathBuf::from(&source.path), kind });
    }
    if let Some(source) = &volume.empty_dir {
        let medium = match source.medium.as_deref().unwrap_or_default() {
            "Memory" => Medium::Memory,
            huge_medium if huge_medium.starts_with("HugePages") => {
                let size = huge_pages::size(huge_medium, spec);
                Medium::HugePages(size.map_err(|why| VolumeError::refused(&volume.name, why))?)
            }
            _ => Medium::Disk,
        };
        let size_limit = source.size_limit.as_ref().and_then(quantity::units).filter(|&limit| limit > 0);
        // Memory volumes count toward the pod's memory limit (KEP-1967).
        let memory_limit = pod_memory.filter(|_| medium == Medium::Memory);
        let limit = size_limit.into_iter().chain(memory_limit).min();
        let mode = source.mode.and_then(|mode| u32::try_from(mode).ok()).map(|mode| mode & 0o1777);
        let mode = mode.unwrap_or(if medium == Medium::Memory { 0o1777 } else { 0o777 });
        return Ok(VolumeSource::EmptyDir { medium, limit, mode });
    }
    Err(VolumeError::refused(
        &volume.name,
        format!("this node does not support volumes of type {}", source_type(volume)),
    ))
}

fn parse_projection(
    volume: &str,
    projection: &VolumeProjection,
    keys: &impl Fn(&str, &Option<Vec<KeyToPath>>, Option<bool>) -> KeySelection,
) -> Result<Projection, VolumeError> {
    if let Some(source) = &projection.config_map {
        return Ok(Projection::ConfigMap(keys(&source.name, &source.items, source.optional)));
    }
    if let Some(source) = &projection.secret {
        return Ok(Projection::Secret(keys(&source.name, &source.items, source.optional)));
    }
    if let Some(source) = &projection.downward_api {
        return Ok(Projection::Downward(source.items.clone().unwrap_or_default()));
    }
    if let Some(source) = &projection.service_account_token {
        return Ok(Projection::Token {
            path: source.path.clone(),
            audience: source.audience.clone().unwrap_or_default(),
            seconds: source.expiration_seconds.unwrap_or(TOKEN_SECONDS),
        });
    }
    if let Some(source) = &projection.cluster_trust_bundle {
        return Ok(Projection::TrustBundle(Box::new(source.clone())));
    }
    if let Some(source) = &projection.pod_certificate {
        return Ok(Projection::Certificate(Box::new(source.clone())));
    }
    Err(VolumeError::refused(volume, "this node does not support one of the volume's sources"))
}

/// Permission bits of the API, which are validated to be at most 0777.
pub fn permissions(mode: Option<i32>) -> u32 {
    mode.and_then(|mode| u32::try_from(mode).ok()).unwrap_or(DEFAULT_MODE) & 0o777
}

/// The field of the volume that names its type.
fn source_type(volume: &Volume) -> String {
    let fields = serde_json::to_value(volume).unwrap_or_default();
    let mut names = fields.as_object().into_iter().flat_map(|fields| fields.keys()).filter(|name| *name != "name");
    names.next().cloned().unwrap_or_else(|| "none".to_owned())
}
