//! Compares `net trace` with real connections and DNS queries, on random Services and policies.
//!
//! `SEED` and `ROUNDS` choose other and longer runs.

use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use serde_json::{Value, json};

use super::trace;
use crate::support::fixture::fixture;
use crate::support::kubectl::Kubectl;
use crate::support::netns::Netns;
use crate::support::objects::{TIMEOUT, field};
use crate::support::wait::{self, LIMIT};

const NAMESPACES: [&str; 2] = ["trace-left", "trace-right"];
/// The pods of each namespace. Each has its name as the label `app`.
const PODS: [&str; 2] = ["a", "b"];
/// The ports on which every pod listens.
const PORTS: [(&str, u16); 2] = [("web", 8080), ("admin", 9090)];
const SERVICES: usize = 3;
const POLICIES: usize = 2;
const CASES_PER_ROUND: usize = 6;
/// Connections per comparison, so that they can reach different endpoints.
const ATTEMPTS: usize = 4;
/// Time after which a packet counts as dropped. A slow machine only causes another comparison.
const BLOCKED_AFTER: Duration = Duration::from_millis(500);
/// A query for the address of `kubernetes.default.svc.cluster.local`.
const DNS_QUERY: &[u8] =
    b"\0\x01\x01\0\0\x01\0\0\0\0\0\0\x0akubernetes\x07default\x03svc\x07cluster\x05local\0\0\x01\0\x01";

/// A linear congruential generator.
struct Random(u64);

impl Random {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        usize::try_from(self.0 >> 33).unwrap() % limit
    }

    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())].clone()
    }

    fn list(&mut self, length_max: usize, item: impl Fn(&mut Self) -> Value) -> Value {
        (0..self.below(length_max + 1)).map(|_| item(self)).collect()
    }

    /// Returns a selector that has only a list, which a merge patch replaces as a whole.
    fn selector(&mut self, key: &str, values: &[&str]) -> Value {
        let requirement = |random: &mut Self| json!({"key": key, "operator": random.pick(&["In", "NotIn"]), "values": [random.pick(values)]});
        json!({"matchExpressions": self.list(1, requirement)})
    }

    fn peer(&mut self, addresses: &[IpAddr]) -> Value {
        let namespaces = self.selector("kubernetes.io/metadata.name", &[NAMESPACES[0], NAMESPACES[1], "kube-system"]);
        let host = format!("{}/32", self.pick(addresses));
        match self.below(6) {
            0 => json!({"podSelector": self.selector("app", &PODS)}),
            1 => json!({"namespaceSelector": namespaces}),
            2 => json!({"namespaceSelector": namespaces, "podSelector": self.selector("app", &PODS)}),
            3 => json!({"namespaceSelector": namespaces, "podSelector": {"matchLabels": {"k8s-app": "kube-dns"}}}),
            4 => json!({"ipBlock": {"cidr": host}}),
            _ => json!({"ipBlock": {"cidr": "0.0.0.0/0", "except": [host]}}),
        }
    }

    fn policy(&mut self, addresses: &[IpAddr]) -> Value {
        let ports = [
            json!({"port": 8080}),
            json!({"port": "admin"}),
            json!({"port": 80}),
            json!({"port": 9000, "endPort": 9100}),
            json!({"port": 53, "protocol": "UDP"}),
        ];
        let rule = |side: &str, random: &mut Self| {
            let peers = random.list(2, |random| random.peer(addresses));
            json!({side: peers, "ports": random.list(2, |random| random.pick(&ports))})
        };
        json!({
            "podSelector": self.selector("app", &PODS),
            "policyTypes": self.pick(&[&["Ingress"][..], &["Egress"], &["Ingress", "Egress"]]),
            "ingress": self.list(3, |random| rule("from", random)),
            "egress": self.list(3, |random| rule("to", random)),
        })
    }

    fn service(&mut self) -> Value {
        let selector =
            self.pick(&[json!({"app": "a"}), json!({"app": "b"}), json!({"all": "yes"}), json!({"app": "none"})]);
        let target = self.pick(&[json!(8080), json!(9090), json!("web"), json!("admin"), json!("absent"), json!(80)]);
        json!({"selector": selector, "ports": [{"port": 80, "targetPort": target}]})
    }
}

/// A pod or Service, as `net trace` names it, and its IP address.
type Endpoint = (String, IpAddr);

/// The result of a connection: whether it can succeed, whether it can fail, and whether DNS responds, if that matters.
type Outcome = (bool, bool, Option<bool>);

fn predict(kubectl: &Kubectl, arguments: &[&str]) -> (Outcome, String) {
    let (_, text) = trace(kubectl, arguments);
    let state = |line: &str| line.split_whitespace().nth(1).unwrap_or_default().to_owned();
    let (names, others): (Vec<&str>, Vec<&str>) = text.lines().partition(|line| line.starts_with("name "));
    let is_blocking = |line: &&&str| ["fails", "doubtful"].contains(&state(line).as_str());
    // A check that fails for some of the endpoints names each of them.
    let is_total = |line: &&str| !(line.contains("pod a: ") && line.contains("pod b: "));
    let blocking: Vec<&str> = others.iter().filter(is_blocking).copied().collect();
    let can_succeed =
        blocking.is_empty() || text.contains("for some of the endpoints") && !blocking.iter().any(is_total);
    ((can_succeed, !blocking.is_empty(), names.first().map(|line| state(line) == "ok")), text)
}

fn observe(client: &Netns, server: SocketAddr, dns: Option<SocketAddr>) -> Outcome {
    let connect = || client.enter(|| TcpStream::connect_timeout(&server, BLOCKED_AFTER).is_ok());
    let query = |dns| {
        let socket = client.enter(|| UdpSocket::bind("0.0.0.0:0").unwrap());
        socket.set_read_timeout(Some(BLOCKED_AFTER)).unwrap();
        socket.send_to(DNS_QUERY, dns).is_ok() && socket.recv(&mut [0; 512]).is_ok()
    };
    std::thread::scope(|scope| {
        let attempts = [(); ATTEMPTS].map(|()| scope.spawn(connect));
        let resolves = dns.map(query);
        let results = attempts.map(|attempt| attempt.join().unwrap());
        (results.contains(&true), results.contains(&false), resolves)
    })
}

fn create(kubectl: &Kubectl, (api_version, kind): (&str, &str), name: &str, spec: &Value) {
    let metadata = json!({"name": name, "labels": {"app": name, "all": "yes"}});
    kubectl.create(&json!({"apiVersion": api_version, "kind": kind, "metadata": metadata, "spec": spec}).to_string());
}

/// Creates the pods, Services and open policies of a namespace.
fn populate(kubectl: &Kubectl, image: &str, random: &mut Random) {
    let ports = PORTS.map(|(name, port)| json!({"name": name, "containerPort": port}));
    let container =
        json!({"name": "main", "image": image, "command": ["/bin/sh", "-c", "exec sleep 100000"], "ports": ports});
    for name in PODS {
        create(kubectl, ("v1", "Pod"), name, &json!({"containers": [container], "terminationGracePeriodSeconds": 1}));
    }
    for index in 0..SERVICES {
        create(kubectl, ("v1", "Service"), &format!("s{index}"), &random.service());
    }
    for index in 0..POLICIES {
        let open = json!({"podSelector": {}, "ingress": [{}]});
        create(kubectl, ("networking.k8s.io/v1", "NetworkPolicy"), &format!("p{index}"), &open);
    }
}

fn endpoint(kubectl: &Kubectl, kind: &str, name: &str, path: &str) -> Endpoint {
    (format!("{kind}/{}/{name}", kubectl.namespace), field(kubectl, &format!("{kind}/{name}"), path).parse().unwrap())
}

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().unwrap())
}

#[test]
fn traces_agree_with_real_connections() {
    let (fixture, seed) = (fixture(), setting("SEED", 1));
    let mut random = Random(seed);
    let namespaces = NAMESPACES.map(|name| fixture.cluster.kubectl().in_new_namespace(name));
    namespaces.iter().for_each(|kubectl| populate(kubectl, &fixture.images.busybox(), &mut random));

    let (mut pods, mut networks, mut services) = (Vec::new(), Vec::new(), Vec::new());
    for kubectl in &namespaces {
        kubectl.ok(&["wait", "--for=condition=Ready", "pod", "--all", TIMEOUT]);
        pods.extend(PODS.map(|name| endpoint(kubectl, "pod", name, ".status.podIP")));
        networks.extend(PODS.map(|name| Netns::of_pod(kubectl, name)));
        services
            .extend((0..SERVICES).map(|index| endpoint(kubectl, "service", &format!("s{index}"), ".spec.clusterIP")));
    }
    let addresses: Vec<IpAddr> = pods.iter().map(|(_, address)| *address).collect();
    let system = Kubectl { namespace: "kube-system".to_owned(), ..fixture.cluster.kubectl() };
    let dns = SocketAddr::new(endpoint(&system, "service", "kube-dns", ".spec.clusterIP").1, 53);
    let listen =
        |network: &Netns| PORTS.map(|(_, port)| network.enter(|| TcpListener::bind(("0.0.0.0", port)).unwrap()));
    let listeners: Vec<TcpListener> = networks.iter().flat_map(listen).collect();
    listeners.iter().for_each(|listener| listener.set_nonblocking(true).unwrap());

    let compare = |client: usize, (target, address): &Endpoint, port: u16| {
        let mut last = String::new();
        // Nodes follow changes of policies and endpoints after a moment.
        let agreed = wait::poll(LIMIT, || {
            let (predicted, text) = predict(&system, &[&pods[client].0, target, &port.to_string()]);
            let observed = observe(&networks[client], SocketAddr::new(*address, port), predicted.2.map(|_| dns));
            listeners.iter().for_each(|listener| while listener.accept().is_ok() {});
            last = format!("predicted {predicted:?}, observed {observed:?}\n{text}");
            (text.starts_with("CHECK") && predicted == observed).then_some(())
        });
        assert!(agreed.is_some(), "SEED={seed}: from {} to {target}: {last}", pods[client].0);
    };
    for _ in 0..setting("ROUNDS", 3) {
        for (kubectl, index) in namespaces.iter().flat_map(|kubectl| (0..POLICIES).map(move |index| (kubectl, index))) {
            let patch = json!({"spec": random.policy(&addresses)});
            kubectl.api().patch(&format!("networkpolicy/p{index}"), &patch, &kubectl.namespace).unwrap();
        }
        std::thread::scope(|scope| {
            for _ in 0..CASES_PER_ROUND {
                let choices = [(random.pick(&pods), random.pick(&PORTS).1), (random.pick(&services), 80)];
                let (client, (target, port), compare) = (random.below(pods.len()), random.pick(&choices), &compare);
                scope.spawn(move || compare(client, &target, port));
            }
        });
    }
    system.ok(&["delete", "namespace", NAMESPACES[0], NAMESPACES[1], "--wait=false"]);
}
