//! The maximum transmission unit (MTU) of pods and tunnels.

use futures::TryStreamExt;
use futures::future::LocalBoxFuture;
use netlink_packet_route::link::{LinkAttribute, LinkMessage};

use super::error::NetworkError;
use super::links;

/// MTU of Ethernet, and of new virtual interfaces.
pub const ETHERNET: u32 = 1500;
/// Smallest MTU of a link with IPv6 (RFC 8200). Linux turns IPv6 off on an interface with less.
pub const IPV6_MIN: u32 = 1280;
/// Smallest MTU of a link with IPv4 (RFC 791).
const IPV4_MIN: u32 = 68;
/// Bytes that a tunnel adds to a packet: Ethernet, VXLAN, UDP and IPv4, or 20 bytes more with IPv6.
const VXLAN_OVERHEAD: [u32; 2] = [50, 70];

/// Returns the MTU inside a tunnel over a link. If IPv6 needs more than fits, the tunnel's own packets are fragmented.
#[must_use]
pub fn inside_tunnel(link_mtu: u32, is_over_ipv6: bool, carries_ipv6: bool) -> u32 {
    let minimum = if carries_ipv6 { IPV6_MIN } else { IPV4_MIN };
    link_mtu.saturating_sub(VXLAN_OVERHEAD[usize::from(is_over_ipv6)]).max(minimum)
}

/// Returns the MTU of pods with WireGuard, from the one that they have without. It needs 60 bytes, and VXLAN 50.
pub(crate) fn with_wireguard(pod_mtu: Option<u32>, carries_ipv6: bool) -> u32 {
    const WIREGUARD_OVERHEAD: u32 = 60;
    let link_mtu = pod_mtu.map_or(ETHERNET, |mtu| mtu.saturating_add(VXLAN_OVERHEAD[0]));
    link_mtu.saturating_sub(WIREGUARD_OVERHEAD).max(if carries_ipv6 { IPV6_MIN } else { IPV4_MIN })
}

/// Returns the MTU of an interface.
///
/// # Errors
/// When there is no such interface.
pub fn of_interface(name: &str) -> LocalBoxFuture<'_, Result<Option<u32>, NetworkError>> {
    Box::pin(async move {
        let handle = links::connect()?;
        let link = handle.link().dump().match_name(name.to_owned()).execute().try_next().await;
        Ok(link.map_err(NetworkError::netlink(format!("read the MTU of {name}")))?.as_ref().and_then(of_link))
    })
}

pub(crate) fn of_link(link: &LinkMessage) -> Option<u32> {
    link.attributes.iter().find_map(|attribute| if let LinkAttribute::Mtu(mtu) = attribute { Some(*mtu) } else { None })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tunnel_takes_its_overhead_but_leaves_the_minimum_of_ipv6() {
        assert_eq!(inside_tunnel(1500, false, true), 1450);
        assert_eq!(inside_tunnel(9000, true, true), 8930);
        assert_eq!(inside_tunnel(1300, false, false), 1250);
        assert_eq!(inside_tunnel(1300, false, true), 1280);
    }
}
