//! Reads and writes pack files, for which the library has no public functions.
//!
//! A pack has encrypted blobs, then an encrypted header that lists them, and then the header's length.

use std::collections::HashSet;
use std::io;

use rustic_core::repofile::{BlobType, IndexBlob, IndexPack, PackId, SnapshotFile, SnapshotId};
use rustic_core::{FileType, Id};

use crate::backend::{Backend, if_present, name};
use crate::cipher::{Cipher, hash};
use crate::{Repository, Result};

/// The first version of the repository format that has compression.
const COMPRESSION_VERSION: u32 = 2;
/// Size of the header's length.
const LENGTH_SIZE: u64 = 4;
/// Bits in the first byte of a header entry.
const TREE: u8 = 1;
const COMPRESSED: u8 = 2;

/// A pack that is being filled with blobs of one type.
pub(crate) struct Pack {
    kind: BlobType,
    content: Vec<u8>,
    blobs: Vec<IndexBlob>,
    ids: HashSet<Id>,
}

impl Pack {
    pub(crate) fn new(kind: BlobType) -> Self {
        Self { kind, content: Vec::new(), blobs: Vec::new(), ids: HashSet::new() }
    }

    /// Adds a blob, unless the pack has it.
    pub(crate) fn add(&mut self, repository: &Repository, blob: &[u8]) -> io::Result<()> {
        let id = hash(blob);
        if !self.ids.insert(id) {
            return Ok(());
        }

        let is_compressed = repository.open.config().version >= COMPRESSION_VERSION;
        let stored = if is_compressed {
            repository.cipher.encrypt(&zstd::bulk::compress(blob, zstd::DEFAULT_COMPRESSION_LEVEL)?)?
        } else {
            repository.cipher.encrypt(blob)?
        };
        let uncompressed_length = is_compressed.then(|| length_of(blob)).transpose()?;
        self.push(index_blob(id, self.kind, 0, length_of(&stored)?, uncompressed_length)?, &stored)
    }

    /// Appends a blob that is already encrypted.
    fn push(&mut self, mut blob: IndexBlob, stored: &[u8]) -> io::Result<()> {
        blob.location.offset = length_of(&self.content)?;
        self.blobs.push(blob);
        self.content.extend_from_slice(stored);
        Ok(())
    }

    /// Writes the pack unless it is empty, and returns its entry for an index file.
    fn write(self, repository: &Repository) -> io::Result<Option<IndexPack>> {
        let (Self { mut content, blobs, .. }, mut header) = (self, Vec::new());
        if blobs.is_empty() {
            return Ok(None);
        }

        for IndexBlob { id, tpe, location } in &blobs {
            let flags = if *tpe == BlobType::Tree { TREE } else { 0 };
            header.push(if location.uncompressed_length.is_some() { flags | COMPRESSED } else { flags });
            header.extend(location.length.to_le_bytes());
            header.extend(location.uncompressed_length.iter().flat_map(|length| length.get().to_le_bytes()));
            header.extend(hex::decode(id.to_hex().as_str()).map_err(io::Error::other)?);
        }

        let header = repository.cipher.encrypt(&header)?;
        content.extend_from_slice(&header);
        content.extend(length_of(&header)?.to_le_bytes());
        let id = repository.backend.add(FileType::Pack, content.into())?;
        Ok(Some(index_pack(id.into(), blobs)))
    }
}

/// Returns the entry of a pack in the index.
pub(crate) fn index_pack(id: PackId, blobs: Vec<IndexBlob>) -> IndexPack {
    let mut pack = IndexPack::default();
    (pack.id, pack.blobs) = (id, blobs);
    pack
}

fn length_of(bytes: &[u8]) -> io::Result<u32> {
    u32::try_from(bytes.len()).map_err(io::Error::other)
}

/// Goes through JSON, because the library does not export the type of a blob's location.
fn index_blob(id: Id, kind: BlobType, offset: u32, length: u32, uncompressed: Option<u32>) -> io::Result<IndexBlob> {
    let blob = serde_json::json!({
        "id": id, "type": kind, "offset": offset, "length": length, "uncompressed_length": uncompressed,
    });
    Ok(serde_json::from_value(blob)?)
}

/// Reads the list of blobs from a pack of this size. Returns `None` if the pack is gone, or its header is damaged.
pub(crate) fn read_header(backend: &Backend, cipher: &Cipher, id: PackId, size: u32) -> io::Result<Option<IndexPack>> {
    let read = |range| if_present(backend.storage.read(&name(FileType::Pack, &id), Some(range)));
    let Some(end) = u64::from(size).checked_sub(LENGTH_SIZE) else { return Ok(None) };
    let length = read(end..end + LENGTH_SIZE)?.and_then(|bytes| take_number(&mut &bytes[..]));
    let start = length.and_then(|length| end.checked_sub(length.into())).filter(|start| *start < end);
    let Some(start) = start else { return Ok(None) };

    let blobs = read(start..end)?.and_then(|header| parse_header(&cipher.decrypt(&header)?));
    Ok(blobs.map(|blobs| index_pack(id, blobs)).filter(|pack| pack.pack_size() == size))
}

fn take_number(bytes: &mut &[u8]) -> Option<u32> {
    let (number, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(u32::from_le_bytes(*number))
}

fn parse_header(mut header: &[u8]) -> Option<Vec<IndexBlob>> {
    let (mut blobs, mut offset) = (Vec::new(), 0_u32);
    while let Some((&flags, mut rest)) = header.split_first() {
        let length = take_number(&mut rest)?;
        let uncompressed_length = if flags & COMPRESSED == 0 { None } else { Some(take_number(&mut rest)?) };
        let (id, rest) = rest.split_first_chunk::<32>()?;

        let kind = if flags & TREE == 0 { BlobType::Data } else { BlobType::Tree };
        blobs.push(index_blob(Id::new(*id), kind, offset, length, uncompressed_length).ok()?);
        (header, offset) = (rest, offset.checked_add(length)?);
    }
    Some(blobs)
}

fn encrypted_blob<'a>(content: &'a [u8], blob: &IndexBlob) -> Option<&'a [u8]> {
    content.get(blob.location.offset as usize..)?.get(..blob.location.length as usize)
}

/// Returns the blobs of a damaged pack that are still authentic.
pub(crate) fn intact_blobs(cipher: &Cipher, pack: &IndexPack, content: &[u8]) -> Vec<IndexBlob> {
    let is_intact = |blob: &&IndexBlob| encrypted_blob(content, blob).and_then(|it| cipher.decrypt(it)).is_some();
    pack.blobs.iter().filter(is_intact).copied().collect()
}

impl Repository {
    /// Writes packs, and then the index file that makes their blobs known.
    pub(crate) fn write_packs(&mut self, packs: impl IntoIterator<Item = Pack>) -> Result<()> {
        let listed = packs.into_iter().filter_map(|pack| pack.write(self).transpose());
        let listed = listed.collect::<io::Result<Vec<_>>>()?;
        if !listed.is_empty() {
            self.add_to_index(listed)?;
            self.forget_index();
        }
        Ok(())
    }

    /// Writes the intact blobs of a damaged pack to a new one. Returns `None` if there are none.
    pub(crate) fn salvage(&self, damaged: &IndexPack, content: &[u8]) -> io::Result<Option<IndexPack>> {
        let mut pack = Pack::new(damaged.blob_type());
        for blob in intact_blobs(&self.cipher, damaged, content) {
            pack.push(blob, encrypted_blob(content, &blob).unwrap_or_default())?;
        }
        pack.write(self)
    }

    /// Writes a new snapshot, and returns it with its ID.
    pub(crate) fn write_snapshot(&self, mut snapshot: SnapshotFile) -> Result<SnapshotFile> {
        snapshot.id = SnapshotId::default();
        snapshot.id = self.backend.add(FileType::Snapshot, self.cipher.encode(&snapshot)?)?.into();
        Ok(snapshot)
    }
}
