//! Requests and new connections a second through a node's Ingress proxy, beside nginx and bare hyper with the same
//! upstream. Needs root, `nginx` and `wrk`: `cargo xtask bench ingress`.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a failure ends the benchmark")]

mod bare_proxy;

use std::net::{SocketAddr, TcpListener};
use std::process::{Command, Stdio};

use crate::common::measured_binary;
use crate::common::pods::Kind;
use crate::common::process::free_address;
use crate::common::servers::{Server, reverse_proxy, start_nginx, upstream, wait_for};
use crate::headline::IngressNode;
use crate::support::images::Images;

/// Runs of each proxy, in turns, so that other load on the machine affects both.
const ROUNDS: usize = 5;
/// Options of `wrk` for clients that keep their connections, and for those that open one for each request.
const KEEP_ALIVE: &[&str] = &["--duration", "2s"];
const NEW_CONNECTIONS: &[&str] = &["--duration", "1s", "--header", "Connection: close"];

/// The figures of one round, or the medians of all.
struct Figures {
    requests: f64,
    /// The 99th percentile of the latency of these requests, in milliseconds.
    p99: f64,
    connections: f64,
}

/// Runs the benchmark.
pub(crate) fn run(arguments: &[String]) -> anyhow::Result<()> {
    match arguments {
        [] => return compare(),
        // Bare hyper runs in a process of its own, like the other proxies.
        [mode, address, upstream] if mode == "serve-bare" => bare_proxy::serve(address.parse()?, upstream.parse()?),
        _ => anyhow::bail!("unknown arguments {arguments:?}: this benchmark has no options"),
    }
    Ok(())
}

fn compare() -> anyhow::Result<()> {
    anyhow::ensure!(nix::unistd::geteuid().is_root(), "a node needs root: run the benchmark as root");
    let images = Images::serve();
    let tasks = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let node = tasks.block_on(IngressNode::start(&measured_binary(), &Kind::wasm(&images.guest("http-cases"))))?;

    let folder = tempfile::Builder::new().prefix("bireme-bench-").tempdir()?;
    let direct = TcpListener::bind((node.address, 0))?.local_addr()?;
    let (nginx, bare) = (free_address()?, free_address()?);
    let mut bare_command = Command::new(std::env::current_exe()?);
    bare_command.args(["ingress", "serve-bare", &bare.to_string(), &direct.to_string()]);
    let _servers = [
        start_nginx(&folder.path().join("upstream"), &upstream(direct)),
        start_nginx(&folder.path().join("proxy"), &reverse_proxy(nginx, direct, "")),
        Server::start(&mut bare_command),
    ];
    [direct, nginx, bare].into_iter().for_each(wait_for);
    tasks.block_on(node.route_to(direct))?;

    let direct = measure(direct);
    let rounds: Vec<[Figures; 3]> = (0..ROUNDS).map(|_| [nginx, bare, node.proxy].map(measure)).collect();
    print_table(&direct, &rounds);
    Ok(())
}

fn print_table(direct: &Figures, rounds: &[[Figures; 3]]) {
    let [nginx, bare, own] = [0, 1, 2].map(|nth| {
        let median = |figure: fn(&Figures) -> f64| {
            let mut values: Vec<f64> = rounds.iter().map(|round| figure(&round[nth])).collect();
            values.sort_by(f64::total_cmp);
            values[ROUNDS / 2]
        };
        Figures {
            requests: median(|round| round.requests),
            p99: median(|round| round.p99),
            connections: median(|round| round.connections),
        }
    });
    println!(
        "{:<12} {:>10} {:>9} {:>9} {:>14} {:>9}",
        "proxy", "requests/s", "of nginx", "p99", "connections/s", "of nginx"
    );
    let rows = [("none", direct), ("nginx", &nginx), ("bare hyper", &bare), ("bireme", &own)];
    for (name, Figures { requests, p99, connections }) in rows {
        let percent = [requests / nginx.requests, connections / nginx.connections].map(|ratio| 100.0 * ratio);
        println!(
            "{name:<12} {requests:>10.0} {:>7.0} % {p99:>6.2} ms {connections:>14.0} {:>7.0} %",
            percent[0], percent[1]
        );
    }
    println!("The figures of the proxies are medians of {ROUNDS} rounds.");
}

fn measure(address: SocketAddr) -> Figures {
    let (requests, p99) = wrk(address, KEEP_ALIVE);
    Figures { requests, p99, connections: wrk(address, NEW_CONNECTIONS).0 }
}

/// Requests a second, and the 99th percentile of their latency in milliseconds.
fn wrk(address: SocketAddr, options: &[&str]) -> (f64, f64) {
    let output = Command::new("wrk")
        .args(["--threads", "2", "--connections", "64", "--latency"])
        .args(options)
        .arg(format!("http://{address}/"))
        .stderr(Stdio::inherit())
        .output()
        .expect("wrk is needed");
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(!text.contains("Non-2xx") && !text.contains("Socket errors"), "{text}");
    let after = |label: &str| text.lines().find_map(|line| line.trim().strip_prefix(label)).expect(&text).trim();
    let in_unit = |(unit, factor): (&str, f64)| Some(after("99%").strip_suffix(unit)?.parse::<f64>().ok()? * factor);
    let p99 = [("us", 0.001), ("ms", 1.0), ("s", 1000.0)].into_iter().find_map(in_unit).expect(&text);
    (after("Requests/sec:").parse().unwrap(), p99)
}
