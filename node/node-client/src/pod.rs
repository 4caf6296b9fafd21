//! Fields of a pod's specification and metadata, and the restart policies of its containers.

use std::borrow::Cow;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Container, ContainerRestartRule, EphemeralContainer, Pod, PodSpec};

/// Source of a pod's manifest: `file`, `http`; pods of the API have none or `api`.
pub const CONFIG_SOURCE: &str = "kubernetes.io/config.source";
/// On a mirror pod: the hash of the static pod that it mirrors.
pub const CONFIG_MIRROR: &str = "kubernetes.io/config.mirror";

/// `restartPolicy`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestartPolicy {
    /// After every exit.
    Always,
    /// After a non-zero exit code.
    OnFailure,
    /// Never.
    Never,
}

impl RestartPolicy {
    fn parse(text: Option<&str>) -> Option<Self> {
        match text {
            Some("Always") => Some(Self::Always),
            Some("OnFailure") => Some(Self::OnFailure),
            Some("Never") => Some(Self::Never),
            _ => None,
        }
    }

    fn restarts(self, code: i32) -> bool {
        match self {
            Self::Always => true,
            Self::OnFailure => code != 0,
            Self::Never => false,
        }
    }
}

/// The pod's own policy; `Always` is the API's default.
pub fn restart_policy(spec: &PodSpec) -> RestartPolicy {
    RestartPolicy::parse(spec.restart_policy.as_deref()).unwrap_or(RestartPolicy::Always)
}

/// Role of a container in its pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ContainerRole {
    /// Runs to completion before others start.
    Init,
    /// An init container that keeps running beside the others (KEP-753).
    Sidecar,
    /// A container of `spec.containers`.
    Main,
    /// A debugging container (`kubectl debug`); it is started once.
    Ephemeral,
}

impl ContainerRole {
    /// The role of an init container.
    pub fn of_init(init: &Container) -> Self {
        if init.restart_policy.as_deref() == Some("Always") { Self::Sidecar } else { Self::Init }
    }

    /// Name of the field that lists containers of this role.
    pub(crate) fn spec_field(self) -> &'static str {
        match self {
            Self::Init | Self::Sidecar => "initContainers",
            Self::Main => "containers",
            Self::Ephemeral => "ephemeralContainers",
        }
    }
}

/// Whether a container that exited with this code is restarted: by the first of its own rules that matches the code
/// (KEP-5307), else by its own policy, else by its pod's.
pub fn should_restart(spec: &PodSpec, role: ContainerRole, container: &Container, code: i32) -> bool {
    let own_policy = RestartPolicy::parse(container.restart_policy.as_deref());
    match role {
        ContainerRole::Ephemeral => false,
        ContainerRole::Sidecar => true,
        // An init container that succeeded is complete.
        ContainerRole::Init if code == 0 => false,
        ContainerRole::Init | ContainerRole::Main => {
            restart_rule_action(container, code).is_some()
                || own_policy.unwrap_or_else(|| restart_policy(spec)).restarts(code)
        }
    }
}

/// Whether a container that exited with this code restarts all containers of its pod (KEP-5532).
pub fn should_restart_all(container: &Container, code: i32) -> bool {
    restart_rule_action(container, code) == Some("RestartAllContainers")
}

/// Whether one of the pod's containers has a rule that restarts all.
pub fn may_restart_all(spec: &PodSpec) -> bool {
    let mut rules = init_containers(spec)
        .iter()
        .chain(&spec.containers)
        .flat_map(|container| container.restart_policy_rules.iter().flatten());
    rules.any(|rule| rule.action == "RestartAllContainers")
}

/// Action of the first of a container's rules that matches the code. Rules count only beside a policy of the
/// container's own.
fn restart_rule_action(container: &Container, code: i32) -> Option<&str> {
    RestartPolicy::parse(container.restart_policy.as_deref())?;
    let mut rules = container.restart_policy_rules.iter().flatten();
    rules.find(|rule| rule_matches(rule, code)).map(|rule| rule.action.as_str())
}

fn rule_matches(rule: &ContainerRestartRule, code: i32) -> bool {
    let Some(codes) = &rule.exit_codes else { return false };
    let listed = codes.values.iter().flatten().any(|&value| value == code);
    match codes.operator.as_str() {
        "In" => listed,
        "NotIn" => !listed,
        _ => false,
    }
}

/// Whether an init container is a sidecar (KEP-753): it keeps running beside the others.
pub fn is_sidecar(init: &Container) -> bool {
    ContainerRole::of_init(init) == ContainerRole::Sidecar
}

/// Init containers, in order.
pub fn init_containers(spec: &PodSpec) -> &[Container] {
    spec.init_containers.as_deref().unwrap_or_default()
}

/// Ephemeral containers, in order, converted to containers.
pub fn ephemeral_containers(spec: &PodSpec) -> impl Iterator<Item = Container> {
    spec.ephemeral_containers.iter().flatten().map(as_container)
}

/// Image references of a pod's containers and volumes.
pub fn images(spec: &PodSpec) -> impl Iterator<Item = String> {
    let listed = init_containers(spec).iter().chain(&spec.containers).filter_map(|container| container.image.clone());
    let volumes = spec.volumes.iter().flatten().filter_map(|volume| volume.image.as_ref()?.reference.clone());
    listed.chain(ephemeral_containers(spec).filter_map(|container| container.image)).chain(volumes)
}

/// Image references of a pod's image volumes.
pub fn volume_images(spec: &PodSpec) -> impl Iterator<Item = &str> {
    spec.volumes.iter().flatten().filter_map(|volume| volume.image.as_ref()?.reference.as_deref())
}

/// A container of any role, by name.
pub fn find_container<'a>(spec: &'a PodSpec, name: &str) -> Option<(ContainerRole, Cow<'a, Container>)> {
    let containers = init_containers(spec).iter().map(|init| (ContainerRole::of_init(init), init));
    let mut containers = containers.chain(spec.containers.iter().map(|main| (ContainerRole::Main, main)));
    let container = containers.find(|(_, container)| container.name == name);
    container.map(|(role, container)| (role, Cow::Borrowed(container))).or_else(|| {
        let ephemeral_container =
            spec.ephemeral_containers.iter().flatten().find(|ephemeral| ephemeral.name == name)?;
        Some((ContainerRole::Ephemeral, Cow::Owned(as_container(ephemeral_container))))
    })
}

fn as_container(ephemeral: &EphemeralContainer) -> Container {
    let EphemeralContainer {
        args,
        command,
        env,
        env_from,
        image,
        image_pull_policy,
        name,
        resources,
        security_context,
        stdin,
        stdin_once,
        termination_message_path,
        termination_message_policy,
        tty,
        volume_devices,
        volume_mounts,
        working_dir,
        ..
    } = ephemeral.clone();
    // The API allows an ephemeral container none of the other fields: ports, probes, hooks, restarts.
    Container {
        args,
        command,
        env,
        env_from,
        image,
        image_pull_policy,
        name,
        resources,
        security_context,
        stdin,
        stdin_once,
        termination_message_path,
        termination_message_policy,
        tty,
        volume_devices,
        volume_mounts,
        working_dir,
        ..Container::default()
    }
}

/// The container that an ephemeral one debugs.
pub fn target_container<'a>(spec: &'a PodSpec, ephemeral: &str) -> Option<&'a str> {
    let ephemeral_container =
        spec.ephemeral_containers.iter().flatten().find(|container| container.name == ephemeral)?;
    ephemeral_container.target_container_name.as_deref().filter(|name| !name.is_empty())
}

/// `terminationGracePeriodSeconds`; 30 is the API's default.
pub fn grace(spec: &PodSpec) -> Duration {
    seconds_to_duration(spec.termination_grace_period_seconds.unwrap_or(30))
}

/// Seconds of the API; a negative number counts as 0.
pub fn seconds_to_duration(seconds: i64) -> Duration {
    Duration::from_secs(u64::try_from(seconds).unwrap_or(0))
}

/// Lowest priority of critical pods (`system-cluster-critical`).
pub const CRITICAL: i32 = 2_000_000_000;

/// The pod's priority. Static pods are at least `system-node-critical`.
pub fn priority(pod: &Pod) -> i32 {
    /// `system-node-critical`.
    const NODE_CRITICAL: i32 = 2_000_001_000;
    let own_priority = pod.spec.as_ref().and_then(|spec| spec.priority);
    if is_static(pod) { own_priority.unwrap_or(0).max(NODE_CRITICAL) } else { own_priority.unwrap_or(0) }
}

/// Whether the pod is critical, so that the node neither evicts nor preempts it.
pub fn is_critical(pod: &Pod) -> bool {
    priority(pod) >= CRITICAL
}

/// Whether a pod may be preempted by another one.
pub fn is_preemptible_by(pod: &Pod, to: &Pod) -> bool {
    priority(pod) < priority(to) && uid(pod) != uid(to)
}

/// Whether the API shows the pod as ended.
pub fn has_ended(pod: &Pod) -> bool {
    let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
    matches!(phase, Some("Succeeded" | "Failed"))
}

/// The pod's uid; every stored pod has one.
pub fn uid(pod: &Pod) -> &str {
    pod.metadata.uid.as_deref().unwrap_or_default()
}

/// The pod's namespace.
pub fn namespace(pod: &Pod) -> &str {
    pod.metadata.namespace.as_deref().unwrap_or_default()
}

/// The pod's name.
pub fn name(pod: &Pod) -> &str {
    pod.metadata.name.as_deref().unwrap_or_default()
}

/// The value of an annotation.
pub fn annotation<'a>(pod: &'a Pod, name: &str) -> Option<&'a str> {
    pod.metadata.annotations.as_ref()?.get(name).map(String::as_str)
}

/// Whether a pod is static: it runs without the API. Any user can set the annotation, but pods of the API have a revision.
pub fn is_static(pod: &Pod) -> bool {
    let is_of_node = annotation(pod, CONFIG_SOURCE).is_some_and(|source| source != "api");
    is_of_node && pod.metadata.resource_version.is_none() && !is_mirror(pod)
}

/// Whether a pod of the API is a mirror pod of a static one.
pub fn is_mirror(pod: &Pod) -> bool {
    annotation(pod, CONFIG_MIRROR).is_some()
}

/// The name of a pod in the kubelet's messages.
pub fn full_name(pod: &Pod) -> String {
    format!("{}_{}({})", name(pod), namespace(pod), uid(pod))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn check(pod: &str, list: &str, container: Value, restarted: &[i32], stopped: &[i32]) {
        let mut spec = json!({ "restartPolicy": pod, "containers": [] });
        spec[list] = json!([container]);
        let spec: PodSpec = serde_json::from_value(spec).unwrap();
        let (role, parsed) = find_container(&spec, "c").unwrap();
        for (codes, expected) in [(restarted, true), (stopped, false)] {
            for &code in codes {
                assert_eq!(
                    should_restart(&spec, role, &parsed, code),
                    expected,
                    "{pod}, {list}, {container}: code {code}"
                );
            }
        }
    }

    #[test]
    fn rules_and_policies_of_a_container_override_those_of_its_pod() {
        let plain = || json!({ "name": "c" });
        let with_policy = |policy: &str| json!({ "name": "c", "restartPolicy": policy });
        let rule = |operator: &str| {
            let codes = json!({ "operator": operator, "values": [42] });
            json!({ "name": "c", "restartPolicy": "Never", "restartPolicyRules": [{ "action": "Restart", "exitCodes": codes }] })
        };
        check("Always", "containers", plain(), &[0, 1], &[]);
        check("OnFailure", "containers", plain(), &[1], &[0]);
        check("Never", "containers", plain(), &[], &[0, 1]);
        check("Never", "containers", with_policy("OnFailure"), &[1], &[0]);
        check("Always", "containers", rule("In"), &[42], &[0, 1]);
        check("Always", "containers", rule("NotIn"), &[0, 1], &[42]);
        check("Always", "initContainers", plain(), &[1], &[0]);
        check("Never", "initContainers", plain(), &[], &[0, 1]);
        check("Never", "initContainers", rule("In"), &[42], &[0, 1]);
        check("Never", "initContainers", with_policy("Always"), &[0, 1], &[]);
        let all = json!({ "name": "c", "restartPolicy": "Never", "restartPolicyRules": [
            { "action": "RestartAllContainers", "exitCodes": { "operator": "In", "values": [42] } }] });
        check("Never", "containers", all.clone(), &[42], &[0, 1]);
        let all: Container = serde_json::from_value(all).unwrap();
        assert_eq!([42, 1].map(|code| should_restart_all(&all, code)), [true, false]);
        check("Always", "ephemeralContainers", plain(), &[], &[0, 1]);
    }
}
