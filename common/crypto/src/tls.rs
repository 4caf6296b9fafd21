//! The verification of servers, for all TLS clients.
//!
//! The default verifier of rustls rejects two kinds of certificates that Go and OpenSSL accept: a trusted self-signed one
//! that is marked as a CA, as `openssl req -x509` creates it, and one of X.509 version 1 even if only its key is needed.

use std::fmt::Debug;
use std::sync::Arc;

use ring::digest::{SHA256, digest};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WantsClientCert, verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, ConfigBuilder, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};
use x509_parser::certificate::X509Certificate;

/// Reads the CA certificates of this machine, or those of `SSL_CERT_FILE` and `SSL_CERT_DIR`. There may be none.
#[must_use]
pub fn system_certificates() -> Vec<CertificateDer<'static>> {
    let found = rustls_native_certs::load_native_certs();
    for error in &found.errors {
        tracing::warn!(%error, "cannot load a CA certificate of this machine");
    }
    found.certs
}

/// Trusted certificates: CAs, and certificates of individual servers. Clones share their memory.
#[derive(Clone, Debug)]
pub struct TrustRoots {
    anchors: Arc<RootCertStore>,
    /// SHA-256 hashes of the certificates, of which an anchor keeps only the subject and the key.
    fingerprints: Arc<[ring::digest::Digest]>,
}

impl TrustRoots {
    /// Trusts those of the certificates that can be parsed.
    pub fn new<'a>(certificates: impl IntoIterator<Item = CertificateDer<'a>>) -> Self {
        let mut anchors = RootCertStore::empty();
        let usable = certificates.into_iter().filter_map(|certificate| {
            let fingerprint = digest(&SHA256, &certificate);
            anchors.add(certificate).is_ok().then_some(fingerprint)
        });
        let fingerprints = usable.collect();

        Self { anchors: Arc::new(anchors), fingerprints }
    }

    /// Returns the certificates as issuers. The store is empty if none could be parsed.
    #[must_use]
    pub fn anchors(&self) -> &Arc<RootCertStore> {
        &self.anchors
    }

    fn contains(&self, certificate: &CertificateDer<'_>) -> bool {
        let fingerprint = digest(&SHA256, certificate);
        self.fingerprints.iter().any(|trusted| trusted.as_ref() == fingerprint.as_ref())
    }
}

/// A replacement for the rule that a certificate must have the name to which the client connects.
pub trait NamePolicy: Debug + Send + Sync {
    /// Whether a trusted certificate has an acceptable name.
    fn accepts(&self, certificate: &CertificateDer<'_>) -> bool;
}

/// Accepts every name, as `sslmode=verify-ca` of databases does.
#[derive(Debug)]
pub struct AnyName;

impl NamePolicy for AnyName {
    fn accepts(&self, _: &CertificateDer<'_>) -> bool {
        true
    }
}

/// The extent of verification. Each level includes the previous one.
#[derive(Debug)]
enum Level {
    Nothing,
    KeyPossession,
    Certificate { roots: TrustRoots, names: Option<Box<dyn NamePolicy>> },
}

/// Verifies the certificate and the handshake of a server.
#[derive(Debug)]
pub struct ServerVerifier {
    level: Level,
    provider: Arc<CryptoProvider>,
}

impl ServerVerifier {
    /// Requires a certificate that is one of `roots` or has a chain to one, is currently valid, and has the server's name.
    #[must_use]
    pub fn new(roots: TrustRoots) -> Self {
        Self::with_level(Level::Certificate { roots, names: None })
    }

    /// Like [`Self::new`], with another rule for the name.
    #[must_use]
    pub fn with_name_policy(roots: TrustRoots, names: Box<dyn NamePolicy>) -> Self {
        Self::with_level(Level::Certificate { roots, names: Some(names) })
    }

    /// Accepts every certificate whose private key the server has. Channel binding relies on that proof.
    #[must_use]
    pub fn any_certificate() -> Self {
        Self::with_level(Level::KeyPossession)
    }

    /// Verifies nothing, and so also accepts keys that are too weak for ring, such as RSA with 1024 bits.
    #[must_use]
    pub fn insecure() -> Self {
        Self::with_level(Level::Nothing)
    }

    fn with_level(level: Level) -> Self {
        Self { level, provider: Arc::new(crate::provider()) }
    }

    /// Uses other algorithms than those of [`crate::provider`].
    #[must_use]
    pub fn with_provider(self, provider: Arc<CryptoProvider>) -> Self {
        Self { provider, ..self }
    }

    /// Starts the configuration of a client. The caller completes it with or without a client certificate.
    ///
    /// # Errors
    /// If the provider supports neither TLS 1.2 nor TLS 1.3.
    pub fn client_config(self) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, Error> {
        let builder = ClientConfig::builder_with_provider(Arc::clone(&self.provider));
        Ok(builder.with_safe_default_protocol_versions()?.dangerous().with_custom_certificate_verifier(Arc::new(self)))
    }

    /// Replaces the verifier of a configuration that a library has built.
    pub fn install(self, config: &mut ClientConfig) {
        config.dangerous().set_certificate_verifier(Arc::new(self));
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Level::Certificate { roots, names } = &self.level else { return Ok(ServerCertVerified::assertion()) };

        if roots.contains(certificate) {
            verify_validity_period(&parse(certificate)?, now)?;
        } else {
            let algorithms = self.provider.signature_verification_algorithms.all;
            let verified = ParsedCertificate::try_from(certificate).and_then(|parsed| {
                verify_server_cert_signed_by_trust_anchor(&parsed, &roots.anchors, intermediates, now, algorithms)
            });
            verified.map_err(|error| clarify(error, certificate))?;
        }

        match names {
            None => verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?,
            Some(names) if names.accepts(certificate) => {}
            Some(_) => return Err(CertificateError::NotValidForName.into()),
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        if matches!(self.level, Level::Nothing) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        if ParsedCertificate::try_from(certificate).is_ok() {
            return verify_tls12_signature(message, certificate, signature, algorithms);
        }

        // For TLS 1.2, rustls has no function that takes only a key.
        let (key_algorithm, (key, _)) = yasna::parse_der(&public_key(certificate)?, |reader| {
            reader.read_sequence(|fields| Ok((fields.next().read_tagged_der()?, fields.next().read_bitvec_bytes()?)))
        })
        .map_err(|_| CertificateError::BadEncoding)?;

        let of_scheme = algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signature.scheme);
        of_scheme
            .flat_map(|(_, candidates)| candidates.iter())
            .find(|algorithm| algorithm.public_key_alg_id().as_ref() == key_algorithm.value())
            .and_then(|algorithm| algorithm.verify_signature(&key, message, signature.signature()).ok())
            .ok_or(CertificateError::BadSignature)?;
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if matches!(self.level, Level::Nothing) {
            return Ok(HandshakeSignatureValid::assertion());
        }

        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature_with_raw_key(message, &public_key(certificate)?, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

fn parse(certificate: &[u8]) -> Result<X509Certificate<'_>, CertificateError> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).map_err(|_| CertificateError::BadEncoding)?;
    Ok(parsed)
}

/// Returns the key of a certificate of any version.
fn public_key(certificate: &CertificateDer<'_>) -> Result<SubjectPublicKeyInfoDer<'static>, CertificateError> {
    // The parser that has verified the chain comes first, so that two parsers cannot disagree about the key.
    match ParsedCertificate::try_from(certificate) {
        Ok(parsed) => Ok(parsed.subject_public_key_info()),
        Err(_) => Ok(parse(certificate)?.public_key().raw.to_vec().into()),
    }
}

fn verify_validity_period(certificate: &X509Certificate<'_>, now: UnixTime) -> Result<(), CertificateError> {
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    let validity = certificate.validity();

    if now < validity.not_before.timestamp() {
        return Err(CertificateError::NotValidYet);
    }
    if now > validity.not_after.timestamp() {
        return Err(CertificateError::Expired);
    }
    Ok(())
}

/// Reports a self-signed certificate as untrusted, which the user can fix, rather than as `CaUsedAsEndEntity`.
fn clarify(error: Error, certificate: &[u8]) -> Error {
    let is_self_issued = || parse(certificate).is_ok_and(|parsed| parsed.subject() == parsed.issuer());
    match error {
        Error::InvalidCertificate(CertificateError::Other(_)) if is_self_issued() => {
            CertificateError::UnknownIssuer.into()
        }
        other => other,
    }
}

#[cfg(test)]
mod tests;
