//! Network policies, with connections from the network namespaces of real pods.

use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use crate::support::cluster::Cluster;
use crate::support::fixture::fixture;
use crate::support::kubectl::Kubectl;
use crate::support::netns::Netns;
use crate::support::objects::{TIMEOUT, field, pod, wait_for_field_where};
use crate::support::testbed::Testbed;
use crate::support::wait::{self, LIMIT};

/// Time after which a connection counts as blocked.
const BLOCKED_AFTER: Duration = Duration::from_millis(500);

/// The network namespace of a pod.
struct PodNetns(Netns);

impl PodNetns {
    fn of(kubectl: &Kubectl, pod: &str) -> Self {
        Self(Netns::of_pod(kubectl, pod))
    }

    /// Whether a connection from the pod is accepted within a time.
    fn reaches(&self, server: SocketAddr, limit: Duration) -> bool {
        self.0.enter(|| TcpStream::connect_timeout(&server, limit).is_ok())
    }

    /// Waits until exactly these connections are accepted.
    #[track_caller]
    fn expect<const N: usize>(&self, servers: &[SocketAddr; N], open: [bool; N]) {
        let mut last = [!open[0]; N];
        let reached = wait::poll(LIMIT, || {
            last = servers.map(|server| self.reaches(server, BLOCKED_AFTER));
            (last == open).then_some(())
        });
        assert!(reached.is_some(), "{servers:?}: {last:?}, not {open:?}");
    }
}

fn address(kubectl: &Kubectl, pod: &str, port: u16) -> SocketAddr {
    SocketAddr::new(field(kubectl, &format!("pod/{pod}"), ".status.podIP").parse().unwrap(), port)
}

/// A container that serves files on port 8080.
fn file_server(image: &str) -> String {
    let probe = "readinessProbe: {httpGet: {path: /sh, port: 8080}, periodSeconds: 1}";
    format!("{{name: main, image: '{image}', command: [/bin/sh, -c, 'exec httpd -f -p 8080 -h /bin'], {probe}}}")
}

fn sleeper(image: &str) -> String {
    format!("{{name: main, image: '{image}', command: [/bin/sh, -c, 'exec sleep 1000']}}")
}

/// Nobody but friends may open connections, and only friends are let in. The policy that forbids everything is last, so that
/// a node that knows only the first ones lets friends through too.
const FRIENDS_ONLY: &str = "
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: friends-in}
spec: {podSelector: {}, ingress: [{from: [{podSelector: {matchLabels: {role: friend}}}]}]}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: friends-out}
spec: {podSelector: {matchLabels: {role: friend}}, policyTypes: [Egress], egress: [{to: [{podSelector: {}}]}]}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: nobody}
spec: {podSelector: {}, policyTypes: [Ingress, Egress]}
";

/// Checks that a pod without egress reaches the API server of its own node only by a rule for its Service's address.
fn check_api_access(cluster: &Cluster, kubectl: &Kubectl, client: &PodNetns) {
    let address = field(&cluster.kubectl(), "service/kubernetes", ".spec.clusterIP");
    let api = [SocketAddr::new(address.parse().unwrap(), 443)];
    client.expect(&api, [false]);
    let rule = format!("{{to: [{{ipBlock: {{cidr: {address}/32}}}}], ports: [{{port: 443}}]}}");
    let spec = format!("{{podSelector: {{}}, policyTypes: [Egress], egress: [{rule}]}}");
    kubectl.create(&format!(
        "{{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {{name: api}}, spec: {spec}}}"
    ));
    client.expect(&api, [true]);
}

#[test]
fn linux_and_wasm_pods_obey_policies_from_their_start() {
    let fixture = fixture();
    let (cluster, images) = (&fixture.cluster, &fixture.images);
    cluster.kubectl().create_namespace("policed");
    let kubectl = Kubectl { namespace: "policed".to_owned(), ..cluster.kubectl() };
    let (busybox, http) = (images.busybox(), images.guest("http-cases"));
    let wasm = format!("{{name: app, image: '{http}', ports: [{{containerPort: 80}}]}}");
    kubectl.create(&pod("linux", &[&file_server(&busybox)], &[]));
    kubectl.create(&pod("wasm", &[&wasm], &[]));
    kubectl.create(&pod("dense", &[&wasm], &["runtimeClassName: wasm-dense"]));
    kubectl.create(&pod("client", &[&sleeper(&busybox)], &[]));
    kubectl.ok(&["wait", "--for=condition=Ready", "pod", "--all", TIMEOUT]);
    let servers = [("linux", 8080), ("wasm", 80), ("dense", 80)].map(|(name, port)| address(&kubectl, name, port));
    let client = PodNetns::of(&kubectl, "client");
    client.expect(&servers, [true; 3]);

    // The first thing that these pods do is a connection.
    let check_hasty = |names: &[&str], seconds: u64, expected: &str| {
        let (host, port) = (servers[0].ip(), servers[0].port());
        let hasty = format!("nc -w {seconds} {host} {port} </dev/null 2>/dev/null && echo open || echo closed");
        let hasty = format!("{{name: main, image: '{busybox}', command: [/bin/sh, -c, '{hasty}']}}");
        let pods: Vec<_> = names.iter().map(|name| pod(name, &[&hasty], &["restartPolicy: Never"])).collect();
        kubectl.create(&pods.join("---\n"));
        for name in names {
            let is_done = |phase: &str| phase == "Succeeded";
            wait_for_field_where(cluster, &kubectl, &format!("pod/{name}"), ".status.phase", is_done);
            assert_eq!(kubectl.ok(&["logs", name]), expected);
        }
    };
    check_hasty(&["free"], LIMIT.as_secs(), "open\n");
    kubectl.create(FRIENDS_ONLY);
    check_hasty(&["hasty-1", "hasty-2", "hasty-3"], 1, "closed\n");
    client.expect(&servers, [false; 3]);
    for server in servers {
        TcpStream::connect(server).expect("the node reaches its pods");
    }

    check_api_access(cluster, &kubectl, &client);

    kubectl.ok(&["label", "pod", "client", "role=friend"]);
    client.expect(&servers, [true; 3]);
    kubectl.ok(&["label", "pod", "client", "role-"]);
    client.expect(&servers, [false; 3]);
    let metrics = kubectl.ok(&["get", "--raw", "/api/v1/nodes/node/proxy/metrics"]);
    let dropped = metrics
        .lines()
        .find(|line| line.starts_with("bireme_network_policy_dropped_packets_total{direction=\"egress\"}"));
    assert!(dropped.is_some_and(|line| !line.ends_with(" 0")), "{metrics}");
    kubectl.ok(&["delete", "networkpolicy", "--all"]);
    client.expect(&servers, [true; 3]);
}

#[test]
fn policies_hold_between_nodes_and_while_an_agent_is_away() {
    let mut testbed = Testbed::with_nodes(2);
    let busybox = testbed.import_busybox();
    let members = &mut testbed.control_plane.members;
    let kubectl = members[0].kubectl();
    let on = |node: &str| format!("nodeName: {node}");
    kubectl.create(&pod("server", &[&file_server(busybox)], &[&on("node0")]));
    for name in ["friend", "stranger"] {
        kubectl.create(&pod(name, &[&sleeper(busybox)], &[&on("node1")]));
    }
    kubectl.ok(&["wait", "--for=condition=Ready", "pod", "--all", TIMEOUT]);
    kubectl.ok(&["expose", "pod", "server", "--port=80", "--target-port=8080"]);
    let service = field(&kubectl, "service/server", ".spec.clusterIP").parse().unwrap();
    let servers = [address(&kubectl, "server", 8080), SocketAddr::new(service, 80)];
    let [friend, stranger] = ["friend", "stranger"].map(|name| PodNetns::of(&kubectl, name));
    stranger.expect(&servers, [true; 2]);
    kubectl.ok(&["label", "pod", "friend", "role=friend"]);
    kubectl.create(FRIENDS_ONLY);
    stranger.expect(&servers, [false; 2]);
    friend.expect(&servers, [true; 2]);

    // The rules stay in force without an agent, and after its return.
    members[0].crash();
    assert_eq!((stranger.reaches(servers[0], BLOCKED_AFTER), friend.reaches(servers[0], LIMIT)), (false, true));
    members[0].start(&[]);
    assert_eq!((stranger.reaches(servers[0], BLOCKED_AFTER), friend.reaches(servers[0], LIMIT)), (false, true));
    kubectl.ok(&["label", "pod", "stranger", "role=friend"]);
    stranger.expect(&servers, [true; 2]);
}
