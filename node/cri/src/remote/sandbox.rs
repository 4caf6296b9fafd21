//! Conversion of sandbox configurations to CRI. Pure.

use runtime_contract::SandboxConfig;

use crate::v1::security_profile::ProfileType;
use crate::v1::{
    LinuxPodSandboxConfig, LinuxSandboxSecurityContext, NamespaceMode, NamespaceOption, PodSandboxConfig,
    PodSandboxMetadata, SecurityProfile,
};

use super::metadata;
use crate::dns;

/// Returns the first setting that a remote runtime does not support, as a phrase that follows "cannot".
pub(super) fn unsupported_feature(config: &SandboxConfig) -> Option<&'static str> {
    if config.dense {
        return Some("run a pod of the dense class, which is only for Wasm");
    }
    config.user_namespace.then_some("give a pod its own user namespace (hostUsers: false)")
}

/// Converts the configuration to CRI's message. `node` is the node's cgroup, `cgroup` the pod's.
pub(super) fn to_cri(config: &SandboxConfig, node: &str, cgroup: &str) -> serde_json::Result<PodSandboxConfig> {
    let host_network = config.netns.is_none();
    Ok(PodSandboxConfig {
        metadata: Some(PodSandboxMetadata {
            name: config.name.clone(),
            uid: config.id.0.to_string(),
            namespace: config.namespace.clone(),
            attempt: 0,
        }),
        // On the node's network a pod has the node's hostname, which it must not change.
        hostname: if host_network { String::new() } else { config.hostname.clone() },
        log_directory: config.log_dir.display().to_string(),
        dns_config: Some(dns::to_cri(&config.resolv_conf)),
        labels: metadata::sandbox_labels(node, config),
        annotations: metadata::sandbox_annotations(config)?,
        linux: Some(LinuxPodSandboxConfig {
            cgroup_parent: format!("/{cgroup}"),
            sysctls: config.sysctls.clone().into_iter().collect(),
            security_context: Some(LinuxSandboxSecurityContext {
                namespace_options: Some(namespaces(config)),
                seccomp: Some(SecurityProfile {
                    profile_type: ProfileType::RuntimeDefault.into(),
                    localhost_ref: String::new(),
                }),
                ..LinuxSandboxSecurityContext::default()
            }),
            ..LinuxPodSandboxConfig::default()
        }),
        ..PodSandboxConfig::default()
    })
}

/// Returns the namespaces of a pod's containers.
pub(super) fn namespaces(config: &SandboxConfig) -> NamespaceOption {
    let mode = |host_namespace: bool| if host_namespace { NamespaceMode::Node } else { NamespaceMode::Pod };
    let pid = match (config.host_pid, config.share_processes) {
        (true, _) => NamespaceMode::Node,
        (false, true) => NamespaceMode::Pod,
        (false, false) => NamespaceMode::Container,
    };
    NamespaceOption {
        network: mode(config.netns.is_none()).into(),
        ipc: mode(config.host_ipc).into(),
        pid: pid.into(),
        ..NamespaceOption::default()
    }
}
