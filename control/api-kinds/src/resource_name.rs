//! Names of resources such as `cpu`, and the quantities that are valid for them.

use api::field::{Errors, Field};
use api::name;
use api::quantity::Quantity;

/// Resources that a container can request.
const CONTAINER_RESOURCES: &[&str] = &["cpu", "memory", "ephemeral-storage"];
/// Further resources that a quota can limit.
const QUOTA_RESOURCES: &[&str] = &[
    "requests.cpu",
    "requests.memory",
    "requests.storage",
    "requests.ephemeral-storage",
    "limits.cpu",
    "limits.memory",
    "limits.ephemeral-storage",
];
/// Resources of a quota that count objects.
const COUNTED_RESOURCES: &[&str] = &[
    "pods",
    "resourcequotas",
    "services",
    "replicationcontrollers",
    "secrets",
    "configmaps",
    "persistentvolumeclaims",
    "services.nodeports",
    "services.loadbalancers",
];

/// Whether the resource is memory in huge pages.
pub(crate) fn is_huge_pages(name: &str) -> bool {
    name.starts_with("hugepages-")
}

/// Whether the resource is defined by Kubernetes itself.
pub(crate) fn is_native(name: &str) -> bool {
    !name.contains('/') || name.contains("kubernetes.io/")
}

/// Whether it is the valid name of an extended resource, such as a device.
#[must_use]
pub fn is_extended(name: &str) -> bool {
    !is_native(name) && !name.starts_with("requests.") && name::qualified(&format!("requests.{name}")).is_empty()
}

/// Whether its limit may exceed its request.
pub(crate) fn allows_overcommit(name: &str) -> bool {
    is_native(name) && !is_huge_pages(name)
}

/// Whether a quota can limit it.
pub(crate) fn is_quota_resource(name: &str) -> bool {
    [CONTAINER_RESOURCES, QUOTA_RESOURCES, COUNTED_RESOURCES].iter().any(|names| names.contains(&name))
        || is_huge_pages(name.strip_prefix("requests.").unwrap_or(name))
}

/// Returns all errors in an entry's key as the name of any resource.
pub(crate) fn validate(entry: &Field<'_>, name: &str) -> Errors {
    let errors = name::qualified(name);
    if !errors.is_empty() {
        return errors.into_iter().map(|message| entry.invalid_part(name, message)).collect();
    }
    let is_known = name.contains('/') || name == "storage" || is_quota_resource(name);
    let message = "must be a standard resource type or fully qualified";
    (!is_known).then(|| entry.invalid_part(name, message)).into_iter().collect()
}

/// Like [`validate`], for resources that a container can request.
pub(crate) fn validate_for_container(entry: &Field<'_>, name: &str) -> Errors {
    let mut errors = validate(entry, name);
    if !name.contains('/') {
        if !CONTAINER_RESOURCES.contains(&name) && !is_huge_pages(name) {
            errors.push(entry.invalid_part(name, "must be a standard resource for containers"));
        }
    } else if !is_native(name) && !is_extended(name) {
        errors.push(entry.invalid_part(name, "doesn't follow extended resource name standard"));
    }
    errors
}

/// Like [`validate`], for resources that a quota can limit.
pub(crate) fn validate_for_quota(entry: &Field<'_>, name: &str) -> Errors {
    let mut errors = validate(entry, name);
    if !name.contains('/') && !is_quota_resource(name) {
        errors.push(entry.invalid_part(name, "must be a standard resource for quota"));
    }
    errors
}

/// Returns all errors in a quantity of the resource.
pub(crate) fn validate_amount(entry: &Field<'_>, name: &str) -> Errors {
    match Quantity::from_value(entry.value) {
        Err(error) => vec![entry.invalid(error.to_string())],
        Ok(quantity) => {
            let mut errors = Errors::new();
            if quantity.is_negative() {
                errors.push(entry.invalid("must be greater than or equal to 0"));
            }
            if (COUNTED_RESOURCES.contains(&name) || is_extended(name)) && !quantity.rounded_to_milli().is_whole() {
                errors.push(entry.invalid("must be an integer"));
            }
            errors
        }
    }
}

/// Like [`validate_amount`], but the quantity must be greater than zero.
pub(crate) fn validate_positive_amount(entry: &Field<'_>, name: &str) -> Errors {
    let errors = validate_amount(entry, name);
    let is_not_positive = Quantity::from_value(entry.value).is_ok_and(|quantity| quantity <= Quantity::ZERO);
    if errors.is_empty() && is_not_positive { vec![entry.invalid("must be greater than zero")] } else { errors }
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;
    use serde_json::json;

    #[test]
    fn containers_and_quotas_have_their_own_resources() {
        let object = json!({"cpu": "1", "pods": "1.5", "storage": "-1", "foo": "1", "a.io/gpu": "500m", "a b": "x",
            "requests.a.io/gpu": "1", "requests.hugepages-2Mi": "1", "kubernetes.io/batch-cpu": "100m"});
        let errors_of = |rule: fn(&Field<'_>, &str) -> Errors| {
            let errors = Field::root(&object).entries().flat_map(|(name, entry)| {
                let mut errors = rule(&entry, name);
                errors.extend(validate_amount(&entry, name));
                errors
            });
            errors.map(|error| error.to_string().chars().take(90).collect::<String>()).collect::<Vec<_>>().join("\n")
        };
        expect![[r#"
            [a b]: Invalid value: "a b": name part must consist of alphanumeric characters, '-', '_' o
            [a b]: Invalid value: "a b": must be a standard resource for containers
            [a b]: Invalid value: "x": quantities must match the regular expression '^([+-]?[0-9.]+)([
            [a.io/gpu]: Invalid value: "500m": must be an integer
            [foo]: Invalid value: "foo": must be a standard resource type or fully qualified
            [foo]: Invalid value: "foo": must be a standard resource for containers
            [pods]: Invalid value: "pods": must be a standard resource for containers
            [pods]: Invalid value: "1.5": must be an integer
            [requests.a.io/gpu]: Invalid value: "requests.a.io/gpu": doesn't follow extended resource 
            [requests.hugepages-2Mi]: Invalid value: "requests.hugepages-2Mi": must be a standard reso
            [storage]: Invalid value: "storage": must be a standard resource for containers
            [storage]: Invalid value: "-1": must be greater than or equal to 0"#]]
        .assert_eq(&errors_of(validate_for_container));
        expect![[r#"
            [a b]: Invalid value: "a b": name part must consist of alphanumeric characters, '-', '_' o
            [a b]: Invalid value: "a b": must be a standard resource for quota
            [a b]: Invalid value: "x": quantities must match the regular expression '^([+-]?[0-9.]+)([
            [a.io/gpu]: Invalid value: "500m": must be an integer
            [foo]: Invalid value: "foo": must be a standard resource type or fully qualified
            [foo]: Invalid value: "foo": must be a standard resource for quota
            [pods]: Invalid value: "1.5": must be an integer
            [storage]: Invalid value: "storage": must be a standard resource for quota
            [storage]: Invalid value: "-1": must be greater than or equal to 0"#]]
        .assert_eq(&errors_of(validate_for_quota));
    }
}
