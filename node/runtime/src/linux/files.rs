//! Access to the files of a container from the node, whether it runs or not.
//!
//! The container may change its files meanwhile. Every path is therefore resolved by the kernel inside its root, and
//! used by descriptor.

mod archive;
mod changes;

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, BufRead, Write};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};

use nix::fcntl::{AtFlags, OFlag, open, readlinkat};
use nix::mount::{MntFlags, umount2};
use nix::sys::stat::{FileStat, Mode, fstatat};
use registry_client::unpack::{ExtractOptions, extract};
use runtime_contract::{Mount, Security};

use super::container_root::ContainerRoot;
use super::device_access::DeviceBarrier;
use super::mounts::DetachedVolume;
use super::{Rootfs, identity, overlay, rootfs, sys};
use archive::ArchiveWriter;
pub use changes::{Change, ChangeKind};

/// The file system of a container. It stays mounted as long as this value lives.
#[derive(Debug)]
pub struct ContainerFiles {
    root: ContainerRoot,
}

/// Status of a file in a container.
#[derive(Clone, Debug)]
pub struct FileStatus {
    /// Result of lstat(2).
    pub stat: FileStat,
    /// Absolute path that a symbolic link leads to.
    pub link_target: Option<PathBuf>,
}

impl ContainerFiles {
    /// Opens the root of a running container, with everything that is mounted there.
    ///
    /// # Errors
    /// The process has ended.
    pub fn of_process(pid: u32) -> io::Result<Self> {
        let flags = OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC;
        Ok(Self { root: ContainerRoot::new(open(format!("/proc/{pid}/root").as_str(), flags, Mode::empty())?) })
    }

    /// Mounts the file system of a container that does not run, with its volumes, outer ones first. The container must
    /// not start meanwhile.
    ///
    /// # Errors
    /// A mount fails.
    pub fn mount(rootfs: &Rootfs, mounts: &[Mount], read_only: bool) -> io::Result<Self> {
        Self::mounted_by(&rootfs.merged, || {
            let root = ContainerRoot::new(
                overlay::mount_overlay(rootfs, None, DeviceBarrier::Mounts).map_err(io::Error::other)?,
            );
            for mount in mounts {
                let attached =
                    DetachedVolume::detach(mount, None, DeviceBarrier::Mounts).and_then(|volume| volume.attach(&root));
                attached.map_err(io::Error::other)?;
            }
            if read_only {
                sys::mount_setattr(root.fd().as_fd(), libc::MOUNT_ATTR_RDONLY, false)?;
            }
            root.fd().try_clone()
        })
    }

    /// Mounts layers read-only on an empty directory; the first is the topmost. That may be the writable layer of a
    /// running container.
    ///
    /// # Errors
    /// The mount fails.
    pub fn of_layers(layers: &[PathBuf], mount_point: &Path) -> io::Result<Self> {
        Self::mounted_by(mount_point, || Ok(overlay::mount_read_only(layers, mount_point)?))
    }

    fn mounted_by(mount_point: &Path, mount: impl FnOnce() -> io::Result<OwnedFd> + Send) -> io::Result<Self> {
        rootfs::with_private_mounts(|| {
            let detached = sys::open_tree_clone(mount()?.as_fd(), c"")?;
            // The namespace ends some time after its thread. Without this, the layer could still be in use when the
            // container starts.
            umount2(mount_point, MntFlags::MNT_DETACH)?;
            Ok(Self { root: ContainerRoot::new(detached) })
        })
    }

    /// Returns a path of the root that is valid as long as this value. Links below it are not confined to the root, so
    /// this is only for files that cannot change and whose links the caller resolves.
    pub fn root_path(&self) -> PathBuf {
        archive::descriptor_path(self.root.fd()).join(".")
    }

    /// Returns the status of a file. A final link is followed only if the path ends in `/` or `/.`.
    ///
    /// # Errors
    /// The file does not exist.
    pub fn status(&self, path: &Path) -> io::Result<FileStatus> {
        let (directory, name) = self.locate(path)?;
        let stat = fstatat(&directory, name.as_os_str(), AtFlags::AT_SYMLINK_NOFOLLOW)?;
        let link = readlinkat(&directory, name.as_os_str()).ok();
        let link_target = link.map(|link| Path::new("/").join(path.parent().unwrap_or(path)).join(link));
        Ok(FileStatus { stat, link_target: link_target.map(|target| self.resolve(&target).unwrap_or(target)) })
    }

    /// Returns a path without links.
    fn resolve(&self, path: &Path) -> Option<PathBuf> {
        let name = |fd: &OwnedFd| std::fs::read_link(format!("/proc/self/fd/{}", fd.as_raw_fd())).ok();
        let resolved = name(&self.root.open(path, OFlag::O_PATH).ok()?)?;
        Some(Path::new("/").join(resolved.strip_prefix(name(self.root.fd())?).ok()?))
    }

    /// Returns the directory of a file and its name there, which is `.` if the path can only mean a directory.
    fn locate(&self, path: &Path) -> io::Result<(OwnedFd, OsString)> {
        let bytes = path.as_os_str().as_encoded_bytes();
        let name = path.file_name().filter(|_| !bytes.ends_with(b"/") && !bytes.ends_with(b"/."));
        let (directory, name) = name.zip(path.parent()).map_or((path, ".".as_ref()), |(name, parent)| (parent, name));
        Ok((self.root.open(&Path::new("/").join(directory), OFlag::O_PATH | OFlag::O_DIRECTORY)?, name.to_owned()))
    }

    /// Writes a file, or a directory with everything below it, as a tar archive in which it is called `name`.
    ///
    /// # Errors
    /// A file cannot be read, or `out` cannot be written.
    pub fn write_archive(&self, path: &Path, name: &Path, out: &mut dyn Write) -> io::Result<()> {
        let (directory, file) = self.locate(path)?;
        let mut archive = ArchiveWriter::new(out);
        archive.append_tree(&directory, &file, name)?;
        archive.finish()
    }

    /// Extracts a tar archive into an existing directory.
    ///
    /// # Errors
    /// The directory does not exist, or an entry is invalid or cannot be written.
    pub fn extract(&self, directory: &Path, archive: impl BufRead, options: ExtractOptions) -> io::Result<()> {
        let directory = Path::new("/").join(directory);
        self.root.open(&directory, OFlag::O_PATH | OFlag::O_DIRECTORY)?;
        let root = self.root.open(Path::new("/"), OFlag::O_RDONLY | OFlag::O_DIRECTORY)?;
        extract(File::from(root), &directory, archive, options)
    }

    /// Returns the ids of `user[:group]` in the container's user database.
    ///
    /// # Errors
    /// The user or group does not exist.
    pub fn owner(&self, user: &str) -> io::Result<(u32, u32)> {
        let identity = identity::resolve(&self.root, &Security::default(), Some(user)).map_err(io::Error::other)?;
        Ok((identity.uid, identity.gid))
    }
}
