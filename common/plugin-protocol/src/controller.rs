//! Types of `bireme:controller`.

use serde::{Deserialize, Serialize};

/// The resources that a controller uses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Declaration {
    /// The resource whose objects are reconciled.
    pub reconciles: String,
    /// Resources of the objects that it creates.
    pub owns: Vec<String>,
    /// Other resources that it reads.
    pub reads: Vec<String>,
    /// Whether the objects need a finalizer.
    pub cleans_up: bool,
}

/// An object to create, or fields to set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnedObject {
    /// One of [`Declaration::owns`].
    pub resource: String,
    /// The object as JSON.
    pub json: String,
}

/// A change to the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Creates or patches an owned object.
    Apply(OwnedObject),
    /// Deletes the owned object with this index.
    Delete(u32),
    /// Sets fields of the status, as JSON.
    SetStatus(String),
}

/// The result of a reconciliation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    /// Changes, in order.
    pub changes: Vec<Change>,
    /// Seconds after which the object is reconciled again.
    pub again_after: Option<u32>,
}
