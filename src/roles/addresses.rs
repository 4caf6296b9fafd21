//! Addresses of a cluster: the ranges of its pods and Services, and the servers over which machines join it.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use serde::{Deserialize, Serialize};

/// Default address of the API server.
pub(crate) const LISTEN: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 6443);

/// A network, as address and prefix length.
pub(crate) type Cidr = (IpAddr, u8);

/// Ranges of addresses of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ranges {
    pub(crate) pods: Vec<Cidr>,
    pub(crate) services: Vec<Cidr>,
}

impl Ranges {
    /// Whether the cluster is dual-stack.
    pub(crate) fn has_ipv6(&self) -> bool {
        self.pods.iter().any(|(address, _)| address.is_ipv6())
    }
}

/// A cluster to join.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct JoinTarget {
    /// `HOST:PORT` of members. One of them must respond.
    pub(crate) addresses: Vec<String>,
    /// Token that `bireme token` printed; needed once.
    pub(crate) token: Option<String>,
}

/// Returns an address of a network by its place.
pub(crate) fn nth_address((base, _): Cidr, place: u8) -> IpAddr {
    match base {
        IpAddr::V4(base) => IpAddr::V4(Ipv4Addr::from_bits(base.to_bits().saturating_add(place.into()))),
        IpAddr::V6(base) => IpAddr::V6(Ipv6Addr::from_bits(base.to_bits().saturating_add(place.into()))),
    }
}

/// Adds the default port of API servers to an address without one.
pub(crate) fn with_port(address: &str) -> String {
    let address = address.strip_prefix("https://").unwrap_or(address).trim_end_matches('/');
    let host_ends = address.rfind(']').unwrap_or_default();
    let has_port = address[host_ends..].matches(':').count() == 1;
    match address.parse::<std::net::Ipv6Addr>() {
        Ok(address) => format!("[{address}]:{}", LISTEN.port()),
        Err(_) if has_port => address.to_owned(),
        Err(_) => format!("{address}:{}", LISTEN.port()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_port_of_an_address_is_optional() {
        let check = |address: &str, expected: &str| assert_eq!(with_port(address), expected);
        check("10.0.0.1", "10.0.0.1:6443");
        check("https://control.example.org/", "control.example.org:6443");
        check("10.0.0.1:443", "10.0.0.1:443");
        check("fd00::1", "[fd00::1]:6443");
        check("[fd00::1]", "[fd00::1]:6443");
        check("[fd00::1]:443", "[fd00::1]:443");
    }
}
