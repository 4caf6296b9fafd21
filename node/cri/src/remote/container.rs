//! Conversion of container configurations to CRI, and of container states from it. Pure.

use std::path::Path;

use runtime_contract::{self as contract, Exit, Limits, Mount, SandboxConfig, SandboxKind};

use crate::v1::{
    ContainerConfig, ContainerMetadata, ContainerState, ContainerStatus, ImageSpec, KeyValue, LinuxContainerConfig,
    LinuxContainerResources, LinuxContainerSecurityContext, NamespaceMode,
};

use super::runtime_info::RuntimeInfo;
use super::state::cri_id;
use super::{metadata, sandbox};
use crate::{limits, mounts, security};

/// Least CPU weight that the kernel accepts; for containers that request no CPU.
const SHARES_MIN: i64 = 2;
/// Removes an existing limit.
const NO_LIMIT: i64 = -1;
/// Exit code of a container whose exit was missed, as the kubelet reports it.
const UNKNOWN_EXIT_CODE: i32 = 137;
/// Reason that runtimes report for containers killed for lack of memory.
const OOM_KILLED: &str = "OOMKilled";

/// Returns the first setting that a remote runtime does not support, as a phrase that follows "cannot".
pub(super) fn unsupported_feature(config: &contract::ContainerConfig, info: &RuntimeInfo) -> Option<String> {
    let name = &config.name;
    let security = &config.security;
    if config.kind == Some(SandboxKind::Wasm) {
        return Some(format!("run container {name:?} in the Wasm sandbox that runtimeClassName asks for"));
    }
    if let Some(signal) = &config.stop_signal {
        return Some(format!("stop container {name:?} with {signal} (lifecycle.stopSignal)"));
    }
    if security.unmasked_proc {
        return Some(format!("leave /proc of container {name:?} unmasked (procMount: Unmasked)"));
    }
    if security.strict_groups && !info.strict_groups {
        return Some(format!("leave out the image's groups in container {name:?} (supplementalGroupsPolicy: Strict)"));
    }
    let recursive = config.mounts.iter().find(|mount| mount.recursive && !info.recursive_read_only);
    recursive.map(|mount| {
        format!("make {} of container {name:?} recursively read-only (recursiveReadOnly)", mount.container.display())
    })
}

/// Inputs of a container request.
#[derive(Debug)]
pub(super) struct ContainerInputs<'a> {
    pub(super) config: &'a contract::ContainerConfig,
    pub(super) sandbox: &'a SandboxConfig,
    /// The node's cgroup.
    pub(super) node: &'a str,
    /// The pod's `/etc/hosts`.
    pub(super) hosts: &'a Path,
    /// File for the termination message.
    pub(super) termination: &'a Path,
    /// The image's user, if only a group is configured.
    pub(super) image_user: Option<String>,
}

/// Converts the configuration to CRI's message.
pub(super) fn to_cri(inputs: &ContainerInputs<'_>) -> serde_json::Result<ContainerConfig> {
    let config = inputs.config;
    let or_empty = |value: &Option<String>| value.clone().unwrap_or_default();
    let env = |(key, value): &(String, String)| KeyValue { key: key.clone(), value: value.clone() };
    let device = |device: &runtime_contract::Device| crate::v1::Device {
        container_path: device.container.to_string_lossy().into_owned(),
        host_path: device.host.to_string_lossy().into_owned(),
        permissions: device.access.clone(),
    };
    let resources = limits::to_cri(&config.limits, config.oom_score_adj);
    Ok(ContainerConfig {
        metadata: Some(ContainerMetadata { name: config.name.clone(), attempt: config.attempt }),
        image: Some(ImageSpec { image: config.image.clone(), ..ImageSpec::default() }),
        command: config.command.clone(),
        args: config.args.clone(),
        working_dir: or_empty(&config.working_dir),
        envs: config.env.iter().map(env).collect(),
        mounts: all_mounts(inputs).iter().map(mounts::to_cri).collect(),
        devices: config.devices.files.iter().map(device).collect(),
        cdi_devices: config.devices.cdi.iter().map(|name| crate::v1::CdiDevice { name: name.clone() }).collect(),
        labels: metadata::container_labels(inputs.node, inputs.sandbox, &config.name),
        annotations: metadata::container_annotations(config)?,
        log_path: format!("{}/{}.log", config.name, config.attempt),
        stdin: config.stdin,
        stdin_once: config.stdin_once,
        tty: config.tty,
        linux: Some(LinuxContainerConfig {
            resources: Some(LinuxContainerResources { cpu_shares: resources.cpu_shares.max(SHARES_MIN), ..resources }),
            security_context: Some(security_context(inputs)),
        }),
        ..ContainerConfig::default()
    })
}

/// Returns the pod's mounts, and those of its own files that they do not replace.
fn all_mounts(inputs: &ContainerInputs<'_>) -> Vec<Mount> {
    let config = inputs.config;
    let mut all = vec![Mount::new(inputs.hosts, "/etc/hosts", false)];
    if !config.termination_message_path.is_empty() {
        all.push(Mount::new(inputs.termination, &config.termination_message_path, false));
    }
    all.retain(|default_mount| config.mounts.iter().all(|mount| mount.container != default_mount.container));
    all.extend(config.mounts.iter().cloned());
    all
}

fn security_context(inputs: &ContainerInputs<'_>) -> LinuxContainerSecurityContext {
    let mut namespaces = sandbox::namespaces(inputs.sandbox);
    if let Some(target) = &inputs.config.processes_of {
        namespaces.pid = NamespaceMode::Target.into();
        namespaces.target_id = cri_id(target);
    }
    LinuxContainerSecurityContext {
        namespace_options: Some(namespaces),
        ..security::to_cri(&inputs.config.security, inputs.image_user.as_deref())
    }
}

/// Converts new limits of a running container. 0 would leave the old one.
pub(super) fn resource_update(limits: &Limits) -> LinuxContainerResources {
    let or_unlimited = |value: i64| if value == 0 { NO_LIMIT } else { value };
    let resources = limits::to_cri(limits, 0);
    LinuxContainerResources {
        cpu_shares: resources.cpu_shares.max(SHARES_MIN),
        cpu_quota: or_unlimited(resources.cpu_quota),
        memory_limit_in_bytes: or_unlimited(resources.memory_limit_in_bytes),
        memory_swap_limit_in_bytes: or_unlimited(resources.memory_swap_limit_in_bytes),
        ..resources
    }
}

/// Converts a container's state. `pid` is its first process, `message` its termination message.
pub(super) fn container_state(status: &ContainerStatus, pid: u32, message: &str) -> contract::ContainerState {
    let exited = |code: i32, reason: &str| {
        contract::ContainerState::Exited(Exit {
            started_at: status.started_at,
            finished_at: status.finished_at,
            code,
            signal: None,
            oom_killed: reason == OOM_KILLED,
            message: if message.is_empty() { status.message.clone() } else { message.to_owned() },
            reason: reason.to_owned(),
        })
    };
    match status.state() {
        ContainerState::ContainerCreated => contract::ContainerState::Created,
        ContainerState::ContainerRunning => contract::ContainerState::Running { started_at: status.started_at, pid },
        ContainerState::ContainerExited if status.reason.is_empty() => {
            exited(status.exit_code, if status.exit_code == 0 { "Completed" } else { "Error" })
        }
        ContainerState::ContainerExited => exited(status.exit_code, &status.reason),
        ContainerState::ContainerUnknown => exited(UNKNOWN_EXIT_CODE, "ContainerStatusUnknown"),
    }
}

/// State of a container that the runtime no longer knows.
pub(super) fn lost_container_state(state: &contract::ContainerState, now: i64) -> contract::ContainerState {
    let started_at = match state {
        contract::ContainerState::Running { started_at, .. } => *started_at,
        contract::ContainerState::Created | contract::ContainerState::Exited(_) => 0,
    };
    let status = ContainerStatus {
        state: ContainerState::ContainerUnknown.into(),
        started_at,
        finished_at: now,
        message: "another program removed the container from its runtime".to_owned(),
        ..ContainerStatus::default()
    };
    container_state(&status, 0, "")
}

#[cfg(test)]
mod tests;
