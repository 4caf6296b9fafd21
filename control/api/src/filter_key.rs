//! The Ed25519 key with which the Ingress proxies authenticate to HTTP filters, as nodes get it from the API server.

use serde::{Deserialize, Serialize};

/// Path of the endpoint.
pub const PATH: &str = "/bireme/filter-key";
/// Namespace of the Secret with the seed.
pub const NAMESPACE: &str = "kube-system";
/// Name of that Secret.
pub const NAME: &str = "bireme-filter-key";

/// The response of the endpoint.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FilterKey {
    /// The private key, for the proxy.
    pub seed: [u8; 32],
    /// The public key, for filters.
    pub public_key: [u8; 32],
    /// Whether another node has a proxy that calls filters without authentication.
    pub has_older_nodes: bool,
}

impl std::fmt::Debug for FilterKey {
    /// Omits the seed.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FilterKey")
            .field("public_key", &self.public_key)
            .field("has_older_nodes", &self.has_older_nodes)
            .finish_non_exhaustive()
    }
}
