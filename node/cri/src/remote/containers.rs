//! Container operations.

use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::v1::{
    ContainerFilter, ContainerStatus, ContainerStatusRequest, CreateContainerRequest, ListContainersRequest,
    RemoveContainerRequest, StartContainerRequest, StopContainerRequest,
};
use file_io::file_tree::remove_tree;
use runtime::layout::check_path_component;
use runtime::termination;
use runtime_contract::{
    Container, ContainerConfig, ContainerId, ContainerState, LinuxUser, Result, RuntimeError, RuntimeEvent, SandboxId,
};
use tonic::{Code, Status};

use super::client::{REQUEST_TIMEOUT, call_with_timeout, error_text, ignore_not_found, to_runtime_error};
use super::container::{self, ContainerInputs};
use super::metadata::{self, ContainerRecord};
use super::sandboxes::{created_container, pid_of};
use super::state::{Pod, cri_id, to_container_id};
use super::{Inner, images, run_blocking};

/// Directory of a container's files outside its root.
fn container_dir(inner: &Inner, sandbox: &SandboxId, name: &str, attempt: u32) -> PathBuf {
    inner.layout.pod(sandbox).containers().join(format!("{name}-{attempt}"))
}

/// File name of the termination message.
const TERMINATION_FILE: &str = "termination";

/// Creates a container.
pub(super) async fn create(inner: &Arc<Inner>, config: ContainerConfig) -> Result<ContainerId> {
    check_path_component("container name", &config.name)?;
    if let Some(feature) = container::unsupported_feature(&config, &inner.info) {
        return inner.unsupported(&feature);
    }
    let pod = inner.state().ready(&config.sandbox)?.clone();
    let failed = |message: String| RuntimeError::Start { reason: "CreateContainerError", message };
    remove_leftover(inner, &pod, &config).await.map_err(|status| failed(error_text(&status)))?;
    let dir = container_dir(inner, &config.sandbox, &config.name, config.attempt);
    let termination = dir.join(TERMINATION_FILE);
    let logs = pod.config.log_dir.join(&config.name);
    let file = termination.clone();
    run_blocking(format!("prepare container {:?}", config.name), move || {
        std::fs::create_dir_all(dir)?;
        std::fs::create_dir_all(logs)?;
        // The container may run as any user, who has to write the message.
        std::fs::write(&file, "")?;
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o666))
    })
    .await?;
    let needs_user = config.security.group.is_some() && config.security.user.is_none();
    let image_user = if needs_user { images::user(inner, &config.image).await? } else { None };
    let node = inner.layout.cgroup_root();
    let hosts = inner.layout.pod(&config.sandbox).hosts();
    let inputs = ContainerInputs {
        config: &config,
        sandbox: &pod.config,
        node,
        hosts: &hosts,
        termination: &termination,
        image_user,
    };
    let container_config = container::to_cri(&inputs).map_err(|error| failed(error.to_string()))?;
    let cgroup = inner.layout.pod_cgroup(&config.sandbox, pod.config.qos);
    let mut sandbox = super::sandbox::to_cri(&pod.config, node, &cgroup).map_err(|error| failed(error.to_string()))?;
    // CRI takes this from the sandbox, which was made before the container's configuration was known.
    if let Some(context) = sandbox.linux.as_mut().and_then(|linux| linux.security_context.as_mut()) {
        context.privileged = config.security.privileged;
    }
    let request = CreateContainerRequest {
        pod_sandbox_id: pod.sandbox_id,
        config: Some(container_config),
        sandbox_config: Some(sandbox),
    };
    // Boxed: this request is by far the largest.
    let response = Box::pin(call_with_timeout(REQUEST_TIMEOUT, inner.client.runtime().create_container(request))).await;
    let response = response.map_err(|status| failed(error_text(&status)))?;
    let id = to_container_id(&inner.info.name, &response.container_id);
    let record = ContainerRecord { image: config.image, log: config.log };
    let container = created_container(&pod.config, id.clone(), &config.name, config.attempt, &record);
    if let Some(pod) = inner.state().pods.get_mut(&config.sandbox) {
        pod.containers.insert(id.clone(), container);
    }
    Ok(id)
}

/// Removes a container that an earlier agent left half created: the runtime would refuse another of its name.
async fn remove_leftover(inner: &Inner, pod: &Pod, config: &ContainerConfig) -> std::result::Result<(), Status> {
    let labels = metadata::container_labels(inner.layout.cgroup_root(), &pod.config, &config.name);
    let filter = ContainerFilter {
        pod_sandbox_id: pod.sandbox_id.clone(),
        label_selector: labels,
        ..ContainerFilter::default()
    };
    let request = ListContainersRequest { filter: Some(filter) };
    let containers =
        call_with_timeout(REQUEST_TIMEOUT, inner.client.runtime().list_containers(request)).await?.containers;
    let is_leftover = |container: &crate::v1::Container| {
        let id = to_container_id(&inner.info.name, &container.id);
        container.metadata.as_ref().is_some_and(|metadata| metadata.attempt == config.attempt)
            && !pod.containers.contains_key(&id)
    };
    for container_id in containers.into_iter().filter(is_leftover).map(|container| container.id) {
        call_with_timeout(
            REQUEST_TIMEOUT,
            inner.client.runtime().remove_container(RemoveContainerRequest { container_id }),
        )
        .await?;
    }
    Ok(())
}

/// Starts a created container.
pub(super) async fn start(inner: &Arc<Inner>, id: &ContainerId) -> Result<Option<LinuxUser>> {
    let container = inner.state().container(id)?.container.clone();
    match container.state {
        ContainerState::Created => {}
        ContainerState::Running { .. } => return Ok(container.user),
        ContainerState::Exited(_) => {
            return Err(RuntimeError::Invalid(format!("container {} has exited: it cannot be started again", id.0)));
        }
    }
    let request = StartContainerRequest { container_id: cri_id(id) };
    let response = call_with_timeout(REQUEST_TIMEOUT, inner.client.runtime().start_container(request)).await;
    // A container that failed to start has exited.
    let exited = refresh(inner, id).await;
    response.map_err(|status| RuntimeError::Start { reason: "StartError", message: error_text(&status) })?;
    report_exit(
        inner,
        exited.map_err(|status| to_runtime_error(format!("query the state of container {}", id.0), &status))?,
    )
    .await;
    Ok(inner.state().container(id)?.container.user.clone())
}

/// Stops a container and waits for it.
pub(super) async fn stop(inner: &Arc<Inner>, id: &ContainerId, grace_ms: u64) -> Result<()> {
    match inner.state().container(id).map(|tracked| tracked.container.state.clone()) {
        Ok(ContainerState::Created | ContainerState::Running { .. }) => {}
        Ok(ContainerState::Exited(_)) | Err(_) => return Ok(()),
    }
    let failed = |status| to_runtime_error(format!("stop container {}", id.0), &status);
    let grace = grace_ms.div_ceil(1000);
    let timeout = i64::try_from(grace).unwrap_or(i64::MAX);
    let request = StopContainerRequest { container_id: cri_id(id), timeout };
    let limit = Duration::from_secs(grace).saturating_add(REQUEST_TIMEOUT);
    let response = call_with_timeout(limit, inner.client.runtime().stop_container(request)).await;
    ignore_not_found(response.map(drop)).map_err(failed)?;
    report_exit(inner, refresh(inner, id).await.map_err(failed)?).await;
    Ok(())
}

/// Removes an exited container; a running one is killed first.
pub(super) async fn remove(inner: &Arc<Inner>, id: &ContainerId) -> Result<()> {
    stop(inner, id, 0).await?;
    let Ok(container) = inner.state().container(id).map(|tracked| tracked.container.clone()) else { return Ok(()) };
    let request = RemoveContainerRequest { container_id: cri_id(id) };
    let response = call_with_timeout(REQUEST_TIMEOUT, inner.client.runtime().remove_container(request)).await;
    ignore_not_found(response.map(drop))
        .map_err(|status| to_runtime_error(format!("remove container {}", id.0), &status))?;
    let dir = container_dir(inner, &container.sandbox, &container.name, container.attempt);
    run_blocking(format!("remove the files of container {}", id.0), move || remove_tree(&dir)).await?;
    if let Some(pod) = inner.state().pods.get_mut(&container.sandbox) {
        pod.containers.remove(id);
    }
    Ok(())
}

/// Updates a container's state. Returns it if this shows that it has exited.
pub(super) async fn refresh(inner: &Inner, id: &ContainerId) -> std::result::Result<Option<Container>, Status> {
    let Ok(container) = inner.state().container(id).map(|tracked| tracked.container.clone()) else { return Ok(None) };
    let request = ContainerStatusRequest { container_id: cri_id(id), verbose: true };
    let response = match call_with_timeout(REQUEST_TIMEOUT, inner.client.runtime().container_status(request)).await {
        Err(status) if status.code() == Code::NotFound => {
            return Ok(inner.state().update_container(
                id,
                container::lost_container_state(&container.state, now()),
                None,
            ));
        }
        response => response?,
    };
    let status = response.status.unwrap_or_default();
    let pid = pid_of(&response.info);
    let file = container_dir(inner, &container.sandbox, &container.name, container.attempt).join(TERMINATION_FILE);
    let message = termination::read_message(&file).unwrap_or_else(|error| {
        tracing::warn!(%error, container = %id.0, "cannot read termination message");
        String::new()
    });
    let user = container_user(&status, pid);
    Ok(inner.state().update_container(id, container::container_state(&status, pid, &message), user))
}

fn now() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_nanos()).unwrap_or(i64::MAX)
}

/// User of a container's first process, from the runtime or else from the kernel.
fn container_user(status: &ContainerStatus, pid: u32) -> Option<LinuxUser> {
    let id = |id: i64| u32::try_from(id).ok();
    if let Some(linux_user) = status.user.as_ref().and_then(|user| user.linux.as_ref()) {
        let groups = linux_user.supplemental_groups.iter().filter_map(|group| id(*group)).collect();
        return Some(LinuxUser { uid: id(linux_user.uid)?, gid: id(linux_user.gid)?, groups });
    }
    let text = std::fs::read_to_string(format!("/proc/{pid}/status")).ok().filter(|_| pid != 0)?;
    let numbers = |name: &str| -> Option<Vec<u32>> {
        let line = text.lines().find_map(|line| line.strip_prefix(name))?;
        Some(line.split_whitespace().filter_map(|number| number.parse().ok()).collect())
    };
    let first = |name: &str| numbers(name)?.first().copied();
    Some(LinuxUser { uid: first("Uid:")?, gid: first("Gid:")?, groups: numbers("Groups:")? })
}

/// Sends an exit event to the agent.
pub(super) async fn report_exit(inner: &Inner, exited: Option<Container>) {
    let Some(container) = exited else { return };
    if inner.events.send(RuntimeEvent::Exited(Box::new(container))).await.is_err() {
        tracing::debug!("exit event dropped: the agent no longer receives events");
    }
}
