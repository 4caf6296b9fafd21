//! PersistentVolumes as a pod uses them.

use std::path::PathBuf;

use crate::VolumeError;
use crate::backing::Backing;
use crate::host_path::{self, HostPathKind};
use crate::ownership::{self, FsGroup};

/// A PersistentVolume on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalPersistentVolume {
    /// The PersistentVolume's name.
    pub name: String,
    /// Path that containers mount: that of the storage, or of the pod's own mount of it.
    pub path: PathBuf,
    /// Provisioning of the path.
    pub kind: Provisioning,
    /// The pod may only read it.
    pub read_only: bool,
    /// The storage behind the volume.
    pub backing: Box<Backing>,
}

/// Provisioning of a volume's path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Provisioning {
    /// A `hostPath` of this type. It belongs to the node, so that no pod's group gets it.
    Host(HostPathKind),
    /// It must exist.
    Existing,
    /// It is created at the first use.
    CreatedOnUse,
}

impl LocalPersistentVolume {
    /// The volume as a pod uses it.
    pub fn new(backing: Backing, read_only: bool) -> Self {
        Self {
            name: backing.name.clone(),
            path: backing.path.clone(),
            kind: backing.kind,
            read_only,
            backing: Box::new(backing),
        }
    }

    /// Checks the type of a `hostPath`, or gives another volume to the pod's group.
    pub(super) fn prepare(&self, group: Option<FsGroup>) -> Result<(), VolumeError> {
        let failed = |attempt: &str, cause: std::io::Error| {
            VolumeError::node(&self.name, format!("{attempt} {}", self.path.display()), cause)
        };
        match self.kind {
            Provisioning::Host(kind) => return host_path::check(&self.name, &self.path, kind),
            _ if self.backing.is_read_only() => return Ok(()),
            Provisioning::Existing | Provisioning::CreatedOnUse => {}
        }
        match group {
            Some(group) => {
                ownership::set_group(&self.path, group).map_err(|cause| failed("change the group of", cause))
            }
            None => Ok(()),
        }
    }
}
