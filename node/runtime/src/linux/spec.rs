//! Specifications of containers and commands, as data.

use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::Arc;

use runtime_contract::{ContainerOptions, LinuxUser, Mount, ProcessOptions, Security};

use super::{SharedMemory, UserNamespace};
use crate::cgroup::Cgroup;

/// A process to run in a container.
#[derive(Debug)]
pub struct Process {
    /// Program and arguments; a program without `/` is searched in the container's `$PATH`.
    pub command: Vec<String>,
    /// Environment; of several entries with the same name the last one is used. `PATH`, `HOME` and, with a terminal,
    /// `TERM` have defaults.
    pub env: Vec<(String, String)>,
    /// Working directory inside the container; created if it is missing.
    pub cwd: PathBuf,
    /// User of the image (`uid`, `uid:gid`, `name`, `name:group`, …), unless [`Security`] has one.
    pub image_user: Option<String>,
    /// User, capabilities, seccomp.
    pub security: Security,
    /// Standard streams.
    pub stdio: Stdio,
    /// `oom_score_adj`; unchanged if absent. Without `CAP_SYS_RESOURCE` it cannot be lowered, which is only a warning.
    pub oom_score_adj: Option<i32>,
    /// Resource limits, size of the terminal, and init process.
    pub options: ProcessOptions,
}

/// Standard streams of a process.
#[derive(Debug)]
pub enum Stdio {
    /// Descriptors, typically ends of pipes. The caller closes its copies after the launch.
    Pipes {
        /// Standard input; `/dev/null` if absent.
        stdin: Option<OwnedFd>,
        /// Standard output.
        stdout: OwnedFd,
        /// Standard error.
        stderr: OwnedFd,
    },
    /// A pseudo terminal of the container's own `devpts`; [`LaunchedProcess::console`] is its master.
    Terminal,
}

/// Directories of the overlay that is a container's root file system.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rootfs {
    /// Read-only layers, the topmost first; at least one.
    pub lowers: Vec<PathBuf>,
    /// Writable layer.
    pub upper: PathBuf,
    /// Overlay's work directory, on the file system of `upper`.
    pub work: PathBuf,
    /// An existing empty directory to mount on, inside the container's own mount namespace only.
    pub merged: PathBuf,
}

/// Process namespace of a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PidNamespace {
    /// Its own, where the container's process is the init process.
    Own,
    /// The caller's, i.e. the node's.
    Host,
    /// The namespace of a running process, as `/proc/<pid>/ns/pid`, for pods that share their processes.
    Join(PathBuf),
}

/// A container to start.
#[derive(Debug)]
pub struct LaunchSpec {
    /// Its first process.
    pub process: Process,
    /// Its root file system.
    pub rootfs: Rootfs,
    /// Mounts, in order, over the usual `/proc`, `/dev` and `/sys`.
    pub mounts: Vec<Mount>,
    /// Its devices and file systems in memory.
    pub options: ContainerOptions,
    /// Its process namespace.
    pub pid_namespace: PidNamespace,
    /// The pod's user namespace, if it has its own.
    pub users: Option<Arc<UserNamespace>>,
    /// Its `/dev/shm`.
    pub shared_memory: Arc<SharedMemory>,
    /// Its cgroup, which exists. The process is in it before anything of the container runs.
    pub group: Cgroup,
}

impl LaunchSpec {
    /// Whether the container stays in the node's cgroup namespace. A rootless node could not join that for `exec`.
    pub(super) fn shares_cgroup_namespace(&self) -> bool {
        self.options.host_cgroup_namespace && !registry_client::overlay::is_in_user_namespace()
    }
}

/// A command to run in a running container.
#[derive(Debug)]
pub struct ExecSpec {
    /// The command.
    pub process: Process,
    /// Id of the container's first process. The caller is its parent, so the id cannot be reused.
    pub pid: i32,
    /// The pod's user namespace, if it has its own.
    pub users: Option<Arc<UserNamespace>>,
    /// The container's cgroup.
    pub group: Cgroup,
}

/// A started process: a child of the caller.
#[derive(Debug)]
pub struct LaunchedProcess {
    /// Process id in the caller's process namespace.
    pub pid: i32,
    /// Descriptor of the process, readable once it has ended.
    pub pidfd: OwnedFd,
    /// Master of the pseudo terminal, with [`Stdio::Terminal`].
    pub console: Option<OwnedFd>,
    /// User of the process at its start.
    pub user: Option<LinuxUser>,
    /// Failures that did not prevent the start.
    pub warnings: Vec<String>,
}
