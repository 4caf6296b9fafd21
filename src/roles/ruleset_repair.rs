//! Restores the node's nftables tables when another program deletes them, as the reload of a firewall does.

use std::sync::Arc;
use std::time::Duration;

use network::firewall::HostFirewall;
use network::{NetworkError, local_nodes};
use node_client::events::NodeWarnings;

use super::instance::Instance;
use super::node_config::network_config;
use super::pod_network::Networking;

/// Wait before a failed restoration is tried again.
const RETRY: Duration = Duration::from_secs(1);

/// Restores the tables after each notification of the kernel, until the task is aborted.
pub(super) async fn run(
    networking: Arc<Networking>,
    firewall: Arc<HostFirewall>,
    instance: Instance,
    warnings: NodeWarnings,
) {
    let mut deletions = networking.network.monitor().deletions();
    loop {
        match restore(&networking, &firewall, &instance).await {
            Ok(false) => {}
            Ok(true) => {
                let message = "Another program deleted the node's nftables rules, as `nft flush ruleset` does. They are restored.";
                warnings.record("NetworkRulesRestored", message.to_owned());
            }
            Err(error) => {
                tracing::warn!(%error, "cannot restore the node's nftables rules; retrying");
                tokio::time::sleep(RETRY).await;
                continue;
            }
        }
        if deletions.changed().await.is_err() {
            return;
        }
    }
}

/// Returns whether a table was missing. Those that restrict traffic come before those that deliver it.
async fn restore(networking: &Networking, firewall: &HostFirewall, instance: &Instance) -> Result<bool, NetworkError> {
    let Networking { network, policies, .. } = networking;
    let mut was_missing = policies.restore(&network.pod_addresses().await).await?;
    was_missing |= firewall.restore().await?;
    was_missing |= network.restore_tables().await?;
    if was_missing {
        local_nodes::restore_masquerade(&network_config(instance), instance.node_range()).await?;
    }
    Ok(was_missing)
}
