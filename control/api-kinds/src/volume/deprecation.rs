//! Warnings about volume sources that Kubernetes does not support any more.

use api::field::Field;

/// Source, its name in warnings, and the warning.
const SOURCES: &[(&str, &str, &str)] = &[
    ("cephfs", "cephfs", "deprecated in v1.28, non-functional in v1.31+"),
    ("photonPersistentDisk", "photonPersistentDisk", "deprecated in v1.11, non-functional in v1.16+"),
    ("gitRepo", "gitRepo", "deprecated in v1.11, and disabled by default in v1.33+"),
    ("scaleIO", "scaleIO", "deprecated in v1.16, non-functional in v1.22+"),
    ("flocker", "flocker", "deprecated in v1.22, non-functional in v1.25+"),
    ("storageos", "storageOS", "deprecated in v1.22, non-functional in v1.25+"),
    ("quobyte", "quobyte", "deprecated in v1.22, non-functional in v1.25+"),
    ("glusterfs", "glusterfs", "deprecated in v1.25, non-functional in v1.26+"),
    ("rbd", "rbd", "deprecated in v1.28, non-functional in v1.31+"),
];

/// Warnings about the source of a pod's volume, or of the `spec` of a PersistentVolume.
pub(crate) fn deprecation_warnings(volume: &Field<'_>) -> impl Iterator<Item = String> {
    let used = SOURCES.iter().filter(|(source, ..)| volume.get(source).is_some());
    used.map(|(_, title, detail)| format!("{}: {detail}", volume.at(title).path()))
}
