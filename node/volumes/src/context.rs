//! The parts of a node that volumes use, and the state that all its volumes share.

use std::fmt::Debug;
use std::path::PathBuf;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use node_client::cluster::Cluster;
use node_client::events::EventRecorder;
use node_client::pod;
use runtime_contract::privileges::Privileges;
use runtime_contract::{KeyedLocks, Runtime};
use seam::Seam;

use crate::csi::CsiVolumes;
use crate::kubelet_dir::KubeletDirectory;
use crate::ownership::FsGroup;
use crate::provisioned::VolumeRoot;
use crate::transfers::Transfers;
use crate::{Volumes, token_files};

/// The storage of a node.
#[derive(Debug)]
pub struct Context {
    /// Clock, tasks and randomness.
    pub seam: Seam,
    /// The runtime, whose containers a backup freezes.
    pub runtime: Arc<dyn Runtime>,
    /// The API server.
    pub cluster: Arc<dyn Cluster>,
    /// Recorder of events about volumes and their pods.
    pub events: EventRecorder,
    /// Name of the Node object.
    pub node_name: String,
    /// The status of the Node object.
    pub node_status: Box<dyn NodeStatus>,
    /// The node's rights on its machine.
    pub privileges: Privileges,
    /// Directory of the agent.
    pub dir: PathBuf,
    /// Directory of the volumes that outlive pods.
    pub volume_root: VolumeRoot,
    /// The directory that plugins know as `/var/lib/kubelet`.
    pub kubelet_dir: KubeletDirectory,
    /// The CSI drivers and their volumes.
    pub csi: CsiVolumes,
    /// Locks of the mount points of NFS volumes.
    pub nfs_mounts: KeyedLocks<PathBuf>,
    /// Backups, restores and moves.
    pub transfers: Transfers,
}

/// The part of a node's status that depends on its volumes.
pub trait NodeStatus: Debug + Send + Sync {
    /// Sets `volumesInUse` from [`CsiVolumes::in_use`]. Calls can be concurrent, so read that under the status's lock.
    fn update_volumes_in_use(&self, csi: &CsiVolumes);
}

impl Context {
    /// The directory of a pod.
    pub fn pod_dir(&self, uid: &str) -> PathBuf {
        self.dir.join("pods").join(uid)
    }

    /// The volumes of a pod.
    pub fn volumes(&self, pod: &Pod) -> Volumes {
        let security = pod.spec.as_ref().and_then(|spec| spec.security_context.as_ref());
        // Without root every container runs as the node's own user, who owns the files, and no file can be given away.
        let security = security.filter(|_| self.privileges.has_namespaces());
        let group = security.and_then(|security| {
            let only_on_mismatch = security.fs_group_change_policy.as_deref() == Some("OnRootMismatch");
            Some(FsGroup { id: u32::try_from(security.fs_group?).ok()?, only_on_mismatch })
        });
        let user = pod.spec.as_ref().filter(|_| self.privileges.has_namespaces()).and_then(token_files::common_user);
        Volumes::new(self.pod_dir(pod::uid(pod)), group).with_user(user)
    }
}
