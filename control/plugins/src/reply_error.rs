//! Replies of components that break a rule of their world.

use api::meta::InvalidKey;
use api::record::DecodeError;
use api::status::Status;
use api_wire::limits::LENGTH_MAX;
use api_wire::patch::OPERATIONS_MAX;
use api_wire::patch::pointer::SetError;
use plugin_protocol::InvalidResource;

use crate::scheduling::SCORE_MAX;

/// A reply that cannot be used. Each message includes its causes, and refers to the plugin as "it".
#[derive(Debug, thiserror::Error)]
pub enum ReplyError {
    /// A review has this many effects.
    #[error("it returned {0} effects, but the limit is {OPERATIONS_MAX}")]
    TooManyEffects(usize),
    /// A part of the reply, such as "a status", has this many bytes.
    #[error("it returned {0} of {1} bytes, but the limit is {LENGTH_MAX}")]
    TooLong(&'static str, usize),
    /// A part of the reply, such as "a status", is not JSON.
    #[error("it returned {0} that is not valid JSON: {1}")]
    NotJson(&'static str, #[source] serde_json::Error),
    /// This string is not JSON; for the author of the component.
    #[error("it returned {0:?}, which is not valid JSON: {1}")]
    TextNotJson(String, #[source] serde_json::Error),
    /// The value of an effect is not JSON.
    #[error("it sets {pointer} to {value:?}, which is not valid JSON: {source}")]
    FieldNotJson {
        /// The field.
        pointer: String,
        /// The value.
        value: String,
        /// The cause.
        source: serde_json::Error,
    },
    /// The field at this pointer cannot be set.
    #[error("it sets {0:?}, {1}")]
    SetField(String, #[source] SetError),
    /// The changed object exceeds a limit of requests.
    #[error("its change is refused: {0}")]
    ChangeRefused(#[source] Box<Status>),
    /// The changed object fails validation.
    #[error("its change makes the object invalid: {0}")]
    ObjectInvalid(#[source] Box<Status>),
    /// The name of a resource is malformed.
    #[error(transparent)]
    InvalidResource(#[from] InvalidResource),
    /// The declaration names this resource, which is needed to repair a cluster.
    #[error("it declares {0}, but plugins are never called for Plugins, RBAC objects or Leases")]
    ProtectedResource(String),
    /// A change creates an object of this resource, which was not declared.
    #[error("it creates {0}, which it does not declare as an owned resource")]
    UndeclaredResource(String),
    /// A change creates an object of this resource with an invalid name.
    #[error("it creates an object of {0} without a valid name: {1}")]
    InvalidName(String, #[source] InvalidKey),
    /// A change deletes an object that the component was not given.
    #[error("it deletes the owned object at index {index}, but there are only {count}")]
    UnknownObject {
        /// The index in the reply.
        index: u32,
        /// Number of owned objects.
        count: usize,
    },
    /// The stored object that a change refers to cannot be decoded.
    #[error(transparent)]
    Decode(#[from] DecodeError),
    /// The API server would not accept a patch or an object.
    #[error(transparent)]
    Malformed(Box<Status>),
    /// There is not one instance for each node.
    #[error("it returned {instances} instances for {nodes} nodes")]
    InstanceCount {
        /// Number of instances in the reply.
        instances: usize,
        /// Number of nodes in the call.
        nodes: usize,
    },
    /// The pool with this name has an invalid template.
    #[error("the node template of its pool {0} is not a valid Node: {1}")]
    Template(String, #[source] Box<ReplyError>),
    /// There is not one score for each node.
    #[error("it returned {scores} scores for {nodes} nodes")]
    ScoreCount {
        /// Number of scores in the reply.
        scores: usize,
        /// Number of nodes in the call.
        nodes: usize,
    },
    /// This score is too high.
    #[error("it returned the score {0}, but scores must be between 0 and {SCORE_MAX}")]
    ScoreTooHigh(u8),
    /// A refusal names a node that the component was not given.
    #[error("it rejected the node at index {index}, but there are only {count} nodes")]
    UnknownNode {
        /// The index in the reply.
        index: u32,
        /// Number of nodes in the call.
        count: usize,
    },
    /// There are this many ranks instead of one.
    #[error("it returned {0} ranks for one pod")]
    RankCount(usize),
}
