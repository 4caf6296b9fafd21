//! Validation of volume sources that Pods and PersistentVolumes share.

mod csi;
mod deprecation;
mod disk;
mod path;
mod remote;

use api::field::{Errors, Field};
use api::field_error::FieldError;

pub(crate) use deprecation::deprecation_warnings;
pub(crate) use path::{validate_descending_path, validate_no_backsteps, validate_non_reserved_path};

/// The object that a volume source belongs to. A PersistentVolume refers to secrets of any namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum VolumeOwner<'a> {
    /// A volume of a pod, with its name.
    Pod(&'a str),
    /// A PersistentVolume, with its name.
    PersistentVolume(&'a str),
}

/// Sources of a PersistentVolume, in the order in which Kubernetes validates them.
pub(crate) const PERSISTENT_VOLUME_SOURCES: &[&str] = &[
    "hostPath",
    "gcePersistentDisk",
    "awsElasticBlockStore",
    "glusterfs",
    "flocker",
    "nfs",
    "rbd",
    "quobyte",
    "cephfs",
    "iscsi",
    "cinder",
    "fc",
    "flexVolume",
    "azureFile",
    "vsphereVolume",
    "photonPersistentDisk",
    "portworxVolume",
    "azureDisk",
    "scaleIO",
    "local",
    "storageos",
    "csi",
];

/// Validates that exactly one of `sources` is set, and applies `rules` to it.
pub(crate) fn validate_single_source<'a>(
    volume: &Field<'a>,
    sources: &[&'static str],
    mut rules: impl FnMut(&'static str, &Field<'a>) -> Errors,
) -> Errors {
    let mut errors = Errors::new();
    let mut has_source = false;
    for name in sources {
        let Some(source) = volume.get(name) else { continue };
        if has_source {
            errors.push(source.forbidden("may not specify more than 1 volume type"));
        } else {
            errors.extend(rules(name, &source));
        }
        has_source = true;
    }
    if !has_source {
        errors.push(volume.required("must specify a volume type"));
    }
    errors
}

/// Validates a source by name, except for sources that only pods have.
pub(crate) fn validate_source(name: &str, source: &Field<'_>, owner: VolumeOwner<'_>) -> Errors {
    match name {
        "hostPath" => path::validate_host_path(source),
        "local" => path::validate_local(source),
        "gcePersistentDisk" | "awsElasticBlockStore" | "azureDisk" | "fc" => disk::validate(name, source),
        "iscsi" => disk::validate_iscsi(source, owner),
        "csi" => csi::validate(source, owner),
        "flexVolume" => csi::validate_flex_volume(source),
        _ => remote::validate(name, source, owner),
    }
}

/// Returns an error for each missing field.
fn validate_required(source: &Field<'_>, fields: &[&str]) -> Errors {
    fields.iter().filter_map(|field| source.at(field).must_be_set()).collect()
}

/// Validates a secret reference. PersistentVolumes need its namespace as well.
fn validate_secret_ref(secret: &Field<'_>, owner: VolumeOwner<'_>) -> Errors {
    if !secret.is_set() {
        return Errors::new();
    }
    match owner {
        VolumeOwner::Pod(_) => validate_required(secret, &["name"]),
        VolumeOwner::PersistentVolume(_) => validate_required(secret, &["name", "namespace"]),
    }
}

/// Returns an error if the number is outside the range. A missing one counts as 0.
fn validate_between(field: &Field<'_>, min: i64, max: i64) -> Option<FieldError> {
    let number = field.integer().unwrap_or_default();
    let detail = format!("must be between {min} and {max}, inclusive");
    (!(min..=max).contains(&number)).then(|| field.invalid_part(number, detail))
}
