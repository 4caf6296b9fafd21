//! Encryption keys of the operator: the first one encrypts, all of them decrypt.
//!
//! They encrypt only the keys of files. Every file has a random key of its own, which it holds in wrapped form.

use std::fmt;
use std::io;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use crate::Random;

/// A key of the operator, for AES-256.
type OperatorKey = [u8; 32];

/// Key of one file: two AES-256 keys, as XTS needs.
pub type FileKey = [u8; 64];

/// The line that stands for no encryption: new files are plain.
const IDENTITY: &str = "identity";

/// Bytes of a key's digest that identify it in wrapped keys and messages.
const FINGERPRINT_SIZE: usize = 4;

/// The operator's keys, the newest first. Their text has one key per line, or the word `identity` for no encryption.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EncryptionKeys(Vec<Option<OperatorKey>>);

/// An invalid list of keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseKeysError {
    /// The text has no key.
    #[error("it contains no key; generate one with `head -c 32 /dev/urandom | base64`")]
    Empty,
    /// A line is not a key.
    #[error(
        "line {0} is not a valid key: expected 32 bytes in base64; generate one with `head -c 32 /dev/urandom | base64`"
    )]
    Line(usize),
}

/// The key of a file can't be unwrapped.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FileKeyError {
    /// It is wrapped by a key that is not among those given.
    #[error("it is encrypted with key {wanted}, and {given}")]
    Missing {
        /// Fingerprint of the key that is needed.
        wanted: String,
        /// The keys that are given.
        given: String,
    },
    /// The wrapped key is damaged.
    #[error("its data encryption key is corrupted")]
    Damaged,
}

impl From<FileKeyError> for io::Error {
    fn from(error: FileKeyError) -> Self {
        let kind = match error {
            FileKeyError::Missing { .. } => io::ErrorKind::PermissionDenied,
            FileKeyError::Damaged => io::ErrorKind::InvalidData,
        };
        Self::new(kind, error)
    }
}

impl fmt::Debug for EncryptionKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "EncryptionKeys({})", self.describe_keys())
    }
}

fn fingerprint(key: &OperatorKey) -> [u8; FINGERPRINT_SIZE] {
    let mut fingerprint = [0; FINGERPRINT_SIZE];
    fingerprint.copy_from_slice(&digest(&SHA256, key).as_ref()[..FINGERPRINT_SIZE]);
    fingerprint
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn cipher(key: &[u8]) -> io::Result<LessSafeKey> {
    let key = UnboundKey::new(&AES_256_GCM, key).map_err(|_| io::Error::other("the key has the wrong length"))?;
    Ok(LessSafeKey::new(key))
}

fn seal(cipher: &LessSafeKey, nonce: [u8; NONCE_LEN], mut bytes: Vec<u8>) -> io::Result<Vec<u8>> {
    let result = cipher.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut bytes);
    result.map_err(|_| io::Error::other("the data is too large to encrypt"))?;
    Ok(bytes)
}

/// Returns `None` if the bytes were changed since they were encrypted.
fn open(cipher: &LessSafeKey, nonce: [u8; NONCE_LEN], mut bytes: Vec<u8>) -> Option<Vec<u8>> {
    let length = cipher.open_in_place(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut bytes).ok()?.len();
    bytes.truncate(length);
    Some(bytes)
}

impl EncryptionKeys {
    /// No keys: new files are plain, and encrypted files can't be read.
    #[must_use]
    pub fn none() -> Self {
        Self(vec![None])
    }

    /// Parses the content of a key file. Empty lines and lines that begin with `#` are ignored.
    ///
    /// # Errors
    /// [`ParseKeysError`] if the text has no key, or a line is not a key.
    pub fn parse(text: &str) -> Result<Self, ParseKeysError> {
        let lines =
            (1..).zip(text.lines().map(str::trim)).filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
        let keys = lines.map(|(number, line)| match line {
            IDENTITY => Ok(None),
            key => {
                let key = STANDARD.decode(key).ok().and_then(|key| OperatorKey::try_from(key).ok());
                key.map(Some).ok_or(ParseKeysError::Line(number))
            }
        });
        let keys: Vec<_> = keys.collect::<Result<_, _>>()?;
        if keys.is_empty() { Err(ParseKeysError::Empty) } else { Ok(Self(keys)) }
    }

    /// Whether new files are encrypted.
    #[must_use]
    pub fn encrypts_new_files(&self) -> bool {
        matches!(self.0.first(), Some(Some(_)))
    }

    /// Whether these keys decrypt the files that `writer` creates.
    #[must_use]
    pub fn can_decrypt(&self, writer: &Self) -> bool {
        writer.0.first().is_none_or(|newest| newest.is_none() || self.0.contains(newest))
    }

    /// Returns the content of a key file with these keys.
    #[must_use]
    pub fn to_text(&self) -> String {
        self.0.iter().map(|key| key.map_or_else(|| IDENTITY.to_owned(), |key| STANDARD.encode(key)) + "\n").collect()
    }

    fn describe_keys(&self) -> String {
        let fingerprints: Vec<_> = self.0.iter().flatten().map(|key| hex(&fingerprint(key))).collect();
        if fingerprints.is_empty() {
            "no key is given".to_owned()
        } else {
            format!("only {} is given", fingerprints.join(", "))
        }
    }

    /// Returns a new key for a file, plain and wrapped; `None` if new files are plain.
    ///
    /// # Errors
    /// When the key can't be encrypted.
    pub fn generate_file_key(&self, random: &Random) -> io::Result<Option<(FileKey, Vec<u8>)>> {
        let Some(Some(newest)) = self.0.first() else { return Ok(None) };
        let mut key = [0; size_of::<FileKey>()];
        let mut nonce = [0; NONCE_LEN];
        random.fill(&mut key);
        random.fill(&mut nonce);
        let sealed = seal(&cipher(newest)?, nonce, key.to_vec())?;
        Ok(Some((key, [&fingerprint(newest)[..], &nonce, &sealed].concat())))
    }

    /// Unwraps the key of a file. Also returns whether the newest key wrapped it.
    ///
    /// # Errors
    /// [`FileKeyError`] if the wrapping key is missing, or the wrapped key is damaged.
    pub fn unwrap_file_key(&self, wrapped: &[u8]) -> Result<(FileKey, bool), FileKeyError> {
        let (wrapping_key, rest) = wrapped.split_at_checked(FINGERPRINT_SIZE).ok_or(FileKeyError::Damaged)?;
        let (nonce, sealed) = rest.split_first_chunk::<NONCE_LEN>().ok_or(FileKeyError::Damaged)?;
        let position = self.0.iter().position(|key| key.is_some_and(|key| fingerprint(&key) == wrapping_key));
        let missing = || FileKeyError::Missing { wanted: hex(wrapping_key), given: self.describe_keys() };
        let (nth, key) = position.and_then(|nth| Some((nth, self.0.get(nth)?.as_ref()?))).ok_or_else(missing)?;
        let cipher = cipher(key).map_err(|_| FileKeyError::Damaged)?;
        let key = open(&cipher, *nonce, sealed.to_vec()).and_then(|key| FileKey::try_from(key).ok());
        Ok((key.ok_or(FileKeyError::Damaged)?, nth == 0))
    }
}

/// Encrypts or decrypts the chunks of one file, in order.
#[derive(Debug)]
pub struct ChunkCipher {
    cipher: LessSafeKey,
    next: u64,
}

impl ChunkCipher {
    /// Starts with the first chunk.
    ///
    /// # Errors
    /// Never, as the key's length is fixed.
    pub fn new(key: &FileKey) -> io::Result<Self> {
        Ok(Self { cipher: cipher(&key[..size_of::<OperatorKey>()])?, next: 0 })
    }

    fn nonce(&mut self) -> [u8; NONCE_LEN] {
        let mut nonce = [0; NONCE_LEN];
        nonce[..size_of::<u64>()].copy_from_slice(&self.next.to_le_bytes());
        self.next += 1;
        nonce
    }

    /// Encrypts the next chunk.
    ///
    /// # Errors
    /// When the chunk is too long.
    pub fn seal(&mut self, chunk: Vec<u8>) -> io::Result<Vec<u8>> {
        let nonce = self.nonce();
        seal(&self.cipher, nonce, chunk)
    }

    /// Decrypts the next chunk; returns `None` if it is damaged or out of order.
    pub fn open(&mut self, chunk: Vec<u8>) -> Option<Vec<u8>> {
        let nonce = self.nonce();
        open(&self.cipher, nonce, chunk)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Text of a key whose bytes all have this value.
    fn text(byte: u8) -> String {
        STANDARD.encode([byte; 32])
    }

    #[test]
    fn the_first_key_encrypts_and_all_keys_decrypt() {
        let random = Random::seeded(1);
        let parse = |lines: &[String]| EncryptionKeys::parse(&lines.join("\n")).unwrap();
        let old = parse(&[text(1)]);
        let both = parse(&["# newest first".into(), text(2), String::new(), text(1)]);
        let (key, wrapped) = old.generate_file_key(&random).unwrap().unwrap();
        assert_eq!(
            (old.unwrap_file_key(&wrapped), both.unwrap_file_key(&wrapped)),
            (Ok((key, true)), Ok((key, false)))
        );
        let (_, wrapped) = both.generate_file_key(&random).unwrap().unwrap();
        let message = old.unwrap_file_key(&wrapped).unwrap_err().to_string();
        assert_eq!(message, "it is encrypted with key 75877bb4, and only 72cd6e84 is given");
        assert!(EncryptionKeys::none().unwrap_file_key(&wrapped).unwrap_err().to_string().contains("no key is given"));
        let mut damaged = wrapped;
        *damaged.last_mut().unwrap() ^= 1;
        assert_eq!(both.unwrap_file_key(&damaged), Err(FileKeyError::Damaged));
        assert_eq!(parse(&[IDENTITY.into(), text(1)]).generate_file_key(&random).unwrap(), None);
    }

    #[test]
    fn an_invalid_key_is_reported_with_its_line() {
        assert_eq!(EncryptionKeys::parse("# nothing\n\n"), Err(ParseKeysError::Empty));
        assert_eq!(EncryptionKeys::parse(&format!("{}\nsecret", text(1))), Err(ParseKeysError::Line(2)));
        assert_eq!(EncryptionKeys::parse("AAAA"), Err(ParseKeysError::Line(1)));
        assert!(!format!("{:?}", EncryptionKeys::parse(&text(1)).unwrap()).contains("AQEB"));
    }

    #[test]
    fn chunks_decrypt_only_in_order() {
        let key = [7; 64];
        let cipher = || ChunkCipher::new(&key).unwrap();
        let mut encrypting = cipher();
        let sealed: Vec<_> = ["a", "b"].map(|chunk| encrypting.seal(chunk.into()).unwrap()).into();
        let mut decrypting = cipher();
        assert_eq!(decrypting.open(sealed[0].clone()).as_deref(), Some(&b"a"[..]));
        assert_eq!(decrypting.open(sealed[1].clone()).as_deref(), Some(&b"b"[..]));
        assert_eq!(cipher().open(sealed[1].clone()), None);
    }
}
