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
use super::wireguard::{Device, Key, Peer};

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
    /// The public key of the device.
    own_key: Option<Key>,
}

impl Encryption {
    /// Leaves the interface and the table of an earlier run as they are.
    pub(crate) fn open(name: &str) -> Result<Self, NetworkError> {
        let table = ManagedTable::open(table_name(name))?;
        Ok(Self { name: name.to_owned(), table, required: None, device: None, own_key: None })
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
        (self.device, self.own_key) = (Some(device), Some(endpoint.public_key));
        Ok(endpoint)
    }

    /// Removes the interface and the table, if they exist.
    pub(crate) async fn disable(&mut self, handle: &Handle) -> Result<(), NetworkError> {
        (self.required, self.device, self.own_key) = (None, None, None);
        links::delete(handle, &link_name(&self.name)).await?;
        self.table.remove().await
    }

    /// Makes exactly these nodes the peers of the interface. The pods of a node without a key are unreachable.
    pub(crate) async fn set_nodes(&mut self, own_ranges: &[IpRange], nodes: &[RemoteNode]) -> Result<(), NetworkError> {
        // The administrator can give the cluster further ranges.
        self.protect(nodes.iter().flat_map(|node| &node.ranges).chain(own_ranges).copied()).await?;

        let Some(device) = &mut self.device else { return Ok(()) };
        device.set_peers(peers(nodes, self.own_key)).map_err(NetworkError::io("configure the WireGuard peers"))
    }

    /// Returns the names of the nodes that publish the key of this one. Only the holder of a key can tell who is wrong.
    pub(crate) fn key_conflicts(&self, nodes: &[RemoteNode]) -> Vec<String> {
        let has_own_key = |node: &&RemoteNode| node.wireguard.is_some_and(|it| Some(it.public_key) == self.own_key);
        nodes.iter().filter(has_own_key).map(|node| node.name.clone()).collect()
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
        handle
            .link()
            .set(LinkUnspec::new_with_ifindex(index).mtu(mtu).up().build())
            .execute()
            .await
            .map_err(attempt())?;
        Ok(index)
    }
}

/// Returns the peers of the interface.
///
/// Nothing in the API proves whose key it is if several nodes publish it, but only its holder can complete a handshake. So they
/// become one peer with the ranges of all. A node that publishes another's key thus gives away only its own traffic.
fn peers(nodes: &[RemoteNode], own_key: Option<Key>) -> BTreeMap<Key, Peer> {
    let mut peers = BTreeMap::<Key, Peer>::new();
    for node in nodes {
        let Some((endpoint, address)) = node.wireguard.zip(node.addresses.first()) else { continue };
        if Some(endpoint.public_key) != own_key {
            let peer = peers.entry(endpoint.public_key).or_default();
            peer.addresses.push(SocketAddr::new(*address, endpoint.port));
            peer.ranges.extend(&node.ranges);
        }
    }
    peers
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

#[cfg(test)]
mod tests {
    use super::*;

    fn node(number: u8, key: u8) -> RemoteNode {
        RemoteNode {
            addresses: vec![[192, 0, 2, number].into()],
            ranges: vec![([10, 64, number, 0].into(), 24).into()],
            wireguard: Some(WireGuardEndpoint { public_key: [key; 32], port: 51871 }),
            ..RemoteNode::default()
        }
    }

    #[test]
    fn a_node_keeps_its_range_and_address_when_another_publishes_its_key() {
        let (rightful, copy, copy_of_own) = (node(1, 7), node(2, 7), node(3, 9));
        for nodes in [[&rightful, &copy, &copy_of_own], [&copy_of_own, &copy, &rightful]] {
            let peers = peers(&nodes.map(Clone::clone), Some([9; 32]));
            assert_eq!(peers.keys().collect::<Vec<_>>(), [&[7; 32]]);
            let peer = &peers[&[7; 32]];
            assert!(peer.ranges.contains(&rightful.ranges[0]), "{peer:?}");
            assert!(peer.addresses.contains(&SocketAddr::new(rightful.addresses[0], 51871)), "{peer:?}");
        }
    }
}
