//! Translates a service into objects of the Kubernetes API. Everything here is pure.
//!
//! A setting that has no counterpart is refused by name. One that restricts nothing and has a close counterpart causes a
//! warning instead.

pub(crate) mod aliases;
mod container;
mod health;
mod networking;
pub(crate) mod placement;
mod pod;
pub(crate) mod ports;
mod support;
pub(crate) mod volumes;
mod workload;

#[cfg(test)]
pub(crate) mod tests;

use docker::error::Result;
use docker::model::Labels;
use serde_json::{Value, json};

use crate::SwarmConfig;
use crate::model::ServiceSpec;
use crate::names::{self, HOST_NETWORK, REVISION, SERVICE, STACK};
use crate::object::Object;
use crate::record::{Inventory, Network, Service};

/// Nanoseconds in a second.
const SECOND: u64 = 1_000_000_000;

/// The objects that run a service.
#[derive(Debug)]
pub(crate) struct Translation {
    /// The objects that belong to it, in the order in which they must be written.
    pub(crate) objects: Vec<Object>,
    /// The objects that it needs and that outlive it: the default NetworkPolicies, and the PVCs of its named volumes.
    pub(crate) shared: Vec<Object>,
    /// Hash of the template of its pods.
    pub(crate) revision: String,
    pub(crate) warnings: Vec<String>,
}

/// A service with everything that its translation depends on.
#[derive(Debug)]
struct Context<'a> {
    service: &'a Service,
    spec: &'a ServiceSpec,
    /// Its overlay networks.
    networks: Vec<&'a Network>,
    has_host_network: bool,
    inventory: &'a Inventory,
    config: &'a SwarmConfig,
}

/// Translates a service.
pub(crate) fn service(service: &Service, inventory: &Inventory, config: &SwarmConfig) -> Result<Translation> {
    let spec = service.spec();
    let (host, overlays): (Vec<_>, Vec<_>) =
        spec.attachments().iter().partition(|network| network.target == HOST_NETWORK);
    let networks = overlays.iter().map(|attachment| inventory.network(&attachment.target)).collect::<Result<_>>()?;
    let context = Context { service, spec, networks, has_host_network: !host.is_empty(), inventory, config };
    support::check(&context)?;

    let volumes = volumes::translate(&context)?;
    let mut template = pod::template(&context, &volumes)?;
    let revision = names::hash(&template.to_string());
    template["metadata"]["labels"][REVISION] = revision.as_str().into();

    // The policy comes first, so that no pod runs without it.
    let mut objects = networking::objects(&context);
    objects.extend(workload::objects(&context, &template)?);
    let shared = networking::default_policies().into_iter().chain(volumes.claims).collect();
    Ok(Translation { objects, shared, revision, warnings: support::warnings(&context) })
}

impl Context<'_> {
    /// Returns the labels of the service's objects and pods.
    fn labels(&self) -> Labels {
        let stack = self.spec.labels.get(STACK).filter(|stack| api::name::label_value(stack).is_empty());
        let mut labels = Labels::from([
            (SERVICE.to_owned(), self.service.id.clone()),
            ("app.kubernetes.io/name".to_owned(), self.service.object_name()),
        ]);
        labels.extend(stack.map(|stack| (STACK.to_owned(), stack.clone())));
        labels
    }

    fn metadata(&self, name: &str) -> Value {
        json!({"name": name, "labels": self.labels()})
    }

    /// Whether the service may connect only to the members of its networks.
    fn is_internal(&self) -> bool {
        !self.networks.is_empty() && self.networks.iter().all(|network| network.spec.internal)
    }

    /// Whether the service sets a sysctl that a node allows only if it is configured to.
    fn has_unsafe_sysctl(&self) -> bool {
        self.spec.container().sysctls.keys().any(|name| !self.config.safe_sysctls.contains(&name.as_str()))
    }

    /// Returns the labels that select the service's pods.
    fn selector(&self) -> Value {
        json!({SERVICE: self.service.id})
    }
}

/// Converts a duration, rounding up.
fn seconds(nanoseconds: u64) -> u64 {
    nanoseconds.div_ceil(SECOND)
}

/// Returns a value unless it is the zero value, so that its field is left out.
fn non_zero<T: Default + PartialEq>(value: T) -> Option<T> {
    Some(value).filter(|value| *value != T::default())
}

/// Protects a text from the expansion of `$(NAME)`, which Docker does not have.
fn literal(text: &str) -> String {
    text.replace('$', "$$")
}
