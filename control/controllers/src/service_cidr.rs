//! ServiceCIDRs: sets their `Ready` condition, and delays deletion while a Service has an address in no other range
//! (KEP-1880).

use std::net::IpAddr;

use api::ip_address::{self, MANAGED_BY_LABEL, MANAGER};
use api::meta::{Key, Resource, Timestamp};
use api::record::Record;
use api::service_cidr::{AddressPool, FINALIZER, GROUP, PLURAL, READY, ServiceRange, ready_condition};
use api::view::{Event, View};
use serde_json::{Value, json};

use crate::decision::{Decision, DecodeError};
use crate::objects::{format_seconds, patch};

/// Content of the condition `Ready`.
struct ReadyCondition {
    status: &'static str,
    reason: &'static str,
    message: &'static str,
}

const CIDR_READY: ReadyCondition =
    ReadyCondition { status: "True", reason: "", message: "Kubernetes Service CIDR is ready" };
const CIDR_TERMINATING: ReadyCondition = ReadyCondition {
    status: "False",
    reason: "Terminating",
    message: "There are still IPAddresses referencing the ServiceCIDR, please remove them or create a new ServiceCIDR",
};

pub(crate) fn due(view: &View, event: &Event) -> Vec<Key> {
    let Some(key) = event.key() else { return Vec::new() };
    let is_range = key.is_resource(GROUP, PLURAL);
    let created_or_deleted = event.before.is_none() || event.after.is_none();
    let is_address = key.is_resource(GROUP, ip_address::PLURAL) && created_or_deleted;
    if !is_range && !is_address {
        return Vec::new();
    }
    // A ServiceCIDR that is being deleted may be in use because of this address, or be replaced by this range.
    let deleting = service_cidrs(view).filter(|record| record.header.deletion.is_some() && record.key != *key);
    let changed = (is_range && event.after.is_some()).then(|| key.clone());
    changed.into_iter().chain(deleting.map(|record| record.key.clone())).collect()
}

fn service_cidrs(view: &View) -> impl Iterator<Item = &std::sync::Arc<Record>> {
    view.list(&Resource::new(GROUP, PLURAL), None)
}

/// All ServiceCIDRs.
pub(crate) fn ranges(view: &View) -> Result<Vec<ServiceRange>, DecodeError> {
    service_cidrs(view).map(|record| Ok(ServiceRange::of(&record.decode()?))).collect()
}

pub(crate) fn decide(view: &View, key: &Key, now: Timestamp) -> Result<Decision, DecodeError> {
    let mut decision = Decision::nothing();
    let Some(record) = view.get(key) else { return Ok(decision) };
    let object: Value = record.decode()?;
    let finalizers = object.pointer("/metadata/finalizers").and_then(Value::as_array).cloned().unwrap_or_default();
    let has_finalizer = finalizers.iter().any(|finalizer| finalizer == FINALIZER);
    let range = ServiceRange::of(&object);
    let expected = match (range.is_deleting, has_finalizer) {
        (false, _) => &CIDR_READY,
        (true, false) => return Ok(decision),
        (true, true) if is_in_use(view, &range)? => &CIDR_TERMINATING,
        (true, true) => {
            let remaining: Vec<&Value> = finalizers.iter().filter(|finalizer| *finalizer != FINALIZER).collect();
            decision.change(patch(record, None, json!({"metadata": {"finalizers": remaining}})));
            return Ok(decision);
        }
    };
    if !has_finalizer {
        let all: Vec<Value> = finalizers.into_iter().chain([FINALIZER.into()]).collect();
        decision.change(patch(record, None, json!({"metadata": {"finalizers": all}})));
    }
    if !matches_condition(ready_condition(&object), expected) {
        let conditions = object.pointer("/status/conditions").and_then(Value::as_array).into_iter().flatten();
        let other_conditions = conditions.filter(|condition| condition["type"] != READY).cloned();
        let all: Vec<Value> = other_conditions.chain([condition(expected, now)]).collect();
        decision.change(patch(record, Some("status"), json!({"status": {"conditions": all}})));
    }
    Ok(decision)
}

fn matches_condition(condition: Option<&Value>, expected: &ReadyCondition) -> bool {
    let ReadyCondition { status, reason, message } = *expected;
    let field = |name: &str| condition.and_then(|condition| condition[name].as_str()).unwrap_or_default();
    (field("status"), field("reason"), field("message")) == (status, reason, message)
}

fn condition(content: &ReadyCondition, now: Timestamp) -> Value {
    let ReadyCondition { status, reason, message } = content;
    let time = format_seconds(now);
    json!({"type": READY, "status": status, "reason": reason, "message": message, "lastTransitionTime": time})
}

/// Whether a Service has an address in this range that no remaining range covers.
fn is_in_use(view: &View, range: &ServiceRange) -> Result<bool, DecodeError> {
    let others: Vec<ServiceRange> = ranges(view)?.into_iter().filter(|other| other.name != range.name).collect();
    let resource = Resource::new(GROUP, ip_address::PLURAL);
    let addresses = view.with_label(&resource, "", MANAGED_BY_LABEL, MANAGER);
    let mut addresses = addresses.filter_map(|record| record.key.name().parse::<IpAddr>().ok());
    Ok(addresses.any(|address| {
        let Some(pool) = range.pool(address) else { return false };
        !others.iter().any(|other| other.pool(address).is_some_and(|wider| outlives((other, wider), (range, pool))))
    }))
}

/// Whether the other range remains longer. Of two ranges that are being deleted, the wider one stays until the last,
/// and of equal ones the one with the smaller name, so that they don't rely on each other.
fn outlives((other, wider): (&ServiceRange, &AddressPool), (range, pool): (&ServiceRange, &AddressPool)) -> bool {
    !other.is_deleting || (wider.range.prefix_length, &other.name) < (pool.range.prefix_length, &range.name)
}

#[cfg(test)]
mod tests;
