//! Webhooks, policies and plugins, read from the objects that configure them. What was read is kept until one of these objects
//! changes.

use std::sync::Arc;

use api::meta::{Key, Resource, Revision};
use api::plugins;
use api::record::Record;
use api::view::View;
use api_kinds::policies::{MutatingPolicy, ValidatingPolicy};
use parking_lot::Mutex;
use serde_json::Value;

use super::GROUP;
use super::plugins::ReviewingPlugin;
use super::policies::{Binding, Bound, Policy};
use super::webhooks::Webhook;

/// The objects that something was read from.
type Revisions = Vec<(Key, Revision)>;

/// Webhooks, policies or bindings, read from all objects of a resource.
#[derive(Debug)]
pub(super) struct Configurations<T> {
    resource: Resource,
    latest: Mutex<(Revisions, Arc<Vec<T>>)>,
}

impl<T> Configurations<T> {
    fn of(plural: &'static str) -> Self {
        Self { resource: Resource::new(GROUP, plural), latest: Mutex::default() }
    }

    fn records(&self, view: &View) -> impl Iterator<Item = Arc<Record>> {
        view.list(&self.resource, None).cloned()
    }

    /// Whether there are no objects.
    fn is_empty(&self, view: &View) -> bool {
        self.records(view).next().is_none()
    }

    /// Reads the objects of the view, in the order of their names.
    pub(super) fn read(&self, view: &View, read: impl Fn(&Value) -> Vec<T>) -> Arc<Vec<T>> {
        let records: Vec<Arc<Record>> = self.records(view).collect();
        let revisions: Revisions = records.iter().map(|record| (record.key.clone(), record.revision)).collect();
        let mut latest = self.latest.lock();
        if latest.0 != revisions {
            let objects = records.iter().filter_map(|record| record.to_value().ok());
            *latest = (revisions, Arc::new(objects.flat_map(|object| read(&object)).collect()));
        }
        Arc::clone(&latest.1)
    }
}

/// The webhooks and policies of the cluster.
#[derive(Debug)]
pub(crate) struct DynamicAdmission {
    mutating_policies: Configurations<Policy<MutatingPolicy>>,
    mutating_bindings: Configurations<Binding>,
    mutating_webhooks: Configurations<Webhook>,
    validating_policies: Configurations<Policy<ValidatingPolicy>>,
    validating_bindings: Configurations<Binding>,
    validating_webhooks: Configurations<Webhook>,
    plugins: Configurations<ReviewingPlugin>,
}

impl Default for DynamicAdmission {
    fn default() -> Self {
        Self {
            mutating_policies: Configurations::of("mutatingadmissionpolicies"),
            mutating_bindings: Configurations::of("mutatingadmissionpolicybindings"),
            mutating_webhooks: Configurations::of("mutatingwebhookconfigurations"),
            validating_policies: Configurations::of("validatingadmissionpolicies"),
            validating_bindings: Configurations::of("validatingadmissionpolicybindings"),
            validating_webhooks: Configurations::of("validatingwebhookconfigurations"),
            plugins: Configurations {
                resource: Resource::new(plugins::GROUP, plugins::PLURAL),
                latest: Mutex::default(),
            },
        }
    }
}

impl DynamicAdmission {
    /// Whether any webhook, policy or plugin may change objects.
    pub(crate) fn mutates(&self, view: &View) -> bool {
        !self.mutating_webhooks.is_empty(view) || !self.mutating_bindings.is_empty(view) || !self.plugins.is_empty(view)
    }

    /// Whether any webhook or policy may refuse objects.
    pub(crate) fn validates(&self, view: &View) -> bool {
        !self.validating_webhooks.is_empty(view) || !self.validating_bindings.is_empty(view)
    }

    /// Policies that change objects.
    pub(super) fn mutating_policies(&self, view: &View) -> Bound<MutatingPolicy> {
        Bound {
            policies: self.mutating_policies.read(view, |policy| vec![Policy::of(policy, MutatingPolicy::compile)]),
            bindings: self.mutating_bindings.read(view, |binding| vec![Binding::of(binding)]),
        }
    }

    /// Policies that accept or refuse objects.
    pub(super) fn validating_policies(&self, view: &View) -> Bound<ValidatingPolicy> {
        Bound {
            policies: self.validating_policies.read(view, |policy| vec![Policy::of(policy, ValidatingPolicy::compile)]),
            bindings: self.validating_bindings.read(view, |binding| vec![Binding::of(binding)]),
        }
    }

    /// Webhooks that change objects.
    pub(super) fn mutating_webhooks(&self, view: &View) -> Arc<Vec<Webhook>> {
        self.mutating_webhooks.read(view, Webhook::all_of)
    }

    /// Plugins that review writes.
    pub(super) fn plugins(&self, view: &View) -> Arc<Vec<ReviewingPlugin>> {
        self.plugins.read(view, ReviewingPlugin::all_of)
    }

    /// Webhooks that accept or refuse objects.
    pub(super) fn validating_webhooks(&self, view: &View) -> Arc<Vec<Webhook>> {
        self.validating_webhooks.read(view, Webhook::all_of)
    }
}
