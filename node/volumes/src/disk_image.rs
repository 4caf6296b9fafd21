//! The ext4 image in the directory of a provisioned volume whose size is enforced.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use nix::fcntl::{FallocateFlags, Flock, FlockArg, fallocate};

use super::mount_options::MountOptions;
use super::programs::{command, run};
use super::{mounts, provisioned};

const FILE: &str = "volume.ext4";
/// The directory in the image that containers see. Databases refuse a directory that contains `lost+found`.
pub(super) const DATA: &str = "data";
/// Smallest size in bytes. Below it, ext4 has no room for its journal.
const SIZE_MIN: i64 = 8 << 20;
const PACKAGE: &str = "e2fsprogs";

/// The image of one volume, locked against other pods.
pub(super) struct DiskImage {
    file: PathBuf,
    _lock: Flock<File>,
}

impl DiskImage {
    pub(super) fn lock(directory: &Path) -> io::Result<Self> {
        let lock = Flock::lock(File::open(directory)?, FlockArg::LockExclusive).map_err(|(_, errno)| errno)?;
        Ok(Self { file: directory.join(FILE), _lock: lock })
    }

    /// Creates an empty image, unless there is one.
    pub(super) fn create(&self, size: i64) -> io::Result<()> {
        if self.file.exists() {
            return Ok(());
        }

        let (partial, content) = (self.file.with_extension("partial"), self.file.with_extension("content"));
        let file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&partial)?;
        reserve(&file, size.max(SIZE_MIN))?;
        provisioned::create_directory(&content.join(DATA))?;

        // Discarding blocks would give the reserved space back.
        let options = ["-q", "-F", "-m", "0", "-E", "nodiscard,lazy_itable_init=0,lazy_journal_init=0", "-d"];
        run(command("mkfs.ext4", PACKAGE)?.args(options).arg(&content).arg(&partial))?;
        reserve(&file, size.max(SIZE_MIN))?;
        file_io::file_tree::remove_tree(content)?;
        file_io::rename_durably(&file, &partial, &self.file)
    }

    /// Grows the image and its file system. Returns false if it is in use.
    pub(super) fn grow(&self, size: i64) -> io::Result<bool> {
        if !run(command("losetup", "util-linux")?.arg("--associated").arg(&self.file))?.is_empty() {
            return Ok(false);
        }

        reserve(&OpenOptions::new().write(true).open(&self.file)?, size)?;
        // `resize2fs` insists on this check, which exits with 1 if it has corrected something, and reports other failures.
        command("e2fsck", PACKAGE)?.args(["-f", "-p"]).arg(&self.file).output()?;
        run(command("resize2fs", PACKAGE)?.arg(&self.file))?;
        Ok(true)
    }

    /// Mounts the image at `target`, unless it is mounted there. `mount` reuses the loop device of other pods.
    pub(super) fn mount(&self, options: &MountOptions, target: &Path) -> io::Result<()> {
        fs::create_dir_all(target)?;
        if mounts::is_mount(target)? {
            return Ok(());
        }
        if !self.file.exists() {
            let advice = format!("{FILE} is missing: restore it, or remove the directory and accept the volume's loss");
            return Err(io::Error::new(io::ErrorKind::NotFound, advice));
        }

        let options = ["-t", "ext4", "-o", &options.to_text(), "--source"];
        run(command("mount", "util-linux")?.args(options).arg(&self.file).arg("--target").arg(target)).map(drop)
    }
}

/// Allocates all blocks now: a file system whose device runs out of space is damaged.
fn reserve(file: &File, size: i64) -> io::Result<()> {
    let length = file.metadata()?.len();
    let disk = nix::sys::statvfs::fstatvfs(file)?;
    let free = disk.blocks_available().saturating_mul(disk.fragment_size());
    if size.unsigned_abs().saturating_sub(length) > free {
        return Err(io::Error::new(
            io::ErrorKind::StorageFull,
            format!("reserve {size} bytes: the disk has {free} free"),
        ));
    }

    fallocate(file, FallocateFlags::empty(), 0, size).map_err(|errno| {
        // A failed call keeps the blocks that it has allocated, which would leave the node's disk full.
        file.set_len(length).unwrap_or_default();
        io::Error::new(io::Error::from(errno).kind(), format!("reserve {size} bytes: {}", errno.desc()))
    })
}
