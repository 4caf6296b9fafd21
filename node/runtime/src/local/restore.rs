//! Restores the pods of an earlier agent.

use std::collections::BTreeSet;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::sync::Arc;

use runtime_contract::runfile::{self, RunFileError};
use runtime_contract::{ContainerId, Result, RuntimeError, SandboxConfig, SandboxId, SandboxOwner};
use std_ext::{CollectBTree, error_chain};

use super::sandboxes::remove_tree;
use super::shim_client::{ShimClientError, ShimConnection};
use super::state::{ContainerEntry, ContainerRecord, SandboxEntry};
use super::{Inner, system_error, watch};
use crate::layout::{Layout, PodDir};
use crate::protocol::{PlannedSandbox, Reply, Request};
use crate::shim::SandboxRecord;

/// Creates the top directories, closed to other users.
pub(super) fn make_directories(layout: &Layout) -> Result<()> {
    for dir in [layout.pods(), layout.writable_layers(), layout.images()] {
        let created = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&dir);
        created.map_err(|cause| system_error(format!("create directory {}", dir.display()), cause))?;
    }
    Ok(())
}

/// Reasons why a pod cannot be restored.
enum RestoreError {
    /// A release that is not compatible created it; the text has the details.
    Unmanaged(String),
    /// Its files are damaged.
    Damaged(RuntimeError),
}

impl From<RuntimeError> for RestoreError {
    fn from(error: RuntimeError) -> Self {
        Self::Damaged(error)
    }
}

/// Connects to every live shim, records the exits of containers whose shims are dead, and removes files without a pod.
/// A live pod of an incompatible release is left alone.
pub(super) async fn restore_pods(inner: &Arc<Inner>) -> Result<()> {
    for name in entry_names(&inner.layout.pods())? {
        let id = SandboxId(name.as_str().into());
        match read_pod(inner, &id).await {
            Ok(()) => {}
            Err(RestoreError::Unmanaged(reason)) if super::shim_client::is_alive(&inner.layout.pod(&id)).await => {
                tracing::warn!(pod = %name, reason, "leaving a pod of an incompatible release alone");
                inner.state().insert_unmanaged(&id, reason)?;
            }
            Err(RestoreError::Unmanaged(reason)) => {
                tracing::warn!(pod = %name, reason, "removing a dead pod of an incompatible release");
                super::sandboxes::remove_resources(inner, &id, &container_ids(&inner.layout.pod(&id))?).await?;
            }
            Err(RestoreError::Damaged(error)) => {
                tracing::warn!(pod = %name, error = %error_chain(&error), "cannot read a pod's files; removing them");
                super::sandboxes::remove_resources(inner, &id, &[]).await?;
            }
        }
    }
    // A shim may report containers of any pod, so all pods must be known first.
    let shims: Vec<SandboxId> = {
        let state = inner.state();
        let all = state.sandboxes.values().map(|entry| &entry.record.config);
        all.filter(|config| !config.dense).map(|config| config.id.clone()).collect()
    };
    for id in shims {
        match connect(inner, &id).await {
            Ok(connection) => watch::resume(inner, &id, connection),
            Err(error) => {
                tracing::warn!(
                    pod = %id.0, error = %error_chain(&error),
                    "a pod's shim is dead; its containers are marked as exited"
                );
                settle_lost_pod(inner, &id);
            }
        }
    }
    restore_shared_workers(inner);
    stop_unsupported_docker_containers(inner).await;
    keep_unindexed_layers(inner);
    remove_orphans(inner)
}

/// Records the exits of containers whose shared worker is gone, and watches the other workers.
fn restore_shared_workers(inner: &Arc<Inner>) {
    let (lost, workers) = inner.state().restore_assignments();
    for entry in lost {
        let exit = watch::recorded_exit(inner, &entry);
        inner.state().set_exited(&entry.record.id, exit, None);
    }
    workers.iter().for_each(|worker| super::shared_workers::supervise(inner, worker));
}

/// Stops Docker containers with an unsupported shim, because the rules of their networks no longer cover them.
async fn stop_unsupported_docker_containers(inner: &Arc<Inner>) {
    let is_docker = |config: &SandboxConfig| matches!(&config.owner, SandboxOwner::Client(pod) if pod.is_docker);
    let unsupported: Vec<SandboxId> = {
        let state = inner.state();
        let records = state.sandboxes.values().map(|entry| &entry.record).filter(|record| !record.is_supported);
        records.filter(|record| is_docker(&record.config)).map(|record| record.config.id.clone()).collect()
    };

    for id in unsupported {
        if let Err(error) = super::sandboxes::stop(inner, &id).await {
            tracing::warn!(sandbox = %id.0, error = %error_chain(&error), "cannot stop an outdated container; restart it");
        }
    }
}

/// Protects the layers of containers from garbage collection if the image index was lost, or replaced by an older one.
fn keep_unindexed_layers(inner: &Inner) {
    let state = inner.state();
    let records = state.sandboxes.values().flat_map(|sandbox| sandbox.containers.values()).map(|entry| &entry.record);
    let unindexed = records.filter(|record| inner.images.get(&record.config.image).is_none());
    let layers = unindexed.flat_map(|record| match &record.plan.sandbox {
        PlannedSandbox::Linux(linux) => linux.layers.clone(),
        PlannedSandbox::Wasm(wasm) => wasm.rootfs.as_ref().map(|rootfs| rootfs.layers.clone()).unwrap_or_default(),
    });
    inner.images.keep_layers(layers.collect());
}

pub(super) fn entry_names(dir: &Path) -> Result<Vec<String>> {
    let list = || -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in std::fs::read_dir(dir)? {
            names.extend(entry?.file_name().into_string().ok());
        }
        Ok(names)
    };
    list().map_err(|cause| system_error(format!("list {}", dir.display()), cause))
}

/// Returns the ids of a pod's containers, from their directories.
pub(super) fn container_ids(pod: &PodDir) -> Result<Vec<ContainerId>> {
    Ok(entry_names(&pod.containers())?.iter().map(|name| ContainerId(name.as_str().into())).collect())
}

async fn read_pod(inner: &Arc<Inner>, id: &SandboxId) -> std::result::Result<(), RestoreError> {
    let pod = inner.layout.pod(id);
    let damaged = |reason: String| system_error(format!("read pod {}", pod.path().display()), io::Error::other(reason));
    let unreadable = |error: RunFileError| match error {
        RunFileError::Version { .. } => RestoreError::Unmanaged(error.to_string()),
        error => damaged(error_chain(&error)).into(),
    };
    let missing = || damaged("it has no sandbox record".to_owned());
    let record: SandboxRecord = runfile::read(&pod.sandbox_file()).map_err(unreadable)?.ok_or_else(missing)?;
    if let Some(reason) = inner.protocol.unsupported_reason(record.protocol) {
        return Err(RestoreError::Unmanaged(reason));
    }
    let mut entry = SandboxEntry::new(record, 0);
    for container in container_ids(&pod)? {
        match runfile::read::<ContainerRecord>(&pod.container_file(&container)).map_err(unreadable)? {
            Some(record) => {
                entry.containers.insert(container, Box::new(ContainerEntry::new(record)));
            }
            None => super::containers::remove_incomplete(inner, id, &container).await,
        }
    }
    inner.state().insert_sandbox(entry);
    Ok(())
}

/// Connects to a live shim and reads its state completely, before the agent can list it.
async fn connect(inner: &Arc<Inner>, id: &SandboxId) -> std::result::Result<ShimConnection, ShimClientError> {
    let shim = inner.shim_address(id);
    let hello = super::shim_client::call_with_timeout(&shim, &Request::Hello).await?;
    if let (Reply::Ready { pid }, Some(entry)) = (hello, inner.state().sandboxes.get_mut(id)) {
        entry.shim = pid;
    }
    let mut connection = ShimConnection::open(&shim, &Request::Watch, &[]).await?;
    loop {
        match connection.expect().await? {
            Reply::Done => return Ok(connection),
            // No events: the agent lists everything at its start.
            reply => drop(watch::apply_reply(inner, reply)),
        }
    }
}

/// Records the exits of a pod whose shim died while no agent was running. Containers without a recorded exit may have
/// run.
fn settle_lost_pod(inner: &Arc<Inner>, id: &SandboxId) {
    let containers: Vec<ContainerEntry> = inner.state().containers_of(id).into_iter().cloned().collect();
    for entry in containers {
        let exit = watch::recorded_exit(inner, &entry);
        inner.state().set_exited(&entry.record.id, exit, None);
    }
    drop(watch::handle_lost_shim(inner, id));
}

/// Removes writable layers of containers that have no run file. (A cgroup is created after its run directory and removed
/// before it, so none can be orphaned.)
fn remove_orphans(inner: &Arc<Inner>) -> Result<()> {
    let ids = inner.state().list_containers();
    let mut ids: BTreeSet<String> = ids.iter().map(|container| container.id.0.to_string()).collect_btree();
    let unmanaged: Vec<SandboxId> = inner.state().unmanaged.keys().cloned().collect();
    for id in unmanaged {
        ids.extend(entry_names(&inner.layout.pod(&id).containers())?);
    }
    for name in entry_names(&inner.layout.writable_layers())?.iter().filter(|name| !ids.contains(*name)) {
        remove_tree(&inner.layout.writable_layers().join(name))?;
    }
    Ok(())
}
