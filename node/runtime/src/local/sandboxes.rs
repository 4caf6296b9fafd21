//! Creates, stops and removes sandboxes.

use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use file_io::file_tree;
use jiff::Timestamp;
use nix::errno::Errno;
use nix::sys::signal::{self, Signal};
use nix::unistd::Pid;
use runtime_contract::{
    ContainerId, IdMappings, Result, RuntimeError, SandboxConfig, SandboxId, SandboxOwner, runfile,
};
use std_ext::error_chain;

use super::shim_client::{self, ShimClientError};
use super::state::SandboxEntry;
use super::zygote::ZygoteError;
use super::{Inner, cgroup_error, id_allocation, resources, run_blocking, system_error, watch};
use crate::cgroup::Cgroup;
use crate::layout::{PodDir, check_path_component};
use crate::protocol::{Reply, Request};
use crate::shim::SandboxRecord;

/// Reason of an error if a sandbox cannot be created, as in the kubelet's event.
const FAILED_CREATE: &str = "FailedCreatePodSandBox";
/// Handlers of other container runtimes that stand for the sandboxes of this one: the image decides between them.
const ORDINARY_HANDLERS: [&str; 4] = ["crun", "runc", "spin", "wasmtime"];
/// Most attempts to call the zygote, which is restarted at once when it dies.
const FORK_TRIES: u32 = 20;
/// Wait between attempts.
const FORK_WAIT: Duration = Duration::from_millis(100);
/// Timeout for a shim to end with all its containers: the shim's own timeout, and a margin for a loaded machine.
const STOP_LIMIT: Duration = Duration::from_secs(20);

/// Creates a sandbox, unless it exists.
pub(super) async fn run(inner: &Arc<Inner>, config: SandboxConfig) -> Result<()> {
    check_path_component("pod uid", &config.id.0)?;
    if !config.handler.is_empty() && !ORDINARY_HANDLERS.contains(&config.handler.as_str()) {
        let message = format!("failed to get sandbox runtime: no runtime for {:?} is configured", config.handler);
        return Err(RuntimeError::Start { reason: FAILED_CREATE, message });
    }
    let id = config.id.clone();
    if let Some(message) = inner.state().unmanaged.get(&id).cloned() {
        return Err(RuntimeError::Start { reason: FAILED_CREATE, message });
    }
    let is_ready = inner.state().sandboxes.get(&id).map(|entry| entry.ready && !entry.stopping);
    match is_ready {
        Some(true) => return Ok(()),
        // The remains of a lost sandbox are removed first.
        Some(false) => remove(inner, &id).await?,
        None => {}
    }
    if config.dense && (config.user_namespace || !config.sysctls.is_empty()) {
        let message = "a dense pod can have neither its own user namespace (hostUsers: false) nor sysctls".to_owned();
        return Err(RuntimeError::Start { reason: FAILED_CREATE, message });
    }
    create(inner, config, false).await
}

/// Creates the sandbox of a shared worker.
pub(super) async fn run_shared(inner: &Arc<Inner>, config: SandboxConfig) -> Result<()> {
    create(inner, config, true).await
}

async fn create(inner: &Arc<Inner>, config: SandboxConfig, shared: bool) -> Result<()> {
    let id = config.id.clone();
    let chosen_ids = config.id_mappings().map(id_allocation::check_chosen).transpose()?;
    let worker_uid = inner.state().reserve_uid(&id)?;
    let ids =
        if config.user_namespace && chosen_ids.is_none() { Some(inner.state().reserve_range(&id)?) } else { None };
    let (protocol, engine) = (inner.protocol.newest, inner.images.engine().to_owned());
    let record = SandboxRecord {
        config,
        created_at: now(),
        worker_uid,
        ids,
        shared,
        protocol,
        engine,
        is_supported: true,
        binary: shared.then(super::shared_workers::own_binary).flatten(),
    };
    match start_sandbox(inner, &record).await {
        Ok(shim) => {
            let dense = record.config.dense;
            inner.state().insert_sandbox(SandboxEntry::new(record, shim));
            // A dense pod has no shim to watch.
            if !dense {
                watch::start(inner, &id);
            }
            resources::update_qos_weights(inner).await
        }
        Err(error) => {
            inner.state().remove_sandbox(&id);
            if let Err(cleanup_error) = remove_resources(inner, &id, &[]).await {
                tracing::warn!(
                    pod = %id.0, error = %error_chain(&cleanup_error),
                    "cannot remove the files of a failed sandbox"
                );
            }
            Err(error)
        }
    }
}

/// Returns the current time in nanoseconds since 1970.
pub(super) fn now() -> i64 {
    i64::try_from(Timestamp::now().as_nanosecond()).unwrap_or(i64::MAX)
}

/// Creates cgroup, files and shim of a sandbox. Returns the shim's process id; 0 for a dense pod, which has none.
async fn start_sandbox(inner: &Arc<Inner>, record: &SandboxRecord) -> Result<u32> {
    let pod = inner.layout.pod(&record.config.id);
    let group = inner.group(&inner.layout.pod_cgroup(&record.config.id, record.config.qos))?;
    let pod_dir = pod.clone();
    let record_copy = record.clone();
    run_blocking(move || {
        let failed = |cause| system_error(format!("write the files of pod {}", pod_dir.path().display()), cause);
        // The directory comes first, because a later agent finds the cgroup of an interrupted creation through it.
        std::fs::DirBuilder::new().recursive(true).mode(0o700).create(pod_dir.containers()).map_err(failed)?;
        if !record_copy.config.dense {
            group
                .create(&record_copy.config.limits)
                .map_err(|error| cgroup_error("create the pod's cgroup", &error))?;
        }
        write_files(&pod_dir, &record_copy).map_err(failed)
    })
    .await?;
    if record.config.dense {
        return Ok(0);
    }
    let shim = fork(inner, &pod).await?;
    match shim_client::call_with_timeout(&inner.shim_address(&record.config.id), &Request::Hello).await {
        Ok(Reply::Ready { .. }) => Ok(shim),
        Ok(Reply::Failed { message, .. }) => Err(RuntimeError::Start { reason: FAILED_CREATE, message }),
        Ok(other) => {
            Err(RuntimeError::Start { reason: FAILED_CREATE, message: format!("the shim answered {other:?}") })
        }
        Err(error) => Err(shim_error("create the sandbox", &error)),
    }
}

fn write_files(pod: &PodDir, record: &SandboxRecord) -> io::Result<()> {
    // An earlier attempt may have left its socket, which would prevent a new one.
    match std::fs::remove_file(pod.path().join(PodDir::SOCKET)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Ok(()) | Err(_) => {}
    }
    let config = &record.config;
    let hostname = format!("{}\n", config.hostname);
    let files = [(pod.hosts(), &config.hosts), (pod.hostname(), &hostname), (pod.resolv_conf(), &config.resolv_conf)];
    for (path, text) in files {
        std::fs::write(&path, text)?;
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o644))?;
    }
    std::fs::create_dir_all(&config.log_dir)?;
    runfile::write(&pod.sandbox_file(), record).map_err(io::Error::other)
}

async fn fork(inner: &Inner, pod: &PodDir) -> Result<u32> {
    retry_zygote("fork a shim", || inner.zygote.fork(pod)).await
}

/// Creates the network namespace of a pod with its own user namespace, and reserves the pod's ids.
pub(super) async fn create_network_namespace(
    inner: &Inner,
    id: &SandboxId,
    chosen_ids: Option<IdMappings>,
) -> Result<OwnedFd> {
    let ids = match chosen_ids {
        Some(ids) => id_allocation::check_chosen(ids)?,
        None => inner.state().reserve_range(id)?.into(),
    };
    retry_zygote("create the pod's network namespace", || inner.zygote.create_network_namespace(ids)).await
}

/// Calls the zygote, and tries again while it is restarted.
async fn retry_zygote<T, F: Future<Output = std::result::Result<T, ZygoteError>>>(
    attempt: &str,
    call: impl Fn() -> F,
) -> Result<T> {
    let failed = |error: ZygoteError| system_error(attempt, io::Error::other(error_chain(&error)));
    for _ in 1..FORK_TRIES {
        match call().await {
            Err(ZygoteError::Ended | ZygoteError::Io { .. }) => tokio::time::sleep(FORK_WAIT).await,
            result => return result.map_err(failed),
        }
    }
    call().await.map_err(failed)
}

/// Stops a sandbox: kills its containers and its shim.
pub(super) async fn stop(inner: &Arc<Inner>, id: &SandboxId) -> Result<()> {
    if inner.state().unmanaged.contains_key(id) {
        return stop_unmanaged(inner, id).await;
    }
    let Some(StoppingSandbox { ready, shim, watcher, shared_containers }) = mark_stopping(inner, id) else {
        return Ok(());
    };
    let stops = shared_containers.iter().map(|container| super::containers::stop(inner, container, 0));
    futures::future::try_join_all(stops).await?;
    if ready && shim != 0 {
        match tokio::time::timeout(STOP_LIMIT, shim_client::shut_down(&inner.layout.pod(id))).await {
            Ok(Ok(()) | Err(ShimClientError::Gone(_))) => {}
            Ok(Err(error)) => {
                tracing::warn!(pod = %id.0, error = %error_chain(&error), "cannot stop the shim");
            }
            Err(_) => {
                tracing::warn!(pod = %id.0, "the shim did not end in time; killing it");
                // Its connection was still open, so the process id is its own. Without a cgroup there is no other way
                // to kill it.
                kill_shim(shim)?;
            }
        }
    }
    let groups = inner.groups.possible_pod_cgroups(id)?;
    run_blocking(move || kill(&groups)).await?;
    // The watcher reads all exits that the shim sent before it closed the connection.
    if let Some(mut watcher) = watcher
        && tokio::time::timeout(STOP_LIMIT, &mut watcher).await.is_err()
    {
        watcher.abort();
    }
    let mut state = inner.state();
    if let Some(entry) = state.sandboxes.get_mut(id) {
        entry.ready = false;
        state.notify_change();
    }
    Ok(())
}

/// Stops a sandbox of an incompatible release. If its shim does not end, nothing is removed, so that the shim can still
/// be found.
async fn stop_unmanaged(inner: &Inner, id: &SandboxId) -> Result<()> {
    match tokio::time::timeout(STOP_LIMIT, shim_client::shut_down(&inner.layout.pod(id))).await {
        Ok(Ok(()) | Err(ShimClientError::Gone(_))) => {}
        Ok(Err(error)) => return Err(shim_error("stop a pod of an incompatible release", &error)),
        Err(_) => return Err(system_error("stop a pod of an incompatible release", io::ErrorKind::TimedOut.into())),
    }
    let groups = inner.groups.possible_pod_cgroups(id)?;
    run_blocking(move || kill(&groups)).await
}

fn kill_shim(shim: u32) -> Result<()> {
    match signal::kill(Pid::from_raw(shim.cast_signed()), Signal::SIGKILL) {
        Ok(()) | Err(Errno::ESRCH) => Ok(()),
        Err(errno) => Err(system_error(format!("kill shim {shim}"), errno.into())),
    }
}

/// State of a sandbox that is being stopped.
struct StoppingSandbox {
    ready: bool,
    shim: u32,
    watcher: Option<tokio::task::JoinHandle<()>>,
    /// Containers in shared workers, which do not end with the shim.
    shared_containers: Vec<ContainerId>,
}

/// Marks a sandbox as stopping; `None` if it does not exist.
fn mark_stopping(inner: &Inner, id: &SandboxId) -> Option<StoppingSandbox> {
    let mut state = inner.state();
    let entry = state.sandboxes.get_mut(id)?;
    entry.stopping = true;
    let shared_containers =
        if entry.record.config.dense { entry.containers.keys().cloned().collect() } else { Vec::new() };
    Some(StoppingSandbox { ready: entry.ready, shim: entry.shim, watcher: entry.watcher.take(), shared_containers })
}

/// Removes a sandbox with its containers, files and cgroup.
pub(super) async fn remove(inner: &Arc<Inner>, id: &SandboxId) -> Result<()> {
    stop(inner, id).await?;
    let sandbox = inner
        .state()
        .sandboxes
        .get(id)
        .map(|entry| (entry.record.config.clone(), entry.containers.keys().cloned().collect::<Vec<_>>()));
    let Some((config, containers)) = sandbox else {
        if inner.state().unmanaged.contains_key(id) {
            remove_resources(inner, id, &super::restore::container_ids(&inner.layout.pod(id))?).await?;
        }
        // Ids may be reserved for a sandbox that was never created.
        inner.state().remove_sandbox(id);
        return Ok(());
    };
    if config.dense {
        // The shim of the shared worker continues and still knows them.
        let requests = containers.iter().map(|container| super::containers::forget(inner, container));
        futures::future::try_join_all(requests).await?;
    }
    remove_resources(inner, id, &containers).await?;
    // The agent removes the logs with the pod, which may get another sandbox.
    if config.owner != SandboxOwner::Agent {
        run_blocking(move || remove_tree(&config.log_dir)).await?;
    }
    inner.state().remove_sandbox(id);
    resources::update_qos_weights(inner).await
}

/// Removes the cgroup, the run directory and the writable layers of a dead sandbox.
pub(super) async fn remove_resources(inner: &Arc<Inner>, id: &SandboxId, containers: &[ContainerId]) -> Result<()> {
    let groups = inner.groups.possible_pod_cgroups(id)?;
    let mut trees: Vec<_> = containers.iter().map(|container| inner.layout.writable_layer(container)).collect();
    // The run directory is the last one, because a later agent finds the other files through it.
    trees.push(inner.layout.pod(id).path().to_owned());
    run_blocking(move || {
        kill(&groups)?;
        let removed = groups.iter().try_for_each(Cgroup::remove);
        removed.map_err(|error| cgroup_error("remove the pod's cgroup", &error))?;
        trees.iter().try_for_each(|tree| remove_tree(tree))
    })
    .await
}

fn kill(groups: &[Cgroup]) -> Result<()> {
    groups.iter().try_for_each(Cgroup::kill_all).map_err(|error| cgroup_error("kill the pod's cgroup", &error))
}

/// Removes a directory with everything below it, if it exists.
pub(super) fn remove_tree(path: &Path) -> Result<()> {
    file_tree::remove_tree(path).map_err(|cause| system_error(format!("remove {}", path.display()), cause))
}

/// Converts an error of a request to a shim.
pub(super) fn shim_error(attempt: &str, error: &ShimClientError) -> RuntimeError {
    system_error(attempt, io::Error::other(error_chain(error)))
}
