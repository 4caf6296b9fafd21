//! The public description of the cluster that joining nodes read to learn which certificates to trust.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::state::App;

/// Path of the endpoint.
pub const PATH: &str = crate::route::CLUSTER_INFO_PATH;
/// Format version that this release writes and reads.
pub const VERSION: u32 = 1;

/// The cluster's certificate authorities and network. Nothing in it is secret.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ClusterInfo {
    /// Format version.
    pub version: u32,
    /// Certificate authority of the API servers, PEM.
    pub servers: String,
    /// Certificate authority of the clients that may call a node's endpoint, PEM.
    pub callers: String,
    /// Certificate authority of users, PEM. Empty in an identity that release 0.1 has stored.
    #[serde(default)]
    pub users: String,
    /// Network settings of the cluster; see [`crate::ServerConfig::network`].
    pub network: Value,
}

impl ClusterInfo {
    pub(crate) fn of(app: &App) -> Self {
        let keys = &app.core.keyring.active().keys;
        Self {
            version: VERSION,
            servers: keys.published(|pki| &pki.server),
            callers: keys.published(|pki| &pki.node_clients),
            users: keys.published(|pki| &pki.clients),
            network: app.network.clone(),
        }
    }
}
