//! The event about a new node, and the older names of its labels.

use api::change::Change;
use api::meta::{Key, Resource, Timestamp};
use api::record::Record;
use api::view::View;
use k8s_openapi::api::core::v1::Node;
use serde_json::Value;

use crate::decision::{Decision, DecodeError};

/// Reason of the event about a new node.
const REGISTERED: &str = "RegisteredNode";
/// Age up to which a node gets that event. Events last longer, so the event itself shows that it was written.
const NEW_SECONDS: i64 = 60;
/// Labels with their older names, which the selectors of old manifests use.
const RENAMED_LABELS: [(&str, &str); 2] =
    [("kubernetes.io/os", "beta.kubernetes.io/os"), ("kubernetes.io/arch", "beta.kubernetes.io/arch")];

/// Labels with older names that a node lacks or that have another value, with their right values.
pub(super) fn outdated_labels(node: &Record) -> impl Iterator<Item = (&'static str, &str)> {
    let wanted = RENAMED_LABELS.into_iter().filter_map(|(name, old_name)| Some((old_name, node.label(name)?)));
    wanted.filter(|(old_name, value)| node.label(old_name) != Some(*value))
}

/// Writes the event about a new node, unless it exists.
pub(super) fn announce(
    view: &View,
    record: &Record,
    node: &Node,
    now: Timestamp,
    decision: &mut Decision,
) -> Result<(), DecodeError> {
    let created = node.metadata.creation_timestamp.as_ref().map_or(0, |time| time.0.as_second());
    let (name, uid) = (record.key.name(), &record.header.uid);
    if created + NEW_SECONDS <= now.as_second() {
        return Ok(());
    }
    // The name of an event is that of its object, a dot and a suffix.
    let Ok(key) = Key::new(&Resource::new("", "events"), "default", name) else { return Ok(()) };
    let prefix = format!("{}.", key.as_str());
    for event in view.range_from(&prefix, prefix.clone()) {
        let event: Value = event.decode()?;
        if event["reason"] == REGISTERED && event["involvedObject"]["uid"] == uid.as_str() {
            return Ok(());
        }
    }
    let message = format!("Node {name} event: Registered Node {name} in Controller");
    let (about, uid) = (record.key.clone(), uid.clone());
    decision.change(Change::Event { about, uid, warning: false, reason: REGISTERED, message });
    Ok(())
}
