//! The machine that owns a node name. Two machines with one name would both run its pods.
//!
//! A machine writes its ID into the Node when it registers. The creation of the Node therefore decides between machines
//! that join at once, and its deletion frees the name.

use serde_json::Value;

/// Annotation of a Node with the ID of its machine. Ephemeral nodes and those of early releases have none.
pub const ANNOTATION: &str = "bireme.dev/machine";

/// A node name belongs to another machine.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the node name {0} belongs to another machine: choose another --node-name, or, if that machine is off for good or \
     was reinstalled, run `kubectl delete node {0}` and try again"
)]
pub struct NameTaken(pub String);

/// Returns the machine ID in the annotations of an object.
#[must_use]
pub fn of(object: &Value) -> Option<&str> {
    object["metadata"]["annotations"][ANNOTATION].as_str()
}
