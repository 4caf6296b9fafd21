//! The arguments of `EXPOSE`.

use std::net::IpAddr;
use std::ops::RangeInclusive;

use crate::error::{Error, Result};

/// One argument of `EXPOSE`.
pub(super) struct PortRange<'a> {
    ports: RangeInclusive<u16>,
    /// The protocol as it was written.
    pub(super) protocol: &'a str,
    /// Whether it has the form of `docker run --publish`, which is accepted for compatibility.
    pub(super) has_host_part: bool,
}

impl<'a> PortRange<'a> {
    /// Parses `[[address:]host-ports:]ports[/protocol]`.
    pub(super) fn parse(text: &'a str) -> Result<Self> {
        let mut parts = text.rsplitn(3, ':');
        let [container, host, address] = [(); 3].map(|()| parts.next().unwrap_or_default());
        if !address.is_empty() && address.trim_matches(['[', ']']).parse::<IpAddr>().is_err() {
            return Err(Error::invalid(format!("invalid IP address: {address}")));
        }
        if !host.is_empty() && parse_range(host).is_none() {
            return Err(Error::invalid(format!("invalid hostPort: {host}")));
        }

        let (ports, protocol) = container.split_once('/').unwrap_or((container, ""));
        let protocol = if protocol.is_empty() { "tcp" } else { protocol };
        if !["tcp", "udp", "sctp"].iter().any(|name| protocol.eq_ignore_ascii_case(name)) {
            return Err(Error::invalid(format!("invalid proto: {protocol}")));
        }
        let ports = parse_range(ports).ok_or_else(|| Error::invalid(format!("invalid containerPort: {ports}")))?;
        Ok(Self { ports, protocol, has_host_part: !host.is_empty() || !address.is_empty() })
    }

    /// The keys for `ExposedPorts`, such as `80/tcp`.
    pub(super) fn keys(&self) -> Vec<String> {
        let protocol = self.protocol.to_ascii_lowercase();
        self.ports.clone().map(|port| format!("{port}/{protocol}")).collect()
    }
}

fn parse_range(text: &str) -> Option<RangeInclusive<u16>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    Some(first.parse().ok()?..=last.parse().ok()?).filter(|range| !range.is_empty())
}
