//! All TLS clients verify servers with `crypto::tls`, so that they accept the same certificates.

use super::check;
use super::code::lines_with;
use super::files::product_code;

/// The shared verifier, and a node's client of the API, whose peers get their certificates from the cluster's own CA.
const EXEMPT: [&str; 2] = ["common/crypto/src/tls.rs", "node/agent/src/api_failover.rs"];

/// Functions of rustls, hyper-rustls, reqwest and kube that select another verifier.
const OTHER_VERIFIERS: [&str; 14] = [
    "ClientConfig::builder",
    "ClientConfig::builder_with_provider",
    "dangerous",
    "with_native_roots",
    "with_provider_and_native_roots",
    "with_platform_verifier",
    "tls_certs_merge",
    "tls_certs_only",
    "reqwest::Client::new",
    "reqwest::get",
    "rustls_https_connector",
    "rustls_https_connector_with_connector",
    "Client::try_default",
    "Client::try_from",
];

/// Functions that start with a library's own verifier, and the call in the same file that must replace it.
const REPLACEMENTS: [(&str, &str); 3] = [
    ("reqwest::Client::builder", "tls_backend_preconfigured"),
    ("rustls_client_config", "install"),
    ("require_tls", "tls_client_config"),
];

#[test]
fn every_tls_client_uses_the_shared_verifier() {
    let mut findings = Vec::new();
    for (path, code) in product_code().into_iter().filter(|(path, _)| !EXEMPT.contains(&path.as_str())) {
        let unreplaced = REPLACEMENTS.into_iter().filter(|(_, replacement)| lines_with(&code, replacement).is_empty());
        for word in OTHER_VERIFIERS.into_iter().chain(unreplaced.map(|(word, _)| word)) {
            let finding = |line| format!("{path}:{line}: {word} has its own verifier: use crypto::tls::ServerVerifier");
            findings.extend(lines_with(&code, word).into_iter().map(finding));
        }
    }
    check(findings);
}
