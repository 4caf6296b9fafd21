//! Recursive deletion that follows no symbolic link and crosses no mount point, not even that of a bind mount.
//!
//! The product uses this instead of the standard library's function, which empties every disk that it finds mounted.

mod walk;

use std::io;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{OFlag, open};
use nix::sys::stat::Mode;
use nix::unistd::{UnlinkatFlags, unlinkat};

pub use walk::{Entry, EntryKind, MountPoints, walk};

/// Paths in a directory; none if it does not exist.
///
/// # Errors
/// If it cannot be read.
pub fn entries(dir: &Path) -> io::Result<Vec<PathBuf>> {
    match std::fs::read_dir(dir) {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => Ok(Vec::new()),
        entries => entries?.map(|entry| Ok(entry?.path())).collect(),
    }
}

/// Removes a file, a link, or a directory with its contents. A missing path counts as removed.
///
/// # Errors
/// [`io::ErrorKind::ResourceBusy`] if something is mounted at or below the path; everything else is removed then.
/// Otherwise, the first failure.
pub fn remove_tree(path: impl AsRef<Path>) -> io::Result<()> {
    let path = path.as_ref();
    let (Some(parent_path), Some(name)) = (path.parent(), path.file_name()) else { return Err(Errno::EINVAL.into()) };
    let flags = OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC;
    let parent = match open(&Path::new(".").join(parent_path), flags, Mode::empty()) {
        Err(Errno::ENOENT) => return Ok(()),
        parent => parent?,
    };

    let mut removal = Removal::default();
    walk::walk_entry(parent.as_fd(), parent_path, name, MountPoints::Skip, &mut |entry| removal.remove(entry))?;
    removal.finish()
}

/// Removes the contents of a directory. The directory itself may be a mount point, or be reached through a link.
///
/// # Errors
/// As for [`remove_tree`], and if the directory is missing.
pub fn clear_directory(path: &Path) -> io::Result<()> {
    let mut removal = Removal::default();
    walk(path, MountPoints::Skip, &mut |entry| removal.remove(entry))?;
    removal.finish()
}

/// A deletion in progress.
#[derive(Default)]
struct Removal {
    /// The first mount point that was skipped.
    mount_point: Option<PathBuf>,
}

impl Removal {
    fn remove(&mut self, entry: &Entry<'_>) -> io::Result<()> {
        let removed = match entry.kind {
            EntryKind::File => unlinkat(entry.parent, entry.name, UnlinkatFlags::NoRemoveDir),
            EntryKind::Directory => unlinkat(entry.parent, entry.name, UnlinkatFlags::RemoveDir),
            EntryKind::MountPoint => Err(Errno::EBUSY),
            EntryKind::Unreadable(errno) => Err(errno),
        };

        match removed {
            Ok(()) | Err(Errno::ENOENT) => {}
            Err(Errno::ENOTEMPTY) if self.mount_point.is_some() => {}
            Err(Errno::EBUSY) => {
                self.mount_point.get_or_insert_with(|| entry.path());
            }
            Err(errno) => return Err(errno.into()),
        }
        Ok(())
    }

    fn finish(self) -> io::Result<()> {
        let Some(path) = self.mount_point else { return Ok(()) };
        let message = format!("{} is a mount point, so its files were kept: unmount it first", path.display());
        Err(io::Error::new(io::ErrorKind::ResourceBusy, message))
    }
}

/// A temporary directory that other programs write to. Dropping it calls [`remove_tree`].
#[derive(Debug)]
pub struct SharedTempDir(PathBuf);

impl SharedTempDir {
    /// Returns the path of the directory.
    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl From<tempfile::TempDir> for SharedTempDir {
    fn from(directory: tempfile::TempDir) -> Self {
        Self(directory.keep())
    }
}

impl Drop for SharedTempDir {
    fn drop(&mut self) {
        if let Err(error) = remove_tree(&self.0) {
            tracing::warn!(path = %self.0.display(), %error, "cannot remove a temporary directory");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::os::fd::OwnedFd;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn links_are_removed_and_their_targets_stay() {
        let dir = tempfile::tempdir().unwrap();
        let at = |path: &str| dir.path().join(path);
        fs::create_dir_all(at("outside/kept")).unwrap();
        fs::create_dir_all(at("tree/inner")).unwrap();
        symlink(at("outside"), at("tree/inner/link")).unwrap();
        symlink(at("outside"), at("link")).unwrap();

        for path in ["tree", "link/", "missing", "missing/below"] {
            remove_tree(at(path)).unwrap();
        }
        assert!(remove_tree(at("outside/kept/..")).is_err());
        assert!(at("outside/kept").exists());
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_tree_that_is_deeper_than_any_path_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let mut current = OwnedFd::from(File::open(dir.path()).unwrap());
        for _ in 0..3000 {
            nix::sys::stat::mkdirat(&current, "deep", Mode::S_IRWXU).unwrap();
            current = nix::fcntl::openat(&current, "deep", OFlag::O_CLOEXEC, Mode::empty()).unwrap();
        }
        drop(current);

        clear_directory(dir.path()).unwrap();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    #[test]
    fn a_walk_does_not_follow_a_moved_directory_out_of_its_tree() {
        let dir = tempfile::tempdir().unwrap();
        let deep = dir.path().join("d/".repeat(100));
        fs::create_dir_all(&deep).unwrap();
        fs::write(deep.join("file"), "").unwrap();

        let walked = walk(&dir.path().join("d"), MountPoints::Skip, &mut |entry| {
            assert_eq!(entry.name, "file");
            fs::rename(&deep, dir.path().join("moved"))
        });
        assert!(walked.unwrap_err().to_string().contains("was moved"));
    }
}
