//! `ConfigMap`s and Secrets that a pod grants a Wasm container by annotation.

use std::collections::BTreeMap;

use api::wasm_grants::{self, CONFIG_PREFIX, RUNTIME_CONFIG_PREFIX, SECRETS_PREFIX};
use k8s_openapi::api::core::v1::{Container, Pod};
use node_client::pod;
use runtime_contract::Secret;

use super::env::object;
use super::{ConfigError, FetchedObjects};

/// Largest total size of either kind's values, in bytes. A container's record holds them twice, secrets in hexadecimal,
/// and has 4 MiB.
const VALUES_MAX: usize = 512 << 10;

/// Value of a container's annotation; empty without one.
pub(super) fn annotation<'a>(pod: &'a Pod, container: &Container, prefix: &str) -> &'a str {
    let annotations = pod.metadata.annotations.as_ref();
    annotations.and_then(|all| all.get(&format!("{prefix}{}", container.name))).map_or("", String::as_str)
}

/// Merged keys of all granted `ConfigMap`s.
///
/// # Errors
/// If a `ConfigMap` is missing, or the values are too large.
pub(super) fn config(
    pod: &Pod,
    container: &Container,
    objects: &FetchedObjects,
) -> Result<Vec<(String, String)>, ConfigError> {
    let mut keys = BTreeMap::new();
    for name in wasm_grants::config_map_names(annotation(pod, container, CONFIG_PREFIX)) {
        let map = object(&objects.config_maps, name).ok_or_else(|| ConfigError::ConfigMap(name.to_owned()))?;
        keys.extend(map.data.iter().flatten());
    }
    check_size(container, CONFIG_PREFIX, keys.values().map(|value| value.len()).sum())?;
    Ok(keys.into_iter().map(|(key, value)| (key.clone(), value.clone())).collect())
}

/// Granted secrets, by the names that the guest uses.
///
/// # Errors
/// If the annotation is invalid, a Secret or one of its keys is missing, or the values are too large.
pub(super) fn secrets(
    pod: &Pod,
    container: &Container,
    objects: &FetchedObjects,
) -> Result<Vec<(String, Secret)>, ConfigError> {
    let mut named = BTreeMap::new();
    for grant in wasm_grants::secret_grants(annotation(pod, container, SECRETS_PREFIX)) {
        let grant = grant.map_err(|error| invalid_annotation(container, SECRETS_PREFIX, error.to_string()))?;
        named.insert(grant.name.to_owned(), secret_value(pod, objects, grant.secret, grant.key)?);
    }
    check_size(container, SECRETS_PREFIX, named.values().map(|value| value.len()).sum())?;
    Ok(named.into_iter().map(|(name, value)| (name, value.to_vec().into())).collect())
}

/// Text of the container's runtime configuration, if it has one.
///
/// # Errors
/// If the annotation is invalid, the Secret or its key is missing, or the text is too large.
pub(super) fn runtime_config(
    pod: &Pod,
    container: &Container,
    objects: &FetchedObjects,
) -> Result<Option<Secret>, ConfigError> {
    let source = annotation(pod, container, RUNTIME_CONFIG_PREFIX);
    if source.is_empty() {
        return Ok(None);
    }

    let invalid = || invalid_annotation(container, RUNTIME_CONFIG_PREFIX, "expected `secret/key`".to_owned());
    let (secret, key) = wasm_grants::runtime_config_source(source).ok_or_else(invalid)?;
    let text = secret_value(pod, objects, secret, key)?;
    check_size(container, RUNTIME_CONFIG_PREFIX, text.len())?;
    Ok(Some(text.to_vec().into()))
}

fn secret_value<'a>(pod: &Pod, objects: &'a FetchedObjects, name: &str, key: &str) -> Result<&'a [u8], ConfigError> {
    let secret = object(&objects.secrets, name).ok_or_else(|| ConfigError::Secret(name.to_owned()))?;
    let value = secret.data.as_ref().and_then(|data| data.get(key)).ok_or_else(|| ConfigError::Key {
        key: key.to_owned(),
        kind: "Secret",
        namespace: pod::namespace(pod).to_owned(),
        name: name.to_owned(),
    })?;
    Ok(&value.0)
}

fn check_size(container: &Container, prefix: &str, length: usize) -> Result<(), ConfigError> {
    if length <= VALUES_MAX {
        return Ok(());
    }
    let why = format!("it grants {length} bytes, more than {VALUES_MAX}: mount large values as files");
    Err(invalid_annotation(container, prefix, why))
}

fn invalid_annotation(container: &Container, prefix: &str, why: String) -> ConfigError {
    ConfigError::Annotation { name: format!("{prefix}{}", container.name), why }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;

    use super::*;
    use crate::spec::references;

    fn fetched_objects() -> FetchedObjects {
        let map = |data| Some(Arc::new(serde_json::from_value(json!({ "data": data })).unwrap()));
        let secret = json!({ "data": { "k": "c2VjcmV0", "raw": "/w==" } });
        FetchedObjects {
            config_maps: [
                ("one".to_owned(), map(json!({ "color": "red", "size": "5" }))),
                ("two".to_owned(), map(json!({ "color": "blue" }))),
                ("large".to_owned(), map(json!({ "x": "y".repeat(VALUES_MAX + 1) }))),
            ]
            .into(),
            secrets: [("s".to_owned(), Some(Arc::new(serde_json::from_value(secret).unwrap())))].into(),
            ..FetchedObjects::default()
        }
    }

    /// The granted values of container `c`, or the error.
    fn granted(name: &str, text: &str) -> String {
        let annotations = json!({ format!("wasm.bireme.dev/{name}.c"): text, "wasm.bireme.dev/config.other": "gone" });
        let pod = json!({ "metadata": { "namespace": "ns", "annotations": annotations },
            "spec": { "containers": [{ "name": "c" }] } });
        let pod: Pod = serde_json::from_value(pod).unwrap();
        let container = &pod.spec.as_ref().unwrap().containers[0];
        let references = references::of_container(&pod, container);
        let mut objects = fetched_objects();
        // Only referenced objects are fetched.
        objects.config_maps.retain(|name, _| references.config_maps.contains(name));
        objects.secrets.retain(|name, _| references.secrets.contains(name));
        let format_secrets = |secrets: Vec<(String, Secret)>| {
            let text = |(name, value): (String, Secret)| format!("{name}={:?}", value.reveal());
            secrets.into_iter().map(text).collect::<Vec<_>>().join(" ")
        };
        let result = config(&pod, container, &objects)
            .and_then(|config| Ok(format!("{config:?} {}", format_secrets(secrets(&pod, container, &objects)?))));
        result.unwrap_or_else(|error| error.to_string())
    }

    #[test]
    fn keys_of_later_config_maps_win() {
        assert_eq!(granted("config", "one, two"), r#"[("color", "blue"), ("size", "5")] "#);
        assert_eq!(granted("config", "two,one"), r#"[("color", "red"), ("size", "5")] "#);
        assert_eq!(granted("config", ""), "[] ");
    }

    #[test]
    fn secrets_have_their_granted_names() {
        assert_eq!(granted("secrets", "token=s/k,raw=s/raw"), "[] raw=[255] token=[115, 101, 99, 114, 101, 116]");
    }

    #[test]
    fn missing_and_too_large_grants_are_refused() {
        assert_eq!(granted("config", "one,gone"), "configmap \"gone\" not found");
        assert_eq!(granted("secrets", "a=gone/k"), "secret \"gone\" not found");
        assert_eq!(granted("secrets", "a=s/z"), "couldn't find key z in Secret ns/s");
        let wrong = granted("secrets", "a=s");
        assert_eq!(
            wrong,
            "annotation wasm.bireme.dev/secrets.c: `a=s` is not a valid secret reference: expected `name=secret/key`"
        );
        assert!(
            granted("config", "large")
                .ends_with("it grants 524289 bytes, more than 524288: mount large values as files")
        );
    }
}
