//! Pack files: encrypted blobs, then an encrypted header that lists them, then the header's length.

use std::io;

use rustic_core::FileType;
use rustic_core::repofile::{BlobType, IndexBlob, IndexPack, PackId};

use crate::backend::{Backend, if_present, name};
use crate::cipher::Cipher;

/// Size of the header's length.
const LENGTH_SIZE: u64 = 4;
/// Bits in the first byte of a header entry.
const TREE: u8 = 1;
const COMPRESSED: u8 = 2;

/// Reads the list of blobs from a pack of this size. Returns `None` if the pack is gone, or its header is damaged.
pub(crate) fn read_header(backend: &Backend, cipher: &Cipher, id: PackId, size: u32) -> io::Result<Option<IndexPack>> {
    let read = |range| if_present(backend.storage.read(&name(FileType::Pack, &id), Some(range)));
    let Some(end) = u64::from(size).checked_sub(LENGTH_SIZE) else { return Ok(None) };
    let length = read(end..end + LENGTH_SIZE)?.and_then(|bytes| take_number(&mut &bytes[..]));
    let start = length.and_then(|length| end.checked_sub(length.into())).filter(|start| *start < end);
    let Some(start) = start else { return Ok(None) };

    let blobs = read(start..end)?.and_then(|header| parse_header(&cipher.decrypt(&header)?));
    Ok(blobs.map(|blobs| IndexPack { id, blobs, ..IndexPack::default() }).filter(|pack| pack.pack_size() == size))
}

fn take_number(bytes: &mut &[u8]) -> Option<u32> {
    let (number, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(u32::from_le_bytes(*number))
}

fn parse_header(mut header: &[u8]) -> Option<Vec<IndexBlob>> {
    let (mut blobs, mut offset) = (Vec::new(), 0_u32);
    while let Some((&kind, mut rest)) = header.split_first() {
        let length = take_number(&mut rest)?;
        let uncompressed_length = if kind & COMPRESSED == 0 { None } else { Some(take_number(&mut rest)?) };
        let (id, rest) = rest.split_first_chunk::<32>()?;

        // The library does not export the type of a blob's location.
        let blob = serde_json::json!({
            "id": hex::encode(id),
            "type": if kind & TREE == 0 { BlobType::Data } else { BlobType::Tree },
            "offset": offset,
            "length": length,
            "uncompressed_length": uncompressed_length,
        });
        blobs.push(serde_json::from_value(blob).ok()?);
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

/// Writes the intact blobs of a damaged pack to a new one. Returns `None` if there are none.
pub(crate) fn salvage(
    backend: &Backend,
    cipher: &Cipher,
    pack: &IndexPack,
    content: &[u8],
) -> io::Result<Option<IndexPack>> {
    let mut blobs = intact_blobs(cipher, pack, content);
    if blobs.is_empty() {
        return Ok(None);
    }

    let (mut file, mut header, mut offset) = (Vec::new(), Vec::new(), 0);
    for blob in &mut blobs {
        file.extend_from_slice(encrypted_blob(content, blob).unwrap_or_default());
        blob.location.offset = offset;
        offset += blob.location.length;

        let uncompressed_length = blob.location.uncompressed_length;
        let kind = if blob.tpe == BlobType::Tree { TREE } else { 0 };
        header.push(if uncompressed_length.is_some() { kind | COMPRESSED } else { kind });
        header.extend(blob.location.length.to_le_bytes());
        header.extend(uncompressed_length.iter().flat_map(|length| length.get().to_le_bytes()));
        header.extend(hex::decode(blob.id.to_hex().as_str()).map_err(io::Error::other)?);
    }

    let header = cipher.encrypt(&header)?;
    file.extend_from_slice(&header);
    file.extend(u32::try_from(header.len()).map_err(io::Error::other)?.to_le_bytes());
    let id = backend.add(FileType::Pack, file.into())?;
    Ok(Some(IndexPack { id: id.into(), blobs, ..IndexPack::default() }))
}
