//! Describes objects as Docker's API does. Everything here is pure.

pub(crate) mod service;
pub(crate) mod task;

use api::json::text;
use api::quantity::Quantity;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value, json};

use crate::names::{CONTENT, NODE_LABEL};
use crate::object;
use crate::record::{DataFile, Network, Node};

/// Billionths of a CPU in a thousandth.
const MILLICORE: i64 = 1_000_000;

/// Returns the fields that most descriptions begin with, followed by others.
pub(crate) fn with_metadata(id: &str, object: &Value, mut description: Value) -> Value {
    let created = &object["metadata"]["creationTimestamp"];
    description["ID"] = id.into();
    description["Version"] = json!({"Index": object::version(object)});
    (description["CreatedAt"], description["UpdatedAt"]) = (created.clone(), created.clone());
    description
}

pub(crate) fn network(network: &Network) -> Value {
    let mut description = json!(network.spec);
    description["Id"] = network.id.as_str().into();
    description["Created"] = network.object["metadata"]["creationTimestamp"].clone();
    description["Scope"] = "swarm".into();
    description["EnableIPv4"] = true.into();
    description["IPAM"]["Driver"] = "default".into();
    description["Containers"] = json!({});
    description
}

/// Describes a secret, whose content is never returned.
pub(crate) fn secret(secret: &DataFile) -> Value {
    with_metadata(&secret.id, &secret.object, json!({"Spec": secret.spec}))
}

pub(crate) fn config(config: &DataFile) -> Value {
    let mut description = secret(config);
    let content = config.object["data"][CONTENT].as_str().map(|text| STANDARD.encode(text).into());
    description["Spec"]["Data"] = content.unwrap_or_else(|| config.object["binaryData"][CONTENT].clone());
    description
}

/// Describes all nodes.
pub(crate) fn nodes(nodes: &[Node]) -> Vec<Value> {
    // Managers are equals, but clients expect a leader.
    let leader = nodes.iter().position(Node::is_manager);
    nodes.iter().enumerate().map(|(position, each)| node(each, Some(position) == leader)).collect()
}

fn node(node: &Node, is_leader: bool) -> Value {
    let (mut own_labels, mut other_labels) = (Map::new(), Map::new());
    for (key, value) in &node.labels {
        match key.strip_prefix(NODE_LABEL) {
            Some(key) => own_labels.insert(key.to_owned(), value.as_str().into()),
            None => other_labels.insert(key.clone(), value.as_str().into()),
        };
    }

    let status = &node.object["status"];
    let capacity = |name: &str| Quantity::from_value(&status["capacity"][name]).ok();
    let reachability = if node.is_ready() { "reachable" } else { "unreachable" };
    let description = json!({
        "Spec": {"Labels": own_labels, "Role": node.role(), "Availability": node.availability()},
        "Description": {
            "Hostname": node.name,
            "Platform": {"Architecture": status["nodeInfo"]["architecture"], "OS": status["nodeInfo"]["operatingSystem"]},
            "Resources": {
                "NanoCPUs": capacity("cpu").map(|cpus| cpus.milli().saturating_mul(MILLICORE)),
                "MemoryBytes": capacity("memory").map(Quantity::bytes),
            },
            "Engine": {"EngineVersion": text(status, "/nodeInfo/kubeletVersion"), "Labels": other_labels},
        },
        "Status": {"State": if node.is_ready() { "ready" } else { "down" }, "Addr": node.address()},
        "ManagerStatus": node.is_manager().then(|| json!({"Leader": is_leader, "Reachability": reachability, "Addr": node.address()})),
    });
    let mut description = with_metadata(&node.id, &node.object, description);
    description["Version"]["Index"] = node.version().into();
    description
}
