//! Pod Security Standards, which a namespace demands by labels (plug-in `PodSecurity`).

use api::json;
use api::kind::Subresource;
use api::meta::Resource;
use api::status::Status;
use api::view::View;
use api_kinds::pod_security::{self, ExistingViolations, Level, Policy, Standard};
use serde_json::Value;

use super::{AdmissionResult, Review};
use crate::core::decode_record;
use crate::request_notes::annotate;

/// Most pods that are checked when a namespace demands more; as kube-apiserver.
const EXISTING_PODS_MAX: usize = 3000;
/// Kinds with a template of pods: group, plural, and the place of the template.
const TEMPLATES: &[(&str, &str, &str)] = &[
    ("", "podtemplates", "/template"),
    ("", "replicationcontrollers", "/spec/template"),
    ("apps", "deployments", "/spec/template"),
    ("apps", "replicasets", "/spec/template"),
    ("apps", "statefulsets", "/spec/template"),
    ("apps", "daemonsets", "/spec/template"),
    ("batch", "jobs", "/spec/template"),
    ("batch", "cronjobs", "/spec/jobTemplate/spec/template"),
];

/// Refuses pods that violate what their namespace enforces, and warns of templates of such pods.
pub(super) fn check(review: &Review<'_>, object: &Value, result: &mut AdmissionResult) -> Result<(), Status> {
    if !review.writes_object() {
        return Ok(());
    }
    if review.is_about("", "namespaces") {
        return check_namespace(review, object, result);
    }
    if review.is_below("", "pods") {
        let changes_spec =
            matches!(review.subresource, None | Some(Subresource::EphemeralContainers | Subresource::Resize));
        if changes_spec && review.old.is_none_or(|old| has_new_image(&object["spec"], &old["spec"])) {
            let policy = policy_of_namespace(review);
            enforce(review, policy.enforce, object)?;
            warn(policy, object, result);
        }
        return Ok(());
    }
    let template = TEMPLATES.iter().find(|(group, plural, _)| review.is_about(group, plural));
    if let Some(template) = template.and_then(|(_, _, place)| object.pointer(place)) {
        warn(policy_of_namespace(review), template, result);
    }
    Ok(())
}

fn policy_of_namespace(review: &Review<'_>) -> Policy {
    let namespace = review.view.find("", "namespaces", "", review.request.namespace);
    let labels = namespace.map_or(&[][..], |namespace| &namespace.header.labels);
    let (policy, errors) = Policy::of_labels(labels.iter().map(|(key, value)| (&**key, &**value)));
    if !errors.is_empty() {
        let errors = errors.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        annotate("pod-security.kubernetes.io/error", format!("Failed to parse policy: {errors}"));
    }
    policy
}

fn enforce(review: &Review<'_>, standard: Standard, pod: &Value) -> Result<(), Status> {
    annotate("pod-security.kubernetes.io/enforce-policy", standard.to_string());
    let violations = pod_security::violations(standard, pod);
    if violations.is_empty() {
        return Ok(());
    }
    let why = format!("violates PodSecurity \"{standard}\": {}", pod_security::describe(&violations));
    Err(review.forbidden(pod, &why))
}

/// Warns of a pod or template, and notes it for the audit log.
fn warn(policy: Policy, object: &Value, result: &mut AdmissionResult) {
    let describe = |standard: Standard| {
        let violations = pod_security::violations(standard, object);
        let described = pod_security::describe(&violations);
        (!violations.is_empty()).then(|| format!("would violate PodSecurity \"{standard}\": {described}"))
    };
    if let Some(violations) = describe(policy.audit) {
        annotate("pod-security.kubernetes.io/audit-violations", violations);
    }
    result.warnings.extend(describe(policy.warn));
}

/// Whether an update adds containers or changes an image. Whatever else can change in a pod makes it no less secure.
fn has_new_image(spec: &Value, old: &Value) -> bool {
    let images = |spec: &Value, list: &str| -> Vec<(String, String)> {
        let containers = json::items(spec, list).iter();
        containers
            .map(|entry| (json::text(entry, "/name").to_owned(), json::text(entry, "/image").to_owned()))
            .collect()
    };
    ["/containers", "/initContainers", "/ephemeralContainers"]
        .iter()
        .any(|list| images(spec, list) != images(old, list))
}

/// Refuses invalid labels, and warns of pods that violate what the namespace now enforces.
fn check_namespace(review: &Review<'_>, namespace: &Value, result: &mut AdmissionResult) -> Result<(), Status> {
    let policy = |namespace: &Value| {
        let labels = json::entries(namespace, "/metadata/labels");
        Policy::of_labels(labels.filter_map(|(key, value)| Some((key, value.as_str()?))))
    };
    let (new, errors) = policy(namespace);
    let old = review.old.map(policy);
    let has_old_errors = old.as_ref().is_some_and(|(_, old_errors)| *old_errors == errors);
    if !errors.is_empty() && !has_old_errors {
        return Err(Status::invalid("", "Namespace", review.object_name(namespace), &errors));
    }
    let Some((old, _)) = old else { return Ok(()) };
    let is_relaxed = new.enforce.version == old.enforce.version && new.enforce.level <= old.enforce.level;
    if new.enforce.level != Level::Privileged && !is_relaxed {
        result.warnings.extend(check_existing_pods(review.view, review.request.name, new.enforce)?);
    }
    Ok(())
}

fn check_existing_pods(view: &View, namespace: &str, standard: Standard) -> Result<Vec<String>, Status> {
    let pods = || view.list(&Resource::new("", "pods"), Some(namespace));
    let mut existing = ExistingViolations::default();
    for record in pods().take(EXISTING_PODS_MAX) {
        existing.add(record.key.name(), &pod_security::violations(standard, &decode_record(record)?));
    }
    let count = pods().count();
    let incomplete = (count > EXISTING_PODS_MAX).then(|| {
        format!(
            "new PodSecurity enforce level only checked against the first {EXISTING_PODS_MAX} of {count} existing pods"
        )
    });
    Ok(incomplete.into_iter().chain(existing.warnings(namespace, standard)).collect())
}
