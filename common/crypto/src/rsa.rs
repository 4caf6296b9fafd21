//! RSA keys that are random, or derived from a secret. ring signs with RSA keys, but cannot generate them.
//!
//! The derivation is a format: tokens outlive a release, and the members of a cluster must arrive at the same key. Each prime
//! is the first suitable one from a number that HKDF-SHA256 expands from the secret, so the result does not depend on how a
//! library searches.

use std::num::NonZeroU32;

use crypto_bigint::{BoxedUint, ConcatenatingMul, NonZero, Resize};
use crypto_primes::hazmat::SmallFactorsSieve;
use crypto_primes::{Flavor, is_prime};
use ring::hkdf;
use ring::rand::{SecureRandom, SystemRandom};
use ring::rsa::{KeyPair, KeyPairComponents, PublicKeyComponents};

/// Length of each prime, which makes a key of 2048 bits.
const PRIME_BITS: u32 = 1024;
const PRIME_BYTES: usize = PRIME_BITS as usize / 8;
/// The public exponent, which is a prime.
const EXPONENT: u32 = 65_537;
/// Separates this use of a secret from all others, and has the version of the derivation.
const SALT: &[u8] = b"bireme-rsa-2048/1";

/// A secret that leads to no key. The chance is below 2⁻¹⁰⁰.
#[derive(Debug, thiserror::Error)]
pub enum DeriveError {
    /// The search has found no suitable primes.
    #[error("found no suitable primes")]
    NoPrimes,
    /// ring's checks of the key have failed.
    #[error("the key is invalid: {0}")]
    Rejected(ring::error::KeyRejected),
}

/// Derives a key of 2048 bits from a secret with at least 128 bits of entropy. It takes about a hundred modular exponentiations.
///
/// # Errors
/// See [`DeriveError`].
pub fn derive_key(secret: &[u8]) -> Result<KeyPair, DeriveError> {
    let secret = hkdf::Salt::new(hkdf::HKDF_SHA256, SALT).extract(secret);
    let primes = derive_prime(&secret, b"p").zip(derive_prime(&secret, b"q"));
    let components = primes.and_then(|(p, q)| components(&p, &q)).ok_or(DeriveError::NoPrimes)?;
    KeyPair::from_components(&components).map_err(DeriveError::Rejected)
}

/// The length of a prime, as HKDF takes it.
struct PrimeLength;

impl hkdf::KeyType for PrimeLength {
    fn len(&self) -> usize {
        PRIME_BYTES
    }
}

fn derive_prime(secret: &hkdf::Prk, label: &[u8]) -> Option<BoxedUint> {
    let mut start = [0; PRIME_BYTES];
    secret.expand(&[label], PrimeLength).ok()?.fill(&mut start).ok()?;
    next_prime(&mut start)
}

/// Generates a random key of that many bits, as an `RSAPrivateKey` (RFC 8017, appendix A.1.2).
pub(crate) fn generate_key(bits: usize) -> Option<Vec<u8>> {
    let random_prime = || {
        let mut start = vec![0; bits / 2 / 8];
        SystemRandom::new().fill(&mut start).ok()?;
        next_prime(&mut start)
    };
    let key = components(&random_prime()?, &random_prime()?)?;

    Some(yasna::construct_der(|writer| {
        writer.write_sequence(|fields| {
            fields.next().write_u8(0);
            for number in [&key.public_key.n, &key.public_key.e, &key.d, &key.p, &key.q, &key.dP, &key.dQ, &key.qInv] {
                fields.next().write_bigint_bytes(number, true);
            }
        });
    }))
}

/// Returns the first suitable prime from a big-endian number.
fn next_prime(start: &mut [u8]) -> Option<BoxedUint> {
    let bits = u32::try_from(start.len() * 8).ok()?;
    // With the two highest bits set, the product of two primes has the full length.
    *start.first_mut()? |= 0b1100_0000;
    *start.last_mut()? |= 1;

    let start = BoxedUint::from_be_slice(start, bits).ok()?;
    let mut candidates = SmallFactorsSieve::new(start, NonZeroU32::new(bits)?, false).ok()?;
    let exponent = non_zero(BoxedUint::from(EXPONENT))?;
    // The exponent has an inverse only if it does not divide p - 1.
    candidates.find(|candidate| candidate.rem(&exponent) != BoxedUint::one() && is_prime(Flavor::Any, candidate))
}

/// The numbers of a private key (RFC 8017, section 3.2).
fn components(p: &BoxedUint, q: &BoxedUint) -> Option<KeyPairComponents<Box<[u8]>>> {
    let exponent = BoxedUint::from(EXPONENT);
    let inverse = |number: &BoxedUint, modulus: &BoxedUint| {
        let modulus = non_zero(modulus.clone())?;
        let number = number.clone().resize(modulus.bits_precision()).rem(&modulus);
        Some(number.invert_mod(&modulus).into_option()?.to_be_bytes_trimmed_vartime())
    };
    let [below_p, below_q] = [p, q].map(|prime| prime.wrapping_sub(BoxedUint::one()));

    Some(KeyPairComponents {
        public_key: PublicKeyComponents {
            n: p.concatenating_mul(q).to_be_bytes(),
            e: exponent.to_be_bytes_trimmed_vartime(),
        },
        d: inverse(&exponent, &below_p.concatenating_mul(&below_q))?,
        p: p.to_be_bytes(),
        q: q.to_be_bytes(),
        dP: inverse(&exponent, &below_p)?,
        dQ: inverse(&exponent, &below_q)?,
        qInv: inverse(q, p)?,
    })
}

fn non_zero(number: BoxedUint) -> Option<NonZero<BoxedUint>> {
    NonZero::new(number).into_option()
}

#[cfg(test)]
mod tests {
    use ring::digest::{SHA256, digest};
    use ring::rand::SystemRandom;
    use ring::signature::{RSA_PKCS1_2048_8192_SHA256, RSA_PKCS1_SHA256};

    use super::*;

    /// The digests of the moduli come from an independent implementation. If they change, all RS256 tokens become invalid.
    #[test]
    fn a_secret_always_leads_to_the_same_working_key() {
        for (secret, expected) in [
            // Either prime may be the larger one.
            ("a", "a8ea459f8db328fdb8efb4d278e3b5df5632e9e427b53807fd7207b25948e7b3"),
            ("b", "e7862f79942a333f22191bc8ae4a882ad2c5f774ab321ceb53ffbbe3e4452300"),
        ] {
            let key = derive_key(secret.as_bytes()).unwrap();
            let public = PublicKeyComponents::<Vec<u8>>::from(key.public());
            assert_eq!(hex::encode(digest(&SHA256, &public.n)), expected);

            let mut signature = [0; 2 * PRIME_BYTES];
            key.sign(&RSA_PKCS1_SHA256, &SystemRandom::new(), b"message", &mut signature).unwrap();
            public.verify(&RSA_PKCS1_2048_8192_SHA256, b"message", &signature).unwrap();
        }
    }
}
