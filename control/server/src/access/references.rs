//! References of a pod to other objects, by which its node may read them.

use api::json::Omitted;
use api::wasm_grants;
use serde_json::Value;

/// The largest parts of a running pod, none of which has a reference.
pub(super) const IRRELEVANT_FIELDS: Omitted = Omitted {
    fields: &[],
    below: &[
        ("metadata", Omitted::fields(&["managedFields"])),
        ("status", Omitted::fields(&["conditions", "containerStatuses", "initContainerStatuses"])),
    ],
};

/// Whether a pod refers to any object of the resource.
pub(crate) fn references_any(pod: &Value, resource: &str) -> bool {
    has_reference(&pod["spec"], resource, &|name| name.as_str().is_some_and(|name| !name.is_empty()))
        || !wasm_grants::referenced_names(pod, resource).is_empty()
}

/// Whether a pod refers to an object other than a PVC. References to Secrets and ConfigMaps have known field names, or are in an
/// annotation that grants them to a Wasm container.
pub(super) fn references(pod: &Value, resource: &str, name: &str) -> bool {
    // The status has the claims that were made from templates.
    has_reference(&pod["spec"], resource, &|value| value == name)
        || has_reference(&pod["status"]["resourceClaimStatuses"], resource, &|value| value == name)
        || wasm_grants::referenced_names(pod, resource).contains(name)
}

/// Searches the value for references to the resource, whose names have to match.
fn has_reference(value: &Value, resource: &str, matches: &dyn Fn(&Value) -> bool) -> bool {
    // Fields that contain a name.
    let name_fields: &[&str] = match resource {
        "secrets" => &["secretName"],
        "serviceaccounts" => &["serviceAccountName"],
        "resourceclaims" => &["resourceClaimName"],
        _ => &[],
    };
    // Fields that contain an object, or a list of objects, with a name.
    let object_fields: &[&str] = match resource {
        "secrets" => &["secretRef", "secretKeyRef", "secret", "imagePullSecrets", "nodePublishSecretRef"],
        "configmaps" => &["configMap", "configMapRef", "configMapKeyRef"],
        _ => &[],
    };
    let has_name = |value: &Value| match value {
        Value::Array(items) => items.iter().any(|item| matches(&item["name"])),
        object => matches(&object["name"]),
    };
    match value {
        Value::Object(fields) => fields.iter().any(|(field, value)| {
            (name_fields.contains(&field.as_str()) && matches(value))
                || (object_fields.contains(&field.as_str()) && has_name(value))
                || has_reference(value, resource, matches)
        }),
        Value::Array(items) => items.iter().any(|item| has_reference(item, resource, matches)),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::de::DeserializeSeed;
    use serde_json::json;

    #[test]
    fn references_are_found_in_all_fields_of_a_pod() {
        let spec = json!({
            "serviceAccountName": "sa",
            "imagePullSecrets": [{"name": "pull"}],
            "containers": [{"name": "container", "envFrom": [{"configMapRef": {"name": "env"}}],
                "env": [{"valueFrom": {"secretKeyRef": {"name": "key"}}}]}],
            "volumes": [{"secret": {"secretName": "vol"}}, {"projected": {"sources": [{"secret": {"name": "proj"}}]}}],
        });
        let annotations = json!({"wasm.bireme.dev/config.c": "granted", "wasm.bireme.dev/secrets.c": "n=by-name/k"});
        let status = json!({"resourceClaimStatuses": [{"name": "gpu", "resourceClaimName": "generated"}]});
        let pod = json!({"metadata": {"name": "p", "annotations": annotations}, "spec": spec, "status": status});
        let pod = IRRELEVANT_FIELDS.deserialize(pod).unwrap();

        for name in ["pull", "key", "vol", "proj", "by-name"] {
            assert!(references(&pod, "secrets", name), "{name}");
        }
        assert!(references(&pod, "configmaps", "env") && references(&pod, "configmaps", "granted"));
        assert!(references(&pod, "serviceaccounts", "sa"));
        assert!(references(&pod, "resourceclaims", "generated"));
        assert!(!references(&pod, "secrets", "container"));
        assert!(!references(&pod, "configmaps", "key") && !references(&pod, "configmaps", "by-name"));
    }
}
