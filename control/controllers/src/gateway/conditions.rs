//! Conditions in the status of objects of the Gateway API.

use api::gateway::{CONTROLLER, Problem};
use api::meta::Timestamp;
use serde_json::{Value, json};

use crate::objects::format_seconds;

/// A condition without its time and generation.
#[derive(Clone)]
pub(super) struct Condition {
    pub kind: &'static str,
    pub status: bool,
    pub reason: &'static str,
    pub message: String,
}

impl Condition {
    /// A condition that is true, with its type as the reason, unless there is a problem.
    pub(super) fn unless(kind: &'static str, problem: Option<&Problem>) -> Self {
        match problem {
            None => Self { kind, status: true, reason: kind, message: String::new() },
            Some((reason, message)) => Self { kind, status: false, reason, message: message.clone() },
        }
    }

    /// A condition that is true because of a problem.
    pub(super) fn because(kind: &'static str, (reason, message): Problem) -> Self {
        Self { kind, status: true, reason, message }
    }
}

/// Serializes the conditions of `object` that replace `old`. The time of a transition stays while the status does.
pub(super) fn to_json(new: Vec<Condition>, old: &Value, object: &Value, now: Timestamp) -> Value {
    let all = new.into_iter().map(|Condition { kind, status, reason, message }| {
        let status = if status { "True" } else { "False" };
        let mut before = old.as_array().into_iter().flatten();
        let before = before.find(|before| before["type"] == kind && before["status"] == status);
        let time = before.and_then(|before| before["lastTransitionTime"].as_str()).map(str::to_owned);
        json!({
            "type": kind,
            "status": status,
            "reason": reason,
            "message": message,
            "observedGeneration": object["metadata"]["generation"],
            "lastTransitionTime": time.unwrap_or_else(|| format_seconds(now)),
        })
    });
    all.collect()
}

/// A list in a status that several controllers share, such as the parents of a route.
pub(super) struct SharedList {
    /// Name of the list.
    pub field: &'static str,
    /// Field of an entry with the reference to a Gateway.
    pub reference: &'static str,
    /// Maximum number of entries that the CRD allows.
    pub entries_max: usize,
}

impl SharedList {
    /// The status with our entries replaced by `own`. The order stays, because other controllers compare it, too.
    pub(super) fn status(&self, object: &Value, own: Vec<(Value, Vec<Condition>)>, now: Timestamp) -> Value {
        let is_ours = |entry: &Value| entry["controllerName"] == CONTROLLER;
        let mut entries = object["status"][self.field].as_array().cloned().unwrap_or_default();
        entries.retain(|entry| !is_ours(entry) || own.iter().any(|(reference, _)| entry[self.reference] == *reference));

        for (reference, conditions) in own {
            let existing = entries.iter_mut().find(|entry| is_ours(entry) && entry[self.reference] == reference);
            if let Some(entry) = existing {
                entry["conditions"] = to_json(conditions, &entry["conditions"], object, now);
            } else if entries.len() < self.entries_max {
                let conditions = to_json(conditions, &Value::Null, object, now);
                entries
                    .push(json!({self.reference: reference, "controllerName": CONTROLLER, "conditions": conditions}));
            }
        }
        json!({self.field: entries})
    }
}
