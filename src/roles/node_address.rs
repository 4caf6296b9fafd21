//! The addresses at which other machines reach this one, and the MTU that its pods get.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use network::containers::is_bridge_name;
use runtime_contract::privileges::Privileges;
use seam::Seam;
use serde::{Deserialize, Serialize};

use super::member_join;
use super::network_settings::machine_addresses;
use super::settings::{Parts, Settings};

/// An address of no real network (RFC 5737), to which only the default route leads.
const EXTERNAL: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));
/// Name of the loopback interface. It also has the node's address among its pods, which other machines cannot reach.
const LOOPBACK: &str = "lo";
/// Timeout of resolving the name of an API server.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// File in the data directory of a member, and the version of its format.
const JOINED_THROUGH: &str = "joined-through.json";
const VERSION: u32 = 1;

/// The operator's choice of this machine's addresses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum AddressSource {
    /// None: the address is detected.
    Detected,
    /// An IPv4 address, optionally followed by an IPv6 address.
    Addresses(Vec<IpAddr>),
    /// The first IPv4 address of an interface.
    Interface(String),
}

impl AddressSource {
    /// Validates the settings, without looking at the machine.
    pub(crate) fn new(addresses: &[IpAddr], interface: Option<&str>) -> anyhow::Result<Self> {
        match (addresses, interface) {
            ([], None) => Ok(Self::Detected),
            ([], Some(interface)) => Ok(Self::Interface(interface.to_owned())),
            (_, Some(_)) => bail!("nodeIPs cannot be combined with nodeInterface: remove one of them"),
            ([IpAddr::V4(_)] | [IpAddr::V4(_), IpAddr::V6(_)], None) => Ok(Self::Addresses(addresses.to_vec())),
            (_, None) => {
                bail!("--node-ip (nodeIPs): expected one IPv4 address, optionally followed by one IPv6 address")
            }
        }
    }
}

/// The addresses and routes of a machine.
#[derive(Debug, Default)]
struct MachineNetwork {
    /// Addresses with the names of their interfaces, in the kernel's order.
    addresses: Vec<(IpAddr, String)>,
    /// Source address of the default route.
    default_source: Option<IpAddr>,
    /// Addresses of the cluster's API servers, each with the source address of the route to it.
    servers: Vec<(IpAddr, Option<IpAddr>)>,
}

impl MachineNetwork {
    fn read(servers: &[IpAddr]) -> anyhow::Result<Self> {
        // The kernel lists a labeled address under `INTERFACE:LABEL`.
        let without_label =
            |(address, name): (IpAddr, String)| (address, name.split(':').next().unwrap_or_default().to_owned());
        Ok(Self {
            addresses: machine_addresses()?.into_iter().map(without_label).collect(),
            default_source: route_source(EXTERNAL),
            servers: servers.iter().map(|server| (*server, route_source(*server))).collect(),
        })
    }

    fn interface_of(&self, address: IpAddr) -> Option<&str> {
        self.addresses.iter().find(|(own, _)| *own == address).map(|(_, interface)| interface.as_str())
    }

    /// Returns the first IPv4 address of the matching interfaces that is not link-local.
    fn first_ipv4(&self, matches: impl Fn(&str) -> bool) -> Option<IpAddr> {
        let is_usable = |address: &IpAddr| matches!(address, IpAddr::V4(address) if !address.is_link_local());
        let found = self.addresses.iter().find(|(address, interface)| is_usable(address) && matches(interface));
        found.map(|(address, _)| *address)
    }

    /// Chooses the addresses of the machine, the primary one first. `listen` is that of its API server, if it has one.
    fn choose(&self, source: &AddressSource, listen: Option<IpAddr>) -> anyhow::Result<Vec<IpAddr>> {
        match source {
            AddressSource::Detected => Ok(vec![self.detect(listen)?]),
            AddressSource::Addresses(addresses) => {
                match addresses.iter().find(|ip| self.interface_of(**ip).is_none()) {
                    Some(missing) => bail!(
                        "--node-ip (nodeIPs): this machine does not have the address {missing}: use one of {}",
                        self.list()
                    ),
                    None => Ok(addresses.clone()),
                }
            }
            AddressSource::Interface(name) => match self.first_ipv4(|interface| interface == name) {
                Some(address) => Ok(vec![address]),
                None => bail!(
                    "--node-interface (nodeInterface): this machine has no interface {name} with an IPv4 address: it has {}",
                    self.list()
                ),
            },
        }
    }

    fn detect(&self, listen: Option<IpAddr>) -> anyhow::Result<IpAddr> {
        if let Some(listen) = listen.filter(|ip| ip.is_ipv4() && !ip.is_loopback() && !ip.is_unspecified()) {
            return Ok(listen);
        }

        // An address of this machine says nothing about the way to the others. It may be a virtual IP that moves away.
        let is_remote = |server: IpAddr| !server.is_loopback() && self.interface_of(server).is_none();
        let remote: Vec<_> = self.servers.iter().filter(|(server, _)| is_remote(*server)).collect();
        let towards_server = remote.iter().filter_map(|(_, source)| *source).find_map(|source| match source {
            IpAddr::V4(_) => Some(source),
            IpAddr::V6(_) => self.first_ipv4(|interface| Some(interface) == self.interface_of(source)),
        });

        // A cluster that listens only on loopback needs no network.
        let is_shared = !listen.is_some_and(|listen| listen.is_loopback());
        let any = || self.first_ipv4(|interface| is_shared && interface != LOOPBACK && !is_bridge_name(interface));
        match (towards_server.or(self.default_source).or_else(any), remote.first()) {
            (Some(address), _) => Ok(address),
            (None, None) => Ok(Ipv4Addr::LOCALHOST.into()),
            (None, Some((server, _))) => bail!(
                "this machine has no IPv4 address at which the cluster at {server} could reach it: configure its network and routes, or pass --node-ip"
            ),
        }
    }

    fn list(&self) -> String {
        let addresses = self.addresses.iter().filter(|(_, interface)| interface != LOOPBACK);
        let addresses: Vec<_> = addresses.map(|(address, interface)| format!("{address} ({interface})")).collect();
        if addresses.is_empty() { "127.0.0.1 (lo)".to_owned() } else { addresses.join(", ") }
    }
}

/// Returns the source address of the route to a destination, if there is one.
fn route_source(destination: IpAddr) -> Option<IpAddr> {
    const DISCARD_PORT: u16 = 9;
    let any: IpAddr = if destination.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    // Connecting a datagram socket sends no packet. It only looks up the route.
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect((destination, DISCARD_PORT)).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

/// Fails if the machine lacks a configured address or interface.
pub(super) fn check(source: &AddressSource) -> anyhow::Result<()> {
    match source {
        AddressSource::Detected => Ok(()),
        _ => MachineNetwork::read(&[])?.choose(source, None).map(drop),
    }
}

/// Returns the addresses of this machine, the primary one first. `server` is `HOST:PORT` of a worker node's API server.
pub(super) async fn resolve(settings: &Settings, server: Option<&str>) -> anyhow::Result<Vec<IpAddr>> {
    if let Some(node) = &settings.local_node {
        return Ok(vec![node.address]);
    }

    let source = &settings.host.address_source;
    let listen = (settings.parts != Parts::Node).then(|| settings.listen.ip());
    let servers = match server {
        _ if *source != AddressSource::Detected => Vec::new(),
        Some(server) => look_up(server).await,
        None if settings.listen.ip().is_unspecified() => servers_of_member(settings).await?,
        None => Vec::new(),
    };
    MachineNetwork::read(&servers)?.choose(source, listen)
}

/// Returns the address at which other machines reach a server that listens on `listen`; none if they cannot.
pub(super) fn advertised(listen: SocketAddr, machine: &[IpAddr]) -> Vec<IpAddr> {
    match listen.ip() {
        address if address.is_unspecified() => machine.iter().copied().take(1).collect(),
        address if address.is_loopback() => Vec::new(),
        address => vec![address],
    }
}

/// Returns the MTU of the pods of a node with these addresses; `None` without root or without a network.
pub(super) async fn pod_mtu(settings: &Settings, addresses: &[IpAddr], has_ipv6: bool) -> anyhow::Result<Option<u32>> {
    if settings.privileges != Privileges::Root {
        return Ok(None);
    }
    if let Some(mtu) = settings.host.pod_mtu {
        ensure!(
            !has_ipv6 || mtu >= network::mtu::IPV6_MIN,
            "podMTU: {mtu} is too small for a dual-stack cluster: IPv6 requires at least {}",
            network::mtu::IPV6_MIN
        );
        return Ok(Some(mtu));
    }

    // Several nodes on one machine share an Ethernet bridge, and reach other networks through the machine's default route.
    let machine = MachineNetwork::read(&[])?;
    let (address, limit) = match settings.local_node {
        Some(_) => (machine.default_source, network::mtu::ETHERNET),
        None => (addresses.first().copied(), u32::MAX),
    };
    let interface = address.and_then(|address| machine.interface_of(address)).filter(|name| *name != LOOPBACK);
    let Some(interface) = interface else { return Ok(None) };
    let mtu = network::mtu::of_interface(interface).await?;
    Ok(mtu.map(|mtu| network::mtu::inside_tunnel(mtu.min(limit), false, has_ipv6)))
}

/// Resolves `HOST:PORT`. A failure is left to the connection to that server, which reports it.
async fn look_up(server: &str) -> Vec<IpAddr> {
    let found = tokio::time::timeout(LOOKUP_TIMEOUT, tokio::net::lookup_host(server)).await;
    found.into_iter().flatten().flatten().map(|address| address.ip()).collect()
}

/// The servers through which a member joined. They are saved so that its address is the same when it starts without
/// `--join`.
#[derive(Serialize, Deserialize)]
struct JoinedThrough {
    version: u32,
    servers: Vec<IpAddr>,
}

/// Returns the addresses of the servers through which a member joins or has joined.
async fn servers_of_member(settings: &Settings) -> anyhow::Result<Vec<IpAddr>> {
    let file = settings.data_dir.join(JOINED_THROUGH);
    let saved = read_servers(&file)?;
    // A member that joined with a release before 0.1.2 is known to the others by the address of its default route.
    if saved.is_empty() && member_join::has_joined(&settings.data_dir) && route_source(EXTERNAL).is_some() {
        return Ok(saved);
    }

    let mut servers = Vec::new();
    for server in settings.join_target.iter().flat_map(|target| &target.addresses) {
        servers.extend(look_up(server).await);
    }
    if servers.is_empty() || servers == saved {
        return Ok(saved);
    }

    let joined = JoinedThrough { version: VERSION, servers };
    let written = Seam::real().disk().write_durably(&file, &serde_json::to_vec(&joined)?);
    written.with_context(|| format!("cannot write {}", file.display()))?;
    Ok(joined.servers)
}

fn read_servers(file: &Path) -> anyhow::Result<Vec<IpAddr>> {
    let text = match std::fs::read(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        text => text.with_context(|| format!("cannot read {}", file.display()))?,
    };
    let JoinedThrough { version, servers } = serde_json::from_slice(&text)
        .with_context(|| format!("{} is corrupt: pass --node-ip with the address of this machine", file.display()))?;
    ensure!(version == VERSION, "{} has version {version}, this release reads {VERSION}", file.display());
    Ok(servers)
}

#[cfg(test)]
mod tests;
