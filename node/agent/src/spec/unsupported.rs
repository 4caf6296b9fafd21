//! Fields of a pod that promise a resource or a restriction which this node cannot provide. Such a pod does not start.

use k8s_openapi::api::core::v1::{Container, Pod, PodSpec, Volume};
use serde_json::Value;

use crate::spec::ConfigError;

/// Annotations that limit the bandwidth of a pod in network plugins that support them.
const BANDWIDTH_ANNOTATIONS: [&str; 2] = ["kubernetes.io/ingress-bandwidth", "kubernetes.io/egress-bandwidth"];

/// Returns the reason and message of the event for a pod that cannot get a sandbox. As with the kubelet, it waits instead
/// of failing, or its controller would replace it again and again.
pub(crate) fn sandbox_blocker(spec: &PodSpec) -> Option<(&'static str, String)> {
    if let Some(claim) = spec.resource_claims.iter().flatten().next() {
        let message = format!(
            "Failed to prepare dynamic resources: this node does not support dynamic resource allocation, so it cannot \
             provide the devices of claim {:?}: remove spec.resourceClaims",
            claim.name
        );
        return Some(("FailedPrepareDynamicResources", message));
    }

    let volume = spec.volumes.iter().flatten().find(|volume| names_file_owner(volume))?;
    let message = format!(
        "MountVolume.SetUp failed for volume {:?} : this node does not support the fields user and defaultUser: use fsGroup",
        volume.name
    );
    Some(("FailedMount", message))
}

/// Whether a volume with files from the API names their owner, for all files or for one.
fn names_file_owner(volume: &Volume) -> bool {
    fn has_user(value: &Value) -> bool {
        match value {
            Value::Object(fields) => {
                fields.iter().any(|(name, value)| name == "user" || name == "defaultUser" || has_user(value))
            }
            Value::Array(items) => items.iter().any(has_user),
            _ => false,
        }
    }
    let sources = (&volume.config_map, &volume.secret, &volume.downward_api, &volume.projected);
    serde_json::to_value(sources).is_ok_and(|sources| has_user(&sources))
}

/// Checks the fields of a container.
///
/// # Errors
/// For the first field that is not supported.
pub(super) fn check_container(container: &Container) -> Result<(), ConfigError> {
    let refuse = |field: String, why: &str| Err(ConfigError::Reference { field, why: why.to_owned() });
    let mut mounts = container.volume_mounts.iter().flatten();
    if let Some(mount) = mounts.find(|mount| mount.bind_mount_options.iter().any(|options| !options.is_empty())) {
        let why = "this node does not support bindMountOptions: remove them";
        return refuse(format!("volumeMounts of volume {}", mount.name), why);
    }
    Ok(())
}

/// Returns the message of a warning for a pod with a bandwidth limit. Kubernetes does not promise to enforce it.
pub(crate) fn bandwidth_warning(pod: &Pod) -> Option<String> {
    let annotations = pod.metadata.annotations.as_ref()?;
    let name = BANDWIDTH_ANNOTATIONS.into_iter().find(|name| annotations.contains_key(*name))?;
    Some(format!("The annotation {name} has no effect: this node does not limit the bandwidth of pods"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn owners_of_files_block_the_sandbox() {
        let reason = |volume: Value| {
            let spec = serde_json::from_value(json!({ "containers": [], "volumes": [volume] })).unwrap();
            sandbox_blocker(&spec).map(|(reason, _)| reason)
        };
        assert_eq!(
            reason(json!({ "secret": { "secretName": "user", "items": [{ "key": "user", "path": "user" }] } })),
            None
        );
        assert_eq!(reason(json!({ "secret": { "defaultUser": 5 } })), Some("FailedMount"));
        let token = json!({ "serviceAccountToken": { "path": "t", "user": 5 } });
        assert_eq!(reason(json!({ "projected": { "sources": [token] } })), Some("FailedMount"));
    }

    #[test]
    fn unsupported_fields_of_a_container_are_named() {
        let check = |container: Value| check_container(&serde_json::from_value(container).unwrap());
        assert_eq!(
            check(json!({ "volumeMounts": [{ "name": "v", "bindMountOptions": [] }], "volumeDevices": [] })),
            Ok(())
        );
        let restricted = json!({ "volumeMounts": [{ "name": "v", "bindMountOptions": ["noexec"] }] });
        assert!(check(restricted).unwrap_err().to_string().contains("bindMountOptions"));
    }

    #[test]
    fn a_bandwidth_limit_causes_a_warning() {
        let limited = json!({ "metadata": { "annotations": { "kubernetes.io/egress-bandwidth": "1M" } } });
        assert!(bandwidth_warning(&serde_json::from_value(limited).unwrap()).unwrap().contains("egress-bandwidth"));
        assert_eq!(bandwidth_warning(&Pod::default()), None);
    }
}
