//! Networks, addresses and names.

use std::net::IpAddr;

use api::ip_range::IpRange;

use super::network_options::{EndpointOptions, NetworkOptions};
use super::{NAME_LENGTH_MAX, is_word};
use crate::error::{Error, Result};
use crate::model::{EndpointSettings, HostConfig, IpamPool, NetworkSpec};

/// The address in `ExtraHosts` that stands for the node.
const HOST_GATEWAY: &str = "host-gateway";

/// A subnet of a network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subnet {
    /// All its addresses.
    pub range: IpRange,
    /// The addresses that are assigned automatically.
    pub pool: IpRange,
    /// The address of the router.
    pub gateway: IpAddr,
    /// Further addresses that no container gets.
    pub reserved: Vec<IpAddr>,
}

impl Subnet {
    /// Returns a subnet whose gateway is its first address, and whose other addresses are all assigned automatically.
    pub(crate) fn whole(range: IpRange) -> Self {
        let (first, last) = range.bounds();
        let gateway = range.to_address(first.saturating_add(1));
        Self { range, pool: range, gateway, reserved: vec![range.to_address(first), range.to_address(last)] }
    }

    fn parse(pool: &IpamPool) -> Result<Self> {
        let cidr = |text: &str| {
            IpRange::parse(text).ok_or_else(|| Error::invalid("subnet", text, "a CIDR such as 10.5.0.0/16"))
        };
        let range = cidr(&pool.subnet)?;
        let inside = |address: IpAddr| match range.contains(address) {
            true => Ok(address),
            false => Err(Error::Invalid(format!("{address} is not in the subnet {range}"))),
        };

        let automatic = if pool.ip_range.is_empty() { range } else { cidr(&pool.ip_range)? };
        inside(automatic.address)?;

        let mut subnet = Self { pool: automatic, ..Self::whole(range) };
        if !pool.gateway.is_empty() {
            subnet.gateway = inside(address(&pool.gateway)?)?;
        }
        for text in pool.auxiliary_addresses.values().filter(|text| !text.is_empty()) {
            subnet.reserved.push(inside(address(text)?)?);
        }
        Ok(subnet)
    }

    /// Returns the first address of the pool that is free.
    pub(crate) fn free_address(&self, is_used: impl Fn(&IpAddr) -> bool) -> Option<IpAddr> {
        let (first, last) = self.pool.bounds();
        let addresses = (first..=last).map(|number| self.pool.to_address(number));
        let mut inside = addresses.take_while(|address| self.range.contains(*address));
        inside.find(|address| !self.is_reserved(address) && !is_used(address))
    }

    pub(crate) fn is_reserved(&self, address: &IpAddr) -> bool {
        *address == self.gateway || self.reserved.contains(address)
    }
}

/// Returns the subnets of a network.
///
/// # Errors
/// One is invalid.
pub fn subnets(network: &NetworkSpec) -> Result<Vec<Subnet>> {
    network.ipam.config.iter().filter(|pool| **pool != IpamPool::default()).map(Subnet::parse).collect()
}

/// Checks a request to create a network.
///
/// # Errors
/// A value is invalid, or an option is not supported.
pub fn check_network(network: &NetworkSpec) -> Result<()> {
    let name = &network.name;
    if name.trim().is_empty()
        || name.len() > NAME_LENGTH_MAX
        || name.contains(|letter: char| letter.is_control() || letter == '/')
    {
        return Err(Error::invalid("network name", name, "1 to 255 characters without a slash"));
    }
    match network.driver.as_str() {
        "" | "bridge" | "macvlan" | "ipvlan" => {}
        "overlay" => return Err(Error::NoSwarm),
        "host" | "null" => {
            return Err(Error::Forbidden(format!("only one instance of {:?} network is allowed", network.driver)));
        }
        other => return Err(Error::unsupported(format!("the network driver {other}"))),
    }

    let refused = [
        ("--scope", !matches!(network.scope.as_str(), "" | "local")),
        ("--ingress", network.ingress),
        ("--config-only", network.config_only),
        ("--config-from", !network.config_from.network.is_empty()),
        ("--ipv4=false", network.enable_ipv4 == Some(false)),
        ("--ipam-driver", !matches!(network.ipam.driver.as_str(), "" | "default")),
    ];
    if let Some((flag, _)) = refused.into_iter().find(|(_, is_set)| *is_set) {
        return Err(Error::unsupported(format!("{flag} for networks")));
    }
    NetworkOptions::parse(network)?;
    subnets(network).map(drop)
}

/// Checks the settings of a container in a network.
pub(crate) fn check_endpoint(endpoint: &EndpointSettings) -> Result<()> {
    EndpointOptions::parse(endpoint)?;
    link_address(&endpoint.mac_address)?;
    static_addresses(endpoint)?;
    link_local_addresses(endpoint).map(drop)
}

/// Returns the addresses that a client has chosen in a network's subnets.
pub(crate) fn static_addresses(endpoint: &EndpointSettings) -> Result<Vec<IpAddr>> {
    let texts = endpoint.ipam_config.iter().flat_map(|config| [&config.ipv4, &config.ipv6]);
    texts.filter(|text| !text.is_empty()).map(|text| address(text)).collect()
}

pub(crate) fn link_local_addresses(endpoint: &EndpointSettings) -> Result<Vec<IpRange>> {
    let parse = |text: &String| match address(text)? {
        IpAddr::V4(address) if address.is_link_local() => Ok(IpRange { address: address.into(), prefix_length: 16 }),
        _ => Err(Error::invalid("link-local address", text, "an address in 169.254.0.0/16")),
    };
    endpoint.ipam_config.iter().flat_map(|config| &config.link_local).map(parse).collect()
}

/// Parses a MAC address, which may be empty.
pub(crate) fn link_address(text: &str) -> Result<Option<[u8; 6]>> {
    if text.is_empty() {
        return Ok(None);
    }
    let bytes: Option<Vec<u8>> = text.split([':', '-']).map(|byte| u8::from_str_radix(byte, 16).ok()).collect();
    let bytes = bytes.and_then(|bytes| bytes.try_into().ok());
    bytes.map(Some).ok_or_else(|| Error::invalid("MAC address", text, "six bytes such as 02:42:ac:11:00:02"))
}

/// Returns the entries of `ExtraHosts`: a name, and an address unless it is the node's.
pub(crate) fn extra_hosts(host: &HostConfig) -> Result<Vec<(&str, Option<IpAddr>)>> {
    let entries = host.extra_hosts.iter().map(|entry| {
        let parts = entry.split_once([':', '=']).filter(|(name, _)| !name.is_empty() && is_word(name));
        let (name, target) = parts.ok_or_else(|| Error::invalid("extra host", entry, "name:address"))?;
        Ok((name, (target != HOST_GATEWAY).then(|| address(target.trim_matches(['[', ']']))).transpose()?))
    });
    entries.collect()
}

/// Returns the servers of `--dns`.
pub(crate) fn dns_servers(host: &HostConfig) -> Result<Vec<IpAddr>> {
    host.dns.iter().map(|text| address(text)).collect()
}

/// Splits a link into the name of the other container and its alias. Both `db:alias` and `/db:/web/alias` are valid.
pub(crate) fn split_link(link: &str) -> (&str, &str) {
    let (name, alias) = link.split_once(':').unwrap_or((link, link));
    (name.trim_start_matches('/'), alias.rsplit('/').next().unwrap_or(alias))
}

/// Checks the values that become a part of `/etc/hosts` and `/etc/resolv.conf`.
pub(super) fn check_names(host: &HostConfig) -> Result<()> {
    extra_hosts(host)?;
    dns_servers(host)?;
    let invalid = host.dns_search.iter().chain(&host.dns_options).find(|word| !is_word(word));
    invalid.map_or(Ok(()), |word| Err(Error::invalid("DNS setting", word, "one word")))
}

fn address(text: &str) -> Result<IpAddr> {
    text.parse().map_err(|_| Error::invalid("address", text, "an IP address"))
}
