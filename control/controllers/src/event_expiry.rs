//! Deletes Events an hour after their last write. In Kubernetes, a lease of etcd does that.

use api::json::Omitted;
use api::meta::{Key, Timestamp};
use api::view::{Event, View};
use serde_json::Value;

use crate::decision::{Decision, DecodeError};
use crate::objects::{delete, last_written};

/// Lifetime of an Event after its last write, in seconds; `--event-ttl` of kube-apiserver.
const TTL_SECONDS: i64 = 3600;

/// Large parts of an Event that say nothing about its age.
const UNREAD: Omitted = {
    const METADATA: Omitted = Omitted { fields: &[], below: &[("managedFields", Omitted::fields(&["fieldsV1"]))] };
    Omitted { fields: &["involvedObject", "message", "source"], below: &[("metadata", METADATA)] }
};

pub(crate) fn due(_view: &View, event: &Event) -> Vec<Key> {
    let key = event.after.as_ref().map(|record| &record.key);
    key.filter(|key| key.is_resource("", "events")).cloned().into_iter().collect()
}

pub(crate) fn decide(view: &View, key: &Key, now: Timestamp) -> Result<Decision, DecodeError> {
    let mut decision = Decision::nothing();
    let Some(record) = view.get(key) else { return Ok(decision) };
    match expires_at(&record.decode_without(UNREAD)?) {
        Some(end) if end <= now => decision.change(delete(record)),
        Some(end) => decision.requeue(end),
        None => {}
    }
    Ok(decision)
}

/// Expiry time. It depends on the time of the last write, since the times inside an Event are chosen by its author.
fn expires_at(event: &Value) -> Option<Timestamp> {
    let written = last_written(event).max(api::time::at(event, "/metadata/creationTimestamp"))?;
    Timestamp::from_second(written.as_second() + TTL_SECONDS).ok()
}

#[cfg(test)]
mod tests;
