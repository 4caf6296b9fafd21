//! The policies of the cluster, and what they can select, as the API server streams them.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use api::intern::intern;
use api::policy_objects::{self, NamedPort, PeerPod, PolicyUpdate};
use k8s_openapi::api::core::v1::Namespace;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use serde_json::json;
use std_ext::CollectBTree;

use super::node_servers;
use super::policy::Policy;
use super::rules::{ClusterPolicies, Labels, PodRole, SelectablePod};

/// Namespace and name.
type ObjectName = (Arc<str>, Arc<str>);

/// A pod of the API.
#[derive(Clone, Debug)]
pub(crate) struct KnownPod {
    /// Uid, of pods of this node.
    pub uid: Option<Arc<str>>,
    pub labels: Labels,
    pub addresses: Box<[IpAddr]>,
    pub ports: Box<[NamedPort]>,
}

/// Objects of the API.
#[derive(Clone, Debug, Default)]
pub(crate) struct PolicyObjects {
    policies: BTreeMap<ObjectName, Policy>,
    namespaces: BTreeMap<Arc<str>, Labels>,
    pods: BTreeMap<ObjectName, KnownPod>,
}

/// Sorted labels, which share equal texts.
pub(crate) fn labels<'a>(labels: impl IntoIterator<Item = (&'a str, &'a str)>) -> Labels {
    let mut labels: Vec<_> = labels.into_iter().map(|(key, value)| (intern(key), intern(value))).collect();
    labels.sort_unstable();
    labels.into()
}

fn shared(all: &policy_objects::Labels) -> Labels {
    labels(all.iter().map(|(key, value)| (&**key, &**value)))
}

impl PolicyObjects {
    /// Returns the objects before the first update.
    pub(crate) fn new() -> Self {
        Self { namespaces: node_servers::namespaces().collect_btree(), ..Self::default() }
    }

    /// These namespaces and policies, without pods.
    pub(crate) fn of(namespaces: &[Namespace], policies: &[NetworkPolicy]) -> Self {
        let text = |field: &Option<String>| Arc::<str>::from(field.as_deref().unwrap_or_default());
        let mut objects = Self::new();
        for namespace in namespaces {
            let all = namespace.metadata.labels.iter().flatten().map(|(key, value)| (key.as_str(), value.as_str()));
            objects.namespaces.insert(text(&namespace.metadata.name), labels(all));
        }
        for policy in policies {
            let (namespace, name) = (text(&policy.metadata.namespace), text(&policy.metadata.name));
            objects.apply(PolicyUpdate::Policy { namespace, name, spec: json!(policy.spec) }, "");
        }
        objects
    }

    /// Applies a change. `node` is the name of this node.
    pub(crate) fn apply(&mut self, update: PolicyUpdate, node: &str) {
        match update {
            PolicyUpdate::Begin | PolicyUpdate::Complete => {}
            PolicyUpdate::Policy { namespace, name, spec } => match Policy::parse(&namespace, &spec) {
                Ok(policy) => drop(self.policies.insert((namespace, name), policy)),
                Err(error) => tracing::warn!(%namespace, %name, %error, "cannot enforce a network policy"),
            },
            PolicyUpdate::Namespace { name, labels } => drop(self.namespaces.insert(name, shared(&labels))),
            PolicyUpdate::Pod { namespace, name, pod } => {
                let PeerPod { uid, node: node_of_pod, labels, addresses, ports } = pod;
                let pod = KnownPod {
                    uid: (*node_of_pod == *node).then_some(uid),
                    labels: shared(&labels),
                    addresses: addresses.into(),
                    ports: ports.into(),
                };
                self.pods.insert((intern(&namespace), name), pod);
            }
            PolicyUpdate::PolicyGone(namespace, name) => drop(self.policies.remove(&(namespace, name))),
            PolicyUpdate::NamespaceGone(name) => {
                self.namespaces.remove(&name);
                self.namespaces.extend(node_servers::namespaces().filter(|(of_server, _)| *of_server == name));
            }
            PolicyUpdate::PodGone(namespace, name) => drop(self.pods.remove(&(namespace, name))),
        }
    }

    /// Whether the cluster has policies.
    pub(crate) fn has_policies(&self) -> bool {
        !self.policies.is_empty()
    }

    /// The policies.
    pub(crate) fn policies(&self) -> ClusterPolicies<'_> {
        ClusterPolicies { policies: &self.policies, namespaces: &self.namespaces }
    }

    /// The pod of this name.
    pub(crate) fn pod(&self, namespace: &str, name: &str) -> Option<&KnownPod> {
        self.pods.get(&(Arc::from(namespace), Arc::from(name)))
    }

    /// All pods.
    pub(crate) fn pods(&self) -> impl Iterator<Item = SelectablePod<'_>> {
        self.pods.iter().map(|((namespace, _), pod)| SelectablePod {
            namespace,
            labels: &pod.labels,
            addresses: &pod.addresses,
            ports: &pod.ports,
            role: if pod.uid.is_some() { PodRole::Local } else { PodRole::Peer },
        })
    }
}
