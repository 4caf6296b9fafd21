//! Measures connections to a Service beside direct ones, and changes among ten thousand Services. If kube-proxy is
//! installed (in the `PATH`, or named by `KUBE_PROXY`), its changes are measured in the same run, in its nftables mode.
//!
//! `cargo xtask bench services`. Needs root: pods and nodes are network namespaces.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a failure ends the benchmark")]

mod kube_proxy;

use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use network::contract::{PodNetwork, ServicePort, Services};
use nix::time::{ClockId, clock_gettime};

use self::kube_proxy::KubeProxy;
use crate::test_hosts::{self, on_node, port, run_inside, services_with, two_pods};

/// Number of Services, each with three endpoints.
const SERVICES: u16 = 10_000;
/// Measured changes; their median counts.
const CHANGES: u16 = 51;
/// Rounds in which each way is measured. They alternate, so that other load of the machine meets all alike.
const ROUNDS: usize = 11;
const SERVER_PORT: u16 = 9000;
/// The Service whose endpoint exists.
const SERVICE: Ipv4Addr = Ipv4Addr::new(10, 96, 255, 1);
/// Requests over one connection in a round.
const REQUESTS: u32 = 1000;
/// Connections in a round.
const CONNECTIONS: u32 = 300;
/// Bytes over one connection in a round.
const BYTES: usize = 64 << 20;

/// Figures of one way to the server.
#[derive(Clone, Copy, Debug)]
struct Figures {
    /// Microseconds of a request and its response.
    latency: f64,
    connections_per_second: f64,
    megabytes_per_second: f64,
}

/// Reads one of the figures.
type Field = fn(&Figures) -> f64;

/// Runs the benchmark.
pub(crate) fn run() {
    on_node(false, |config| async move {
        test_hosts::run("ip link set lo up");
        let (network, a, b) = two_pods(&config).await;
        serve(&b).await;
        let direct = SocketAddr::new(b.addresses[0], SERVER_PORT);
        let service = SocketAddr::new(SERVICE.into(), 80);
        let client = a.netns.clone().unwrap();

        let mut services = services_with(all_ports(direct));
        let full = Stopwatch::start();
        network.set_services(&services).await.unwrap();
        let [time, processor] = full.milliseconds();
        report("full sync of 10,000 Services", "ms", time, &format!("< 1000; CPU: {processor:.2} ms"));
        let mut times = Vec::new();
        for round in 0..CHANGES {
            change(&mut services, round);
            let one = Stopwatch::start();
            network.set_services(&services).await.unwrap();
            times.push(one.milliseconds());
        }
        let [time, processor] = [0, 1].map(|field| median(times.iter().map(|times| times[field]).collect()));
        report("one change among 10,000 Services", "ms", time, &format!("< 10; CPU: {processor:.2} ms"));
        compare(&client, direct, service).await;

        match KubeProxy::start(&services).await {
            None => println!("kube-proxy is not installed"),
            Some(proxy) => {
                test_hosts::run("nft delete table ip brtest");
                report("kube-proxy: full sync of 10,000 Services", "ms", proxy.full_sync().await, "");
                // One is enough: it can take a minute.
                report("kube-proxy: one change among 10,000 Services", "ms", proxy.change().await, "");
            }
        }
        network.cleanup().await.unwrap();
    });
}

/// Measures time, and the time that this process and the kernel worked for it. On a busy machine they differ.
struct Stopwatch(Instant, Duration);

impl Stopwatch {
    fn start() -> Self {
        Self(Instant::now(), processor_time())
    }

    fn milliseconds(&self) -> [f64; 2] {
        [self.0.elapsed(), processor_time() - self.1].map(|time| time.as_secs_f64() * 1e3)
    }
}

fn processor_time() -> Duration {
    clock_gettime(ClockId::CLOCK_PROCESS_CPUTIME_ID).unwrap().into()
}

fn report(name: &str, unit: &str, value: f64, goal: &str) {
    println!("{name:<52} {value:>10.2} {unit:<8} {goal}");
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// Prints the figures of direct connections and of those to a Service.
async fn compare(client: &Path, direct: SocketAddr, service: SocketAddr) {
    let (mut to_pod, mut to_service) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        to_pod.push(measure(client, direct).await);
        to_service.push(measure(client, service).await);
    }
    let fields: [(&str, &str, Field); 3] = [
        ("request and response", "µs", |figures| figures.latency),
        ("connections", "/s", |figures| figures.connections_per_second),
        ("throughput", "MB/s", |figures| figures.megabytes_per_second),
    ];
    for (what, unit, field) in fields {
        let [direct, service] = [&to_pod, &to_service].map(|all| median(all.iter().map(field).collect()));
        report(&format!("{what}, pod to pod"), unit, direct, "");
        let change = (service / direct - 1.0) * 100.0;
        report(&format!("{what}, pod to Service"), unit, service, &format!("{change:+.1} %, goal within 5 %"));
    }
}

async fn measure(client: &Path, server: SocketAddr) -> Figures {
    let work = move || {
        let mut stream = open(server, b'e')?;
        let mut byte = [0];
        let started = Instant::now();
        for _ in 0..REQUESTS {
            stream.write_all(&byte)?;
            stream.read_exact(&mut byte)?;
        }
        let latency = started.elapsed().as_secs_f64() * 1e6 / f64::from(REQUESTS);
        // The server handles one connection at a time.
        drop(stream);
        let started = Instant::now();
        for _ in 0..CONNECTIONS {
            open(server, b'c')?.read_exact(&mut byte)?;
        }
        let connections_per_second = f64::from(CONNECTIONS) / started.elapsed().as_secs_f64();
        let mut stream = open(server, b's')?;
        let block = vec![0; 1 << 18];
        let started = Instant::now();
        for _ in 0..BYTES / block.len() {
            stream.write_all(&block)?;
        }
        stream.shutdown(std::net::Shutdown::Write)?;
        stream.read_exact(&mut byte)?;
        let megabytes_per_second = f64::from(u32::try_from(BYTES >> 20).unwrap()) / started.elapsed().as_secs_f64();
        Ok(Figures { latency, connections_per_second, megabytes_per_second })
    };
    run_inside(Some(client), work).await.unwrap()
}

/// Connects, and tells the server what to do.
fn open(server: SocketAddr, mode: u8) -> std::io::Result<TcpStream> {
    let mut stream = TcpStream::connect_timeout(&server, Duration::from_secs(5))?;
    stream.set_nodelay(true)?;
    stream.write_all(&[mode])?;
    Ok(stream)
}

/// Starts the server: it echoes bytes (`e`), answers once (`c`), or reads everything (`s`).
async fn serve(pod: &PodNetwork) {
    let address = SocketAddr::new(pod.addresses[0], SERVER_PORT);
    let listener = run_inside(pod.netns.as_deref(), move || TcpListener::bind(address)).await.unwrap();
    thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            stream.set_nodelay(true).unwrap();
            let mut byte = [0];
            if stream.read_exact(&mut byte).is_err() {
                continue;
            }
            match byte[0] {
                b'e' => while stream.read_exact(&mut byte).is_ok() && stream.write_all(&byte).is_ok() {},
                mode => {
                    let mut block = vec![0; 1 << 18];
                    while mode == b's' && stream.read(&mut block).is_ok_and(|length| length > 0) {}
                    // The client may be gone.
                    stream.write_all(&byte).ok();
                }
            }
        }
    });
}

/// All Services: one that leads to the server, and others whose endpoints do not exist.
fn all_ports(server: SocketAddr) -> Vec<ServicePort> {
    let mut ports = vec![port(&SERVICE.to_string(), &[(server.ip(), server.port())])];
    for number in 1..SERVICES {
        let endpoint = |third: u8| {
            let [high, low] = number.to_be_bytes();
            (IpAddr::from([10, 2 + third, high, low]), 8080)
        };
        let [high, low] = number.to_be_bytes();
        ports.push(port(&format!("10.96.{high}.{low}"), &[endpoint(0), endpoint(1), endpoint(2)]));
    }
    ports.sort();
    ports
}

/// Replaces an endpoint of one Service.
fn change(services: &mut Services, round: u16) {
    let [high, low] = round.to_be_bytes();
    services.ports[usize::from(round) * 7 + 5].endpoints[1].0 = IpAddr::from([10, 9, high, low]);
}

/// Finds kube-proxy.
fn kube_proxy_program() -> Option<PathBuf> {
    let named = std::env::var_os("KUBE_PROXY").map(PathBuf::from);
    let folders = std::env::var_os("PATH").unwrap_or_default();
    named
        .or_else(|| std::env::split_paths(&folders).map(|folder| folder.join("kube-proxy")).find(|file| file.is_file()))
}
