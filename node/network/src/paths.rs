//! Chooses the way in which packets travel to the pods of each other node. Pure.
//!
//! Two machines can disagree about being on one link, for example if their addresses have different prefix lengths. So each
//! node publishes whom it reaches without a router, and two nodes route directly only if both say so.

use std::collections::BTreeSet;
use std::net::IpAddr;

use api::ip_range::IpRange;
use serde::{Deserialize, Serialize};
use std_ext::CollectBTree;

use super::contract::{ClusterNodes, RemoteNode};

/// Prefix lengths of the widest published ranges of IPv4 and IPv6. They are those of a usual link, so that most nodes join
/// without changing what the others publish.
const WIDEST_PREFIXES: [u8; 2] = [24, 64];

/// The way in which packets of pods travel to another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Transport {
    /// The other machine is the gateway.
    Direct,
    /// A VXLAN tunnel.
    Vxlan,
    /// A WireGuard tunnel.
    WireGuard,
}

/// The way to one range of another node's pods.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PlannedRoute<'a> {
    pub(crate) node: &'a RemoteNode,
    pub(crate) range: IpRange,
    pub(crate) transport: Transport,
    /// The address of the node's machine to which the packets are sent.
    pub(crate) machine: IpAddr,
}

/// The addresses and ranges that a node publishes.
#[derive(Clone, Copy)]
struct Position<'a> {
    addresses: &'a [IpAddr],
    on_link: Option<&'a [IpRange]>,
}

impl Position<'_> {
    fn address(self, is_ipv4: bool) -> Option<IpAddr> {
        self.addresses.iter().copied().find(|address| address.is_ipv4() == is_ipv4)
    }

    /// Whether this node would route directly to another. One that publishes no ranges leaves the choice to the other.
    fn accepts(self, other: Self, is_ipv4: bool) -> bool {
        let is_on_link = |address| self.on_link.is_none_or(|ranges| ranges.iter().any(|range| range.contains(address)));
        other.address(is_ipv4).is_some_and(is_on_link)
    }
}

/// Chooses the routes of a node that publishes the ranges `on_link`.
pub(crate) fn plan<'a>(nodes: &'a ClusterNodes, on_link: &[IpRange], is_encrypted: bool) -> Vec<PlannedRoute<'a>> {
    let own = Position { addresses: &nodes.own_addresses, on_link: Some(on_link) };
    let route = |node: &'a RemoteNode, range: IpRange| {
        let other = Position { addresses: &node.addresses, on_link: node.on_link.as_deref() };
        let is_ipv4 = range.address.is_ipv4();
        // A second address only serves direct routes: tunnels run over one family, that of the primary addresses.
        let (transport, machine) = if is_encrypted {
            (Transport::WireGuard, *node.addresses.first()?)
        } else if own.accepts(other, is_ipv4) && other.accepts(own, is_ipv4) {
            (Transport::Direct, other.address(is_ipv4)?)
        } else {
            (Transport::Vxlan, *node.addresses.first()?)
        };
        Some(PlannedRoute { node, range, transport, machine })
    };

    let ranges = nodes.remote_nodes.iter().flat_map(|node| node.ranges.iter().map(move |range| (node, *range)));
    ranges.filter_map(|(node, range)| route(node, range)).collect()
}

/// Returns a few ranges that contain all addresses of `on_link`, and none of `elsewhere`.
pub(crate) fn summarize(on_link: &BTreeSet<IpAddr>, elsewhere: &BTreeSet<IpAddr>) -> Vec<IpRange> {
    let widest_around = |&address: &IpAddr| {
        let host_length = IpRange { address, prefix_length: 0 }.address_bits();
        let lengths = WIDEST_PREFIXES[usize::from(address.is_ipv6())]..=host_length;
        lengths.map(|prefix_length| IpRange { address, prefix_length }).find_map(|range| {
            let (first, last) = (range.first(), range.to_address(range.bounds().1));
            elsewhere.range(first..=last).next().is_none().then_some(IpRange { address: first, ..range })
        })
    };
    on_link.iter().filter_map(widest_around).collect_btree::<BTreeSet<_>>().into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADDRESSES: [[&str; 2]; 2] = [["192.0.2.1", "2001:db8::1"], ["192.0.2.2", "2001:db8::2"]];

    fn ranges(texts: &[&str]) -> Vec<IpRange> {
        texts.iter().map(|text| IpRange::parse(text).unwrap()).collect()
    }

    /// One of two nodes, with addresses of the first `families`.
    fn node(nth: usize, families: usize, on_link: Option<&[&str]>) -> RemoteNode {
        RemoteNode {
            addresses: ADDRESSES[nth][..families].iter().map(|text| text.parse().unwrap()).collect(),
            ranges: ranges(&[&format!("10.64.{nth}.0/24"), &format!("fd64:{nth}::/64")]),
            on_link: on_link.map(ranges),
            ..RemoteNode::default()
        }
    }

    /// The transports of IPv4 and IPv6.
    fn transports(from: &RemoteNode, to: &RemoteNode) -> Vec<Transport> {
        let nodes = ClusterNodes {
            own_addresses: from.addresses.clone(),
            own_ranges: from.ranges.clone(),
            remote_nodes: vec![to.clone()],
        };
        plan(&nodes, from.on_link.as_ref().unwrap(), false).iter().map(|route| route.transport).collect()
    }

    #[test]
    fn two_nodes_always_choose_the_same_transport() {
        let views: [&[&str]; 5] =
            [&[], &["192.0.2.0/24"], &["2001:db8::/64"], &["192.0.2.0/24", "2001:db8::/64"], &["192.0.2.2/32"]];
        let variants = |nth| [1, 2].into_iter().flat_map(move |count| views.map(|view| node(nth, count, Some(view))));
        for a in variants(0) {
            for b in variants(1) {
                assert_eq!(transports(&a, &b), transports(&b, &a), "{a:?} {b:?}");
            }
        }

        let near = node(0, 2, Some(views[3]));
        assert_eq!(transports(&near, &node(1, 2, Some(views[3]))), [Transport::Direct; 2]);
        assert_eq!(transports(&near, &node(1, 2, Some(views[2]))), [Transport::Vxlan, Transport::Direct]);
        assert_eq!(transports(&near, &node(1, 2, Some(views[1]))), [Transport::Direct, Transport::Vxlan]);
    }

    #[test]
    fn beside_a_node_that_publishes_nothing_the_own_routes_decide() {
        let (old, link) = (node(1, 2, None), ["192.0.2.0/24", "2001:db8::/64"]);
        assert_eq!(transports(&node(0, 2, Some(&link)), &old), [Transport::Direct; 2]);
        assert_eq!(transports(&node(0, 1, Some(&link)), &old), [Transport::Direct, Transport::Vxlan]);
        assert_eq!(transports(&node(0, 2, Some(&[])), &old), [Transport::Vxlan; 2]);
    }

    #[test]
    fn published_ranges_contain_exactly_the_nodes_on_the_link() {
        let all = ["10.0.1.1", "10.0.1.2", "10.0.1.3", "10.0.1.200", "10.0.2.1", "fd00::1", "fd00::2", "fd01::1"];
        let all = all.map(|text| text.parse::<IpAddr>().unwrap());
        for choice in 0..1_u32 << all.len() {
            let with_bit = |bit| (0..all.len()).filter(|at| choice >> at & 1 == bit).map(|at| all[at]).collect();
            let (on_link, elsewhere): (BTreeSet<_>, BTreeSet<_>) = (with_bit(1), with_bit(0));
            let published = summarize(&on_link, &elsewhere);
            let contained = all.into_iter().filter(|address| published.iter().any(|range| range.contains(*address)));
            assert_eq!(contained.collect::<BTreeSet<_>>(), on_link);
        }
        assert_eq!(summarize(&all[..4].iter().copied().collect(), &[all[4]].into()), ranges(&["10.0.1.0/24"]));
    }
}
