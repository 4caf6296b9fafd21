//! The names that a container resolves through its DNS server.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::sync::{Arc, Weak};

use dns::Name;
use dns::forwarder::{Forwarder, Scope};
use dns::message::{DnsAnswer, Question, Record, RecordType, ResponseCode};
use network::containers::{RESOLVER, ResolverSockets};

use super::BRIDGE;
use crate::containers::{Container, ContainerRecord};
use crate::engine::{Engine, short_id};
use crate::error::{Error, Result};
use crate::spec;
use crate::spec::networks::{dns_servers, split_link};

/// The names of the node.
pub(super) const NODE_NAMES: [&str; 2] = ["host.docker.internal", "gateway.docker.internal"];
/// Seconds for which answers may be remembered. It is short, because a start may give a container another address.
const TTL: u32 = 5;

/// The names that one container sees.
struct ContainerScope {
    engine: Weak<Engine>,
    container: Weak<Container>,
}

impl Scope for ContainerScope {
    fn look_up(&self, question: &Question) -> Option<DnsAnswer> {
        let (engine, container) = (self.engine.upgrade()?, self.container.upgrade()?);
        let name = question.name.to_string();
        let name = name.trim_end_matches('.');
        let record = |data: &[u8]| Record {
            name: question.name.clone(),
            record_type: question.record_type,
            ttl: TTL,
            data: data.into(),
        };

        let answers = if question.record_type == RecordType::PTR {
            vec![record(engine.reverse_name(&container, name)?.as_bytes())]
        } else {
            let addresses = Some(engine.resolve(&container, name)).filter(|addresses| !addresses.is_empty())?;
            let records = addresses.into_iter().filter_map(|address| match (address, question.record_type) {
                (IpAddr::V4(address), RecordType::A) => Some(record(&address.octets())),
                (IpAddr::V6(address), RecordType::AAAA) => Some(record(&address.octets())),
                _ => None,
            });
            records.collect()
        };
        Some(DnsAnswer { answers, ..DnsAnswer::empty(ResponseCode::NO_ERROR) })
    }

    fn upstreams(&self) -> Vec<SocketAddr> {
        let (Some(engine), Some(container)) = (self.engine.upgrade(), self.container.upgrade()) else {
            return Vec::new();
        };
        let objects = engine.objects();
        let servers = container.read(|record| match dns_servers(&record.host_config).unwrap_or_default() {
            // Queries would be a way out of an internal network.
            _ if objects.is_internal(record) => Vec::new(),
            own if own.is_empty() => engine.config.dns_servers.clone(),
            // The queries come from the node, so they cannot use the container's loopback.
            own => {
                let inside = |server| record.addresses().first().copied().filter(|_| server == Ipv4Addr::LOCALHOST);
                own.into_iter().map(|server| inside(server).unwrap_or(server)).collect()
            }
        });
        servers.into_iter().map(|server| SocketAddr::new(server, RESOLVER.port())).collect()
    }
}

impl ContainerRecord {
    /// Returns the names under which the members of one of its networks find it.
    pub(crate) fn dns_names(&self, network: &str) -> Vec<&str> {
        let aliases = self.networks.get(network).and_then(|endpoint| endpoint.aliases.as_ref());
        let mut names = vec![self.name.as_str()];
        for name in aliases.into_iter().flatten().map(String::as_str).chain([short_id(&self.id), &self.config.hostname])
        {
            if !names.contains(&name) {
                names.push(name);
            }
        }
        if network == BRIDGE { Vec::new() } else { names }
    }

    /// Returns its links: the name of another container, and the alias.
    pub(super) fn links(&self) -> impl Iterator<Item = (&str, &str)> {
        let of_networks = self.networks.values().flat_map(|endpoint| endpoint.links.iter().flatten());
        self.host_config.links.iter().chain(of_networks).map(|link| split_link(link))
    }
}

impl Engine {
    /// Opens the DNS server inside the network namespace of a container.
    pub(super) async fn serve_names(self: &Arc<Self>, container: &Arc<Container>, netns: &Path) -> Result<Forwarder> {
        let attempt = "start the container's DNS server";
        let ResolverSockets { udp, tcp } = self.links.open_resolver(netns).await.map_err(Error::system(attempt))?;

        let scope = ContainerScope { engine: Arc::downgrade(self), container: Arc::downgrade(container) };
        Forwarder::serve(&self.seam, udp, tcp, scope).map_err(Error::system(attempt))
    }

    /// Returns the addresses at which containers reach the node: the gateways of the default network.
    pub(crate) fn host_gateways(&self) -> Vec<IpAddr> {
        let subnets = self.find_network(BRIDGE).map(|network| network.subnets()).unwrap_or_default();
        if subnets.is_empty() {
            self.network.node_addresses()
        } else {
            subnets.iter().map(|subnet| subnet.gateway).collect()
        }
    }

    /// Returns the addresses that a name has for a container: those in the first of its networks that knows the name.
    fn resolve(&self, container: &Container, name: &str) -> Vec<IpAddr> {
        if NODE_NAMES.contains(&name) {
            return self.host_gateways();
        }
        let (networks, linked) = container.read(|record| {
            let link =
                record.links().find(|(other, alias)| [other, alias].iter().any(|it| it.eq_ignore_ascii_case(name)));
            (record.networks.keys().cloned().collect::<Vec<_>>(), link.map(|(other, _)| other.to_owned()))
        });

        let containers = self.containers();
        let mut in_networks = networks.iter().map(|network| {
            let unqualified = name.strip_suffix(&format!(".{}", network.to_ascii_lowercase())).unwrap_or(name);
            let has_name = |other: &ContainerRecord| {
                let is_named = |own: &&str| own.eq_ignore_ascii_case(name) || own.eq_ignore_ascii_case(unqualified);
                linked.as_ref() == Some(&other.name) || other.dns_names(network).iter().any(is_named)
            };
            let addresses = |other: &ContainerRecord| {
                (other.networks.contains_key(network) && has_name(other)).then(|| other.addresses_in(network))
            };
            containers.iter().filter_map(|other| other.read(addresses)).flatten().collect::<Vec<_>>()
        });
        in_networks.find(|addresses| !addresses.is_empty()).unwrap_or_default()
    }

    /// Returns the name of the member of a container's networks that a name in `in-addr.arpa` or `ip6.arpa` stands for.
    fn reverse_name(&self, container: &Container, name: &str) -> Option<Name> {
        let address = reversed_address(name)?;
        let networks: Vec<String> =
            container.read(|record| record.networks.keys().filter(|name| *name != BRIDGE).cloned().collect());

        let name = |other: &ContainerRecord| {
            let network = networks.iter().find(|network| other.addresses_in(network).contains(&address))?;
            Name::parse(&format!("{}.{network}", other.name)).ok()
        };
        self.containers().iter().find_map(|other| other.read(name))
    }

    /// Returns the variables that `--link` sets on the default network.
    pub(crate) fn link_environment(&self, record: &ContainerRecord) -> Result<Vec<(String, String)>> {
        let mut variables = Vec::new();
        for (other, alias) in record.links().filter(|_| record.networks.contains_key(BRIDGE)) {
            let other = self.container(other)?.record();
            let address = other.addresses_in(BRIDGE).into_iter().chain(other.addresses()).next();
            let address = address
                .ok_or_else(|| Error::Conflict(format!("Cannot link to a non running container: /{}", other.name)))?;

            let prefix = alias.to_ascii_uppercase().replace('-', "_");
            let mut set = |name: &str, value: String| variables.push((format!("{prefix}_{name}"), value));
            set("NAME", format!("/{}/{alias}", record.name));
            for (at, port) in spec::ports::exposed(&other.config).into_iter().enumerate() {
                let text = port.to_string();
                let (number, protocol) = text.split_once('/').unwrap_or_default();
                let (name, url) =
                    (format!("PORT_{number}_{}", protocol.to_uppercase()), format!("{protocol}://{address}:{number}"));
                if at == 0 {
                    set("PORT", url.clone());
                }
                set(&format!("{name}_ADDR"), address.to_string());
                set(&format!("{name}_PORT"), number.to_owned());
                set(&format!("{name}_PROTO"), protocol.to_owned());
                set(&name, url);
            }
            for (name, value) in
                spec::environment(&other.config.env)?.into_iter().filter(|(name, _)| name != "HOME" && name != "PATH")
            {
                set(&format!("ENV_{name}"), value);
            }
        }
        Ok(variables)
    }
}

fn reversed_address(name: &str) -> Option<IpAddr> {
    if let Some(digits) = name.strip_suffix(".ip6.arpa") {
        let digits = Some(digits.rsplit('.').collect::<String>()).filter(|digits| digits.len() == 32)?;
        return Some(Ipv6Addr::from_bits(u128::from_str_radix(&digits, 16).ok()?).into());
    }
    let reversed: Ipv4Addr = name.strip_suffix(".in-addr.arpa")?.parse().ok()?;
    Some(Ipv4Addr::from_bits(reversed.to_bits().swap_bytes()).into())
}
