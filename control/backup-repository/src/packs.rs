//! Writes blobs and snapshots that the library has not produced itself. It has no public function for that.

use std::collections::HashSet;
use std::io;

use aes256ctr_poly1305aes::aead::Aead;
use aes256ctr_poly1305aes::{Aes256CtrPoly1305Aes, Key, Nonce};
use rustic_core::repofile::{BlobType, SnapshotFile, SnapshotId};
use rustic_core::{FileType, Id, WriteBackend};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::{Repository, Result};

/// The first version of the repository format that has compression.
const COMPRESSION_VERSION: u32 = 2;

/// Returns the ID of a blob or file.
pub(crate) fn id_of(content: &[u8]) -> Id {
    Id::new(Sha256::digest(content).into())
}

/// A pack that is being filled with blobs of one type.
pub(crate) struct Pack {
    kind: BlobType,
    content: Vec<u8>,
    header: Vec<u8>,
    /// The entries of the blobs in an index file.
    blobs: Vec<Value>,
    ids: HashSet<[u8; 32]>,
}

impl Pack {
    pub(crate) fn new(kind: BlobType) -> Self {
        Self { kind, content: Vec::new(), header: Vec::new(), blobs: Vec::new(), ids: HashSet::new() }
    }

    /// Adds a blob, unless the pack has it.
    pub(crate) fn add(&mut self, repository: &Repository, blob: &[u8]) -> io::Result<()> {
        let id: [u8; 32] = Sha256::digest(blob).into();
        if !self.ids.insert(id) {
            return Ok(());
        }

        let is_compressed = repository.open.config().version >= COMPRESSION_VERSION;
        let stored = if is_compressed {
            repository.encrypt(&zstd::bulk::compress(blob, zstd::DEFAULT_COMPRESSION_LEVEL)?)?
        } else {
            repository.encrypt(blob)?
        };
        let mut entry =
            json!({"id": Id::new(id), "type": self.kind, "offset": self.content.len(), "length": stored.len()});

        self.header.push(u8::from(self.kind == BlobType::Tree) | (u8::from(is_compressed) << 1));
        self.header.extend(length_field(&stored)?);
        if is_compressed {
            self.header.extend(length_field(blob)?);
            entry["uncompressed_length"] = blob.len().into();
        }
        self.header.extend(id);
        self.blobs.push(entry);
        self.content.extend(stored);
        Ok(())
    }
}

fn length_field(bytes: &[u8]) -> io::Result<[u8; 4]> {
    u32::try_from(bytes.len()).map(u32::to_le_bytes).map_err(io::Error::other)
}

impl Repository {
    /// Writes packs, and then the index file that makes their blobs known.
    pub(crate) fn write_packs(&mut self, packs: impl IntoIterator<Item = Pack>) -> Result<()> {
        let mut listed = Vec::new();
        for Pack { mut content, header, blobs, .. } in packs.into_iter().filter(|pack| !pack.blobs.is_empty()) {
            let header = self.encrypt(&header)?;
            content.extend(&header);
            content.extend(length_field(&header)?);
            listed.push(json!({"id": self.write_file(FileType::Pack, content)?, "blobs": blobs}));
        }

        if !listed.is_empty() {
            self.write_file(FileType::Index, self.encrypt(json!({"packs": listed}).to_string().as_bytes())?)?;
            self.forget_index();
        }
        Ok(())
    }

    /// Writes a new snapshot, and returns it with its ID.
    pub(crate) fn write_snapshot(&self, mut snapshot: SnapshotFile) -> Result<SnapshotFile> {
        snapshot.id = SnapshotId::default();
        let content = self.encrypt(&serde_json::to_vec(&snapshot).map_err(io::Error::from)?)?;
        snapshot.id = self.write_file(FileType::Snapshot, content)?.into();
        Ok(snapshot)
    }

    fn write_file(&self, kind: FileType, content: Vec<u8>) -> Result<Id> {
        let id = id_of(&content);
        self.check("store the files", self.backend.write_bytes(kind, &id, false, content.into())).map(|()| id)
    }

    /// Returns a random nonce, the ciphertext and its tag.
    fn encrypt(&self, plain: &[u8]) -> io::Result<Vec<u8>> {
        let master = self.open.key();
        let key = Key::from_exact_iter([master.encrypt, master.mac.k, master.mac.r].concat());
        let cipher = Aes256CtrPoly1305Aes::new(&key.ok_or_else(|| io::Error::other("the master key is invalid"))?);

        let nonce: [u8; 16] = rand::random();
        let encrypted = cipher.encrypt(&Nonce::from(nonce), plain).map_err(io::Error::other)?;
        Ok([&nonce[..], &encrypted].concat())
    }
}
