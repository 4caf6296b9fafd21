//! ResourceQuota: how much the objects of a namespace consume, and how much they may.
//!
//! `status.used` is a running total. Whoever creates an object adds its usage in the same transaction, so that no two
//! requests share the last free amount. A controller measures the total again when objects consume less.

mod scope;
mod usage;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use std_ext::CollectBTree;

use crate::json;
use crate::meta::{Resource, Timestamp};
use crate::quantity::Quantity;
use crate::record::Record;
use crate::selector::Requirement;
use crate::view::View;

pub use scope::is_terminating;
pub use usage::is_counted;
use usage::{counted_resource, missing_amounts, usage};

/// Amounts by the name that quotas give to the resource, such as `requests.cpu` or `count/secrets`.
pub type ResourceList = BTreeMap<String, Quantity>;

/// A write that a quota may have to allow.
#[derive(Clone, Copy, Debug)]
pub struct Consumer<'a> {
    /// Resource of the object.
    pub resource: &'a Resource,
    /// The object.
    pub object: &'a Value,
    /// Its old state.
    pub old: Option<&'a Value>,
}

/// A ResourceQuota.
#[derive(Clone, Debug)]
pub struct Quota {
    name: String,
    /// The limits.
    pub hard: ResourceList,
    /// The running total, as far as it is known.
    pub used: ResourceList,
    scopes: Vec<Requirement>,
}

impl Quota {
    /// Reads a ResourceQuota.
    #[must_use]
    pub fn of(object: &Value) -> Self {
        Self {
            name: json::text(object, "/metadata/name").to_owned(),
            hard: amounts_at(object, "/spec/hard"),
            used: amounts_at(object, "/status/used"),
            scopes: scope::of_quota(&object["spec"]),
        }
    }

    /// Names of the limits for which anything counts. The others have no total.
    fn counted_names(&self) -> impl Iterator<Item = &String> {
        self.hard.keys().filter(|name| counted_resource(name).is_some())
    }

    /// Whether the running total covers every limit.
    #[must_use]
    pub fn has_total(&self) -> bool {
        self.counted_names().all(|name| self.used.contains_key(name))
    }

    /// Whether objects of this resource count for any limit.
    #[must_use]
    pub fn counts(&self, resource: &Resource) -> bool {
        self.hard.keys().any(|name| counted_resource(name).as_ref() == Some(resource))
    }

    /// Measures what an object consumes of the limited resources: nothing if it is outside the scopes.
    #[must_use]
    pub fn share(&self, resource: &Resource, object: &Value, now: Timestamp) -> ResourceList {
        if !scope::includes(&self.scopes, resource, object) {
            return ResourceList::new();
        }
        let mut used = usage(resource, object, now);
        used.retain(|name, _| self.hard.contains_key(name));
        used
    }

    /// Calculates what a write consumes in addition, among the limited resources: nothing if the quota does not apply.
    ///
    /// # Errors
    /// If a pod does not say how much it needs.
    pub fn request(&self, consumer: Consumer<'_>, now: Timestamp) -> Result<ResourceList, String> {
        let Consumer { resource, object, old } = consumer;
        if !self.counts(resource) || !scope::includes(&self.scopes, resource, object) {
            return Ok(ResourceList::new());
        }
        if resource.group.is_empty() && &*resource.plural == "pods" {
            let missing = missing_amounts(&self.hard, &object["spec"]);
            if !missing.is_empty() {
                return Err(format!("failed quota: {}: must specify {missing}", self.name));
            }
        }
        let mut requested = self.share(resource, object, now);
        for (name, amount) in old.into_iter().flat_map(|old| self.share(resource, old, now)) {
            requested.entry(name).and_modify(|requested| *requested = *requested - amount);
        }
        requested.retain(|_, amount| *amount > Quantity::ZERO);
        Ok(requested)
    }

    /// Adds a request to the total.
    ///
    /// # Errors
    /// If a limit would be exceeded.
    pub fn add(&self, used: &ResourceList, requested: &ResourceList) -> Result<ResourceList, String> {
        let mut total = used.clone();
        for (name, amount) in requested {
            let sum = total.entry(name.clone()).or_insert(Quantity::ZERO);
            *sum = *sum + *amount;
        }
        let is_exceeded = |name: &&str| total.get(*name) > self.hard.get(*name);
        let exceeded: Vec<&str> = requested.keys().map(String::as_str).filter(is_exceeded).collect();
        if exceeded.is_empty() {
            return Ok(total);
        }
        let [requested, used, limited] = [requested, used, &self.hard].map(|list| describe(list, &exceeded));
        Err(format!("exceeded quota: {}, requested: {requested}, used: {used}, limited: {limited}", self.name))
    }

    /// Measures what the objects of the namespace consume.
    ///
    /// # Errors
    /// Those of `decode`.
    pub fn measure<E>(
        &self,
        view: &View,
        namespace: &str,
        now: Timestamp,
        decode: impl Fn(&Record) -> Result<Value, E>,
    ) -> Result<ResourceList, E> {
        let mut used: ResourceList = self.counted_names().map(|name| (name.clone(), Quantity::ZERO)).collect_btree();
        let resources: BTreeSet<Resource> = self.hard.keys().filter_map(|name| counted_resource(name)).collect_btree();
        for resource in &resources {
            for record in view.list(resource, Some(namespace)) {
                // Most kinds are only counted.
                let object = if usage::depends_on_object(resource) { decode(record)? } else { Value::Null };
                for (name, amount) in self.share(resource, &object, now) {
                    used.entry(name).and_modify(|sum| *sum = *sum + amount);
                }
            }
        }
        Ok(used)
    }
}

/// Reads amounts. Validation has refused invalid ones.
pub(crate) fn amounts_at(object: &Value, pointer: &str) -> ResourceList {
    let entries = json::entries(object, pointer);
    entries.filter_map(|(name, amount)| Some((name.to_owned(), Quantity::from_value(amount).ok()?))).collect_btree()
}

/// Formats some amounts of a list.
fn describe(list: &ResourceList, names: &[&str]) -> String {
    let amount = |name: &str| list.get(name).copied().unwrap_or(Quantity::ZERO);
    names.iter().map(|name| format!("{name}={}", amount(name))).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests;
