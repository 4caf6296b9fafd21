//! Defaults that Kubernetes' admission plug-ins set in new pods: service account and tolerations.

use api::status::Status;
use serde_json::{Value, json};

use super::{AdmissionResult, Review, mirror};

/// Seconds that a pod stays on a node that is not ready or unreachable (plug-in `DefaultTolerationSeconds`).
const TOLERATION_SECONDS: u32 = 300;
/// Taints of nodes that are not ready or unreachable.
const NODE_TAINTS: [&str; 2] = ["node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable"];

/// Adds the tolerations that every pod has. Also those of an update, whose author may have left them out.
pub(super) fn set_default_tolerations(
    review: &Review<'_>,
    pod: &mut Value,
    _: &mut AdmissionResult,
) -> Result<(), Status> {
    if review.writes_object() && review.is_about("", "pods") && !mirror::is_mirror(pod) {
        // Updates of anything else leave the tolerations as they are.
        let is_kept = review.old.is_some_and(|old| old["spec"]["tolerations"] == pod["spec"]["tolerations"]);
        if !is_kept {
            add_tolerations(pod);
        }
    }
    Ok(())
}

pub(super) fn add_tolerations(pod: &mut Value) {
    let Some(spec) = pod.get_mut("spec").and_then(Value::as_object_mut) else { return };
    let tolerations = spec.entry("tolerations").or_insert_with(|| json!([]));
    let Some(tolerations) = tolerations.as_array_mut() else { return };
    for taint in NODE_TAINTS {
        if !tolerations.iter().any(|toleration| tolerates(toleration, taint)) {
            tolerations.push(json!({
                "key": taint, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": TOLERATION_SECONDS,
            }));
        }
    }
}

fn tolerates(toleration: &Value, taint: &str) -> bool {
    let text = |field: &str| toleration[field].as_str().unwrap_or_default();
    (text("key") == taint || text("key").is_empty()) && matches!(text("effect"), "" | "NoExecute")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_gets_defaults_for_missing_fields_only() {
        let mut pod = json!({"spec": {"tolerations": [{"operator": "Exists"}]}});
        add_tolerations(&mut pod);
        assert_eq!(pod["spec"], json!({"tolerations": [{"operator": "Exists"}]}));
        let mut pod = json!({"spec": {}});
        add_tolerations(&mut pod);
        assert_eq!(pod["spec"]["tolerations"].as_array().unwrap().len(), 2);
    }
}
