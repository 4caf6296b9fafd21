//! Link-layer addresses of both ends of a pod's pair, known to each other from the start.
//!
//! So no packet waits for an ARP reply. And learned neighbours of all namespaces share one table of the kernel, which
//! by default holds 1,024: as many as 512 pods have.

use std::net::IpAddr;

use rtnetlink::{Handle, NeighbourMessageBuilder};

use super::error::NetworkError;

/// An Ethernet address.
pub(crate) type LinkAddress = [u8; 6];

/// Address of the node's end of every pair. It is locally administered, and not visible beyond the pair.
pub(crate) const GATEWAY: LinkAddress = [0xee; 6];

/// Returns the address of a pod's end. It follows from the pod's IP addresses, because some programs take it for unique
/// in the cluster.
pub(crate) fn pod_link_address(addresses: &[IpAddr]) -> LinkAddress {
    let octets = addresses.iter().flat_map(|address| match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    });
    let mut link_address = [0x0a, 0x58, 0, 0, 0, 0];
    octets.enumerate().for_each(|(index, octet)| link_address[2 + index % 4] ^= octet);
    link_address
}

/// Tells the kernel which link-layer address an IP address on a link has.
pub(crate) async fn add(
    handle: &Handle,
    link: u32,
    address: IpAddr,
    link_address: LinkAddress,
) -> Result<(), NetworkError> {
    let entry = NeighbourMessageBuilder::new().ifindex(link).link_layer_address(&link_address).destination(address);
    let request = handle.neighbour().replace(entry.build());
    request.execute().await.map_err(NetworkError::netlink(format!("add neighbour {address} on link {link}")))
}
