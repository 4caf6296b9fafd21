//! The dense class of Wasm pods, and what such a pod gives up.

pub(crate) use api::runtime_class::WASM_DENSE as CLASS;
use k8s_openapi::api::core::v1::{Pod, PodSpec};
use node_client::pod;

/// Reason of the event and of the condition of dense pods, whose message is [`limitations`].
pub(crate) const REASON: &str = "SharedProcess";

/// Whether a pod is of the dense class.
pub(crate) fn is_dense(spec: &PodSpec) -> bool {
    spec.runtime_class_name.as_deref() == Some(CLASS)
}

/// Guarantees that a dense pod does without.
pub(crate) fn limitations(pod: &Pod) -> String {
    format!(
        "Shares one process, its user and one CPU core with the other {CLASS} pods of namespace {}. If that process \
         exits, the containers of all these pods are restarted. The process is limited to the sum of their CPU limits, \
         if all have one. CPU requests are not enforced.",
        pod::namespace(pod)
    )
}
