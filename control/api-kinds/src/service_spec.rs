//! Properties of a Service that follow from its `spec`.

pub mod ip_families;

use api::ip_address::HEADLESS;
use api::json;
use serde_json::Value;

/// Whether the type has cluster IPs. This includes headless Services.
#[must_use]
pub fn has_cluster_ip(spec: &Value) -> bool {
    matches!(json::text(spec, "/type"), "ClusterIP" | "NodePort" | "LoadBalancer")
}

/// Whether the Service is headless.
#[must_use]
pub fn is_headless(spec: &Value) -> bool {
    matches!(json::items(spec, "/clusterIPs"), [only] if only == HEADLESS)
}

/// Whether the type allows node ports.
#[must_use]
pub fn may_use_node_ports(spec: &Value) -> bool {
    matches!(json::text(spec, "/type"), "NodePort" | "LoadBalancer")
}

/// Whether every port gets a node port.
#[must_use]
pub fn allocates_node_ports(spec: &Value) -> bool {
    match json::text(spec, "/type") {
        "NodePort" => true,
        "LoadBalancer" => spec["allocateLoadBalancerNodePorts"] != false,
        _ => false,
    }
}

/// Whether the type is `LoadBalancer`.
#[must_use]
pub fn is_load_balancer(spec: &Value) -> bool {
    spec["type"] == "LoadBalancer"
}

/// Whether the load balancer must ask every node whether it runs pods of the Service.
#[must_use]
pub fn needs_health_check(spec: &Value) -> bool {
    is_load_balancer(spec) && spec["externalTrafficPolicy"] == "Local"
}

/// Whether clients outside the cluster can reach the Service.
#[must_use]
pub fn is_externally_accessible(spec: &Value) -> bool {
    may_use_node_ports(spec) || spec["type"] == "ClusterIP" && !json::items(spec, "/externalIPs").is_empty()
}
