//! Encryption of the traffic between the pods of different nodes.
//!
//! A WireGuard interface carries that traffic, and an nftables table drops packets of pod addresses on all other interfaces
//! of the machine. The table comes first and does not depend on WireGuard, so nothing falls back to clear text.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use api::ip_range::IpRange;
use rtnetlink::{Handle, LinkUnspec, LinkWireguard};

use super::contract::{RemoteNode, WireGuardEndpoint};
use super::error::NetworkError;
use super::family::Family;
use super::links;
use super::tables::{ManagedTable, render_removal};
use super::wireguard::{Device, Peer};

/// Returns the name of the WireGuard interface of a node.
pub(crate) fn link_name(name: &str) -> String {
    format!("{name}-wg")
}

/// Returns the name of the table that drops clear text.
pub(crate) fn table_name(name: &str) -> String {
    format!("{name}-encryption")
}

/// The encryption of one node.
#[derive(Debug)]
pub(crate) struct Encryption {
    name: String,
    pub(crate) table: ManagedTable,
    /// The pod ranges of the cluster, while encryption is required.
    required: Option<Vec<IpRange>>,
    device: Option<Device>,
}

impl Encryption {
    /// Leaves the interface and the table of an earlier run as they are.
    pub(crate) fn open(name: &str) -> Result<Self, NetworkError> {
        Ok(Self { name: name.to_owned(), table: ManagedTable::open(table_name(name))?, required: None, device: None })
    }

    pub(crate) fn is_required(&self) -> bool {
        self.required.is_some()
    }

    /// The index of the WireGuard interface, if it works.
    pub(crate) fn link(&self) -> Option<u32> {
        self.device.as_ref().map(|device| device.index)
    }

    /// Forbids clear text for the pod ranges of the cluster, and sets up the interface.
    pub(crate) async fn enable(
        &mut self,
        handle: &Handle,
        ranges: &[IpRange],
        mtu: u32,
    ) -> Result<WireGuardEndpoint, NetworkError> {
        self.required.get_or_insert_default();
        self.protect(ranges.iter().copied()).await?;

        let previous = self.device.take();
        let index = self.create_link(handle, mtu).await?;
        let failed = || NetworkError::io(format!("configure the WireGuard interface {}", link_name(&self.name)));
        let device = previous.filter(|device| device.index == index).map_or_else(|| Device::open(index), Ok);
        let device = device.map_err(failed())?;
        let endpoint = device.endpoint().map_err(failed())?;
        self.device = Some(device);
        Ok(endpoint)
    }

    /// Removes the interface and the table, if they exist.
    pub(crate) async fn disable(&mut self, handle: &Handle) -> Result<(), NetworkError> {
        (self.required, self.device) = (None, None);
        links::delete(handle, &link_name(&self.name)).await?;
        self.table.remove().await
    }

    /// Makes exactly these nodes the peers of the interface. The pods of a node without a key are unreachable.
    pub(crate) async fn set_nodes(&mut self, own_ranges: &[IpRange], nodes: &[RemoteNode]) -> Result<(), NetworkError> {
        // The administrator can give the cluster further ranges.
        self.protect(nodes.iter().flat_map(|node| &node.ranges).chain(own_ranges).copied()).await?;

        let Some(device) = &mut self.device else { return Ok(()) };
        let peer = |node: &RemoteNode| {
            let (endpoint, address) = (node.wireguard?, *node.addresses.first()?);
            Some((
                endpoint.public_key,
                Peer { address: SocketAddr::new(address, endpoint.port), ranges: node.ranges.clone() },
            ))
        };
        let peers: BTreeMap<_, _> = nodes.iter().filter_map(peer).collect();
        device.set_peers(peers).map_err(NetworkError::io("configure the WireGuard peers"))
    }

    /// Adds ranges to the table, if encryption is required.
    async fn protect(&mut self, ranges: impl Iterator<Item = IpRange>) -> Result<(), NetworkError> {
        let Some(protected) = &mut self.required else { return Ok(()) };
        for range in ranges {
            if !protected
                .iter()
                .any(|outer| outer.contains(range.address) && outer.prefix_length <= range.prefix_length)
            {
                protected.push(range);
            }
        }
        self.table.set(render(&self.name, protected)).await
    }

    async fn create_link(&self, handle: &Handle, mtu: u32) -> Result<u32, NetworkError> {
        let name = link_name(&self.name);
        let attempt = || NetworkError::netlink(format!("create the WireGuard interface {name}"));
        if links::index(handle, &name).await?.is_none() {
            match handle.link().add(LinkWireguard::new(&name).build()).execute().await {
                Err(error) if links::errno(&error) == -libc::EOPNOTSUPP => return Err(NetworkError::NoWireGuard),
                created => created.map_err(attempt())?,
            }
        }

        let index = links::index(handle, &name).await?.ok_or_else(|| attempt()(rtnetlink::Error::RequestFailed))?;
        handle.link().set(LinkUnspec::new_with_index(index).mtu(mtu).up().build()).execute().await.map_err(attempt())?;
        Ok(index)
    }
}

/// Writes the transaction that replaces the table. Its chains see packets as they are on the wire: before all address
/// translation on the way in, and after it on the way out.
fn render(name: &str, ranges: &[IpRange]) -> String {
    let (table, link) = (table_name(name), link_name(name));
    let mut lines = vec![render_removal(&table), format!("add table inet {table}")];

    let chains: [(_, _, _, &[&str]); 2] =
        [("prerouting", -320, "iifname", &["saddr", "daddr"]), ("postrouting", 320, "oifname", &["daddr"])];
    for (hook, priority, interface, fields) in chains {
        lines.push(format!("add chain inet {table} {hook} {{ type filter hook {hook} priority {priority}; }}"));
        let mut rule = |rule: String| lines.push(format!("add rule inet {table} {hook} {rule}"));
        rule(format!("{interface} {{ \"lo\", \"{link}\" }} accept"));
        // Of the node's interfaces, only those of pods have no hyphen.
        rule(format!("{interface} \"{name}*\" {interface} != \"{name}-*\" accept"));
        for range in ranges {
            let keyword = Family::of(range.address).keyword();
            fields.iter().for_each(|field| rule(format!("{keyword} {field} {range} counter drop")));
        }
    }
    lines.join("\n") + "\n"
}
