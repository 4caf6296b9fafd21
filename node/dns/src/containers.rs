//! The names that Docker containers resolve through their [`forwarder`](crate::forwarder). Pure.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use serde::{Deserialize, Serialize};

use crate::configuration::{self, FormatError};
use crate::message::{DnsAnswer, Question, Record, RecordType, ResponseCode};
use crate::name::Name;

/// The names of the node.
pub const NODE_NAMES: [&str; 2] = ["host.docker.internal", "gateway.docker.internal"];
/// Seconds for which answers may be remembered. It is short, because a start may give a container another address.
const TTL: u32 = 5;

/// Everything from which the containers of a node get their answers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerConfiguration {
    /// Addresses at which containers reach the node.
    pub gateways: Vec<IpAddr>,
    /// The running containers, by the ids of their sandboxes.
    pub containers: BTreeMap<String, ContainerNames>,
}

/// The names that a container has, and those that it sees.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerNames {
    /// Its name, to which links refer.
    pub name: String,
    /// Its networks, by name.
    pub networks: BTreeMap<String, NetworkEndpoint>,
    /// Its links: the name of another container, and the alias.
    pub links: Vec<(String, String)>,
    /// Servers for other names. Without any, such questions fail.
    pub upstreams: Vec<SocketAddr>,
}

/// A container in one network.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkEndpoint {
    /// The names under which the other members find it; none in the default network.
    pub names: Vec<String>,
    /// The addresses at which they reach it.
    pub addresses: Vec<IpAddr>,
}

impl ContainerConfiguration {
    /// Writes the message.
    ///
    /// # Errors
    /// If postcard refuses a value.
    pub fn encode(&self) -> Result<Vec<u8>, FormatError> {
        configuration::encode(self)
    }

    /// Reads a message.
    ///
    /// # Errors
    /// If it is malformed or has another version.
    pub fn decode(message: &[u8]) -> Result<Self, FormatError> {
        configuration::decode(message)
    }

    /// Answers a question of a container; `None` if other servers must be asked.
    #[must_use]
    pub fn look_up(&self, client: &ContainerNames, question: &Question) -> Option<DnsAnswer> {
        let name = question.name.to_string();
        let name = name.trim_end_matches('.');
        let record = |data: &[u8]| Record {
            name: question.name.clone(),
            record_type: question.record_type,
            ttl: TTL,
            data: data.into(),
        };

        let answers = if question.record_type == RecordType::PTR {
            vec![record(self.reverse_name(client, name)?.as_bytes())]
        } else {
            let addresses = Some(self.resolve(client, name)).filter(|addresses| !addresses.is_empty())?;
            let records = addresses.into_iter().filter_map(|address| match (address, question.record_type) {
                (IpAddr::V4(address), RecordType::A) => Some(record(&address.octets())),
                (IpAddr::V6(address), RecordType::AAAA) => Some(record(&address.octets())),
                _ => None,
            });
            records.collect()
        };
        Some(DnsAnswer { answers, ..DnsAnswer::empty(ResponseCode::NO_ERROR) })
    }

    fn members(&self, network: &str) -> impl Iterator<Item = (&ContainerNames, &NetworkEndpoint)> {
        self.containers.values().filter_map(move |container| Some((container, container.networks.get(network)?)))
    }

    /// Returns the addresses that a name has for a container: those in the first of its networks that knows the name.
    fn resolve(&self, client: &ContainerNames, name: &str) -> Vec<IpAddr> {
        if NODE_NAMES.contains(&name) {
            return self.gateways.clone();
        }
        let link =
            client.links.iter().find(|(other, alias)| [other, alias].iter().any(|it| it.eq_ignore_ascii_case(name)));
        let linked = link.map(|(other, _)| other);

        let mut in_networks = client.networks.keys().map(|network| {
            let unqualified = name.strip_suffix(&format!(".{}", network.to_ascii_lowercase())).unwrap_or(name);
            let is_named = |own: &String| own.eq_ignore_ascii_case(name) || own.eq_ignore_ascii_case(unqualified);
            let named = self
                .members(network)
                .filter(|(other, endpoint)| linked == Some(&other.name) || endpoint.names.iter().any(is_named));
            named.flat_map(|(_, endpoint)| endpoint.addresses.iter().copied()).collect::<Vec<_>>()
        });
        in_networks.find(|addresses| !addresses.is_empty()).unwrap_or_default()
    }

    /// Returns the name of the member of a container's networks that a name in `in-addr.arpa` or `ip6.arpa` stands for.
    fn reverse_name(&self, client: &ContainerNames, name: &str) -> Option<Name> {
        let address = reversed_address(name)?;
        client.networks.keys().find_map(|network| {
            let mut named = self.members(network).filter(|(_, endpoint)| !endpoint.names.is_empty());
            let (other, _) = named.find(|(_, endpoint)| endpoint.addresses.contains(&address))?;
            Name::parse(&format!("{}.{network}", other.name)).ok()
        })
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
