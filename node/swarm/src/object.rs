//! Objects of the Kubernetes API as JSON, and the resources that they belong to.

use api::docker_swarm::NAMESPACE;
use api::json::text;
use serde_json::Value;

/// A resource of the API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Resource {
    api_version: &'static str,
    pub(crate) kind: &'static str,
    plural: &'static str,
}

pub(crate) const CLAIMS: Resource = Resource::new("v1", "PersistentVolumeClaim", "persistentvolumeclaims");
pub(crate) const CONFIG_MAPS: Resource = Resource::new("v1", "ConfigMap", "configmaps");
pub(crate) const DAEMON_SETS: Resource = Resource::new("apps/v1", "DaemonSet", "daemonsets");
pub(crate) const DEPLOYMENTS: Resource = Resource::new("apps/v1", "Deployment", "deployments");
pub(crate) const JOBS: Resource = Resource::new("batch/v1", "Job", "jobs");
pub(crate) const NAMESPACES: Resource = Resource::new("v1", "Namespace", "namespaces");
pub(crate) const NODES: Resource = Resource::new("v1", "Node", "nodes");
pub(crate) const PODS: Resource = Resource::new("v1", "Pod", "pods");
pub(crate) const POLICIES: Resource = Resource::new("networking.k8s.io/v1", "NetworkPolicy", "networkpolicies");
pub(crate) const SECRETS: Resource = Resource::new("v1", "Secret", "secrets");
pub(crate) const SERVICES: Resource = Resource::new("v1", "Service", "services");
pub(crate) const VOLUMES: Resource = Resource::new("v1", "PersistentVolume", "persistentvolumes");

impl Resource {
    const fn new(api_version: &'static str, kind: &'static str, plural: &'static str) -> Self {
        Self { api_version, kind, plural }
    }

    /// Returns the path of its objects in a namespace, which a resource of the whole cluster ignores.
    pub(crate) fn path(self, namespace: &str) -> String {
        let Self { api_version, plural, .. } = self;
        let root = if api_version.contains('/') { "apis" } else { "api" };
        match self {
            NAMESPACES | NODES | VOLUMES => format!("/{root}/{api_version}/{plural}"),
            _ => format!("/{root}/{api_version}/namespaces/{namespace}/{plural}"),
        }
    }

    /// Returns an object of this resource. Fields that are `null` are left out.
    pub(crate) fn object(self, mut body: Value) -> Object {
        remove_nulls(&mut body);
        body["apiVersion"] = self.api_version.into();
        body["kind"] = self.kind.into();
        Object { resource: self, body }
    }
}

/// An object that is to be written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Object {
    pub(crate) resource: Resource,
    pub(crate) body: Value,
}

impl Object {
    pub(crate) fn name(&self) -> &str {
        name(&self.body)
    }

    /// Returns the path of its collection.
    pub(crate) fn collection(&self) -> String {
        self.resource.path(self.body["metadata"]["namespace"].as_str().unwrap_or(NAMESPACE))
    }
}

pub(crate) fn name(object: &Value) -> &str {
    text(object, "/metadata/name")
}

/// Returns a label, which is empty if it is absent.
pub(crate) fn label<'a>(object: &'a Value, key: &str) -> &'a str {
    object["metadata"]["labels"][key].as_str().unwrap_or_default()
}

/// Returns the resource version, which is a number in this cluster.
pub(crate) fn version(object: &Value) -> u64 {
    text(object, "/metadata/resourceVersion").parse().unwrap_or_default()
}

pub(crate) fn is_deleted(object: &Value) -> bool {
    !object["metadata"]["deletionTimestamp"].is_null()
}

/// Returns the condition of a type; `null` if there is none.
pub(crate) fn condition<'a>(object: &'a Value, kind: &str) -> &'a Value {
    let mut conditions = api::json::items(object, "/status/conditions").iter();
    conditions.find(|condition| condition["type"] == kind).unwrap_or(&Value::Null)
}

fn remove_nulls(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|_, field| !field.is_null());
            fields.values_mut().for_each(remove_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_nulls),
        _ => {}
    }
}
