//! Validation of pod templates and of their selectors.

use api::field::{Errors, Field};
use api::field_error::FieldError;
use api::selector::LabelSelector;
use serde_json::{Value, json};

use crate::metadata;

use super::affinity::validate_label_selector;
use super::{annotations, rules};

/// Validates a `template`. Errors are in the order of Kubernetes.
pub(crate) fn validate_template(template: &Field<'_>) -> Errors {
    let meta = template.at("metadata");
    let pod_annotations = meta.at("annotations").reported_at(&template.at("annotations"));
    let pod = template.at("spec");
    let mut errors = metadata::validate_labels(&meta.at("labels").reported_at(&template.at("labels")));
    errors.extend(metadata::validate_annotations(&pod_annotations));
    errors.extend(annotations::validate(&pod_annotations, &pod));
    errors.extend(rules::validate_template_spec(&pod));
    errors.extend(annotations::validate_matches_fields(&pod_annotations, &pod));
    let ephemeral = pod.at("ephemeralContainers");
    if !ephemeral.is_empty() {
        errors.push(ephemeral.forbidden("ephemeral containers not allowed in pod template"));
    }
    errors
}

/// Validates a template whose pods get a volume for each of `claims`, which replaces a volume of the same name, and
/// whose `hostname` and `subdomain` are replaced too.
pub(crate) fn validate_template_with_claims(path: &Field<'_>, claims: &[Value]) -> Errors {
    let mut filled = path.value.clone();
    if let Some(spec) = filled.get_mut("spec").and_then(Value::as_object_mut) {
        spec.remove("hostname");
        spec.remove("subdomain");
        let names: Vec<&str> = claims.iter().filter_map(|claim| claim["metadata"]["name"].as_str()).collect();
        let template_volumes = spec.get("volumes").and_then(Value::as_array).into_iter().flatten();
        let template_volumes =
            template_volumes.filter(|volume| !names.iter().any(|name| volume["name"] == *name)).cloned();
        let claim_volumes =
            names.iter().map(|name| json!({"name": name, "persistentVolumeClaim": {"claimName": name}}));
        let volumes: Vec<Value> = template_volumes.chain(claim_volumes).collect();
        spec.insert("volumes".into(), volumes.into());
    }
    validate_template(&path.with_value(&filled))
}

/// Validates a required `selector`; `when_empty` is the message for one that matches everything.
pub(crate) fn validate_selector(selector: &Field<'_>, when_empty: &str) -> Errors {
    if !selector.is_set() {
        return vec![selector.required("")];
    }
    let mut errors = validate_label_selector(selector);
    errors.extend(validate_selector_not_empty(selector, when_empty));
    errors
}

/// Returns an error if the selector matches everything.
pub(crate) fn validate_selector_not_empty(selector: &Field<'_>, when_empty: &str) -> Option<FieldError> {
    let empty = selector.at("matchLabels").is_empty() && selector.at("matchExpressions").is_empty();
    (selector.is_set() && empty).then(|| selector.invalid(when_empty))
}

/// Returns an error if the `selector` does not match the labels of the `template`. A missing selector matches nothing.
pub(crate) fn validate_selector_matches(selector: &Value, template: &Field<'_>) -> Option<FieldError> {
    let labels = template.at("metadata").at("labels");
    let matches = match LabelSelector::from_value(selector) {
        Ok(parsed) => !selector.is_null() && parsed.matches_labels(labels.value),
        // Malformed selectors are reported separately.
        Err(_) => true,
    };
    (!matches).then(|| labels.invalid("`selector` does not match template `labels`"))
}

/// Validates that pods of a `kind` run forever: no other restart policy, and no deadline.
pub(crate) fn validate_runs_forever(template: &Field<'_>, kind: &str) -> Errors {
    let pod = template.at("spec");
    let mut errors: Errors = pod.at("restartPolicy").one_of(&["Always"]).into_iter().collect();
    let deadline = pod.at("activeDeadlineSeconds");
    if deadline.is_set() {
        errors.push(deadline.forbidden(format!("activeDeadlineSeconds in {kind} is not Supported")));
    }
    errors
}

/// Validates `selector` and `template` of a Deployment or ReplicaSet. Kubernetes has the same messages for both.
pub(crate) fn validate_selector_and_template(spec: &Field<'_>) -> Errors {
    let selector = spec.at("selector");
    let template = spec.at("template");
    let mut errors = validate_selector(&selector, "empty selector is invalid for deployment");
    if LabelSelector::from_value(selector.value).is_err() {
        errors.push(selector.invalid("invalid label selector"));
    }
    errors.extend(validate_selector_matches(selector.value, &template));
    errors.extend(validate_template(&template));
    errors.extend(validate_runs_forever(&template, "ReplicaSet"));
    errors
}
