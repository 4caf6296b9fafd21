//! The node's way into its namespaces, and the ports that connect them to the host's loopback interface.

use std::collections::BTreeSet;
use std::fs::File;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context;
use network::contract::Protocol;
use nix::sched::{CloneFlags, setns};
use serde::{Deserialize, Serialize};
use std_ext::CollectBTree;
use tokio::runtime::Handle;
use tokio::task::JoinSet;

use super::NODE_ADDRESS;
use super::forward::Side;
use super::publisher::{PortWarnings, Publisher};

const DNS_PORT: u16 = 53;

/// Launch data of a rootless node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RootlessLaunch {
    /// Process ID of the holder of the namespaces.
    pub holder: i32,
    /// The address on which the API server listens.
    pub api: SocketAddr,
    /// The file with the DNS servers of pods, which may not be those of the host.
    pub resolv_conf: PathBuf,
    /// Ports of the host's loopback interface that the node and its pods may reach.
    pub allowed_ports: Vec<u16>,
}

impl RootlessLaunch {
    /// Returns the ports that lead to the host: that of the API server, which ends with `up`, and those of the relay.
    pub(super) fn outbound_ports(&self) -> (BTreeSet<OutboundPort>, BTreeSet<OutboundPort>) {
        let resolv_conf = [Path::new("/etc/resolv.conf"), &self.resolv_conf];
        let resolv_conf = resolv_conf.map(|file| std::fs::read_to_string(file).unwrap_or_default()).join("\n");
        outbound_ports(self, &resolv_conf).into_iter().partition(|(_, _, target)| *target == self.api_target())
    }

    fn api_target(&self) -> SocketAddr {
        if self.api.ip().is_unspecified() { (Ipv4Addr::LOCALHOST, self.api.port()).into() } else { self.api }
    }
}

/// A listener in the namespace that leads to the host: its protocol, its address, and its target there.
pub(super) type OutboundPort = (Protocol, SocketAddr, SocketAddr);

/// The node's remaining access to the host's network namespace.
#[derive(Clone, Debug)]
pub struct HostPorts(Side);

impl HostPorts {
    /// Moves this process, which must have one thread, into the holder's namespaces. A new thread stays on the host's network.
    pub fn enter(holder: i32) -> anyhow::Result<Self> {
        let enter = |name: &str, kind| {
            let entered = File::open(format!("/proc/{holder}/ns/{name}")).and_then(|file| Ok(setns(file, kind)?));
            entered.with_context(|| format!("cannot enter the {name} namespace of process {holder}"))
        };
        let directory = std::env::current_dir()?;
        enter("user", CloneFlags::CLONE_NEWUSER)?;
        enter("mnt", CloneFlags::CLONE_NEWNS)?;
        std::env::set_current_dir(directory).context("cannot return to the node's directory")?;

        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.context("cannot start the async runtime")?;
        let host = Side(runtime.handle().clone());
        let thread = std::thread::Builder::new().name("host-network".into());
        thread.spawn(move || runtime.block_on(std::future::pending::<()>())).context("cannot start a thread")?;

        enter("net", CloneFlags::CLONE_NEWNET)?;
        Ok(Self(host))
    }

    /// Forwards the ports that the node needs from its start. Returns the port for its endpoint: `usual_port`, if it is free.
    pub async fn open(&self, launch: &RootlessLaunch, usual_port: u16, tasks: &mut JoinSet<()>) -> anyhow::Result<u16> {
        self.forward_to_host(launch.outbound_ports().0, tasks).await?;

        let endpoint = match self.0.listen(Protocol::Tcp, (Ipv4Addr::LOCALHOST, usual_port).into()).await {
            // Another cluster on this machine has it.
            Err(_) => self.0.listen(Protocol::Tcp, (Ipv4Addr::LOCALHOST, 0).into()).await,
            listener => listener,
        };
        let endpoint = endpoint.context("cannot open a port for the node endpoint")?;
        let port = endpoint.port()?;
        tasks.spawn(endpoint.forward(Side(Handle::current()), (NODE_ADDRESS, port).into()));
        Ok(port)
    }

    /// Forwards ports of the namespace to the host.
    pub(super) async fn forward_to_host(
        &self,
        ports: BTreeSet<OutboundPort>,
        tasks: &mut JoinSet<()>,
    ) -> anyhow::Result<()> {
        network::local_nodes::configure_loopback(NODE_ADDRESS).await?;
        for (protocol, inside, target) in ports {
            let listener = Side(Handle::current()).listen(protocol, inside).await;
            let listener = listener.with_context(|| format!("cannot forward {inside} to the host"))?;
            tasks.spawn(listener.forward(self.0.clone(), target));
        }
        Ok(())
    }

    /// Returns the publisher of the node's ports.
    pub fn publisher(self, warnings: Arc<dyn PortWarnings>) -> Publisher {
        Publisher { host: self.0, node: Side(Handle::current()), warnings }
    }
}

/// Returns the listeners in the namespace that lead to the host, each with its target there.
fn outbound_ports(launch: &RootlessLaunch, resolv_conf: &str) -> BTreeSet<OutboundPort> {
    let on_loopback = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let mut ports = BTreeSet::new();

    // Any other address of the host is reachable like that of another machine.
    let api = launch.api_target();
    ports.extend(api.ip().is_loopback().then_some((Protocol::Tcp, api, api)));

    let servers =
        resolv_conf.lines().filter_map(|line| line.strip_prefix("nameserver")?.split_whitespace().next()?.parse().ok());
    for server in servers.filter(IpAddr::is_loopback).map(|server| SocketAddr::new(server, DNS_PORT)) {
        ports.extend([(Protocol::Tcp, server, server), (Protocol::Udp, server, server)]);
    }

    for target in launch.allowed_ports.iter().copied().map(on_loopback).collect_btree::<BTreeSet<_>>() {
        ports.remove(&(Protocol::Tcp, target, target));
        // All addresses include the gateways of Docker networks, but cannot share a port with a resolver's address.
        let is_shared =
            ports.iter().any(|(protocol, inside, _)| *protocol == Protocol::Tcp && inside.port() == target.port());
        let addresses: &[Ipv4Addr] =
            if is_shared { &[Ipv4Addr::LOCALHOST, NODE_ADDRESS] } else { &[Ipv4Addr::UNSPECIFIED] };
        ports.extend(addresses.iter().map(|address| (Protocol::Tcp, (*address, target.port()).into(), target)));
    }
    ports
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_api_local_resolvers_and_allowed_ports_lead_to_the_host() {
        let launch = RootlessLaunch {
            holder: 1,
            api: "0.0.0.0:6443".parse().unwrap(),
            resolv_conf: PathBuf::new(),
            allowed_ports: vec![5000, 53, 5000],
        };
        let ports =
            outbound_ports(&launch, "nameserver 127.0.0.53 # stub\nnameserver 192.0.2.1\n# nameserver 127.0.0.9");

        let lines: Vec<String> = ports.iter().map(|(protocol, from, to)| format!("{protocol:?} {from} {to}")).collect();
        let expected = [
            "Tcp 0.0.0.0:5000 127.0.0.1:5000",
            "Tcp 10.255.255.2:53 127.0.0.1:53",
            "Tcp 127.0.0.1:53 127.0.0.1:53",
            "Tcp 127.0.0.1:6443 127.0.0.1:6443",
            "Tcp 127.0.0.53:53 127.0.0.53:53",
            "Udp 127.0.0.53:53 127.0.0.53:53",
        ];
        assert_eq!(lines, expected);
    }
}
