//! Verification of the ECDSA signatures that ring does not support. Nothing here handles a secret.

use eccoxide::curve::sec2::{p256r1, p384r1, p521r1};
use eccoxide::protocol::ecdsa::{self, Signature};
use rustls::pki_types::{AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm, alg_id};

/// First byte of an uncompressed point (SEC 1, section 2.3.3).
const UNCOMPRESSED: u8 = 4;

/// ECDSA on one curve with one hash.
#[derive(Debug)]
pub struct Ecdsa {
    curve: AlgorithmIdentifier,
    hash: AlgorithmIdentifier,
    /// Length of a coordinate, and of each number of a signature, in bytes.
    length: usize,
    verify: fn(Numbers<'_>, &[u8]) -> Option<bool>,
}

/// A public key and a signature; big-endian, and of the curve's length.
struct Numbers<'a> {
    x: &'a [u8],
    y: &'a [u8],
    r: &'a [u8],
    s: &'a [u8],
}

/// The library has a type for each curve, and no trait for decoding. Decoding refuses a point that is not on the curve, and a
/// number that is out of range.
macro_rules! algorithm {
    ($curve:ident, $operations:ident, $curve_id:ident, $hash_id:ident) => {
        Ecdsa {
            curve: alg_id::$curve_id,
            hash: alg_id::$hash_id,
            length: $curve::Scalar::SIZE_BYTES,
            verify: |Numbers { x, y, r, s }, message| {
                let [x, y] = [x, y].map($curve::FieldElement::from_slice_be);
                let key = $curve::Point::from_affine(&$curve::PointAffine::from_coordinate(&x?, &y?)?);
                let [r, s] = [r, s].map($curve::Scalar::from_slice_be);
                Some(ecdsa::verify::<ecdsa::$operations>(&key, message, &Signature::from_scalars(r?, s?)?))
            },
        }
    };
}

pub(crate) static P256_SHA512: Ecdsa = algorithm!(p256r1, P256R1_Sha512, ECDSA_P256, ECDSA_SHA512);
pub(crate) static P384_SHA512: Ecdsa = algorithm!(p384r1, P384R1_Sha512, ECDSA_P384, ECDSA_SHA512);
pub(crate) static P521_SHA256: Ecdsa = algorithm!(p521r1, P521R1_Sha256, ECDSA_P521, ECDSA_SHA256);
pub(crate) static P521_SHA384: Ecdsa = algorithm!(p521r1, P521R1_Sha384, ECDSA_P521, ECDSA_SHA384);
/// P-521 with SHA-512, which JSON web tokens call `ES512`.
pub static P521_SHA512: Ecdsa = algorithm!(p521r1, P521R1_Sha512, ECDSA_P521, ECDSA_SHA512);

impl Ecdsa {
    /// Whether the key, an uncompressed point, has signed the message. The signature is two numbers of fixed length.
    #[must_use]
    pub fn verifies_fixed(&self, key: &[u8], message: &[u8], signature: &[u8]) -> bool {
        let verify = || {
            let (x, y) = key.strip_prefix(&[UNCOMPRESSED])?.split_at_checked(self.length)?;
            let (r, s) = signature.split_at_checked(self.length)?;
            (self.verify)(Numbers { x, y, r, s }, message)
        };
        verify() == Some(true)
    }

    /// Converts a signature from DER (RFC 3279, section 2.2.3) to two numbers of fixed length.
    fn to_fixed(&self, der: &[u8]) -> Option<Vec<u8>> {
        let numbers = yasna::parse_der(der, |reader| {
            reader.read_sequence(|fields| Ok([fields.next().read_bigint_bytes()?, fields.next().read_bigint_bytes()?]))
        });

        let mut fixed = Vec::new();
        for (bytes, is_positive) in numbers.ok()? {
            let digits = bytes.strip_prefix(&[0]).unwrap_or(&bytes);
            let padding = self.length.checked_sub(digits.len()).filter(|_| is_positive)?;
            fixed.resize(fixed.len() + padding, 0);
            fixed.extend_from_slice(digits);
        }
        Some(fixed)
    }
}

impl SignatureVerificationAlgorithm for Ecdsa {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let signature = self.to_fixed(signature).ok_or(InvalidSignature)?;
        self.verifies_fixed(key, message, &signature).then_some(()).ok_or(InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.curve
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.hash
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
            assert!(!algorithm.verifies_fixed(&key, b"message", &vec![0xff; 2 * algorithm.length]));
        }
    }
}
