//! Names and passwords for basic authentication, with the hashes that htpasswd files have.

use std::collections::{BTreeMap, HashSet};

use api::ingress::htpasswd::{self, HashFormat};
use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use http::HeaderValue;
use md5::{Digest, Md5};
use parking_lot::Mutex;
use ring::digest;
use subtle::ConstantTimeEq;

/// Credentials that are remembered as correct, because checking a password takes up to a tenth of a second by design.
const REMEMBERED_MAX: usize = 4096;
/// Longest password for the formats of crypt(3), in bytes, and their most rounds; as in musl. The work grows with both.
const PASSWORD_MAX: usize = 256;
const SHA_ROUNDS_MAX: u32 = 9_999_999;

/// Names and hashes of passwords.
#[derive(Debug, Default)]
pub struct Passwords {
    hashes: BTreeMap<String, String>,
    /// Digests of correct credentials.
    correct: Mutex<HashSet<[u8; 32]>>,
}

impl Passwords {
    /// Reads a Secret: an htpasswd file in its key `auth`, or a name as each key.
    #[must_use]
    pub fn of_secret(data: &BTreeMap<String, Vec<u8>>, is_map: bool) -> Self {
        Self { hashes: htpasswd::users(data, is_map), correct: Mutex::default() }
    }

    /// Whether credentials are known to be correct: `Some(false)` if they cannot be, `None` if [`Passwords::check`] must
    /// decide.
    pub(crate) fn remembered(&self, authorization: Option<&HeaderValue>) -> Option<bool> {
        let Some(authorization) = authorization else { return Some(false) };
        let correct = self.correct.lock();
        correct.contains(&fingerprint(authorization)).then_some(true)
    }

    /// Checks credentials. This takes long, so it belongs on a thread that may block.
    pub(crate) fn check(&self, authorization: &HeaderValue) -> bool {
        let credentials = authorization.to_str().ok().and_then(|text| {
            let (scheme, encoded) = text.split_once(' ')?;
            decode(encoded.trim()).filter(|_| scheme.eq_ignore_ascii_case("basic"))
        });
        let credentials = credentials.unwrap_or_default();
        let mut parts = credentials.splitn(2, |byte| *byte == b':');
        let hash = parts.next().and_then(|name| self.hashes.get(&*String::from_utf8_lossy(name)));
        let is_correct = hash.zip(parts.next()).is_some_and(|(hash, password)| matches(hash, password));
        if is_correct {
            let mut correct = self.correct.lock();
            if correct.len() >= REMEMBERED_MAX {
                correct.clear();
            }
            correct.insert(fingerprint(authorization));
        }
        is_correct
    }
}

fn fingerprint(authorization: &HeaderValue) -> [u8; 32] {
    let mut fingerprint = [0; 32];
    fingerprint.copy_from_slice(digest::digest(&digest::SHA256, authorization.as_bytes()).as_ref());
    fingerprint
}

/// Decodes Base64 with or without padding.
fn decode(text: &str) -> Option<Vec<u8>> {
    STANDARD_NO_PAD.decode(text.trim_end_matches('=')).ok()
}

/// Whether a password has a hash.
fn matches(hash: &str, password: &[u8]) -> bool {
    let equals = |expected: &[u8], actual: &[u8]| bool::from(expected.ct_eq(actual));
    let is_hash = |actual: Option<String>| actual.is_some_and(|actual| equals(hash.as_bytes(), actual.as_bytes()));
    let after_scheme = hash.split_once('}').map_or("", |(_, rest)| rest);

    match HashFormat::of(hash) {
        None => false,
        Some(HashFormat::Bcrypt) => bcrypt::verify(password, hash).unwrap_or(false),
        Some(HashFormat::Plain) => equals(after_scheme.as_bytes(), password),
        Some(HashFormat::Sha1) => {
            let decoded = decode(after_scheme).unwrap_or_default();
            decoded.split_at_checked(digest::SHA1_OUTPUT_LEN).is_some_and(|(expected, salt)| {
                equals(expected, digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, &[password, salt].concat()).as_ref())
            })
        }
        Some(_) if password.len() > PASSWORD_MAX => false,
        Some(HashFormat::Md5Crypt) => is_hash(md5_crypt(password, hash)),
        Some(format @ (HashFormat::Sha256Crypt | HashFormat::Sha512Crypt)) => {
            is_hash(sha_crypt(password, hash, format))
        }
    }
}

/// The hash of a password with the rounds and salt of another hash ("Unix crypt using SHA-256 and SHA-512", Drepper).
fn sha_crypt(password: &[u8], hash: &str, format: HashFormat) -> Option<String> {
    let (settings, _) = hash.rsplit_once('$')?;
    let (rounds, salt) = match settings.get(3..)?.split_once('$') {
        Some((rounds, salt)) => (rounds.strip_prefix("rounds=")?.parse().ok()?, salt),
        None => (sha_crypt::Params::RECOMMENDED_ROUNDS, settings.get(3..)?),
    };
    let params = sha_crypt::Params::new(rounds).ok().filter(|_| rounds <= SHA_ROUNDS_MAX)?;
    let (sum, turn) = if format == HashFormat::Sha256Crypt {
        (sha_crypt::sha256_crypt(password, salt.as_bytes(), params).to_vec(), 2)
    } else {
        (sha_crypt::sha512_crypt(password, salt.as_bytes(), params).to_vec(), 1)
    };

    // Each group has a byte from each third of the sum, in an order that turns from one group to the next.
    let mut encoded = format!("{settings}$");
    let third = sum.len() / 3;
    for nth in 0..third {
        let byte = |place: usize| sum[nth + third * ((place + turn * nth) % 3)];
        encode(u32::from_be_bytes([0, byte(0), byte(1), byte(2)]), 4, &mut encoded);
    }
    let rest = &sum[3 * third..];
    encode(rest.iter().rev().fold(0, |number, byte| (number << 8) | u32::from(*byte)), rest.len() + 1, &mut encoded);
    Some(encoded)
}

/// Iterations of the algorithm.
const ROUNDS: usize = 1000;
/// Digits of its encoding.
const DIGITS: &[u8; 64] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";

/// The hash of a password with the prefix and salt of another MD5-crypt hash. `htpasswd` makes these by default, with
/// the prefix `$apr1$` ("Password Formats" of the Apache HTTP Server).
fn md5_crypt(password: &[u8], hash: &str) -> Option<String> {
    let mut fields = hash.split('$').skip(1);
    let (prefix, salt) = (format!("${}$", fields.next()?), fields.next()?);
    let salt = salt.get(..8).unwrap_or(salt);
    let bytes = salt.as_bytes();
    let inner = Md5::new().chain_update(password).chain_update(bytes).chain_update(password).finalize();
    let mut outer = Md5::new().chain_update(password).chain_update(&prefix).chain_update(bytes);
    for chunk in password.chunks(inner.len()) {
        outer.update(&inner[..chunk.len()]);
    }
    let mut length = password.len();
    while length > 0 {
        outer.update(if length & 1 == 1 { &[0][..] } else { password.get(..1).unwrap_or_default() });
        length >>= 1;
    }
    let mut sum = outer.finalize();
    for round in 0..ROUNDS {
        let is_odd = round % 2 == 1;
        let mut next = Md5::new();
        next.update(if is_odd { password } else { &sum[..] });
        if round % 3 != 0 {
            next.update(bytes);
        }
        if round % 7 != 0 {
            next.update(password);
        }
        next.update(if is_odd { &sum[..] } else { password });
        sum = next.finalize();
    }
    let mut encoded = format!("{prefix}{salt}$");
    for [high, middle, low] in [[0, 6, 12], [1, 7, 13], [2, 8, 14], [3, 9, 15], [4, 10, 5]] {
        encode(u32::from_be_bytes([0, sum[high], sum[middle], sum[low]]), 4, &mut encoded);
    }
    encode(u32::from(sum[11]), 2, &mut encoded);
    Some(encoded)
}

/// Appends a number, six bits at a time from the lowest.
fn encode(mut number: u32, digits: usize, text: &mut String) {
    for _ in 0..digits {
        text.push(char::from(DIGITS[(number & 63) as usize]));
        number >>= 6;
    }
}

#[cfg(test)]
mod tests {
    use base64::engine::general_purpose::STANDARD;

    use super::*;

    #[test]
    fn passwords_match_hashes_of_htpasswd_and_openssl() {
        for (hash, password) in [
            // openssl passwd -apr1 -salt r31.....
            ("$apr1$r31.....$HqJZimcKQFAMYayBlzkrA/", "myPassword"),
            ("{SHA}VBPuJHI7uixaa6LQGWx4s+5GKNE=", "myPassword"),
            ("{PLAIN}secret", "secret"),
        ] {
            assert!(matches(hash, password.as_bytes()), "{hash}");
            assert!(!matches(hash, b"other"), "{hash}");
        }
        assert!(!matches("", b""));
    }

    #[test]
    fn correct_credentials_are_remembered() {
        let file = BTreeMap::from([("auth".to_owned(), b"ann:{PLAIN}secret\n".to_vec())]);
        let passwords = Passwords::of_secret(&file, false);
        let header = |credentials: &str| HeaderValue::from_str(&format!("Basic {}", STANDARD.encode(credentials)));
        let (right, wrong) = (header("ann:secret").unwrap(), header("ann:").unwrap());
        assert_eq!((passwords.remembered(Some(&right)), passwords.remembered(None)), (None, Some(false)));
        assert!(passwords.check(&right) && !passwords.check(&wrong));
        assert_eq!((passwords.remembered(Some(&right)), passwords.remembered(Some(&wrong))), (Some(true), None));
    }
}
