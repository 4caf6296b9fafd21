//! Paths of all files below the state and run directories.
//!
//! ```text
//! <run>/pods/<uid>/                  0700
//!     sandbox.json                   run file, written by the agent, read by the shim and later agents
//!     shim.sock  shim.log
//!     hosts  hostname  resolv.conf   mounted in the containers
//!     containers/<id>/container.json run file, written by the agent
//!     containers/<id>/exit.json      run file, written by the shim
//!     containers/<id>/accesses.json  run file, written by the shim when a Wasm container ends
//!     containers/<id>/termination    the termination message
//! <state>/containers/<id>/           upper/ and work/ of the writable layer
//! <state>/images/                    blobs, layers, index (see [`crate::images`])
//! ```

use std::path::{Path, PathBuf};

use runtime_contract::{ContainerId, QosClass, RuntimeError, SandboxId};

use crate::config::LocalConfig;

/// The directories of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout {
    state: PathBuf,
    run: PathBuf,
    cgroup_root: String,
}

/// Returns the directory of all pods, given [`LocalConfig::run`].
pub(crate) fn pods_in(run: &Path) -> PathBuf {
    run.join("pods")
}

impl Layout {
    /// Returns the layout for a configuration.
    pub fn new(config: &LocalConfig) -> Layout {
        Layout {
            state: config.state.clone(),
            run: config.run.clone(),
            cgroup_root: config.cgroup_root.trim_matches('/').to_owned(),
        }
    }

    /// Directory of all pods.
    pub fn pods(&self) -> PathBuf {
        pods_in(&self.run)
    }

    /// Directory of one pod.
    pub fn pod(&self, id: &SandboxId) -> PodDir {
        PodDir(self.pods().join(&*id.0))
    }

    /// Directory of the image store.
    pub fn images(&self) -> PathBuf {
        self.state.join("images")
    }

    /// Directory of compiled Wasm code.
    pub fn compiled(&self) -> PathBuf {
        self.state.join("compiled")
    }

    /// An empty directory on which threads mount images for themselves.
    pub fn image_mount_point(&self) -> PathBuf {
        self.run.join("image")
    }

    /// Directory of all writable layers.
    pub fn writable_layers(&self) -> PathBuf {
        self.state.join("containers")
    }

    /// Directory of one container's writable layer.
    pub fn writable_layer(&self, id: &ContainerId) -> PathBuf {
        self.writable_layers().join(&*id.0)
    }

    /// The node's own cgroup.
    pub fn cgroup_root(&self) -> &str {
        &self.cgroup_root
    }

    /// Cgroup of zygote and shims, outside of all pods' limits.
    pub fn shims_cgroup(&self) -> String {
        format!("{}/shims", self.cgroup_root)
    }

    /// Cgroup above all pods.
    pub fn pods_cgroup(&self) -> String {
        format!("{}/pods", self.cgroup_root)
    }

    /// Cgroup above all pods of a QoS class. That of guaranteed pods contains those of the other classes.
    pub fn qos_cgroup(&self, qos: QosClass) -> String {
        match qos {
            QosClass::Guaranteed => self.pods_cgroup(),
            QosClass::Burstable => format!("{}/burstable", self.pods_cgroup()),
            QosClass::BestEffort => format!("{}/besteffort", self.pods_cgroup()),
        }
    }

    /// Cgroup of one pod.
    pub fn pod_cgroup(&self, id: &SandboxId, qos: QosClass) -> String {
        format!("{}/{}", self.qos_cgroup(qos), id.0)
    }

    /// Cgroup of the worker that dense pods share, in the worker's own sandbox.
    pub fn shared_worker_cgroup(&self, worker: &SandboxId) -> String {
        format!("{}/worker", self.pod_cgroup(worker, QosClass::Burstable))
    }

    /// Cgroup of one container.
    pub fn container_cgroup(&self, sandbox: &SandboxId, qos: QosClass, id: &ContainerId) -> String {
        format!("{}/{}", self.pod_cgroup(sandbox, qos), id.0)
    }
}

/// The run directory of one pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodDir(pub PathBuf);

impl PodDir {
    /// Name of the shim's socket inside the directory.
    pub const SOCKET: &'static str = "shim.sock";

    /// The directory itself.
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Run file of the sandbox.
    pub fn sandbox_file(&self) -> PathBuf {
        self.0.join("sandbox.json")
    }

    /// The shim's own log.
    pub fn shim_log(&self) -> PathBuf {
        self.0.join("shim.log")
    }

    /// `/etc/hosts` of the pod.
    pub fn hosts(&self) -> PathBuf {
        self.0.join("hosts")
    }

    /// `/etc/hostname` of the pod.
    pub fn hostname(&self) -> PathBuf {
        self.0.join("hostname")
    }

    /// `/etc/resolv.conf` of the pod.
    pub fn resolv_conf(&self) -> PathBuf {
        self.0.join("resolv.conf")
    }

    /// Directory of all containers.
    pub fn containers(&self) -> PathBuf {
        self.0.join("containers")
    }

    /// Directory of one container.
    pub fn container(&self, id: &ContainerId) -> PathBuf {
        self.containers().join(&*id.0)
    }

    /// Run file of a container.
    pub fn container_file(&self, id: &ContainerId) -> PathBuf {
        self.container(id).join("container.json")
    }

    /// Run file with a container's exit.
    pub fn exit_file(&self, id: &ContainerId) -> PathBuf {
        self.container(id).join("exit.json")
    }

    /// Run file with what a Wasm container that has ended used or was denied.
    pub fn accesses_file(&self, id: &ContainerId) -> PathBuf {
        self.container(id).join("accesses.json")
    }

    /// File of a container's termination message.
    pub fn termination_file(&self, id: &ContainerId) -> PathBuf {
        self.container(id).join("termination")
    }
}

/// Longest name that becomes a path component: `NAME_MAX` minus two bytes for a suffix.
const NAME_LIMIT: usize = 253;

/// Checks a name that becomes a path component, so that no pod can refer to a directory outside of ours.
///
/// # Errors
/// [`RuntimeError::Invalid`] with the name of the field.
pub fn check_path_component<'a>(field: &str, name: &'a str) -> Result<&'a str, RuntimeError> {
    let plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.'));
    if name.is_empty() || name.len() > NAME_LIMIT || !plain || name.starts_with('.') {
        return Err(RuntimeError::Invalid(format!(
            "{field} {name:?} cannot be a file name: use letters, digits, '-', '_' and '.', not starting with '.'"
        )));
    }
    Ok(name)
}
