//! The algorithms that TLS clients and servers use.

use std::sync::LazyLock;

use rustls::SignatureScheme;
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::SignatureVerificationAlgorithm;

use crate::ecdsa::{P256_SHA512, P384_SHA512, P521_SHA256, P521_SHA384, P521_SHA512};

type Algorithm = &'static dyn SignatureVerificationAlgorithm;

/// The algorithms that ring lacks, by the scheme of a handshake. TLS 1.3 uses the first one of a scheme; in TLS 1.2, a scheme
/// names only the hash.
static ADDED: [(SignatureScheme, Algorithm); 5] = [
    (SignatureScheme::ECDSA_NISTP521_SHA512, &P521_SHA512),
    (SignatureScheme::ECDSA_NISTP521_SHA512, &P384_SHA512),
    (SignatureScheme::ECDSA_NISTP521_SHA512, &P256_SHA512),
    (SignatureScheme::ECDSA_NISTP384_SHA384, &P521_SHA384),
    (SignatureScheme::ECDSA_NISTP256_SHA256, &P521_SHA256),
];

/// ring's own provider.
#[expect(deprecated, reason = "ring lacks post-quantum key exchange, but all other cryptography here is built on it")]
fn ring_provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

static ALGORITHMS: LazyLock<WebPkiSupportedAlgorithms> = LazyLock::new(|| {
    let ring = ring_provider().signature_verification_algorithms;
    let all: Vec<Algorithm> = ring.all.iter().copied().chain(ADDED.iter().map(|(_, added)| *added)).collect();

    // The new scheme comes last, so that a peer that has a choice keeps using ring's faster ones.
    let schemes = ring.mapping.iter().copied().chain([(SignatureScheme::ECDSA_NISTP521_SHA512, &[][..])]);
    let mapping = schemes.map(|(scheme, own)| {
        let added = ADDED.iter().filter(|(other, _)| *other == scheme).map(|(_, added)| *added);
        let algorithms: Vec<Algorithm> = own.iter().copied().chain(added).collect();
        (scheme, &*algorithms.leak())
    });

    WebPkiSupportedAlgorithms { all: all.leak(), mapping: mapping.collect::<Vec<_>>().leak() }
});

/// ring's provider, which also verifies the ECDSA signatures of Go and OpenSSL that ring cannot: on P-521, or with SHA-512.
#[must_use]
pub fn provider() -> CryptoProvider {
    CryptoProvider { signature_verification_algorithms: *ALGORITHMS, ..ring_provider() }
}

/// The provider for certificates of the cluster's own CAs, whose signatures ring alone verifies.
///
/// The handshake has all algorithms of [`provider`], because a CertificateSigningRequest may have a key on P-521.
#[must_use]
pub fn cluster_provider() -> CryptoProvider {
    let mut provider = ring_provider();
    provider.signature_verification_algorithms.mapping = ALGORITHMS.mapping;
    provider
}

#[test]
fn only_ring_verifies_certificates_of_the_cluster() {
    let ids = |algorithm: &Algorithm| (algorithm.public_key_alg_id(), algorithm.signature_alg_id());
    let accepted: Vec<_> = cluster_provider().signature_verification_algorithms.all.iter().map(ids).collect();

    assert!(ADDED.iter().all(|(_, added)| !accepted.contains(&ids(added))));
}

#[test]
fn every_scheme_is_offered_once_and_begins_with_its_own_curve() {
    use rustls::pki_types::alg_id::{ECDSA_P256, ECDSA_P384, ECDSA_P521};

    let mapping = provider().signature_verification_algorithms.mapping;
    for (scheme, curve) in [
        (SignatureScheme::ECDSA_NISTP256_SHA256, ECDSA_P256),
        (SignatureScheme::ECDSA_NISTP384_SHA384, ECDSA_P384),
        (SignatureScheme::ECDSA_NISTP521_SHA512, ECDSA_P521),
    ] {
        let offered = mapping.iter().filter(|(other, _)| *other == scheme);
        let offered: Vec<_> = offered.map(|(_, all)| (all[0].public_key_alg_id(), all.len())).collect();
        assert_eq!(offered, [(curve, 3)], "{scheme:?}");
    }
}
