//! The choice and the checks of the subnets of networks. Everything here is pure.

use api::ip_range::IpRange;
use network::containers::HostRoute;
use registry_client::Digest;

use crate::error::{Error, Result};

/// Maximum number of subnets of one pool that are considered.
const CANDIDATES_MAX: usize = 1 << 16;

/// A range of addresses from which networks get their subnets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AddressPool {
    /// The whole range.
    pub base: IpRange,
    /// Prefix length of each subnet.
    pub size: u8,
}

impl AddressPool {
    /// Returns the unique local IPv6 addresses (RFC 4193) that follow from the id of an engine.
    pub(super) fn unique_local(engine: &str) -> Self {
        let global_id =
            Digest::of(engine.as_bytes()).hex().get(..10).and_then(|hex| u128::from_str_radix(hex, 16).ok());
        let address = std::net::Ipv6Addr::from_bits(0xfd << 120 | global_id.unwrap_or_default() << 80).into();
        Self { base: IpRange { address, prefix_length: 48 }, size: 64 }
    }

    fn subnets(self) -> impl Iterator<Item = IpRange> {
        let Self { base, size } = self;
        let at = move |number| IpRange { address: base.to_address(number), prefix_length: size };
        let (first, last) = base.bounds();
        let next = move |subnet: &IpRange| subnet.bounds().1.checked_add(1).filter(|number| *number <= last).map(at);
        std::iter::successors(Some(at(first)), next).take(CANDIDATES_MAX)
    }
}

/// The addresses that a network cannot have.
#[derive(Debug, Default)]
pub(super) struct UsedRanges {
    /// Those of other networks, and of the cluster's pods and Services.
    pub(super) own: Vec<IpRange>,
    pub(super) routes: Vec<HostRoute>,
}

impl UsedRanges {
    /// Returns the first subnet of a family that is free.
    pub(super) fn choose(&self, pools: &[AddressPool], is_ipv4: bool) -> Result<IpRange> {
        let of_family = pools.iter().filter(|pool| pool.base.address.is_ipv4() == is_ipv4);
        of_family.flat_map(|pool| pool.subnets()).find(|subnet| self.is_free(*subnet)).ok_or_else(|| {
            Error::Conflict(
                "all predefined address pools have been fully subnetted: remove unused networks with `docker network prune`, \
                 pass --subnet, or set docker.addressPools"
                    .to_owned(),
            )
        })
    }

    pub(super) fn is_free(&self, subnet: IpRange) -> bool {
        let routed = self.routes.iter().map(|route| &route.destination);
        !self.own.iter().chain(routed).any(|used| overlap(*used, subnet))
    }

    /// Refuses a subnet that a user has chosen if it would take addresses from a network that the machine is part of. It may be
    /// a part of what lies behind a router.
    pub(super) fn check(&self, subnet: IpRange) -> Result<()> {
        let own = self.own.iter().find(|used| overlap(**used, subnet)).map(ToString::to_string);
        let connected = || {
            let mut overlapping = self.routes.iter().filter(|route| overlap(route.destination, subnet));
            overlapping
                .find_map(|route| Some(format!("{} of the interface {}", route.destination, route.interface.as_ref()?)))
        };
        own.or_else(connected).map_or(Ok(()), |used| {
            Err(Error::Forbidden(format!("Pool overlaps with other one on this address space: {used}")))
        })
    }
}

fn overlap(first: IpRange, second: IpRange) -> bool {
    first.contains(second.first()) || second.contains(first.first())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(text: &str) -> IpRange {
        IpRange::parse(text).unwrap()
    }

    fn machine() -> UsedRanges {
        let routes = [("10.1.5.0/24", Some("docker0")), ("10.1.8.0/21", None)];
        let routes = routes
            .map(|(destination, name)| HostRoute { destination: range(destination), interface: name.map(Into::into) });
        UsedRanges { own: vec![range("10.1.0.0/22")], routes: routes.into() }
    }

    #[test]
    fn the_first_subnet_that_avoids_all_networks_and_routes_is_chosen() {
        let choose = |bases: &[&str]| {
            let pools: Vec<_> = bases.iter().map(|base| AddressPool { base: range(base), size: 22 }).collect();
            machine().choose(&pools, true).map_or_else(|error| error.to_string(), |subnet| subnet.to_string())
        };

        assert_eq!(choose(&["10.1.0.0/16"]), "10.1.16.0/22");
        assert_eq!(choose(&["10.1.0.0/20", "fd00::/16", "172.16.0.0/16"]), "172.16.0.0/22");
        assert!(choose(&["10.1.0.0/20"]).contains("docker.addressPools"));
    }

    #[test]
    fn a_chosen_subnet_may_only_overlap_what_is_behind_a_router() {
        assert!(machine().check(range("10.1.9.0/24")).is_ok());
        assert!(machine().check(range("10.1.1.0/24")).is_err());
        let refusal = machine().check(range("10.1.4.0/22")).unwrap_err().to_string();
        assert!(refusal.ends_with("10.1.5.0/24 of the interface docker0"), "{refusal}");
    }
}
