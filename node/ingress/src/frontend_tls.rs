//! TLS between clients and the listeners of Gateways: the choice of a certificate, and the check of the client's.

use std::sync::{Arc, LazyLock};

use parking_lot::Mutex;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::client::verify_server_name;
use rustls::crypto::ring::Ticketer;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{
    ClientHello, NoServerSessionStorage, ParsedCertificate, ProducesTickets, ResolvesServerCert, WebPkiClientVerifier,
};
use rustls::sign::CertifiedKey;
use rustls::{DigitallySignedStruct, DistinguishedName, ServerConfig, ServerConnection, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

use crate::credentials::{Fingerprint, TrustedCas};

/// Shared by all listeners, so that sessions can be resumed after the routing tables have changed.
static TICKETER: LazyLock<Result<Arc<dyn ProducesTickets>, rustls::Error>> = LazyLock::new(Ticketer::new);

/// The configuration of a server that offers HTTP/2 and HTTP/1.1.
pub(crate) fn server_config(
    certificates: Arc<dyn ResolvesServerCert>,
    client_verifier: Option<Arc<dyn ClientCertVerifier>>,
) -> Result<ServerConfig, rustls::Error> {
    let asks_clients = client_verifier.is_some();
    let mut config = ServerConfig::builder_with_provider(crypto::provider().into())
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(client_verifier.unwrap_or_else(WebPkiClientVerifier::no_client_auth))
        .with_cert_resolver(certificates);
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];

    if asks_clients {
        // A resumed session would skip the check, even if it began at another listener.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
    } else {
        config.ticketer = TICKETER.clone()?;
    }
    Ok(config)
}

/// The certificates of a listener.
#[derive(Debug)]
pub(crate) struct ListenerCertificates(pub Vec<Arc<CertifiedKey>>);

impl ResolvesServerCert for ListenerCertificates {
    /// Returns the first certificate that the client can verify and that has its server name, or else the first one.
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        if let [only] = self.0.as_slice() {
            return Some(Arc::clone(only));
        }

        let name = hello.server_name().and_then(|name| ServerName::try_from(name).ok());
        let has_name = |key: &&Arc<CertifiedKey>| {
            let parsed = key.end_entity_cert().and_then(ParsedCertificate::try_from);
            name.as_ref().is_some_and(|name| parsed.and_then(|parsed| verify_server_name(&parsed, name)).is_ok())
        };
        let mut usable = self.0.iter().filter(|key| key.key.choose_scheme(hello.signature_schemes()).is_some());
        usable.clone().find(has_name).or_else(|| usable.next()).cloned()
    }
}

/// The requirement that clients present a certificate of certain CAs.
#[derive(Clone, Debug)]
pub(crate) struct ClientCertificateCheck {
    verifier: Arc<dyn ClientCertVerifier>,
    fingerprint: Fingerprint,
}

impl ClientCertificateCheck {
    /// Returns `None` if there is no usable CA.
    pub(crate) fn new(cas: &TrustedCas) -> Option<Self> {
        let verifier =
            WebPkiClientVerifier::builder_with_provider(Arc::clone(cas.roots.anchors()), crypto::provider().into())
                .build()
                .ok()?;
        Some(Self { verifier, fingerprint: cas.fingerprint })
    }

    /// The verifier for handshakes. An optional one asks for a certificate, but accepts any or none.
    pub(crate) fn verifier(&self, is_optional: bool) -> Arc<dyn ClientCertVerifier> {
        let verifier = Arc::clone(&self.verifier);
        if is_optional { Arc::new(InsecureFallback(verifier)) } else { verifier }
    }
}

/// A verifier that trusts every certificate. It still checks that the client has the key, on which
/// [`TlsSession::passes`] relies when the listener becomes strict.
#[derive(Debug)]
struct InsecureFallback(Arc<dyn ClientCertVerifier>);

impl ClientCertVerifier for InsecureFallback {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        // Clients withhold a certificate whose CA is not among the hints.
        &[]
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}

/// The result of a TLS handshake with a client.
#[derive(Debug)]
pub(crate) struct TlsSession {
    /// The server name that the client asked for, in lower case; empty if it sent none.
    pub server_name: String,
    /// The client's certificate, followed by its intermediates. The client has proven that it has the key.
    chain: Vec<CertificateDer<'static>>,
    /// The CAs against which the chain was last verified.
    verified: Mutex<Option<Fingerprint>>,
}

impl TlsSession {
    /// `passed` is the check that was part of the handshake.
    pub(crate) fn new(
        server_name: String,
        connection: &ServerConnection,
        passed: Option<&ClientCertificateCheck>,
    ) -> Self {
        let chain = connection.peer_certificates().unwrap_or_default().to_vec();
        Self { server_name, chain, verified: Mutex::new(passed.map(|check| check.fingerprint)) }
    }

    /// Whether the client passes a check, which may have been added or changed since the handshake.
    pub(crate) fn passes(&self, check: &ClientCertificateCheck) -> bool {
        let mut verified = self.verified.lock();
        if *verified == Some(check.fingerprint) {
            return true;
        }

        let Some((certificate, intermediates)) = self.chain.split_first() else { return false };
        let is_valid = check.verifier.verify_client_cert(certificate, intermediates, UnixTime::now()).is_ok();
        if is_valid {
            *verified = Some(check.fingerprint);
        }
        is_valid
    }
}
