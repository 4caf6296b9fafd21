//! Errors of cgroup operations.

use std::io;
use std::path::PathBuf;

/// Error of a cgroup operation.
#[derive(Debug, thiserror::Error)]
pub enum CgroupError {
    /// No usable cgroup file system is mounted.
    #[error("no cgroup v2 tree and no cgroup v1 controllers are mounted: mount cgroup2 on /sys/fs/cgroup")]
    NotMounted,
    /// The node runs without root.
    #[error("a rootless node cannot use cgroups: run it as root")]
    Unprivileged,
    /// The name of a cgroup is no relative path, or contains `..`.
    #[error("cgroup name {0:?} must be a relative path without `.` and `..`")]
    Name(String),
    /// A file or directory of the tree cannot be used.
    #[error("cannot {attempt} {}: {source}", path.display())]
    Io {
        /// The operation, as a verb phrase.
        attempt: String,
        /// Its object.
        path: PathBuf,
        /// Cause.
        #[source]
        source: io::Error,
    },
    /// Controllers cannot be enabled for children because the cgroup contains processes itself, which cgroup v2
    /// forbids.
    #[error(
        "cannot enable controllers in {}: it holds processes; start the node below a leaf of its own or set \
         another cgroup root", path.display()
    )]
    Occupied {
        /// The `cgroup.subtree_control` file.
        path: PathBuf,
    },
    /// The kernel has no way to restrict the devices of a cgroup.
    #[error(
        "cannot restrict access to devices without the devices controller of cgroup v1 or a BPF filter of cgroup v2: {0}"
    )]
    NoDeviceFilter(#[source] io::Error),
    /// The cgroup did not reach a state in time.
    #[error("{} did not become {state} within {waited_ms} ms", path.display())]
    Timeout {
        /// Directory of the cgroup.
        path: PathBuf,
        /// The expected state.
        state: &'static str,
        /// Timeout, in milliseconds.
        waited_ms: u64,
    },
}

impl CgroupError {
    pub(super) fn io(attempt: impl Into<String>, path: impl Into<PathBuf>, source: io::Error) -> Self {
        Self::Io { attempt: attempt.into(), path: path.into(), source }
    }
}
