//! The storage of a node: the volumes of its pods, CSI drivers ([`csi`]), the directories of PersistentVolumes
//! ([`local_volumes`]), and their backups and moves ([`transfers`]).
//!
//! [`Volumes`] are directories of the node: `<pod>/volumes/<name>`, and `<pod>/subpaths/…` for parts of them. Its methods
//! block, and are called outside the async tasks. All of them may be repeated: whatever is correct stays untouched, and
//! changed payload is exchanged atomically.
//!
//! Forbidden here: deciding when a pod starts or stops; clocks and tasks other than those of [`seam`].
#![cfg_attr(
    test,
    allow(
        clippy::unwrap_used,
        clippy::expect_used,
        clippy::panic,
        clippy::needless_pass_by_value,
        reason = "tests assert, and pass literals"
    )
)]

pub mod backing;
mod block_device;
pub mod claim;
mod disk_image;
pub mod env_files;
pub mod external;
mod host_path;
mod huge_pages;
mod identity;
mod image;
pub mod metrics;
mod mount_options;
mod mount_points;
mod mounts;
mod nfs;
mod ownership;
pub mod payload;
pub mod persistent;
pub mod pod_certificate;
mod programs;
pub mod provisioned;
mod sharing;
pub mod source;
pub mod source_cache;
mod sub_path;
pub mod token_files;
pub mod trust_bundle;
mod umask;
mod writer;

mod context;
mod fs_stats;
mod mount_request;

pub mod kubelet_dir;
pub mod plugin_calls;
pub mod csi;
pub mod local_volumes;
pub mod transfers;

#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};

use nix::fcntl::{Flock, FlockArg};
use node_client::cluster::ClusterError;
use runtime_contract::Mount;

pub use crate::context::{Context, NodeStatus};
use crate::external::ExternalVolume;
pub use crate::fs_stats::FsStats;
use crate::identity::Loss;
pub use crate::mount_request::MountRequest;
use crate::ownership::FsGroup;
use crate::payload::Payload;
use crate::persistent::LocalPersistentVolume;
use crate::source::{Medium, Projection, VolumeSource};
use crate::sub_path::IfMissing;

/// Reason of the event about a [`VolumeError`], and `waiting.reason` of a container whose PersistentVolume has one.
pub const FAILED_MOUNT: &str = "FailedMount";

/// A volume that cannot be used. The message goes into a `FailedMount` event.
#[derive(Debug, thiserror::Error)]
pub enum VolumeError {
    /// The node does not support the specification.
    #[error("MountVolume.SetUp failed for volume \"{volume}\" : {why}")]
    Refused {
        /// Volume.
        volume: String,
        /// Description of the error.
        why: String,
    },
    /// An operation failed on the node.
    #[error("MountVolume.SetUp failed for volume \"{volume}\" : {attempt}: {cause}")]
    Node {
        /// Volume.
        volume: String,
        /// The attempted operation and its object.
        attempt: String,
        /// Cause.
        #[source]
        cause: io::Error,
    },
    /// A step of a CSI volume has failed.
    #[error("MountVolume.SetUp failed for volume \"{volume}\" : {cause}")]
    Csi {
        /// PersistentVolume, or inline volume.
        volume: String,
        /// Cause.
        #[source]
        cause: Box<crate::csi::CsiError>,
    },
    /// A `local` volume does not exist.
    #[error("MountVolume.NewMounter initialization failed for volume \"{volume}\" : path \"{}\" does not exist", path.display())]
    Missing {
        /// PersistentVolume.
        volume: String,
        /// Expected path.
        path: PathBuf,
    },
    /// A PersistentVolume belongs to other nodes.
    #[error("MountVolume.NodeAffinity check failed for volume \"{volume}\" : no matching NodeSelectorTerms")]
    NodeAffinity {
        /// PersistentVolume.
        volume: String,
    },
    /// An image lacks the `subPath` of a mount.
    #[error("ImageVolumeMountFailed: subPath \"{sub_path}\" does not exist in the image of volume \"{volume}\"")]
    NotInImage {
        /// Volume of the pod.
        volume: String,
        /// The missing path.
        sub_path: String,
    },
    /// The data of a PersistentVolume is missing.
    #[error(
        "MountVolume.SetUp failed for volume \"{volume}\" : path \"{}\" {loss}. Mount the disk or restore the files, and \
         the pod starts by itself. To continue without the missing data, run `{command}`",
        path.display()
    )]
    Lost {
        /// PersistentVolume.
        volume: String,
        /// Expected path.
        path: PathBuf,
        /// State of the path.
        loss: Loss,
        /// Command that accepts the loss.
        command: String,
    },
    /// The record of a PersistentVolume's use cannot be read or written.
    #[error(
        "MountVolume.SetUp failed for volume \"{volume}\" : it is new, missing or replaced, which needs the API: {cause}"
    )]
    Record {
        /// PersistentVolume.
        volume: String,
        /// Cause.
        #[source]
        cause: ClusterError,
    },
    /// The image of a volume cannot be pulled.
    #[error("{message}")]
    Image {
        /// The image, as the pod names it.
        reference: String,
        /// `waiting.reason`.
        reason: String,
        /// Message for the user.
        message: String,
    },
    /// The volume's source is unknown.
    #[error(
        "Unable to attach or mount volumes: unmounted volumes=[{volume}], unattached volumes=[], failed to process \
         volumes=[{volume}]: {why}"
    )]
    Unprocessed {
        /// Volume of the pod.
        volume: String,
        /// Description of the error.
        why: String,
    },
}

impl VolumeError {
    /// `waiting.reason` of containers that wait for the volume.
    pub fn reason(&self) -> &str {
        if let Self::Image { reason, .. } = self { reason } else { "ContainerCreating" }
    }

    /// Creates [`VolumeError::Refused`].
    pub fn refused(volume: &str, why: impl Into<String>) -> Self {
        Self::Refused { volume: volume.to_owned(), why: why.into() }
    }

    /// Creates [`VolumeError::Unprocessed`].
    pub fn unprocessed(volume: &str, why: String) -> Self {
        Self::Unprocessed { volume: volume.to_owned(), why }
    }

    /// Creates [`VolumeError::Node`].
    pub fn node(volume: &str, attempt: impl Into<String>, cause: impl Into<io::Error>) -> Self {
        Self::Node { volume: volume.to_owned(), attempt: attempt.into(), cause: cause.into() }
    }
}

/// A volume to be created, with all fetched contents.
#[derive(Clone, Debug, PartialEq)]
pub struct VolumeSetup {
    /// Volume name.
    pub name: String,
    /// Source of the volume.
    pub source: VolumeSource,
    /// Its files, for sources with files from the API.
    pub payload: Payload,
}

/// The volumes of one pod.
#[derive(Clone, Debug)]
pub struct Volumes {
    /// Directory of the pod.
    dir: PathBuf,
    /// Group that may read and write them: `fsGroup`.
    group: Option<FsGroup>,
    /// User of all containers, who owns the tokens.
    user: Option<u32>,
}

impl Volumes {
    /// The volumes of the pod with this directory.
    pub fn new(dir: PathBuf, group: Option<FsGroup>) -> Self {
        Self { dir, group, user: None }
    }

    /// The same volumes, for containers that all run as this user.
    pub(crate) fn with_user(self, user: Option<u32>) -> Self {
        Self { user, ..self }
    }

    /// Path of a volume.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.join("volumes").join(name)
    }

    /// Path of the file that exists while a volume is being created. No volume's name contains a dot.
    fn incomplete_marker(&self, name: &str) -> PathBuf {
        self.path(&format!("{name}.incomplete"))
    }

    /// Directory for the pod's own mount of a PersistentVolume.
    pub fn mount_dir(&self, name: &str) -> PathBuf {
        self.path(&format!("{name}.mount"))
    }

    /// Whether anything has been set up for the pod's volumes, and not removed yet.
    pub fn exist(&self) -> bool {
        self.dir.join("volumes").exists()
    }

    /// Whether a PersistentVolume has been prepared for the pod.
    pub fn is_prepared(&self, name: &str) -> bool {
        self.path(name).exists()
    }

    /// Prepares storage that has taken the place of a PersistentVolume's storage during the pod's life.
    pub fn prepare_replacement(&self, volume: &LocalPersistentVolume) -> Result<(), VolumeError> {
        volume.prepare(self.group.filter(|_| !volume.read_only))
    }

    /// Whether a volume is complete and contains anything. Mounts are gone after a reboot.
    pub fn has_files(&self, name: &str) -> bool {
        !self.incomplete_marker(name).exists()
            && fs::read_dir(self.path(name)).is_ok_and(|mut entries| entries.next().is_some())
    }

    /// Creates all volumes, or refreshes them. `stamp` is unique for this call.
    ///
    /// # Errors
    /// For the first volume that fails.
    pub fn prepare(&self, setups: &[VolumeSetup], stamp: &str) -> Result<(), VolumeError> {
        setups.iter().try_for_each(|setup| self.prepare_volume(setup, stamp))
    }

    fn prepare_volume(&self, setup: &VolumeSetup, stamp: &str) -> Result<(), VolumeError> {
        let path = self.path(&setup.name);
        let failed = |cause| VolumeError::node(&setup.name, format!("make {}", path.display()), cause);
        match &setup.source {
            VolumeSource::HostPath { path, kind } => host_path::check(&setup.name, path, *kind),
            VolumeSource::Persistent(volume) => self.prepare_persistent(&setup.name, volume),
            // The directory only marks the volume as prepared.
            VolumeSource::External(_) => fs::create_dir_all(&path).map_err(failed),
            VolumeSource::Image(None) => Ok(()),
            VolumeSource::Image(Some(files)) => {
                let mount = || mounts::unmount_and_remove(&path).and_then(|()| image::mount_image(&path, files));
                self.create_marked(&setup.name, mount).map_err(failed)
            }
            VolumeSource::EmptyDir { medium, limit, mode } => {
                self.prepare_empty_dir(&setup.name, *medium, *limit, *mode).map_err(failed)
            }
            VolumeSource::Files { secret, parts, .. } => {
                fs::create_dir_all(&path).map_err(failed)?;
                if *secret {
                    mounts::tmpfs(&path, None).map_err(failed)?;
                }
                let write = |cause| VolumeError::node(&setup.name, format!("write files to {}", path.display()), cause);
                self.write_files(&path, parts, &setup.payload, stamp).map_err(write)
            }
        }
    }

    /// Creates a volume in several steps. Its marker remains if they fail or the agent dies, so that they are repeated.
    fn create_marked(&self, name: &str, create: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let marker = self.incomplete_marker(name);
        fs::create_dir_all(self.dir.join("volumes"))?;
        File::create(&marker)?;
        create()?;
        fs::remove_file(marker)
    }

    /// Creates an `emptyDir`, or mounts it again after a reboot. Permissions that a container has changed are kept.
    fn prepare_empty_dir(&self, name: &str, medium: Medium, limit: Option<u64>, mode: u32) -> io::Result<()> {
        let path = self.path(name);
        let is_new = !path.exists() || self.incomplete_marker(name).exists();
        if !is_new && (medium == Medium::Disk || mounts::is_mount(&path)?) {
            return Ok(());
        }

        self.create_marked(name, || {
            fs::create_dir_all(&path)?;
            let mounted = match medium {
                Medium::Disk => false,
                Medium::Memory => mounts::tmpfs(&path, limit)?,
                Medium::HugePages(size) => mounts::huge_pages(&path, size, limit)?,
            };
            if is_new || mounted { self.set_permissions(&path, mode) } else { Ok(()) }
        })
    }

    fn write_files(&self, dir: &Path, parts: &[Projection], payload: &Payload, stamp: &str) -> io::Result<()> {
        let group = self.group.map(|group| group.id);
        let is_private = (self.user.is_some() || group.is_some()) && token_files::paths(parts).next().is_some();
        let _lock = is_private.then(|| self.lock_tokens()).transpose()?;
        let payload = if is_private {
            Cow::Owned(token_files::restrict(dir, parts, payload, self.user))
        } else {
            Cow::Borrowed(payload)
        };
        writer::write(dir, &payload, group, stamp)
    }

    /// Lets a Wasm container read the tokens in the volumes that it mounts. With `fsGroup`, it reads them as a member.
    ///
    /// # Errors
    /// If the mode of a token cannot be changed.
    pub fn share_tokens(&self, setups: &[VolumeSetup], requests: &[MountRequest]) -> Result<(), VolumeError> {
        if self.user.is_none() || self.group.is_some() {
            return Ok(());
        }
        for setup in setups.iter().filter(|setup| requests.iter().any(|request| request.volume == setup.name)) {
            let VolumeSource::Files { parts, mode, .. } = &setup.source else { continue };
            let shared = self.lock_tokens().and_then(|_lock| token_files::share(&self.path(&setup.name), parts, *mode));
            shared.map_err(|cause| VolumeError::node(&setup.name, "change the mode of its token", cause))?;
        }
        Ok(())
    }

    /// Keeps a refresh of the tokens from undoing a change of their mode. No container sees the locked directory.
    fn lock_tokens(&self) -> io::Result<Flock<File>> {
        Flock::lock(File::open(self.dir.join("volumes"))?, FlockArg::LockExclusive).map_err(|(_, errno)| errno.into())
    }

    /// Lets everybody write to an `emptyDir`. With `fsGroup`, new files in it belong to that group.
    fn set_permissions(&self, path: &Path, mode: u32) -> io::Result<()> {
        let mode = match self.group {
            Some(group) => {
                chown(path, None, Some(group.id)).map_err(runtime_contract::id_map::explain(0, group.id))?;
                mode | 0o2770
            }
            None => mode,
        };
        fs::set_permissions(path, Permissions::from_mode(mode))
    }

    /// The runtime's mounts for a container's mount requests.
    ///
    /// # Errors
    /// If a volume does not exist, or a path below it leaves it or cannot be created.
    pub fn mounts(
        &self,
        setups: &[VolumeSetup],
        container: &str,
        requests: &[MountRequest],
    ) -> Result<Vec<Mount>, VolumeError> {
        let mounts = requests.iter().enumerate().map(|(index, request)| self.mount(setups, container, index, request));
        let mounts = mounts.collect::<Result<Vec<_>, _>>()?;
        mount_points::create_nested(setups, requests, &mounts)?;
        Ok(mounts)
    }

    /// Returns the path of a volume on the node.
    pub fn root(&self, setup: &VolumeSetup) -> PathBuf {
        match &setup.source {
            VolumeSource::HostPath { path, .. }
            | VolumeSource::Persistent(LocalPersistentVolume { path, .. })
            | VolumeSource::External(ExternalVolume { path, .. }) => path.clone(),
            VolumeSource::EmptyDir { .. } | VolumeSource::Files { .. } | VolumeSource::Image(_) => {
                self.path(&setup.name)
            }
        }
    }

    fn mount(
        &self,
        setups: &[VolumeSetup],
        container: &str,
        index: usize,
        request: &MountRequest,
    ) -> Result<Mount, VolumeError> {
        let setup = setups.iter().find(|setup| setup.name == request.volume);
        let setup = setup.ok_or_else(|| VolumeError::refused(&request.volume, "the pod has no volume of this name"))?;
        if matches!(&setup.source, VolumeSource::External(volume) if volume.is_block) {
            return Err(VolumeError::refused(&setup.name, "it has volumeMode Block, but is specified in volumeMounts"));
        }
        let root = self.root(setup);
        let host = if request.sub_path.is_empty() {
            root
        } else {
            let target = self.dir.join("subpaths").join(container).join(index.to_string());
            let is_image = matches!(setup.source, VolumeSource::Image(_));
            let missing = if is_image { IfMissing::Fail } else { IfMissing::Create };
            sub_path::bind_sub_path(&root, request, &target, missing).map_err(|cause| {
                if is_image && cause.kind() == io::ErrorKind::NotFound {
                    return VolumeError::NotInImage { volume: setup.name.clone(), sub_path: request.sub_path.clone() };
                }
                VolumeError::node(
                    &request.volume,
                    format!("open subPath {} below {}", request.sub_path, root.display()),
                    cause,
                )
            })?
        };
        let read_only = match &setup.source {
            VolumeSource::Files { .. } | VolumeSource::Image(_) => true,
            VolumeSource::Persistent(volume) => request.read_only || volume.read_only || volume.backing.is_read_only(),
            VolumeSource::External(volume) => request.read_only || volume.read_only,
            VolumeSource::HostPath { .. } | VolumeSource::EmptyDir { .. } => request.read_only,
        };
        Ok(Mount {
            recursive: request.recursive,
            propagation: request.propagation,
            ..Mount::new(host, &request.path, read_only)
        })
    }

    /// Removes the mounts of sub-paths, which keep their volumes busy.
    pub fn remove_sub_paths(&self) -> io::Result<()> {
        mounts::unmount_and_remove(&self.dir.join("subpaths"))
    }

    /// Removes all volumes and their mounts. Missing ones count as removed.
    ///
    /// # Errors
    /// If a mount cannot be unmounted: nothing is deleted then, because it could be a directory of the node.
    pub fn remove(&self) -> io::Result<()> {
        ["subpaths", "volumes"].into_iter().try_for_each(|part| mounts::unmount_and_remove(&self.dir.join(part)))
    }

    /// The pod's directory.
    pub fn pod_dir(&self) -> &Path {
        &self.dir
    }

    /// Removes the pod's directory.
    ///
    /// # Errors
    /// The same as for [`Volumes::remove`].
    pub fn remove_pod(&self) -> io::Result<()> {
        mounts::unmount_and_remove(&self.dir)
    }
}
