//! `pods/UID/volumes/PLUGIN/NAME`: the volumes of pods in the kubelet's layout.
//!
//! CSI and NFS volumes are mounted there. Others get a second mount, but only once a pod looks at the directory.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use file_io::file_tree::entries;
use nix::mount::{MsFlags, mount};
use parking_lot::{Mutex, MutexGuard};
use runtime_contract::mount_table;

use super::{KubeletDirectory, PODS, create_directories, remove_mount_point};

pub(crate) const CSI_PLUGIN: &str = "kubernetes.io~csi";
/// Directory of a pod's `emptyDir` volumes.
pub const EMPTY_DIR_PLUGIN: &str = "kubernetes.io~empty-dir";
/// Directory of a pod's `local` volumes.
pub const LOCAL_PLUGIN: &str = "kubernetes.io~local-volume";
pub(crate) const NFS_PLUGIN: &str = "kubernetes.io~nfs";

/// The real directories of one pod's volumes, by their paths in the kubelet directory.
type Sources = Mutex<BTreeMap<PathBuf, PathBuf>>;

/// The volumes that are elsewhere on the node.
#[derive(Debug, Default)]
pub(super) struct PodVolumes {
    /// By the uid of their pod. Each pod has its own lock, because its disk may hang.
    pods: Mutex<BTreeMap<String, Arc<Sources>>>,
    are_shown: AtomicBool,
    /// Held while all volumes are being mounted for the first time.
    showing: Mutex<()>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

/// Returns the path of a pod's volume, relative to the kubelet directory.
pub fn volume_path(uid: &str, plugin: &str, name: &str) -> PathBuf {
    [PODS, uid, "volumes", plugin, name].iter().collect()
}

impl KubeletDirectory {
    /// Records the real directory of a volume. `may_have_changed` is set if another file system may be there now.
    pub fn add_volume(&self, uid: &str, path: PathBuf, source: PathBuf, may_have_changed: bool) {
        let pod = Arc::clone(lock(&self.volumes.pods).entry(uid.to_owned()).or_default());
        let mut sources = lock(&pod);
        if sources.contains_key(&path) && !may_have_changed {
            return;
        }

        if self.volumes.are_shown.load(Ordering::SeqCst) {
            self.show(&path, &source);
        }
        sources.insert(path, source);
    }

    /// Mounts all recorded volumes, and later ones as they are added.
    pub fn show_volumes(&self) {
        let _showing = lock(&self.volumes.showing);
        if self.volumes.are_shown.swap(true, Ordering::SeqCst) {
            return;
        }

        let pods: Vec<_> = lock(&self.volumes.pods).values().cloned().collect();
        for pod in pods {
            lock(&pod).iter().for_each(|(path, source)| self.show(path, source));
        }
    }

    /// The pod itself does not use this mount, so a failure does not stop it.
    fn show(&self, path: &Path, source: &Path) {
        let target = self.join(path);
        let mounted = || -> io::Result<()> {
            let inode = |path: &Path| fs::metadata(path).map(|metadata| (metadata.dev(), metadata.ino()));
            let wanted = inode(source)?;
            create_directories(&target)?;
            if inode(&target)? != wanted {
                unmount(&target)?;
                mount(Some(source), &target, None::<&str>, MsFlags::MS_BIND, None::<&str>)?;
                mount(None::<&str>, &target, None::<&str>, MsFlags::MS_PRIVATE, None::<&str>)?;
            }
            Ok(())
        };
        if let Err(error) = mounted() {
            tracing::warn!(%error, path = %target.display(), "backup agents cannot see a volume");
            // An empty directory would be taken for an empty volume.
            remove_mount_point(&target).unwrap_or_default();
        }
    }

    /// Unmounts a pod's volumes, and removes its directory. Its CSI volumes must have been released.
    pub fn remove_pod(&self, uid: &str) -> io::Result<()> {
        let pod = lock(&self.volumes.pods).remove(uid);
        pod.inspect(|pod| lock(pod).clear());

        let directory = self.join(PODS).join(uid);
        if !directory.exists() {
            return Ok(());
        }
        for plugin in [EMPTY_DIR_PLUGIN, LOCAL_PLUGIN, NFS_PLUGIN] {
            for volume in entries(&directory.join("volumes").join(plugin))? {
                unmount(&volume)?;
                remove_mount_point(&volume)?;
            }
        }

        let parents = entries(&directory.join("volumes"))?.into_iter().chain([directory.join("volumes"), directory]);
        for parent in parents {
            // Some drivers leave files of their own behind.
            if let Err(error) = remove_mount_point(&parent) {
                tracing::warn!(%error, "leaving a part of a pod's directory in place");
                break;
            }
        }
        Ok(())
    }
}

/// Detaches the mounts at a path. Only its parent is resolved, because the server of the mount may be down.
fn unmount(path: &Path) -> io::Result<()> {
    let Some((parent, name)) = path.parent().zip(path.file_name()) else { return Ok(()) };
    mount_table::unmount_matching(parent, &|relative, _| relative.starts_with(name))
}
