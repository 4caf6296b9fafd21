//! A node with its pods and routes, and the servers of the peers.

use std::io::Write;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::Context;
use serde_json::{Value, json};

use super::load::{Endpoint, Workload};
use crate::common::measured_binary;
use crate::common::pods::Kind;
use crate::common::process::free_address;
use crate::common::servers::{Server, reverse_proxy, start_nginx, upstream, wait_for};
use crate::headline::IngressNode;
use crate::support::images::Images;

/// Maximum number of attempts to reach a new pod, route or store, and the pause between them.
const ATTEMPTS_MAX: usize = 60;
const RETRY_PAUSE: Duration = Duration::from_millis(300);

/// The options with which `wasmtime serve` is fastest: it resets instances in place.
const WASMTIME_OPTIONS: [&str; 4] = [
    "-Scli",
    "-Ccache=n",
    "-Opooling-allocator=y,pooling-pagemap-scan=auto",
    "-Opooling-memory-keep-resident=16777216,pooling-table-keep-resident=1048576",
];

/// All servers of the benchmark. The fields are dropped in this order.
pub(super) struct Site {
    servers: Vec<Server>,
    node: IngressNode,
    directory: tempfile::TempDir,
}

impl Site {
    pub(super) fn start() -> anyhow::Result<Self> {
        let (images, tasks) = (Images::serve(), tokio::runtime::Builder::new_current_thread().enable_all().build()?);
        let node = tasks.block_on(IngressNode::start(&measured_binary(), &Kind::wasm(&images.guest("http-cases"))))?;
        Ok(Self { servers: Vec::new(), node, directory: tempfile::Builder::new().prefix("bireme-bench-").tempdir()? })
    }

    /// Runs a command of the cluster, and returns its output.
    fn bireme(&self, arguments: &[&str]) -> anyhow::Result<String> {
        let mut command = Command::new(measured_binary());
        let output = command.args(arguments).env("KUBECONFIG", self.node.node.dir.kubeconfig()).output()?;
        anyhow::ensure!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?)
    }

    fn apply(&self, kind: (&str, &str), mut object: Value) -> anyhow::Result<()> {
        (object["apiVersion"], object["kind"]) = (kind.0.into(), kind.1.into());
        let mut file = tempfile::NamedTempFile::new()?;
        write!(file, "{object}")?;
        self.bireme(&["apply", "-f", &file.path().to_string_lossy()]).map(drop)
    }

    /// Starts a pod with a Service, and with annotations of the domain `wasm.bireme.dev`.
    pub(super) fn pod(&self, name: &str, file: &Path, annotations: &[(&str, &str)]) -> anyhow::Result<Endpoint> {
        let image = format!("{name}:bench");
        self.bireme(&["image", "import", &file.to_string_lossy(), "--name", &image])?;
        let annotations: Value =
            annotations.iter().map(|(key, it)| (format!("wasm.bireme.dev/{key}.app"), *it)).collect();
        let (ports, limits) = (json!([{"containerPort": Kind::WASM_PORT}]), json!({"memory": "128Mi"}));
        let container = json!({"name": "app", "image": image, "ports": ports, "resources": {"limits": limits}});
        let metadata = json!({"name": name, "labels": {"app": name}, "annotations": annotations});
        self.apply(("v1", "Pod"), json!({"metadata": metadata, "spec": {"containers": [container]}}))?;

        let spec = json!({"selector": {"app": name}, "ports": [{"port": 80, "targetPort": Kind::WASM_PORT}]});
        self.apply(("v1", "Service"), json!({"metadata": {"name": name}, "spec": spec}))?;
        self.running_pod(name)
    }

    fn running_pod(&self, name: &str) -> anyhow::Result<Endpoint> {
        let ready = |_| {
            let pod: Value = serde_json::from_str(&self.bireme(&["get", "pod", name, "-o", "json"]).ok()?).ok()?;
            (pod["status"]["containerStatuses"][0]["ready"] == true).then_some(pod)
        };
        let mut attempts = (0..ATTEMPTS_MAX).inspect(|_| std::thread::sleep(RETRY_PAUSE));
        let pod = attempts.find_map(ready).with_context(|| format!("the pod {name} has not started"))?;
        let text = |pointer| pod.pointer(pointer).and_then(Value::as_str).with_context(|| format!("no {pointer}"));
        let container = text("/status/containerStatuses/0/containerID")?.rsplit('/').next().unwrap_or_default();
        let processes = processes(|process| read(process, "cgroup").contains(container))?;
        Ok(Endpoint::new(SocketAddr::new(text("/status/podIP")?.parse()?, Kind::WASM_PORT), processes))
    }

    /// Routes a host to a Service, with annotations of the domain `ingress.bireme.dev`. The processes of `behind` count too.
    pub(super) fn ingress(
        &self,
        host: &str,
        service: &str,
        behind: &Endpoint,
        annotations: &[(&str, &str)],
    ) -> anyhow::Result<Endpoint> {
        let annotations: Value =
            annotations.iter().map(|(key, it)| (format!("ingress.bireme.dev/{key}"), *it)).collect();
        let backend = json!({"service": {"name": service, "port": {"number": 80}}});
        let rule = json!({"host": host, "http": {"paths": [{"path": "/", "pathType": "Prefix", "backend": backend}]}});
        let ingress = json!({"metadata": {"name": host, "annotations": annotations}, "spec": {"rules": [rule]}});
        self.apply(("networking.k8s.io/v1", "Ingress"), ingress)?;

        let endpoint = Endpoint { host: host.to_owned(), ..Endpoint::new(self.node.proxy, Vec::new()) };
        wait_until_served(&endpoint, &Workload::get("/you"))?;
        let data = self.node.node.dir.data().to_string_lossy().into_owned();
        let is_own =
            |process| descends_from(process, self.node.node.cluster.id()) || read(process, "cmdline").contains(&data);
        let processes = processes(|process| read(process, "comm").trim() == "bireme-ingress" && is_own(process))?;
        Ok(Endpoint { processes, ..endpoint }.calling(behind))
    }

    /// Starts a Service whose endpoint is an nginx that does no work. Its CPU time does not count.
    pub(super) fn backend(&mut self, name: &str) -> anyhow::Result<Endpoint> {
        let address = self.node_address()?;
        self.servers.push(start_nginx(&self.directory.path().join(name), &upstream(address)));
        wait_for(address);

        let metadata = json!({"name": name, "labels": {"kubernetes.io/service-name": name}});
        self.apply(("v1", "Service"), json!({"metadata": metadata, "spec": {"ports": [{"port": 80}]}}))?;
        let (ports, endpoints) = (json!([{"port": address.port()}]), json!([{"addresses": [address.ip()]}]));
        let slice = json!({"metadata": metadata, "addressType": "IPv4", "ports": ports, "endpoints": endpoints});
        self.apply(("discovery.k8s.io/v1", "EndpointSlice"), slice)?;
        Ok(Endpoint::new(address, Vec::new()))
    }

    /// Starts nginx as a proxy.
    pub(super) fn nginx(&mut self, behind: &Endpoint, directives: &str) -> anyhow::Result<Endpoint> {
        let address = free_address()?;
        let directory = self.directory.path().join(address.port().to_string());
        let parent =
            self.servers.push_mut(start_nginx(&directory, &reverse_proxy(address, behind.address, directives))).id();
        wait_until_served(&Endpoint::new(address, Vec::new()), &Workload::get("/you"))?;
        Ok(Endpoint::new(address, processes(|process| descends_from(process, parent))?).calling(behind))
    }

    /// Starts `wasmtime serve`.
    pub(super) fn wasmtime(&mut self, file: &Path, options: &[&str]) -> anyhow::Result<Endpoint> {
        let (address, mut command) = (self.node_address()?, Command::new("wasmtime"));
        command.arg("serve").args(WASMTIME_OPTIONS).args(options).arg(format!("--addr={address}")).arg(file);
        Ok(self.start_server(address, &mut command))
    }

    /// Starts a component with the default store, and with Redis, which syncs every write.
    pub(super) fn stores(&mut self, file: &Path) -> anyhow::Result<[Endpoint; 2]> {
        let (address, mut command) = (self.node_address()?, Command::new("redis-server"));
        command.args(["--bind", &address.ip().to_string(), "--port", &address.port().to_string(), "--save", ""]);
        command.args(["--protected-mode", "no", "--appendonly", "yes", "--appendfsync", "always"]);
        let redis = self.start_server(address, command.current_dir(self.directory.path()));
        let config = format!("[key_value_store.default]\ntype = 'redis'\nurl = 'redis://{address}'");
        self.apply(("v1", "Secret"), json!({"metadata": {"name": "redis"}, "stringData": {"config": config}}))?;

        let grant = ("key-value", "default");
        let pods = [
            self.pod("store", file, &[grant])?,
            self.pod("redis", file, &[grant, ("runtime-config", "redis/config")])?,
        ];
        pods.iter().try_for_each(|pod| wait_until_served(pod, &Workload::post("/kv/set/default/key", 100)))?;
        let [own, peer] = pods;
        Ok([own.calling(&self.running_pod("bireme-store-0")?), peer.calling(&redis)])
    }

    fn start_server(&mut self, address: SocketAddr, command: &mut Command) -> Endpoint {
        let process = self.servers.push_mut(Server::start(command.stdout(Stdio::null()).stderr(Stdio::null()))).id();
        wait_for(address);
        Endpoint::new(address, vec![process])
    }

    /// Returns a free address that pods can reach.
    fn node_address(&self) -> anyhow::Result<SocketAddr> {
        Ok(TcpListener::bind((self.node.address, 0))?.local_addr()?)
    }
}

fn wait_until_served(endpoint: &Endpoint, workload: &Workload) -> anyhow::Result<()> {
    let attempt = || endpoint.measure(&Workload { connections: 1, ..workload.clone() }).map(drop);
    let has_succeeded = (1..ATTEMPTS_MAX).any(|_| attempt().inspect_err(|_| std::thread::sleep(RETRY_PAUSE)).is_ok());
    if has_succeeded { Ok(()) } else { attempt() }
}

/// Reads a file of a process, which is empty if that has ended.
fn read(process: u32, file: &str) -> String {
    std::fs::read_to_string(format!("/proc/{process}/{file}")).unwrap_or_default()
}

fn descends_from(process: u32, ancestor: u32) -> bool {
    let parent =
        |child: &u32| read(*child, "status").lines().find_map(|it| it.strip_prefix("PPid:")?.trim().parse().ok());
    std::iter::successors(Some(process), parent).any(|process| process == ancestor)
}

/// Returns the processes that fulfil a condition, of which there must be one.
fn processes(condition: impl Fn(u32) -> bool) -> anyhow::Result<Vec<u32>> {
    let all = std::fs::read_dir("/proc")?.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
    let found: Vec<u32> = all.filter(|process| condition(*process)).collect();
    anyhow::ensure!(!found.is_empty(), "cannot find the processes of a server");
    Ok(found)
}
