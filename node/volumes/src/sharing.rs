//! PersistentVolumes that several pods of the node use. As in the kubelet, only the first pod sets the group, and only
//! one pod at a time gets a `ReadWriteOncePod` volume.
//!
//! A pod records its use with a link in its own directory, which outlives the agent and is removed with the pod's volumes.

use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use file_io::file_tree::entries;
use parking_lot::Mutex;
use runtime_contract::KeyedLocks;

use super::claim::PodClaim;
use super::ownership::FsGroup;
use super::persistent::{LocalPersistentVolume, Provisioning};
use super::{VolumeError, Volumes};

/// Extension of the link to the PersistentVolume: `<pod>/volumes/<name>.source`.
const SOURCE: &str = "source";
/// Extension of the link whose target is `NAMESPACE/NAME` of a PVC that the pod holds: `<pod>/volumes/<name>.claim`.
const CLAIM: &str = "claim";

/// Held while a pod reserves PVCs.
static RESERVATION: Mutex<()> = Mutex::new(());

/// Lets one pod at a time prepare a path, so that exactly one is the first, and the others wait for its changes.
static PREPARATIONS: LazyLock<KeyedLocks<PathBuf>> = LazyLock::new(KeyedLocks::default);

impl Volumes {
    /// Prepares a PersistentVolume once for this pod, and records that the pod uses it.
    pub(super) fn prepare_persistent(&self, name: &str, volume: &LocalPersistentVolume) -> Result<(), VolumeError> {
        let path = self.path(name);
        let failed = |cause: io::Error| VolumeError::node(name, format!("record its use in {}", path.display()), cause);
        if self.is_prepared(name) {
            return Ok(());
        }

        let _preparing = futures::executor::block_on(PREPARATIONS.lock(&volume.backing.path));
        let group =
            self.group_for(volume).map_err(|cause| VolumeError::node(name, "find the pods that use it", cause))?;
        volume.prepare(group)?;
        record_use(&path, &volume.backing.path).map_err(failed)
    }

    /// Reserves `ReadWriteOncePod` PVCs, each given with the name of its PersistentVolume. The pod gets all or none, so two
    /// pods never wait for each other.
    ///
    /// # Errors
    /// If another pod holds one of them.
    pub fn reserve_claims(&self, claims: &[(PodClaim, String)]) -> Result<(), VolumeError> {
        const IN_USE: &str = "volume uses the ReadWriteOncePod access mode and is already in use by another pod";

        let _reserving = RESERVATION.lock();
        for (claim, volume) in claims {
            let failed = |cause| VolumeError::node(volume, "find the pods that use it", cause);
            if self.is_used_by_another_pod(Path::new(&claim.path())).map_err(failed)? {
                return Err(VolumeError::refused(volume, IN_USE));
            }
        }
        claims.iter().try_for_each(|(claim, _)| self.record_claim(claim))
    }

    /// Records that the pod holds a PVC.
    fn record_claim(&self, claim: &PodClaim) -> Result<(), VolumeError> {
        let link = self.path(&claim.volume).with_extension(CLAIM);
        let recorded =
            fs::create_dir_all(self.dir.join("volumes")).and_then(|()| create_link(Path::new(&claim.path()), &link));
        recorded
            .map_err(|cause| VolumeError::node(&claim.volume, format!("record its use in {}", link.display()), cause))
    }

    /// Whether the pod holds a PVC, for which another pod may be waiting.
    pub fn holds_claims(&self) -> bool {
        let files = entries(&self.dir.join("volumes")).unwrap_or_default();
        files.iter().any(|file| file.extension().is_some_and(|extension| extension == CLAIM))
    }

    /// Returns the group that this pod may give to a volume.
    fn group_for(&self, volume: &LocalPersistentVolume) -> io::Result<Option<FsGroup>> {
        let may_change = !volume.read_only && !matches!(volume.kind, Provisioning::Host(_));
        let Some(group) = self.group.filter(|_| may_change) else { return Ok(None) };
        if !self.is_used_by_another_pod(&volume.backing.path)? {
            return Ok(Some(group));
        }

        if fs::metadata(&volume.path).is_ok_and(|root| root.gid() != group.id) {
            tracing::warn!(
                volume = volume.name,
                group = group.id,
                "fsGroup is not applied: another pod uses the volume"
            );
        }
        Ok(None)
    }

    fn is_used_by_another_pod(&self, source: &Path) -> io::Result<bool> {
        let Some(pods) = self.dir.parent() else { return Ok(false) };
        for pod in entries(pods)?.into_iter().filter(|pod| *pod != self.dir) {
            let volumes = entries(&pod.join("volumes"))?;
            if volumes.iter().any(|link| fs::read_link(link).is_ok_and(|target| target == source)) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Creates the directory that marks a pod's volume as prepared, and the link beside it, where no container can write.
fn record_use(path: &Path, source: &Path) -> io::Result<()> {
    fs::create_dir_all(path)?;
    create_link(source, &path.with_extension(SOURCE))
}

/// Creates a symbolic link, unless it exists.
fn create_link(target: &Path, link: &Path) -> io::Result<()> {
    match symlink(target, link) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        linked => linked,
    }
}
