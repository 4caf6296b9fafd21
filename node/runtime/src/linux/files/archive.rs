//! Writes files of a container as a tar archive.

use std::collections::HashMap;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{OFlag, openat, readlinkat};
use nix::sys::stat::{FileStat, Mode, SFlag, fstat, major, minor};
use nix::sys::statfs::{PROC_SUPER_MAGIC, SYSFS_MAGIC, fstatfs};
use tar::{EntryType, Header};
use xattr::FileExt;

/// Maximum depth of directories. Each level keeps a descriptor open.
const DEPTH_MAX: usize = 256;
/// The extended attribute with the capabilities of a program.
const CAPABILITIES: &str = "security.capability";

/// A tar archive that is being written.
pub(super) struct ArchiveWriter<'a> {
    builder: tar::Builder<&'a mut dyn Write>,
    /// The first name of each file that has several, by device and inode.
    linked: HashMap<(u64, u64), PathBuf>,
}

impl<'a> ArchiveWriter<'a> {
    pub(super) fn new(out: &'a mut dyn Write) -> Self {
        Self { builder: tar::Builder::new(out), linked: HashMap::new() }
    }

    pub(super) fn finish(self) -> io::Result<()> {
        self.builder.into_inner()?.flush()
    }

    /// Appends a file of a directory under the name `path`, and everything below it.
    pub(super) fn append_tree(&mut self, directory: &OwnedFd, name: &OsStr, path: &Path) -> io::Result<()> {
        let Some(inner) = self.append(directory, name, path)? else { return Ok(()) };
        check_depth(path)?;

        // Their files have no end, or no content that could be restored.
        if [PROC_SUPER_MAGIC, SYSFS_MAGIC].contains(&fstatfs(&inner)?.filesystem_type()) {
            return Ok(());
        }
        entry_names(&inner)?.iter().try_for_each(|name| self.append_tree(&inner, name, &path.join(name)))
    }

    /// Appends one file of a directory under the name `path`, unless it is gone. Returns it if it is a directory.
    pub(super) fn append(&mut self, directory: &OwnedFd, name: &OsStr, path: &Path) -> io::Result<Option<OwnedFd>> {
        let Some((file, stat)) = open_entry(directory, name)? else { return Ok(None) };
        match kind(&stat) {
            // The root of an archive has no entry.
            SFlag::S_IFDIR if path.as_os_str().is_empty() => return Ok(Some(file)),
            SFlag::S_IFDIR => {
                self.append_entry(header(&stat, EntryType::Directory), &path.join(""), io::empty())?;
                return Ok(Some(file));
            }
            SFlag::S_IFREG => self.append_regular(&file, &stat, path)?,
            SFlag::S_IFLNK => {
                let name = self.announce_name(path)?;
                self.builder.append_link(&mut header(&stat, EntryType::Symlink), name, readlinkat(&file, "")?)?;
            }
            SFlag::S_IFIFO => self.append_entry(header(&stat, EntryType::Fifo), path, io::empty())?,
            kind @ (SFlag::S_IFCHR | SFlag::S_IFBLK) => {
                let mut header = header(&stat, if kind == SFlag::S_IFCHR { EntryType::Char } else { EntryType::Block });
                header.set_device_major(u32::try_from(major(stat.st_rdev)).unwrap_or_default())?;
                header.set_device_minor(u32::try_from(minor(stat.st_rdev)).unwrap_or_default())?;
                self.append_entry(header, path, io::empty())?;
            }
            // The format has no sockets.
            _ => {}
        }
        Ok(None)
    }

    /// Appends an empty file, such as a whiteout.
    pub(super) fn append_empty(&mut self, path: &Path) -> io::Result<()> {
        let mut header = Header::new_gnu();
        header.set_entry_type(EntryType::Regular);
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(0);
        header.set_size(0);
        self.append_entry(header, path, io::empty())
    }

    fn append_entry(&mut self, mut header: Header, path: &Path, content: impl Read) -> io::Result<()> {
        let name = self.announce_name(path)?;
        self.builder.append_data(&mut header, name, content)
    }

    /// Returns the name for the header of the next entry. The library would remove a leading `./`, which `docker cp`
    /// needs, so such a path is written as a GNU long name, which overrides that of the header.
    fn announce_name<'p>(&mut self, path: &'p Path) -> io::Result<&'p Path> {
        if !path.starts_with(".") {
            return Ok(path);
        }
        let name = [path.as_os_str().as_encoded_bytes(), b"\0"].concat();
        let mut header = Header::new_gnu();
        header.set_entry_type(EntryType::GNULongName);
        header.set_size(name.len() as u64);
        self.builder.append_data(&mut header, "@LongLink", name.as_slice())?;
        Ok(Path::new("."))
    }

    fn append_regular(&mut self, file: &OwnedFd, stat: &FileStat, path: &Path) -> io::Result<()> {
        if stat.st_nlink > 1 {
            if let Some(first) = self.linked.get(&(stat.st_dev, stat.st_ino)).cloned() {
                let name = self.announce_name(path)?;
                return self.builder.append_link(&mut header(stat, EntryType::Link), name, first);
            }
            self.linked.insert((stat.st_dev, stat.st_ino), path.to_owned());
        }

        let file = File::open(descriptor_path(file))?;
        if let Ok(Some(capabilities)) = file.get_xattr(CAPABILITIES) {
            let key = format!("SCHILY.xattr.{CAPABILITIES}");
            self.builder.append_pax_extensions([(key.as_str(), capabilities.as_slice())])?;
        }

        let size = stat.st_size.cast_unsigned();
        let mut header = header(stat, EntryType::Regular);
        header.set_size(size);
        // The entry must have the announced size, even if the container changes the file now.
        self.append_entry(header, path, file.chain(io::repeat(0)).take(size))
    }
}

fn header(stat: &FileStat, kind: EntryType) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_mode(stat.st_mode & 0o7777);
    header.set_uid(stat.st_uid.into());
    header.set_gid(stat.st_gid.into());
    header.set_mtime(u64::try_from(stat.st_mtime).unwrap_or_default());
    header.set_size(0);
    header
}

pub(super) fn kind(stat: &FileStat) -> SFlag {
    SFlag::from_bits_truncate(stat.st_mode) & SFlag::S_IFMT
}

/// Opens an entry of a directory without following it or opening what it stands for; `None` if it does not exist.
pub(super) fn open_entry(directory: &OwnedFd, name: &OsStr) -> io::Result<Option<(OwnedFd, FileStat)>> {
    match openat(directory, name, OFlag::O_PATH | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC, Mode::empty()) {
        Ok(file) => Ok(Some(fstat(&file).map(|stat| (file, stat))?)),
        Err(Errno::ENOENT) => Ok(None),
        Err(errno) => Err(errno.into()),
    }
}

/// Returns a path that opens the same file as a descriptor, whatever has happened to its name.
pub(super) fn descriptor_path(file: &OwnedFd) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

/// Lists the names in a directory, sorted.
pub(super) fn entry_names(directory: &OwnedFd) -> io::Result<Vec<OsString>> {
    let entries = std::fs::read_dir(descriptor_path(directory))?;
    let mut names = entries.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>()?;
    names.sort_unstable();
    Ok(names)
}

pub(super) fn check_depth(path: &Path) -> io::Result<()> {
    match path.components().count() < DEPTH_MAX {
        true => Ok(()),
        false => Err(io::Error::other(format!("directories are nested more than {DEPTH_MAX} levels deep"))),
    }
}
