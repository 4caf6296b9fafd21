//! Warnings about the containers of a pod.

use std::collections::BTreeSet;

use api::field::Field;

use super::fractional_bytes_warning;
use crate::pod_spec::annotations::{APP_ARMOR, SECCOMP_CONTAINER, app_armor_profile};

/// Lists of containers in the order of warnings, which is that of their start.
const LISTS: [&str; 3] = ["initContainers", "containers", "ephemeralContainers"];

/// All containers of a pod.
pub(super) fn all<'a>(spec: &Field<'a>) -> impl Iterator<Item = Field<'a>> {
    LISTS.into_iter().filter_map(|list| spec.get(list)).flat_map(|list| list.items())
}

/// Warnings about one container.
pub(super) fn warnings(
    container: &Field<'_>,
    annotations: &Field<'_>,
    app_armor_warning: impl Fn(&Field<'_>) -> Option<String>,
) -> Vec<String> {
    let annotation = annotations.entry(&format!("{SECCOMP_CONTAINER}{}", container.at("name").text()));
    let resources = container.at("resources");
    let mut warnings: Vec<String> = seccomp_warning(container, &annotation).into_iter().collect();
    warnings.extend(app_armor_warning(container));
    for resource in ["memory", "ephemeral-storage"] {
        let amounts = ["limits", "requests"].map(|list| resources.at(list).entry(resource));
        warnings.extend(amounts.iter().filter_map(fractional_bytes_warning));
    }
    warnings.extend(hidden_variable_warnings(&container.at("env")));
    warnings
}

/// Warns about an annotation for seccomp if the pod's spec or the container does not have the field.
pub(super) fn seccomp_warning(owner: &Field<'_>, annotation: &Field<'_>) -> Option<String> {
    let has_field = owner.at("securityContext").at("seccompProfile").is_set();
    let detail = r#"non-functional in v1.27+; use the "seccompProfile" field instead"#;
    (annotation.is_set() && !has_field).then(|| format!("{}: {detail}", annotation.path()))
}

/// Warnings about the annotations of a Pod for AppArmor. Its containers have the fields for them already, so whoever sets
/// both is warned too.
pub(super) fn app_armor_warnings(pod: &Field<'_>) -> Vec<String> {
    let warning = |container: Field<'_>| {
        let (annotation, warning) = app_armor_annotation(pod, &container)?;
        let field = container.at("securityContext").at("appArmorProfile");
        let is_derived = app_armor_profile(annotation.text()).as_ref() == Some(field.value);
        if is_derived { Some(warning) } else { app_armor_warning(pod, &container) }
    };
    all(&pod.at("spec")).filter_map(warning).collect()
}

/// A container's annotation for AppArmor, if it has one, and the warning about it.
fn app_armor_annotation<'a>(pod: &Field<'a>, container: &Field<'_>) -> Option<(Field<'a>, String)> {
    let annotations = pod.get("metadata")?.get("annotations")?;
    let name = format!("{APP_ARMOR}{}", container.at("name").text());
    let annotation = Some(annotations.entry(&name)).filter(Field::is_set)?;
    let detail = r#"deprecated since v1.30; use the "appArmorProfile" field instead"#;
    let warning = format!("{}: {detail}", annotation.path());
    Some((annotation, warning))
}

/// Warns about a container's annotation for AppArmor if neither the container nor its pod has the field.
pub(super) fn app_armor_warning(pod: &Field<'_>, container: &Field<'_>) -> Option<String> {
    let (_, warning) = app_armor_annotation(pod, container)?;
    let owners = [&pod.at("spec"), container];
    let has_field = owners.iter().any(|owner| owner.at("securityContext").at("appArmorProfile").is_set());
    (!has_field).then_some(warning)
}

/// Warnings about variables that replace an earlier one without a reference to it, such as `PATH=/a:$(PATH)`.
fn hidden_variable_warnings(variables: &Field<'_>) -> Vec<String> {
    let mut seen = BTreeSet::new();
    let repeated = variables.items().filter(|variable| !seen.insert(variable.at("name").text()));
    let hides = repeated.filter_map(|variable| {
        let name = variable.at("name").text();
        let value = variable.at("value").text();
        let reference = format!("$({name})");
        let extends = !variable.at("valueFrom").is_set() && value != reference && value.contains(&reference);
        let detail = format!("hides previous definition of {name:?}, which may be dropped when using apply");
        (!extends).then(|| format!("{}: {detail}", variable.path()))
    });
    hides.collect()
}
