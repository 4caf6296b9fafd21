//! The contents of Secrets and ConfigMaps: certificates with their keys, CAs, and passwords.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::gateway::{CA_KEY, DataKind, DataRef, NamespacedName, Problem, without_bom};
use api::ingress::certificates::CertificateInfo;
use crypto::key_pair::{self, CERTIFICATE, KeyPairError, PRIVATE_KEY};
use crypto::tls::TrustRoots;
use ring::digest;
use rustls::sign::CertifiedKey;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

use crate::from_ingress::Objects;
use crate::passwords::Passwords;

/// The content of a Secret or ConfigMap.
#[derive(Clone, Debug)]
pub struct Credentials {
    /// The certificate.
    pub certificate: Result<Arc<CertifiedKey>, KeyPairError>,
    /// The names and the validity of the certificate.
    pub info: Option<Arc<CertificateInfo>>,
    /// CA certificates.
    pub ca_certificates: Arc<[CertificateDer<'static>]>,
    /// Passwords in an htpasswd file.
    pub password_file: Arc<Passwords>,
    /// Passwords by name.
    pub password_map: Arc<Passwords>,
}

impl Credentials {
    /// Reads the data of a Secret.
    #[must_use]
    pub fn of_secret(data: &BTreeMap<String, Vec<u8>>) -> Self {
        let file = |name| data.get(name).map_or(&[][..], Vec::as_slice);
        let certificate = key_pair::from_pem(file(CERTIFICATE), file(PRIVATE_KEY)).map(Arc::new);
        let leaf = certificate.as_ref().ok().and_then(|key| key.cert.first());
        Self {
            info: leaf.and_then(|der| CertificateInfo::of_der(der)).map(Arc::new),
            certificate,
            ca_certificates: ca_certificates(data),
            password_file: Arc::new(Passwords::of_secret(data, false)),
            password_map: Arc::new(Passwords::of_secret(data, true)),
        }
    }
}

/// The first half of a SHA-256 hash, which identifies TLS settings. Every request to an endpoint carries one.
pub(crate) type Fingerprint = [u8; 16];

pub(crate) fn fingerprint<'a>(parts: impl Iterator<Item = &'a [u8]>) -> Fingerprint {
    let mut hash = digest::Context::new(&digest::SHA256);
    for part in parts {
        hash.update(&part.len().to_be_bytes());
        hash.update(part);
    }
    hash.finish().as_ref().first_chunk().copied().unwrap_or_default()
}

/// A set of trusted CAs.
#[derive(Clone, Debug)]
pub struct TrustedCas {
    pub(crate) roots: TrustRoots,
    pub(crate) fingerprint: Fingerprint,
}

impl TrustedCas {
    /// Trusts those of the certificates that can be parsed.
    #[must_use]
    pub fn new(certificates: Vec<CertificateDer<'static>>) -> Self {
        let fingerprint = fingerprint(certificates.iter().map(AsRef::as_ref));
        Self { roots: TrustRoots::new(certificates), fingerprint }
    }
}

impl Default for TrustedCas {
    fn default() -> Self {
        Self::new(Vec::new())
    }
}

impl Objects {
    /// The certificate of a Secret, if it is usable.
    pub(crate) fn certificate(&self, secret: &NamespacedName) -> Option<&Arc<CertifiedKey>> {
        self.secrets.get(secret)?.certificate.as_ref().ok()
    }

    /// The CAs of the references that can be resolved.
    pub(crate) fn trusted_cas(&self, references: &[Result<DataRef, Problem>]) -> TrustedCas {
        let objects = references.iter().flatten().filter_map(|(kind, name)| match kind {
            DataKind::ConfigMap => self.config_maps.get(name),
            DataKind::Secret => self.secrets.get(name),
        });
        TrustedCas::new(objects.flat_map(|object| object.ca_certificates.iter().cloned()).collect())
    }
}

fn ca_certificates(data: &BTreeMap<String, Vec<u8>>) -> Arc<[CertificateDer<'static>]> {
    let text = data.get(CA_KEY).map_or(&[][..], |text| without_bom(text));
    CertificateDer::pem_slice_iter(text).map_while(Result::ok).collect()
}

/// A certificate for hosts that have none, which no client trusts.
pub(crate) fn self_signed() -> Option<Arc<CertifiedKey>> {
    let mut params = rcgen::CertificateParams::new(["ingress.bireme.dev".to_owned()]).ok()?;
    params.distinguished_name.push(rcgen::DnType::CommonName, "Bireme Ingress fallback certificate");
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).ok()?;
    let certificate = params.self_signed(&key).ok()?;
    let key = PrivateKeyDer::try_from(key.serialize_der()).ok()?;
    key_pair::from_der(vec![certificate.der().clone()], &key).ok().map(Arc::new)
}
