//! The bodies of requests, with the names of Docker's API. Records of containers and networks store them, and
//! `inspect` returns them as they came.
#![allow(missing_docs, reason = "the fields are those of Docker's API reference")]

mod config;
mod host_config;
mod lenient;
mod network;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use config::{Config, ExecConfig, Healthcheck};
pub use host_config::{HostConfig, LogConfig, MountSpec, PortBinding, RestartPolicy, UlimitSpec};
pub use lenient::{decode, decode_record, parse};
pub use network::{EndpointSettings, IpamPool, NetworkConnection, NetworkSpec, NetworkingConfig};

/// Labels of an object.
pub type Labels = BTreeMap<String, String>;

/// The value in a map that stands for a set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Empty {}

/// A request to create a volume.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct VolumeSpec {
    pub name: String,
    pub driver: String,
    pub driver_opts: BTreeMap<String, String>,
    pub labels: Labels,
}

/// Credentials for a registry.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct AuthConfig {
    pub(crate) username: String,
    pub(crate) password: String,
    pub(crate) auth: String,
    pub(crate) serveraddress: String,
    pub(crate) identitytoken: String,
    pub(crate) registrytoken: String,
}

/// Whether a field is left out of a response, as Docker does with the zero values of some.
fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
