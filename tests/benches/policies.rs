//! Measures the latency of connections between two pods of a node, and their number a second, without network policies
//! and with a thousand that all apply to the server. `cargo xtask bench policies`, as root.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a failure ends the benchmark")]

use std::fs::File;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use network::contract::PodNetwork;
use network::policies::{AllowedPeers, AllowedPorts, PeerGroup, PolicyFilter, PolicyRules, PortRange};
use network::{Network, NetworkConfig};
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, setns, unshare};

const POLICIES: u32 = 1000;
/// Connections in a row, and how often both cases take turns.
const CONNECTIONS: u32 = 2000;
const ROUNDS: usize = 15;
const PORT: u16 = 8080;

/// The rules for policies that each allow ten pods and a port, the client's as the last.
fn rules(client: IpAddr, server: IpAddr) -> PolicyRules {
    let ports = |port| AllowedPorts::Some(vec![PortRange { protocol: 6, first: port, last: port }]);
    let port = |policy: u32| if policy == POLICIES { PORT } else { 10_000 + u16::try_from(policy).unwrap() };
    let groups = (1..=POLICIES).map(|policy| (PeerGroup(policy), ports(port(policy)))).collect();
    let pod = |policy: u32, pod: u32| IpAddr::V4(Ipv4Addr::from_bits(0x0a02_0000 + policy * 10 + pod));
    let pods = (1..=POLICIES).flat_map(|policy| (0..10).map(move |nth| (pod(policy, nth), PeerGroup(policy))));
    PolicyRules {
        groups: pods.chain([(client, PeerGroup(POLICIES))]).collect(),
        ingress: [(server, Arc::new(AllowedPeers { groups, ..AllowedPeers::default() }))].into(),
        ..PolicyRules::default()
    }
}

fn inside<T: Send + 'static>(pod: &PodNetwork, work: impl FnOnce() -> T + Send + 'static) -> T {
    let namespace = File::open(pod.netns.as_ref().unwrap()).unwrap();
    let worker = thread::spawn(move || {
        setns(namespace, CloneFlags::CLONE_NEWNET).unwrap();
        work()
    });
    worker.join().unwrap()
}

/// The median time of a connection, and that of all.
fn connect(client: &PodNetwork, server: SocketAddr) -> (Duration, Duration) {
    inside(client, move || {
        let started = Instant::now();
        let mut times: Vec<_> = (0..CONNECTIONS)
            .map(|_| {
                let started = Instant::now();
                drop(TcpStream::connect(server).unwrap());
                started.elapsed()
            })
            .collect();
        let total = started.elapsed();
        times.sort_unstable();
        (times[times.len() / 2], total)
    })
}

fn median<T: Copy + Ord>(mut values: Vec<T>) -> T {
    values.sort_unstable();
    values[values.len() / 2]
}

async fn measure(config: NetworkConfig) {
    let network = Network::open(config.clone()).await.unwrap();
    let [client, server] = [network.attach("a", None).await.unwrap(), network.attach("b", None).await.unwrap()];
    let address = SocketAddr::new(server.addresses[0], PORT);
    let listener = inside(&server, move || TcpListener::bind(address).unwrap());
    thread::spawn(move || listener.incoming().for_each(drop));
    // Closed connections would keep their ports for a minute, and the client has fewer than it makes connections.
    inside(&client, || std::fs::write("/proc/sys/net/ipv4/tcp_max_tw_buckets", "0").unwrap());
    let filter = PolicyFilter::open(config.name).unwrap();
    let (none, policies) = (PolicyRules::default(), rules(client.addresses[0], address.ip()));
    connect(&client, address);
    let mut results = [Vec::new(), Vec::new()];
    let mut loads = Vec::new();
    for _ in 0..ROUNDS {
        for (rules, results) in [&none, &policies].into_iter().zip(&mut results) {
            let started = Instant::now();
            filter.set(rules, &network.node_addresses()).await.unwrap();
            if !rules.is_empty() {
                loads.push(started.elapsed());
            }
            results.push(connect(&client, address));
        }
    }
    let mut changed = policies.clone();
    changed.groups.insert([10, 3, 0, 1].into(), PeerGroup(1));
    let started = Instant::now();
    filter.set(&changed, &network.node_addresses()).await.unwrap();
    let change = started.elapsed();
    for (name, results) in ["no policy", "1,000 policies"].iter().zip(results) {
        let latency = median(results.iter().map(|(latency, _)| *latency).collect());
        let total = median(results.iter().map(|(_, total)| *total).collect());
        let rate = f64::from(CONNECTIONS) / total.as_secs_f64();
        println!("{name}: {:.1} µs a connection, {rate:.0} connections a second", latency.as_secs_f64() * 1e6);
    }
    println!("load of all rules: {:?}; of one more pod: {change:?}", median(loads));
    network.cleanup().await.unwrap();
}

/// Runs the benchmark.
pub(crate) fn run() {
    let worker = thread::spawn(|| {
        unshare(CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWNS).expect("network namespaces need root");
        mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_PRIVATE, None::<&str>).unwrap();
        let dir = tempfile::tempdir().unwrap();
        let config = NetworkConfig {
            run: dir.path().join("run"),
            pod_cidrs: vec![([10, 1, 0, 0].into(), 24).into()],
            service_cidrs: vec![([10, 96, 0, 0].into(), 16).into()],
            name: "brbench".to_owned(),
            pod_mtu: None,
        };
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(measure(config));
    });
    worker.join().unwrap();
}
