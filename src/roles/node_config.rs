//! Configuration of the runtime and the pod network, derived from the instance.

use std::sync::Arc;

use network::NetworkConfig;
use runtime::config::LocalConfig;
use runtime::protocol::Versions;
use service_proxy::ClusterDns;

use super::addresses::nth_address;
use super::instance::Instance;

/// Domain of the cluster's names.
pub(crate) const CLUSTER_DOMAIN: &str = "cluster.local";
/// Place of the DNS Service's address in the range of Services, as usual.
const DNS_ADDRESS: u8 = 10;

/// Returns the configuration of the runtime.
pub(crate) fn runtime_config(
    instance: &Instance,
    ephemeral: Option<Arc<std::os::fd::OwnedFd>>,
) -> anyhow::Result<LocalConfig> {
    Ok(LocalConfig {
        privileges: instance.privileges,
        state: instance.node_dir().join("runtime"),
        run: instance.runtime_run_dir(),
        cgroup_root: instance.cgroup(),
        // Not its path, at which an upgrade puts another version while this one runs.
        exe: processes::OWN_BINARY.into(),
        ephemeral,
        registry: registry_client::ClientConfig::default(),
        signatures: registry_client::signature::SignaturePolicy::default(),
        code_sharing: None,
        compile_limits: runtime::config::CompileLimits::default(),
        spin_source_ranges: runtime::images::SourceRanges::default(),
        default_ulimits: Vec::new(),
        protocol: Versions::default(),
    })
}

/// Returns the configuration of the pod network.
pub(crate) fn network_config(instance: &Instance) -> NetworkConfig {
    NetworkConfig {
        run: instance.run_dir().join("network"),
        // The cluster assigns a range to the node later.
        pod_cidrs: Vec::new(),
        service_cidrs: instance.ranges().services.into_iter().map(Into::into).collect(),
        name: instance.network_name(),
        pod_mtu: None,
    }
}

/// Returns the cluster's DNS Service; `None` without root, because pods then cannot reach Services.
pub(crate) fn cluster_dns(instance: &Instance) -> Option<ClusterDns> {
    let servers = instance.ranges().services.into_iter().map(|range| nth_address(range, DNS_ADDRESS)).collect();
    (instance.privileges.has_namespaces()).then(|| ClusterDns { servers, domain: CLUSTER_DOMAIN.to_owned() })
}
