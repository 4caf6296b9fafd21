//! Blobs on disk, verified and named by their digests.

use std::collections::HashSet;
use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::digest::{Digest, Hasher};
use crate::keyed_lock::{KeyGuard, KeyedLocks};

/// Time for which a partial blob is kept, so that a later pull can resume it.
const PARTIAL_KEPT: Duration = Duration::from_hours(24);

/// A directory of blobs: `<dir>/sha256/<hex>`. Each blob there is complete and verified.
#[derive(Debug)]
pub struct BlobStore {
    dir: PathBuf,
    /// Directory of incomplete blobs. Files named `<hex>` can be resumed; others are useless after a restart.
    partial: PathBuf,
    serial: AtomicU64,
    locks: KeyedLocks<Digest>,
    /// Apart from `locks`, whose keys the author of a manifest chooses.
    verification_locks: KeyedLocks<Digest>,
}

impl BlobStore {
    /// Opens the store, creates its directories, and removes incomplete blobs of earlier processes, except those that a
    /// pull can resume.
    ///
    /// # Errors
    /// When the directories cannot be created or cleaned.
    pub fn open(dir: &Path) -> io::Result<Self> {
        let whole = dir.join("sha256");
        let partial = dir.join("partial");
        let (locks, verification_locks) = Default::default();
        let store = Self { dir: whole, partial, serial: AtomicU64::new(0), locks, verification_locks };
        std::fs::create_dir_all(&store.dir)?;
        std::fs::create_dir_all(&store.partial)?;
        store.sweep_partial(PARTIAL_KEPT, |_| true)?;
        Ok(store)
    }

    /// Removes partial blobs that were not written to for `age`, and other files for which `unfinished` returns true.
    /// Returns the number of freed bytes.
    ///
    /// # Errors
    /// When the directory cannot be read or changed.
    pub fn sweep_partial(&self, age: Duration, unfinished: impl Fn(&str) -> bool) -> io::Result<u64> {
        let mut freed = 0_u64;
        for entry in std::fs::read_dir(&self.partial)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            let meta = entry.metadata()?;
            let is_stale = if format!("sha256:{name}").parse::<Digest>().is_ok() {
                // If the clock was set back, files can have times in the future. These are not old.
                meta.modified()?.elapsed().is_ok_and(|elapsed| elapsed >= age)
            } else {
                unfinished(&name)
            };
            if is_stale {
                file_io::file_tree::remove_tree(entry.path())?;
                freed = freed.saturating_add(meta.len());
            }
        }
        Ok(freed)
    }

    /// Removes all blobs but these. No pull may run meanwhile.
    ///
    /// # Errors
    /// When the directory cannot be read or changed.
    pub fn retain(&self, kept: &HashSet<Digest>) -> io::Result<()> {
        let kept: HashSet<&str> = kept.iter().map(Digest::hex).collect();
        for entry in std::fs::read_dir(&self.dir)? {
            let entry = entry?;
            if !kept.contains(&*entry.file_name().to_string_lossy()) {
                std::fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }

    /// Directory of the blobs, which are named by their hexadecimal digests.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Path of the blob, whether or not it exists.
    #[must_use]
    pub fn path(&self, digest: &Digest) -> PathBuf {
        self.dir.join(digest.hex())
    }

    /// Whether the store has the blob.
    #[must_use]
    pub fn has(&self, digest: &Digest) -> bool {
        self.path(digest).is_file()
    }

    /// Free bytes on the disk.
    ///
    /// # Errors
    /// When the file system cannot be queried.
    pub fn free_space(&self) -> io::Result<u64> {
        let disk = nix::sys::statvfs::statvfs(&self.dir)?;
        Ok(disk.blocks_available().saturating_mul(disk.fragment_size()))
    }

    /// Reads a small blob.
    ///
    /// # Errors
    /// When it does not exist or cannot be read.
    pub fn read(&self, digest: &Digest) -> io::Result<Vec<u8>> {
        std::fs::read(self.path(digest))
    }

    /// Stores bytes under their digest.
    ///
    /// # Errors
    /// When the disk cannot be written.
    pub fn put(&self, bytes: &[u8]) -> io::Result<Digest> {
        let digest = Digest::of(bytes);
        if !self.has(&digest) {
            let mut writer = self.writer()?;
            writer.write(bytes)?;
            writer.finish(&digest)?;
        }
        Ok(digest)
    }

    /// Waits until nobody else fetches the blob. Check afterwards whether the store has it.
    pub async fn lock(&self, digest: &Digest) -> KeyGuard {
        self.locks.lock(digest).await
    }

    /// Waits until nobody else verifies a stored blob through the download with this name.
    pub(crate) async fn lock_verification(&self, name: &Digest) -> KeyGuard {
        self.verification_locks.lock(name).await
    }

    /// Starts a blob whose digest is not known yet.
    ///
    /// # Errors
    /// When the disk cannot be written.
    pub fn writer(&self) -> io::Result<BlobWriter> {
        let serial = self.serial.fetch_add(1, Ordering::Relaxed);
        let path = self.partial.join(format!("{}-{serial}", std::process::id()));
        let file = File::create_new(&path)?;
        let dir = self.dir.clone();
        let hasher = Hasher::default();
        Ok(BlobWriter { dir, path, file, hasher, length: 0, on_drop: OnDrop::Delete, _guard: None })
    }

    /// Resumes the download with this name. A partial file is read again to compute its digest. The writer holds the guard
    /// of [`BlobStore::lock`].
    ///
    /// # Errors
    /// When the disk cannot be written.
    pub fn resume(&self, name: &Digest, guard: KeyGuard) -> io::Result<BlobWriter> {
        let path = self.partial.join(name.hex());
        let mut file = File::options().read(true).write(true).create(true).truncate(false).open(&path)?;
        let mut hasher = Hasher::default();
        let mut length = 0;
        let mut buffer = vec![0; 1 << 17];
        loop {
            let count = file.read(&mut buffer)?;
            if count == 0 {
                break;
            }
            hasher.update(&buffer[..count]);
            length += count as u64;
        }
        Ok(BlobWriter { dir: self.dir.clone(), path, file, hasher, length, on_drop: OnDrop::Keep, _guard: Some(guard) })
    }
}

/// Treatment of a blob's file when its writer is dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OnDrop {
    /// The file is deleted.
    Delete,
    /// The file stays for the next attempt, unless it is empty.
    Keep,
    /// The file was moved to its place in the store.
    Stored,
}

/// A blob being written.
#[derive(Debug)]
pub struct BlobWriter {
    dir: PathBuf,
    path: PathBuf,
    file: File,
    hasher: Hasher,
    length: u64,
    on_drop: OnDrop,
    _guard: Option<KeyGuard>,
}

impl BlobWriter {
    /// Appends bytes.
    ///
    /// # Errors
    /// When the disk cannot be written.
    pub fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all(bytes)?;
        self.hasher.update(bytes);
        self.length += bytes.len() as u64;
        Ok(())
    }

    /// Bytes written so far, including those of an earlier attempt.
    #[must_use]
    pub fn length(&self) -> u64 {
        self.length
    }

    /// Returns the digest of the bytes so far.
    pub(crate) fn digest(&self) -> Digest {
        self.hasher.clone().finish()
    }

    /// Truncates the blob to start again.
    ///
    /// # Errors
    /// When the disk cannot be written.
    pub(crate) fn restart(&mut self) -> io::Result<()> {
        self.file.set_len(0)?;
        self.file.rewind()?;
        (self.hasher, self.length) = (Hasher::default(), 0);
        Ok(())
    }

    /// Deletes the file on drop, because a later attempt cannot use it.
    pub(crate) fn discard(&mut self) {
        self.on_drop = OnDrop::Delete;
    }

    /// Finishes the blob and returns the digest of its content. The blob is stored only if that is the expected digest.
    ///
    /// # Errors
    /// When the disk cannot be written.
    pub fn finish(mut self, expected: &Digest) -> io::Result<Digest> {
        let actual = std::mem::take(&mut self.hasher).finish();
        self.on_drop = OnDrop::Delete;
        if actual == *expected {
            file_io::rename_durably(&self.file, &self.path, &self.dir.join(expected.hex()))?;
            self.on_drop = OnDrop::Stored;
        }
        Ok(actual)
    }

    /// Stores the blob under the digest of its content, and returns that.
    pub(crate) fn store(self) -> io::Result<Digest> {
        let digest = self.digest();
        self.finish(&digest)
    }
}

impl Drop for BlobWriter {
    fn drop(&mut self) {
        let useless = self.on_drop == OnDrop::Delete || (self.on_drop == OnDrop::Keep && self.length == 0);
        if useless && let Err(error) = std::fs::remove_file(&self.path) {
            tracing::warn!(path = %self.path.display(), %error, "cannot remove an unfinished blob");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_blob_with_another_digest_is_not_stored_and_leaves_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let store = BlobStore::open(dir.path()).unwrap();
        let mut writer = store.writer().unwrap();
        writer.write(b"other").unwrap();
        let expected = Digest::of(b"content");
        assert_ne!(writer.finish(&expected).unwrap(), expected);
        assert!(!store.has(&expected));
        assert_eq!(std::fs::read_dir(dir.path().join("partial")).unwrap().count(), 0);
        assert_eq!(store.put(b"content").unwrap(), expected);
        assert_eq!(store.read(&expected).unwrap(), b"content");
    }

    #[tokio::test]
    async fn a_partial_blob_is_resumed_after_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let digest = Digest::of(b"content");
        let write_part = async |store: &BlobStore, bytes: &[u8]| {
            let mut writer = store.resume(&digest, store.lock(&digest).await).unwrap();
            writer.write(bytes).unwrap();
            writer
        };
        drop(write_part(&BlobStore::open(dir.path()).unwrap(), b"cont").await);
        std::fs::write(dir.path().join("partial/1-0"), "of no use").unwrap();
        let store = BlobStore::open(dir.path()).unwrap();
        assert_eq!(std::fs::read_dir(dir.path().join("partial")).unwrap().count(), 1);
        let writer = write_part(&store, b"ent").await;
        assert_eq!(writer.length(), 7);
        assert_eq!(writer.finish(&digest).unwrap(), digest);
        assert!(store.has(&digest));
        drop(write_part(&store, b"abandoned").await);
        assert_eq!(store.sweep_partial(Duration::ZERO, |_| false).unwrap(), 9);
    }
}
