//! The nodes on which a pod can run, and the one that suits it best, by the rules and plugins of the scheduler.

use api::json::{items, text};
use api::meta::Key;
use api::view::View;
use cli::arguments::KeptArtifacts;
use cli::{Client, CommandError, object_view, output};
use scheduler::{Explanation, NodeExplanation, PROFILES, Scheduler};
use serde_json::{Value, json};

use super::{NodeLogic, pod_problems};

/// Resources on which the placement of pods depends, as group and plural. Those of a pod's namespace come last.
pub const RESOURCES: [(&str, &str); 11] = [
    ("", "nodes"),
    ("", "pods"),
    ("", "namespaces"),
    ("", "persistentvolumes"),
    ("storage.k8s.io", "storageclasses"),
    ("node.k8s.io", "runtimeclasses"),
    ("", "persistentvolumeclaims"),
    ("", "services"),
    ("", "replicationcontrollers"),
    ("apps", "replicasets"),
    ("apps", "statefulsets"),
];
/// Number of the first [`RESOURCES`], of which all objects count.
const CLUSTER_WIDE: usize = 6;
/// Further ones, which few pods depend on, so that users may lack the right to read them.
const OPTIONAL_RESOURCES: [(&str, &str); 5] = [
    ("storage.k8s.io", "csidrivers"),
    ("storage.k8s.io", "csinodes"),
    ("storage.k8s.io", "csistoragecapacities"),
    ("storage.k8s.io", "volumeattachments"),
    ("", "persistentvolumeclaims"),
];
/// Beginning of reasons that kube-scheduler words for several nodes.
const SEVERAL_NODES: &str = "node(s) ";

/// The scheduler's view of a pod.
pub(super) struct Placement {
    /// Whether our scheduler places the pod.
    has_profile: bool,
    /// `None` for a pod that has finished.
    explanation: Option<Explanation>,
}

impl Placement {
    /// Repeats the scheduler's calculation.
    pub(super) async fn compute(
        client: &Client,
        pod: &Value,
        kept: &KeptArtifacts,
        node_logic: &dyn NodeLogic,
    ) -> Result<Self, CommandError> {
        let mut view = View::new();
        for (index, (group, plural)) in RESOURCES.into_iter().enumerate() {
            let namespace = (index >= CLUSTER_WIDE).then_some(client.namespace.as_str());
            load(client, &mut view, group, plural, namespace).await?;
        }
        load_optional(client, &mut view).await?;

        let name = text(pod, "/metadata/name");
        let has_profile = has_profile(&view, text(pod, "/spec/schedulerName"));
        let key = Key::parse(&format!("/pods/{}/{name}", client.namespace))
            .map_err(|error| CommandError::Usage(error.to_string()))?;
        let plugins = node_logic.scheduling_plugins(client, kept).await?;

        // The scheduler blocks while a plugin answers.
        let explain = move || Scheduler::with_plugins(&view, plugins).explain(&view, &key);
        let explanation = tokio::task::spawn_blocking(explain).await;
        let explanation =
            explanation.map_err(|error| CommandError::Usage(format!("cannot explain {name}: {error}")))?;
        Ok(Self { has_profile, explanation })
    }

    /// Formats a summary, and tables of the nodes.
    pub(super) fn lines(&self, pod: &Value) -> Vec<String> {
        let mut lines = vec![summary(pod, self.has_profile, self.explanation.as_ref())];
        let tables = self.explanation.iter().flat_map(|explanation| [refused(explanation), accepted(explanation)]);
        for rows in tables.filter(|rows| rows.len() > 1) {
            lines.push(String::new());
            lines.extend(output::table(&rows));
        }
        lines
    }
}

/// Adds the profiles and the resources that few pods depend on to a view, as far as the user may read them.
pub async fn load_optional(client: &Client, view: &mut View) -> Result<(), CommandError> {
    let optional = OPTIONAL_RESOURCES.map(|(group, plural)| (group, plural, None));
    for (group, plural, namespace) in optional.into_iter().chain([("", "configmaps", Some(PROFILES.0))]) {
        match load(client, view, group, plural, namespace).await {
            Err(CommandError::Server { code: 403, .. }) => {}
            loaded => loaded?,
        }
    }
    Ok(())
}

/// Whether pods with this `schedulerName` are placed by our scheduler.
fn has_profile(view: &View, name: &str) -> bool {
    let profiles = view.find("", "configmaps", PROFILES.0, PROFILES.1).and_then(|record| record.to_value().ok());
    ["", "default-scheduler"].contains(&name) || profiles.is_some_and(|profiles| profiles["data"].get(name).is_some())
}

/// Adds all objects of a resource to a view.
async fn load(
    client: &Client,
    view: &mut View,
    group: &str,
    plural: &str,
    namespace: Option<&str>,
) -> Result<(), CommandError> {
    let Some(kind) = api_kinds::find_stored(group, plural) else { return Ok(()) };
    let root = if group.is_empty() { "/api" } else { "/apis" };
    let namespace = namespace.map(|namespace| format!("/namespaces/{namespace}")).unwrap_or_default();
    let path = format!("{root}/{}{namespace}/{plural}", kind.api_version());
    let list = client.get(&path).await?;
    for object in items(&list, "/items") {
        object_view::put(view, kind, object);
    }
    Ok(())
}

/// The state of the pod, in a sentence.
fn summary(pod: &Value, has_profile: bool, explanation: Option<&Explanation>) -> String {
    let name = format!("pod/{}", text(pod, "/metadata/name"));
    let gates: Vec<&str> = items(pod, "/spec/schedulingGates").iter().map(|gate| text(gate, "/name")).collect();
    let scheduler = text(pod, "/spec/schedulerName");
    let node = text(pod, "/spec/nodeName");
    let Some(explanation) = explanation else { return format!("{name} has finished, so it needs no node.") };
    if !node.is_empty() {
        return format!("{} If it were scheduled now:", pod_problems::summary(pod));
    }
    if !gates.is_empty() {
        return format!("{name} will not be scheduled until its scheduling gates are removed: {}.", gates.join(", "));
    }
    if !has_profile {
        return format!(
            "{name} is waiting for another scheduler, {scheduler}. The default scheduler would rank the nodes as follows:"
        );
    }
    if let Some(obstacle) = &explanation.obstacle {
        return format!("{name} cannot be scheduled: {obstacle}.");
    }
    let fitting = explanation.nodes.iter().filter(|node| node.refused_by.is_none()).count();
    match (fitting, text(pod, "/status/nominatedNodeName")) {
        (0, "") => format!("{name} cannot be scheduled: 0 of {} nodes fit.", explanation.nodes.len()),
        (0, nominated) => format!("{name} will be scheduled on {nominated} once the preempted pods have terminated."),
        (count, _) => format!("{name} is not scheduled yet, but {count} of {} nodes fit.", explanation.nodes.len()),
    }
}

/// Rows of the nodes that are refused.
fn refused(explanation: &Explanation) -> Vec<Vec<String>> {
    let row = |node: &NodeExplanation| {
        let reasons: Vec<&str> =
            node.reasons.iter().map(|reason| reason.strip_prefix(SEVERAL_NODES).unwrap_or(reason)).collect();
        Some(vec![node.node.to_string(), node.refused_by.as_ref()?.to_string(), reasons.join(", ")])
    };
    let titles = ["NODE", "REFUSED BY", "REASON"].map(str::to_owned).to_vec();
    std::iter::once(titles).chain(explanation.nodes.iter().filter_map(row)).collect()
}

/// Rows of the nodes that fit, the best first.
fn accepted(explanation: &Explanation) -> Vec<Vec<String>> {
    let mut nodes: Vec<&NodeExplanation> = explanation.nodes.iter().filter(|node| node.refused_by.is_none()).collect();
    nodes.sort_by_key(|node| std::cmp::Reverse(node.total()));
    let rules = nodes.first().into_iter().flat_map(|node| &node.scores);
    let rules =
        rules.map(
            |score| {
                if score.weight == 1 { score.rule.to_string() } else { format!("{}×{}", score.weight, score.rule) }
            },
        );
    let titles = ["NODE", "SCORE"].map(str::to_owned).into_iter().chain(rules).collect();
    let row = |node: &&NodeExplanation| {
        let scores = node.scores.iter().map(|score| score.score.to_string());
        [node.node.to_string(), node.total().to_string()].into_iter().chain(scores).collect()
    };
    std::iter::once(titles).chain(nodes.iter().map(row)).collect()
}

/// Formats the placement of a pod for programs.
pub(super) fn to_json(pod: &Value, placement: Option<&Placement>) -> Value {
    let explanation = placement.and_then(|placement| placement.explanation.as_ref());
    let node = |node: &NodeExplanation| {
        let scores =
            node.scores.iter().map(|one| json!({"rule": &*one.rule, "score": one.score, "weight": one.weight}));
        let is_accepted = node.refused_by.is_none();
        json!({
            "name": &*node.node, "refusedBy": node.refused_by.as_deref(), "reasons": node.reasons,
            "score": is_accepted.then(|| node.total()), "scores": scores.collect::<Vec<_>>(),
        })
    };
    let nodes = explanation.into_iter().flat_map(|explanation| &explanation.nodes).map(node);
    json!({
        "pod": text(pod, "/metadata/name"),
        "namespace": text(pod, "/metadata/namespace"),
        "node": pod["spec"]["nodeName"],
        "nominatedNode": pod["status"]["nominatedNodeName"],
        "obstacle": explanation.and_then(|explanation| explanation.obstacle.as_deref()),
        "nodes": nodes.collect::<Vec<_>>(),
    })
}
