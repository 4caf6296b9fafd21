//! Security context of a container, merged with its pod's.

use k8s_openapi::api::core::v1::{AppArmorProfile, Container, Pod, PodSpec, SeccompProfile};
use node_client::pod;
use runtime_contract::{APPARMOR_DEFAULT, APPARMOR_UNCONFINED, Image, SandboxKind, Seccomp, Security};

use crate::spec::ConfigError;

/// Directory of `seccompProfile.localhostProfile` paths, as in the kubelet.
const SECCOMP_ROOT: &str = "/var/lib/kubelet/seccomp";

/// The container's settings over its pod's. The default seccomp profile is the runtime's: secure by default.
pub(super) fn security_context(
    pod: &Pod,
    spec: &PodSpec,
    container: &Container,
    image: &Image,
    kind: SandboxKind,
) -> Result<Security, ConfigError> {
    let container_context = container.security_context.clone().unwrap_or_default();
    let pod_context = spec.security_context.clone().unwrap_or_default();
    let privileged = container_context.privileged.unwrap_or(false);
    let capabilities = container_context.capabilities.unwrap_or_default();
    let without_prefix = |names: Option<Vec<String>>| -> Vec<String> {
        names.into_iter().flatten().map(|name| name.strip_prefix("CAP_").unwrap_or(&name).to_owned()).collect()
    };
    let groups = pod_context.supplemental_groups.iter().flatten().chain(&pod_context.fs_group);
    let security = Security {
        user: container_context.run_as_user.or(pod_context.run_as_user).and_then(id),
        group: container_context.run_as_group.or(pod_context.run_as_group).and_then(id),
        groups: groups.copied().filter_map(id).collect(),
        run_as_non_root: container_context.run_as_non_root.or(pod_context.run_as_non_root).unwrap_or(false),
        privileged,
        read_only_root: container_context.read_only_root_filesystem.unwrap_or(false),
        no_new_privileges: container_context.allow_privilege_escalation == Some(false),
        add_capabilities: without_prefix(capabilities.add),
        drop_capabilities: without_prefix(capabilities.drop),
        seccomp: match container_context.seccomp_profile.or(pod_context.seccomp_profile) {
            _ if privileged => Seccomp::Unconfined,
            Some(profile) => seccomp(&profile),
            None => Seccomp::RuntimeDefault,
        },
        strict_groups: pod_context.supplemental_groups_policy.as_deref() == Some("Strict"),
        unmasked_proc: container_context.proc_mount.as_deref() == Some("Unmasked"),
        group_names: Vec::new(),
        apparmor: container_context
            .app_armor_profile
            .or(pod_context.app_armor_profile)
            .as_ref()
            .and_then(apparmor)
            // As with containerd, only a profile of the node's administrator confines a privileged container.
            .filter(|profile| !privileged || profile != APPARMOR_DEFAULT),
    };
    if kind == SandboxKind::Linux && security.run_as_non_root {
        refuse_root(pod, container, image, security.user)?;
    }
    Ok(security)
}

/// Ids of the API have 64 bits and are validated to 31.
fn id(id: i64) -> Option<u32> {
    u32::try_from(id).ok()
}

/// Name of the AppArmor profile.
fn apparmor(profile: &AppArmorProfile) -> Option<String> {
    match (profile.type_.as_str(), &profile.localhost_profile) {
        ("Localhost", Some(name)) => Some(name.clone()),
        ("RuntimeDefault", _) => Some(APPARMOR_DEFAULT.to_owned()),
        ("Unconfined", _) => Some(APPARMOR_UNCONFINED.to_owned()),
        _ => None,
    }
}

fn seccomp(profile: &SeccompProfile) -> Seccomp {
    match (profile.type_.as_str(), &profile.localhost_profile) {
        ("Unconfined", _) => Seccomp::Unconfined,
        ("Localhost", Some(path)) => Seccomp::Localhost(std::path::Path::new(SECCOMP_ROOT).join(path)),
        _ => Seccomp::RuntimeDefault,
    }
}

/// Refuses uid 0, and users whose uid only the image knows.
fn refuse_root(pod: &Pod, container: &Container, image: &Image, user: Option<u32>) -> Result<(), ConfigError> {
    let image_user = image.user.as_deref().map(|user| user.split(':').next().unwrap_or_default()).unwrap_or_default();
    let root = || ConfigError::Root(pod::full_name(pod), container.name.clone());
    match user {
        Some(0) => Err(ConfigError::RootAsked(pod::full_name(pod), container.name.clone())),
        Some(_) => Ok(()),
        None if image_user.is_empty() || image_user == "0" => Err(root()),
        None if image_user.parse::<u32>().is_ok() => Ok(()),
        None => Err(ConfigError::NamedUser {
            user: image_user.to_owned(),
            pod: pod::full_name(pod),
            container: container.name.clone(),
        }),
    }
}
