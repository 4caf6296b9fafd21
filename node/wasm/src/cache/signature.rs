//! Signatures of code that another node compiled. The settings of a node list the compile nodes' keys that it trusts.
//!
//! Compiled code is native code. Every node that trusts a key loads the code that it signed, so only the compile node
//! has the key, and a signature is valid for one artifact, one engine and one kind of processor.

use std::fmt;
use std::fs::File;
use std::io;
use std::path::Path;
use std::str::FromStr;

use ring::rand::SystemRandom;
use ring::signature::{ED25519, ED25519_PUBLIC_KEY_LEN, Ed25519KeyPair, KeyPair, UnparsedPublicKey};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::{Cache, CacheError, Digest, create_private, io_at, read_in_chunks};

/// Domain separation: prefix of every signed message.
const PURPOSE: &[u8] = b"bireme compiled code, version 1\0";

/// Prefix of a public key's text.
const SCHEME: &str = "ed25519:";

/// Signing key of a compile node. Never printed.
pub struct Signer(Ed25519KeyPair);

impl fmt::Debug for Signer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Signer").field(&self.public_key().to_string()).finish()
    }
}

/// Public key of a compile node. Its text is `ed25519:` and 64 hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct PublicKey([u8; ED25519_PUBLIC_KEY_LEN]);

/// Invalid public key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not a public key: expected `ed25519:` and 64 hexadecimal digits, as in signer.pub of the compile node"
)]
pub struct PublicKeyError(String);

impl FromStr for PublicKey {
    type Err = PublicKeyError;

    fn from_str(text: &str) -> Result<Self, PublicKeyError> {
        let mut bytes = [0; ED25519_PUBLIC_KEY_LEN];
        let invalid = || PublicKeyError(text.to_owned());
        let digits = text.trim().strip_prefix(SCHEME).ok_or_else(invalid)?;
        hex::decode_to_slice(digits, &mut bytes).map_err(|_| invalid())?;
        Ok(Self(bytes))
    }
}

impl TryFrom<String> for PublicKey {
    type Error = PublicKeyError;

    fn try_from(text: String) -> Result<Self, PublicKeyError> {
        text.parse()
    }
}

impl From<PublicKey> for String {
    fn from(key: PublicKey) -> Self {
        key.to_string()
    }
}

impl fmt::Display for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{SCHEME}{}", hex::encode(self.0))
    }
}

impl Signer {
    /// Reads the key in `dir`, or creates it. `signer.pub` beside it holds the public key.
    ///
    /// # Errors
    /// The file cannot be read or created, or holds no key.
    pub fn open(dir: &Path) -> Result<Self, CacheError> {
        let path = dir.join("signer.key");
        let damaged = || CacheError::Signer { path: path.clone() };
        let document = match std::fs::read(&path) {
            Ok(document) => document,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let document = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).map_err(|_| damaged())?;
                let mut file = create_private(&path, 0o600).map_err(io_at("create", &path))?;
                io::Write::write_all(&mut file, document.as_ref())
                    .and_then(|()| file.sync_all())
                    .and_then(|()| file_io::sync_parent(&path))
                    .map_err(io_at("write", &path))?;
                document.as_ref().to_vec()
            }
            Err(cause) => return Err(io_at("read", &path)(cause)),
        };
        let signer = Self(Ed25519KeyPair::from_pkcs8(&document).map_err(|_| damaged())?);
        let public = dir.join("signer.pub");
        std::fs::write(&public, format!("{}\n", signer.public_key())).map_err(io_at("write", &public))?;
        Ok(signer)
    }

    /// Returns the public key.
    #[must_use]
    pub fn public_key(&self) -> PublicKey {
        let mut bytes = [0; ED25519_PUBLIC_KEY_LEN];
        bytes.copy_from_slice(self.0.public_key().as_ref());
        PublicKey(bytes)
    }
}

impl Cache {
    /// Signs code that [`Cache::get`] returned for this artifact.
    ///
    /// # Errors
    /// The code cannot be read.
    pub fn sign(&self, signer: &Signer, digest: Digest, code: &mut File) -> io::Result<Vec<u8>> {
        Ok(signer.0.sign(&self.signed_message(digest, code)?).as_ref().to_vec())
    }

    /// Adds code that another node compiled for this artifact, at `code` in this cache's directory (see
    /// [`Cache::scratch`]), if one of the trusted keys signed it.
    ///
    /// # Errors
    /// [`CacheError::Untrusted`], or the code cannot be read or stored.
    pub fn insert_signed(
        &self,
        digest: Digest,
        code: &Path,
        signature: &[u8],
        trusted: &[PublicKey],
    ) -> Result<(), CacheError> {
        let mut file = File::open(code).map_err(io_at("open", code))?;
        let message = self.signed_message(digest, &mut file).map_err(io_at("read", code))?;
        let is_valid = |key: &PublicKey| UnparsedPublicKey::new(&ED25519, &key.0).verify(&message, signature).is_ok();
        if !trusted.iter().any(is_valid) {
            return Err(CacheError::Untrusted { digest });
        }
        self.insert(digest, code).map(drop)
    }

    /// Returns the signed message: the code's hash, with the artifact, engine and processor that it is for.
    fn signed_message(&self, digest: Digest, code: &mut File) -> io::Result<Vec<u8>> {
        let mut hash = Sha256::new();
        read_in_chunks(code, |chunk| hash.update(chunk))?;
        Ok([PURPOSE, digest.as_bytes(), self.fingerprint.as_bytes(), &hash.finalize()].concat())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn foreign_code_needs_a_trusted_signature_for_its_artifact() {
        let dirs = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
        let [compiler, other] = dirs.each_ref().map(|dir| Cache::open(dir.path()).unwrap());
        let signer = Signer::open(dirs[0].path()).unwrap();
        let untrusted_key = Signer::open(dirs[1].path()).unwrap().public_key();
        assert_eq!(Signer::open(dirs[0].path()).unwrap().public_key(), signer.public_key(), "the key is stored");
        let published = std::fs::read_to_string(dirs[0].path().join("signer.pub")).unwrap();
        assert_eq!(published.parse::<PublicKey>().unwrap(), signer.public_key());
        let digest = Digest::of(b"artifact");
        let other_digest = Digest::of(b"another");
        let code_file = |content: &[u8]| {
            let path = other.scratch();
            std::fs::write(&path, content).unwrap();
            path
        };
        let code_path = compiler.scratch();
        std::fs::write(&code_path, b"code").unwrap();
        let signature = compiler.sign(&signer, digest, &mut compiler.insert(digest, &code_path).unwrap()).unwrap();
        let trusted_keys = [signer.public_key()];
        for (digest, content, trusted) in [
            (digest, b"c0de", &trusted_keys[..]),
            (other_digest, b"code", &trusted_keys),
            (digest, b"code", &[]),
            (digest, b"code", &[untrusted_key]),
        ] {
            let error = other.insert_signed(digest, &code_file(content), &signature, trusted).unwrap_err();
            assert!(matches!(error, CacheError::Untrusted { .. }), "{error}");
            assert!(other.get(digest).is_none());
        }
        other.insert_signed(digest, &code_file(b"code"), &signature, &[untrusted_key, signer.public_key()]).unwrap();
        assert!(other.get(digest).is_some());
    }

    #[test]
    fn invalid_public_keys_are_rejected() {
        for wrong in ["", "ed25519:", "ed25519:00", &format!("rsa:{}", "0".repeat(64))] {
            assert!(wrong.parse::<PublicKey>().unwrap_err().to_string().contains("64 hexadecimal digits"));
        }
    }
}
