//! HTTP requests to a Wasm container, and through an Ingress.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use anyhow::Context;
use http::Method;
use serde_json::json;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use super::node::Node;
use super::{Build, Containers, turns};
use crate::common::load::{drive, send};
use crate::common::pods::{Kind, State};
use crate::common::process::free_address;
use crate::common::table::progress;
use crate::common::target::{Request, Target, request};

/// Number of open connections, each with one request in flight.
const CONNECTIONS: usize = 16;
/// Number of requests that warm a server up, and of those in a turn.
const WARM_UP: usize = 2000;
const REQUESTS: usize = 5000;
/// Number of turns for each kind of server.
const TURNS: usize = 21;
/// Instance lifetimes of the Wasm servers.
const POLICIES: [&str; 2] = ["per-request", "per-connection"];
/// Maximum number of attempts to reach the backend of a new Ingress, and the pause between them.
const ATTEMPTS_MAX: usize = 200;
const RETRY_PAUSE: Duration = Duration::from_millis(50);

pub(super) async fn measure(builds: &mut [Build], containers: &Containers) -> anyhow::Result<()> {
    progress("sending requests");
    let mut nodes = Vec::new();
    let mut proxies = Vec::new();
    for build in &*builds {
        let (proxy, tls_proxy) = (free_address()?, free_address()?);
        let settings = format!("ingress: {{httpPort: {}, httpsPort: {}}}", proxy.port(), tls_proxy.port());
        nodes.push(Node::start(&build.binary, &settings).await?);
        proxies.push(Target::plain(proxy));
    }

    for policy in POLICIES {
        let pod = containers.wasm.annotated(policy, &[("wasm.bireme.dev/instances.main", policy)]);
        let mut servers = Vec::new();
        for node in &mut nodes {
            node.pods.create(&pod, State::Ready).await?;
            servers.push(Target::plain(SocketAddr::new(node.pods.address(policy).await?, Kind::WASM_PORT)));
        }
        compare(builds, &servers, &format!("Requests to Wasm, {policy} instances")).await?;
    }

    let mut backends = JoinSet::new();
    for (node, proxy) in nodes.iter().zip(&proxies) {
        // The backend is this process. Endpoints cannot be on loopback, so it listens on the node's address among the pods.
        let IpAddr::V4(pod) = node.pods.address(POLICIES[0]).await? else {
            anyhow::bail!("the pod has no IPv4 address")
        };
        let listener = TcpListener::bind((Ipv4Addr::from_bits(pod.to_bits() & !0xff | 1), 0)).await?;
        create_ingress(&Target::from_kubeconfig(&node.dir.kubeconfig()).await?, listener.local_addr()?).await?;
        backends.spawn(axum::serve(listener, axum::Router::new().fallback(async || "hello")).into_future());
        wait_for_route(proxy).await?;
    }
    compare(builds, &proxies, "Requests through an Ingress").await
}

/// Measures the request rate of each build's server.
async fn compare(builds: &mut [Build], servers: &[Target], name: &str) -> anyhow::Result<()> {
    for server in servers {
        drive(server, CONNECTIONS, WARM_UP, get).await?;
    }
    for (_, at) in turns(TURNS, builds.len()) {
        builds[at].figures.add_rate(name, REQUESTS, drive(&servers[at], CONNECTIONS, REQUESTS, get).await?.took);
    }
    Ok(())
}

fn get(_number: usize) -> anyhow::Result<Request> {
    request(Method::GET, "/bench", "text/plain", String::new())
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
