//! Name, version and features of the runtime.

use std::time::Duration;

use crate::v1::{
    CgroupDriver, RuntimeConfigRequest, RuntimeConfigResponse, StatusRequest, StatusResponse, VersionRequest,
};
use runtime_contract::{Result, RuntimeError};
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::client::{CriClient, REQUEST_TIMEOUT, call_with_timeout, error_text, to_runtime_error};

/// Longest wait for the runtime when the node starts: the machine may start both at once.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(30);
/// Pause between two attempts.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Longest wait for the runtime to load the CNI configuration that was just written.
const NETWORK_READY_TIMEOUT: Duration = Duration::from_secs(10);
/// Longest wait for a health check. A slower runtime counts as unhealthy.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(10);

/// Name, version and features of a runtime.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct RuntimeInfo {
    /// Name, such as `containerd`.
    pub(super) name: String,
    pub(super) version: String,
    /// Image of the runtime's sandboxes, if reported: no container shows that it is in use.
    pub(super) sandbox_image: Option<String>,
    /// Whether `recursiveReadOnly` is supported.
    pub(super) recursive_read_only: bool,
    /// Whether `supplementalGroupsPolicy` is supported.
    pub(super) strict_groups: bool,
}

impl RuntimeInfo {
    /// Queries the runtime until it answers and has a network.
    pub(super) async fn query(client: &CriClient) -> Result<Self> {
        let start = Instant::now();
        let version = loop {
            match call_with_timeout(REQUEST_TIMEOUT, client.runtime().version(VersionRequest::default())).await {
                Ok(version) => break version,
                Err(status) if start.elapsed() > STARTUP_TIMEOUT => {
                    let attempt = format!("reach a container runtime at {}: is it running?", client.endpoint);
                    return Err(to_runtime_error(attempt, &status));
                }
                Err(_) => sleep(RETRY_INTERVAL).await,
            }
        };
        let to_error = |status| to_runtime_error(format!("query the settings of {}", version.runtime_name), &status);
        let status = call_with_timeout(REQUEST_TIMEOUT, client.runtime().status(StatusRequest { verbose: true }))
            .await
            .map_err(to_error)?;
        // Runtimes before containerd 2 lack this method, and report the driver in their settings.
        let config =
            call_with_timeout(REQUEST_TIMEOUT, client.runtime().runtime_config(RuntimeConfigRequest::default()))
                .await
                .ok();
        let config = config.unwrap_or_default();
        let settings = settings(&status);
        if uses_systemd_cgroups(&config, &settings) {
            return Err(RuntimeError::Invalid(format!(
                "{} creates cgroups through systemd, but Bireme needs the cgroupfs driver: set SystemdCgroup = false \
                 (containerd) or cgroup_manager = \"cgroupfs\" (CRI-O) in its settings",
                version.runtime_name
            )));
        }
        let start = Instant::now();
        while let Err(reason) = health(client).await {
            if start.elapsed() > NETWORK_READY_TIMEOUT {
                tracing::warn!(reason, "container runtime is not ready; starting anyway");
                break;
            }
            sleep(RETRY_INTERVAL).await;
        }
        let features = status.runtime_handlers.iter().find(|handler| handler.name.is_empty());
        let features = features.and_then(|handler| handler.features).unwrap_or_default();
        Ok(Self {
            name: version.runtime_name,
            version: version.runtime_version,
            sandbox_image: settings["sandboxImage"].as_str().map(str::to_owned),
            recursive_read_only: features.recursive_read_only_mounts,
            strict_groups: status.features.is_some_and(|features| features.supplemental_groups_policy),
        })
    }
}

/// Returns containerd's settings, which it reports as JSON.
fn settings(status: &StatusResponse) -> Value {
    status.info.get("config").and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
}

fn uses_systemd_cgroups(config: &RuntimeConfigResponse, settings: &Value) -> bool {
    if let Some(linux) = config.linux {
        return linux.cgroup_driver() == CgroupDriver::Systemd;
    }
    let containerd = &settings["containerd"];
    let default = containerd["defaultRuntimeName"].as_str().unwrap_or_default();
    containerd["runtimes"][default]["options"]["SystemdCgroup"] == true
}

/// Checks whether the runtime can run pods now. The error is in the kubelet's words.
pub(super) async fn health(client: &CriClient) -> std::result::Result<(), String> {
    let response = call_with_timeout(HEALTH_TIMEOUT, client.runtime().status(StatusRequest::default())).await;
    let status = response
        .map_err(|status| format!("container runtime is down: {}: {}", client.endpoint, error_text(&status)))?;
    let conditions = status.status.unwrap_or_default().conditions;
    match conditions.into_iter().find(|condition| !condition.status) {
        None => Ok(()),
        Some(condition) => Err(format!(
            "container runtime is not ready: {}=false reason:{} message:{}",
            condition.r#type, condition.reason, condition.message
        )),
    }
}

#[cfg(test)]
mod tests {
    use crate::v1::LinuxRuntimeConfiguration;
    use serde_json::json;

    use super::*;

    #[test]
    fn the_systemd_cgroup_driver_is_detected() {
        let check = |driver: Option<CgroupDriver>, option: bool, expected: bool| {
            let linux = driver.map(|driver| LinuxRuntimeConfiguration { cgroup_driver: driver.into() });
            let runtimes = json!({"runc": {"options": {"SystemdCgroup": option}}});
            let settings = json!({"containerd": {"defaultRuntimeName": "runc", "runtimes": runtimes}});
            assert_eq!(uses_systemd_cgroups(&RuntimeConfigResponse { linux }, &settings), expected);
        };
        check(None, false, false);
        check(None, true, true);
        check(Some(CgroupDriver::Cgroupfs), true, false);
        check(Some(CgroupDriver::Systemd), false, true);
        assert!(!uses_systemd_cgroups(&RuntimeConfigResponse::default(), &Value::Null));
    }
}
