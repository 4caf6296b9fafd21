//! Exposed and published ports.

use std::fmt;
use std::net::IpAddr;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::model::{Config, HostConfig, PortBinding};

/// Transport protocol of a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Transport {
    /// TCP.
    Tcp,
    /// UDP.
    Udp,
}

/// A port of a container, written as `80/tcp`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Port {
    /// Number.
    pub number: u16,
    /// Protocol.
    pub transport: Transport,
}

/// A request to publish a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Binding {
    /// The container's port.
    pub port: Port,
    /// Address of the node; all if absent.
    pub address: Option<IpAddr>,
    /// Ports of the node, of which the first free one is taken. The kernel chooses for port 0.
    pub host_ports: RangeInclusive<u16>,
}

impl Port {
    /// Parses `80`, `80/tcp` or `53/udp`.
    ///
    /// # Errors
    /// It is something else.
    pub fn parse(text: &str) -> Result<Self> {
        let (number, transport) = text.split_once('/').unwrap_or((text, "tcp"));
        let transport = match transport.to_ascii_lowercase().as_str() {
            "tcp" => Transport::Tcp,
            "udp" => Transport::Udp,
            _ => return Err(Error::unsupported(format!("the protocol of port {text}"))),
        };
        let number = number.parse().ok().filter(|number| *number > 0);
        Ok(Self { number: number.ok_or_else(|| Error::invalid("port", text, "a number from 1 to 65535"))?, transport })
    }
}

impl fmt::Display for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.number, if self.transport == Transport::Tcp { "tcp" } else { "udp" })
    }
}

/// Returns the ports of `PortBindings`.
///
/// # Errors
/// A port or an address is invalid.
pub fn bindings(host: &HostConfig) -> Result<Vec<Binding>> {
    let pairs =
        host.port_bindings.iter().flat_map(|(port, bindings)| bindings.iter().map(move |binding| (port, binding)));
    pairs.map(|(port, binding)| parse_binding(Port::parse(port)?, binding)).collect()
}

fn parse_binding(port: Port, PortBinding { host_ip, host_port }: &PortBinding) -> Result<Binding> {
    let address = (!host_ip.is_empty()).then(|| host_ip.parse()).transpose();
    let address = address.map_err(|_| Error::invalid("host address", host_ip, "an IP address"))?;

    let text = if host_port.is_empty() { "0" } else { host_port };
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let range = first.parse().ok().zip(last.parse().ok()).filter(|(first, last)| first <= last);
    let (first, last) = range.ok_or_else(|| Error::invalid("host port", host_port, "a number or a range"))?;
    Ok(Binding { port, address, host_ports: first..=last })
}

/// Returns the exposed ports, sorted. Images may have entries that are no single port.
pub(crate) fn exposed(config: &Config) -> Vec<Port> {
    let mut ports: Vec<Port> = config.exposed_ports.keys().filter_map(|port| Port::parse(port).ok()).collect();
    ports.sort_unstable();
    ports.dedup();
    ports
}

/// Returns all ports to publish, with the exposed ones if the container asks for that.
pub(crate) fn published(config: &Config, host: &HostConfig) -> Result<Vec<Binding>> {
    let mut all = bindings(host)?;
    for port in exposed(config).into_iter().filter(|_| host.publish_all_ports) {
        if all.iter().all(|binding| binding.port != port) {
            all.push(Binding { port, address: None, host_ports: 0..=0 });
        }
    }
    Ok(all)
}
