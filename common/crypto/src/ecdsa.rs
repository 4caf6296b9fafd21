//! Verification of the ECDSA signatures that ring does not support. Nothing here handles a secret.

use p521::ecdsa::signature::Error;
use p521::ecdsa::signature::hazmat::PrehashVerifier;
use ring::digest;
use rustls::pki_types::{AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm, alg_id};

/// Verifies a signature, given the public key and the digest of the message.
type Verify = fn(&[u8], &[u8], Signature<'_>) -> Result<(), Error>;

/// ECDSA on one curve with one hash.
#[derive(Debug)]
pub struct Ecdsa {
    curve_id: AlgorithmIdentifier,
    signature_id: AlgorithmIdentifier,
    hash: &'static digest::Algorithm,
    verify: Verify,
}

/// An encoded signature.
enum Signature<'a> {
    /// As in certificates and TLS (RFC 3279, section 2.2.3).
    Der(&'a [u8]),
    /// Two numbers of the curve's length, as in JSON web tokens.
    Fixed(&'a [u8]),
}

/// Each curve has its own crate. Decoding refuses a point that is not on the curve, and a number that is out of range.
macro_rules! algorithm {
    ($curve:ident, $hash:ident, $curve_id:ident, $signature_id:ident) => {
        Ecdsa {
            curve_id: alg_id::$curve_id,
            signature_id: alg_id::$signature_id,
            hash: &digest::$hash,
            verify: |key, digest, signature| {
                let signature = match signature {
                    Signature::Der(bytes) => $curve::ecdsa::Signature::from_der(bytes)?,
                    Signature::Fixed(bytes) => $curve::ecdsa::Signature::from_slice(bytes)?,
                };
                $curve::ecdsa::VerifyingKey::from_sec1_bytes(key)?.verify_prehash(digest, &signature)
            },
        }
    };
}

pub(crate) static P256_SHA512: Ecdsa = algorithm!(p256, SHA512, ECDSA_P256, ECDSA_SHA512);
pub(crate) static P384_SHA512: Ecdsa = algorithm!(p384, SHA512, ECDSA_P384, ECDSA_SHA512);
pub(crate) static P521_SHA256: Ecdsa = algorithm!(p521, SHA256, ECDSA_P521, ECDSA_SHA256);
pub(crate) static P521_SHA384: Ecdsa = algorithm!(p521, SHA384, ECDSA_P521, ECDSA_SHA384);
/// P-521 with SHA-512, which JSON web tokens call `ES512`.
pub static P521_SHA512: Ecdsa = algorithm!(p521, SHA512, ECDSA_P521, ECDSA_SHA512);

impl Ecdsa {
    /// Whether the key, a point in the encoding of SEC 1, has signed the message. The signature is two numbers of fixed length.
    #[must_use]
    pub fn verifies_fixed(&self, key: &[u8], message: &[u8], signature: &[u8]) -> bool {
        self.verifies(key, message, Signature::Fixed(signature))
    }

    fn verifies(&self, key: &[u8], message: &[u8], signature: Signature<'_>) -> bool {
        (self.verify)(key, digest::digest(self.hash, message).as_ref(), signature).is_ok()
    }
}

impl SignatureVerificationAlgorithm for Ecdsa {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        self.verifies(key, message, Signature::Der(signature)).then_some(()).ok_or(InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.curve_id
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.signature_id
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each line has a key, and its signature of `message` from `openssl dgst -sign`, in the order of the algorithms above.
    const SIGNATURES: &str = include_str!("ecdsa/signatures.txt");

    #[test]
    fn signatures_of_openssl_are_verified_and_changed_ones_are_refused() {
        let algorithms = [&P256_SHA512, &P384_SHA512, &P521_SHA256, &P521_SHA384, &P521_SHA512];
        assert_eq!(SIGNATURES.lines().count(), algorithms.len());

        for (algorithm, line) in algorithms.into_iter().zip(SIGNATURES.lines()) {
            let (key, signature) = line.split_once(' ').unwrap();
            let [key, signature] = [key, signature].map(|text| hex::decode(text).unwrap());
            let verifies =
                |key: &[u8], message: &[u8], der: &[u8]| algorithm.verify_signature(key, message, der).is_ok();
            assert!(verifies(&key, b"message", &signature), "{algorithm:?}");
            assert!(!verifies(&key, b"massage", &signature), "{algorithm:?}");

            let mut off_curve = key.clone();
            off_curve[9] ^= 1;
            for key in [&off_curve, &key[..key.len() - 1], &[0], &[]] {
                assert!(!verifies(key, b"message", &signature), "{algorithm:?}");
            }
            let (zeros, trailing) = ([0x30, 6, 2, 1, 0, 2, 1, 0], [&signature[..], &[0]].concat());
            for signature in [&zeros[..], &trailing, &signature[1..], &[]] {
                assert!(!verifies(&key, b"message", signature), "{algorithm:?}");
            }
            assert!(!algorithm.verifies_fixed(&key, b"message", &vec![0xff; key.len() - 1]));
        }
    }
}
