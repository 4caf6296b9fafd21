//! Files: positional reads and writes, and a sync that is durable.

mod aligned;
mod free_space;
mod encrypted;
mod sys;

use std::fs;
use std::io::{self, Read, Write};
use std::ops::Range;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub use aligned::AlignedBuffer;
pub use free_space::FreeSpace;
use nix::fcntl::OFlag;

use crate::Random;
use crate::keys::EncryptionKeys;
use crate::sim::disk::{SimDisk, SimFile, SimLock};
use encrypted::{Cipher, FileEncryption};

/// A disk. Clones are the same disk.
#[derive(Clone, Debug)]
pub struct Disk {
    kind: Kind,
    free_space: FreeSpace,
    encryption: Option<FileEncryption>,
}

#[derive(Clone, Debug)]
enum Kind {
    Real,
    Simulated(SimDisk),
}

/// An open file. Clones are the same open file.
#[derive(Clone, Debug)]
pub struct File {
    handle: FileHandle,
    free_space: FreeSpace,
    /// `None` for a plain file.
    cipher: Option<Arc<Cipher>>,
}

#[derive(Clone, Debug)]
enum FileHandle {
    Real(Arc<fs::File>),
    /// Written with `O_DIRECT`, past the page cache.
    Direct(Arc<fs::File>),
    Simulated(SimFile),
}

/// A lock file that is held. It is released when this is dropped or the process ends.
#[derive(Debug)]
pub struct Lock {
    handle: LockHandle,
}

#[derive(Debug)]
#[allow(dead_code, reason = "the simulated lock is held for its destructor")]
enum LockHandle {
    Real(fs::File),
    Simulated(SimLock),
}

impl Drop for Lock {
    fn drop(&mut self) {
        // Closing is not enough while another thread starts a process, which shares the lock until its `exec`.
        if let LockHandle::Real(file) = &self.handle {
            file.unlock().unwrap_or_default();
        }
    }
}

/// Extension of files that are being written, before they are renamed into place. They are ignored after a restart.
pub const TEMPORARY_EXTENSION: &str = "new";

/// Only the owner may read files: the store holds secrets.
const MODE: u32 = 0o600;

/// Block size in bytes. Files opened by [`Disk::open_direct`] are written in whole blocks.
pub const BLOCK: usize = 4096;

/// Options to read and write a file, created if missing.
fn options() -> fs::OpenOptions {
    let mut options = fs::OpenOptions::new();
    options.read(true).write(true).create(true).truncate(false).mode(MODE);
    options
}

impl Disk {
    /// The system's file system.
    #[must_use]
    pub fn real() -> Self {
        Self { kind: Kind::Real, free_space: FreeSpace::default(), encryption: None }
    }

    pub(crate) fn simulated(disk: SimDisk, free_space: FreeSpace) -> Self {
        Self { kind: Kind::Simulated(disk), free_space, encryption: None }
    }

    /// The same disk with encryption: the newest key encrypts new files, and every key decrypts. Existing files are
    /// converted by [`Disk::reencrypt`].
    #[must_use]
    pub fn with_keys(&self, keys: EncryptionKeys, random: Random) -> Self {
        let encryption = Some(FileEncryption { keys, random });
        Self { encryption, ..self.clone() }
    }

    /// Whether the disk is full, and what writes do then.
    #[must_use]
    pub fn free_space(&self) -> &FreeSpace {
        &self.free_space
    }

    /// Creates a directory and its parents, accessible to the owner only. An existing directory is fine.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        use std::os::unix::fs::DirBuilderExt;
        match &self.kind {
            Kind::Real => fs::DirBuilder::new().recursive(true).mode(0o700).create(dir),
            Kind::Simulated(_) => Ok(()),
        }
    }

    /// Whether the file exists.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn exists(&self, path: &Path) -> io::Result<bool> {
        match &self.kind {
            Kind::Real => fs::exists(path),
            Kind::Simulated(disk) => disk.exists(path),
        }
    }

    /// Size of a file in bytes on disk. The file is not opened, since opening would initialize an encrypted file that
    /// another thread may be about to initialize.
    ///
    /// # Errors
    /// `NotFound` if the file doesn't exist, or any other I/O error.
    pub fn length(&self, path: &Path) -> io::Result<u64> {
        match &self.kind {
            Kind::Real => Ok(fs::metadata(path)?.len()),
            Kind::Simulated(disk) => Ok(disk.read(path)?.len() as u64),
        }
    }

    /// Opens a file for reading and writing, created if missing.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn open(&self, path: &Path) -> io::Result<File> {
        let file = self.open_plain(path)?;
        let cipher = self.encryption.as_ref().map(|encryption| encryption.open_cipher(&file)).transpose()?.flatten();
        Ok(File { cipher, ..file })
    }

    fn open_plain(&self, path: &Path) -> io::Result<File> {
        let handle = match &self.kind {
            Kind::Real => FileHandle::Real(Arc::new(options().open(path)?)),
            Kind::Simulated(disk) => FileHandle::Simulated(disk.open(path)?),
        };
        Ok(File { handle, free_space: self.free_space.clone(), cipher: None })
    }

    /// Opens a file that is only written, in whole blocks of [`BLOCK`] bytes. Writes bypass the page cache, which
    /// would write more than requested. On file systems without `O_DIRECT` they go through it.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn open_direct(&self, path: &Path) -> io::Result<File> {
        if let Kind::Real = self.kind {
            match options().custom_flags(OFlag::O_DIRECT.bits()).open(path) {
                Ok(file) => return Ok(File { handle: FileHandle::Direct(Arc::new(file)), ..self.open(path)? }),
                Err(error) if error.kind() == io::ErrorKind::InvalidInput => {}
                Err(error) => return Err(error),
            }
        }
        self.open(path)
    }

    /// Removes a file. Durable after [`Disk::sync_dir`].
    ///
    /// # Errors
    /// Any I/O error.
    pub fn remove(&self, path: &Path) -> io::Result<()> {
        match &self.kind {
            Kind::Real => fs::remove_file(path),
            Kind::Simulated(disk) => disk.remove(path),
        }
    }

    /// All files in a directory, sorted by name.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn files(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        let mut files = match &self.kind {
            Kind::Real => fs::read_dir(dir)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?,
            Kind::Simulated(disk) => disk.files(dir)?,
        };
        files.sort();
        Ok(files)
    }

    /// Reads the whole file.
    ///
    /// # Errors
    /// `NotFound` if the file doesn't exist, or any other I/O error.
    pub fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        if self.encryption.is_some() && self.exists(path)? {
            let file = self.open(path)?;
            let mut all = vec![0; usize::try_from(file.len()?).map_err(io::Error::other)?];
            file.read_at(0, &mut all)?;
            return Ok(all);
        }
        match &self.kind {
            Kind::Real => fs::read(path),
            Kind::Simulated(disk) => disk.read(path),
        }
    }

    /// Writes a small file durably: to a temporary file, which is synced and renamed, then the directory is synced. An
    /// encrypted file is padded with zeros to whole sectors.
    ///
    /// # Errors
    /// Any I/O error; the old content, if any, is then still in place.
    pub fn write_durably(&self, path: &Path, content: &[u8]) -> io::Result<()> {
        self.replace(path, |file| file.write_at(0, content))
    }

    /// Replaces a file by a new one with the content that `write` gives it, or leaves it unchanged.
    fn replace(&self, path: &Path, write: impl FnOnce(&File) -> io::Result<()>) -> io::Result<()> {
        let temporary = path.with_added_extension(TEMPORARY_EXTENSION);
        let file = self.open_plain(&temporary)?;
        file.set_len_plain(0)?;
        let cipher = self.encryption.as_ref().map(|encryption| encryption.initialize(&file)).transpose()?.flatten();
        let file = File { cipher, ..file };
        write(&file)?;
        file.sync()?;
        self.rename(&temporary, path)?;
        self.sync_dir(path.parent().unwrap_or(Path::new(".")))
    }

    /// Renames a file, replacing the target. Durable after [`Disk::sync_dir`].
    ///
    /// # Errors
    /// Any I/O error.
    pub fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        match &self.kind {
            Kind::Real => fs::rename(from, to),
            Kind::Simulated(disk) => disk.rename(from, to),
        }
    }

    /// Makes file names in a directory durable.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        match &self.kind {
            Kind::Real => fs::File::open(dir)?.sync_all(),
            Kind::Simulated(disk) => disk.sync_dir(),
        }
    }

    /// Takes a lock file, created if missing, and writes `content` into it. If the lock is held, returns the holder's
    /// content.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn lock(&self, path: &Path, content: &str) -> io::Result<Result<Lock, String>> {
        match &self.kind {
            Kind::Real => {
                let mut file = options().open(path)?;
                match file.try_lock() {
                    Ok(()) => {
                        file.set_len(0)?;
                        file.write_all(content.as_bytes())?;
                        Ok(Ok(Lock { handle: LockHandle::Real(file) }))
                    }
                    Err(fs::TryLockError::WouldBlock) => {
                        let mut holder = String::new();
                        file.read_to_string(&mut holder)?;
                        Ok(Err(holder))
                    }
                    Err(fs::TryLockError::Error(error)) => Err(error),
                }
            }
            Kind::Simulated(disk) => {
                Ok(disk.lock(path, content).map(|guard| Lock { handle: LockHandle::Simulated(guard) }))
            }
        }
    }
}

impl File {
    /// Length, in bytes.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn len(&self) -> io::Result<u64> {
        if self.cipher.is_some() { Cipher::length(self) } else { self.len_plain() }
    }

    fn len_plain(&self) -> io::Result<u64> {
        match &self.handle {
            FileHandle::Real(file) | FileHandle::Direct(file) => Ok(file.metadata()?.len()),
            FileHandle::Simulated(file) => file.len(),
        }
    }

    /// Whether the file is empty.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }

    /// Fills `out` from the given offset.
    ///
    /// # Errors
    /// `UnexpectedEof` beyond the end, or any other I/O error.
    pub fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        match &self.cipher {
            Some(cipher) => cipher.read(self, offset, out),
            None => self.read_plain(offset, out),
        }
    }

    fn read_plain(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        match &self.handle {
            FileHandle::Real(file) | FileHandle::Direct(file) => file.read_exact_at(out, offset),
            FileHandle::Simulated(file) => file.read_at(offset, out),
        }
    }

    /// Writes all of `data` at the offset; the file grows as needed.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn write_at(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        match &self.cipher {
            Some(cipher) => cipher.write(self, offset, data),
            None => self.write_plain(offset, data),
        }
    }

    fn write_plain(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        match &self.handle {
            FileHandle::Real(file) => self.free_space.retry_while_full(|| file.write_all_at(data, offset)),
            FileHandle::Direct(file) => {
                let mut buffer = AlignedBuffer::default();
                let data = buffer.align(data);
                self.free_space.retry_while_full(|| file.write_all_at(data, offset))
            }
            FileHandle::Simulated(file) => file.write_at(offset, data),
        }
    }

    /// Truncates the file, or extends it with zeros. The length of an encrypted file is a multiple of 512 bytes.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn set_len(&self, len: u64) -> io::Result<()> {
        if self.cipher.is_some() { Cipher::set_length(self, len) } else { self.set_len_plain(len) }
    }

    fn set_len_plain(&self, len: u64) -> io::Result<()> {
        match &self.handle {
            FileHandle::Real(file) | FileHandle::Direct(file) => self.free_space.retry_while_full(|| file.set_len(len)),
            FileHandle::Simulated(file) => file.set_len(len),
        }
    }

    /// Sends the earlier writes in a range to the device, and waits for them. This shortens the next [`File::sync`], but
    /// makes nothing durable.
    ///
    /// # Errors
    /// Any I/O error. It counts as a failed sync, because the next one does not report it again.
    pub fn write_back(&self, range: Range<u64>) -> io::Result<()> {
        let header = if self.cipher.is_some() { encrypted::HEADER_SIZE } else { 0 };
        match &self.handle {
            FileHandle::Real(file) => sys::sync_file_range(file, range.start + header..range.end + header),
            FileHandle::Direct(_) | FileHandle::Simulated(_) => Ok(()),
        }
    }

    /// Makes all earlier writes durable. After an error, the state of everything written since the last successful
    /// sync is unknown, and a successful retry proves nothing.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn sync(&self) -> io::Result<()> {
        match &self.handle {
            FileHandle::Real(file) | FileHandle::Direct(file) => file.sync_data(),
            FileHandle::Simulated(file) => file.sync(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_that_differ_only_in_their_extension_can_be_replaced_at_once() {
        let (directory, disk) = (tempfile::tempdir().unwrap(), crate::Seam::real().disk().clone());
        let [first, second] = ["names", "names.custom"].map(|name| directory.path().join(name));
        disk.replace(&first, |file| file.write_at(0, b"first").and(disk.write_durably(&second, b"second"))).unwrap();
        assert_eq!([first, second].map(|path| std::fs::read_to_string(path).unwrap()), ["first", "second"]);
    }

    #[test]
    fn a_dropped_lock_is_free_although_its_descriptor_was_inherited() {
        let dir = tempfile::tempdir().unwrap();
        let (disk, path) = (Disk::real(), dir.path().join("lock"));
        let lock = disk.lock(&path, "7").unwrap().unwrap();
        let LockHandle::Real(file) = &lock.handle else { panic!("the lock is simulated") };
        let _inherited = file.try_clone().unwrap();
        assert_eq!(disk.lock(&path, "8").unwrap().unwrap_err(), "7");

        drop(lock);

        assert!(disk.lock(&path, "8").unwrap().is_ok());
    }
}
