//! The encryption of restic's files, for those that the library cannot read or write.

use std::io;

use aes256ctr_poly1305aes::aead::Aead;
use aes256ctr_poly1305aes::{Aes256CtrPoly1305Aes, Key, Nonce};
use bytes::Bytes;
use rustic_core::Id;
use rustic_core::repofile::MasterKey;
use serde::Serialize;
use serde::de::DeserializeOwned;
use sha2::{Digest, Sha256};

const NONCE_SIZE: usize = 16;
/// First byte of a JSON file that is compressed with Zstandard.
const COMPRESSED: u8 = 2;
/// Maximum size of a decompressed file. Only locks are read this way.
const DECOMPRESSED_MAX: usize = 1 << 20;

/// Returns the ID of a blob or file with this content.
pub(crate) fn hash(content: &[u8]) -> Id {
    Id::new(Sha256::digest(content).into())
}

/// AES-256 in counter mode with Poly1305-AES, under a repository's master key.
#[derive(Clone)]
pub(crate) struct Cipher(Key);

impl std::fmt::Debug for Cipher {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Cipher")
    }
}

impl Cipher {
    pub(crate) fn new(master: &MasterKey) -> Self {
        let mut key = Key::default();
        let parts = master.encrypt.iter().chain(&master.mac.k).chain(&master.mac.r);
        key.iter_mut().zip(parts).for_each(|(byte, part)| *byte = *part);
        Self(key)
    }

    pub(crate) fn encrypt(&self, plain: &[u8]) -> io::Result<Vec<u8>> {
        let nonce: [u8; NONCE_SIZE] = rand::random();
        let sealed =
            Aes256CtrPoly1305Aes::new(&self.0).encrypt(&Nonce::from(nonce), plain).map_err(io::Error::other)?;
        Ok([nonce.as_slice(), &sealed].concat())
    }

    /// Returns `None` if the data is damaged, or has another key.
    pub(crate) fn decrypt(&self, data: &[u8]) -> Option<Vec<u8>> {
        let (nonce, sealed) = data.split_first_chunk::<NONCE_SIZE>()?;
        Aes256CtrPoly1305Aes::new(&self.0).decrypt(&Nonce::from(*nonce), sealed).ok()
    }

    /// Returns the content of a JSON file. It is not compressed, which both versions of the format allow.
    pub(crate) fn encode(&self, value: &impl Serialize) -> io::Result<Bytes> {
        Ok(self.encrypt(&serde_json::to_vec(value)?)?.into())
    }

    /// Parses a JSON file. Returns `None` if it is damaged.
    pub(crate) fn decode<T: DeserializeOwned>(&self, content: &[u8]) -> Option<T> {
        let plain = self.decrypt(content)?;
        match plain.split_first()? {
            (&COMPRESSED, frame) => serde_json::from_slice(&zstd::bulk::decompress(frame, DECOMPRESSED_MAX).ok()?).ok(),
            _ => serde_json::from_slice(&plain).ok(),
        }
    }
}
