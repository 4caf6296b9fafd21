//! Copies a volume from one node to another.

use crate::{Chunk, Item, Kind, Result, Session, TransferError, total_size};

/// Passes the files of the first open volume of `from` to the upload that `to` has begun. Returns their size.
///
/// `progress` gets the number of bytes that are done, and their total.
///
/// # Errors
/// [`TransferError::Changed`] if something writes to the volume, or if either session fails.
pub fn relay(from: &Session, to: &Session, progress: &dyn Fn(u64, u64)) -> Result<u64> {
    let listing = from.scan(0)?;
    let files = (0..).zip(&listing).filter(|(_, entry)| entry.kind == Kind::File);
    from.request_files(0, files.map(|(position, _)| position).collect())?;

    let (total, mut done) = (total_size(&listing), 0);
    for entry in listing {
        let (has_content, path) = (entry.kind == Kind::File, entry.path().to_owned());
        to.upload(&Item::Entry(entry))?;
        if !has_content {
            continue;
        }

        loop {
            let (length, item) = match from.next_chunk()? {
                Chunk::Data(data) => (data.len() as u64, Item::Data(data)),
                Chunk::Hole(length) => (length, Item::Hole(length)),
                Chunk::End { is_intact: true } => break,
                Chunk::End { is_intact: false } => return Err(TransferError::Changed(path)),
            };
            done = length.saturating_add(done);
            progress(done, total);
            to.upload(&item)?;
        }
    }
    Ok(total)
}
