//! The changes that placements require.

use std::sync::Arc;

use api::change::{Change, Propagation};
use api::eviction::{self, Disruption};
use api::json::{integer, items, text};
use api::meta::{Key, Timestamp};
use api::record::Record;
use api::view::{Event, View};
use scheduler::Placement;
use serde_json::{Value, json};

/// Condition of a pod that has a node, or has none yet.
const SCHEDULED: &str = "PodScheduled";

/// Changes of one batch. Changes of one type are adjacent, so that they run concurrently.
#[derive(Debug, Default)]
struct Changes {
    bindings: Vec<Change>,
    volumes: Vec<Change>,
    statuses: Vec<Change>,
    deletions: Vec<Change>,
    events: Vec<Change>,
}

/// Converts placements to changes, the bindings first, and to events that can be written later.
pub(crate) fn to_changes(view: &View, placements: Vec<Placement>, now: Timestamp) -> (Vec<Change>, Vec<Change>) {
    let mut changes = Changes::default();
    for placement in placements {
        match placement {
            Placement::Bind { pod, node } => {
                let Some(record) = view.get(&pod) else { continue };
                changes.bindings.push(Change::Bind { pod, uid: record.header.uid.clone(), node });
            }
            Placement::WaitForVolumes { changes: volumes, .. } => changes.volumes.extend(volumes),
            Placement::Unschedulable { pod, message, nominated, victims, displaced } => {
                let Some(record) = view.get(&pod) else { continue };
                changes.refuse(record, &message, nominated.as_deref(), now);
                for victim in victims.iter().filter_map(|victim| view.get(victim)) {
                    changes.preempt(victim, record, nominated.as_deref().unwrap_or_default(), now);
                }
                let displaced = displaced.iter().filter_map(|pod| view.get(pod));
                changes.statuses.extend(displaced.map(|pod| patch_status(pod, &json!({"nominatedNodeName": null}))));
            }
        }
    }
    let Changes { bindings, volumes, statuses, deletions, events } = changes;
    ([bindings, volumes, statuses, deletions].concat(), events)
}

impl Changes {
    /// Shows in the status of a pod, and in an event, why it has no node, unless that is there already.
    fn refuse(&mut self, record: &Arc<Record>, message: &str, nominated: Option<&str>, now: Timestamp) {
        let Ok(object) = record.decode::<Value>() else { return };
        let conditions = items(&object, "/status/conditions");
        let generation = integer(&object, "/metadata/generation");
        let known =
            conditions.iter().find(|condition| condition["type"] == SCHEDULED && condition["message"] == message);
        let is_known = known.is_some_and(|known| integer(known, "/observedGeneration") == generation);
        let is_nominated = text(&object, "/status/nominatedNodeName") == nominated.unwrap_or_default();
        if is_known && is_nominated {
            return;
        }
        let since =
            conditions.iter().find(|condition| condition["type"] == SCHEDULED && condition["status"] == "False");
        let since = since.map_or_else(|| api::time::format(now).into(), |known| known["lastTransitionTime"].clone());
        let mut conditions: Vec<Value> =
            conditions.iter().filter(|condition| condition["type"] != SCHEDULED).cloned().collect();
        let mut condition = json!({
            "type": SCHEDULED, "status": "False", "reason": "Unschedulable", "message": message,
            "lastProbeTime": null, "lastTransitionTime": since,
        });
        if generation > 0 {
            condition["observedGeneration"] = generation.into();
        }
        conditions.push(condition);
        let mut status = json!({"conditions": conditions});
        if !is_nominated {
            status["nominatedNodeName"] = json!(nominated);
        }
        self.statuses.push(patch_status(record, &status));
        if !is_known {
            self.events.push(event(record, true, "FailedScheduling", message.to_owned()));
        }
    }

    /// Deletes a pod to make room for a more important one.
    fn preempt(&mut self, victim: &Arc<Record>, preemptor: &Record, node: &str, now: Timestamp) {
        if victim.header.deletion.is_some() {
            return;
        }
        if let Ok(mut pod) = victim.decode::<Value>() {
            eviction::set_disruption_target(&mut pod, Disruption::Preemption, now);
            self.statuses.push(patch_status(victim, &json!({"conditions": pod["status"]["conditions"]})));
        }
        self.deletions.push(Change::Delete {
            key: victim.key.clone(),
            uid: victim.header.uid.clone(),
            if_revision: None,
            propagation: Propagation::Background,
            grace: None,
        });
        let message = format!("Preempted by pod {} on node {node}", preemptor.header.uid);
        self.events.push(event(victim, false, "Preempted", message));
    }
}

fn patch_status(record: &Arc<Record>, status: &Value) -> Change {
    Change::Patch {
        key: record.key.clone(),
        subresource: Some("status"),
        if_revision: Some(record.revision),
        patch: json!({"status": status}),
    }
}

fn event(about: &Record, warning: bool, reason: &'static str, message: String) -> Change {
    Change::Event { about: about.key.clone(), uid: about.header.uid.clone(), warning, reason, message }
}

/// Events about mistakes in an object that configures the scheduler.
pub(crate) fn mistake_events(written: &Event, mistakes: Vec<String>) -> Vec<Change> {
    let Some(record) = &written.after else { return Vec::new() };
    mistakes.into_iter().map(|mistake| event(record, true, "InvalidProfile", mistake)).collect()
}

/// The event for a successful binding.
pub(crate) fn scheduled_event(change: &Change) -> Option<Change> {
    let Change::Bind { pod, uid, node } = change else { return None };
    Some(Change::Event {
        about: pod.clone(),
        uid: uid.clone(),
        warning: false,
        reason: "Scheduled",
        message: format!("Successfully assigned {}/{} to {node}", pod.namespace(), pod.name()),
    })
}

/// The pod that a change binds, or whose status it sets.
pub(crate) fn changed_pod(change: &Change) -> Option<Key> {
    match change {
        Change::Bind { pod: key, .. } | Change::Patch { key, .. } if key.is_resource("", "pods") => Some(key.clone()),
        _ => None,
    }
}
