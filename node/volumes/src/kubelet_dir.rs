//! The node's equivalent of `/var/lib/kubelet`, where storage drivers, device plugins and backup agents meet the node.
//!
//! Several nodes and a real kubelet can share a machine, so each node has its own directory, and `hostPath` volumes that
//! name the kubelet's paths lead there. Nothing is created until a pod needs it.

mod pod_volumes;

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileTypeExt};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use nix::mount::{MsFlags, mount};
use parking_lot::Mutex;
use runtime_contract::mount_table;
use seam::blocking;
use tokio::sync::watch;

pub(crate) use pod_volumes::{CSI_PLUGIN, NFS_PLUGIN};
pub use pod_volumes::{EMPTY_DIR_PLUGIN, LOCAL_PLUGIN, volume_path};

use crate::context::Context;

/// The path that manifests and plugins use.
pub const KUBELET_DIR: &str = "/var/lib/kubelet";
/// Directory with the volumes of pods.
pub(crate) const PODS: &str = "pods";
/// Directory in which plugins announce themselves.
pub const PLUGIN_REGISTRY: &str = "plugins_registry";
/// Directory with the sockets of device plugins.
pub const DEVICE_PLUGINS: &str = "device-plugins";
/// Directory with the socket of the pod resources API.
pub const POD_RESOURCES: &str = "pod-resources";
/// The directories that belong to the node. Other paths below [`KUBELET_DIR`] stay those of the machine.
const OWN: [&str; 5] = [PODS, "plugins", PLUGIN_REGISTRY, DEVICE_PLUGINS, POD_RESOURCES];
/// A file that every kubelet writes at its start.
const KUBELET_STATE: &str = "cpu_manager_state";

/// The node's kubelet directory.
#[derive(Debug)]
pub struct KubeletDirectory {
    root: PathBuf,
    /// Whether this process has set it up.
    is_ready: watch::Sender<bool>,
    setting_up: Mutex<()>,
    volumes: pod_volumes::PodVolumes,
}

impl KubeletDirectory {
    /// The directory at `root`, which need not exist yet.
    pub fn new(root: PathBuf) -> Self {
        Self {
            root,
            is_ready: watch::Sender::default(),
            setting_up: Mutex::default(),
            volumes: pod_volumes::PodVolumes::default(),
        }
    }

    /// Returns the path on this machine of a path inside the directory.
    pub fn join(&self, relative: impl AsRef<Path>) -> PathBuf {
        self.root.join(relative)
    }

    /// Returns the path on this machine for a path that a plugin or manifest names, if it is one of the node's own.
    pub fn translate(&self, path: &Path) -> Option<PathBuf> {
        let relative = path.strip_prefix(KUBELET_DIR).ok()?;
        let is_own = relative.iter().next().is_none_or(|first| OWN.iter().any(|own| first == *own));
        let stays_inside = relative.components().all(|part| matches!(part, Component::Normal(_)));
        (is_own && stays_inside).then(|| self.root.components().chain(relative.components()).collect())
    }

    /// Whether a translated path contains the directories of pods.
    pub fn contains_pods(&self, path: &Path) -> bool {
        self.join(PODS).starts_with(path)
    }

    /// Whether an earlier run of the node has used the directory.
    pub fn exists(&self) -> bool {
        self.join(PLUGIN_REGISTRY).exists()
    }

    /// Waits until [`KubeletDirectory::set_up`] has succeeded.
    pub async fn ready(&self) {
        drop(self.is_ready.subscribe().wait_for(|is_ready| *is_ready).await);
    }

    /// Creates the directories, and lets mounts propagate between them and the containers of drivers.
    pub fn set_up(&self) -> io::Result<()> {
        let _setting_up = self.setting_up.lock();
        if *self.is_ready.borrow() {
            return Ok(());
        }
        self.check_owner()?;

        OWN.iter().try_for_each(|name| create_directories(&self.join(name)))?;
        self.make_shared()?;

        // Device plugins register again when their socket disappears.
        for entry in fs::read_dir(self.join(DEVICE_PLUGINS))? {
            let entry = entry?;
            if entry.file_type()?.is_socket() {
                fs::remove_file(entry.path())?;
            }
        }
        self.is_ready.send_replace(true);
        Ok(())
    }

    /// Checks that no kubelet uses the directory.
    ///
    /// # Errors
    /// If one does.
    pub fn check_owner(&self) -> io::Result<()> {
        if self.join(KUBELET_STATE).exists() {
            return Err(io::Error::other("it belongs to a kubelet: remove the setting kubeletDirectory"));
        }
        Ok(())
    }

    fn make_shared(&self) -> io::Result<()> {
        let root = fs::canonicalize(&self.root)?;
        let containing = mount_table::read()?.into_iter().filter(|entry| root.starts_with(&entry.point));
        if containing.max_by_key(|entry| entry.point.components().count()).is_some_and(|entry| entry.is_shared) {
            return Ok(());
        }

        mount(Some(&root), &root, None::<&str>, MsFlags::MS_BIND | MsFlags::MS_REC, None::<&str>)?;
        Ok(mount(None::<&str>, &root, None::<&str>, MsFlags::MS_SHARED | MsFlags::MS_REC, None::<&str>)?)
    }

    /// Whether something is mounted at a path inside the directory. The mounted file system is not accessed, so its
    /// server may be down.
    fn is_mounted(&self, relative: &Path) -> io::Result<bool> {
        let path = fs::canonicalize(&self.root)?.join(relative);
        Ok(mount_table::read()?.iter().any(|entry| entry.point == path))
    }
}

/// Whether something is mounted at a path inside the directory.
pub(crate) async fn is_mounted(context: &Arc<Context>, path: &Path) -> io::Result<bool> {
    let (context, path) = (Arc::clone(context), path.to_owned());
    blocking(move || context.kubelet_dir.is_mounted(&path)).await
}

/// Returns a path inside the directory as the containers of plugins see it.
pub(crate) fn plugin_path(relative: &Path) -> String {
    Path::new(KUBELET_DIR).join(relative).to_string_lossy().into_owned()
}

/// Creates a directory and its parents with the kubelet's permissions.
pub(crate) fn create_directories(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o750).create(path)
}

/// Removes an empty directory or a file, if it exists. A mount point that is in use again is refused by the kernel, so
/// this can never delete the files of a volume.
pub(crate) fn remove_mount_point(path: &Path) -> io::Result<()> {
    let removed = match fs::remove_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::NotADirectory => fs::remove_file(path),
        removed => removed,
    };
    match removed {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(io::Error::new(error.kind(), format!("remove {}: {error}", path.display())))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_kubelets_own_paths_are_translated() {
        let directory = KubeletDirectory::new("/own".into());
        let translated = |path: &str| directory.translate(Path::new(path)).map(|path| path.display().to_string());
        assert_eq!(translated("/var/lib/kubelet/").unwrap(), "/own");
        assert_eq!(translated("/var//lib/kubelet/plugins/a/").unwrap(), "/own/plugins/a");
        for other in ["/var/lib", "/var/lib/kubelet2", "/var/lib/kubelet/seccomp", "/var/lib/kubelet/pods/../.."] {
            assert_eq!(translated(other), None, "{other}");
        }
    }
}
