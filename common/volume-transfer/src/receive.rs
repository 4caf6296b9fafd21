//! Fills a new directory with the files of a volume.
//!
//! Nothing else has access to the directory yet. Each file is created exclusively, in a directory that an earlier entry has
//! created, so no entry can lead through a symbolic link or out of the volume.

use std::collections::HashMap;
use std::fs::File;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use rustix::fs::{self, AtFlags, FileType, Gid, Mode, OFlags, Timespec, Timestamps, Uid, XattrFlags};

use crate::error::failed;
use crate::walk::{DIRECTORY, descriptor_path};
use crate::{Connection, Entry, Item, Kind, Result, TransferError};

/// Range of the size of the blocks that become holes if they contain only zeros. Within it, the file system decides.
const BLOCK_MIN: usize = 512;
const BLOCK_MAX: usize = 4096;
static ZEROS: [u8; BLOCK_MAX] = [0; BLOCK_MAX];

const WRONG_SIZE: TransferError = TransferError::Protocol("a file does not have its listed size");

/// Receives [`Item`]s into an empty directory, until the volume is complete and durable.
///
/// # Errors
/// If a file cannot be written, or the items are invalid or end early. The caller then removes the directory.
pub fn receive(connection: &mut Connection, directory: &Path) -> Result<()> {
    let root = fs::open(directory, DIRECTORY, Mode::empty()).map_err(failed("open", directory))?;
    // The caller has created the directory. A node without root cannot give files away.
    let sets_owners = fs::fstat(&root).map_err(failed("inspect", directory))?.st_uid == 0;
    let block_size = fs::fstatvfs(&root).map_err(failed("inspect", directory))?.f_bsize;
    let block_size = block_size.clamp(BLOCK_MIN as u64, BLOCK_MAX as u64);
    let mut writer = Writer { root, sets_owners, block_size, parents: Parents::default(), links: HashMap::new() };

    loop {
        match connection.receive()? {
            Item::Entry(entry) => writer.add(&entry, connection)?,
            Item::Data(_) | Item::Hole(_) => return Err(WRONG_SIZE),
            Item::End => return writer.finish(),
        }
    }
}

/// Checks that entries are in the order of a listing, and stay inside their volume.
pub(crate) fn check_listing(entries: &[Entry]) -> Result<()> {
    let mut parents = Parents::default();
    entries.iter().try_for_each(|entry| parents.enter(entry).map(drop))?;
    parents.leave_all().map(drop)
}

/// The directories that contain the latest entry, starting with the root, each with the name of its latest child.
#[derive(Default)]
struct Parents(Vec<(Entry, Vec<u8>)>);

impl Parents {
    /// Validates the position of the next entry. Returns the directories that are complete, the innermost first.
    fn enter(&mut self, entry: &Entry) -> Result<Vec<Entry>> {
        let misplaced = TransferError::Protocol("a path is invalid or out of order");
        let mut complete = Vec::new();

        if !(self.0.is_empty() && entry.path.is_empty() && entry.kind == Kind::Directory) {
            let (parent, name) = match entry.path.iter().rposition(|byte| *byte == b'/') {
                Some(slash) if slash > 0 => (&entry.path[..slash], &entry.path[slash + 1..]),
                _ => (&[][..], &entry.path[..]),
            };
            while let Some((directory, _)) = self.0.pop_if(|(directory, _)| directory.path != parent) {
                complete.push(directory);
            }

            let is_valid = !matches!(name, b"." | b"..") && !name.contains(&b'/') && !name.contains(&0);
            let (_, latest) = self.0.last_mut().filter(|(_, latest)| is_valid && **latest < *name).ok_or(misplaced)?;
            *latest = name.to_vec();
        }

        if entry.kind == Kind::Directory {
            self.0.push((entry.clone(), Vec::new()));
        }
        Ok(complete)
    }

    fn leave_all(&mut self) -> Result<Vec<Entry>> {
        if self.0.is_empty() {
            return Err(TransferError::Protocol("the volume has no root"));
        }
        Ok(self.0.drain(..).rev().map(|(directory, _)| directory).collect())
    }
}

struct Writer {
    root: OwnedFd,
    sets_owners: bool,
    block_size: u64,
    parents: Parents,
    /// The type and first path of each file with several links, by its device and inode at the source.
    links: HashMap<(u64, u64), (Kind, PathBuf)>,
}

impl Writer {
    fn add(&mut self, entry: &Entry, connection: &mut Connection) -> Result<()> {
        self.parents.enter(entry)?.iter().try_for_each(|directory| self.finish_directory(directory))?;

        let (root, path) = (&self.root, entry.path());
        if entry.links > 1 && entry.kind != Kind::Directory {
            let identity = (entry.device, entry.inode);
            if let Some((_, first)) = self.links.get(&identity).filter(|(kind, _)| *kind == entry.kind) {
                fs::linkat(root, first, root, path, AtFlags::empty()).map_err(failed("link", path))?;
                return receive_content(entry, connection, |_, _| Ok(()));
            }
            self.links.insert(identity, (entry.kind.clone(), path.to_owned()));
        }

        let node = |kind, device| fs::mknodat(root, path, kind, Mode::empty(), device);
        let created = match &entry.kind {
            Kind::File => return self.add_file(entry, connection),
            Kind::Directory if entry.path.is_empty() => return Ok(()),
            Kind::Directory => return fs::mkdirat(root, path, Mode::RWXU).map_err(failed("create", path)),
            Kind::Symlink(target) => fs::symlinkat(target.as_slice(), root, path),
            Kind::Fifo => node(FileType::Fifo, 0),
            Kind::CharacterDevice(device) => node(FileType::CharacterDevice, *device),
            Kind::BlockDevice(device) => node(FileType::BlockDevice, *device),
        };
        created.map_err(failed("create", path))?;
        self.set_metadata(entry, None)
    }

    fn add_file(&self, entry: &Entry, connection: &mut Connection) -> Result<()> {
        let path = entry.path();
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let file = fs::openat(&self.root, path, flags, Mode::RUSR | Mode::WUSR).map_err(failed("create", path))?;
        let file = File::from(file);
        receive_content(entry, connection, |data, offset| write_sparsely(&file, data, offset, self.block_size))?;
        file.set_len(entry.size).map_err(failed("write", path))?;
        self.set_metadata(entry, Some(&file.into()))
    }

    /// Directories get their metadata last: their files would change the time, and inherit a default ACL.
    fn finish_directory(&self, entry: &Entry) -> Result<()> {
        let directory = fs::openat(&self.root, target(entry), DIRECTORY, Mode::empty());
        self.set_metadata(entry, Some(&directory.map_err(failed("open", entry.path()))?))
    }

    /// The owner comes first, because changing it clears the setuid bit and file capabilities.
    fn set_metadata(&self, entry: &Entry, open: Option<&OwnedFd>) -> Result<()> {
        let (root, path) = (&self.root, target(entry));
        if self.sets_owners {
            let (uid, gid) = (Uid::from_raw_unchecked(entry.uid), Gid::from_raw_unchecked(entry.gid));
            fs::chownat(root, path, Some(uid), Some(gid), AtFlags::SYMLINK_NOFOLLOW)
                .map_err(failed("set the owner of", path))?;
        }

        for (name, value) in &entry.attributes {
            let set = match open {
                Some(open) => fs::fsetxattr(open, name, value, XattrFlags::empty()),
                // Links, pipes and devices cannot be opened for this. The descriptor's path leads to the link itself.
                None => fs::openat(root, path, OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())
                    .and_then(|file| fs::setxattr(descriptor_path(file.as_fd()), name, value, XattrFlags::empty())),
            };
            set.map_err(failed("set an attribute of", path))?;
        }

        let time = Timespec { tv_sec: entry.modified.seconds, tv_nsec: entry.modified.nanoseconds.into() };
        let times = Timestamps { last_access: time, last_modification: time };
        fs::utimensat(root, path, &times, AtFlags::SYMLINK_NOFOLLOW).map_err(failed("set the time of", path))?;

        if matches!(entry.kind, Kind::Symlink(_)) {
            return Ok(());
        }
        fs::chmodat(root, path, Mode::from_raw_mode(entry.mode), AtFlags::empty())
            .map_err(failed("set the mode of", path))
    }

    fn finish(mut self) -> Result<()> {
        self.parents.leave_all()?.iter().try_for_each(|directory| self.finish_directory(directory))?;
        fs::syncfs(&self.root).map_err(failed("sync", Path::new("")))
    }
}

fn target(entry: &Entry) -> &Path {
    if entry.path.is_empty() { Path::new(".") } else { entry.path() }
}

/// Passes the content of a file to `write`, with the offset of each part.
fn receive_content(
    entry: &Entry,
    connection: &mut Connection,
    write: impl Fn(&[u8], u64) -> std::io::Result<()>,
) -> Result<()> {
    let mut offset = 0;
    while offset < entry.size {
        match connection.receive()? {
            Item::Data(data) if data.len() as u64 <= entry.size - offset => {
                write(&data, offset).map_err(failed("write", entry.path()))?;
                offset += data.len() as u64;
            }
            Item::Hole(length) if length <= entry.size - offset => offset += length,
            _ => return Err(WRONG_SIZE),
        }
    }
    Ok(())
}

/// Skips the blocks that have only zeros, so that a sparse file takes no more space than it did.
fn write_sparsely(file: &File, data: &[u8], offset: u64, block_size: u64) -> std::io::Result<()> {
    // Adjacent blocks with data are written together, starting at `unwritten`.
    let (mut unwritten, mut start) = (0, 0);
    while start < data.len() {
        let to_boundary = block_size - (offset + start as u64) % block_size;
        let end = data.len().min(start + usize::try_from(to_boundary).unwrap_or(BLOCK_MAX));
        if data[start..end] == ZEROS[..end - start] {
            file.write_all_at(&data[unwritten..start], offset + unwritten as u64)?;
            unwritten = end;
        }
        start = end;
    }
    file.write_all_at(&data[unwritten..], offset + unwritten as u64)
}
