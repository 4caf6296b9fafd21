//! Public keys, as `cosign generate-key-pair` writes them.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::signature::{ECDSA_P256_SHA256_ASN1, UnparsedPublicKey};
use serde::{Deserialize, Serialize};

use crate::digest::Digest;

/// The DER of a `SubjectPublicKeyInfo` for P-256, up to its point (RFC 5480, section 2).
const P256_HEADER: &[u8] =
    b"\x30\x59\x30\x13\x06\x07\x2a\x86\x48\xce\x3d\x02\x01\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07\x03\x42\x00";
/// Length of an uncompressed point on P-256, in bytes.
const POINT_LENGTH: usize = 65;

/// An ECDSA key on the curve P-256.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublicKey {
    point: Vec<u8>,
}

impl PublicKey {
    /// Parses a PEM file with one key; `None` if it contains anything else.
    #[must_use]
    pub fn from_pem(pem: &str) -> Option<Self> {
        let pem = pem.trim_start_matches('\u{feff}').trim();
        let body = pem.strip_prefix("-----BEGIN PUBLIC KEY-----")?.strip_suffix("-----END PUBLIC KEY-----")?;
        let der = STANDARD.decode(body.split_whitespace().collect::<String>()).ok()?;
        let point = der.strip_prefix(P256_HEADER).filter(|point| point.len() == POINT_LENGTH)?;
        Some(Self { point: point.to_vec() })
    }

    /// A digest that identifies the key.
    #[must_use]
    pub fn fingerprint(&self) -> Digest {
        Digest::of(&self.point)
    }

    /// Whether this key made a signature of the message. The signature is DER in base64.
    pub(super) fn verifies(&self, message: &[u8], signature: &str) -> bool {
        let key = UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, &self.point);
        STANDARD.decode(signature).is_ok_and(|signature| key.verify(message, &signature).is_ok())
    }
}
