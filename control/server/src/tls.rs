//! TLS settings of the API server, and renewal of its certificates.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use api::meta::Timestamp;
use crypto::tls::{ServerVerifier, TrustRoots};
use parking_lot::Mutex;
use rustls::client::ResolvesClientCert;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::{ClientCertVerifierBuilder, ClientHello, ResolvesServerCert, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use rustls::{RootCertStore, SignatureScheme};
use seam::Seam;

use crate::pki::{CertificateKeyPair, PkiError};
use crate::{member_transport, rotation};

/// Interval in seconds at which a certificate in use is checked for renewal: far shorter than the lifetime that remains
/// by then.
const RENEWAL_INTERVAL_SECONDS: u64 = 86_400;

/// Issues a certificate, or returns an existing one that is valid for long enough.
type Issue = dyn Fn(Timestamp) -> Result<CertificateKeyPair, PkiError> + Send + Sync;

/// A server or client certificate that is renewed while in use: the first handshake of each day checks it, so that a
/// server can run for years.
pub(crate) struct RenewingCertificate {
    seam: Seam,
    dir: PathBuf,
    issue: Box<Issue>,
    latest: Mutex<(Arc<CertifiedKey>, Timestamp)>,
}

impl std::fmt::Debug for RenewingCertificate {
    /// Omits the key.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RenewingCertificate").finish_non_exhaustive()
    }
}

impl RenewingCertificate {
    pub(crate) fn new(
        seam: &Seam,
        dir: &Path,
        issue: impl Fn(Timestamp) -> Result<CertificateKeyPair, PkiError> + Send + Sync + 'static,
    ) -> Result<Arc<Self>, PkiError> {
        let now = seam.now();
        let latest = Mutex::new((certified_key(&issue(now)?, dir)?, now));
        Ok(Arc::new(Self { seam: seam.clone(), dir: dir.to_owned(), issue: Box::new(issue), latest }))
    }

    fn current(&self) -> Arc<CertifiedKey> {
        let now = self.seam.now();
        let mut latest = self.latest.lock();
        // If the clock was set back, the certificate may not be valid yet, so the age counts in both directions.
        if now.as_second().abs_diff(latest.1.as_second()) >= RENEWAL_INTERVAL_SECONDS {
            match (self.issue)(now).and_then(|pair| certified_key(&pair, &self.dir)) {
                Ok(renewed) => latest.0 = renewed,
                Err(error) => tracing::warn!(%error, "cannot renew a certificate; trying again tomorrow"),
            }
            latest.1 = now;
        }
        Arc::clone(&latest.0)
    }
}

impl ResolvesServerCert for RenewingCertificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.current())
    }
}

impl ResolvesClientCert for RenewingCertificate {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.current())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

/// TLS settings of the API. Client certificates are optional.
pub(crate) fn api_config(
    serving: Arc<RenewingCertificate>,
    clients: &str,
    dir: &Path,
) -> Result<rustls::ServerConfig, PkiError> {
    let protocols = [&b"h2"[..], b"http/1.1"];
    server_config(serving, clients, dir, &protocols, ClientCertVerifierBuilder::allow_unauthenticated)
}

/// TLS settings for connections of other members, which need a certificate.
pub(crate) fn member_config(
    member: Arc<RenewingCertificate>,
    members: &str,
    dir: &Path,
) -> Result<rustls::ServerConfig, PkiError> {
    server_config(member, members, dir, &[member_transport::PROTOCOL, rotation::PROTOCOL], |verifier| verifier)
}

fn server_config(
    certificate: Arc<RenewingCertificate>,
    authority: &str,
    dir: &Path,
    protocols: &[&[u8]],
    set_requirements: impl FnOnce(ClientCertVerifierBuilder) -> ClientCertVerifierBuilder,
) -> Result<rustls::ServerConfig, PkiError> {
    let failed = |why: String| PkiError::Tls { dir: dir.into(), why };
    let roots = Arc::new(roots(authority).map_err(failed)?);
    let verifier = set_requirements(WebPkiClientVerifier::builder_with_provider(roots, provider()));
    let verifier = verifier.build().map_err(|error| failed(error.to_string()))?;
    let mut config = rustls::ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| failed(error.to_string()))?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(certificate);
    config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
    Ok(config)
}

/// TLS settings for connections to nodes or other members.
pub(crate) fn client_config(
    certificate: Arc<RenewingCertificate>,
    authority: &str,
    dir: &Path,
) -> Result<rustls::ClientConfig, PkiError> {
    let failed = |why: String| PkiError::Tls { dir: dir.into(), why };
    let roots = TrustRoots::new(parse_certificates(authority).map_err(failed)?);
    if roots.anchors().is_empty() {
        return Err(failed("the CA file contains no valid certificate".to_owned()));
    }

    let builder = ServerVerifier::new(roots).with_provider(provider()).client_config();
    Ok(builder.map_err(|error| failed(error.to_string()))?.with_client_cert_resolver(certificate))
}

/// Whether one of these CAs (PEM) has issued a valid client certificate.
pub(crate) fn is_client_of(certificate: &CertificateDer<'_>, authorities: &str, now: Timestamp) -> bool {
    let Ok(roots) = roots(authorities) else { return false };
    let now = UnixTime::since_unix_epoch(Duration::from_secs(u64::try_from(now.as_second()).unwrap_or_default()));
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider()).build();
    verifier.is_ok_and(|verifier| verifier.verify_client_cert(certificate, &[], now).is_ok())
}

fn provider() -> Arc<CryptoProvider> {
    Arc::new(crypto::cluster_provider())
}

fn roots(pem: &str) -> Result<RootCertStore, String> {
    let mut roots = RootCertStore::empty();
    for certificate in parse_certificates(pem)? {
        roots.add(certificate).map_err(|error| error.to_string())?;
    }
    Ok(roots)
}

fn parse_certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<_, _>>().map_err(|error| error.to_string())
}

pub(crate) fn certified_key(pair: &CertificateKeyPair, dir: &Path) -> Result<Arc<CertifiedKey>, PkiError> {
    let parse = || {
        let key = PrivateKeyDer::from_pem_slice(pair.key.as_bytes()).map_err(|error| error.to_string())?;
        let chain = parse_certificates(&pair.certificate)?;
        CertifiedKey::from_der(chain, key, &provider()).map_err(|error| error.to_string())
    };
    parse().map(Arc::new).map_err(|why| PkiError::Tls { dir: dir.into(), why })
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use seam::sim::Simulation;

    use super::*;
    use crate::pki::Pki;

    #[test]
    fn a_certificate_is_renewed_while_in_use() {
        let simulation = Simulation::new(1);
        let dir = tempfile::tempdir().unwrap();
        let seam = simulation.seam();
        let pki = Pki::open(dir.path(), seam.now()).unwrap();
        let issued = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&issued);
        let certificate =
            RenewingCertificate::new(&seam, dir.path(), move |now| match count.fetch_add(1, Ordering::Relaxed) {
                2 => Err(PkiError::Missing { path: "members-ca.key".into() }),
                _ => pki.member(now),
            });
        let certificate = certificate.unwrap();
        let after = |hours| {
            simulation.run(seam.sleep(Duration::from_hours(hours))).unwrap();
            (certificate.current().cert[0].clone(), issued.load(Ordering::Relaxed))
        };
        let first = after(0).0;
        let second = after(25).0;
        assert!(first != second);
        assert!(after(20) == (second.clone(), 2), "must not be renewed at every handshake");
        assert!(after(5) == (second.clone(), 3), "must stay in use if the renewal fails");
        assert!(after(25).0 != second);
    }
}
