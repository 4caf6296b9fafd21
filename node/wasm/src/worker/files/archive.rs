//! `tar` for `kubectl cp`.

use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;
use std::path::{Component, Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::OFlag;
use nix::sys::stat::{FileStat, Mode, SFlag, mkdirat};
use nix::unistd::{UnlinkatFlags, symlinkat, unlinkat};
use tar::{Builder, EntryType, Header};
use wasm_host::files::{GuestPath, file_type};

/// Messages about files that were skipped, one line each.
pub(super) type ErrorMessages = Vec<String>;

/// Adds a file, or a directory tree, to an archive.
pub(super) fn pack(
    guest_path: GuestPath,
    name: PathBuf,
    archive: &mut Builder<impl Write>,
    errors: &mut ErrorMessages,
) -> io::Result<()> {
    let mut remaining = vec![(guest_path, name)];
    while let Some((guest_path, name)) = remaining.pop() {
        let stat = match guest_path.stat(false) {
            Ok(stat) => stat,
            // It was removed after its directory was read.
            Err(error) if error.kind() == io::ErrorKind::NotFound && !remaining.is_empty() => continue,
            Err(error) => return Err(error),
        };
        let mut header = header(&stat);
        match file_type(&stat) {
            SFlag::S_IFREG => match guest_path.open_file() {
                Ok(file) => {
                    let size = u64::try_from(stat.st_size).unwrap_or_default();
                    header.set_size(size);
                    // The entry keeps the size in its header, even if the file changes now.
                    archive.append_data(&mut header, &name, file.chain(io::repeat(0)).take(size))?;
                }
                Err(error) => errors.push(format!("tar: {}: {error}", name.display())),
            },
            SFlag::S_IFDIR => {
                header.set_entry_type(EntryType::Directory);
                archive.append_data(&mut header, &name, io::empty())?;
                for child in guest_path.read_dir()? {
                    remaining.push((guest_path.join(&child)?, name.join(&child)));
                }
            }
            SFlag::S_IFLNK => {
                header.set_entry_type(EntryType::Symlink);
                archive.append_link(&mut header, &name, guest_path.read_link()?)?;
            }
            _ => errors.push(format!("tar: {}: not a file, directory or link, skipped", name.display())),
        }
    }
    Ok(())
}

fn header(stat: &FileStat) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(EntryType::Regular);
    header.set_size(0);
    header.set_mode(stat.st_mode & 0o7777);
    header.set_uid(stat.st_uid.into());
    header.set_gid(stat.st_gid.into());
    header.set_mtime(u64::try_from(stat.st_mtime).unwrap_or_default());
    header
}

/// Extracts an archive into a directory. Existing files are replaced. Entries that would lead out of the directory, or
/// that a guest could not create, are skipped.
pub(super) fn unpack(directory: &GuestPath, archive: impl Read, errors: &mut ErrorMessages) -> io::Result<()> {
    if directory.read_only {
        return Err(Errno::EROFS.into());
    }
    for entry in file_io::TarReader::new(archive).entries()? {
        let mut entry = entry?;
        let path = entry.path()?.into_owned();
        let with_path = |error: io::Error| io::Error::new(error.kind(), format!("{}: {error}", path.display()));
        let Some(relative) = relative_path(&path) else {
            errors.push(format!("tar: {}: points outside the directory, skipped", path.display()));
            continue;
        };
        let mode = Mode::from_bits_truncate(entry.header().mode()? & 0o777);
        let result = match entry.header().entry_type() {
            EntryType::Directory => make_directory(directory, &relative).map(drop),
            EntryType::Regular | EntryType::Continuous => write_file(directory, &relative, mode, &mut entry),
            EntryType::Symlink => match entry.link_name()? {
                Some(target) if !target.is_absolute() => write_link(directory, &relative, &target),
                _ => Err(io::Error::other("absolute symbolic links are not supported in a Wasm container")),
            },
            _ => Err(io::Error::other("neither file, directory nor symbolic link")),
        };
        match result.map_err(with_path) {
            // The disk is full.
            Err(error) if [io::ErrorKind::StorageFull, io::ErrorKind::QuotaExceeded].contains(&error.kind()) => {
                return Err(error);
            }
            Err(error) => errors.push(format!("tar: {error}")),
            Ok(()) => {}
        }
    }
    Ok(())
}

/// Returns an archive's path as a relative one, even with a leading `/`; `None` if it leads out of the directory.
fn relative_path(path: &Path) -> Option<PathBuf> {
    let mut relative = PathBuf::new();
    for part in path.components() {
        match part {
            Component::Normal(name) => relative.push(name),
            Component::CurDir | Component::RootDir => {}
            Component::ParentDir | Component::Prefix(_) => return None,
        }
    }
    Some(relative)
}

/// Opens the directory at a path, and creates missing ones.
fn make_directory(directory: &GuestPath, path: &Path) -> io::Result<OwnedFd> {
    const OPEN: OFlag = OFlag::O_PATH.union(OFlag::O_DIRECTORY);
    let mut current = directory.join("")?;
    for name in path {
        let parent = current.open(OPEN, Mode::empty())?;
        match mkdirat(parent, name, Mode::from_bits_truncate(0o755)) {
            Ok(()) | Err(Errno::EEXIST) => {}
            Err(errno) => return Err(errno.into()),
        }
        current = current.join(name)?;
    }
    current.open(OPEN, Mode::empty())
}

/// Removes an existing file, and returns its directory.
fn remove_existing(directory: &GuestPath, path: &Path) -> io::Result<OwnedFd> {
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else { return Err(Errno::EISDIR.into()) };
    let parent_dir = make_directory(directory, parent)?;
    match unlinkat(&parent_dir, name, UnlinkatFlags::NoRemoveDir) {
        Ok(()) | Err(Errno::ENOENT) => Ok(parent_dir),
        Err(errno) => Err(errno.into()),
    }
}

fn write_file(directory: &GuestPath, path: &Path, mode: Mode, content: &mut impl Read) -> io::Result<()> {
    drop(remove_existing(directory, path)?);
    let flags = OFlag::O_WRONLY | OFlag::O_CREAT | OFlag::O_EXCL | OFlag::O_NOFOLLOW;
    let mut file = std::fs::File::from(directory.join(path)?.open(flags, mode)?);
    io::copy(content, &mut file).map(drop)
}

fn write_link(directory: &GuestPath, path: &Path, target: &Path) -> io::Result<()> {
    let parent_dir = remove_existing(directory, path)?;
    Ok(symlinkat(target, parent_dir, path.file_name().ok_or(Errno::EISDIR)?)?)
}
