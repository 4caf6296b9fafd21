//! Volumes that are directories of a node, created and removed by Bireme itself.
//!
//! The provisioner learns from the annotation [`VOLUMES_DIRECTORY_ANNOTATION`] where a node keeps its volumes. The node
//! creates a volume's directory when a pod first uses it. It manages the volumes with its name in [`NODE_LABEL`]: after
//! their release it removes or empties their directories, and then removes [`DIRECTORY_FINALIZER`] or sets
//! [`RECYCLED_ANNOTATION`].

use std::path::{Component, Path};

use serde_json::Value;

use super::{Volume, VolumeSource};
use crate::record::Record;

/// Name of the provisioner in storage classes.
pub const DIRECTORY_PROVISIONER: &str = "bireme.dev/directories";
/// Annotation of a Node with the directory in which it keeps volumes.
pub const VOLUMES_DIRECTORY_ANNOTATION: &str = "bireme.dev/volumes";
/// Label of a volume with the name of the node that manages it.
pub const NODE_LABEL: &str = "bireme.dev/node";
/// Finalizer of a volume whose directory has to be removed.
pub const DIRECTORY_FINALIZER: &str = "bireme.dev/directory";
/// Annotation of a volume that has been emptied, with the uid of its former claim.
pub const RECYCLED_ANNOTATION: &str = "bireme.dev/recycled";
/// The label that ties volumes to a node, as used by all provisioners of local volumes.
pub const HOSTNAME_LABEL: &str = "kubernetes.io/hostname";

/// Directory in which volumes without a provisioner may be removed, as by Kubernetes' own deleter of `hostPath`
/// volumes.
const TEMPORARY: &str = "/tmp";

/// A node that stores volumes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirectoryHost {
    /// Name of the node.
    pub node: String,
    /// Value of its label [`HOSTNAME_LABEL`].
    pub hostname: String,
    /// Directory that holds the volumes.
    pub root: String,
}

impl DirectoryHost {
    /// Reads a stored Node, given its annotations. `None` if it stores no volumes, like a kubelet or a simulated node.
    #[must_use]
    pub fn of(node: &Record, annotations: &Value) -> Option<Self> {
        let root = annotations[VOLUMES_DIRECTORY_ANNOTATION].as_str()?.to_owned();
        Some(Self { node: node.key.name().to_owned(), hostname: node.label(HOSTNAME_LABEL)?.to_owned(), root })
    }
}

/// Whether the directory of a volume may be removed with it: it was created for the volume, or is below `/tmp`.
#[must_use]
pub fn may_remove_directory(volume: &Volume) -> bool {
    match &volume.source {
        VolumeSource::Local(_) => volume.provisioner == DIRECTORY_PROVISIONER,
        VolumeSource::HostPath { path, .. } => is_temporary(Path::new(path)),
        VolumeSource::Other => false,
    }
}

fn is_temporary(path: &Path) -> bool {
    let relative = path.strip_prefix(TEMPORARY).ok().filter(|relative| relative.components().next().is_some());
    relative.is_some_and(|relative| relative.components().all(|component| matches!(component, Component::Normal(_))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_paths_below_tmp_are_temporary() {
        for (path, expected) in [
            ("/tmp/a", true),
            ("/tmp/a/b", true),
            ("/tmp", false),
            ("/tmp/", false),
            ("/tmp/../etc", false),
            ("/t", false),
        ] {
            assert_eq!(is_temporary(Path::new(path)), expected, "{path}");
        }
    }
}
