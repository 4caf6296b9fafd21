//! The state that a node reports about itself, and by which it admits pods.

use std::collections::{BTreeMap, BTreeSet};

use tokio::sync::watch;
use volumes::csi::CsiVolumes;

use crate::protection::Signal;

/// A resource of which the node can be short.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Pressure {
    /// Memory.
    Memory,
    /// Disk space or inodes.
    Disk,
    /// Process ids.
    Pid,
}

impl Pressure {
    /// All kinds, in the order in which a node lists their conditions.
    pub(crate) const ALL: [Self; 3] = [Self::Memory, Self::Disk, Self::Pid];

    /// The pressure that a threshold of this signal indicates.
    pub(crate) const fn of(signal: Signal) -> Self {
        match signal {
            Signal::MemoryAvailable => Self::Memory,
            Signal::NodefsAvailable
            | Signal::NodefsInodesFree
            | Signal::ImagefsAvailable
            | Signal::ImagefsInodesFree => Self::Disk,
            Signal::PidAvailable => Self::Pid,
        }
    }

    /// Type of the node condition.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Memory => "MemoryPressure",
            Self::Disk => "DiskPressure",
            Self::Pid => "PIDPressure",
        }
    }

    /// Texts of the node condition, and of the event about it.
    pub(crate) const fn condition_texts(self, holds: bool) -> ConditionTexts {
        let (reason, message, event) = match (self, holds) {
            (Self::Memory, true) => (
                "KubeletHasInsufficientMemory",
                "kubelet has insufficient memory available",
                "NodeHasInsufficientMemory",
            ),
            (Self::Memory, false) => {
                ("KubeletHasSufficientMemory", "kubelet has sufficient memory available", "NodeHasSufficientMemory")
            }
            (Self::Disk, true) => ("KubeletHasDiskPressure", "kubelet has disk pressure", "NodeHasDiskPressure"),
            (Self::Disk, false) => {
                ("KubeletHasNoDiskPressure", "kubelet has no disk pressure", "NodeHasNoDiskPressure")
            }
            (Self::Pid, true) => {
                ("KubeletHasInsufficientPID", "kubelet has insufficient PID available", "NodeHasInsufficientPID")
            }
            (Self::Pid, false) => {
                ("KubeletHasSufficientPID", "kubelet has sufficient PID available", "NodeHasSufficientPID")
            }
        };
        ConditionTexts { reason, message, event }
    }
}

/// Texts of a node condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ConditionTexts {
    /// The condition's reason.
    pub reason: &'static str,
    /// The condition's message.
    pub message: &'static str,
    /// The event's reason.
    pub event: &'static str,
}

/// State of the node that it reports and by which it admits pods.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct NodeState {
    /// Resources of which the node is short.
    pub pressures: BTreeSet<Pressure>,
    /// The node is shutting down.
    pub shutting_down: bool,
    /// The Node has a `NoExecute` taint.
    pub has_no_execute_taint: bool,
    /// State of the pod network.
    pub network: NetworkState,
    /// Unique names of the CSI volumes that must not be detached.
    pub volumes_in_use: BTreeSet<String>,
    /// Devices of plugins, by resource.
    pub devices: BTreeMap<String, DeviceCount>,
}

/// The number of a resource's devices.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DeviceCount {
    /// All devices.
    pub capacity: usize,
    /// Those that new pods can get.
    pub healthy: usize,
}

/// Whether the pod network is set up as the cluster requires.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum NetworkState {
    /// The cluster's settings have not been read yet.
    #[default]
    Unknown,
    /// It is.
    Ready,
    /// It is not, for this reason.
    Failed(String),
}

/// Lets the node's storage change [`NodeState::volumes_in_use`].
#[derive(Debug)]
pub(crate) struct VolumeStatus(pub watch::Sender<NodeState>);

impl volumes::NodeStatus for VolumeStatus {
    fn update_volumes_in_use(&self, csi: &CsiVolumes) {
        self.0.send_if_modified(|state| {
            let in_use = csi.in_use();
            std::mem::replace(&mut state.volumes_in_use, in_use) != state.volumes_in_use
        });
    }
}
