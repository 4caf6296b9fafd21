//! Requests and new connections a second through the proxy, beside nginx and bare hyper with the same upstream. Needs
//! `nginx` and `wrk`: `cargo bench -- ingress`.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a failure ends the benchmark")]

mod bare_proxy;

use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use ingress::{Activity, Metrics, Objects, Proxy, routing_tables};
use serde_json::json;

/// Runs of each proxy, in turns, so that other load on the machine affects both.
const ROUNDS: usize = 5;
/// Options of `wrk` for clients that keep their connections, and for those that open one for each request.
const KEEP_ALIVE: &[&str] = &["--duration", "2s"];
const NEW_CONNECTIONS: &[&str] = &["--duration", "1s", "--header", "Connection: close"];
/// Tries to reach a server that is starting, and the wait between them.
const START_TRIES: usize = 200;
const START_RETRY: Duration = Duration::from_millis(25);

/// The figures of one round, or the medians of all.
struct Figures {
    requests: f64,
    /// The 99th percentile of the latency of these requests, in milliseconds.
    p99: f64,
    connections: f64,
}

/// Runs the benchmark.
pub(crate) fn run(arguments: &[String]) -> anyhow::Result<()> {
    // Each proxy runs in a process of its own, like nginx.
    match arguments {
        [mode, port, upstream] if mode == "serve" => serve(port.parse()?, upstream.parse()?),
        [mode, port, upstream] if mode == "serve-bare" => bare_proxy::serve(port.parse()?, upstream.parse()?),
        _ => return crate::without_options(arguments, compare),
    }
    Ok(())
}

fn compare() {
    let folder = std::env::temp_dir().join(format!("bireme-bench-{}", std::process::id()));
    let listeners = [(); 4].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let [direct, nginx, bare, own] = listeners.map(|listener| listener.local_addr().unwrap().port());
    let start = |mode: &str, port: u16| {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(["ingress", mode, &port.to_string(), &direct.to_string()]);
        Server { process: command.spawn().unwrap(), prefix: None }
    };
    let servers = [
        start_nginx(&folder.join("upstream"), &upstream(direct)),
        start_nginx(&folder.join("proxy"), &reverse_proxy(nginx, direct)),
        start("serve-bare", bare),
        start("serve", own),
    ];
    [direct, nginx, bare, own].into_iter().for_each(wait_for);
    let direct = measure(direct);
    let rounds: Vec<[Figures; 3]> = (0..ROUNDS).map(|_| [nginx, bare, own].map(measure)).collect();
    drop(servers);
    std::fs::remove_dir_all(&folder).unwrap();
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
    let rows = [("none", &direct), ("nginx", &nginx), ("bare hyper", &bare), ("bireme", &own)];
    for (name, Figures { requests, p99, connections }) in rows {
        let percent = [requests / nginx.requests, connections / nginx.connections].map(|ratio| 100.0 * ratio);
        println!(
            "{name:<12} {requests:>10.0} {:>7.0} % {p99:>6.2} ms {connections:>14.0} {:>7.0} %",
            percent[0], percent[1]
        );
    }
    println!("The figures of the proxies are medians of {ROUNDS} rounds.");
}

/// A server that runs until it is dropped.
struct Server {
    process: Child,
    /// The folder of nginx, if it is one.
    prefix: Option<PathBuf>,
}

impl Drop for Server {
    fn drop(&mut self) {
        // Killing the parent of nginx would leave its workers behind.
        let stop = self.prefix.as_deref().map(|prefix| nginx_command(prefix).args(["-s", "stop"]).status().unwrap());
        if !stop.is_some_and(|status| status.success()) {
            self.process.kill().unwrap();
        }
        self.process.wait().unwrap();
    }
}

fn wait_for(port: u16) {
    let is_up = |_| TcpStream::connect(("127.0.0.1", port)).inspect_err(|_| std::thread::sleep(START_RETRY)).is_ok();
    assert!((0..START_TRIES).any(is_up), "no server has started at port {port}");
}

/// Serves everything from the upstream, as a node does.
fn serve(port: u16, upstream: u16) {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    runtime.block_on(async {
        let provider = rustls::crypto::ring::default_provider();
        let tls = rustls::ClientConfig::builder_with_provider(provider.into()).with_safe_default_protocol_versions();
        let tls = tls.unwrap().with_root_certificates(rustls::RootCertStore::empty()).with_no_client_auth();
        let workers = std::thread::available_parallelism().unwrap().get();
        let proxy = Proxy::start(workers, 443, &tls, &Activity::default()).unwrap();
        let service = json!({"metadata": {}, "spec": {"ports": [{"port": 80}]}});
        let slice = json!({"metadata": {}, "addressType": "IPv4", "endpoints": [{"addresses": ["127.0.0.1"]}],
            "ports": [{"port": upstream}]});
        let slices = vec![Arc::new(serde_json::from_value(slice).unwrap())];
        let service = (Arc::new(serde_json::from_value(service).unwrap()), slices);
        let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
        let paths = json!([{"path": "/", "pathType": "Prefix", "backend": backend}]);
        let ingress = json!({"metadata": {"name": "i", "namespace": "n"},
            "spec": {"rules": [{"host": "127.0.0.1", "http": {"paths": paths}}]}});
        let objects = Objects {
            ingresses: vec![Arc::new(ingress)],
            services: Arc::new(BTreeMap::from([(("n".to_owned(), "web".to_owned()), service)])),
            ..Objects::default()
        };
        proxy.set_tables(routing_tables(&objects, &Metrics::default()));
        let _listener = proxy.listen(SocketAddr::from(([127, 0, 0, 1], port)), 80, false).await.unwrap();
        std::future::pending::<()>().await;
    });
}

fn nginx_command(prefix: &Path) -> Command {
    let mut command = Command::new("nginx");
    command.arg("-p").arg(prefix).args(["-c", "nginx.conf", "-e", "stderr"]);
    command
}

/// Starts nginx with one worker a core.
fn start_nginx(folder: &Path, server: &str) -> Server {
    std::fs::create_dir_all(folder).unwrap();
    let temporary =
        ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|kind| format!("{kind}_temp_path {kind};\n"));
    let configuration = format!(
        "daemon off; worker_processes auto; pid pid; error_log stderr crit;\nevents {{ worker_connections 4096; multi_accept on; }}\n\
         http {{ access_log off; keepalive_requests 1000000000;\n{}{server} }}\n",
        temporary.concat(),
    );
    std::fs::write(folder.join("nginx.conf"), configuration).unwrap();
    Server { process: nginx_command(folder).spawn().expect("nginx is needed"), prefix: Some(folder.to_owned()) }
}

fn upstream(port: u16) -> String {
    format!("server {{ listen 127.0.0.1:{port} reuseport backlog=4096; location / {{ return 200 'hello, world'; }} }}")
}

/// The configuration that ingress-nginx makes, without its Lua scripts and its access log.
fn reverse_proxy(port: u16, upstream: u16) -> String {
    format!(
        "upstream web {{ server 127.0.0.1:{upstream}; keepalive 320; keepalive_requests 1000000000; }}\n\
         server {{ listen 127.0.0.1:{port} reuseport backlog=4096; location / {{\n\
         proxy_pass http://web; proxy_http_version 1.1; proxy_set_header Connection ''; proxy_set_header Host $host;\n\
         proxy_set_header X-Real-IP $remote_addr; proxy_set_header X-Forwarded-For $remote_addr;\n\
         proxy_set_header X-Forwarded-Host $host; proxy_set_header X-Forwarded-Port $server_port;\n\
         proxy_set_header X-Forwarded-Proto $scheme; proxy_set_header X-Forwarded-Scheme $scheme; }} }}"
    )
}

fn measure(port: u16) -> Figures {
    let (requests, p99) = wrk(port, KEEP_ALIVE);
    Figures { requests, p99, connections: wrk(port, NEW_CONNECTIONS).0 }
}

/// Requests a second, and the 99th percentile of their latency in milliseconds.
fn wrk(port: u16, options: &[&str]) -> (f64, f64) {
    let output = Command::new("wrk")
        .args(["--threads", "2", "--connections", "64", "--latency"])
        .args(options)
        .arg(format!("http://127.0.0.1:{port}/"))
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
