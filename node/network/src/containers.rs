//! The networks and published ports of Docker containers.
//!
//! A container has a routed interface and addresses like a pod, and there are no bridges. A network is only a set of
//! members that may connect to each other. The rules are one nftables table per family, `NAME-docker`: its chains are
//! loaded once, and each change of a container is one netlink transaction on its sets.

mod ruleset;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

use api::ip_range::IpRange;
use tokio::sync::Mutex;

use super::contract::{PortAddress, Protocol, ServicePort};
use super::elements::Element;
use super::error::NetworkError;
use super::family::Family;
use super::firewall::PortUser;
use super::netlink::NetlinkSocket;
use super::set_elements::{self, Transaction};
use super::tables::TableHandle;
use super::{Network, conntrack, nft};
use ruleset::GroupNumbers;
pub(crate) use ruleset::table_name;

/// A running container, as the rules see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerEndpoint {
    /// The node's end of its interface.
    pub interface: String,
    /// All its addresses. Published ports lead to the first of their family.
    pub addresses: Vec<IpAddr>,
    /// The networks of which it is a member.
    pub networks: BTreeSet<String>,
    /// Whether it may connect only to members of its networks.
    pub is_internal: bool,
    /// Ports of the node, and the container's ports that they lead to.
    pub ports: Vec<(PortAddress, u16)>,
}

/// Further settings of a container's interface.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct InterfaceSettings {
    /// Further addresses, each with the subnet for which it is the source.
    pub addresses: Vec<(IpAddr, Option<IpRange>)>,
    /// MAC address.
    pub link_address: Option<[u8; 6]>,
}

/// The packet filter for the Docker containers of one node.
#[derive(Debug)]
pub struct ContainerFilter {
    network: Arc<Network>,
    /// Ranges of all pods of the cluster.
    pod_ranges: Vec<IpRange>,
    tables: Mutex<Tables>,
}

/// The content of the kernel's tables.
#[derive(Debug)]
struct Tables {
    /// Kept open, because closing it after a change waits for the kernel.
    socket: NetlinkSocket,
    /// Handle and elements by family. A table is absent until this process has loaded its chains.
    elements: BTreeMap<Family, (Option<TableHandle>, BTreeSet<Element>)>,
    groups: GroupNumbers,
    ports: BTreeSet<(PortAddress, Vec<IpAddr>)>,
}

impl ContainerFilter {
    /// Changes nothing yet: the rules of an earlier run stay until [`ContainerFilter::set`] replaces them.
    ///
    /// # Errors
    /// When the kernel has no netfilter.
    pub fn open(network: Arc<Network>, pod_ranges: Vec<IpRange>) -> Result<Self, NetworkError> {
        let socket = NetlinkSocket::netfilter().map_err(NetworkError::io("open a netfilter socket"))?;
        let tables =
            Tables { socket, elements: BTreeMap::new(), groups: GroupNumbers::default(), ports: BTreeSet::new() };
        Ok(Self { network, pod_ranges, tables: Mutex::new(tables) })
    }

    /// Replaces the rules by those for exactly these containers, and returns when they are in force. `containers` is
    /// called when no other change is under way, so the last call wins. Tables that somebody has removed are restored.
    ///
    /// # Errors
    /// When `nft` is missing or the kernel refuses.
    pub async fn set(&self, containers: impl FnOnce() -> Vec<ContainerEndpoint>) -> Result<(), NetworkError> {
        let mut tables = self.tables.lock().await;
        let containers = containers();
        tables.groups.update(&containers);

        let name = self.network.config().name.clone();
        let table = table_name(&name);
        let failed = || NetworkError::io::<io::Error>(format!("change the nftables table {table}"));
        for family in Family::ALL.into_iter().filter(|family| *family == Family::V4 || has_ipv6()) {
            let current = TableHandle::of(&tables.socket, family.number(), &table)?;
            if current.is_none() && containers.is_empty() {
                continue;
            }

            // Taken out, so that the kernel is asked again after a failure.
            let known = tables.elements.remove(&family).filter(|(handle, _)| handle.is_some() && *handle == current);
            let (handle, loaded) = match known {
                Some(loaded) => loaded,
                None => {
                    nft::load(&table, &ruleset::render(&name, family, &self.pod_ranges)).await?;
                    let handle = TableHandle::of(&tables.socket, family.number(), &table)?;
                    (handle, tables.list(&table, family).map_err(failed())?)
                }
            };
            let wanted = ruleset::elements(&containers, &tables.groups, family);
            tables.replace(&table, family, &loaded, &wanted).map_err(failed())?;
            tables.elements.insert(family, (handle, wanted));
        }

        let published = containers.iter().flat_map(|container| &container.ports).map(|(port, _)| *port);
        self.network.expose(PortUser::Container, published);
        tables.end_stale_flows(&containers).map_err(NetworkError::io("end UDP flows to earlier containers"))
    }
}

impl Tables {
    fn list(&self, table: &str, family: Family) -> io::Result<BTreeSet<Element>> {
        let sets = ruleset::SETS.map(|set| set_elements::list(&self.socket, table, family, set));
        Ok(sets.into_iter().collect::<io::Result<Vec<_>>>()?.into_iter().flatten().collect())
    }

    fn replace(&self, table: &str, family: Family, old: &BTreeSet<Element>, new: &BTreeSet<Element>) -> io::Result<()> {
        let mut transaction = Transaction::new(table, family);
        transaction.delete(&old.difference(new).cloned().collect::<Vec<_>>());
        transaction.add(&new.difference(old).cloned().collect::<Vec<_>>());
        transaction.commit(&self.socket)
    }

    /// Ends the flows to UDP ports that lead to another container now. The kernel keeps them as long as packets come.
    fn end_stale_flows(&mut self, containers: &[ContainerEndpoint]) -> io::Result<()> {
        let ports = containers.iter().flat_map(|container| {
            let udp = container.ports.iter().filter(|(port, _)| port.protocol == Protocol::Udp);
            udp.map(|(port, _)| (*port, container.addresses.clone()))
        });
        let earlier = std::mem::replace(&mut self.ports, ports.collect());

        let changed =
            self.ports.difference(&earlier).map(|(PortAddress { address, protocol, port }, serving)| ServicePort {
                address: *address,
                protocol: *protocol,
                port: *port,
                endpoints: Vec::new(),
                external: None,
                sources: Vec::new(),
                affinity_seconds: None,
                serving: serving.clone(),
                is_on_demand: false,
            });
        conntrack::delete_stale(&self.socket, &changed.collect::<Vec<_>>().iter().collect::<Vec<_>>())
    }
}

fn has_ipv6() -> bool {
    Path::new("/proc/sys/net/ipv6").exists()
}
