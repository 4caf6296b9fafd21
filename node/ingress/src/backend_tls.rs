//! TLS to the endpoints of a Service that has a BackendTLSPolicy.

use std::sync::Arc;

use api::gateway::{BackendTlsPolicy, SubjectAltName};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::server::ParsedCertificate;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use x509_parser::extensions::GeneralName;

use crate::credentials::{Fingerprint, TrustedCas, fingerprint};

/// The TLS settings for the endpoints of a backend.
#[derive(Debug)]
pub struct BackendTls {
    /// Identifies the settings, so that no connection is reused that was verified by other ones.
    pub(crate) fingerprint: Fingerprint,
    pub(crate) server_name: ServerName<'static>,
    pub(crate) config: Arc<ClientConfig>,
}

impl BackendTls {
    /// Returns `None` if the policy cannot be implemented.
    pub(crate) fn new(
        policy: &BackendTlsPolicy,
        cas: TrustedCas,
        client_certificate: Option<&Arc<CertifiedKey>>,
        is_http2: bool,
    ) -> Option<Self> {
        let server_name = ServerName::try_from(policy.hostname.clone()).ok()?;
        let names = format!("{} {:?}", policy.hostname, policy.names);
        let own_chain = client_certificate.into_iter().flat_map(|key| &key.cert).map(AsRef::as_ref);
        let fingerprint = fingerprint([names.as_bytes(), &cas.fingerprint].into_iter().chain(own_chain));

        let provider = crypto::provider();
        let algorithms = provider.signature_verification_algorithms;
        let builder =
            ClientConfig::builder_with_provider(provider.into()).with_safe_default_protocol_versions().ok()?;
        let verifier = EndpointVerifier { cas, names: policy.names.clone(), algorithms };
        let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = match client_certificate {
            Some(key) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(Arc::clone(key)))),
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols = vec![if is_http2 { b"h2".to_vec() } else { b"http/1.1".to_vec() }];
        Some(Self { fingerprint, server_name, config: Arc::new(config) })
    }
}

/// Verifies the chain of an endpoint as usual, but accepts any of several names, which need not be the server name.
#[derive(Debug)]
struct EndpointVerifier {
    cas: TrustedCas,
    names: Vec<SubjectAltName>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for EndpointVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(certificate)?;
        let (_, fields) =
            x509_parser::parse_x509_certificate(certificate).map_err(|_| CertificateError::BadEncoding)?;

        // `openssl req -x509` marks a self-signed certificate as a CA, which path validation refuses for a server.
        let is_trusted_itself = self.cas.certificates.contains(certificate) && fields.validity().is_valid();
        if !is_trusted_itself {
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                &self.cas.roots,
                intermediates,
                now,
                self.algorithms.all,
            )?;
        }

        let alternatives = fields.subject_alternative_name().ok().flatten();
        let has_name = |name: &SubjectAltName| match name {
            SubjectAltName::Hostname(host) => {
                ServerName::try_from(host.as_str()).is_ok_and(|host| verify_server_name(&parsed, &host).is_ok())
                    || alternatives
                        .as_ref()
                        .is_some_and(|it| it.value.general_names.contains(&GeneralName::DNSName(host)))
            }
            SubjectAltName::Uri(uri) => {
                alternatives.as_ref().is_some_and(|it| it.value.general_names.contains(&GeneralName::URI(uri)))
            }
        };
        if !self.names.iter().any(has_name) {
            return Err(CertificateError::NotValidForName.into());
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
