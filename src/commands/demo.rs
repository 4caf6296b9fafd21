//! `demo`: shows what Bireme does in one command, with real parts only. It starts an ephemeral cluster, publishes two
//! sample images in a registry on loopback, applies the manifests over HTTPS as any client does, and shows the result.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::num::NonZeroU16;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use api_client::json_request;
use cli::Client;
use cli::arguments::{Demo, Get, Logs, Rootless, Target, Up};
use cli::progress::Progress;
use futures::AsyncReadExt;
use http::Method;
use http_util::connection::{Body, handshake};
use registry_client::image_builder::{ImageFile, WasmComponent, linux_image, wasm_artifact};
use registry_client::manifest::ProcessConfig;
use registry_client::serve::{Registry, RegistryConfig, Rights};
use registry_client::{BlobStore, Digest, RepositoryStore};
use runtime_contract::privileges::Privileges;
use serde_json::Value;

use crate::roles::settings::resolve;
use crate::roles::up::Cluster;

/// The sample: its Linux program, its component, and its manifests by name.
const BACKEND: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/backend"));
const FRONTEND: &[u8] = include_bytes!("../../samples/hello/frontend/hello-frontend.wasm");
const MANIFESTS: [(&str, &str); 2] = [
    ("deployment.yaml", include_str!("../../samples/hello/deployment.yaml")),
    ("service.yaml", include_str!("../../samples/hello/service.yaml")),
];
/// Placeholder for the registry's address in the sample's manifests.
const REGISTRY: &str = "__REGISTRY__";
/// Timeout for pods to become ready, and for a response.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Containers of a pod. Each prints the request before it answers.
const CONTAINERS: [&str; 2] = ["backend", "frontend"];
/// Most bytes of a log that are searched for the request, which is one of the first lines.
const LOG_MAX: u64 = 1 << 20;
/// Interval at which the cluster is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(crate) async fn run(demo: &Demo, privileges: Privileges) -> anyhow::Result<()> {
    // A rootless node reaches the registry only if its port is known at the start.
    let is_rootless = privileges != Privileges::Root;
    let registry_port = if is_rootless { TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?.port() } else { 0 };
    let rootless =
        Rootless { rootless: is_rootless, allow_host_port: NonZeroU16::new(registry_port).into_iter().collect() };

    let progress = Progress::new();
    let mut interrupt = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::interrupt())?;
    let cluster = Cluster::start(&resolve(&Up { rootless, ..Up::ephemeral(None, 1) }, privileges)?, &progress).await?;
    let outcome = tokio::select! {
        outcome = show(demo, &cluster, registry_port, &progress) => outcome,
        _ = interrupt.recv() => Err(anyhow::anyhow!("interrupted")),
    };
    if outcome.is_err() {
        explain(&cluster, &progress).await;
    }
    let step = progress.step("removing the cluster");
    cluster.stop().await?;
    step.done("");
    outcome
}

async fn show(demo: &Demo, cluster: &Cluster, registry_port: u16, progress: &Progress) -> anyhow::Result<()> {
    let target = Target { kubeconfig: Some(cluster.kubeconfig.clone()), namespace: None };
    let client = cli::connect(&target, None).await?;

    let step = progress.step("pushing two images to a local registry");
    let registry = publish(demo, &cluster.instance.data.join("registry"), registry_port).await?;
    step.done(&registry.address().to_string());

    let step = progress.step("applying the sample manifests");
    let objects = manifests(demo.sample.as_deref(), registry.address())?;
    cli::apply::apply_objects(&client, objects).await?;
    step.done("");

    let step = progress.step("waiting for two pods, each with a Linux and a Wasm container");
    let pods = ready_pods(&client).await?;
    step.done("all ready");
    cli::get::run(&client, &get("pods", true, &target)).await?;
    cli::get::run(&client, &get("services", false, &target)).await?;

    let step = progress.step("sending a request to the Service");
    let nonce = nonce()?;
    let response = call_service(service_address(&client, cluster.instance.privileges).await?, &nonce).await?;
    step.done("");
    response.trim_end().lines().try_for_each(cli::output::line)?;
    anyhow::ensure!(response.contains(&nonce), "the response does not contain the nonce {nonce}");

    wait_for_logs(&client, &pods, &nonce, &target).await?;
    for container in CONTAINERS {
        for pod in &pods {
            progress.print_line(&format!("logs of {container} in {pod}:"));
            cli::logs::run(&client, &logs(pod, container, &target)).await?;
        }
    }
    drop(registry);
    Ok(())
}

/// Builds both images from their programs, and serves them.
async fn publish(demo: &Demo, dir: &Path, port: u16) -> anyhow::Result<Registry> {
    let read = |path: &Option<PathBuf>, own: &[u8]| match path {
        Some(path) => std::fs::read(path).with_context(|| format!("cannot read {}", path.display())),
        None => Ok(own.to_vec()),
    };
    let program = read(&demo.backend, BACKEND)?;
    anyhow::ensure!(!program.is_empty(), "this binary was built without the demo's Linux program: pass --backend");
    let blobs = Arc::new(BlobStore::open(&dir.join("blobs"))?);
    let store = RepositoryStore::open(&dir.join("shelf"), Arc::clone(&blobs))?;
    store.publish("hello-backend", "1", &backend(&blobs, program)?)?;
    store.publish("hello-frontend", "1", &frontend(&blobs, &read(&demo.frontend, FRONTEND)?)?)?;
    let listen = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), port);
    Registry::start(RegistryConfig::plain(listen, Rights::Pull), Arc::new(store))
        .await
        .context("cannot start the registry")
}

fn backend(blobs: &BlobStore, program: Vec<u8>) -> anyhow::Result<Digest> {
    let file = ImageFile { path: "backend".into(), mode: 0o755, content: program };
    let process = ProcessConfig {
        entrypoint: Some(vec!["/backend".into()]),
        user: Some("65532:65532".into()),
        working_dir: Some("/".into()),
        ..ProcessConfig::default()
    };
    Ok(linux_image(blobs, &[file], process)?)
}

fn frontend(blobs: &BlobStore, program: &[u8]) -> anyhow::Result<Digest> {
    let artifact = wasm::inspect::inspect(program)?;
    let component = WasmComponent { exports: artifact.exports, imports: artifact.imports };
    Ok(wasm_artifact(blobs, program, Some(component))?)
}

/// Reads the sample's objects, and inserts the registry's address.
fn manifests(sample: Option<&Path>, registry: SocketAddr) -> anyhow::Result<Vec<Value>> {
    let mut objects = Vec::new();
    for (name, own) in MANIFESTS {
        let text = match sample.map(|sample| sample.join(name)) {
            Some(path) => std::fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?,
            None => own.to_owned(),
        };
        objects.extend(cli::manifest::parse(text.replace(REGISTRY, &registry.to_string()).as_bytes(), name)?);
    }
    Ok(objects)
}

/// Waits until every pod of the sample is ready. Returns their names.
async fn ready_pods(client: &Client) -> anyhow::Result<Vec<String>> {
    let started = Instant::now();
    loop {
        let deployment = json(client, "/apis/apps/v1/namespaces/default/deployments/hello").await?;
        let number = |pointer: &str| deployment.pointer(pointer).and_then(Value::as_u64).unwrap_or(0);
        if number("/spec/replicas") > 0 && number("/status/readyReplicas") == number("/spec/replicas") {
            break;
        }
        anyhow::ensure!(started.elapsed() < TIMEOUT, "the pods are not ready after {TIMEOUT:?}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let pods = json(client, "/api/v1/namespaces/default/pods?labelSelector=app%3Dhello").await?;
    let names = pods["items"].as_array().into_iter().flatten();
    Ok(names.filter_map(|pod| pod.pointer("/metadata/name")?.as_str().map(str::to_owned)).collect())
}

async fn json(client: &Client, path: &str) -> anyhow::Result<Value> {
    Ok(client.json(api_client::empty_request(http::Method::GET, path, "application/json")?).await?)
}

/// Returns the Service's cluster IP. That of a rootless cluster is out of reach, so its Service gets a node port.
async fn service_address(client: &Client, privileges: Privileges) -> anyhow::Result<SocketAddr> {
    const PATH: &str = "/api/v1/namespaces/default/services/hello";
    if privileges == Privileges::Root {
        let address = json(client, PATH).await?["spec"]["clusterIP"].as_str().and_then(|address| address.parse().ok());
        return Ok(SocketAddr::new(address.context("the Service has no cluster IP")?, 80));
    }

    let patch = serde_json::json!({"spec": {"type": "NodePort"}});
    let service = client.json(json_request(Method::PATCH, PATH, "application/merge-patch+json", &patch)?).await?;
    let port = service["spec"]["ports"][0]["nodePort"].as_u64().and_then(|port| u16::try_from(port).ok());
    Ok((Ipv4Addr::LOCALHOST, port.context("the Service has no node port")?).into())
}

/// Sends a request to the Service's cluster address, and retries until the rules for it are in the kernel.
async fn call_service(address: SocketAddr, nonce: &str) -> anyhow::Result<String> {
    let started = Instant::now();
    loop {
        match fetch(address, &format!("/?nonce={nonce}")).await {
            Ok(response) => return Ok(response),
            Err(error) if started.elapsed() > TIMEOUT => return Err(error.context("the Service does not respond")),
            Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}

/// Waits until the request is in the logs of all containers that it passed. Output of a container reaches the log a
/// moment later.
async fn wait_for_logs(client: &Client, pods: &[String], nonce: &str, target: &Target) -> anyhow::Result<()> {
    let started = Instant::now();
    loop {
        let mut matches = 0;
        for (pod, container) in pods.iter().flat_map(|pod| CONTAINERS.map(|container| (pod, container))) {
            let mut log = String::new();
            let stream = cli::logs::open(client, &logs(pod, container, target)).await?;
            Box::pin(stream.take(LOG_MAX)).read_to_string(&mut log).await?;
            matches += usize::from(log.contains(nonce));
        }
        if matches >= CONTAINERS.len() {
            return Ok(());
        }
        anyhow::ensure!(started.elapsed() < TIMEOUT, "the logs do not contain the request {nonce}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Sends one HTTP request, and returns the body of a successful response.
async fn fetch(address: SocketAddr, path: &str) -> anyhow::Result<String> {
    use http_body_util::BodyExt;
    /// Timeout of one attempt.
    const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
    let attempt = async {
        let stream = tokio::net::TcpStream::connect(address).await?;
        let (mut sender, connection) = handshake(Box::new(stream)).await?;
        let request = http::Request::get(path).header(http::header::HOST, "hello").body(Body::default())?;
        let response = async {
            let response = sender.send_request(request).await?;
            anyhow::ensure!(response.status().is_success(), "the response is {}", response.status());
            Ok(String::from_utf8(response.into_body().collect().await?.to_bytes().to_vec())?)
        };
        tokio::select! {
            response = response => response,
            result = connection => { result?; anyhow::bail!("the connection was closed before the response") }
        }
    };
    tokio::time::timeout(ATTEMPT_TIMEOUT, attempt).await.context("no response")?
}

/// Returns a random number, which no earlier run can have printed.
fn nonce() -> anyhow::Result<String> {
    let mut bytes = [0; 8];
    std::io::Read::read_exact(&mut std::fs::File::open("/dev/urandom")?, &mut bytes)?;
    Ok(format!("{:016x}", u64::from_ne_bytes(bytes)))
}

/// Prints pods, events and the end of the logs after a failure.
async fn explain(cluster: &Cluster, progress: &Progress) {
    let target = Target { kubeconfig: Some(cluster.kubeconfig.clone()), namespace: None };
    if let Ok(client) = cli::connect(&target, None).await {
        for resource in ["pods", "events"] {
            if let Err(error) = cli::get::run(&client, &get(resource, true, &target)).await {
                progress.print_line(&format!("cannot show {resource}: {error}"));
            }
        }
    }
    for log in ["server.log", "node.log"] {
        let text = std::fs::read_to_string(cluster.instance.data.join(log)).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        progress.print_line(&format!("last lines of {log}:"));
        lines[lines.len().saturating_sub(20)..].iter().for_each(|line| progress.print_line(line));
    }
}

fn get(resource: &str, wide: bool, target: &Target) -> Get {
    Get {
        resource: Some(resource.into()),
        output: wide.then_some(cli::arguments::GetFormat::Wide),
        target: target.clone(),
        ..Get::default()
    }
}

fn logs(pod: &str, container: &str, target: &Target) -> Logs {
    Logs {
        pod: pod.into(),
        container: Some(container.into()),
        follow: false,
        previous: false,
        tail: None,
        since: None,
        timestamps: false,
        target: target.clone(),
    }
}
