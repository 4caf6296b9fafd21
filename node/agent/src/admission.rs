//! Admission of pods by the node's state, decided once when the node first sees a pod: a pure function.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use api::node_affinity::{self, NodeLabels};
use api::taints::Taint;
use k8s_openapi::api::core::v1::{AppArmorProfile, Node, Pod, PodSpec, Toleration};
use node_client::pod;

use crate::allocation::Shortage;
use crate::node_state::{NodeState, Pressure};
use crate::sysctls::{SharedNamespaces, UnsafeSysctls};

/// A rejected pod: `status.reason` and message, in Kubernetes' words.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Rejection {
    /// `status.reason`, and the event's.
    pub reason: Cow<'static, str>,
    /// The event's message.
    pub message: String,
}

impl Rejection {
    fn new(reason: &'static str, message: impl Into<String>) -> Self {
        Self { reason: reason.into(), message: message.into() }
    }

    /// A pod that the scheduler would not have bound to this node.
    fn by_predicate(name: &'static str, why: &str) -> Self {
        Self::new(name, format!("Predicate {name} failed: {why}"))
    }
}

impl From<&Shortage> for Rejection {
    fn from(shortage: &Shortage) -> Self {
        match shortage {
            Shortage::Resource(insufficient) => {
                Self { reason: format!("OutOf{}", insufficient.resource).into(), message: insufficient.to_string() }
            }
            Shortage::HostPort => {
                Self::by_predicate("NodePorts", "node(s) didn't have free ports for the requested pod ports")
            }
        }
    }
}

/// Abilities of the node that pods can ask for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NodeAbilities<'a> {
    /// The kernel has `AppArmor`.
    pub app_armor: bool,
    /// Containers can have exactly the supplemental groups of their pod (KEP-3619).
    pub strict_groups: bool,
    /// Sysctls that pods may set beyond the safe ones.
    pub sysctls: &'a UnsafeSysctls,
}

/// A node, by its name and labels.
pub(crate) struct LabelledNode<'a>(pub &'a str, pub &'a Node);

impl NodeLabels for LabelledNode<'_> {
    fn name(&self) -> &str {
        self.0
    }
    fn label(&self, key: &str) -> Option<&str> {
        self.1.metadata.labels.as_ref()?.get(key).map(String::as_str)
    }
}

/// Node selector and required node affinity of a pod; `None` if it has neither.
fn required_affinity(pod: &Pod) -> Option<(&BTreeMap<String, String>, serde_json::Value)> {
    static ANY: BTreeMap<String, String> = BTreeMap::new();
    let spec = pod.spec.as_ref()?;
    let selector = spec.node_selector.as_ref().unwrap_or(&ANY);
    let affinity = spec.affinity.as_ref().and_then(|affinity| affinity.node_affinity.as_ref());
    let required = affinity.filter(|affinity| affinity.required_during_scheduling_ignored_during_execution.is_some());
    // Serializing an object that came from the API cannot fail.
    let affinity_value =
        required.map(|affinity| serde_json::to_value(affinity).unwrap_or_default()).unwrap_or_default();
    (!selector.is_empty() || required.is_some()).then_some((selector, affinity_value))
}

/// Whether the pod must be checked against the Node object: it depends on labels, the node has a `NoExecute` taint, or
/// the pod named the node itself, past the scheduler.
pub(crate) fn depends_on_node(pod: &Pod, state: &NodeState) -> bool {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let is_scheduled = conditions.any(|condition| condition.type_ == "PodScheduled" && condition.status == "True");
    required_affinity(pod).is_some() || (!pod::is_static(pod) && (!is_scheduled || state.has_no_execute_taint))
}

/// The taints of a node that keep pods from running on it.
pub(crate) fn no_execute_taints(node: &Node) -> impl Iterator<Item = Taint<'_>> {
    let taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
    taints.filter(|taint| taint.effect == "NoExecute").map(|taint| Taint {
        key: &taint.key,
        value: taint.value.as_deref().unwrap_or_default(),
        effect: &taint.effect,
    })
}

/// Checks the pod against the Node object: its node selector and affinity, and the node's taints. Static pods tolerate
/// every taint.
pub(crate) fn check_node(pod: &Pod, name: &str, node: &Node) -> Result<(), Rejection> {
    if let Some((selector, affinity)) = required_affinity(pod) {
        let selector = selector.iter().map(|(key, value)| (key.as_str(), value.as_str()));
        if !node_affinity::matches_node(selector, &affinity, &LabelledNode(name, node)) {
            return Err(Rejection::by_predicate("NodeAffinity", node_affinity::MISMATCH));
        }
    }
    if !pod::is_static(pod) && no_execute_taints(node).any(|taint| !tolerates(pod, taint)) {
        let why = "node(s) had taints that the pod didn't tolerate";
        return Err(Rejection::by_predicate("TaintToleration", why));
    }
    Ok(())
}

/// Checks a pod against the node's state and abilities, except for its labels, taints and resources.
pub(crate) fn admit(pod: &Pod, abilities: NodeAbilities<'_>, state: &NodeState) -> Result<(), Rejection> {
    let Some(spec) = &pod.spec else { return Ok(()) };
    if state.shutting_down {
        return Err(Rejection::new("NodeShutdown", "Pod was rejected as the node is shutting down."));
    }
    check_pressure(pod, &state.pressures)?;
    check_system(pod, spec)?;
    let security = spec.security_context.as_ref();
    let groups = security.and_then(|security| security.supplemental_groups_policy.as_deref());
    if groups == Some("Strict") && !abilities.strict_groups {
        let message = "SupplementalGroupsPolicy=Strict is not supported in this node";
        return Err(Rejection::new("SupplementalGroupsPolicyNotSupported", message));
    }
    let sysctls = security.and_then(|security| security.sysctls.as_deref()).unwrap_or_default();
    let shared = SharedNamespaces { net: spec.host_network.unwrap_or(false), ipc: spec.host_ipc.unwrap_or(false) };
    for sysctl in sysctls {
        if let Err(why) = abilities.sysctls.admit(&sysctl.name, shared) {
            return Err(Rejection::new("SysctlForbidden", format!("forbidden sysctl: {why}")));
        }
    }
    if !abilities.app_armor && profiles(spec).any(|profile| profile.type_ != "Unconfined") {
        return Err(Rejection::new("AppArmor", "Cannot enforce AppArmor: AppArmor is not enabled on the host"));
    }
    Ok(())
}

/// Refuses pods for other operating systems.
fn check_system(pod: &Pod, spec: &PodSpec) -> Result<(), Rejection> {
    const SYSTEM: &str = "linux";
    let label = pod.metadata.labels.as_ref().and_then(|labels| labels.get("kubernetes.io/os"));
    if label.is_some_and(|label| label != SYSTEM) {
        let message = "Failed to admit pod as the `kubernetes.io/os` label doesn't match node label";
        return Err(Rejection::new("PodOSSelectorNodeLabelDoesNotMatch", message));
    }
    if spec.os.as_ref().is_some_and(|system| system.name != SYSTEM) {
        return Err(Rejection::new("PodOSNotSupported", "Failed to admit pod as the OS field doesn't match node OS"));
    }
    Ok(())
}

/// Checks a pod against the node's pressures. Under memory pressure, pods are admitted that request memory or tolerate
/// the pressure; under any other, only critical pods.
fn check_pressure(pod: &Pod, conditions: &BTreeSet<Pressure>) -> Result<(), Rejection> {
    if conditions.is_empty() || pod::is_critical(pod) {
        return Ok(());
    }
    let class = pod.status.as_ref().and_then(|status| status.qos_class.as_deref());
    let taint = Taint { key: "node.kubernetes.io/memory-pressure", value: "", effect: "NoSchedule" };
    let tolerant = tolerates(pod, taint);
    let only_memory = conditions.iter().all(|condition| *condition == Pressure::Memory);
    if only_memory && (class != Some("BestEffort") || tolerant) {
        return Ok(());
    }
    let names: Vec<&str> = conditions.iter().map(|condition| condition.name()).collect();
    Err(Rejection::new("Evicted", format!("The node had condition: [{}]. ", names.join(" "))))
}

/// Whether the pod tolerates the taint.
fn tolerates(pod: &Pod, taint: Taint<'_>) -> bool {
    let matches = |toleration: &Toleration| {
        let toleration = api::taints::Toleration {
            key: toleration.key.as_deref().unwrap_or_default(),
            exists: toleration.operator.as_deref() == Some("Exists"),
            value: toleration.value.as_deref().unwrap_or_default(),
            effect: toleration.effect.as_deref().unwrap_or_default(),
        };
        api::taints::tolerates(toleration, taint)
    };
    pod.spec.iter().flat_map(|spec| spec.tolerations.iter().flatten()).any(matches)
}

/// AppArmor profiles of the pod and its containers.
fn profiles(spec: &PodSpec) -> impl Iterator<Item = &AppArmorProfile> {
    let containers = spec.containers.iter().chain(pod::init_containers(spec));
    let containers = containers.filter_map(|container| container.security_context.as_ref()?.app_armor_profile.as_ref());
    let pod_profile = spec.security_context.as_ref().and_then(|security| security.app_armor_profile.as_ref());
    containers.chain(pod_profile)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Admits a pod to a node without special abilities.
    fn admit_plain(pod: &Pod, state: &NodeState) -> Result<(), Rejection> {
        let sysctls = UnsafeSysctls::default();
        admit(pod, NodeAbilities { app_armor: false, strict_groups: false, sysctls: &sysctls }, state)
    }

    fn check(spec: Value, expected: Result<(), (&'static str, &str)>) {
        let mut spec = spec;
        spec["containers"] = json!([{ "name": "c" }]);
        let pod = serde_json::from_value(json!({ "spec": spec })).unwrap();
        let expected = expected.map_err(|(reason, message)| Rejection::new(reason, message));
        assert_eq!(admit_plain(&pod, &NodeState::default()), expected);
    }

    fn with_sysctl(name: &str) -> Value {
        json!({ "securityContext": { "sysctls": [{ "name": name, "value": "1" }] } })
    }

    #[test]
    fn only_safe_sysctls_of_own_namespaces_are_admitted() {
        check(with_sysctl("net.ipv4.tcp_syncookies"), Ok(()));
        check(
            with_sysctl("kernel.msgmax"),
            Err(("SysctlForbidden", "forbidden sysctl: \"kernel.msgmax\" not allowlisted")),
        );
        let mut shared = with_sysctl("net.ipv4.tcp_syncookies");
        shared["hostNetwork"] = true.into();
        let why = "forbidden sysctl: \"net.ipv4.tcp_syncookies\" not allowed with host Net enabled";
        check(shared, Err(("SysctlForbidden", why)));
    }

    /// Message of the rejection by a node under these pressures.
    fn refused(conditions: &[Pressure], class: &str, spec: Value) -> Option<String> {
        let pod = serde_json::from_value(json!({ "spec": spec, "status": { "qosClass": class } })).unwrap();
        let state = NodeState { pressures: conditions.iter().copied().collect(), ..NodeState::default() };
        admit_plain(&pod, &state).err().map(|rejection| format!("{}: {}", rejection.reason, rejection.message))
    }

    #[test]
    fn a_node_under_pressure_admits_only_tolerant_pods() {
        let plain = || json!({ "containers": [] });
        let tolerant = json!({ "containers": [], "tolerations": [{ "operator": "Exists" }] });
        let critical = json!({ "containers": [], "priority": 2_000_000_000 });
        let memory = [Pressure::Memory];
        let both = [Pressure::Memory, Pressure::Disk];
        let evicted = |names: &str| Some(format!("Evicted: The node had condition: [{names}]. "));
        assert_eq!(refused(&[], "BestEffort", plain()), None);
        assert_eq!(refused(&memory, "BestEffort", plain()), evicted("MemoryPressure"));
        assert_eq!(refused(&memory, "Burstable", plain()), None);
        assert_eq!(refused(&memory, "BestEffort", tolerant.clone()), None);
        assert_eq!(refused(&both, "Burstable", tolerant), evicted("MemoryPressure DiskPressure"));
        assert_eq!(refused(&both, "BestEffort", critical), None);
    }

    #[test]
    fn a_node_that_shuts_down_rejects_pods() {
        let pod = serde_json::from_value(json!({ "spec": { "containers": [] } })).unwrap();
        let state = NodeState { shutting_down: true, ..NodeState::default() };
        assert_eq!(admit_plain(&pod, &state).unwrap_err().reason, "NodeShutdown");
    }

    #[test]
    fn a_pod_is_rejected_by_a_node_with_other_labels_or_taints() {
        let taint = |key: &str, effect: &str| json!({ "key": key, "effect": effect });
        let check = |spec: Value, taints: &[Value], expected: Option<&str>| {
            let pod = serde_json::from_value(json!({ "spec": spec })).unwrap();
            let node = json!({ "metadata": { "labels": { "zone": "a" } }, "spec": { "taints": taints } });
            let refused = check_node(&pod, "n", &serde_json::from_value(node).unwrap()).err();
            let refused = refused.map(|refused| format!("{}: {}", refused.reason, refused.message));
            assert_eq!(refused.as_deref(), expected);
        };
        let refused = "NodeAffinity: Predicate NodeAffinity failed: node(s) didn't match Pod's node affinity/selector";
        let zone = |value: &str| json!({ "nodeSelectorTerms": [{ "matchExpressions": [{ "key": "zone", "operator": "In", "values": [value] }] }] });
        let required = |value: &str| json!({ "containers": [], "affinity": { "nodeAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": zone(value) } } });
        let plain = json!({ "containers": [] });
        check(plain.clone(), &[], None);
        check(json!({ "containers": [], "nodeSelector": { "zone": "a" } }), &[], None);
        check(json!({ "containers": [], "nodeSelector": { "zone": "b" } }), &[], Some(refused));
        check(required("a"), &[], None);
        check(required("b"), &[], Some(refused));
        let refused =
            "TaintToleration: Predicate TaintToleration failed: node(s) had taints that the pod didn't tolerate";
        check(plain.clone(), &[taint("repair", "NoSchedule")], None);
        check(plain, &[taint("repair", "NoExecute")], Some(refused));
        let tolerant = json!({ "containers": [], "tolerations": [{ "key": "repair", "operator": "Exists" }] });
        check(tolerant, &[taint("repair", "NoExecute")], None);
    }

    #[test]
    fn pods_for_other_systems_and_missing_abilities_are_rejected() {
        let why = "Failed to admit pod as the OS field doesn't match node OS";
        check(json!({ "os": { "name": "windows" } }), Err(("PodOSNotSupported", why)));
        check(json!({ "os": { "name": "linux" } }), Ok(()));
        let why = "SupplementalGroupsPolicy=Strict is not supported in this node";
        let groups = |policy: &str| json!({ "securityContext": { "supplementalGroupsPolicy": policy } });
        check(groups("Strict"), Err(("SupplementalGroupsPolicyNotSupported", why)));
        check(groups("Merge"), Ok(()));
    }

    #[test]
    fn app_armor_profiles_need_a_kernel_with_app_armor() {
        let with = |kind: &str| json!({ "securityContext": { "appArmorProfile": { "type": kind } } });
        check(with("Unconfined"), Ok(()));
        let why = "Cannot enforce AppArmor: AppArmor is not enabled on the host";
        check(with("RuntimeDefault"), Err(("AppArmor", why)));
    }
}
