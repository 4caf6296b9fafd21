//! Further nodes of an ephemeral cluster on the machine of its server, each with a network of its own.

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use anyhow::Context;
use api::meta::Timestamp;
use cli::arguments::Target;
use cli::progress::Progress;
use futures::future::join_all;
use network::local_nodes::NodeBridge;
use seam::Seam;

use super::addresses::JoinTarget;
use super::instance::Instance;
use super::join_token;
use super::node_config::network_config;
use super::settings::{Parts, Settings};
use super::up::Cluster;

/// Lifetime of the token with which the nodes join, in seconds.
const TOKEN_LIFE: i64 = 600;

/// Returns the name of a further node. The first of them has the number 2.
pub(super) fn name(first: &str, number: u8) -> String {
    format!("{first}-{number}")
}

/// Network of a node that shares its machine with others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LocalNode {
    pub(crate) address: IpAddr,
    /// Its network namespace; the first node has that of the machine.
    pub(crate) namespace: Option<PathBuf>,
}

/// Connects the nodes of this machine. Returns the bridge, and the settings of the server and the first node.
pub(crate) async fn connect(instance: &Instance, settings: &Settings) -> anyhow::Result<(NodeBridge, Settings)> {
    let bridge = NodeBridge::create(network_config(instance), instance.node_range()).await;
    let bridge = bridge.context("cannot connect the nodes of this machine")?;
    let address = IpAddr::V4(bridge.address(1));
    // The other nodes cannot reach the machine's loopback.
    let listen = match settings.listen {
        listen if listen.ip().is_loopback() => SocketAddr::new(address, listen.port()),
        listen => listen,
    };
    let local_node = Some(LocalNode { address, namespace: None });
    Ok((bridge, Settings { listen, local_node, ..settings.clone() }))
}

/// Starts all nodes but the first one. `server` is the address of the server, and `settings` are those of the first node.
pub(crate) async fn start(
    bridge: &NodeBridge,
    server: &str,
    kubeconfig: &Path,
    settings: &Settings,
) -> anyhow::Result<Vec<Cluster>> {
    let target = Target { kubeconfig: Some(kubeconfig.to_owned()), namespace: None };
    let client = cli::connect(&target, None).await?;
    let seam = Seam::real();
    let expiration = Timestamp::from_second(seam.now().as_second() + TOKEN_LIFE)?;
    let token = join_token::issue(&client, Vec::new(), Some(expiration), &seam).await?.to_string();
    let join_target = JoinTarget { addresses: vec![server.to_owned()], token: Some(token) };
    let start = async |number| {
        let namespace = bridge.add_node(number).await?;
        let mut data_dir = settings.data_dir.clone().into_os_string();
        data_dir.push(format!("-{number}"));
        let settings = Settings {
            parts: Parts::Node,
            nodes: 1,
            node_name: name(&settings.node_name, number),
            data_dir: data_dir.into(),
            local_node: Some(LocalNode { address: bridge.address(number).into(), namespace: Some(namespace) }),
            join_target: Some(join_target.clone()),
            // These are of the machine.
            kubeconfig: None,
            static_pod_path: None,
            static_pod_url: None,
            registry: None,
            cri: None,
            docker: None,
            ..settings.clone()
        };
        Cluster::start(&settings, &Progress::silent()).await.with_context(|| format!("node {}", settings.node_name))
    };
    let (mut nodes, mut result) = (Vec::new(), Ok(()));
    for outcome in join_all((2..=settings.nodes).map(start)).await {
        match outcome {
            Ok(node) => nodes.push(node),
            Err(error) => result = result.and(Err(error)),
        }
    }
    if result.is_err() {
        stop(nodes).await?;
        return result.map(|()| Vec::new());
    }
    Ok(nodes)
}

/// Stops nodes. Returns the first error.
pub(crate) async fn stop(nodes: Vec<Cluster>) -> anyhow::Result<()> {
    join_all(nodes.into_iter().map(|node| Box::pin(node.stop()))).await.into_iter().collect()
}
