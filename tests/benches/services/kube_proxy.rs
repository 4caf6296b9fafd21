//! Runs kube-proxy with an API server that serves only what it asks for.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use network::contract::{ServicePort, Services};
use serde_json::{Value, json};

const NODE: &str = "node";
/// Address of kube-proxy's metrics, in the bench's own network namespace.
const METRICS: &str = "127.0.0.1:10249";
/// Longest wait for kube-proxy.
const LIMIT: Duration = Duration::from_secs(300);

/// A running kube-proxy. It ends when this is dropped.
pub(crate) struct KubeProxy {
    process: Child,
    /// Watches of endpoints.
    watches: Arc<Mutex<Vec<TcpStream>>>,
    ports: Vec<ServicePort>,
}

impl Drop for KubeProxy {
    fn drop(&mut self) {
        self.process.kill().and_then(|()| self.process.wait()).unwrap();
    }
}

impl KubeProxy {
    /// Starts it for these Services; `None` if it is not installed.
    pub(crate) async fn start(services: &Services) -> Option<Self> {
        let program = super::kube_proxy_program()?;
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let api = format!("http://{}", listener.local_addr().unwrap());
        let watches = Arc::new(Mutex::new(Vec::new()));
        let own_watches = Arc::clone(&watches);
        let lists = Arc::new(lists(&services.ports));
        thread::spawn(move || {
            for stream in listener.incoming() {
                let (lists, watches) = (Arc::clone(&lists), Arc::clone(&own_watches));
                thread::spawn(move || answer(stream.unwrap(), &lists, &watches));
            }
        });
        let process = Command::new(program)
            .args(["--master", &api, "--proxy-mode", "nftables", "--hostname-override", NODE])
            .args(["--cluster-cidr", "10.0.0.0/8", "--conntrack-max-per-core", "0"])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        Some(Self { process, watches, ports: services.ports.clone() })
    }

    /// Sum of the durations of its syncs in seconds, and their number.
    fn syncs(&self, kind: &str) -> (f64, f64) {
        let Ok(mut stream) = TcpStream::connect(METRICS) else { return (0.0, 0.0) };
        let mut text = String::new();
        write!(stream, "GET /metrics HTTP/1.0\r\n\r\n").unwrap();
        stream.read_to_string(&mut text).unwrap();
        let value = |end: &str| {
            let name = format!("kubeproxy_sync_{kind}_proxy_rules_duration_seconds_{end}{{ip_family=\"IPv4\"}} ");
            text.lines().find_map(|line| line.strip_prefix(&name)?.parse().ok()).unwrap_or_default()
        };
        (value("sum"), value("count"))
    }

    /// Milliseconds of a sync of everything.
    pub(crate) async fn full_sync(&self) -> f64 {
        let started = Instant::now();
        loop {
            let (seconds, count) = self.syncs("full");
            if count > 0.0 {
                return seconds / count * 1e3;
            }
            assert!(started.elapsed() < LIMIT, "kube-proxy does not write rules");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// Milliseconds that it works after a change of one endpoint.
    pub(crate) async fn change(&self) -> f64 {
        let before = self.syncs("partial");
        let mut port = self.ports[5].clone();
        port.endpoints[1].0 = [10, 9, 9, 9].into();
        let event = json!({"type": "MODIFIED", "object": slice(&port, 2)}).to_string() + "\n";
        for watch in self.watches.lock().unwrap().iter_mut() {
            write!(watch, "{:x}\r\n{event}\r\n", event.len()).unwrap();
        }
        let started = Instant::now();
        loop {
            let after = self.syncs("partial");
            if after.1 > before.1 {
                return (after.0 - before.0) / (after.1 - before.1) * 1e3;
            }
            assert!(started.elapsed() < LIMIT, "kube-proxy ignores a change");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

fn name(port: &ServicePort) -> String {
    format!("s-{}", port.address.to_string().replace('.', "-"))
}

fn slice(port: &ServicePort, revision: u64) -> Value {
    let endpoints =
        port.endpoints.iter().map(|(address, _)| json!({"addresses": [address], "conditions": {"ready": true}}));
    json!({
        "kind": "EndpointSlice", "apiVersion": "discovery.k8s.io/v1", "addressType": "IPv4",
        "metadata": {"name": name(port), "namespace": "default", "resourceVersion": revision.to_string(),
            "labels": {"kubernetes.io/service-name": name(port)}},
        "endpoints": endpoints.collect::<Vec<_>>(),
        "ports": [{"name": "", "port": port.endpoints[0].1, "protocol": "TCP"}],
    })
}

/// Lists by resource.
fn lists(ports: &[ServicePort]) -> BTreeMap<&'static str, String> {
    let services = ports.iter().map(|port| {
        json!({"metadata": {"name": name(port), "namespace": "default", "resourceVersion": "1", "uid": name(port)},
            "spec": {"type": "ClusterIP", "clusterIP": port.address, "clusterIPs": [port.address], "ipFamilies": ["IPv4"],
                "ports": [{"port": port.port, "protocol": "TCP"}]}})
    });
    let node = json!({"metadata": {"name": NODE, "resourceVersion": "1", "uid": NODE},
        "spec": {"podCIDR": "10.1.0.0/24", "podCIDRs": ["10.1.0.0/24"]},
        "status": {"addresses": [{"type": "InternalIP", "address": "10.1.0.1"}]}});
    let list = |kind: &str, version: &str, items: Vec<Value>| {
        json!({"kind": kind, "apiVersion": version, "metadata": {"resourceVersion": "1"}, "items": items}).to_string()
    };
    BTreeMap::from([
        ("services", list("ServiceList", "v1", services.collect())),
        (
            "endpointslices",
            list("EndpointSliceList", "discovery.k8s.io/v1", ports.iter().map(|port| slice(port, 1)).collect()),
        ),
        ("nodes", list("NodeList", "v1", vec![node.clone()])),
        ("servicecidrs", list("ServiceCIDRList", "networking.k8s.io/v1", Vec::new())),
        (NODE, {
            let mut node = node;
            (node["kind"], node["apiVersion"]) = ("Node".into(), "v1".into());
            node.to_string()
        }),
    ])
}

/// Answers the requests of one connection.
fn answer(stream: TcpStream, lists: &BTreeMap<&'static str, String>, watches: &Mutex<Vec<TcpStream>>) {
    let mut reader = BufReader::new(stream.try_clone().unwrap());
    let mut stream = stream;
    loop {
        let (mut path, mut length, mut line) = (String::new(), 0, String::new());
        while reader.read_line(&mut line).is_ok_and(|length| length > 2) {
            if path.is_empty() {
                line.split(' ').nth(1).unwrap().clone_into(&mut path);
            }
            if let Some(value) = line.to_lowercase().strip_prefix("content-length:") {
                length = value.trim().parse().unwrap();
            }
            line.clear();
        }
        if path.is_empty() {
            return;
        }
        reader.read_exact(&mut vec![0; length]).unwrap();
        let (resource, query) = path.split_once('?').unwrap_or((&path, ""));
        let resource = resource.rsplit('/').next().unwrap();
        let head = "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\n";
        if query.contains("watch=") {
            write!(stream, "{head}Transfer-Encoding: chunked\r\n\r\n").unwrap();
            if resource == "endpointslices" {
                watches.lock().unwrap().push(stream.try_clone().unwrap());
            }
        } else {
            let body = lists.get(resource).map_or("{}", String::as_str);
            if write!(stream, "{head}Content-Length: {}\r\n\r\n{body}", body.len()).is_err() {
                return;
            }
        }
    }
}
