//! Servers that every node has itself, where other clusters run pods: DNS and Ingress. Policies of charts name those pods,
//! so the nodes' addresses count as theirs.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use api::policy_objects::NamedPort;

use super::LocalPod;
use super::objects::labels;
use super::rules::Labels;

/// Namespaces and names of the usual Ingress controllers.
const INGRESS_CONTROLLERS: [&str; 2] = ["ingress-nginx", "traefik"];
/// The port of the API server that policies of charts allow.
const USUAL_API_PORT: u16 = 6443;

/// The addresses that an API server behind a relay has for policies. One on the loopback counts as a server of the node.
pub(super) fn api_addresses(api: SocketAddr, node: &[IpAddr]) -> Vec<SocketAddr> {
    let addresses = if api.ip().is_loopback() { node } else { &[api.ip()] };
    addresses.iter().flat_map(|address| [api.port(), USUAL_API_PORT].map(|port| (*address, port).into())).collect()
}

/// The namespaces of these servers, for clusters that have none of the name.
pub(super) fn namespaces() -> impl Iterator<Item = (Arc<str>, Labels)> {
    INGRESS_CONTROLLERS.into_iter().map(|name| (Arc::from(name), labels([("kubernetes.io/metadata.name", name)])))
}

/// The servers, as pods. `node` has the addresses of this node among its pods, and `other_nodes` those of the others.
pub(crate) fn as_pods(node: &[IpAddr], other_nodes: &[IpAddr]) -> Vec<LocalPod> {
    let port = |name: &str, protocol: &str| NamedPort { name: name.into(), protocol: protocol.into(), port: 53 };
    let server = |namespace: &str, of_pod, addresses: &[IpAddr], ports| LocalPod {
        namespace: namespace.to_owned(),
        addresses: addresses.to_vec(),
        labels: of_pod,
        ports,
        is_server: true,
        ..LocalPod::default()
    };
    // Pods use the DNS server of their own node, and accept connections of that node in any case.
    let dns = server(
        "kube-system",
        labels([("k8s-app", "kube-dns")]),
        node,
        vec![port("dns", "UDP"), port("dns-tcp", "TCP")],
    );
    let ingress = INGRESS_CONTROLLERS.map(|name| {
        let of_chart = [("name", name), ("instance", name), ("component", "controller")];
        let of_chart = of_chart.map(|(key, value)| (format!("app.kubernetes.io/{key}"), value));
        server(name, labels(of_chart.iter().map(|(key, value)| (key.as_str(), *value))), other_nodes, Vec::new())
    });
    std::iter::once(dns).chain(ingress).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_api_server_on_the_loopback_counts_as_a_server_of_the_node() {
        let addresses = |api: &str| format!("{:?}", api_addresses(api.parse().unwrap(), &[[192, 0, 2, 1].into()]));
        assert_eq!(addresses("127.0.0.1:4000"), "[192.0.2.1:4000, 192.0.2.1:6443]");
        assert_eq!(addresses("[2001:db8::1]:4000"), "[[2001:db8::1]:4000, [2001:db8::1]:6443]");
    }
}
