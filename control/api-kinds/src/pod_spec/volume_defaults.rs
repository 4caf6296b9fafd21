//! Defaults of volumes.

use api::json::{items_mut, nested_mut, object_entry, set_default, text};
use serde_json::{Value, json};

use super::defaults::default_downward_refs;
use super::{image, resources};

/// Default mode of projected files: 0644.
const DEFAULT_MODE: i64 = 0o644;
/// Default lifetime of a projected token, in seconds.
const TOKEN_SECONDS: i64 = 3600;

/// Default values by source and field.
const SOURCES: &[(&str, &[(&str, &str)])] = &[
    ("hostPath", &[("type", "")]),
    ("iscsi", &[("iscsiInterface", "default")]),
    ("rbd", &[("pool", "rbd"), ("user", "admin"), ("keyring", "/etc/ceph/keyring")]),
    ("azureDisk", &[("cachingMode", "ReadWrite"), ("kind", "Shared"), ("fsType", "ext4")]),
    ("scaleIO", &[("storageMode", "ThinProvisioned"), ("fsType", "xfs")]),
];

/// Sources with files and a `defaultMode`.
const FILES: &[&str] = &["configMap", "secret", "downwardAPI", "projected"];

pub(super) fn default_volume(volume: &mut Value) {
    let Some(fields) = volume.as_object_mut() else { return };
    if !fields.iter().any(|(name, value)| name != "name" && !value.is_null()) {
        fields.insert("emptyDir".into(), json!({}));
    }
    default_sources(volume);
    for source in FILES {
        if let Some(source) = volume.get_mut(*source) {
            set_default(source, "defaultMode", DEFAULT_MODE);
            default_files(source);
            items_mut(source, "sources").iter_mut().for_each(default_projection);
        }
    }
    if let Some(source) = volume.get_mut("image") {
        set_default(source, "pullPolicy", image::pull_policy(text(source, "/reference")));
    }
    if let Some(memory) = volume.get_mut("emptyDir") {
        resources::canonicalize_amount(memory, "sizeLimit");
    }
    if let Some(template) = nested_mut(volume, &["ephemeral", "volumeClaimTemplate"]) {
        object_entry(template, "metadata");
        if let Some(claim) = template.get_mut("spec") {
            set_default(claim, "volumeMode", "Filesystem");
        }
    }
}

/// Sets the defaults of sources that pods and PersistentVolumes share.
pub(crate) fn default_sources(volume: &mut Value) {
    for (source, defaults) in SOURCES {
        if let Some(source) = volume.get_mut(*source) {
            for (name, value) in *defaults {
                set_default(source, name, *value);
            }
        }
    }
    if let Some(disk) = volume.get_mut("azureDisk") {
        set_default(disk, "readOnly", false);
    }
}

fn default_projection(source: &mut Value) {
    if let Some(token) = source.get_mut("serviceAccountToken") {
        set_default(token, "expirationSeconds", TOKEN_SECONDS);
    }
    if let Some(downward) = source.get_mut("downwardAPI") {
        default_files(downward);
    }
}

/// Only files of the downward API have these references.
fn default_files(source: &mut Value) {
    for file in items_mut(source, "items") {
        default_downward_refs(file, "fieldRef", "resourceFieldRef");
    }
}
