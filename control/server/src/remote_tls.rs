//! TLS settings for servers that clients of the cluster or its configuration name: aggregated APIs, webhooks and issuers of
//! tokens.

use std::io;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use crypto::tls::{ServerVerifier, TrustRoots, system_certificates};
use rustls::client::ResolvesClientCert;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, InvalidDnsNameError};
use rustls::{CertificateError, ClientConfig, Error};

/// The certificates of a server that are accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trust<'a> {
    /// Those signed by a CA in this PEM bundle.
    Authorities(&'a [u8]),
    /// Those signed by a CA that the system trusts.
    System,
    /// All: the server is not verified.
    Anyone,
}

/// A TLS configuration that cannot be built.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum TlsConfigError {
    /// The `caBundle` of an object cannot be decoded.
    #[error("caBundle is not valid base64: {0}")]
    InvalidBase64(#[from] base64::DecodeError),
    /// The bundle has no usable certificate; the message is that of Kubernetes.
    #[error("unable to load root certificates: unable to parse bytes as PEM block")]
    EmptyBundle,
    /// The system has no usable CA certificate.
    #[error("no CA certificates found on this machine: install ca-certificates, or configure the server's CA")]
    NoSystemRoots,
    /// The TLS library rejects the protocol versions.
    #[error("cannot configure TLS: {0}")]
    Protocol(#[from] Error),
}

/// Settings for a server that an object describes with a `caBundle`: PEM in base64, or nothing for the system's CAs.
///
/// # Errors
/// If the CA certificates cannot be read.
pub(crate) fn config_of_bundle(
    ca_bundle: &str,
    certificate: Option<Arc<dyn ResolvesClientCert>>,
) -> Result<ClientConfig, TlsConfigError> {
    if ca_bundle.is_empty() {
        return client_config(Trust::System, certificate);
    }
    let pem = STANDARD.decode(ca_bundle)?;
    client_config(Trust::Authorities(&pem), certificate)
}

/// Settings for a server. `certificate` identifies this side, if it is asked.
///
/// # Errors
/// If the CA certificates cannot be read.
pub(crate) fn client_config(
    trust: Trust<'_>,
    certificate: Option<Arc<dyn ResolvesClientCert>>,
) -> Result<ClientConfig, TlsConfigError> {
    let trusting = |certificates: Vec<CertificateDer<'static>>| {
        let roots = TrustRoots::new(certificates);
        (!roots.anchors().is_empty()).then(|| ServerVerifier::new(roots))
    };
    let verifier = match trust {
        Trust::Anyone => ServerVerifier::any_certificate(),
        // Unreadable certificates are left out, as in Kubernetes.
        Trust::Authorities(pem) => {
            trusting(CertificateDer::pem_slice_iter(pem).flatten().collect()).ok_or(TlsConfigError::EmptyBundle)?
        }
        Trust::System => trusting(system_certificates()).ok_or(TlsConfigError::NoSystemRoots)?,
    };

    let builder = verifier.client_config()?;
    Ok(match certificate {
        Some(certificate) => builder.with_client_cert_resolver(certificate),
        None => builder.with_no_client_auth(),
    })
}

/// Kubernetes' words for a certificate that no known authority has signed.
const UNKNOWN: &str = "certificate signed by unknown authority";

/// A failed TLS handshake.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HandshakeError {
    /// The name of the server is neither a DNS name nor an IP address.
    #[error("{0}")]
    InvalidName(#[source] InvalidDnsNameError),
    /// The certificate of the server is rejected; the message is that of Kubernetes.
    #[error("tls: failed to verify certificate: x509: {}", describe_certificate_error(.0))]
    Certificate(CertificateError),
    /// The connection breaks, or the server rejects the handshake or does not speak TLS.
    #[error("{0}")]
    Failed(#[source] io::Error),
}

impl From<io::Error> for HandshakeError {
    fn from(error: io::Error) -> Self {
        match error.get_ref().and_then(|cause| cause.downcast_ref::<Error>()) {
            Some(Error::InvalidCertificate(problem)) => Self::Certificate(problem.clone()),
            _ => Self::Failed(error),
        }
    }
}

fn describe_certificate_error(problem: &CertificateError) -> String {
    match problem {
        CertificateError::UnknownIssuer => UNKNOWN.to_owned(),
        CertificateError::Expired
        | CertificateError::ExpiredContext { .. }
        | CertificateError::NotValidYet
        | CertificateError::NotValidYetContext { .. } => "certificate has expired or is not yet valid".to_owned(),
        // The library's own message lists the bytes of every algorithm that it supports.
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            "cannot verify signature: algorithm unimplemented; use RSA or ECDSA with SHA-256, SHA-384 or SHA-512, or Ed25519"
                .to_owned()
        }
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
    use rustls::client::danger::ServerCertVerifier;
    use rustls::pki_types::{ServerName, UnixTime};
    use std::time::Duration;
    use x509_parser::prelude::{FromDer, X509Certificate};

    use super::*;

    const DAY: i64 = 86_400;
    const NOW: i64 = 20_000 * DAY;

    /// A certificate for `a.example` that has signed itself and is marked as an authority, as `openssl req -x509` makes it.
    fn certificate() -> CertificateDer<'static> {
        let mut params = CertificateParams::new(vec!["a.example".to_owned()]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_before = rcgen::date_time_ymd(2024, 10, 1);
        params.not_after = rcgen::date_time_ymd(2024, 10, 9);
        params.self_signed(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()).unwrap().der().clone()
    }

    #[test]
    fn an_unusable_bundle_is_told_from_an_undecodable_one() {
        assert!(matches!(config_of_bundle("?", None), Err(TlsConfigError::InvalidBase64(_))));
        assert!(matches!(config_of_bundle(&STANDARD.encode("text"), None), Err(TlsConfigError::EmptyBundle)));
    }

    #[test]
    fn a_rejected_certificate_is_told_from_other_failures() {
        let expired = HandshakeError::from(io::Error::other(Error::from(CertificateError::Expired)));
        assert!(matches!(expired, HandshakeError::Certificate(CertificateError::Expired)));
        let reset = HandshakeError::from(io::Error::from(io::ErrorKind::ConnectionReset));
        assert!(matches!(reset, HandshakeError::Failed(cause) if cause.kind() == io::ErrorKind::ConnectionReset));
    }

    /// The certificates are from `openssl req -x509`: a CA on P-521, and two that it has signed, with SHA-512 and SHA-1.
    #[test]
    fn a_chain_on_p521_is_verified_and_an_unsupported_algorithm_has_a_short_message() {
        let chain = CertificateDer::pem_slice_iter(include_bytes!("remote_tls/p521.pem")).map(Result::unwrap);
        let [authority, strong, weak] = <[_; 3]>::try_from(chain.collect::<Vec<_>>()).unwrap();
        let issued = X509Certificate::from_der(&weak).unwrap().1.validity().not_before.timestamp();
        let now = UnixTime::since_unix_epoch(Duration::from_secs(u64::try_from(issued + DAY).unwrap()));
        let verifier = ServerVerifier::new(TrustRoots::new([authority]));
        let name = ServerName::try_from("a.example").unwrap();
        let verify = |server| verifier.verify_server_cert(server, &[], &name, &[], now);

        verify(&strong).unwrap();
        let message = HandshakeError::from(io::Error::other(verify(&weak).unwrap_err())).to_string();
        assert!(message.contains("algorithm unimplemented") && message.len() < 200, "{message}");
    }

    #[test]
    fn a_trusted_certificate_may_be_an_authority_itself() {
        let own = certificate();
        let outcome = |trusted: &CertificateDer<'static>, name: &str, days: i64| {
            let verifier = ServerVerifier::new(TrustRoots::new([trusted.clone()]));
            let now = UnixTime::since_unix_epoch(Duration::from_secs(u64::try_from(NOW + days * DAY).unwrap()));
            let name = ServerName::try_from(name.to_owned()).unwrap();
            let verified = verifier.verify_server_cert(&own, &[], &name, &[], now);
            verified.err().map(|error| HandshakeError::from(io::Error::other(error)).to_string()).unwrap_or_default()
        };
        assert_eq!(outcome(&own, "a.example", 0), "");
        assert!(outcome(&certificate(), "a.example", 0).ends_with(UNKNOWN), "another with the same name");
        assert!(outcome(&own, "b.example", 0).contains("b.example"));
        for days in [-10, 10] {
            assert!(outcome(&own, "a.example", days).ends_with("has expired or is not yet valid"));
        }
    }
}
