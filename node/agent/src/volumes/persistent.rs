//! PersistentVolumes that are directories or files of the node.

use std::fs::{self, DirBuilder, Permissions};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

use api::storage::{DIRECTORY_PROVISIONER, Volume, VolumeSource};

use crate::volumes::VolumeError;
use crate::volumes::host_path::{self, HostPathKind};
use crate::volumes::ownership::{self, FsGroup};
use crate::volumes::umask::without_umask;

/// Permissions of a directory that is created for a volume: any user of a container may write, as in an `emptyDir`.
const MODE: u32 = 0o777;

/// A PersistentVolume on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LocalPersistentVolume {
    /// The PersistentVolume's name.
    pub name: String,
    /// Path on the node.
    pub path: PathBuf,
    /// Provisioning of the path.
    pub kind: Provisioning,
    /// The pod may only read it.
    pub read_only: bool,
}

/// Provisioning of a volume's path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Provisioning {
    /// A `hostPath` of this type. It belongs to the node, so that no pod's group gets it.
    Host(HostPathKind),
    /// It must exist.
    Existing,
    /// It is created at the first use.
    CreatedOnUse,
}

impl LocalPersistentVolume {
    /// The volume as a pod uses it.
    ///
    /// # Errors
    /// If this node does not support such volumes.
    pub(crate) fn of(volume: &Volume, read_only: bool) -> Result<Self, VolumeError> {
        let refused = |why: String| VolumeError::refused(&volume.name, why);
        let (path, kind) = match &volume.source {
            VolumeSource::HostPath { path, kind } => {
                let kind =
                    HostPathKind::parse(kind).ok_or_else(|| refused(format!("hostPath.type {kind} is unknown")))?;
                (path, Provisioning::Host(kind))
            }
            VolumeSource::Local(path) if volume.provisioner == DIRECTORY_PROVISIONER => {
                (path, Provisioning::CreatedOnUse)
            }
            VolumeSource::Local(path) => (path, Provisioning::Existing),
            VolumeSource::Other => {
                return Err(refused("this node supports only volumes of type hostPath and local".to_owned()));
            }
        };
        Ok(Self { name: volume.name.clone(), path: PathBuf::from(path), kind, read_only })
    }

    /// Creates the path if necessary, and gives it to the pod's group.
    pub(super) fn prepare(&self, group: Option<FsGroup>) -> Result<(), VolumeError> {
        let failed = |attempt: &str, cause: std::io::Error| {
            VolumeError::node(&self.name, format!("{attempt} {}", self.path.display()), cause)
        };
        match self.kind {
            Provisioning::Host(kind) => return host_path::check(&self.name, &self.path, kind),
            Provisioning::Existing if !self.path.exists() => {
                return Err(VolumeError::Missing { volume: self.name.clone(), path: self.path.clone() });
            }
            Provisioning::CreatedOnUse if !self.path.exists() => {
                create_directory(&self.path).map_err(|cause| failed("create", cause))?;
            }
            Provisioning::Existing | Provisioning::CreatedOnUse => {}
        }
        match group {
            Some(group) => ownership::set_group(&self.path, group, self.read_only)
                .map_err(|cause| failed("change the group of", cause)),
            None => Ok(()),
        }
    }
}

/// Creates a directory that containers may write to, inside one that other users of the machine cannot enter.
fn create_directory(path: &Path) -> std::io::Result<()> {
    if let Some(root) = path.parent().filter(|root| !root.exists()) {
        root.parent().map_or(Ok(()), fs::create_dir_all)?;
        DirBuilder::new().recursive(true).mode(0o700).create(root)?;
    }
    without_umask(|| DirBuilder::new().mode(MODE).create(path))?;
    fs::set_permissions(path, Permissions::from_mode(MODE))
}
