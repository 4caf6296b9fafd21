//! Content of an archive, before it moves into the store.

use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use super::{ArchiveError, BLOBS};
use crate::blobs::BlobStore;
use crate::digest::{Digest, Hasher};
use crate::manifest::DOCUMENT_LENGTH_MAX;

/// Bytes copied at a time.
const BUFFER_SIZE: usize = 1 << 17;

/// Content of an archive: new blobs in a scratch directory, and those that the store has already.
#[derive(Debug)]
pub(super) struct ArchiveContents<'a> {
    blobs: &'a BlobStore,
    /// Deleted when this is dropped.
    scratch: tempfile::TempDir,
    /// Files of the blobs that the store lacks.
    new_blobs: HashMap<Digest, PathBuf>,
    /// Digests by path in the archive.
    paths: BTreeMap<String, Digest>,
    /// Name of the last file in the scratch directory.
    serial: u64,
}

/// Failure to copy: the archive cannot be read, or the disk cannot be written.
enum CopyError {
    Source(io::Error),
    Disk(io::Error),
}

impl<'a> ArchiveContents<'a> {
    /// Starts empty. `dir` must be on the file system of the store.
    pub(super) fn new(blobs: &'a BlobStore, dir: &Path) -> io::Result<Self> {
        std::fs::create_dir_all(dir)?;
        let scratch = tempfile::TempDir::new_in(dir)?;
        Ok(Self { blobs, scratch, new_blobs: HashMap::new(), paths: BTreeMap::new(), serial: 0 })
    }

    /// Adds a file. If the store already has the digest that the path names, the file is not read.
    pub(super) fn add_file(&mut self, path: String, file: &mut impl Read, entries: u64) -> Result<(), ArchiveError> {
        let expected = path.strip_prefix(BLOBS).and_then(|name| name.strip_prefix('/'));
        let expected = expected.and_then(|hex| format!("sha256:{hex}").parse::<Digest>().ok());
        if let Some(digest) = expected.as_ref().filter(|digest| self.blobs.has(digest)) {
            self.paths.insert(path, digest.clone());
            return Ok(());
        }
        self.serial += 1;
        let scratch_file = self.scratch.path().join(self.serial.to_string());
        let got = copy(file, &scratch_file).map_err(|error| match error {
            CopyError::Source(cause) => ArchiveError::Broken { entries, cause },
            CopyError::Disk(cause) => ArchiveError::Disk { cause },
        })?;
        if expected.is_some_and(|digest| digest != got) {
            return Err(ArchiveError::Mismatch { path, got });
        }
        self.new_blobs.insert(got.clone(), scratch_file);
        self.paths.insert(path, got);
        Ok(())
    }

    /// Adds bytes that no file of the archive holds.
    pub(super) fn add_bytes(&mut self, bytes: &[u8]) -> Result<Digest, ArchiveError> {
        let path = format!("generated/{}", self.serial);
        self.add_file(path.clone(), &mut &*bytes, 0)?;
        self.digest_at(&path).cloned().ok_or(ArchiveError::NoImage)
    }

    /// Adds a second path for a file.
    pub(super) fn alias(&mut self, path: String, target: &str) {
        if let Some(digest) = self.paths.get(target).cloned() {
            self.paths.insert(path, digest);
        }
    }

    /// Digest of the file at a path.
    pub(super) fn digest_at(&self, path: &str) -> Option<&Digest> {
        self.paths.get(path)
    }

    pub(super) fn has(&self, digest: &Digest) -> bool {
        self.new_blobs.contains_key(digest) || self.blobs.has(digest)
    }

    fn blob_path(&self, digest: &Digest) -> PathBuf {
        self.new_blobs.get(digest).cloned().unwrap_or_else(|| self.blobs.path(digest))
    }

    pub(super) fn length(&self, digest: &Digest) -> io::Result<u64> {
        std::fs::metadata(self.blob_path(digest)).map(|meta| meta.len())
    }

    /// Reads the first bytes of a blob.
    pub(super) fn head<const N: usize>(&self, digest: &Digest) -> io::Result<Vec<u8>> {
        let mut head = Vec::new();
        File::open(self.blob_path(digest))?.take(N as u64).read_to_end(&mut head)?;
        Ok(head)
    }

    /// Reads a manifest or config. Fails for content that is too long to be one.
    pub(super) fn document(&self, digest: &Digest) -> io::Result<Vec<u8>> {
        let length = self.length(digest)?;
        if length > DOCUMENT_LENGTH_MAX as u64 {
            let why = format!("{digest} has {length} bytes, and a manifest has at most {DOCUMENT_LENGTH_MAX}");
            return Err(io::Error::new(io::ErrorKind::InvalidData, why));
        }
        std::fs::read(self.blob_path(digest))
    }

    /// Moves a blob into the store, durably.
    pub(super) fn move_to_store(&mut self, digest: &Digest) -> io::Result<()> {
        let Some(path) = self.new_blobs.remove(digest) else { return Ok(()) };
        file_io::rename_durably(&File::open(&path)?, &path, &self.blobs.path(digest))
    }
}

fn copy(from: &mut impl Read, to: &Path) -> Result<Digest, CopyError> {
    let mut file = File::create(to).map_err(CopyError::Disk)?;
    let mut hasher = Hasher::default();
    let mut buffer = vec![0; BUFFER_SIZE];
    loop {
        match from.read(&mut buffer).map_err(CopyError::Source)? {
            0 => return Ok(hasher.finish()),
            count => {
                hasher.update(&buffer[..count]);
                file.write_all(&buffer[..count]).map_err(CopyError::Disk)?;
            }
        }
    }
}
