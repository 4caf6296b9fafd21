//! Volume mounts of a container, before paths of the node are known.

use std::collections::BTreeSet;
use std::path::{Component, Path};

use k8s_openapi::api::core::v1::{Container, VolumeMount};
use runtime_contract::Propagation;
use volumes::MountRequest;

use crate::spec::ConfigError;
use crate::spec::expand::expand;

/// The volume mounts of a container, with `subPathExpr` expanded by its environment.
///
/// # Errors
/// If a path below a volume is absolute, leaves the volume, or has a variable without a value.
pub(crate) fn mount_requests(
    container: &Container,
    env: &[(String, String)],
) -> Result<Vec<MountRequest>, ConfigError> {
    container.volume_mounts.iter().flatten().map(|mount| mount_request(mount, env)).collect()
}

fn mount_request(mount: &VolumeMount, env: &[(String, String)]) -> Result<MountRequest, ConfigError> {
    let sub_path = match mount.sub_path_expr.as_deref().filter(|expression| !expression.is_empty()) {
        Some(expression) => expand_sub_path(mount, expression, env)?,
        None => mount.sub_path.clone().unwrap_or_default(),
    };
    let path = Path::new(&sub_path);
    if path.is_absolute() {
        return Err(invalid_mount(mount, "subPath must not be an absolute path"));
    }
    if path.components().any(|component| component == Component::ParentDir) {
        return Err(invalid_mount(mount, "subPath must not contain '..'"));
    }
    Ok(MountRequest {
        volume: mount.name.clone(),
        path: mount.mount_path.clone(),
        sub_path,
        read_only: mount.read_only.unwrap_or(false),
        recursive: is_recursively_read_only(mount),
        propagation: match mount.mount_propagation.as_deref() {
            Some("Bidirectional") => Propagation::Bidirectional,
            Some("HostToContainer") => Propagation::HostToContainer,
            _ => Propagation::None,
        },
    })
}

/// Expands a `subPathExpr`. An empty variable counts as missing: it would expose the parent directory.
fn expand_sub_path(mount: &VolumeMount, expression: &str, env: &[(String, String)]) -> Result<String, ConfigError> {
    let mut missing = BTreeSet::new();
    let sub_path = expand(expression, |name| {
        let value = env.iter().rfind(|(variable, _)| variable == name).map(|(_, value)| value.clone());
        if value.as_ref().is_none_or(String::is_empty) {
            missing.insert(name.to_owned());
        }
        value
    });

    if !missing.is_empty() {
        return Err(invalid_mount(mount, &format!("missing value for {}", Vec::from_iter(missing).join(", "))));
    }
    Ok(sub_path)
}

/// Whether mounts below a volume are read-only with it: wherever that is requested, since this node always supports it
/// (KEP-3857).
pub(crate) fn is_recursively_read_only(mount: &VolumeMount) -> bool {
    let requested = matches!(mount.recursive_read_only.as_deref(), Some("Enabled" | "IfPossible"));
    requested && mount.read_only == Some(true)
}

fn invalid_mount(mount: &VolumeMount, why: &str) -> ConfigError {
    ConfigError::Reference { field: format!("volumeMounts of volume {}", mount.name), why: why.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_variable_or_expression_never_exposes_the_whole_volume() {
        let env = [("SET", "a"), ("EMPTY", "")].map(|(name, value)| (name.to_owned(), value.to_owned()));
        let resolve = |sub_path: &str, expression: &str| {
            let (sub_path, sub_path_expr) = (Some(sub_path.to_owned()), Some(expression.to_owned()));
            let mount = VolumeMount { name: "v".to_owned(), sub_path, sub_path_expr, ..VolumeMount::default() };
            mount_request(&mount, &env).map_or_else(|error| error.to_string(), |request| request.sub_path)
        };

        assert_eq!(resolve("", "$(SET)/$$(SET)"), "a/$(SET)");
        assert_eq!(resolve("fixed", ""), "fixed");
        assert_eq!(resolve("", "$(EMPTY)"), "volumeMounts of volume v: missing value for EMPTY");
        assert_eq!(resolve("", "x/$(UNSET)/$(EMPTY)"), "volumeMounts of volume v: missing value for EMPTY, UNSET");
    }
}
