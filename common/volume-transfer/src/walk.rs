//! Lists and opens the files of a directory that containers change at the same time.
//!
//! The node reads as root, so no step follows a symbolic link or opens anything but a directory or a regular file.

use std::collections::HashMap;
use std::ffi::{CString, OsStr};
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::fs::{self, AtFlags, Dir, FileType, Mode, OFlags, ResolveFlags, Statx, StatxFlags, StatxTimestamp};
use rustix::io::Errno;

use crate::error::failed;
use crate::{Entry, Kind, Result, Time, TransferError};

/// Maximum number of files in a volume. Each takes about 200 bytes of memory per listing.
pub(crate) const ENTRIES_MAX: usize = 5_000_000;
/// Maximum number of nested directories. Each holds a file descriptor.
const DEPTH_MAX: usize = 256;
/// Maximum length of a path, from `PATH_MAX`.
const PATH_MAX: usize = 4095;
/// Maximum size of an extended attribute, and of the list of their names (`XATTR_SIZE_MAX`).
const ATTRIBUTE_MAX: usize = 64 << 10;
/// The label that a machine's policy assigns, and that would be wrong on another one.
const SELINUX_LABEL: &str = "security.selinux";

/// Flags that open a directory, but no link to one.
pub(crate) const DIRECTORY: OFlags =
    OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

/// Entries of an earlier listing, by their paths.
pub(crate) type KnownFiles<'a> = HashMap<&'a [u8], &'a Entry>;

/// Lists a directory with everything below it. Files that disappear meanwhile are left out.
///
/// The extended attributes of a file that is still as in `known` are taken from there, which halves the time.
pub(crate) fn list(root: BorrowedFd<'_>, known: &KnownFiles<'_>, is_cancelled: &AtomicBool) -> Result<Vec<Entry>> {
    let mut walk = Walk { entries: Vec::new(), buffer: vec![0; ATTRIBUTE_MAX], known, is_cancelled };
    walk.visit(root, OsStr::new("."), Path::new(""), 0)?;

    // A volume that is being deleted must not pass for an empty one.
    if walk.entries.is_empty() || describe(root).map_err(failed("inspect", Path::new("")))?.links == 0 {
        return Err(failed("read", Path::new(""))(Errno::NOENT));
    }
    Ok(walk.entries)
}

struct Walk<'a> {
    entries: Vec<Entry>,
    buffer: Vec<u8>,
    known: &'a KnownFiles<'a>,
    is_cancelled: &'a AtomicBool,
}

impl Walk<'_> {
    fn visit(&mut self, parent: BorrowedFd<'_>, name: &OsStr, path: &Path, depth: usize) -> Result<()> {
        self.check_limits(path, depth)?;
        let (mut entry, directory) = match self.inspect(parent, name, path) {
            Ok(Some(found)) => found,
            Ok(None) => return Ok(()),
            Err(errno) if was_replaced(errno) => return Ok(()),
            Err(errno) => return Err(failed("inspect", path)(errno)),
        };
        entry.path = path.as_os_str().as_bytes().to_vec();
        self.entries.push(entry);

        let Some(directory) = directory else { return Ok(()) };
        for name in sorted_names(&directory).map_err(failed("list", path))? {
            let name = OsStr::from_bytes(name.as_bytes());
            self.visit(directory.as_fd(), name, &path.join(name), depth + 1)?;
        }
        Ok(())
    }

    fn check_limits(&self, path: &Path, depth: usize) -> Result<()> {
        let limits = [
            (self.entries.len() + 1, ENTRIES_MAX, "files"),
            (depth, DEPTH_MAX, "nested directories"),
            (path.as_os_str().len(), PATH_MAX, "bytes in a path"),
        ];
        match limits.into_iter().find(|(value, limit, _)| value > limit) {
            Some((_, limit, what)) => Err(TransferError::TooLarge { limit, what }),
            None if self.is_cancelled.load(Ordering::Relaxed) => Err(TransferError::Cancelled),
            None => Ok(()),
        }
    }

    /// Describes a file, and opens it if it is a directory. Returns `None` for a socket.
    fn inspect(
        &mut self,
        parent: BorrowedFd<'_>,
        name: &OsStr,
        path: &Path,
    ) -> rustix::io::Result<Option<(Entry, Option<OwnedFd>)>> {
        let status = fs::statx(parent, name, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::BASIC_STATS)?;
        let device = fs::makedev(status.stx_rdev_major, status.stx_rdev_minor);
        let kind = match FileType::from_raw_mode(status.stx_mode.into()) {
            FileType::Directory => Kind::Directory,
            FileType::RegularFile => Kind::File,
            FileType::Symlink => Kind::Symlink(fs::readlinkat(parent, name, Vec::new())?.into_bytes()),
            FileType::Fifo => Kind::Fifo,
            FileType::CharacterDevice => Kind::CharacterDevice(device),
            FileType::BlockDevice => Kind::BlockDevice(device),
            FileType::Socket | FileType::Unknown => return Ok(None),
        };

        let mut entry = entry_of(kind, &status);
        let known = self.known.get(path.as_os_str().as_bytes());
        entry.attributes = match known.filter(|known| entry.kind == Kind::File && known.is_same_version(&entry)) {
            Some(known) => known.attributes.clone(),
            None => self.attributes(&descriptor_path(parent).join(name))?,
        };
        let directory = (entry.kind == Kind::Directory).then(|| fs::openat(parent, name, DIRECTORY, Mode::empty()));
        Ok(Some((entry, directory.transpose()?)))
    }

    fn attributes(&mut self, path: &Path) -> rustix::io::Result<Vec<(String, Vec<u8>)>> {
        let length = match fs::llistxattr(path, &mut self.buffer[..]) {
            Err(Errno::OPNOTSUPP) => 0,
            length => length?,
        };
        let names = String::from_utf8(self.buffer[..length].to_vec()).map_err(|_| Errno::ILSEQ)?;

        let mut attributes = Vec::new();
        for name in names.split_terminator('\0').filter(|name| *name != SELINUX_LABEL) {
            match fs::lgetxattr(path, name, &mut self.buffer[..]) {
                Err(Errno::NODATA) => {}
                length => attributes.push((name.to_owned(), self.buffer[..length?].to_vec())),
            }
        }
        attributes.sort();
        Ok(attributes)
    }
}

/// Whether an error means that a file was removed, or replaced by one of another type.
fn was_replaced(errno: Errno) -> bool {
    matches!(errno, Errno::NOENT | Errno::NOTDIR | Errno::LOOP)
}

fn sorted_names(directory: &OwnedFd) -> rustix::io::Result<Vec<CString>> {
    let mut names = Vec::new();
    for entry in Dir::read_from(directory)?.take(ENTRIES_MAX + 2) {
        let name = entry?.file_name().to_owned();
        if !matches!(name.as_bytes(), b"." | b"..") {
            names.push(name);
        }
    }
    names.sort();
    Ok(names)
}

pub(crate) fn descriptor_path(descriptor: BorrowedFd<'_>) -> PathBuf {
    format!("/proc/self/fd/{}", descriptor.as_raw_fd()).into()
}

fn entry_of(kind: Kind, status: &Statx) -> Entry {
    let time = |time: StatxTimestamp| Time { seconds: time.tv_sec, nanoseconds: time.tv_nsec };
    Entry {
        size: if kind == Kind::File { status.stx_size } else { 0 },
        kind,
        mode: u32::from(status.stx_mode) & 0o7777,
        uid: status.stx_uid,
        gid: status.stx_gid,
        modified: time(status.stx_mtime),
        changed: time(status.stx_ctime),
        device: fs::makedev(status.stx_dev_major, status.stx_dev_minor),
        inode: status.stx_ino,
        links: status.stx_nlink.into(),
        ..Entry::default()
    }
}

/// Describes an open regular file or directory, without its path and attributes.
pub(crate) fn describe(descriptor: BorrowedFd<'_>) -> io::Result<Entry> {
    let status = fs::statx(descriptor, "", AtFlags::EMPTY_PATH, StatxFlags::BASIC_STATS)?;
    let is_file = FileType::from_raw_mode(status.stx_mode.into()) == FileType::RegularFile;
    Ok(entry_of(if is_file { Kind::File } else { Kind::Directory }, &status))
}

/// Opens the regular file at a path below `root`. Returns `None` if there is no such file any more.
pub(crate) fn open_file(root: BorrowedFd<'_>, path: &Path) -> io::Result<Option<File>> {
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
    let found = match fs::openat2(root, path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty(), resolve) {
        Err(errno) if was_replaced(errno) || errno == Errno::XDEV => return Ok(None),
        found => found?,
    };
    if describe(found.as_fd())?.kind != Kind::File {
        return Ok(None);
    }

    // Without `NONBLOCK`, the call would wait for a frozen process that holds a lease on the file.
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
    Ok(Some(fs::open(descriptor_path(found.as_fd()), flags, Mode::empty())?.into()))
}
