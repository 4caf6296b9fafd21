//! Events of our own components. Equal ones are counted in one object.

use api::meta::{Epoch, Key, Uid};
use api::requester::Requester;
use api::status::Status;
use api::verbs::AppliedChange;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::core::{Core, Part, WriteRequest, stored_kind};
use crate::options::WriteOptions;
use crate::verbs::field_managers;
use crate::verbs::in_process::to_applied_change;
use crate::verbs::modify::NewState;

/// Longest message of an event; as Kubernetes.
const MESSAGE_MAX: usize = 1024;
/// Length of the hash in an event's name, in bytes: enough to avoid collisions among the events of an object.
const HASH_BYTES: usize = 8;
/// Characters of the object's name that become part of the event's; the rest of a long name is cut to leave room for
/// the hash.
const NAME_MAX: usize = 200;

/// Reasons of failures that repeat with changing messages: an object has one event for each, with the latest message.
const MERGED_REASONS: [&str; 2] = ["FailedScheduling", "FailedCreate"];

/// Actions in the scheduler's events, by reason. Other components name none.
const ACTIONS: [(&str, &str); 3] =
    [("Scheduled", "Binding"), ("FailedScheduling", "Scheduling"), ("Preempted", "Preempting")];

/// An event to record.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NewEvent<'a> {
    pub(crate) about: &'a Key,
    pub(crate) uid: &'a Uid,
    pub(crate) warning: bool,
    pub(crate) reason: &'a str,
    pub(crate) message: &'a str,
}

impl Core {
    /// Creates an Event, or increases the count of an equal one. Equal events have equal names, so that no search is
    /// needed.
    pub(crate) async fn record_event(
        &self,
        requester: &Requester,
        epoch: Option<Epoch>,
        event: &NewEvent<'_>,
    ) -> Result<AppliedChange, Status> {
        let kind = stored_kind("", "events").ok_or_else(|| Status::internal("events are not served"))?;
        let name = event_name(event);
        let namespace = namespace_of(event);
        let options = WriteOptions::default();
        let manager = field_managers::of_component(requester);
        let request = WriteRequest { requester, epoch, kind, namespace, name: &name, manager, options };
        if self.store.view().get(&request.key(&name)?).is_none() {
            match self.create(&request, self.event_object(&request, event)?).await {
                Err(status) if status.reason == "AlreadyExists" => {}
                result => return to_applied_change(&request, &result?),
            }
        }
        let now = api::time::format(self.seam.now());
        let increment = |old: &Value| {
            let mut object = old.clone();
            object["count"] = (old["count"].as_i64().unwrap_or(1) + 1).into();
            object["lastTimestamp"] = now.clone().into();
            object["message"] = truncated_message(event).into();
            Ok(NewState::at_any_revision(object))
        };
        to_applied_change(&request, &self.modify(&request, Part::Whole, increment).await?)
    }

    fn event_object(&self, request: &WriteRequest<'_>, event: &NewEvent<'_>) -> Result<Value, Status> {
        let (requester, about) = (request.requester, event.about);
        let kind = self
            .kinds
            .find_stored(&self.store.view(), &about.resource())
            .ok_or_else(|| Status::internal(format!("cannot record an event for {about}: its kind is not served")))?;
        let component = requester.user.strip_prefix("system:bireme:").unwrap_or(&requester.user);
        let now = api::time::format(self.seam.now());
        let mut involved_object = json!({
            "apiVersion": kind.api_version(), "kind": &*kind.kind, "name": about.name(), "uid": event.uid.as_str(),
        });
        if !about.namespace().is_empty() {
            involved_object["namespace"] = about.namespace().into();
        }
        let mut object = json!({
            "apiVersion": "v1",
            "kind": "Event",
            "metadata": {"name": request.name, "namespace": request.namespace},
            "type": if event.warning { "Warning" } else { "Normal" },
            "reason": event.reason,
            "message": truncated_message(event),
            "count": 1,
            "firstTimestamp": now,
            "lastTimestamp": now,
            "source": {"component": component},
            "reportingComponent": component,
            "reportingInstance": "",
        });
        object["involvedObject"] = involved_object;
        if let Some((_, action)) = ACTIONS.iter().find(|(reason, _)| *reason == event.reason) {
            object["action"] = (*action).into();
        }
        Ok(object)
    }
}

fn namespace_of<'a>(event: &NewEvent<'a>) -> &'a str {
    if event.about.namespace().is_empty() { "default" } else { event.about.namespace() }
}

fn truncated_message(event: &NewEvent<'_>) -> String {
    event.message.chars().take(MESSAGE_MAX).collect()
}

/// Name of the object that counts an event and its equals.
pub(super) fn event_name(event: &NewEvent<'_>) -> String {
    let mut hash = Sha256::new();
    let message = if MERGED_REASONS.contains(&event.reason) { "" } else { event.message };
    for part in [event.uid.as_str(), event.reason, message] {
        hash.update(part.as_bytes());
        hash.update([0]);
    }
    let digest = hash.finalize();
    let object_name: String = event.about.name().chars().take(NAME_MAX).collect();
    format!("{object_name}.{}", hex::encode(&digest[..HASH_BYTES]))
}
