//! The conditions that say what a terminating namespace waits for, with the types, reasons and messages of Kubernetes.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::json;
use api::meta::Timestamp;
use api::record::Record;
use serde_json::{Value, json};

use crate::decision::DecodeError;
use crate::objects::format_seconds;

/// The type, status, reason and message of a condition.
type Condition<'a> = [&'a str; 4];

const CONTENT_FAILURE: &str = "NamespaceDeletionContentFailure";
const CONTENT_REMAINING: &str = "NamespaceContentRemaining";
const FINALIZERS_REMAINING: &str = "NamespaceFinalizersRemaining";

/// All conditions if nothing fails or remains. The first two never change, because content is read from the store.
const DONE: [Condition<'static>; 5] = [
    ["NamespaceDeletionDiscoveryFailure", "False", "ResourcesDiscovered", "All resources successfully discovered"],
    [
        "NamespaceDeletionGroupVersionParsingFailure",
        "False",
        "ParsedGroupVersions",
        "All legacy kube types successfully parsed",
    ],
    [CONTENT_FAILURE, "False", "ContentDeleted", "All content successfully deleted, may be waiting on finalization"],
    [CONTENT_REMAINING, "False", "ContentRemoved", "All content successfully removed"],
    [FINALIZERS_REMAINING, "False", "ContentHasNoFinalizers", "All content-preserving finalizers finished"],
];

/// Returns the conditions of a namespace that waits for this content. Stored conditions of other types stay.
pub(super) fn of_content(
    content: &[&Arc<Record>],
    stored: &[Value],
    now: Timestamp,
) -> Result<Vec<Value>, DecodeError> {
    let mut resources: BTreeMap<(&str, &str), usize> = BTreeMap::new();
    let mut finalizers: BTreeMap<String, usize> = BTreeMap::new();
    for record in content {
        *resources.entry((record.key.plural(), record.key.group())).or_default() += 1;
        if record.header.finalizers && record.header.deletion.is_some() {
            let object: Value = record.decode()?;
            for name in json::items(&object, "/metadata/finalizers").iter().filter_map(Value::as_str) {
                *finalizers.entry(name.to_owned()).or_default() += 1;
            }
        }
    }

    let resources: Vec<String> = resources
        .iter()
        .map(|((plural, group), count)| format!("{plural}.{group} has {count} resource instances"))
        .collect();
    let finalizers: Vec<String> =
        finalizers.iter().map(|(name, count)| format!("{name} in {count} resource instances")).collect();
    let resources_message = format!("Some resources are remaining: {}", resources.join(", "));
    let finalizers_message =
        format!("Some content in the namespace has finalizers remaining: {}", finalizers.join(", "));
    let own = DONE.into_iter().map(|done| match done[0] {
        CONTENT_REMAINING if !resources.is_empty() => {
            [done[0], "True", "SomeResourcesRemain", resources_message.as_str()]
        }
        FINALIZERS_REMAINING if !finalizers.is_empty() => {
            [done[0], "True", "SomeFinalizersRemain", finalizers_message.as_str()]
        }
        _ => done,
    });
    let others = stored.iter().filter(|condition| DONE.iter().all(|done| condition["type"] != done[0])).cloned();
    Ok(others.chain(own.map(|condition| to_value(condition, stored, now))).collect())
}

/// Returns the condition for a deletion that was refused. The error becomes its message.
pub(super) fn deletion_failure(stored: &[Value], now: Timestamp) -> Value {
    to_value([CONTENT_FAILURE, "True", "ContentDeletionFailed", ""], stored, now)
}

fn to_value([condition_type, status, reason, message]: Condition<'_>, stored: &[Value], now: Timestamp) -> Value {
    let unchanged = stored.iter().find(|old| old["type"] == condition_type && old["status"] == status);
    let time =
        unchanged.and_then(|old| old["lastTransitionTime"].as_str()).map_or_else(|| format_seconds(now), str::to_owned);
    json!({"type": condition_type, "status": status, "reason": reason, "message": message, "lastTransitionTime": time})
}
