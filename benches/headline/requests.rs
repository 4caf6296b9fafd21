//! HTTP requests to a Wasm container, and through an Ingress.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use http::Method;
use serde_json::json;
use tokio::net::TcpListener;

use super::Containers;
use super::figures::Figures;
use crate::common::cluster_dir::ClusterDir;
use crate::common::load::{drive, send};
use crate::common::pods::{Kind, Pods, State};
use crate::common::process::free_address;
use crate::common::target::{Request, Target, request};

/// Number of open connections, each with one request in flight.
const CONNECTIONS: usize = 16;
/// Number of requests that warm a server up, and of those that are measured.
const WARM_UP: usize = 2000;
const REQUESTS: usize = 30_000;
/// Maximum number of attempts to reach the backend of a new Ingress, and the pause between them.
const ATTEMPTS_MAX: usize = 200;
const RETRY_PAUSE: Duration = Duration::from_millis(50);

pub(super) async fn measure(binary: &Path, containers: &Containers, figures: &mut Figures) -> anyhow::Result<()> {
    let (proxy, tls_proxy) = (free_address()?, free_address()?);
    let cluster_dir = ClusterDir::of(binary)?;
    cluster_dir.configure(&format!("ingress: {{httpPort: {}, httpsPort: {}}}", proxy.port(), tls_proxy.port()))?;
    let cluster = cluster_dir.up().await?;
    let mut pods = Pods::watch(&cluster.client).await?;

    for policy in ["per-request", "per-connection"] {
        let pod = containers.wasm.annotated(policy, &[("wasm.bireme.dev/instances.main", policy)]);
        pods.create(&pod, State::Ready).await?;
        let server = Target::plain(SocketAddr::new(pods.address(policy).await?, Kind::WASM_PORT));
        figures.add_rate(&format!("Requests to Wasm, {policy} instances"), REQUESTS, send_all(&server).await?);
    }

    // The backend is this process. Endpoints cannot be on loopback, so it listens on the node's address among the pods.
    let IpAddr::V4(pod) = pods.address("per-request").await? else { anyhow::bail!("the pod has no IPv4 address") };
    let listener = TcpListener::bind((Ipv4Addr::from_bits(pod.to_bits() & !0xff | 1), 0)).await?;
    create_ingress(&Target::from_kubeconfig(&cluster_dir.kubeconfig()).await?, listener.local_addr()?).await?;
    let backend = axum::serve(listener, axum::Router::new().fallback(async || "hello"));

    let proxy = Target::plain(proxy);
    let took = tokio::select! {
        took = async { wait_for_route(&proxy).await?; send_all(&proxy).await } => took?,
        ended = backend => anyhow::bail!("the backend stopped: {ended:?}"),
    };
    figures.add_rate("Requests through an Ingress", REQUESTS, took);
    Ok(())
}

fn get(_number: usize) -> anyhow::Result<Request> {
    request(Method::GET, "/bench", "text/plain", String::new())
}

/// Returns the time of [`REQUESTS`] requests.
async fn send_all(server: &Target) -> anyhow::Result<Duration> {
    drive(server, CONNECTIONS, WARM_UP, get).await?;
    Ok(drive(server, CONNECTIONS, REQUESTS, get).await?.took)
}

/// Routes all requests to a backend.
async fn create_ingress(api: &Target, backend: SocketAddr) -> anyhow::Result<()> {
    let metadata = json!({"name": "bench", "labels": {"kubernetes.io/service-name": "bench"}});
    let service = json!({"metadata": metadata, "spec": {"ports": [{"port": 80}]}});
    let slice = json!({
        "metadata": metadata, "addressType": "IPv4",
        "ports": [{"port": backend.port()}], "endpoints": [{"addresses": [backend.ip()]}],
    });
    let route = json!({"service": {"name": "bench", "port": {"number": 80}}});
    let ingress = json!({"metadata": metadata, "spec": {"defaultBackend": route}});

    let mut connection = api.connect_http1().await?;
    for (path, object) in [
        ("/api/v1/namespaces/default/services", service),
        ("/apis/discovery.k8s.io/v1/namespaces/default/endpointslices", slice),
        ("/apis/networking.k8s.io/v1/namespaces/default/ingresses", ingress),
    ] {
        send(&mut connection, request(Method::POST, path, "application/json", object.to_string())?).await?;
    }
    Ok(())
}

async fn wait_for_route(proxy: &Target) -> anyhow::Result<()> {
    for _ in 1..ATTEMPTS_MAX {
        if drive(proxy, 1, 1, get).await.is_ok() {
            return Ok(());
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    drive(proxy, 1, 1, get).await.map(drop).context("the Ingress does not reach its backend")
}
