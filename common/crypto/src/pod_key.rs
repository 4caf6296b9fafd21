//! Private keys for pod certificates, in the six types that Kubernetes defines.

use p521::ecdsa::signature::Signer as _;
use ring::rand::{SecureRandom, SystemRandom};
use ring::signature::{self, EcdsaKeyPair, EcdsaSigningAlgorithm, Ed25519KeyPair, KeyPair as _, RsaKeyPair};
use rustls::pki_types::{AlgorithmIdentifier, alg_id};
use yasna::{DERWriter, DERWriterSeq, Tag};

/// Length of a private key on P-521, whose first byte has one bit.
const P521_BYTES: usize = 66;

/// A key that cannot be generated.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    /// A later version of Kubernetes may define more types.
    #[error("this node does not support keyType {0:?}")]
    UnknownType(String),
    /// The libraries deliberately report no cause.
    #[error("cannot generate a key of type {0}")]
    Failed(String),
}

/// A private key, and the proof that its owner has it.
#[derive(Clone)]
pub struct PodKey {
    /// The private key in PKCS #8.
    pub private_der: Vec<u8>,
    /// A PKCS #10 request that contains only the public key.
    pub request_der: Vec<u8>,
}

impl std::fmt::Debug for PodKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PodKey").finish_non_exhaustive()
    }
}

impl PodKey {
    /// Generates a key for the `keyType` of a `podCertificate` source. An RSA key can take seconds.
    ///
    /// # Errors
    /// See [`KeyError`].
    pub fn generate(key_type: &str) -> Result<Self, KeyError> {
        let key = match key_type {
            "ED25519" => ed25519(),
            "ECDSAP256" => ecdsa(&signature::ECDSA_P256_SHA256_ASN1_SIGNING, alg_id::ECDSA_P256, alg_id::ECDSA_SHA256),
            "ECDSAP384" => ecdsa(&signature::ECDSA_P384_SHA384_ASN1_SIGNING, alg_id::ECDSA_P384, alg_id::ECDSA_SHA384),
            "ECDSAP521" => ecdsa_p521(),
            "RSA3072" => rsa(3072),
            "RSA4096" => rsa(4096),
            other => return Err(KeyError::UnknownType(other.to_owned())),
        };
        key.ok_or_else(|| KeyError::Failed(key_type.to_owned()))
    }
}

fn ed25519() -> Option<PodKey> {
    let mut seed = [0; 32];
    SystemRandom::new().fill(&mut seed).ok()?;
    let key = Ed25519KeyPair::from_seed_unchecked(&seed).ok()?;

    let info = request_info(alg_id::ED25519, key.public_key().as_ref());
    Some(PodKey {
        // ring would write version 2 of PKCS #8, which OpenSSL 3.0 cannot read.
        private_der: pkcs8(alg_id::ED25519, &yasna::construct_der(|writer| writer.write_bytes(&seed))),
        request_der: signed_request(&info, alg_id::ED25519, key.sign(&info).as_ref()),
    })
}

fn ecdsa(
    algorithm: &'static EcdsaSigningAlgorithm,
    curve: AlgorithmIdentifier,
    signature_id: AlgorithmIdentifier,
) -> Option<PodKey> {
    let random = SystemRandom::new();
    let private_der = EcdsaKeyPair::generate_pkcs8(algorithm, &random).ok()?.as_ref().to_vec();
    let key = EcdsaKeyPair::from_pkcs8(algorithm, &private_der, &random).ok()?;

    let info = request_info(curve, key.public_key().as_ref());
    let signature = key.sign(&random, &info).ok()?;
    Some(PodKey { private_der, request_der: signed_request(&info, signature_id, signature.as_ref()) })
}

fn ecdsa_p521() -> Option<PodKey> {
    let mut scalar = [0; P521_BYTES];
    SystemRandom::new().fill(&mut scalar).ok()?;
    scalar[0] &= 1;
    let key = p521::ecdsa::SigningKey::from_slice(&scalar).ok()?;
    let point = key.verifying_key().to_sec1_point(false);
    // `ECPrivateKey` of RFC 5915.
    let private = sequence(|fields| {
        fields.next().write_u8(1);
        fields.next().write_bytes(&scalar);
        fields.next().write_tagged(Tag::context(1), |writer| write_bits(writer, point.as_bytes()));
    });

    let info = request_info(alg_id::ECDSA_P521, point.as_bytes());
    let signature: p521::ecdsa::Signature = key.try_sign(&info).ok()?;
    Some(PodKey {
        private_der: pkcs8(alg_id::ECDSA_P521, &private),
        request_der: signed_request(&info, alg_id::ECDSA_SHA512, signature.to_der().as_bytes()),
    })
}

fn rsa(bits: usize) -> Option<PodKey> {
    let private_der = pkcs8(alg_id::RSA_ENCRYPTION, &crate::rsa::generate_key(bits)?);
    let key = RsaKeyPair::from_pkcs8(&private_der).ok()?;

    let info = request_info(alg_id::RSA_ENCRYPTION, key.public_key().as_ref());
    let mut signed = vec![0; bits / 8];
    key.sign(&signature::RSA_PKCS1_SHA256, &SystemRandom::new(), &info, &mut signed).ok()?;
    Some(PodKey { private_der, request_der: signed_request(&info, alg_id::RSA_PKCS1_SHA256, &signed) })
}

/// Encodes a `PrivateKeyInfo` (RFC 5208, section 5).
fn pkcs8(algorithm: AlgorithmIdentifier, key: &[u8]) -> Vec<u8> {
    sequence(|fields| {
        fields.next().write_u8(0);
        write_algorithm(fields.next(), algorithm);
        fields.next().write_bytes(key);
    })
}

/// Encodes a `CertificationRequestInfo` without subject or attributes (RFC 2986, section 4.1).
fn request_info(algorithm: AlgorithmIdentifier, public_key: &[u8]) -> Vec<u8> {
    sequence(|fields| {
        fields.next().write_u8(0);
        fields.next().write_sequence(|_subject| ());
        fields.next().write_sequence(|key| {
            write_algorithm(key.next(), algorithm);
            write_bits(key.next(), public_key);
        });
        fields.next().write_tagged_implicit(Tag::context(0), |writer| writer.write_set_of(|_attributes| ()));
    })
}

fn signed_request(info: &[u8], algorithm: AlgorithmIdentifier, signature: &[u8]) -> Vec<u8> {
    sequence(|fields| {
        fields.next().write_der(info);
        write_algorithm(fields.next(), algorithm);
        write_bits(fields.next(), signature);
    })
}

fn sequence(write: impl FnOnce(&mut DERWriterSeq<'_>)) -> Vec<u8> {
    yasna::construct_der(|writer| writer.write_sequence(write))
}

fn write_algorithm(writer: DERWriter<'_>, algorithm: AlgorithmIdentifier) {
    writer.write_sequence(|fields| fields.next().write_der(algorithm.as_ref()));
}

fn write_bits(writer: DERWriter<'_>, bytes: &[u8]) {
    writer.write_bitvec_bytes(bytes, bytes.len() * 8);
}
