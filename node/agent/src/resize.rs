//! Status and event messages of a pod's resize.

use k8s_openapi::api::core::v1::{Container, Pod, ResourceRequirements};
use node_client::pod;
use serde::Serialize;

use crate::allocation::PendingReason;

/// Status of a resize.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ResizeStatus {
    /// Reason why the requested resources are not allocated.
    pub pending: Option<PendingReason>,
    /// Generation of the pod name resources were allocated but are not applied to all containers yet.
    pub started_generation: Option<i64>,
}

/// The resources in an event's message, with the kubelet's order of fields.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Summary<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    resources: Option<Amounts<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    init_containers: Vec<ContainerSummary<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    containers: Vec<ContainerSummary<'a>>,
    generation: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<&'a str>,
}

#[derive(Serialize)]
struct ContainerSummary<'a> {
    name: &'a str,
    resources: Amounts<'a>,
}

#[derive(Serialize)]
struct Amounts<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    limits: Option<&'a std::collections::BTreeMap<String, k8s_openapi::apimachinery::pkg::api::resource::Quantity>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    requests: Option<&'a std::collections::BTreeMap<String, k8s_openapi::apimachinery::pkg::api::resource::Quantity>>,
}

/// Message of an event about a resize, with the requested resources.
pub(crate) fn event_message(outcome: &str, pod: &Pod, generation: i64, error: Option<&str>) -> String {
    let init_containers = pod.spec.iter().flat_map(pod::init_containers).map(container_summary).collect();
    let containers = pod.spec.iter().flat_map(|spec| &spec.containers).map(container_summary).collect();
    let resources = pod.spec.as_ref().and_then(|spec| spec.resources.as_ref()).map(amounts);
    let summary = Summary { resources, init_containers, containers, generation, error };
    match serde_json::to_string(&summary) {
        Ok(summary) => format!("Pod resize {outcome}: {summary}"),
        Err(_) => format!("Pod resize {outcome}"),
    }
}

fn container_summary(container: &Container) -> ContainerSummary<'_> {
    static NONE: ResourceRequirements = ResourceRequirements { claims: None, limits: None, requests: None };
    let resources = container.resources.as_ref().unwrap_or(&NONE);
    ContainerSummary { name: &container.name, resources: amounts(resources) }
}

fn amounts(resources: &ResourceRequirements) -> Amounts<'_> {
    Amounts { limits: resources.limits.as_ref(), requests: resources.requests.as_ref() }
}

/// Error for memory limits that would fall below the usage, in the kubelet's words. Takes name, new limit and usage of
/// each.
pub(crate) fn memory_decrease_error(decreases: &[(String, u64, u64)]) -> Option<String> {
    let errors: Vec<String> = decreases
        .iter()
        .filter(|(_, limit, used)| used >= limit)
        .map(|(name, limit, used)| {
            format!("attempting to set {name} memory limit ({limit}) below current usage ({used})")
        })
        .collect();
    match errors.as_slice() {
        [] => None,
        [one] => Some(format!("cannot decrease memory limits: {one}")),
        more => Some(format!("cannot decrease memory limits: [{}]", more.join(", "))),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn event_messages_list_resources_like_the_kubelets() {
        let container = |name: &str, cpu: &str| json!({"name": name, "resources": {"requests": {"cpu": cpu}, "limits": {"cpu": "1"}}});
        let mut sidecar = container("s", "2m");
        sidecar["restartPolicy"] = "Always".into();
        let pod =
            json!({"spec": {"initContainers": [container("i", "9m"), sidecar], "containers": [container("c", "1m")]}});
        let pod: Pod = serde_json::from_value(pod).unwrap();
        assert_eq!(
            event_message("started", &pod, 3, None),
            "Pod resize started: {\"initContainers\":[{\"name\":\"i\",\"resources\":{\"limits\":{\"cpu\":\"1\"},\"requests\":{\"cpu\":\"9m\"}}},\
             {\"name\":\"s\",\"resources\":{\"limits\":{\"cpu\":\"1\"},\"requests\":{\"cpu\":\"2m\"}}}],\
             \"containers\":[{\"name\":\"c\",\"resources\":{\"limits\":{\"cpu\":\"1\"},\"requests\":{\"cpu\":\"1m\"}}}],\"generation\":3}"
        );
        assert!(event_message("error", &pod, 3, Some("no")).ends_with(",\"generation\":3,\"error\":\"no\"}"));
    }

    #[test]
    fn a_memory_limit_below_the_usage_is_refused() {
        let of = |name: &str, limit, used| (name.to_owned(), limit, used);
        assert_eq!(memory_decrease_error(&[of("pod", 100, 99)]), None);
        let text = "cannot decrease memory limits: attempting to set pod memory limit (100) below current usage (100)";
        assert_eq!(
            memory_decrease_error(&[of("pod", 100, 100), of("container \"c\"", 200, 100)]).as_deref(),
            Some(text)
        );
        let both = memory_decrease_error(&[of("pod", 1, 2), of("container \"c\"", 1, 2)]).unwrap();
        let text = "cannot decrease memory limits: [attempting to set pod memory limit (1) below current usage (2), \
                    attempting to set container \"c\" memory limit (1) below current usage (2)]";
        assert_eq!(both, text);
    }
}
