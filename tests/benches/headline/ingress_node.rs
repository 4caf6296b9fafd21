//! A node whose Ingress proxy forwards all requests to a backend on this machine.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use http::Method;
use serde_json::json;

use super::node::Node;
use crate::common::load::{drive, send};
use crate::common::pods::{Kind, State};
use crate::common::process::free_address;
use crate::common::target::{Target, request};

/// Maximum number of attempts to reach the backend of a new Ingress, and the pause between them.
const ATTEMPTS_MAX: usize = 200;
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// A running node with ports for its Ingress proxy.
pub(crate) struct IngressNode {
    pub(crate) node: Node,
    /// Address of the proxy for plain HTTP.
    pub(crate) proxy: SocketAddr,
    /// The node's address among its pods. A backend listens there, because endpoints cannot be on loopback.
    pub(crate) address: Ipv4Addr,
}

impl IngressNode {
    /// Starts a node with one pod of this kind.
    pub(crate) async fn start(binary: &Path, kind: &Kind) -> anyhow::Result<Self> {
        let (proxy, tls_proxy) = (free_address()?, free_address()?);
        let settings = format!("ingress: {{httpPort: {}, httpsPort: {}}}", proxy.port(), tls_proxy.port());
        let mut node = Node::start(binary, &settings).await?;

        node.pods.create(&kind.pod("first"), State::Running).await?;
        let IpAddr::V4(pod) = node.pods.address("first").await? else { anyhow::bail!("the pod has no IPv4 address") };
        Ok(Self { node, proxy, address: Ipv4Addr::from_bits(pod.to_bits() & !0xff | 1) })
    }

    /// Routes all requests to a backend, and waits until they reach it.
    pub(crate) async fn route_to(&self, backend: SocketAddr) -> anyhow::Result<()> {
        create_ingress(&Target::from_kubeconfig(&self.node.dir.kubeconfig()).await?, backend).await?;

        let proxy = Target::plain(self.proxy);
        let attempt = || drive(&proxy, 1, 1, |_| request(Method::GET, "/", "text/plain", String::new()));
        for _ in 1..ATTEMPTS_MAX {
            if attempt().await.is_ok() {
                return Ok(());
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        attempt().await.map(drop).context("the Ingress does not reach its backend")
    }
}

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
