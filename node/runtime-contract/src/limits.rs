//! Resource limits of pods and containers, and quality of service classes.

use serde::{Deserialize, Serialize};

/// Quality of service class of a pod. It decides the place of the pod's cgroup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum QosClass {
    /// Cgroup at the top, beside the cgroups of the other classes. Also the default for records of releases that had no
    /// classes.
    #[default]
    Guaranteed,
    /// Cgroup below `burstable`, whose CPU weight is the sum of its pods' requests.
    Burstable,
    /// Cgroup below `besteffort`, which has the lowest CPU weight.
    BestEffort,
}

impl QosClass {
    /// All classes.
    pub const ALL: [Self; 3] = [Self::Guaranteed, Self::Burstable, Self::BestEffort];
}

/// Resource limits. `None` is no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limits {
    /// CPU weight by `requests.cpu`, in thousandths of a core.
    pub cpu_request_milli: Option<u64>,
    /// CPU quota by `limits.cpu`, in thousandths of a core.
    pub cpu_limit_milli: Option<u64>,
    /// Memory, in bytes.
    pub memory: Option<u64>,
    /// Number of processes and threads.
    pub pids: Option<u64>,
    /// Huge pages of 2 MiB, in bytes.
    #[serde(default)]
    pub huge_2mi: Option<u64>,
    /// Huge pages of 1 GiB, in bytes.
    #[serde(default)]
    pub huge_1gi: Option<u64>,
}
