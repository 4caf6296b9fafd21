//! Annotations of pods with a meaning, most of which fields have replaced.

use api::field::{Errors, Field};
use api::field_error::FieldError;
use api::json;
use serde_json::{Value, json};

use crate::volume::validate_descending_path;

use super::ALL_CONTAINER_LISTS;
use super::ephemeral::MIRROR_ANNOTATION;
use super::tolerations::validate_tolerations;

/// Annotation for the cost of deleting a pod, compared to others of its ReplicaSet.
const DELETION_COST: &str = "controller.kubernetes.io/pod-deletion-cost";
/// Deprecated annotation for tolerations.
const TOLERATIONS: &str = "scheduler.alpha.kubernetes.io/tolerations";
/// Deprecated annotations for security profiles, the last two with the name of a container.
pub(crate) const SECCOMP_POD: &str = "seccomp.security.alpha.kubernetes.io/pod";
pub(crate) const SECCOMP_CONTAINER: &str = "container.seccomp.security.alpha.kubernetes.io/";
pub(crate) const APP_ARMOR: &str = "container.apparmor.security.beta.kubernetes.io/";

/// Validates the annotations of a pod or pod template with this spec.
pub(super) fn validate(annotations: &Field<'_>, spec: &Field<'_>) -> Errors {
    let mut errors = validate_tolerations_annotation(annotations);
    for (key, entry) in annotations.entries() {
        let text = entry.text();
        if key == MIRROR_ANNOTATION && spec.at("nodeName").is_empty() {
            errors.push(entry.invalid("must set spec.nodeName if mirror pod annotation is set"));
        }
        if key == DELETION_COST && !is_deletion_cost(text) {
            errors.push(entry.invalid("must be a 32bit integer"));
        }
        if key == SECCOMP_POD || key.starts_with(SECCOMP_CONTAINER) {
            errors.extend(validate_seccomp(&entry.reported_at(&annotations.at(key))));
        } else if let Some(container) = key.strip_prefix(APP_ARMOR) {
            let exists = ALL_CONTAINER_LISTS
                .iter()
                .flat_map(|list| spec.at(list).items())
                .any(|candidate| candidate.at("name").text() == container);
            if !exists {
                errors.push(entry.invalid_part(container, "container not found"));
            }
            let valid = matches!(text, "" | "runtime/default" | "unconfined") || text.starts_with("localhost/");
            if !valid {
                errors.push(entry.invalid(format!("invalid AppArmor profile name: {text:?}")));
            }
        }
    }
    errors
}

/// Turns the annotations of a new pod for AppArmor into the fields that replaced them. Only those take effect.
pub(crate) fn apply_app_armor_annotations(pod: &mut Value) {
    let has_annotations = json::entries(pod, "/metadata/annotations").any(|(key, _)| key.starts_with(APP_ARMOR));
    if !has_annotations || json::text(pod, "/spec/os/name") == "windows" {
        return;
    }
    let annotations = pod["metadata"]["annotations"].clone();
    let of_pod = pod["spec"]["securityContext"]["appArmorProfile"].clone();
    let Some(spec) = pod.get_mut("spec") else { return };
    for list in ALL_CONTAINER_LISTS {
        for container in json::items_mut(spec, list) {
            let annotation = annotations[format!("{APP_ARMOR}{}", json::text(container, "/name"))].as_str();
            let is_unset = container["securityContext"]["appArmorProfile"].is_null();
            let profile = annotation.and_then(app_armor_profile).filter(|profile| is_unset && *profile != of_pod);
            if let Some(profile) = profile
                && let Some(context) = json::object_entry(container, "securityContext")
            {
                context.insert("appArmorProfile".to_owned(), profile);
            }
        }
    }
}

/// The field for an annotation; `None` if the annotation has no effect.
pub(crate) fn app_armor_profile(annotation: &str) -> Option<Value> {
    match annotation {
        "runtime/default" => Some(json!({"type": "RuntimeDefault"})),
        "unconfined" => Some(json!({"type": "Unconfined"})),
        _ => {
            let name = annotation.strip_prefix("localhost/").filter(|name| !name.is_empty())?;
            Some(json!({"type": "Localhost", "localhostProfile": name}))
        }
    }
}

/// Validates tolerations in the annotation, which have no effect.
fn validate_tolerations_annotation(annotations: &Field<'_>) -> Errors {
    let text = annotations.entry(TOLERATIONS);
    if text.is_empty() {
        return Errors::new();
    }
    match serde_json::from_str::<Vec<Value>>(text.text()) {
        Ok(parsed) => {
            validate_tolerations(&annotations.with_value(&parsed.into()).reported_at(&annotations.at(TOLERATIONS)))
        }
        Err(error) => vec![annotations.invalid_part(TOLERATIONS, error.to_string())],
    }
}

/// Whether the text is a 32-bit integer in canonical form.
fn is_deletion_cost(text: &str) -> bool {
    text.parse::<i32>().is_ok_and(|number| number.to_string() == text)
}

fn validate_seccomp(entry: &Field<'_>) -> Errors {
    match entry.text() {
        "runtime/default" | "docker/default" | "unconfined" => Errors::new(),
        text => match text.strip_prefix("localhost/") {
            // Kubernetes validates and reports the path alone.
            Some(path) => validate_descending_path(&entry.with_value(&path.into())),
            None => vec![entry.invalid("must be a valid seccomp profile")],
        },
    }
}

/// Validates that annotations and fields agree.
pub(super) fn validate_matches_fields(annotations: &Field<'_>, spec: &Field<'_>) -> Errors {
    if annotations.is_empty() {
        return Errors::new();
    }

    let pod = spec.at("securityContext");
    let mut errors = Errors::new();
    errors.extend(validate_profile_match(&annotations.entry(SECCOMP_POD), &pod.at("seccompProfile"), "seccomp"));
    let windows = spec.at("os").at("name").text() == "windows";
    for container in ALL_CONTAINER_LISTS.iter().flat_map(|list| spec.at(list).items()) {
        let context = container.at("securityContext");
        let named = |prefix: &str| annotations.entry(&format!("{prefix}{}", container.at("name").text()));
        errors.extend(validate_profile_match(&named(SECCOMP_CONTAINER), &context.at("seccompProfile"), "seccomp"));
        if windows {
            continue;
        }
        let container_profile = context.at("appArmorProfile");
        let profile = if container_profile.is_set() {
            container_profile.clone()
        } else {
            pod.at("appArmorProfile").reported_at(&container_profile)
        };
        errors.extend(validate_profile_match(&named(APP_ARMOR), &profile, "apparmor"));
    }
    errors
}

fn validate_profile_match(annotation: &Field<'_>, profile: &Field<'_>, subject: &str) -> Option<FieldError> {
    if !annotation.is_set() || !profile.is_set() {
        return None;
    }
    let kind = profile.at("type");
    let file = profile.at("localhostProfile");
    let text = annotation.text();
    let same_kind = match kind.text() {
        "Unconfined" => text == "unconfined",
        "RuntimeDefault" => text == "runtime/default" || subject == "seccomp" && text == "docker/default",
        "Localhost" => text.starts_with("localhost/"),
        _ => true,
    };
    if !same_kind {
        return Some(kind.forbidden(format!("{subject} type in annotation and field must match")));
    }
    let other_file = kind.text() == "Localhost" && text.strip_prefix("localhost/") != file.value.as_str();
    other_file.then(|| file.forbidden(format!("{subject} profile in annotation and field must match")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;

    #[test]
    fn tolerations_in_an_annotation_are_validated() {
        let errors = |text: &str| {
            let object = json!({"annotations": {TOLERATIONS: text}});
            let errors = validate_tolerations_annotation(&Field::root(&object).at("annotations"));
            errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
        };
        assert_eq!(errors(r#"[{"key": "a", "operator": "Exists"}]"#), "");
        expect![[r#"annotations.scheduler.alpha.kubernetes.io/tolerations[0].key: Invalid value: "a b": name part must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character (e.g. 'MyName',  or 'my.name',  or '123-abc', regex used for validation is '([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]')"#]].assert_eq(&errors(r#"[{"key": "a b", "operator": "Exists"}]"#));
        expect![[r#"annotations: Invalid value: "scheduler.alpha.kubernetes.io/tolerations": expected value at line 1 column 1"#]].assert_eq(&errors("soon"));
    }

    /// Requests to Kubernetes 1.34 and its answers.
    #[test]
    fn annotations_for_app_armor_become_fields() {
        let check = |annotation: &str, of_pod: &Value, expected: Value| {
            let mut pod = json!({"metadata": {"annotations": {format!("{APP_ARMOR}a"): annotation}},
                "spec": {"securityContext": {"appArmorProfile": of_pod}, "containers": [{"name": "a"}]}});
            apply_app_armor_annotations(&mut pod);
            assert_eq!(pod["spec"]["containers"][0]["securityContext"]["appArmorProfile"], expected);
        };
        let default = json!({"type": "RuntimeDefault"});
        check("localhost/x", &Value::Null, json!({"type": "Localhost", "localhostProfile": "x"}));
        check("runtime/default", &Value::Null, default.clone());
        check("runtime/default", &default, Value::Null);
        check("unconfined", &default, json!({"type": "Unconfined"}));
        check("", &Value::Null, Value::Null);
    }
}
