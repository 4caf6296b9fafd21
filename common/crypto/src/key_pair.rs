//! A certificate chain with its private key, as in a TLS Secret. The proxy and all that report on it share this check.

use std::sync::Arc;

use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SigningKey};
use yasna::Tag;
use yasna::models::ObjectIdentifier;

/// Name of the file with the certificate chain.
pub const CERTIFICATE: &str = "tls.crt";
/// Name of the file with the private key.
pub const PRIVATE_KEY: &str = "tls.key";

/// The reason why a certificate cannot be served, and the remedy. No message quotes the files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyPairError {
    /// A file is absent or empty.
    #[error("it has no {0}; create it again with kubectl create secret tls")]
    Missing(&'static str),
    /// A PEM block of a file cannot be decoded.
    #[error("{0} is cut off or damaged; copy it again, with all BEGIN and END lines")]
    Damaged(&'static str),
    /// The PEM blocks of a file do not begin in the first column.
    #[error("the lines of {0} are indented; remove the spaces before them")]
    Indented(&'static str),
    /// The chain has no block with a certificate.
    #[error("tls.crt has no certificate in PEM format (BEGIN CERTIFICATE); convert it with openssl x509")]
    NoCertificate,
    /// The first block of the chain is not X.509.
    #[error("the first certificate in tls.crt is not a valid X.509 certificate; copy it again")]
    InvalidCertificate,
    /// The key file has no block with a private key.
    #[error("tls.key has no private key in PEM format (BEGIN PRIVATE KEY); convert it with openssl pkey")]
    NoKey,
    /// The key needs a passphrase.
    #[error("the private key in tls.key is encrypted; remove its passphrase with openssl pkey")]
    EncryptedKey,
    /// ring cannot sign with the key.
    #[error(
        "the private key in tls.key is damaged or not supported; \
         use RSA with 2048, 3072 or 4096 bits, ECDSA with the named curve P-256 or P-384, or Ed25519"
    )]
    UnsupportedKey,
    /// The key belongs to a later certificate of the chain.
    #[error("the certificates in tls.crt are in the wrong order; put that of the server first, then its intermediates")]
    WrongOrder,
    /// The key belongs to no certificate of the chain.
    #[error("its private key does not belong to its certificate; use the key with which the certificate was requested")]
    Mismatch,
}

/// Reads a certificate chain and its private key in PEM format.
///
/// # Errors
/// If a TLS server cannot use them.
pub fn from_pem(chain: &[u8], key: &[u8]) -> Result<CertifiedKey, KeyPairError> {
    let (chain, key) = (content(CERTIFICATE, chain)?, content(PRIVATE_KEY, key)?);
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(chain).collect();
    let certificates = certificates.map_err(|_| KeyPairError::Damaged(CERTIFICATE))?;
    if certificates.is_empty() {
        return Err(if is_indented(chain) { KeyPairError::Indented(CERTIFICATE) } else { KeyPairError::NoCertificate });
    }

    let key = PrivateKeyDer::from_pem_slice(key).map_err(|cause| match cause {
        // PKCS #8 has the word in its label, and OpenSSL's older format in a header.
        _ if contains(key, "ENCRYPTED") => KeyPairError::EncryptedKey,
        _ if is_indented(key) => KeyPairError::Indented(PRIVATE_KEY),
        pem::Error::NoItemsFound => KeyPairError::NoKey,
        _ => KeyPairError::Damaged(PRIVATE_KEY),
    })?;
    from_der(certificates, &key)
}

/// Like [`from_pem`], for decoded files.
///
/// # Errors
/// If a TLS server cannot use them.
pub fn from_der(chain: Vec<CertificateDer<'static>>, key: &PrivateKeyDer<'_>) -> Result<CertifiedKey, KeyPairError> {
    let pair = CertifiedKey::new(chain, signing_key(key).ok_or(KeyPairError::UnsupportedKey)?);
    if pair.keys_match().is_ok() {
        return Ok(pair);
    }

    // rustls reads only certificates of version 3, but a server can present any.
    let public_key = pair.key.public_key().ok_or(KeyPairError::UnsupportedKey)?;
    let mut matches = pair.cert.iter().map(|der| {
        let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
        Some(certificate.public_key().raw == public_key.as_ref())
    });
    match matches.next().flatten() {
        Some(true) => {}
        None => return Err(KeyPairError::InvalidCertificate),
        Some(false) if matches.any(|found| found == Some(true)) => return Err(KeyPairError::WrongOrder),
        Some(false) => return Err(KeyPairError::Mismatch),
    }
    Ok(pair)
}

/// Parses a private key; `None` if it is damaged or not supported.
#[must_use]
pub fn signing_key(key: &PrivateKeyDer<'_>) -> Option<Arc<dyn SigningKey>> {
    any_supported_type(key).ok().or_else(|| any_supported_type(&with_public_point(key)?).ok())
}

/// Adds the public point to an ECDSA key. It is optional in SEC 1 and Java omits it, but ring requires it.
fn with_public_point(key: &PrivateKeyDer<'_>) -> Option<PrivateKeyDer<'static>> {
    let fields = |der: &[u8]| yasna::parse_der(der, |reader| reader.collect_sequence_of(|field| field.read_der())).ok();
    let octets = |der: &[u8]| yasna::parse_der(der, |reader| reader.read_bytes()).ok();
    let der = key.secret_der();
    let sec1 = if matches!(key, PrivateKeyDer::Pkcs8(_)) { octets(fields(der)?.get(2)?)? } else { der.to_vec() };
    let scalar = octets(fields(&sec1)?.get(1)?)?;

    let has_curve = |arcs: &[u64]| {
        let curve = yasna::encode_der(&ObjectIdentifier::from_slice(arcs));
        der.windows(curve.len()).any(|window| window == curve)
    };
    let point = if has_curve(&[1, 2, 840, 10045, 3, 1, 7]) {
        p256::ecdsa::SigningKey::from_slice(&scalar).ok()?.verifying_key().to_sec1_point(false).as_bytes().to_vec()
    } else if has_curve(&[1, 3, 132, 0, 34]) {
        p384::ecdsa::SigningKey::from_slice(&scalar).ok()?.verifying_key().to_sec1_point(false).as_bytes().to_vec()
    } else {
        return None;
    };
    let complete = yasna::construct_der(|writer| {
        writer.write_sequence(|writer| {
            writer.next().write_u8(1);
            writer.next().write_bytes(&scalar);
            writer.next().write_tagged(Tag::context(1), |writer| writer.write_bitvec_bytes(&point, point.len() * 8));
        });
    });
    Some(PrivateKeyDer::Sec1(complete.into()))
}

/// A file without the byte order mark with which editors on Windows begin it.
fn content<'a>(name: &'static str, file: &'a [u8]) -> Result<&'a [u8], KeyPairError> {
    if file.is_empty() {
        return Err(KeyPairError::Missing(name));
    }
    Ok(file.strip_prefix("\u{feff}".as_bytes()).unwrap_or(file))
}

fn is_indented(file: &[u8]) -> bool {
    contains(file, " -----BEGIN ") || contains(file, "\t-----BEGIN ")
}

fn contains(file: &[u8], text: &str) -> bool {
    file.windows(text.len()).any(|window| window == text.as_bytes())
}

#[cfg(test)]
mod tests {
    use rcgen::PublicKeyData;

    use super::KeyPairError::*;
    use super::*;

    fn pair() -> (String, String) {
        let made = rcgen::generate_simple_self_signed(["a.test".to_owned()]).unwrap();
        (made.cert.pem(), made.signing_key.serialize_pem())
    }

    #[test]
    fn each_mistake_has_its_own_message() {
        let ((leaf, key), (other, other_key)) = (pair(), pair());
        let block = |label: &str, body: &str| format!("-----BEGIN {label}-----\n{body}\n-----END {label}-----\n");
        let indented = |text: &str| format!("  {}", text.replace('\n', "\n  "));
        for (chain, key, expected) in [
            (format!("\u{feff}{leaf}{other}"), format!("\u{feff}{key}"), None),
            (format!("{}{other}", leaf.trim_end()), format!("{leaf}{key}"), None),
            (String::new(), key.clone(), Some(Missing(CERTIFICATE))),
            (leaf.clone(), String::new(), Some(Missing(PRIVATE_KEY))),
            (format!("{leaf}{}", &other[..100]), key.clone(), Some(Damaged(CERTIFICATE))),
            (leaf.clone(), key[..100].to_owned(), Some(Damaged(PRIVATE_KEY))),
            (indented(&leaf), key.clone(), Some(Indented(CERTIFICATE))),
            (leaf.clone(), indented(&key), Some(Indented(PRIVATE_KEY))),
            (leaf.replace("CERTIFICATE", "TRUSTED CERTIFICATE"), key.clone(), Some(NoCertificate)),
            (block("CERTIFICATE", "eA=="), key.clone(), Some(InvalidCertificate)),
            (leaf.clone(), leaf.clone(), Some(NoKey)),
            (leaf.clone(), block("ENCRYPTED PRIVATE KEY", "eA=="), Some(EncryptedKey)),
            (leaf.clone(), block("RSA PRIVATE KEY", "Proc-Type: 4,ENCRYPTED\n\neA=="), Some(EncryptedKey)),
            (leaf.clone(), block("PRIVATE KEY", "eA=="), Some(UnsupportedKey)),
            (format!("{other}{leaf}"), key.clone(), Some(WrongOrder)),
            (leaf.clone(), other_key, Some(Mismatch)),
        ] {
            assert_eq!(from_pem(chain.as_bytes(), key.as_bytes()).err(), expected, "{chain}{key}");
        }
    }

    #[test]
    fn an_ecdsa_key_needs_no_public_point() {
        let fields =
            |der: &[u8]| yasna::parse_der(der, |reader| reader.collect_sequence_of(|it| it.read_der())).unwrap();
        let sequence = |parts: &[Vec<u8>]| {
            yasna::construct_der(|writer| {
                writer.write_sequence(|writer| parts.iter().for_each(|part| writer.next().write_der(part)));
            })
        };
        for algorithm in [&rcgen::PKCS_ECDSA_P256_SHA256, &rcgen::PKCS_ECDSA_P384_SHA384] {
            let key = rcgen::KeyPair::generate_for(algorithm).unwrap();
            let certificate = rcgen::CertificateParams::default().self_signed(&key).unwrap();
            let mut pkcs8 = fields(&key.serialize_der());
            let sec1 = fields(&yasna::parse_der(&pkcs8[2], |reader| reader.read_bytes()).unwrap());
            pkcs8[2] = yasna::construct_der(|writer| writer.write_bytes(&sequence(&sec1[..2])));
            let key = PrivateKeyDer::Pkcs8(sequence(&pkcs8).into());
            assert!(any_supported_type(&key).is_err());
            assert_eq!(from_der(vec![certificate.der().clone()], &key).err(), None);
        }
    }

    #[test]
    fn a_certificate_of_version_1_needs_its_own_key() {
        let [key, other] = [(); 2].map(|()| rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap());
        let sequence = |parts: &[&[u8]]| {
            yasna::construct_der(|writer| {
                writer.write_sequence(|writer| parts.iter().for_each(|part| writer.next().write_der(part)));
            })
        };
        let ecdsa_with_sha256 = ObjectIdentifier::from_slice(&[1, 2, 840, 10045, 4, 3, 2]);
        let algorithm = sequence(&[&yasna::encode_der(&ecdsa_with_sha256)]);
        let (serial, name, date) = (b"\x02\x01\x01", sequence(&[]), b"\x17\x0d270101000000Z");
        let validity = sequence(&[date, date]);
        let signed = sequence(&[serial, &algorithm, &name, &validity, &name, &key.subject_public_key_info()]);
        let certificate = CertificateDer::from(sequence(&[&signed, &algorithm, b"\x03\x01\x00"]));

        let check = |key: &rcgen::KeyPair| {
            from_der(vec![certificate.clone()], &PrivateKeyDer::try_from(key.serialize_der()).unwrap()).err()
        };
        assert_eq!([check(&key), check(&other)], [None, Some(Mismatch)]);
    }
}
