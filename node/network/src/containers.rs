//! The networks and published ports of Docker containers.
//!
//! A network is a bridge with the addresses of its gateways, or a parent interface for macvlan or ipvlan. A container has one
//! interface in each of its networks. [`ContainerLinks`] creates all of these, and [`ContainerFilter`] decides what the node
//! routes between them.

mod bridges;
mod filter;
mod interfaces;
mod resolver;
mod ruleset;

use std::sync::Arc;

use rtnetlink::Handle;

use super::allocation::fnv;
use super::config::NAME_MAX;
use super::error::NetworkError;
use super::{Network, links};
pub use bridges::{Bridge, HostRoute};
pub use filter::{ContainerFilter, ContainerRules, Segment};
pub use interfaces::{Interface, InterfaceOptions, IpvlanFlag, IpvlanMode, MacvlanMode, Route, Uplink};
pub use resolver::{RESOLVER, ResolverSockets};
pub(crate) use ruleset::{FROM_CONTAINER, table_name};

/// The letters after the node's prefix in the names of bridges and of veth pairs. The names of pods' interfaces continue with
/// hexadecimal digits.
pub(crate) const BRIDGE_LETTER: char = 'n';
const PEER_LETTER: char = 'v';
/// Number of characters that follow such a letter.
const SUFFIX_LENGTH: usize = 7;

/// The bridges and interfaces of the Docker containers of one node.
#[derive(Debug)]
pub struct ContainerLinks {
    network: Arc<Network>,
    handle: Handle,
}

impl ContainerLinks {
    /// Changes nothing yet.
    ///
    /// # Errors
    /// When no netlink socket can be opened.
    pub fn open(network: Arc<Network>) -> Result<Self, NetworkError> {
        Ok(Self { network, handle: links::connect()? })
    }

    /// Returns the default name of the bridge of a network, whose id has hexadecimal digits.
    #[must_use]
    pub fn bridge_name(&self, id: &str) -> String {
        format!("{}{BRIDGE_LETTER}{id:.SUFFIX_LENGTH$}", self.network.config().name)
    }

    /// Returns the name of the node's end of a sandbox's interface in a network.
    #[must_use]
    pub fn peer_name(&self, sandbox: &str, network: &str) -> String {
        let hash = fnv(format!("{sandbox}/{network}").as_bytes());
        let digit = |position: usize| char::from_digit((hash >> (5 * position) & 31) as u32, 32);
        let suffix: String = (0..SUFFIX_LENGTH).filter_map(digit).collect();
        format!("{}{PEER_LETTER}{suffix}", self.network.config().name)
    }

    fn group(&self) -> u32 {
        link_group(&self.network.config().name)
    }
}

/// Whether an interface has a name of [`ContainerLinks::bridge_name`], of any node.
#[must_use]
pub fn is_bridge_name(name: &str) -> bool {
    let suffix = name.get(NAME_MAX..).and_then(|rest| rest.strip_prefix(BRIDGE_LETTER));
    suffix.is_some_and(|suffix| suffix.len() == SUFFIX_LENGTH && suffix.bytes().all(|digit| digit.is_ascii_hexdigit()))
}

/// Returns the group of the links that a node has created for containers. Users can choose the names of some, so only the group
/// says who may delete them. It is far above the small numbers that administrators use.
fn link_group(node: &str) -> u32 {
    (fnv(node.as_bytes()) & 0x3fff_ffff) as u32 | 0x4000_0000
}

/// Deletes all links of a node's containers.
pub(crate) async fn remove_links(handle: &Handle, node: &str) -> Result<(), NetworkError> {
    let message = rtnetlink::LinkMessageBuilder::<rtnetlink::LinkUnspec>::new().link_group(link_group(node)).build();
    match handle.link().del(message).execute().await {
        Err(error) if links::errno(&error) != -libc::ENODEV => {
            Err(NetworkError::netlink("delete the bridges and interfaces of containers")(error))
        }
        _ => Ok(()),
    }
}
