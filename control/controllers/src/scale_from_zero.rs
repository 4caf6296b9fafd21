//! Deployments that are scaled to zero after a time without clients, and to one replica by the next client.

use std::sync::Arc;
use std::time::Duration;

use api::change::Change;
use api::meta::{Key, Resource, Timestamp};
use api::record::Record;
use api::scale_from_zero::{
    ANNOTATION, DEMAND_ANNOTATION, Demand, SERVICE_LABEL, SERVICE_LABEL_VALUE, demands, quiet_time,
};
use api::view::{Event, View};
use api::{json, service_selector, time};
use serde_json::{Value, json};

use crate::decision::{Decision, DecodeError, EventTemplate};
use crate::default_store::CONDITION;
use crate::ingress::is_reported;
use crate::objects::{managed_by, patch, pods_resource};

/// Wait for a node that had clients and is not heard, or for a pod that has not started.
const RECHECK: Duration = Duration::from_secs(10);

/// Reason of a pod's [`CONDITION`] if it has a cron trigger, and of the event that reports this.
const CRON_TRIGGER: &str = "CronTrigger";

fn deployments() -> Resource {
    Resource::new("apps", "deployments")
}

/// The keys are Deployments with the annotation, and Services with the label, which they lose when nobody starts their pods.
pub(crate) fn due(view: &View, event: &Event) -> Vec<Key> {
    let Some(key) = event.key() else { return Vec::new() };
    match (key.group(), key.plural()) {
        ("apps", "deployments") => due_for_deployment(view, event, key.namespace()),
        ("", "services") => due_for_service(view, event),
        ("", "nodes") => due_for_node(view, event),
        _ => Vec::new(),
    }
}

fn due_for_deployment(view: &View, event: &Event, namespace: &str) -> Vec<Key> {
    let own = event.after.iter().filter(|after| after.body.contains(ANNOTATION));
    let former = event.before.as_deref().and_then(started_labels);
    let former = former.filter(|labels| event.after.as_deref().and_then(started_labels).as_ref() != Some(labels));
    let left = former.iter().flat_map(|labels| services(view, namespace, labels));
    own.chain(left).map(|record| record.key.clone()).collect()
}

fn due_for_service(view: &View, event: &Event) -> Vec<Key> {
    let is_unchanged = |after: &Record| {
        let before = event.before.as_deref();
        before.is_some_and(|before| {
            before.header.fields == after.header.fields && is_labelled(before) == is_labelled(after)
        })
    };
    let Some(service) = event.after.as_ref().filter(|after| !is_unchanged(after)) else { return Vec::new() };
    let own = is_labelled(service).then_some(service);
    starters(view, service).chain(own).map(|record| record.key.clone()).collect()
}

fn due_for_node(view: &View, event: &Event) -> Vec<Key> {
    let reported = |node: &Option<Arc<Record>>| {
        let node = node.as_ref().filter(|node| node.body.contains(DEMAND_ANNOTATION));
        node.and_then(|node| node.decode().ok()).map(|node| demands(&node)).unwrap_or_default()
    };
    let (before, after) = (reported(&event.before), reported(&event.after));
    let changed = after.iter().filter(|(service, demand)| before.get(*service) != Some(*demand));
    let services = changed.filter_map(|((namespace, name), _)| view.find("", "services", namespace, name));
    services.flat_map(|service| starters(view, service)).map(|record| record.key.clone()).collect()
}

pub(crate) fn all(view: &View) -> Vec<Key> {
    let annotated = view.list(&deployments(), None).filter(|deployment| deployment.body.contains(ANNOTATION));
    let labelled = view.list(&Resource::new("", "services"), None).filter(|service| is_labelled(service));
    annotated.chain(labelled).map(|record| record.key.clone()).collect()
}

pub(crate) fn decide(view: &View, key: &Key, now: Timestamp) -> Result<Decision, DecodeError> {
    let mut decision = Decision::nothing();
    let Some(record) = view.get(key).filter(|record| record.header.deletion.is_none()) else { return Ok(decision) };
    if key.is_resource("", "services") {
        // Without the label, its clients are refused at once.
        if is_labelled(record) && starters(view, record).next().is_none() {
            decision.change(patch(record, None, json!({"metadata": {"labels": {SERVICE_LABEL: null}}})));
        }
        return Ok(decision);
    }

    let deployment: Value = record.decode()?;
    let quiet = match quiet_time(&deployment) {
        Ok(Some(quiet)) => quiet,
        Ok(None) => return Ok(decision),
        Err(message) => {
            let message = format!("annotation {ANNOTATION}: {message}");
            let (about, uid) = (record.key.clone(), record.header.uid.clone());
            decision.change(Change::Event { about, uid, warning: true, reason: "InvalidAnnotation", message });
            return Ok(decision);
        }
    };
    let services = services(view, key.namespace(), &deployment["spec"]["template"]["metadata"]["labels"]);
    for service in services.iter().filter(|service| !is_labelled(service)) {
        let labels = json!({SERVICE_LABEL: SERVICE_LABEL_VALUE});
        decision.change(patch(service, None, json!({"metadata": {"labels": labels}})));
    }
    let (demand, is_confirmed) = latest_demand(view, &services, quiet)?;
    let replicas = deployment["spec"]["replicas"].as_i64().unwrap_or(1);
    match demand {
        Some(Demand::Waiting) if replicas == 0 => {
            let message = "Scaled up from 0 to 1 because a client is waiting".to_owned();
            scale(record, 1, message, &mut decision);
        }
        // Without a Service, nobody could start it again.
        Some(Demand::Waiting) => {}
        _ if replicas == 0 || services.is_empty() => {}
        _ => {
            let end = last_use(&deployment, demand).saturating_add(quiet).unwrap_or(Timestamp::MAX);
            if now >= end && !is_confirmed {
                decision.requeue(now.saturating_add(RECHECK).unwrap_or(Timestamp::MAX));
            } else if now >= end {
                scale_down(view, record, quiet, now, &mut decision)?;
            } else {
                decision.requeue(end);
            }
        }
    }
    Ok(decision)
}

/// Scales an idle Deployment to zero, unless its pods have a cron trigger, which no client would start again.
fn scale_down(
    view: &View,
    record: &Record,
    quiet: Duration,
    now: Timestamp,
    decision: &mut Decision,
) -> Result<(), DecodeError> {
    let (replica_sets, pods) = (Resource::new("apps", "replicasets"), pods_resource());
    let (mut has_cron, mut is_starting) = (false, false);
    for pod in managed_by(view, record, &replica_sets).flat_map(|set| managed_by(view, set, &pods)) {
        let pod: Value = pod.decode()?;
        let mut conditions = json::items(&pod, "/status/conditions").iter();
        has_cron |= conditions.any(|condition| condition["type"] == CONDITION && condition["reason"] == CRON_TRIGGER);
        is_starting |= pod["status"]["phase"] == "Pending";
    }

    if has_cron {
        let message = "Not scaled to zero, because its Spin application has a cron trigger".to_owned();
        if !is_reported(view, record, CRON_TRIGGER, &message) {
            let (about, uid) = (record.key.clone(), record.header.uid.clone());
            decision.change(Change::Event { about, uid, warning: true, reason: CRON_TRIGGER, message });
        }
        decision.requeue(now.saturating_add(quiet).unwrap_or(Timestamp::MAX));
    } else if is_starting {
        // A node knows the triggers only after it has pulled the image.
        decision.requeue(now.saturating_add(RECHECK).unwrap_or(Timestamp::MAX));
    } else {
        scale(record, 0, format!("Scaled down to 0 after {} without traffic", api::duration::format(quiet)), decision);
    }
    Ok(())
}

fn scale(record: &Record, replicas: u32, message: String, decision: &mut Decision) {
    let event = EventTemplate {
        about: record.key.clone(),
        uid: record.header.uid.clone(),
        on_success: Some(("ScalingReplicaSet", message)),
        warning: false,
        on_failure: None,
    };
    decision.change_with_event(patch(record, None, json!({"spec": {"replicas": replicas}})), event);
}

fn is_labelled(service: &Record) -> bool {
    service.label(SERVICE_LABEL) == Some(SERVICE_LABEL_VALUE)
}

/// The labels of a Deployment's pods, if its clients start them.
fn started_labels(record: &Record) -> Option<Value> {
    if record.header.deletion.is_some() || !record.body.contains(ANNOTATION) {
        return None;
    }

    let deployment: Value = record.decode().ok()?;
    quiet_time(&deployment).ok()??;
    Some(deployment["spec"]["template"]["metadata"]["labels"].clone())
}

/// The Deployments that the clients of a Service start.
fn starters<'v>(view: &'v View, service: &'v Record) -> impl Iterator<Item = &'v Arc<Record>> {
    // Only Deployments whose JSON has a label of the selector are decoded. A Service without a selector has none.
    let selector = service.field_or_decode(service_selector::SELECTOR, service_selector::fields).unwrap_or_default();
    let label = selector.split(',').find_map(|pair| pair.split_once('='));
    let label = label.map(|(key, value)| format!("\"{key}\":\"{value}\""));

    let candidates = api::scale_from_zero::candidates(view, service.key.namespace());
    let candidates = candidates.filter(move |record| label.as_ref().is_some_and(|label| record.body.contains(label)));
    candidates.filter(move |record| started_labels(record).is_some_and(|labels| selects(service, &labels)))
}

/// Services that select pods with these labels.
fn services<'v>(view: &'v View, namespace: &str, labels: &Value) -> Vec<&'v Arc<Record>> {
    let labels = api::json::entries(labels, "").filter_map(|(key, value)| Some((key, value.as_str()?)));
    service_selector::selecting(view, namespace, labels).collect()
}

fn selects(service: &Record, labels: &Value) -> bool {
    service_selector::selects_labels(service, |key| labels[key].as_str())
}

/// The strongest demand for any of the Services that a node reports, and whether every node that had clients was heard
/// again after the quiet time: the connections of a node live on while its agent is away.
fn latest_demand(
    view: &View,
    services: &[&Arc<Record>],
    quiet: Duration,
) -> Result<(Option<Demand>, bool), DecodeError> {
    let (mut latest, mut is_confirmed) = (None, true);
    for record in view.list(&Resource::new("", "nodes"), None) {
        let node: Value = record.decode()?;
        let reported = demands(&node);
        let lease = view.find("coordination.k8s.io", "leases", "kube-node-lease", record.key.name());
        let lease = lease.map(|lease| lease.decode::<Value>()).transpose()?.unwrap_or_default();
        // After a gap, a node knows again after a while who its clients are.
        let returned = time::at(&lease, "/spec/acquireTime").map(Demand::Served);
        let heard = time::at(&lease, "/spec/renewTime");
        for service in services {
            let key = (service.key.namespace().to_owned(), service.key.name().to_owned());
            let demand = reported.get(&key).copied();
            if let (Some(Demand::Served(last)), Some(heard)) = (demand, heard) {
                is_confirmed &= last.saturating_add(quiet).is_ok_and(|end| heard >= end);
            }
            latest = stronger(stronger(latest, demand), returned);
        }
    }
    Ok((latest, is_confirmed))
}

fn stronger(one: Option<Demand>, other: Option<Demand>) -> Option<Demand> {
    match (one, other) {
        (Some(Demand::Waiting), _) | (_, Some(Demand::Waiting)) => Some(Demand::Waiting),
        (Some(Demand::Served(one)), Some(Demand::Served(other))) => Some(Demand::Served(one.max(other))),
        (one, other) => one.or(other),
    }
}

/// The last time at which the Deployment was used or became available.
fn last_use(deployment: &Value, demand: Option<Demand>) -> Timestamp {
    let mut conditions = json::items(deployment, "/status/conditions").iter();
    let available = conditions.find(|condition| condition["type"] == "Available");
    let available = available.and_then(|condition| time::at(condition, "/lastTransitionTime"));
    let created = time::at(deployment, "/metadata/creationTimestamp");
    let served = match demand {
        Some(Demand::Served(time)) => Some(time),
        Some(Demand::Waiting) | None => None,
    };
    [available, created, served].into_iter().flatten().max().unwrap_or(Timestamp::UNIX_EPOCH)
}

#[cfg(test)]
mod tests;
