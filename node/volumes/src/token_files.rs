//! Owner and mode of ServiceAccount token files. The same rules apply to pod certificates and trust bundles.
//!
//! As with the kubelet, a token is private to the pod's user or `fsGroup`, if it has either. But a Wasm container does not
//! run as `runAsUser`, and images are pulled only after the volumes exist. So a token gets the mode of its volume when a
//! Wasm container mounts it, and keeps that mode when it is refreshed.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use k8s_openapi::api::core::v1::PodSpec;

use crate::payload::Payload;
use crate::source::Projection;

/// Mode of a private token. `fsGroup` adds the group's permission.
const PRIVATE: u32 = 0o600;
/// Permission of everybody to read.
const OTHERS_READ: u32 = 0o004;

/// Returns the `runAsUser` of a pod's containers, if all have the same one.
pub fn common_user(spec: &PodSpec) -> Option<u32> {
    let of_pod = spec.security_context.as_ref().and_then(|security| security.run_as_user);
    let regular = spec.containers.iter().chain(spec.init_containers.iter().flatten()).map(|it| &it.security_context);
    let contexts = regular.chain(spec.ephemeral_containers.iter().flatten().map(|it| &it.security_context));
    let mut users = contexts.map(|security| security.as_ref().and_then(|security| security.run_as_user).or(of_pod));

    let first = users.next()??;
    users.all(|user| user == Some(first)).then(|| u32::try_from(first).ok())?
}

/// Returns the paths of the tokens and certificates in a volume.
pub(super) fn paths(parts: &[Projection]) -> impl Iterator<Item = &str> {
    parts.iter().flat_map(Projection::credential_paths)
}

/// Returns the files of the volume in `dir` with private tokens. A token that everybody can read stays so: its readers
/// may be running.
pub(super) fn restrict(dir: &Path, parts: &[Projection], payload: &Payload, owner: Option<u32>) -> Payload {
    let mut payload = payload.clone();
    for path in paths(parts) {
        let Some(file) = payload.get_mut(path) else { continue };
        file.owner = owner;
        if !fs::metadata(dir.join(path)).is_ok_and(|current| current.permissions().mode() & OTHERS_READ != 0) {
            file.mode = PRIVATE;
        }
    }
    payload
}

/// Gives the tokens in `dir` the mode of their volume, if that lets everybody read them.
pub(super) fn share(dir: &Path, parts: &[Projection], mode: u32) -> io::Result<()> {
    let mut shared = paths(parts).filter(|_| mode & OTHERS_READ != 0);
    shared.try_for_each(|path| fs::set_permissions(dir.join(path), Permissions::from_mode(mode)))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_pod_has_a_user_only_if_all_containers_agree() {
        let user = |spec: Value| common_user(&serde_json::from_value(spec).unwrap());
        let plain = json!([{ "name": "c" }]);
        let running_as = |id: u32| json!([{ "name": "c", "securityContext": { "runAsUser": id } }]);
        let of_pod = json!({ "runAsUser": 5 });

        assert_eq!(user(json!({ "containers": plain })), None);
        assert_eq!(user(json!({ "containers": running_as(0) })), Some(0));
        assert_eq!(user(json!({ "containers": running_as(5), "initContainers": plain })), None);
        for others in ["initContainers", "ephemeralContainers"] {
            assert_eq!(user(json!({ "securityContext": of_pod, "containers": plain, others: running_as(5) })), Some(5));
            assert_eq!(user(json!({ "securityContext": of_pod, "containers": plain, others: running_as(6) })), None);
        }
    }
}
