//! A guest's files, by its own paths.
//!
//! Everything is opened beneath the guest's directories, so that no symbolic link leads out of them.

mod read;

use std::ffi::{CStr, OsString};
use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Component, Path, PathBuf};

use nix::dir::Dir;
use nix::errno::Errno;
use nix::fcntl::{AtFlags, OFlag, OpenHow, ResolveFlag, open, openat2, readlinkat};
use nix::sys::stat::{FileStat, Mode, SFlag, fstat, fstatat};
use wasm_types::Preopen;

pub(crate) use read::{list_container_directory, read_container_file};

/// Most attempts of `openat2`, which fails with `EAGAIN` if part of the path is renamed.
const RETRIES: u32 = 128;

/// All directories of a guest.
#[derive(Debug)]
pub struct GuestFiles<'a>(pub &'a [Preopen]);

/// Result of resolving a guest's path.
#[derive(Debug)]
pub enum ResolvedPath {
    /// File or directory in one of the guest's directories.
    InPreopen(GuestPath),
    /// Parent of the guest's directories that has no content of its own; the names below it.
    AbovePreopens(Vec<String>),
}

/// File or directory in one of the guest's directories.
#[derive(Debug)]
pub struct GuestPath {
    root: OwnedFd,
    path: PathBuf,
    /// Whether writing is denied.
    pub read_only: bool,
}

impl GuestFiles<'_> {
    /// Resolves a path, relative to the root.
    pub fn resolve(&self, path: &str) -> io::Result<ResolvedPath> {
        let target = absolute(path);
        let containing = self.0.iter().filter_map(|preopen| {
            let guest = absolute(&preopen.guest);
            Some((guest.components().count(), preopen, target.strip_prefix(&guest).ok()?.to_owned()))
        });
        if let Some((_, preopen, path)) = containing.max_by_key(|(depth, ..)| *depth) {
            let flags = OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC;
            let root = open(&preopen.host, flags, Mode::empty())?;
            return Ok(ResolvedPath::InPreopen(GuestPath { root, path, read_only: preopen.read_only }));
        }
        let children = self.0.iter().filter_map(|preopen| {
            let rest = absolute(&preopen.guest).strip_prefix(&target).ok()?.to_owned();
            Some(rest.components().next()?.as_os_str().to_string_lossy().into_owned())
        });
        let mut children: Vec<String> = children.collect();
        children.sort_unstable();
        children.dedup();
        if children.is_empty() { Err(Errno::ENOENT.into()) } else { Ok(ResolvedPath::AbovePreopens(children)) }
    }
}

/// Returns the absolute path without `.` and `..`.
pub fn absolute(path: &str) -> PathBuf {
    let mut absolute = PathBuf::from("/");
    for part in Path::new(path).components() {
        match part {
            Component::Normal(name) => absolute.push(name),
            Component::ParentDir => drop(absolute.pop()),
            Component::CurDir | Component::RootDir | Component::Prefix(_) => {}
        }
    }
    absolute
}

impl GuestPath {
    /// Returns a path below this one.
    pub fn join(&self, name: impl AsRef<Path>) -> io::Result<Self> {
        Ok(Self { root: self.root.try_clone()?, path: self.path.join(name), read_only: self.read_only })
    }

    /// Opens the file. `mode` is for a new one.
    pub fn open(&self, flags: OFlag, mode: Mode) -> io::Result<OwnedFd> {
        let path = if self.path.as_os_str().is_empty() { Path::new(".") } else { &self.path };
        let resolve = ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_MAGICLINKS;
        let how = OpenHow::new().flags(flags | OFlag::O_CLOEXEC).mode(mode).resolve(resolve);
        let mut result = Err(Errno::EAGAIN);
        for _ in 0..RETRIES {
            result = openat2(&self.root, path, how);
            if !matches!(result, Err(Errno::EAGAIN)) {
                break;
            }
        }
        Ok(result?)
    }

    /// Returns the parent directory and the name in it; `None` for a directory that was granted itself.
    pub(crate) fn parent_and_name(&self) -> io::Result<Option<(OwnedFd, OsString)>> {
        let (Some(parent), Some(name)) = (self.path.parent(), self.path.file_name()) else { return Ok(None) };
        let parent_path = Self { root: self.root.try_clone()?, path: parent.to_owned(), read_only: self.read_only };
        Ok(Some((parent_path.open(OFlag::O_PATH | OFlag::O_DIRECTORY, Mode::empty())?, name.to_owned())))
    }

    /// Returns the file's status; that of a symbolic link's target if `follow`.
    pub fn stat(&self, follow: bool) -> io::Result<FileStat> {
        match self.parent_and_name()? {
            Some((parent, name)) if !follow => Ok(fstatat(parent, name.as_os_str(), AtFlags::AT_SYMLINK_NOFOLLOW)?),
            _ => Ok(fstat(self.open(OFlag::O_PATH, Mode::empty())?)?),
        }
    }

    /// Returns the target of a symbolic link.
    pub fn read_link(&self) -> io::Result<PathBuf> {
        let (parent, name) = self.parent_and_name()?.ok_or(Errno::EINVAL)?;
        Ok(readlinkat(parent, name.as_os_str())?.into())
    }

    /// Opens a regular file for reading. Opening a pipe or device could block or have side effects.
    pub fn open_file(&self) -> io::Result<File> {
        let file = self.open(OFlag::O_RDONLY | OFlag::O_NONBLOCK | OFlag::O_NOCTTY, Mode::empty())?;
        match file_type(&fstat(&file)?) {
            SFlag::S_IFREG => Ok(file.into()),
            SFlag::S_IFDIR => Err(Errno::EISDIR.into()),
            _ => Err(io::Error::other("not a regular file")),
        }
    }

    /// Returns the names in a directory, sorted.
    pub fn read_dir(&self) -> io::Result<Vec<OsString>> {
        let mut directory = Dir::from_fd(self.open(OFlag::O_RDONLY | OFlag::O_DIRECTORY, Mode::empty())?)?;
        let names = directory.iter().map(|entry| entry.map(|entry| os_string(entry.file_name())));
        let mut names = names.collect::<Result<Vec<_>, _>>()?;
        names.retain(|name| name != "." && name != "..");
        names.sort_unstable();
        Ok(names)
    }
}

fn os_string(name: &CStr) -> OsString {
    std::os::unix::ffi::OsStringExt::from_vec(name.to_bytes().to_vec())
}

/// Returns the file type.
pub fn file_type(stat: &FileStat) -> SFlag {
    SFlag::from_bits_truncate(stat.st_mode) & SFlag::S_IFMT
}
