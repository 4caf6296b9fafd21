//! HTTP requests to a Wasm container, and through an Ingress.

use std::net::SocketAddr;

use http::Method;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use super::{Build, Containers, IngressNode, turns};
use crate::common::load::drive;
use crate::common::pods::{Kind, State};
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

pub(super) async fn measure(builds: &mut [Build], containers: &Containers) -> anyhow::Result<()> {
    progress("sending requests");
    let mut nodes = Vec::new();
    for build in &*builds {
        nodes.push(IngressNode::start(&build.binary, &containers.wasm).await?);
    }

    for policy in POLICIES {
        let pod = containers.wasm.annotated(policy, &[("wasm.bireme.dev/instances.main", policy)]);
        let mut servers = Vec::new();
        for IngressNode { node, .. } in &mut nodes {
            node.pods.create(&pod, State::Ready).await?;
            servers.push(Target::plain(SocketAddr::new(node.pods.address(policy).await?, Kind::WASM_PORT)));
        }
        compare(builds, &servers, &format!("Requests to Wasm, {policy} instances")).await?;
    }

    let mut backends = JoinSet::new();
    for node in &nodes {
        let listener = TcpListener::bind((node.address, 0)).await?;
        let backend = listener.local_addr()?;
        backends.spawn(axum::serve(listener, axum::Router::new().fallback(async || "hello")).into_future());
        node.route_to(backend).await?;
    }
    let proxies: Vec<Target> = nodes.iter().map(|node| Target::plain(node.proxy)).collect();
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
