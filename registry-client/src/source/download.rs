//! The destination of a blob's bytes while they arrive.

use std::io;

use crate::blobs::BlobWriter;
use crate::digest::{Digest, Hasher};
use crate::keyed_lock::KeyGuard;

/// The bytes of a blob that have arrived.
pub(super) enum Download {
    /// They are written to the store.
    Stored(BlobWriter),
    /// They are only hashed, because the store has the blob already.
    Hashed { hasher: Hasher, length: u64, _guard: KeyGuard },
}

impl Download {
    pub(super) fn hashed(guard: KeyGuard) -> Self {
        Self::Hashed { hasher: Hasher::default(), length: 0, _guard: guard }
    }

    pub(super) fn length(&self) -> u64 {
        match self {
            Self::Stored(writer) => writer.length(),
            Self::Hashed { length, .. } => *length,
        }
    }

    /// Returns the digest of the bytes so far.
    pub(super) fn digest(&self) -> Digest {
        match self {
            Self::Stored(writer) => writer.digest(),
            Self::Hashed { hasher, .. } => hasher.clone().finish(),
        }
    }

    pub(super) fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self {
            Self::Stored(writer) => writer.write(bytes)?,
            Self::Hashed { hasher, length, .. } => {
                hasher.update(bytes);
                *length += bytes.len() as u64;
            }
        }
        Ok(())
    }

    /// Forgets the bytes so far.
    pub(super) fn restart(&mut self) -> io::Result<()> {
        match self {
            Self::Stored(writer) => writer.restart()?,
            Self::Hashed { hasher, length, .. } => (*hasher, *length) = (Hasher::default(), 0),
        }
        Ok(())
    }

    /// Leaves nothing for a later attempt.
    pub(super) fn discard(&mut self) {
        if let Self::Stored(writer) = self {
            writer.discard();
        }
    }
}
