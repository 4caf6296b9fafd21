//! Resource limits of containers and pods, and the OOM score.

use k8s_openapi::api::core::v1::{Container, Pod, PodSpec, ResourceRequirements};
use runtime_contract::{Limits, QosClass};

/// The priority class of pods that a node cannot do without.
const NODE_CRITICAL: &str = "system-node-critical";
/// `oom_score_adj` of containers that the kernel kills last.
const GUARANTEED_SCORE: i32 = -997;

use node_client::{pod, quantity};

use crate::resources::Resources;

/// The limits of one container.
pub(crate) fn of_container(spec: &PodSpec, container: &Container) -> Limits {
    let container_limits = container.resources.as_ref().map(from_requirements).unwrap_or_default();
    let effective = Resources::effective(spec, container).to_requirements();
    let effective = effective.as_ref().map(from_requirements).unwrap_or_default();
    // Unlike other resources, huge pages are only for containers that request them (manage-hugepages in the Kubernetes
    // documentation), or whose pod does for all of them.
    let pod = spec.resources.as_ref().map(from_requirements).unwrap_or_default();
    let huge = |container_limits: Option<u64>, pod: Option<u64>| {
        container_limits.or(if pod.is_some() { None } else { Some(0) })
    };
    Limits {
        cpu_limit_milli: effective.cpu_limit_milli,
        memory: effective.memory,
        huge_2mi: huge(container_limits.huge_2mi, pod.huge_2mi),
        huge_1gi: huge(container_limits.huge_1gi, pod.huge_1gi),
        ..container_limits
    }
}

/// The QoS class that the API server wrote into the pod's status.
pub(crate) fn qos(pod: &Pod) -> QosClass {
    match pod.status.as_ref().and_then(|status| status.qos_class.as_deref()) {
        Some("Guaranteed") => QosClass::Guaranteed,
        Some("Burstable") => QosClass::Burstable,
        _ => QosClass::BestEffort,
    }
}

fn from_requirements(resources: &ResourceRequirements) -> Limits {
    let limits = resources.limits.as_ref();
    let requests = resources.requests.as_ref();
    let milli = |quantity| quantity::milli(quantity).and_then(|milli| u64::try_from(milli).ok());
    let cpu_limit_milli = limits.and_then(|limits| limits.get("cpu")).and_then(milli).filter(|&milli| milli > 0);
    let huge = |name: &str| limits.and_then(|limits| limits.get(name)).and_then(quantity::units);
    Limits {
        cpu_request_milli: requests.and_then(|requests| requests.get("cpu")).and_then(milli).or(cpu_limit_milli),
        cpu_limit_milli,
        memory: limits.and_then(|limits| limits.get("memory")).and_then(quantity::units).filter(|&bytes| bytes > 0),
        pids: None,
        huge_2mi: huge("hugepages-2Mi"),
        huge_1gi: huge("hugepages-1Gi"),
    }
}

/// Limits of all containers together: the largest sum of those that run at the same time; none for a resource that one
/// container may use without limit. `spec.resources` overrides (KEP-2837). The overhead of the sandbox comes on top.
pub(crate) fn of_pod(spec: &PodSpec) -> Limits {
    let mut together = Vec::new();
    // Each init container runs beside the sidecars before it.
    let mut stages = Vec::new();
    for init in pod::init_containers(spec) {
        let limits = of_container(spec, init);
        if pod::is_sidecar(init) {
            together.push(limits);
        } else {
            stages.push([together.as_slice(), &[limits]].concat());
        }
    }
    together.extend(spec.containers.iter().map(|container| of_container(spec, container)));

    let pod_level = spec.resources.as_ref().map(from_requirements).unwrap_or_default();
    let limit_of_all = |limit: fn(&Limits) -> Option<u64>| {
        let sum =
            |stage: &[Limits]| stage.iter().try_fold(0_u64, |sum, limits| Some(sum.saturating_add(limit(limits)?)));
        stages.iter().try_fold(sum(&together)?, |largest, stage| Some(largest.max(sum(stage)?)))
    };
    let requested: u64 = together.iter().filter_map(|limits| limits.cpu_request_milli).sum();
    let overhead = |resource| spec.overhead.as_ref().and_then(|overhead| overhead.get(resource));
    let cpu_overhead =
        overhead("cpu").and_then(quantity::milli).and_then(|milli| u64::try_from(milli).ok()).unwrap_or(0);
    let memory_overhead = overhead("memory").and_then(quantity::units).unwrap_or(0);
    let cpu_request = pod_level.cpu_request_milli.unwrap_or(requested) + cpu_overhead;
    let cpu_limit = pod_level.cpu_limit_milli.or_else(|| limit_of_all(|limits| limits.cpu_limit_milli));
    let memory = pod_level.memory.or_else(|| limit_of_all(|limits| limits.memory));
    Limits {
        cpu_request_milli: (cpu_request > 0).then_some(cpu_request),
        cpu_limit_milli: cpu_limit.map(|limit| limit.saturating_add(cpu_overhead)),
        memory: memory.map(|limit| limit.saturating_add(memory_overhead)),
        pids: None,
        huge_2mi: pod_level.huge_2mi.or_else(|| limit_of_all(|limits| limits.huge_2mi)),
        huge_1gi: pod_level.huge_1gi.or_else(|| limit_of_all(|limits| limits.huge_1gi)),
    }
}

/// `oom_score_adj` by QoS class ("Node-pressure eviction" in the Kubernetes documentation). Pod-level requests beyond
/// those of the containers count for each container in equal parts (KEP-2837). A sidecar is killed no earlier than the
/// containers that need it (KEP-753).
pub(super) fn oom_score_adj(pod: &Pod, container: &Container, memory: u64) -> i32 {
    let spec = pod.spec.as_ref();
    if spec.and_then(|spec| spec.priority_class_name.as_deref()) == Some(NODE_CRITICAL) {
        return GUARANTEED_SCORE;
    }
    match qos(pod) {
        QosClass::Guaranteed => return GUARANTEED_SCORE,
        QosClass::BestEffort => return 1000,
        QosClass::Burstable => {}
    }
    let request = |resources: &ResourceRequirements| {
        let requests = resources.requests.as_ref().or(resources.limits.as_ref());
        requests.and_then(|requests| requests.get("memory")).and_then(quantity::units)
    };
    let request_of = |container: &Container| container.resources.as_ref().and_then(request).unwrap_or(0);
    let regular = || spec.into_iter().flat_map(|spec| &spec.containers);
    let init = || spec.into_iter().flat_map(pod::init_containers);
    let all = || regular().chain(init());
    let pod_level = spec.and_then(|spec| spec.resources.as_ref()).and_then(request).unwrap_or(0);
    let spare = pod_level.saturating_sub(all().map(request_of).sum());
    let parts = u64::try_from(all().count()).unwrap_or(u64::MAX).max(1);
    let is_sidecar = init().any(|init| init.name == container.name && pod::is_sidecar(init));
    let needed_by = regular().map(request_of).min().filter(|_| is_sidecar).unwrap_or(0);
    let requested = request_of(container).max(needed_by) + spare / parts;
    let request_share = requested.saturating_mul(1000).checked_div(memory).unwrap_or(0);
    i32::try_from(1000_u64.saturating_sub(request_share)).unwrap_or(3).clamp(3, 999)
}
