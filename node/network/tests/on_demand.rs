//! Connections to Services whose pods start on demand. Each test is a node of its own, in new network and mount namespaces.
//! Needs root and nftables.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::sync::Arc;

use network::contract::{ExternalPolicy, PortAddress, ServicePort};
use network::policies::{AllowedPeers, PolicyFilter, PolicyRules};
use network::{Network, NetworkConfig};

use crate::common::{TIMEOUT, on_node, port, probe, request, run_inside, services_with, two_pods};

/// A Service with these endpoints, at its address and at a port of the node.
fn service(cluster: &str, endpoints: &[(IpAddr, u16)]) -> [ServicePort; 2] {
    let service = ServicePort { is_on_demand: true, ..port(cluster, endpoints) };
    let any: IpAddr = if service.address.is_ipv4() { [0; 4].into() } else { [0; 16].into() };
    let on_node = ServicePort { address: any, port: 30080, external: Some(ExternalPolicy::Cluster), ..service.clone() };
    [on_node, service]
}

/// The answer to a client whose connection waits until the Service has these endpoints.
async fn ask_before(
    network: &Network,
    client: impl Future<Output = String>,
    endpoints: [ServicePort; 2],
) -> (BTreeSet<PortAddress>, String) {
    let mut waiting = network.waiting_ports();
    let start = async {
        let ports = tokio::time::timeout(TIMEOUT, waiting.wait_for(|ports| !ports.is_empty())).await;
        let ports = ports.expect("no connection waits").unwrap().clone();
        network.set_services(&services_with(endpoints)).await.unwrap();
        ports
    };
    tokio::join!(start, client)
}

async fn first_connections(config: NetworkConfig, cluster: &str) {
    let (network, a, b) = two_pods(&config).await;
    let (pod, node, target) = (a.addresses[0], network.node_addresses()[0], (b.addresses[0], 8080));
    let (at_service, at_node) = (SocketAddr::new(cluster.parse().unwrap(), 80), SocketAddr::new(node, 30080));
    let clients = [
        (a.netns.as_deref(), at_service, format!("b {pod}")),
        (None, at_service, format!("b {node}")),
        (a.netns.as_deref(), at_node, format!("b {node}")),
    ];
    for (from, to, expected) in clients {
        network.set_services(&services_with(service(cluster, &[]))).await.unwrap();
        let (ports, answer) = ask_before(&network, request(from, to), service(cluster, &[target])).await;
        assert_eq!(answer, expected, "from {from:?} to {to}");
        assert_eq!(ports.first().map(|port| port.port), Some(to.port()));
        assert_eq!(*network.waiting_ports().borrow(), BTreeSet::new());
        assert_eq!(request(from, to).await, expected, "the next connection does not wait");
    }

    // A policy for the pod applies to a connection that has waited for it.
    let filter = PolicyFilter::open(config.name.clone()).unwrap();
    let closed =
        PolicyRules { ingress: [(target.0, Arc::new(AllowedPeers::default()))].into(), ..PolicyRules::default() };
    filter.set(&closed, &network.node_addresses()).await.unwrap();
    network.set_services(&services_with(service(cluster, &[]))).await.unwrap();
    let (_, answer) = ask_before(&network, probe(a.netns.as_deref(), at_service), service(cluster, &[target])).await;
    assert_eq!(answer, "TimedOut", "a policy forbids the connection");
    network.cleanup().await.unwrap();
}

#[test]
fn connections_wait_for_the_first_endpoint() {
    on_node(false, |config| first_connections(config, "10.96.0.10"));
}

#[test]
fn connections_wait_for_the_first_endpoint_over_ipv6() {
    on_node(true, |config| first_connections(config, "fd96::10"));
}

#[test]
fn connections_wait_although_the_usual_netfilter_queue_is_taken() {
    on_node(false, |config| async move {
        // A network with the same name has the same first choice of queue, and keeps it until it is dropped.
        let other = Network::open(config.clone()).await.unwrap();
        other.set_services(&services_with(service("10.96.0.10", &[]))).await.unwrap();
        other.set_services(&services_with([])).await.unwrap();

        let (network, a, b) = two_pods(&config).await;
        network.set_services(&services_with(service("10.96.0.10", &[]))).await.unwrap();
        let client = request(a.netns.as_deref(), "10.96.0.10:80".parse().unwrap());
        let (_, answer) = ask_before(&network, client, service("10.96.0.10", &[(b.addresses[0], 8080)])).await;

        assert_eq!(answer, format!("b {}", a.addresses[0]));
        network.cleanup().await.unwrap();
    });
}

#[test]
fn a_service_is_in_use_while_a_connection_is_open_and_after_a_new_one() {
    on_node(false, |config| async move {
        let (network, a, b) = two_pods(&config).await;
        let at_service = SocketAddr::new("10.96.0.10".parse().unwrap(), 80);
        network.set_services(&services_with(service("10.96.0.10", &[(b.addresses[0], 8081)]))).await.unwrap();
        let used = async || network.used_ports().await.unwrap().len();
        assert_eq!(used().await, 0);
        let listener = run_inside(b.netns.as_deref(), || std::net::TcpListener::bind("0.0.0.0:8081")).await.unwrap();
        let client = run_inside(a.netns.as_deref(), move || TcpStream::connect(at_service)).await.unwrap();
        let (server, _) = listener.accept().unwrap();
        assert_eq!([used().await, used().await], [1, 1], "an open connection without traffic");
        drop((client, server));
        let last = crate::common::until(async || used().await == 0).await;
        assert!(last, "closed connections count once");
        request(a.netns.as_deref(), SocketAddr::new(b.addresses[0], 8080)).await;
        assert_eq!(used().await, 0, "a connection to the pod's own address, like that of a probe");
        network.cleanup().await.unwrap();
    });
}
