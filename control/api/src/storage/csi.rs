//! CSI volumes and drivers, and the names that Kubernetes derives from them.

use std::collections::BTreeMap;

use serde_json::Value;
use sha2::{Digest, Sha256};
use std_ext::CollectBTree;

use crate::json::{boolean, entries, items, text};

/// Namespace and name of a Secret.
pub type SecretReference = (String, String);

/// `csi` of a PersistentVolume.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CsiSource {
    /// Name of the driver.
    pub driver: String,
    /// The driver's name for the volume. Several PersistentVolumes can have the same.
    pub handle: String,
    /// Type of the file system; empty if the driver chooses it.
    pub fs_type: String,
    /// Whether pods may only read the volume.
    pub read_only: bool,
    /// `volumeAttributes`.
    pub attributes: BTreeMap<String, String>,
    /// Secret for `NodeStageVolume`.
    pub stage_secret: Option<SecretReference>,
    /// Secret for `NodePublishVolume`.
    pub publish_secret: Option<SecretReference>,
    /// Secret for `NodeExpandVolume`.
    pub expand_secret: Option<SecretReference>,
}

impl CsiSource {
    /// Parses the field; `None` if it is absent.
    #[must_use]
    pub fn of(source: &Value) -> Option<Self> {
        let secret = |field: &str| {
            let reference = &source[field];
            Some((text(reference, "/namespace").to_owned(), reference["name"].as_str()?.to_owned()))
        };
        Some(Self {
            driver: source["driver"].as_str()?.to_owned(),
            handle: text(source, "/volumeHandle").to_owned(),
            fs_type: text(source, "/fsType").to_owned(),
            read_only: boolean(source, "/readOnly"),
            attributes: string_map(source, "/volumeAttributes"),
            stage_secret: secret("nodeStageSecretRef"),
            publish_secret: secret("nodePublishSecretRef"),
            expand_secret: secret("nodeExpandSecretRef"),
        })
    }

    /// Returns the volume's name in `volumesInUse` and `volumesAttached` of a Node.
    #[must_use]
    pub fn unique_name(&self) -> String {
        format!("kubernetes.io/csi/{}^{}", self.driver, self.handle)
    }

    /// Returns the name of the VolumeAttachment for a node.
    #[must_use]
    pub fn attachment_name(&self, node: &str) -> String {
        format!("csi-{}", sha256_hex(&[&self.handle, &self.driver, node]))
    }
}

/// Returns the hexadecimal SHA-256 digest of the concatenated parts.
#[must_use]
pub fn sha256_hex(parts: &[&str]) -> String {
    hex::encode(Sha256::digest(parts.concat()))
}

/// Returns the object at a pointer as a map of strings.
#[must_use]
pub fn string_map(object: &Value, pointer: &str) -> BTreeMap<String, String> {
    entries(object, pointer)
        .filter_map(|(name, value)| Some((name.to_owned(), value.as_str()?.to_owned())))
        .collect_btree()
}

/// A CSIDriver. A driver without such an object has the defaults of all fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CsiDriver(Value);

impl CsiDriver {
    /// Parses a stored object.
    #[must_use]
    pub fn of(object: &Value) -> Self {
        Self(object["spec"].clone())
    }

    /// Whether PersistentVolumes need a VolumeAttachment.
    #[must_use]
    pub fn requires_attachment(&self) -> bool {
        self.0["attachRequired"] != false
    }

    /// Whether it supports a lifecycle mode: `Persistent` or `Ephemeral`.
    #[must_use]
    pub fn supports(&self, mode: &str) -> bool {
        match items(&self.0, "/volumeLifecycleModes") {
            [] => mode == "Persistent",
            modes => modes.iter().any(|supported| supported == mode),
        }
    }

    /// Whether `NodePublishVolume` names the pod.
    #[must_use]
    pub fn wants_pod_info(&self) -> bool {
        boolean(&self.0, "/podInfoOnMount")
    }

    /// Whether `NodePublishVolume` is repeated while the pod runs.
    #[must_use]
    pub fn requires_republish(&self) -> bool {
        boolean(&self.0, "/requiresRepublish")
    }

    /// `fsGroupPolicy`; empty if it is not set.
    #[must_use]
    pub fn fs_group_policy(&self) -> &str {
        text(&self.0, "/fsGroupPolicy")
    }

    /// Audience and lifetime in seconds of each token that the driver needs.
    pub fn token_requests(&self) -> impl Iterator<Item = (&str, Option<i64>)> {
        let requests = items(&self.0, "/tokenRequests").iter();
        requests.map(|request| (text(request, "/audience"), request["expirationSeconds"].as_i64()))
    }

    /// Whether tokens are passed as secrets instead of attributes.
    #[must_use]
    pub fn wants_tokens_in_secrets(&self) -> bool {
        boolean(&self.0, "/serviceAccountTokenInSecrets")
    }
}
