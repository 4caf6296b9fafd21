//! Fills ClusterRoles that collect the rules of others.

use api::json::items;
use api::meta::{Key, Resource, Timestamp};
use api::rbac::{GROUP, aggregate};
use api::selector::LabelSelector;
use api::view::{Event, View};
use serde_json::{Value, json};

use crate::decision::{Decision, DecodeError};
use crate::objects::patch;

const PLURAL: &str = "clusterroles";

/// Any role can be a part of any aggregated one.
pub(crate) fn due(view: &View, event: &Event) -> Vec<Key> {
    if event.key().is_some_and(|key| key.is_resource(GROUP, PLURAL)) { all(view) } else { Vec::new() }
}

/// All aggregated roles.
pub(crate) fn all(view: &View) -> Vec<Key> {
    let is_aggregated = |role: &Value| !role["aggregationRule"].is_null();
    let roles = view.list(&Resource::new(GROUP, PLURAL), None);
    roles
        .filter(|record| record.body.contains("aggregationRule"))
        .filter(|record| record.decode().is_ok_and(|role| is_aggregated(&role)))
        .map(|record| record.key.clone())
        .collect()
}

pub(crate) fn decide(view: &View, key: &Key, _now: Timestamp) -> Result<Decision, DecodeError> {
    let mut decision = Decision::nothing();
    let Some(record) = view.get(key) else { return Ok(decision) };
    let role: Value = record.decode()?;
    if role["aggregationRule"].is_null() {
        return Ok(decision);
    }

    let selectors = items(&role, "/aggregationRule/clusterRoleSelectors").iter();
    let selectors: Vec<_> = selectors.filter_map(|selector| LabelSelector::from_value(selector).ok()).collect();
    let others = view.list(&Resource::new(GROUP, PLURAL), None);
    let others = others
        .filter(|other| selectors.iter().any(|selector| selector.matches_record(other)))
        .map(|other| other.decode());
    let rules = Value::from(aggregate(&role, &others.collect::<Result<Vec<Value>, _>>()?));
    let is_empty = |rules: &Value| rules.as_array().is_none_or(Vec::is_empty);
    if role["rules"] != rules && !(is_empty(&role["rules"]) && is_empty(&rules)) {
        decision.change(patch(record, None, json!({"rules": rules})));
    }
    Ok(decision)
}

#[cfg(test)]
mod tests;
