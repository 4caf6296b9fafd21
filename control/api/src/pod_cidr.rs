//! Allocation of pod addresses: each node gets a part of the cluster's CIDRs.
//!
//! The size of a node's part depends on the number of pods that it can run: two addresses per pod, so that a released
//! address is not reused at once, and at least a /24 for IPv4. A cluster with a /16 thus has room for 256 normal nodes,
//! for 32 with a thousand pods each, or for a mixture.

use std::collections::BTreeMap;

use crate::ip_range::IpRange;

/// Namespace of the ConfigMap with the cluster's CIDRs.
pub const NAMESPACE: &str = "kube-system";
/// Name of that ConfigMap.
pub const NAME: &str = "pod-network";
/// Key of the CIDRs in its data, separated by commas. Adding one makes room for more nodes.
pub const RANGES_KEY: &str = "podCIDRs";
/// Field of a Node with its CIDRs.
pub const FIELD: &str = "spec.podCIDRs";
/// Annotation of a Node that has registered again, with the CIDRs that its pods still use, separated by commas.
pub const PREVIOUS_ANNOTATION: &str = "bireme.dev/previous-pod-cidrs";

/// Addresses of a node's part that no pod gets: those of the network and of the node, and the broadcast address.
const RESERVED_ADDRESSES: u64 = 3;
/// Smallest part, in bits of the host address, unless there is no room.
const HOST_BITS_MIN: u32 = 8;

/// Parses CIDRs separated by commas. Malformed ones are ignored.
#[must_use]
pub fn parse(text: &str) -> Vec<IpRange> {
    text.split(',').filter_map(|range| IpRange::parse(range.trim())).collect()
}

/// The CIDRs of a cluster, and the parts of them that nodes have.
#[derive(Clone, Debug)]
pub struct PodCidrAllocator {
    cidrs: Vec<IpRange>,
    /// Allocated ranges by family and first address, each with the highest last address of itself and all ranges before
    /// it.
    allocated: BTreeMap<(bool, u128), u128>,
}

impl PodCidrAllocator {
    /// Creates an allocator for these CIDRs, of which some parts are allocated.
    #[must_use]
    pub fn new(cidrs: Vec<IpRange>, allocated: impl IntoIterator<Item = IpRange>) -> Self {
        let mut sorted: Vec<_> = allocated.into_iter().map(|range| (range.address.is_ipv4(), range.bounds())).collect();
        sorted.sort_unstable();
        let mut allocator = Self { cidrs, allocated: BTreeMap::new() };
        let mut highest = (false, 0);
        for (is_ipv4, (first, last)) in sorted {
            // CIDRs that were set by hand may overlap.
            highest = if highest.0 == is_ipv4 { (is_ipv4, highest.1.max(last)) } else { (is_ipv4, last) };
            allocator.allocated.insert((is_ipv4, first), highest.1);
        }
        allocator
    }

    /// Allocates a CIDR of each family for a node with that many pods. Returns `None` if one of the families has no
    /// room.
    pub fn allocate(&mut self, pods: u32) -> Option<Vec<IpRange>> {
        let find = |is_ipv4: bool| {
            self.cidrs.iter().any(|range| range.address.is_ipv4() == is_ipv4).then(|| self.find_free(is_ipv4, pods))
        };
        let cidrs = [find(true), find(false)].into_iter().flatten().collect::<Option<Vec<IpRange>>>()?;
        self.mark_allocated(&cidrs);
        Some(cidrs).filter(|cidrs| !cidrs.is_empty())
    }

    /// Allocates exactly these CIDRs, if they are free parts of the cluster's and at most one of each family. Returns
    /// whether it did.
    pub fn reclaim(&mut self, cidrs: &[IpRange]) -> bool {
        let is_available = |range: &IpRange| {
            let is_within =
                |outer: &IpRange| outer.contains(range.address) && outer.prefix_length <= range.prefix_length;
            let bits = u32::from(range.address_bits() - range.prefix_length);
            self.cidrs.iter().any(is_within) && self.find_free_in(range, bits) == Some(*range)
        };
        let is_ipv4: Vec<bool> = cidrs.iter().map(|range| range.address.is_ipv4()).collect();
        let is_possible = matches!(is_ipv4[..], [_] | [true, false]) && cidrs.iter().all(is_available);

        if is_possible {
            self.mark_allocated(cidrs);
        }
        is_possible
    }

    fn mark_allocated(&mut self, cidrs: &[IpRange]) {
        for range in cidrs {
            let (first, last) = range.bounds();
            self.allocated.insert((range.address.is_ipv4(), first), last);
        }
    }

    fn find_free(&self, is_ipv4: bool, pods: u32) -> Option<IpRange> {
        let bits = |addresses: u64| (addresses + RESERVED_ADDRESSES).next_power_of_two().trailing_zeros();
        let pods = u64::from(pods);
        let sizes = [bits(2 * pods).max(HOST_BITS_MIN), bits(pods)];
        let ranges = || self.cidrs.iter().filter(|range| range.address.is_ipv4() == is_ipv4);
        sizes.into_iter().find_map(|bits| ranges().find_map(|range| self.find_free_in(range, bits)))
    }

    /// Returns the first free, aligned part of that size.
    fn find_free_in(&self, range: &IpRange, bits: u32) -> Option<IpRange> {
        let is_ipv4 = range.address.is_ipv4();
        let size = 1_u128.checked_shl(bits)?;
        let length = range
            .address_bits()
            .checked_sub(u8::try_from(bits).ok()?)
            .filter(|length| *length >= range.prefix_length)?;
        let (mut first, end) = range.bounds();
        while first <= end {
            let last = first + (size - 1);
            let previous = self.allocated.range((is_ipv4, 0)..=(is_ipv4, last)).next_back();
            match previous.filter(|(_, allocated_until)| **allocated_until >= first) {
                None => return Some(IpRange { address: range.to_address(first), prefix_length: length }),
                Some((_, allocated_until)) => first = allocated_until.checked_add(1)?.checked_next_multiple_of(size)?,
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Allocates CIDRs for nodes with these numbers of pods, one after the other.
    fn check(cidrs: &str, allocated: &str, nodes: &[u32], expected: &[&str]) {
        let mut parts = PodCidrAllocator::new(parse(cidrs), parse(allocated));
        let format = |ranges: Vec<IpRange>| ranges.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
        let actual: Vec<String> =
            nodes.iter().map(|pods| parts.allocate(*pods).map_or("none".to_owned(), format)).collect();
        assert_eq!(actual, expected, "{cidrs} without {allocated}");
    }

    #[test]
    fn a_node_gets_the_first_free_part_that_is_large_enough() {
        check(
            "10.64.0.0/16",
            "",
            &[110, 110, 1000, 110],
            &["10.64.0.0/24", "10.64.1.0/24", "10.64.8.0/21", "10.64.2.0/24"],
        );
        check("10.64.0.0/16", "10.64.0.0/24,10.64.2.0/24", &[110, 110], &["10.64.1.0/24", "10.64.3.0/24"]);
        // CIDRs that were set by hand may overlap, or lie elsewhere.
        check("10.64.0.0/16", "10.64.0.0/22,10.64.1.0/24,192.0.2.0/24", &[110], &["10.64.4.0/24"]);
    }

    #[test]
    fn a_large_node_gets_the_smallest_sufficient_part_or_none() {
        check("10.64.0.0/22", "", &[700, 1], &["10.64.0.0/22", "none"]);
        check("10.64.0.0/22", "", &[1100, 110], &["none", "10.64.0.0/24"]);
        check("", "", &[110], &["none"]);
    }

    #[test]
    fn a_cluster_can_have_several_cidrs_of_both_families() {
        check("10.64.0.0/24, 10.80.0.0/24", "10.64.0.0/24", &[110, 110], &["10.80.0.0/24", "none"]);
        check("10.64.0.0/16,fd64::/64", "fd64::/120", &[110], &["10.64.0.0/24,fd64::100/120"]);
    }
}
