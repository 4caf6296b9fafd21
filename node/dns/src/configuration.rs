//! The messages between the agent and the DNS process: a complete configuration, and the process's report.
//!
//! Each is the version of the format in one byte, followed by the value in postcard's encoding.

use std::net::IpAddr;
use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::cluster::{EndpointRecords, NamedPort, ServiceRecords};
use crate::custom::CustomSettings;
use crate::name::Name;
use crate::upstream::Upstreams;

/// Version of these formats, and of the configuration for [`containers`](crate::containers).
const VERSION: u8 = 1;
/// Version of a configuration that is followed by custom settings.
const CUSTOM_VERSION: u8 = 2;

/// A message that cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum FormatError {
    /// Another release has written it.
    #[error("the message has format version {0}, which this release does not read")]
    Version(u8),
    /// It does not have the structure of its version.
    #[error("the message is malformed")]
    Malformed(#[from] postcard::DeserializerError<postcard::UnexpectedEnd, !>),
    /// It has a value that the format cannot represent.
    #[error("the message cannot be encoded")]
    Encoding(#[from] postcard::SerializerError<!, !>),
}

/// Everything from which the cluster's DNS server answers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Configuration {
    /// Domain of the cluster.
    pub domain: Name,
    /// Whether all Services are known, so that other names do not exist.
    pub is_complete: bool,
    /// Names of the namespaces.
    pub namespaces: Vec<String>,
    /// All Services.
    pub services: Vec<ConfiguredService>,
    /// Servers for other names.
    pub upstreams: Upstreams,
    /// Custom names and rewrites.
    #[serde(skip)]
    pub custom: CustomSettings,
}

/// The name and the records of a Service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfiguredService {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// The records, without the endpoints.
    records: ServiceRecords,
    slices: Vec<Slice>,
}

/// Endpoints with the same ports. These are written once, so that a message is no larger than the objects behind it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Slice {
    ports: Arc<[NamedPort]>,
    hosts: Vec<(String, IpAddr)>,
}

/// Problems that the DNS process has noticed. The agent does not trust it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The last upstream server that has sent a query back.
    pub looping_server: Option<IpAddr>,
    /// Number of queries that came back, which makes each of them a new report.
    pub loops: u64,
}

impl Configuration {
    /// Writes the message.
    ///
    /// # Errors
    /// If postcard refuses a value.
    pub fn encode(&self) -> Result<Vec<u8>, FormatError> {
        if self.custom == CustomSettings::default() {
            return encode(self);
        }
        Ok(postcard::to_vec(&(CUSTOM_VERSION, self, &self.custom))?)
    }

    /// Reads a message.
    ///
    /// # Errors
    /// If it is malformed or has another version.
    pub fn decode(message: &[u8]) -> Result<Self, FormatError> {
        let Some((&CUSTOM_VERSION, content)) = message.split_first() else { return decode(message) };
        let (configuration, custom): (Self, _) = postcard::from_bytes(content)?;
        Ok(Self { custom, ..configuration })
    }
}

impl Report {
    /// Writes the message.
    ///
    /// # Errors
    /// If postcard refuses a value.
    pub fn encode(&self) -> Result<Vec<u8>, FormatError> {
        encode(self)
    }

    /// Reads a message.
    ///
    /// # Errors
    /// If it is malformed or has another version.
    pub fn decode(message: &[u8]) -> Result<Self, FormatError> {
        decode(message)
    }
}

impl ConfiguredService {
    /// A Service with these records.
    #[must_use]
    pub fn new(namespace: &str, name: &str, mut records: ServiceRecords) -> Self {
        let mut slices: Vec<Slice> = Vec::new();
        for EndpointRecords { host, address, ports } in std::mem::take(&mut records.endpoints) {
            match slices.last_mut() {
                Some(slice) if Arc::ptr_eq(&slice.ports, &ports) || slice.ports == ports => {
                    slice.hosts.push((host, address));
                }
                _ => slices.push(Slice { ports, hosts: vec![(host, address)] }),
            }
        }
        Self { namespace: namespace.to_owned(), name: name.to_owned(), records, slices }
    }

    /// Takes the records, including the endpoints.
    pub fn take_records(&mut self) -> ServiceRecords {
        let endpoints = self.slices.drain(..).flat_map(|Slice { ports, hosts }| {
            hosts.into_iter().map(move |(host, address)| EndpointRecords { host, address, ports: Arc::clone(&ports) })
        });
        ServiceRecords { endpoints: endpoints.collect(), ..std::mem::take(&mut self.records) }
    }
}

pub(crate) fn encode(value: &impl Serialize) -> Result<Vec<u8>, FormatError> {
    Ok(postcard::to_vec(&(VERSION, value))?)
}

pub(crate) fn decode<T: DeserializeOwned>(message: &[u8]) -> Result<T, FormatError> {
    match postcard::take_from_bytes(message)? {
        (VERSION, content) => Ok(postcard::from_bytes(content)?),
        (version, _) => Err(FormatError::Version(version)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_configuration_survives_its_encoding_and_other_versions_are_refused() {
        let ports = |number| Arc::from([NamedPort { name: "http".into(), protocol: "tcp".into(), number }]);
        let endpoint = |host, port| EndpointRecords::new(None, IpAddr::from([10, 1, 0, host]), ports(port));
        let endpoints = vec![endpoint(1, 80), endpoint(2, 80), endpoint(3, 81)];
        let records = ServiceRecords { endpoints, ..ServiceRecords::default() };
        let stub_domains = vec![(Name::parse(&"ü\\".repeat(20)).unwrap(), vec!["[fd00::1]:53".parse().unwrap()])];
        let configuration = Configuration {
            domain: Name::parse("cluster.local").unwrap(),
            is_complete: true,
            namespaces: vec!["shop".to_owned()],
            services: vec![ConfiguredService::new("shop", "web", records.clone())],
            upstreams: Upstreams { servers: vec!["192.0.2.1:53".parse().unwrap()], stub_domains },
            custom: CustomSettings::default(),
        };

        let mut message = configuration.encode().unwrap();
        let mut decoded = Configuration::decode(&message).unwrap();
        assert_eq!(decoded, configuration);
        assert_eq!(decoded.services[0].slices.len(), 2);
        assert_eq!(decoded.services[0].take_records(), records);

        assert!(matches!(Configuration::decode(&message[..message.len() - 1]), Err(FormatError::Malformed(_))));
        assert_eq!(message[0], VERSION);
        let files = [("a.override".to_owned(), "log".to_owned())].into();
        let customized =
            Configuration { custom: CustomSettings { files, ..CustomSettings::default() }, ..configuration };
        assert_eq!(Configuration::decode(&customized.encode().unwrap()).unwrap(), customized);

        message[0] = CUSTOM_VERSION + 1;
        assert!(matches!(Configuration::decode(&message), Err(FormatError::Version(3))));
    }
}
