//! Copies a volume from one node to another.

use crate::{Chunk, Item, Kind, Result, Session, TransferError};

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

    let (total, mut done) = (listing.iter().map(|entry| entry.size).sum(), 0);
    for entry in listing {
        let (mut has_content, path) = (entry.kind == Kind::File, entry.path().to_owned());
        to.upload(&Item::Entry(entry))?;

        while has_content {
            match from.next_chunk()? {
                Chunk::Data(data) => {
                    done += data.len() as u64;
                    progress(done, total);
                    to.upload(&Item::Data(data))?;
                }
                Chunk::End { is_intact: true } => has_content = false,
                Chunk::End { is_intact: false } => return Err(TransferError::Changed(path)),
            }
        }
    }
    Ok(total)
}
