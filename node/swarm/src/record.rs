//! Docker's objects as the cluster stores them. Each keeps its specification as JSON under [`RECORD`].

use api::json::{entries, items, text};
use docker::error::{Error, Result};
use docker::model::{Labels, NetworkSpec};
use docker::orchestrator::{ResolvedImage, SwarmKind};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std_ext::CollectBTree;

use crate::model::{DataSpec, PortConfig, ServiceSpec, UpdateConfig};
use crate::names::{self, AVAILABILITY, KIND, MANAGER, RECORD, SERVICE};
use crate::object::{self, CONFIG_MAPS, Object};

/// Key of a service's record in its ConfigMap. An annotation would be too small for some.
const SERVICE_RECORD: &str = "record.v1";

/// A service. Its ConfigMap reserves its name, and outlives the Jobs that an update replaces.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Service {
    pub(crate) id: String,
    /// Counts the updates, and thereby the runs of a job.
    pub(crate) version: u64,
    pub(crate) created: String,
    pub(crate) updated: String,
    pub(crate) current: Definition,
    pub(crate) previous: Option<Definition>,
    /// The published ports, all with their numbers.
    pub(crate) ports: Vec<PortConfig>,
    /// Hash of the current template of its pods.
    pub(crate) revision: String,
    /// Present if the last change has replaced its tasks.
    pub(crate) rollout: Option<Rollout>,
    /// Whether it has a Secret with credentials for its registry.
    pub(crate) has_login: bool,
    /// The version of the ConfigMap that was read.
    #[serde(skip)]
    pub(crate) resource_version: Option<String>,
}

/// A specification with the facts that were looked up for it, so that a rollback restores both.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Definition {
    pub(crate) spec: ServiceSpec,
    pub(crate) image: ResolvedImage,
    pub(crate) identity: Identity,
}

/// The user and groups of a container as numbers. The image decides on those that are absent.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Identity {
    pub(crate) user: Option<u32>,
    pub(crate) group: Option<u32>,
    pub(crate) supplemental_groups: Vec<u32>,
}

/// The cause of a replacement of tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Rollout {
    Update,
    Rollback,
}

impl Service {
    pub(crate) fn read(config_map: &Value) -> Result<Self> {
        let service: Self = decode(config_map, &config_map["data"][SERVICE_RECORD])?;
        Ok(Self { resource_version: Some(text(config_map, "/metadata/resourceVersion").to_owned()), ..service })
    }

    pub(crate) fn to_object(&self) -> Object {
        let labels = json!({KIND: SwarmKind::Service.to_string(), SERVICE: self.id});
        CONFIG_MAPS.object(json!({
            "metadata": {"name": self.record_name(), "labels": labels, "resourceVersion": self.resource_version},
            "data": {SERVICE_RECORD: json!(self).to_string()},
        }))
    }

    pub(crate) fn spec(&self) -> &ServiceSpec {
        &self.current.spec
    }

    /// Returns the name of its workload, its headless Service and its NetworkPolicy.
    pub(crate) fn object_name(&self) -> String {
        names::readable(&self.spec().name)
    }

    /// Returns the name of its ConfigMap. That of a config has no dot.
    pub(crate) fn record_name(&self) -> String {
        format!("{}.service", self.object_name())
    }

    /// Returns the name of the Secret with the credentials for its registry.
    pub(crate) fn login_name(&self) -> String {
        format!("{}.registry", self.object_name())
    }

    /// Returns the strategy of the current rollout, or of the next update.
    pub(crate) fn strategy(&self) -> UpdateConfig {
        let config = match (self.rollout, &self.previous) {
            (Some(Rollout::Rollback), Some(abandoned)) => &abandoned.spec.rollback_config,
            _ => &self.spec().update_config,
        };
        config.clone().unwrap_or(UpdateConfig { parallelism: 1, ..UpdateConfig::default() })
    }
}

/// An object whose specification is in an annotation.
#[derive(Clone, Debug, Default)]
pub(crate) struct Annotated<T> {
    pub(crate) id: String,
    pub(crate) spec: T,
    pub(crate) object: Value,
}

/// An overlay network, and its Namespace.
pub(crate) type Network = Annotated<NetworkSpec>;
/// A secret or config without its content, and its Secret or ConfigMap.
pub(crate) type DataFile = Annotated<DataSpec>;

impl<T: DeserializeOwned> Annotated<T> {
    pub(crate) fn read(object: Value) -> Result<Self> {
        Ok(Self {
            id: names::id_of(&object),
            spec: decode(&object, &object["metadata"]["annotations"][RECORD])?,
            object,
        })
    }

    pub(crate) fn object_name(&self) -> &str {
        object::name(&self.object)
    }
}

fn decode<T: DeserializeOwned>(object: &Value, record: &Value) -> Result<T> {
    let attempt = || format!("read Docker's specification in the object {}", object::name(object));
    let record =
        serde_json::from_str(record.as_str().unwrap_or_default()).map_err(|error| Error::system(attempt())(error))?;
    docker::model::decode_record(record).map_err(|error| Error::system(attempt())(error))
}

/// A node.
#[derive(Clone, Debug, Default)]
pub(crate) struct Node {
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) labels: Labels,
    pub(crate) object: Value,
}

impl Node {
    pub(crate) fn read(object: Value) -> Self {
        let labels = entries(&object, "/metadata/labels");
        let labels =
            labels.map(|(key, value)| (key.to_owned(), value.as_str().unwrap_or_default().to_owned())).collect_btree();
        Self { id: names::id_of(&object), name: object::name(&object).to_owned(), labels, object }
    }

    pub(crate) fn is_manager(&self) -> bool {
        self.labels.contains_key(MANAGER)
    }

    pub(crate) fn is_ready(&self) -> bool {
        object::condition(&self.object, "Ready")["status"] == "True"
    }

    /// Whether new pods without tolerations can run on it.
    pub(crate) fn accepts_pods(&self) -> bool {
        let is_tainted = items(&self.object, "/spec/taints").iter().any(|taint| taint["effect"] != "PreferNoSchedule");
        self.is_ready() && !is_tainted && self.object["spec"]["unschedulable"] != true
    }

    /// Returns a number that changes with its labels. The resource version would also change with its status, and
    /// make updates fail.
    pub(crate) fn version(&self) -> u64 {
        u64::from_str_radix(&names::hash(&json!(self.labels).to_string()), 16).unwrap_or_default()
    }

    pub(crate) fn role(&self) -> &'static str {
        if self.is_manager() { "manager" } else { "worker" }
    }

    pub(crate) fn availability(&self) -> &str {
        self.labels.get(AVAILABILITY).map_or("active", String::as_str)
    }

    pub(crate) fn address(&self) -> &str {
        let mut addresses = items(&self.object, "/status/addresses").iter();
        addresses.find(|address| address["type"] == "InternalIP").map_or("", |address| text(address, "/address"))
    }
}

/// The objects that a service may refer to.
#[derive(Clone, Debug, Default)]
pub(crate) struct Inventory {
    pub(crate) networks: Vec<Network>,
    pub(crate) secrets: Vec<DataFile>,
    pub(crate) configs: Vec<DataFile>,
    pub(crate) nodes: Vec<Node>,
}

impl Inventory {
    /// Finds a network by its id or name.
    pub(crate) fn network(&self, target: &str) -> Result<&Network> {
        let by_id = self.networks.iter().find(|network| network.id == target);
        let network = by_id.or_else(|| self.networks.iter().find(|network| network.spec.name == target));
        network
            .ok_or_else(|| Error::NotFound(format!("network {target} not found: a service needs an overlay network")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_is_read_as_it_was_stored() {
        let spec = json!({"Name": "web", "TaskTemplate": {"ContainerSpec": {"Image": "a", "Args": []}}, "Mode": {"Global": {}}});
        let current = Definition { spec: docker::model::decode(spec).unwrap(), ..Definition::default() };
        let service = Service {
            previous: Some(current.clone()),
            current,
            rollout: Some(Rollout::Rollback),
            ..Service::default()
        };

        let config_map = json!({"data": {SERVICE_RECORD: json!(service).to_string()}});
        assert_eq!(json!(Service::read(&config_map).unwrap()), json!(service));
    }
}
