//! The identity of a pod: its name, ordinal, host name and volumes.

use api::change::Change;
use serde_json::{Value, json};

use super::{REVISION_LABEL, StatefulPod, StatefulSetInfo, claims};
use crate::objects::{patch, pod_from_template};
use crate::template_history::TemplateRevision;

/// Label with the name of the pod, so that a Service can select a single one.
const NAME_LABEL: &str = "statefulset.kubernetes.io/pod-name";
/// Label with the ordinal of the pod.
const INDEX_LABEL: &str = "apps.kubernetes.io/pod-index";

/// The ordinal in a pod's name; `None` if it is not `SET-ORDINAL`.
pub(super) fn ordinal(set: &str, pod: &str) -> Option<i64> {
    let digits = pod.strip_prefix(set)?.strip_prefix('-')?;
    let ordinal: i32 = digits.parse().ok()?;
    // Neither a sign nor leading zeros.
    (ordinal.to_string() == digits).then_some(ordinal.into())
}

/// The pod with that ordinal and template.
pub(super) fn new_pod(set: &StatefulSetInfo<'_>, revision: &TemplateRevision, ordinal: i64) -> Value {
    let name = pod_name(set, ordinal);
    let mut pod = pod_from_template(set.record, ("apps/v1", "StatefulSet"), &revision.template(), &name);
    pod["metadata"]["labels"][REVISION_LABEL] = json!(revision.name);
    pod["metadata"]["labels"][NAME_LABEL] = json!(name);
    pod["metadata"]["labels"][INDEX_LABEL] = json!(ordinal.to_string());
    pod["spec"]["hostname"] = json!(name);
    if let Some(service) = set.spec.service_name.as_deref().filter(|service| !service.is_empty()) {
        pod["spec"]["subdomain"] = json!(service);
    } else if let Some(spec) = pod["spec"].as_object_mut() {
        spec.remove("subdomain");
    }
    let claims = set.claims.iter().map(|template| {
        let claim = json!({"claimName": claims::claim_name(set, template, ordinal)});
        json!({"name": template["metadata"]["name"], "persistentVolumeClaim": claim})
    });
    // A claim takes precedence over a volume of the same name.
    let is_claim = |volume: &&Value| set.claims.iter().any(|claim| claim["metadata"]["name"] == volume["name"]);
    let others = api::json::items(&pod, "/spec/volumes").iter().filter(|volume| !is_claim(volume)).cloned();
    let volumes: Vec<Value> = claims.chain(others).collect();
    if !volumes.is_empty() {
        pod["spec"]["volumes"] = volumes.into();
    }
    pod
}

pub(super) fn pod_name(set: &StatefulSetInfo<'_>, ordinal: i64) -> String {
    format!("{}-{ordinal}", set.record.key.name())
}

/// The change that gives an adopted pod its labels, if it lacks them.
pub(super) fn restore_labels(pod: &StatefulPod<'_>) -> Option<Change> {
    let name = pod.record.key.name();
    let labels = json!({NAME_LABEL: name, INDEX_LABEL: pod.ordinal.to_string()});
    (pod.record.label(NAME_LABEL) != Some(name))
        .then(|| patch(pod.record, None, json!({"metadata": {"labels": labels}})))
}
