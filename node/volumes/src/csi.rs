//! Volumes of CSI drivers: the node's side of attaching, staging and publishing them, and of the reverse steps.
//!
//! Each step is recorded on disk before its call, and forgotten only after the reverse call has succeeded. All steps for
//! one volume are serialized, and none waits for another volume.

mod attachment;
mod driver;
mod maintenance;
mod mount;
mod records;
mod requests;
mod unmount;

use std::collections::BTreeMap;
use std::io;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::storage::{CsiSource, sha256_hex};
use node_plugins::{Code, Status};
use parking_lot::{Mutex, MutexGuard};
use runtime_contract::KeyedLocks;
use runtime_contract::runfile::RunFileError;
use tokio::sync::watch;
use tokio_util::sync::DropGuard;

use crate::FsStats;
use crate::kubelet_dir::{CSI_PLUGIN, volume_path};
use crate::ownership::FsGroup;
use driver::Driver;
pub use driver::{register, unregister};
pub use maintenance::maintain;
pub use mount::{Purpose, mount};
use node_client::cluster::ClusterError;
use records::VolumeRecord;
pub use unmount::release_pod;

/// Directory of the staged volumes, inside the kubelet directory.
const STAGING_ROOT: &str = "plugins/kubernetes.io/csi";

/// A step that has failed.
#[derive(Debug, thiserror::Error)]
pub enum CsiError {
    /// The driver of this name is not registered.
    #[error("driver name {0} not found in the list of registered CSI drivers: check that its pod runs on this node")]
    NotRegistered(String),
    /// A call of the driver has failed.
    #[error("{call}: rpc error: code = {:?} desc = {}", status.code(), status.message())]
    Call {
        /// Name of the method.
        call: &'static str,
        /// Status of the response.
        #[source]
        status: Status,
    },
    /// The volume is not attached, for this reason.
    #[error("the volume is not attached to this node: {0}")]
    NotAttached(String),
    /// The volume cannot be used as requested.
    #[error("{0}")]
    Refused(String),
    /// A request to the API has failed.
    #[error(transparent)]
    Api(#[from] ClusterError),
    /// An operation on the node's files has failed.
    #[error("{0}")]
    Node(#[from] io::Error),
    /// The record of the volume cannot be read or written.
    #[error("{0}")]
    Record(#[from] RunFileError),
}

impl CsiError {
    /// Whether the driver has refused a call, so that it certainly has no effect, also not later.
    fn is_final(&self) -> bool {
        let uncertain =
            [Code::Cancelled, Code::DeadlineExceeded, Code::Unavailable, Code::ResourceExhausted, Code::Aborted];
        // A status with a cause comes from the transport, not from the driver.
        matches!(self, Self::Call { status, .. }
            if !uncertain.contains(&status.code()) && std::error::Error::source(status).is_none())
    }
}

/// A CSI volume as one pod uses it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CsiVolume {
    /// Name of the PersistentVolume, or of the pod's inline volume.
    pub name: String,
    /// Name of the claim; `None` for an inline volume.
    pub claim: Option<String>,
    /// The driver, and its handle of the volume.
    pub source: CsiSource,
    /// Access mode, as Kubernetes names it.
    pub access_mode: String,
    /// `mountOptions` of the PersistentVolume.
    pub mount_options: Vec<String>,
    /// Whether it is a raw block device.
    pub is_block: bool,
    /// Whether the pod may only read it.
    pub read_only: bool,
    /// The pod's `fsGroup`.
    pub group: Option<FsGroup>,
}

impl CsiVolume {
    /// Returns the path at which it is published for a pod, relative to the kubelet directory.
    pub(crate) fn target(&self, uid: &str) -> PathBuf {
        if self.is_block {
            [STAGING_ROOT, "volumeDevices/publish", &self.name, uid].iter().collect()
        } else {
            volume_path(uid, CSI_PLUGIN, &self.name).join("mount")
        }
    }

    /// Returns the path at which it is staged, relative to the kubelet directory.
    fn staging(&self) -> PathBuf {
        if self.is_block {
            [STAGING_ROOT, "volumeDevices/staging", &self.name].iter().collect()
        } else {
            [STAGING_ROOT, &self.source.driver, &sha256_hex(&[&self.source.handle]), "globalmount"].iter().collect()
        }
    }
}

/// A volume that the node may have used.
#[derive(Debug, Default)]
struct VolumeState {
    record: VolumeRecord,
    /// The staging and target paths for which this process has seen a call succeed, and whether each was mounted then.
    confirmed: BTreeMap<PathBuf, bool>,
    stats: Option<FsStats>,
    /// The sizes in bytes to which the driver does not expand the volume while it stays on the node.
    refused_sizes: Option<RangeInclusive<i64>>,
}

/// The node's CSI drivers and volumes.
#[derive(Debug, Default)]
pub struct CsiVolumes {
    /// Directory of the records.
    dir: PathBuf,
    drivers: watch::Sender<BTreeMap<String, Arc<Driver>>>,
    /// Volumes by their unique name.
    volumes: Mutex<BTreeMap<String, VolumeState>>,
    locks: KeyedLocks<String>,
    /// Handles that stop the maintenance of publications, by the uid of the pod and the target path.
    maintained: Mutex<BTreeMap<(String, PathBuf), DropGuard>>,
}

impl CsiVolumes {
    fn volumes(&self) -> MutexGuard<'_, BTreeMap<String, VolumeState>> {
        self.volumes.lock()
    }

    fn maintained(&self) -> MutexGuard<'_, BTreeMap<(String, PathBuf), DropGuard>> {
        self.maintained.lock()
    }

    /// Returns the uids of the pods that may have volumes.
    pub fn pods(&self) -> Vec<String> {
        let volumes = self.volumes();
        volumes.values().flat_map(|volume| volume.record.publications.values()).map(|used| used.pod.clone()).collect()
    }

    /// Returns the usage that the driver has last reported for a volume.
    pub fn stats(&self, volume: &CsiVolume) -> Option<FsStats> {
        self.volumes().get(&volume.source.unique_name())?.stats
    }
}

/// Returns the file that describes the volume of a staging or target path. Some drivers and backup agents read it.
fn description_file(path: &Path) -> PathBuf {
    path.with_file_name("vol_data.json")
}
