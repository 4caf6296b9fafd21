//! Networks, addresses and names.

use std::net::IpAddr;

use api::ip_range::IpRange;

use super::{NAME_LENGTH_MAX, is_word};
use crate::error::{Error, Result};
use crate::model::{EndpointSettings, HostConfig, IpamPool, NetworkSpec};

/// Prefix of the options that change how Docker builds a network. Others are only stored.
const DRIVER_OPTIONS: &str = "com.docker.network.";
/// The options that are true of every network here.
const ALWAYS_TRUE: [&str; 3] = ["bridge.enable_icc", "bridge.enable_ip_masquerade", "enable_ipv4"];
/// The address in `ExtraHosts` that stands for the node.
const HOST_GATEWAY: &str = "host-gateway";

/// A subnet that a user has given to a network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subnet {
    /// All its addresses.
    pub range: IpRange,
    /// The addresses that are assigned automatically.
    pub pool: IpRange,
    /// Addresses that no container gets.
    pub reserved: Vec<IpAddr>,
}

impl Subnet {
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

        let (first, last) = range.bounds();
        let mut reserved = vec![range.to_address(first), range.to_address(last)];
        reserved.extend(pool.gateway.is_empty().then(|| range.to_address(first.saturating_add(1))));
        for text in pool.auxiliary_addresses.values().chain([&pool.gateway]).filter(|text| !text.is_empty()) {
            reserved.push(inside(address(text)?)?);
        }
        Ok(Self { range, pool: automatic, reserved })
    }

    /// Returns the first address of the pool that is free.
    pub(crate) fn free_address(&self, is_used: impl Fn(&IpAddr) -> bool) -> Option<IpAddr> {
        let (first, last) = self.pool.bounds();
        let addresses = (first..=last).map(|number| self.pool.to_address(number));
        let mut inside = addresses.take_while(|address| self.range.contains(*address));
        inside.find(|address| !self.reserved.contains(address) && !is_used(address))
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
        "" | "bridge" => {}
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
    check_options(network.options.iter())?;
    subnets(network).map(drop)
}

fn check_options<'a>(mut options: impl Iterator<Item = (&'a String, &'a String)>) -> Result<()> {
    let refused = options.find(|(name, value)| {
        name.strip_prefix(DRIVER_OPTIONS).is_some_and(|name| !(ALWAYS_TRUE.contains(&name) && *value == "true"))
    });
    refused.map_or(Ok(()), |(name, value)| Err(Error::unsupported(format!("the network option {name}={value}"))))
}

/// Checks the settings of a container in a network.
pub(crate) fn check_endpoint(endpoint: &EndpointSettings) -> Result<()> {
    check_options(endpoint.driver_opts.iter().flatten())?;
    link_address(&endpoint.mac_address)?;
    static_addresses(endpoint)?;
    link_local_addresses(endpoint).map(drop)
}

/// Returns the addresses that a client has chosen in a network's subnets.
pub(crate) fn static_addresses(endpoint: &EndpointSettings) -> Result<Vec<IpAddr>> {
    let texts = endpoint.ipam_config.iter().flat_map(|config| [&config.ipv4, &config.ipv6]);
    texts.filter(|text| !text.is_empty()).map(|text| address(text)).collect()
}

pub(crate) fn link_local_addresses(endpoint: &EndpointSettings) -> Result<Vec<IpAddr>> {
    let parse = |text: &String| match address(text)? {
        IpAddr::V4(address) if address.is_link_local() => Ok(address.into()),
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
