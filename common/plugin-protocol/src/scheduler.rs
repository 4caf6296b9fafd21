//! Types of `bireme:scheduler`.

use serde::{Deserialize, Serialize};

/// A field of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeField {
    /// The name.
    Name,
    /// The label with this key.
    Label(String),
    /// The annotation with this key.
    Annotation(String),
    /// The allocatable amount of this resource.
    Allocatable(String),
    /// The total requests of its pods for this resource.
    Requested(String),
    /// The number of its pods.
    Pods,
}

/// A field of a pod.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PodField {
    /// The namespace.
    Namespace,
    /// The label with this key.
    Label(String),
    /// The annotation with this key.
    Annotation(String),
    /// The request for this resource.
    Request(String),
}

/// The value of a pod field.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Value {
    /// The pod does not have the field.
    Absent,
    /// A string.
    Text(String),
    /// A number.
    Number(i64),
}

/// The values of one field, in the order of the nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Column {
    /// Strings; `None` for a node without the field.
    Texts(Vec<Option<String>>),
    /// Numbers; 0 for a node without the resource.
    Numbers(Vec<i64>),
}

/// A batch of nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Nodes {
    /// Number of nodes.
    pub count: u32,
    /// A column for each declared field.
    pub columns: Vec<Column>,
}

/// A function that a scheduler plugin can implement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Function {
    /// Rejects nodes.
    Filter,
    /// Scores nodes.
    Score,
    /// Orders pending pods.
    Order,
}

/// The functions that a component implements, and the fields that it reads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Declaration {
    /// The functions that the scheduler calls.
    pub functions: Vec<Function>,
    /// Fields of nodes.
    pub node_fields: Vec<NodeField>,
    /// Fields of pods.
    pub pod_fields: Vec<PodField>,
    /// Whether the result for one node depends on other nodes.
    pub compares_nodes: bool,
}

/// A node that is filtered out for a pod.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusal {
    /// Index of the node in the columns.
    pub node: u32,
    /// Reason for the pod's events.
    pub reason: String,
}

/// A further field of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeDetail {
    /// Its taints.
    Taints,
    /// The images that it has.
    Images,
}

/// A further field of a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PodDetail {
    /// The kind of its controller.
    OwnerKind,
    /// The name of its controller.
    OwnerName,
    /// The images of its containers.
    Images,
}
