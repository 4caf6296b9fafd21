//! Proof that a client may use a workload's store.
//!
//! The server has a key. A workload's credential is derived from that key, the workload's name and its quota, so it is
//! valid for nothing else. Neither the key nor a credential is ever sent: each side signs the other's nonce.

use std::fmt;

use ring::hmac;
use ring::rand::{SecureRandom, SystemRandom};
use serde::{Deserialize, Serialize};

use crate::{Error, Result};

/// Maximum length of the name of a workload's store, which is that of its directory.
pub const MAX_NAME: usize = 200;

/// A random value that makes the proofs of one connection useless for another.
pub(super) type Nonce = [u8; 32];

/// The side of a connection that gives a proof.
#[derive(Clone, Copy)]
pub(super) enum Side {
    Client,
    Server,
}

/// The right to use one workload's store with a quota.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credential {
    pub(super) name: String,
    pub(super) quota: u64,
    token: Vec<u8>,
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credential").field("name", &self.name).field("quota", &self.quota).finish_non_exhaustive()
    }
}

impl Credential {
    /// Derives the credential for the store `name` from the server's key. `quota` is in bytes.
    #[must_use]
    pub fn derive(key: &[u8], name: &str, quota: u64) -> Self {
        let message = [b"store".as_slice(), &quota.to_be_bytes(), name.as_bytes()].concat();
        let token = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), &message).as_ref().to_vec();
        Self { name: name.to_owned(), quota, token }
    }

    /// Signs the nonces of the server and of the client.
    pub(super) fn prove(&self, side: Side, nonces: [&Nonce; 2]) -> Vec<u8> {
        hmac::sign(&self.key(), &transcript(side, nonces)).as_ref().to_vec()
    }

    /// Whether a proof is valid. It takes constant time.
    pub(super) fn accepts(&self, side: Side, nonces: [&Nonce; 2], proof: &[u8]) -> bool {
        hmac::verify(&self.key(), &transcript(side, nonces), proof).is_ok()
    }

    fn key(&self) -> hmac::Key {
        hmac::Key::new(hmac::HMAC_SHA256, &self.token)
    }
}

fn transcript(side: Side, nonces: [&Nonce; 2]) -> Vec<u8> {
    [[side as u8].as_slice(), nonces[0], nonces[1]].concat()
}

/// Whether a store can have this name.
pub(super) fn is_valid_name(name: &str) -> bool {
    let is_allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.');
    (1..=MAX_NAME).contains(&name.len()) && name.bytes().all(is_allowed) && !name.starts_with('.')
}

pub(super) fn random<const N: usize>() -> Result<[u8; N]> {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).map_err(|_| Error::failed("get random numbers", "the system has none"))?;
    Ok(bytes)
}
