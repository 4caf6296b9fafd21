//! Placement constraints and preferences as scheduling rules.

use docker::error::{Error, Result};
use serde_json::{Value, json};

use super::{Context, non_zero};
use crate::model::Mode;
use crate::names::{AVAILABILITY, MANAGER, NODE_LABEL};
use crate::record::Node;

const ARCHITECTURE: &str = "kubernetes.io/arch";
pub(super) const HOSTNAME: &str = "kubernetes.io/hostname";
const OS: &str = "kubernetes.io/os";
/// Label of a node that runs as root. Others enforce no NetworkPolicy, and so would not isolate networks.
const RUNS_AS_ROOT: &str = "bireme.dev/sandbox-linux";
/// The key of a requirement for the name of a node, which is a field rather than a label.
const NAME: &str = "metadata.name";

/// A label that a node must or must not have.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Requirement {
    key: String,
    values: Vec<String>,
    is_negated: bool,
}

impl Requirement {
    fn new(key: &str, values: &[&str], is_negated: bool) -> Self {
        Self { key: key.to_owned(), values: values.iter().map(|value| (*value).to_owned()).collect(), is_negated }
    }

    /// Parses a constraint such as `node.labels.disk==ssd`.
    fn parse(constraint: &str, nodes: &[Node]) -> Result<Self> {
        let invalid = || Error::invalid("constraint", constraint, "a property of a node, == or !=, and a value");
        let is_negated = constraint.contains("!=");
        let (property, value) = constraint.split_once(if is_negated { "!=" } else { "==" }).ok_or_else(invalid)?;

        Ok(match (property.trim(), value.trim()) {
            ("node.hostname", name) => Self::new(NAME, &[name], is_negated),
            ("node.id", id) => {
                Self::new(NAME, &[nodes.iter().find(|node| node.id == id).map_or(id, |node| &node.name)], is_negated)
            }
            ("node.role", "manager") => Self::new(MANAGER, &["true"], is_negated),
            ("node.role", "worker") => Self::new(MANAGER, &["true"], !is_negated),
            ("node.platform.os", os) => Self::new(OS, &[os], is_negated),
            ("node.platform.arch", name) => Self::new(ARCHITECTURE, &[architecture(name)], is_negated),
            (property, value) => Self::new(&label_key(property).ok_or_else(invalid)?, &[value], is_negated),
        })
    }

    fn holds_for(&self, node: &Node) -> bool {
        let actual = if self.key == NAME { Some(&node.name) } else { node.labels.get(&self.key) };
        actual.is_some_and(|actual| self.values.contains(actual)) != self.is_negated
    }

    fn to_json(&self) -> Value {
        json!({"key": self.key, "operator": if self.is_negated { "NotIn" } else { "In" }, "values": self.values})
    }
}

/// Returns the key of the Node's label that a property stands for.
fn label_key(property: &str) -> Option<String> {
    let trusted = property.strip_prefix("node.labels.").map(|key| format!("{NODE_LABEL}{key}"));
    trusted.or_else(|| property.strip_prefix("engine.labels.").map(str::to_owned))
}

/// Converts the kernel's name of an architecture into that of OCI.
fn architecture(name: &str) -> &str {
    match name {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

fn requirements(context: &Context<'_>) -> Result<Vec<Requirement>> {
    let placement = &context.spec.task_template.placement;
    // A DaemonSet removes its pods from a node that no longer fits, which a pause must not cause.
    let unavailable: &[&str] = if context.spec.mode() == Mode::Global { &["drain"] } else { &["drain", "pause"] };
    let mut requirements =
        vec![Requirement::new(AVAILABILITY, unavailable, true), Requirement::new(RUNS_AS_ROOT, &["true"], false)];

    let architectures: Vec<&str> =
        placement.platforms.iter().map(|platform| architecture(&platform.architecture)).collect();
    let runs_anywhere = architectures.iter().all(|name| *name == "unknown")
        || architectures.iter().any(|name| name.is_empty() || name.starts_with("wasm"));
    requirements.extend((!runs_anywhere).then(|| Requirement::new(ARCHITECTURE, &architectures, false)));

    // A node that refuses the sysctl would fail one pod after another, without a pause.
    if context.has_unsafe_sysctl() {
        requirements.push(Requirement::new(&format!("{NODE_LABEL}unsafe-sysctls"), &["true"], false));
    }

    for constraint in &placement.constraints {
        requirements.push(Requirement::parse(constraint, &context.inventory.nodes)?);
    }
    Ok(requirements)
}

/// Returns the `affinity` of the service's pods.
pub(super) fn affinity(context: &Context<'_>) -> Result<Value> {
    let requirements = requirements(context)?;
    let select = |is_field: bool| -> Vec<Value> {
        requirements
            .iter()
            .filter(|requirement| (requirement.key == NAME) == is_field)
            .map(Requirement::to_json)
            .collect()
    };
    let term = json!({"matchExpressions": select(false), "matchFields": non_zero(select(true))});

    let concurrency = match context.spec.mode() {
        Mode::Replicated { replicas: count } | Mode::ReplicatedJob { concurrency: count, .. } => count,
        Mode::Global | Mode::GlobalJob => 1,
    };
    let apart = match context.spec.task_template.placement.max_replicas {
        1 => Some(json!([{"labelSelector": {"matchLabels": context.selector()}, "topologyKey": HOSTNAME}])),
        limit if limit == 0 || limit >= concurrency => None,
        _ => return Err(Error::unsupported("--replicas-max-per-node between 2 and the number of replicas")),
    };

    Ok(json!({
        "nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}},
        "podAntiAffinity": apart.map(|terms| json!({"requiredDuringSchedulingIgnoredDuringExecution": terms})),
    }))
}

/// Returns the `topologySpreadConstraints` of the service's pods. Without any, the scheduler spreads them over the nodes.
pub(super) fn spread(context: &Context<'_>) -> Vec<Value> {
    let preferences = context.spec.task_template.placement.preferences.iter();
    let keys = preferences.filter_map(|preference| label_key(&preference.spread.spread_descriptor));
    let selector = json!({"matchLabels": context.selector()});
    keys.map(|key| json!({"topologyKey": key, "maxSkew": 1, "whenUnsatisfiable": "ScheduleAnyway", "labelSelector": selector}))
        .collect()
}

/// Lists the nodes on which a task of the service can start now.
pub(super) fn eligible_nodes<'a>(context: &Context<'a>) -> Result<Vec<&'a Node>> {
    let requirements = requirements(context)?;
    let is_eligible =
        |node: &&Node| node.accepts_pods() && requirements.iter().all(|requirement| requirement.holds_for(node));
    Ok(context.inventory.nodes.iter().filter(is_eligible).collect())
}

/// Restricts the template of a pod to one node.
pub(super) fn pin(template: &mut Value, node: &Node) {
    let required = &mut template["spec"]["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
    required["nodeSelectorTerms"][0]["matchFields"] = json!([Requirement::new(NAME, &[&node.name], false).to_json()]);
}

/// Returns the name of the node to which [`pin`] or a DaemonSet has restricted a pod.
pub(crate) fn pinned_node(pod: &Value) -> Option<&str> {
    let required = &pod["spec"]["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
    let requirement = &required["nodeSelectorTerms"][0]["matchFields"][0];
    requirement["values"][0].as_str().filter(|_| requirement["operator"] == "In")
}
