//! Annotations of a pod that grant its Wasm containers access to ConfigMaps and Secrets.
//!
//! The node that fetches these objects, the server that authorizes it, and validation all parse the annotations here.

use std::collections::BTreeSet;

use serde_json::{Map, Value};
use std_ext::CollectBTree;

use crate::field_error::FieldError;

/// Prefix of annotations that name the `ConfigMap`s whose keys are a container's configuration, separated by commas,
/// later ones over earlier ones: `wasm.bireme.dev/config.<container>`.
pub const CONFIG_PREFIX: &str = "wasm.bireme.dev/config.";
/// Prefix of annotations that grant Secrets, separated by commas, each as `name=secret/key` with the name by which the
/// container asks for it: `wasm.bireme.dev/secrets.<container>`.
pub const SECRETS_PREFIX: &str = "wasm.bireme.dev/secrets.";
/// Prefix of annotations that name the `secret/key` with a container's runtime configuration:
/// `wasm.bireme.dev/runtime-config.<container>`.
pub const RUNTIME_CONFIG_PREFIX: &str = "wasm.bireme.dev/runtime-config.";

/// A key of a Secret, and the name by which a guest asks for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SecretGrant<'a> {
    /// Name that the guest uses.
    pub name: &'a str,
    /// Name of the Secret.
    pub secret: &'a str,
    /// Key in the Secret's data.
    pub key: &'a str,
}

/// An item of an annotation that is not of the form `name=secret/key`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a valid secret reference: expected `name=secret/key`")]
pub struct InvalidSecretGrant(String);

/// Returns the names of `ConfigMap`s in the value of a [`CONFIG_PREFIX`] annotation.
pub fn config_map_names(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|item| !item.is_empty())
}

/// Parses the items in the value of a [`SECRETS_PREFIX`] annotation.
pub fn secret_grants(text: &str) -> impl Iterator<Item = Result<SecretGrant<'_>, InvalidSecretGrant>> {
    config_map_names(text).map(|item| {
        let parts = item.split_once('=').and_then(|(name, target)| Some((name, target.split_once('/')?)));
        match parts {
            Some((name, (secret, key))) if ![name, secret, key].contains(&"") => Ok(SecretGrant { name, secret, key }),
            _ => Err(InvalidSecretGrant(item.to_owned())),
        }
    })
}

/// Returns the Secret and the key in the value of a [`RUNTIME_CONFIG_PREFIX`] annotation, if it has that form.
#[must_use]
pub fn runtime_config_source(text: &str) -> Option<(&str, &str)> {
    text.trim().split_once('/').filter(|(secret, key)| !secret.is_empty() && !key.is_empty())
}

/// Returns the names of the ConfigMaps or Secrets that a pod's annotations refer to. Malformed items are ignored.
#[must_use]
pub fn referenced_names<'a>(pod: &'a Value, resource: &str) -> BTreeSet<&'a str> {
    let values_with = |prefix: &'static str| {
        let annotations = annotations(pod).into_iter().flatten();
        annotations.filter(move |(name, _)| name.starts_with(prefix)).filter_map(|(_, value)| value.as_str())
    };
    match resource {
        "configmaps" => values_with(CONFIG_PREFIX).flat_map(config_map_names).collect_btree(),
        "secrets" => values_with(SECRETS_PREFIX)
            .flat_map(secret_grants)
            .filter_map(Result::ok)
            .map(|grant| grant.secret)
            .chain(values_with(RUNTIME_CONFIG_PREFIX).filter_map(runtime_config_source).map(|(secret, _)| secret))
            .collect_btree(),
        _ => BTreeSet::new(),
    }
}

/// Returns errors for changed annotations: a pod refers to the same objects all its life, as in its spec. Otherwise
/// whoever may only update a pod, such as its node, could read any object of its namespace.
pub fn validate_update(object: &Value, old: &Value) -> Vec<FieldError> {
    let value = |pod, name: &str| annotations(pod).and_then(|annotations| annotations.get(name));
    let names =
        [object, old].into_iter().filter_map(annotations).flat_map(Map::keys).filter(|name| is_grant_annotation(name));
    let names: BTreeSet<&String> = names.filter(|name| value(object, name) != value(old, name)).collect_btree();
    let detail = "cannot be changed after the pod is created: create a new pod instead";
    names.into_iter().map(|name| FieldError::forbidden(format!("metadata.annotations[{name}]"), detail)).collect()
}

fn is_grant_annotation(annotation: &str) -> bool {
    [CONFIG_PREFIX, SECRETS_PREFIX, RUNTIME_CONFIG_PREFIX].iter().any(|prefix| annotation.starts_with(prefix))
}

fn annotations(pod: &Value) -> Option<&Map<String, Value>> {
    pod.pointer("/metadata/annotations")?.as_object()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_secret_is_granted_by_name_and_key() {
        let read = |text| secret_grants(text).collect::<Result<Vec<_>, _>>();
        let grant = |name, secret, key| SecretGrant { name, secret, key };
        assert_eq!(read("a=s/k, b=s/other.key,"), Ok(vec![grant("a", "s", "k"), grant("b", "s", "other.key")]));
        assert_eq!(read(""), Ok(Vec::new()));
        for malformed in ["a", "a=s", "s/k", "=s/k", "a=/k", "a=s/"] {
            assert_eq!(read(malformed), Err(InvalidSecretGrant(malformed.to_owned())));
        }
    }

    fn pod(annotations: &Value) -> Value {
        json!({"metadata": {"name": "p", "annotations": annotations}})
    }

    #[test]
    fn annotations_name_config_maps_and_secrets() {
        let pod = pod(&json!({
            "wasm.bireme.dev/config.a": "one, two", "wasm.bireme.dev/config.b": "two,three",
            "wasm.bireme.dev/secrets.a": "x=keys/x,broken", "other": "four",
            "wasm.bireme.dev/runtime-config.a": "backends/config.toml",
        }));
        assert_eq!(referenced_names(&pod, "configmaps"), ["one", "three", "two"].into());
        assert_eq!(referenced_names(&pod, "secrets"), ["backends", "keys"].into());
        assert_eq!(referenced_names(&pod, "serviceaccounts"), BTreeSet::new());
        assert_eq!(referenced_names(&json!({}), "secrets"), BTreeSet::new());
    }

    #[test]
    fn the_grants_of_a_pod_cannot_change() {
        let check = |old: Value, new: Value, paths: &[&str]| {
            let errors = validate_update(&pod(&new), &pod(&old));
            assert_eq!(errors.iter().map(|error| &*error.path).collect::<Vec<_>>(), paths, "{old} {new}");
        };
        let granted = json!({"wasm.bireme.dev/secrets.a": "x=keys/x"});
        check(granted.clone(), granted.clone(), &[]);
        check(Value::Null, json!({"wasm.bireme.dev/outgoing-hosts.a": "*", "b": "c"}), &[]);
        let path = ["metadata.annotations[wasm.bireme.dev/secrets.a]"];
        check(Value::Null, granted.clone(), &path);
        check(granted.clone(), Value::Null, &path);
        let runtime_config = json!({"wasm.bireme.dev/runtime-config.a": "others/x"});
        check(Value::Null, runtime_config, &["metadata.annotations[wasm.bireme.dev/runtime-config.a]"]);
        check(granted, json!({"wasm.bireme.dev/secrets.a": "x=others/x"}), &path);
    }
}
