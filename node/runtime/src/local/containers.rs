//! Creates, starts, stops and removes containers.

use std::io::{self, Read};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::Component;
use std::sync::Arc;
use std::time::Duration;

use runtime_contract::logs::Log;
use runtime_contract::privileges::Privileges;
use runtime_contract::{
    APPARMOR_DEFAULT, ContainerConfig, ContainerId, ContainerState, LinuxUser, Propagation, QosClass, Result,
    RuntimeError, SandboxConfig, SandboxId, SandboxKind, runfile,
};
use std_ext::error_chain;

use super::plan::{self, PlanInput};
use super::sandboxes::{self, remove_tree, shim_error};
use super::shim_client::{self, ShimClientError};
use super::state::ContainerRecord;
use super::{
    Inner, cgroup_error, image_volumes, run_blocking, shared_workers, system_error, wasm_rootfs, writable_layers,
};
use crate::cdi;
use crate::cgroup::Cgroup;
use crate::images::{ImageContent, StoredImage};
use crate::layout::check_path_component;
use crate::linux;
use crate::propagation;
use crate::protocol::{LinuxPlan, PlannedSandbox, Reply, Request};
use crate::shim::SandboxRecord;

/// Timeout of a start: linking a large component on a loaded machine takes seconds.
const START_TIMEOUT: Duration = Duration::from_secs(120);
/// Timeout of a stop, in addition to its grace period.
const STOP_MARGIN: Duration = Duration::from_secs(30);
/// Number of random bytes in a container's id. Log collectors expect 64 digits, as containerd has them.
const ID_BYTES: usize = 32;

pub(super) fn not_found(id: &ContainerId) -> RuntimeError {
    RuntimeError::NotFound(format!("container {}", id.0))
}

/// Creates a container.
pub(super) async fn create(inner: &Arc<Inner>, config: ContainerConfig) -> Result<ContainerId> {
    check_path_component("container name", &config.name)?;
    let image = match config.client.as_ref().and_then(|client| client.options.as_ref()?.layers.clone()) {
        // A build step, whose base image the builder has checked.
        Some(layers) => Arc::new(StoredImage::of_layers(&config.image, layers)),
        None => find_trusted_image(inner, &config)?,
    };
    let image = match config.wasm.dependencies.as_slice() {
        [] => image,
        dependencies => inner
            .images
            .composed(&image, dependencies)
            .await
            .map_err(|error| RuntimeError::Start { reason: "CreateContainerError", message: error_chain(&error) })?,
    };
    let id = new_id().map_err(|cause| system_error("read random bytes for a container id", cause))?;
    let sandbox = inner.state().ready_sandbox(&config.sandbox)?.record.clone();
    let record = resolve(inner, &sandbox, config, &image, &id)?;
    inner.state().ready_sandbox(&sandbox.config.id)?.check_can_start(record.kind, inner.images.engine())?;

    if let Err(error) = prepare_and_record(inner, &sandbox.config, record).await {
        inner.state().release_worker(&id);
        remove_incomplete(inner, &sandbox.config.id, &id).await;
        return Err(error);
    }
    Ok(id)
}

/// Removes the cgroup and the files of a container whose creation failed or was interrupted. A failure is only logged,
/// because it does not affect the pod's other containers.
pub(super) async fn remove_incomplete(inner: &Arc<Inner>, sandbox: &SandboxId, id: &ContainerId) {
    if let Err(error) = remove_resources(inner, sandbox, id).await {
        tracing::warn!(container = %id.0, error = %error_chain(&error), "cannot remove the files of a failed container");
    }
}

/// Returns the image of a container, if it and its dependencies have the signatures that they need. Pods and the clients
/// of CRI and the Docker API all pass here.
fn find_trusted_image(inner: &Inner, config: &ContainerConfig) -> Result<Arc<StoredImage>> {
    let image = inner.images.get(&config.image);
    let image = image.ok_or_else(|| RuntimeError::NotFound(format!("image {}", config.image)))?;

    let dependencies = config.wasm.dependencies.iter().filter_map(|id| inner.images.get(id));
    for part in dependencies.chain([Arc::clone(&image)]) {
        let checked = inner.images.check_signature(&part);
        checked.map_err(|error| RuntimeError::Start { reason: "CreateContainerError", message: error.to_string() })?;
    }
    Ok(image)
}

/// Assigns a container of a dense pod to a shared worker, creates the container's files, and records it.
async fn prepare_and_record(inner: &Arc<Inner>, sandbox: &SandboxConfig, mut record: ContainerRecord) -> Result<()> {
    if let PlannedSandbox::Wasm(wasm) = &mut record.plan.sandbox
        && sandbox.dense
    {
        let assignment = shared_workers::assign_worker(inner, sandbox, &record.id).await?;
        record.plan.cgroup = inner.layout.shared_worker_cgroup(&assignment.worker);
        wasm.shared = Some(assignment);
    }
    let group = inner.group(&record.plan.cgroup)?;
    let shared = Arc::clone(inner);
    let record = run_blocking(move || create_files(&shared, &mut record, &group).map(|()| record)).await?;
    inner.state().insert_container(record)
}

/// Refuses masked and read-only paths that would have no effect.
fn check_protected_paths(config: &ContainerConfig, kind: SandboxKind) -> Result<()> {
    let Some(options) = config.client.as_ref().and_then(|client| client.options.as_ref()) else { return Ok(()) };
    for path in options.masked_paths.iter().chain(&options.read_only_paths) {
        let has_parent_step = path.components().any(|part| part == Component::ParentDir);
        let problem = match kind {
            _ if path.is_relative() || path.parent().is_none() || has_parent_step => {
                "expected an absolute path below /"
            }
            // A Wasm guest sees neither.
            SandboxKind::Wasm if path.starts_with("/proc") || path.starts_with("/sys") => continue,
            SandboxKind::Wasm => "a Wasm container does not support this",
            SandboxKind::Linux => continue,
        };
        return Err(RuntimeError::Invalid(format!("cannot mask {} or make it read-only: {problem}", path.display())));
    }
    Ok(())
}

fn resolve(
    inner: &Inner,
    sandbox: &SandboxRecord,
    config: ContainerConfig,
    image: &StoredImage,
    id: &ContainerId,
) -> Result<ContainerRecord> {
    let (layers, artifact) = match &image.content {
        ImageContent::Linux { layers } => (inner.images.layer_paths(layers), None),
        ImageContent::Wasm { digest, layers, .. } => {
            (inner.images.layer_paths(layers.as_deref().unwrap_or_default()), Some(digest.clone()))
        }
        ImageContent::Spin { files, .. } => (inner.images.layer_paths(files.as_slice()), None),
    };
    if image.image.kind == SandboxKind::Linux {
        if inner.privileges == Privileges::None {
            let what = format!(
                "run Linux image {}: that needs root; run `bireme up` as root, or with --rootless",
                config.image
            );
            return Err(RuntimeError::Unsupported(what));
        }
        if inner.privileges == Privileges::Rootless && (sandbox.config.host_pid || sandbox.config.host_ipc) {
            return Err(RuntimeError::Unsupported("share the host's PID or IPC namespace in rootless mode".to_owned()));
        }
        let refused =
            |error| RuntimeError::Start { reason: "CreateContainerConfigError", message: error_chain(&error) };
        linux::verify_non_root(&config.security, image.image.user.as_deref()).map_err(refused)?;
    }
    check_protected_paths(&config, image.image.kind)?;
    let mut plan = plan::plan(PlanInput {
        id,
        config: &config,
        sandbox: &sandbox.config,
        image,
        pod: &inner.layout.pod(&config.sandbox),
        cgroup: inner.layout.container_cgroup(&config.sandbox, sandbox.config.qos, id),
        layers,
        writable: inner.layout.writable_layer(id),
        worker_uid: sandbox.worker_uid,
    })?;
    plan::add_default_ulimits(&mut plan, &inner.default_ulimits);
    let id = id.clone();
    let kind = image.image.kind;
    Ok(ContainerRecord { id, config, kind, plan, artifact, created_at: sandboxes::now() })
}

/// Creates the cgroup, directories and files of a container, and completes the plan with what it finds on disk.
fn create_files(inner: &Inner, record: &mut ContainerRecord, group: &Cgroup) -> Result<()> {
    let pod = inner.layout.pod(&record.config.sandbox);
    add_devices(record)?;
    if let PlannedSandbox::Linux(linux) = &record.plan.sandbox {
        check_supported(linux)?;
    }

    // The directory comes first, because a later agent finds the cgroup of an interrupted creation through it.
    let failed = |cause| system_error(format!("prepare container {:?}", record.config.name), cause);
    std::fs::DirBuilder::new().mode(0o700).create(pod.container(&record.id)).map_err(failed)?;
    // The cgroup of a shared worker is created by its shim.
    if *record.shim_sandbox() == record.config.sandbox {
        group.create(&record.config.limits).map_err(|error| cgroup_error("create the container's cgroup", &error))?;
    }

    let mut make = || -> io::Result<()> {
        match &mut record.plan.sandbox {
            PlannedSandbox::Linux(linux) => {
                writable_layers::create(&linux.writable)?;
                image_volumes::create(&linux.mounts, &linux.layers, &linux.writable)?;
            }
            PlannedSandbox::Wasm(wasm) => {
                let image = inner.images.get(&record.config.image);
                let imports = image.as_ref().map(|image| image.image.imports.as_slice());
                wasm_rootfs::prepare(inner.privileges, wasm, imports.unwrap_or_default())?;
            }
        }
        // Any user of the container may write a message.
        std::fs::write(pod.termination_file(&record.id), "")?;
        std::fs::set_permissions(pod.termination_file(&record.id), std::fs::Permissions::from_mode(0o666))?;
        record.plan.log.parent().map_or(Ok(()), std::fs::create_dir_all)?;
        // On a full disk this fails and the creation is retried. A failed start would be final.
        Log::open(&record.plan.log, record.plan.log_limits).map(drop)
    };
    make().map_err(failed)?;
    runfile::write(&pod.container_file(&record.id), record)
        .map_err(|error| system_error("record the container", io::Error::other(error_chain(&error))))
}

/// Adds the devices that a container requests to its plan.
fn add_devices(record: &mut ContainerRecord) -> Result<()> {
    let refused = |message: String| RuntimeError::Start { reason: "CreateContainerError", message };
    let devices = &record.config.devices;
    let linux = match &mut record.plan.sandbox {
        _ if devices.is_empty() => return Ok(()),
        PlannedSandbox::Linux(linux) => linux,
        PlannedSandbox::Wasm(_) => return Err(refused("a Wasm container cannot use devices".to_owned())),
    };

    linux.options.get_or_insert_default().devices.extend(devices.files.iter().cloned());
    if devices.cdi.is_empty() {
        return Ok(());
    }
    let edits = cdi::resolve(&cdi::DIRECTORIES.map(std::path::Path::new), &devices.cdi);
    let applied = edits.and_then(|all| all.into_iter().try_for_each(|edits| edits.apply(linux, &mut record.plan.env)));
    applied.map_err(|error| refused(error.to_string()))
}

/// Refuses options that the node does not support, before anything is created: a later start would fail for the same
/// reason.
fn check_supported(linux: &LinuxPlan) -> Result<()> {
    let refused = |message: String| RuntimeError::Start { reason: "CreateContainerError", message };
    linux::seccomp::verify(&linux.security).map_err(|error| refused(error.to_string()))?;
    if linux.security.apparmor.as_deref() == Some(APPARMOR_DEFAULT) {
        linux::load_default_profile().map_err(|error| refused(error.to_string()))?;
    }
    if linux.mounts.iter().all(|mount| mount.propagation == Propagation::None) {
        return Ok(());
    }
    let table = runtime_contract::mount_table::read().map_err(|cause| system_error("read the node's mounts", cause))?;
    let refusal = linux.mounts.iter().find_map(|mount| propagation::unsupported_reason(&table, mount));
    refusal.map_or(Ok(()), |message| Err(refused(message)))
}

fn new_id() -> io::Result<ContainerId> {
    let mut bytes = [0; ID_BYTES];
    std::fs::File::open("/dev/urandom")?.read_exact(&mut bytes)?;
    Ok(ContainerId(hex::encode(bytes).into()))
}

/// Starts a created container.
pub(super) async fn start(inner: &Arc<Inner>, id: &ContainerId) -> Result<Option<LinuxUser>> {
    let (record, container) = {
        let state = inner.state();
        let entry = state.container(id).ok_or_else(|| not_found(id))?;
        (entry.record.clone(), entry.to_container())
    };
    match container.state {
        ContainerState::Created => {}
        ContainerState::Running { .. } => return Ok(container.user),
        ContainerState::Exited(_) => {
            return Err(RuntimeError::Invalid(format!("container {} has exited: it cannot be started again", id.0)));
        }
    }
    let code: Vec<OwnedFd> = code(inner, &record).await?;
    let shim = inner.shim_address(record.shim_sandbox());
    let request = Request::Start(Box::new(record.plan));
    let answer = tokio::time::timeout(START_TIMEOUT, shim_client::call(&shim, &request, &code)).await;
    match answer.unwrap_or(Err(ShimClientError::Timeout)) {
        Ok(Reply::Started { pid, started_at, user }) => {
            inner.state().set_running(id, pid, started_at, user.clone());
            Ok(user)
        }
        Ok(Reply::Failed { reason, message }) => Err(RuntimeError::Start { reason: reason.as_str(), message }),
        Ok(other) => {
            Err(RuntimeError::Start { reason: "StartError", message: format!("the pod's shim answered {other:?}") })
        }
        Err(error) => Err(shim_error(&format!("start container {:?}", record.config.name), &error)),
    }
}

/// Opens the compiled code of each Wasm binary of a container.
async fn code(inner: &Arc<Inner>, record: &ContainerRecord) -> Result<Vec<OwnedFd>> {
    let failed = |error| RuntimeError::Start { reason: "StartError", message: error_chain(&error) };
    let mut code = Vec::new();
    for binary in record.plan.spin().map_or(record.artifact.as_slice(), |spin| &spin.binaries) {
        code.push(inner.images.compiled_code(binary, Some(&record.config.image)).await.map_err(failed)?.into());
    }
    Ok(code)
}

/// Makes the shim reopen the log of a running container.
pub(super) async fn reopen_log(inner: &Arc<Inner>, id: &ContainerId) -> Result<()> {
    let shim = inner.state().container(id).ok_or_else(|| not_found(id))?.record.shim_sandbox().clone();
    let attempt = format!("reopen the log of container {}", id.0);
    match shim_client::call_with_timeout(&inner.shim_address(&shim), &Request::ReopenLog { container: id.clone() })
        .await
    {
        Ok(Reply::Done) => Ok(()),
        Ok(Reply::Failed { reason, message }) => Err(RuntimeError::Start { reason: reason.as_str(), message }),
        Ok(other) => Err(system_error(attempt, io::Error::other(format!("the pod's shim answered {other:?}")))),
        Err(error) => Err(shim_error(&attempt, &error)),
    }
}

/// Stops a container and waits until it has ended.
pub(super) async fn stop(inner: &Arc<Inner>, id: &ContainerId, grace_ms: u64) -> Result<()> {
    let shim = {
        let state = inner.state();
        match state.container(id) {
            Some(entry) if matches!(entry.state, ContainerState::Running { .. }) => entry.record.shim_sandbox().clone(),
            // A container that was never started needs no stop, but one that is just starting does; the shim knows.
            Some(entry) if entry.state == ContainerState::Created => entry.record.shim_sandbox().clone(),
            Some(_) | None => return Ok(()),
        }
    };
    let shim = inner.shim_address(&shim);
    let request = Request::Stop { container: id.clone(), grace_ms };
    let limit = Duration::from_millis(grace_ms).saturating_add(STOP_MARGIN);
    match tokio::time::timeout(limit, shim_client::call(&shim, &request, &[])).await {
        Ok(Ok(ended @ Reply::Ended { .. })) => {
            if let Some(event) = super::watch::apply_reply(inner, ended) {
                super::watch::send_event(inner, event).await;
            }
            Ok(())
        }
        // It was never started, or the shim is dead and its containers with it, whose exits the watcher records.
        Ok(Ok(Reply::Failed { .. }) | Err(ShimClientError::Gone(_))) => Ok(()),
        Ok(Ok(other)) => Err(system_error(format!("stop container {}", id.0), io::Error::other(format!("{other:?}")))),
        Ok(Err(error)) => Err(shim_error(&format!("stop container {}", id.0), &error)),
        Err(_) => Err(system_error(format!("stop container {}", id.0), io::ErrorKind::TimedOut.into())),
    }
}

/// Removes a container; a running one is killed first.
pub(super) async fn remove(inner: &Arc<Inner>, id: &ContainerId) -> Result<()> {
    stop(inner, id, 0).await?;
    let sandbox = inner.state().container(id).map(|entry| entry.record.config.sandbox.clone());
    let Some(sandbox) = sandbox else { return Ok(()) };
    forget(inner, id).await?;
    if let Err(error) = super::resources::release_cpu_quota(inner, id).await {
        tracing::debug!(container = %id.0, error = %error_chain(&error), "removing a cgroup that still has its CPU quota");
    }
    remove_resources(inner, &sandbox, id).await?;
    inner.state().remove_container(id);
    Ok(())
}

/// Makes the shim forget an ended container.
pub(super) async fn forget(inner: &Arc<Inner>, id: &ContainerId) -> Result<()> {
    let Some(shim) = inner.state().container(id).map(|entry| entry.record.shim_sandbox().clone()) else {
        return Ok(());
    };
    match shim_client::call_with_timeout(&inner.shim_address(&shim), &Request::Forget { container: id.clone() }).await {
        Ok(_) | Err(ShimClientError::Gone(_)) => Ok(()),
        Err(error) => Err(shim_error(&format!("remove container {}", id.0), &error)),
    }
}

async fn remove_resources(inner: &Arc<Inner>, sandbox: &SandboxId, id: &ContainerId) -> Result<()> {
    let groups = QosClass::ALL.iter().map(|qos| inner.group(&inner.layout.container_cgroup(sandbox, *qos, id)));
    let groups = groups.collect::<Result<Vec<_>>>()?;
    let trees = [inner.layout.writable_layer(id), inner.layout.pod(sandbox).container(id)];
    run_blocking(move || {
        let removed = groups.iter().try_for_each(Cgroup::remove);
        removed.map_err(|error| cgroup_error("remove the container's cgroup", &error))?;
        trees.iter().try_for_each(|tree| remove_tree(tree))
    })
    .await
}
