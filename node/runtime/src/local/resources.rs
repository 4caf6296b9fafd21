//! Changes limits without a restart, and measures resource usage.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use runtime_contract::disk::usage_of;
use runtime_contract::{
    ContainerId, ContainerState, DiskUsage, Limits, NodeCgroups, PodUsage, Result, RuntimeError, SandboxId,
    SandboxKind, WasmMetrics, runfile,
};
use std_ext::{CollectBTree, error_chain};
use wasm::AccessRecord;

use super::containers::not_found;
use super::sandboxes::shim_error;
use super::{Inner, cgroup_error, image_volumes, run_blocking, shared_workers, shim_client, system_error};
use crate::cgroup::details_of_limits;
use crate::pod_cgroups::{restore_limits, update_limits};
use crate::protocol::{PlannedSandbox, Reply, Request};

/// Updates the CPU weights of the QoS classes from the requests of their pods.
pub(super) async fn update_qos_weights(inner: &Arc<Inner>) -> Result<()> {
    let requested = |qos| {
        let state = inner.state();
        let configs = state.sandboxes.values().map(|entry| &entry.record.config);
        configs.filter(|config| config.qos == qos && !config.dense).filter_map(|pod| pod.limits.cpu_request_milli).sum()
    };
    inner.groups.update_qos_weights(requested).await
}

/// Changes a container's limits, and records them for a later agent.
pub(super) async fn update_container(inner: &Arc<Inner>, id: &ContainerId, limits: Limits) -> Result<()> {
    let mut record = inner.state().container(id).ok_or_else(|| not_found(id))?.record.clone();
    let previous = record.config.limits;
    if record.kind == SandboxKind::Wasm && previous.memory != limits.memory {
        let name = &record.config.name;
        return Err(RuntimeError::Unsupported(format!(
            "change the memory of Wasm container {name:?} while it runs: its linear memory was bounded at its start"
        )));
    }
    let group = inner.group(&record.plan.cgroup)?;
    record.config.limits = limits;
    if let PlannedSandbox::Wasm(wasm) = &mut record.plan.sandbox {
        wasm.limits = limits;
    }
    let file = inner.layout.pod(&record.config.sandbox).container_file(id);
    let record_copy = record.clone();
    run_blocking(move || {
        let write_record = || {
            runfile::write(&file, &record_copy)
                .map_err(|error| system_error("record the container's limits", io::Error::other(error_chain(&error))))
        };
        // The limit of a shared worker follows from those of its pods.
        if *record_copy.shim_sandbox() != record_copy.config.sandbox {
            return write_record();
        }
        update_limits(&group, &limits).and_then(|()| write_record()).inspect_err(|_| restore_limits(&group, &previous))
    })
    .await?;
    inner.state().set_limits(id, record);
    Ok(())
}

/// Changes a pod's limits, and records them for a later agent.
pub(super) async fn update_sandbox(inner: &Arc<Inner>, id: &SandboxId, limits: Limits) -> Result<()> {
    let mut record = inner.state().ready_sandbox(id)?.record.clone();
    if record.config.dense && limits.memory.is_some() {
        let state = inner.state();
        let mut live = state.containers_of(id).into_iter().filter(|it| !matches!(it.state, ContainerState::Exited(_)));
        if live.any(|container| container.record.config.limits.memory.is_none()) {
            let what = "limit the memory of a dense pod as a whole: set a limit on each container";
            return Err(RuntimeError::Unsupported(what.to_owned()));
        }
    }

    if let Some(limit) = limits.cpu_limit_milli {
        let idle: Vec<ContainerId> = {
            let state = inner.state();
            let idle =
                state.containers_of(id).into_iter().filter(|it| !matches!(it.state, ContainerState::Running { .. }));
            idle.filter(|it| it.record.config.limits.cpu_limit_milli > Some(limit))
                .map(|it| it.record.id.clone())
                .collect()
        };
        for container in &idle {
            release_cpu_quota(inner, container).await?;
        }
    }

    let group = inner.group(&inner.layout.pod_cgroup(id, record.config.qos))?;
    let previous = std::mem::replace(&mut record.config.limits, limits);
    let file = inner.layout.pod(id).sandbox_file();
    let record_copy = record.clone();
    run_blocking(move || {
        let write_record = || {
            runfile::write(&file, &record_copy)
                .map_err(|error| system_error("record the pod's limits", io::Error::other(error_chain(&error))))
        };
        if record_copy.config.dense {
            return write_record();
        }
        update_limits(&group, &limits).and_then(|()| write_record()).inspect_err(|_| restore_limits(&group, &previous))
    })
    .await?;
    inner.state().ready_sandbox(id)?.record = record;
    inner.state().notify_change();
    update_qos_weights(inner).await
}

/// Keeps the CPU quota of a container that does not run from holding up a lower one of its pod.
pub(super) async fn release_cpu_quota(inner: &Arc<Inner>, id: &ContainerId) -> Result<()> {
    let path = {
        let state = inner.state();
        let record = state.container(id).map(|entry| &entry.record);
        let has_quota =
            record.filter(|it| it.config.limits.cpu_limit_milli.is_some() && *it.shim_sandbox() == it.config.sandbox);
        has_quota.map(|record| record.plan.cgroup.clone())
    };
    let Some(path) = path else { return Ok(()) };

    let group = inner.group(&path)?;
    let attempt = "remove the CPU quota of a stopped container";
    run_blocking(move || group.release_cpu_quota().map_err(|error| cgroup_error(attempt, &error))).await
}

/// Measures the disk usage of a container.
pub(super) async fn disk_usage(inner: &Arc<Inner>, id: &ContainerId) -> Result<DiskUsage> {
    let (log, has_client_log) = {
        let state = inner.state();
        let record = &state.container(id).ok_or_else(|| not_found(id))?.record;
        (record.plan.log.clone(), record.config.client.as_ref().is_some_and(|client| client.log.is_some()))
    };
    let writable = inner.layout.writable_layer(id);
    run_blocking(move || {
        let measured = || -> io::Result<DiskUsage> {
            // A log directory that a client chose contains other files too.
            let log_dir = log.parent().filter(|_| !has_client_log);
            let logs = log_dir.map_or_else(|| runtime_contract::logs::disk_usage(&log), usage_of)?;
            let volumes = usage_of(&image_volumes::directory(&writable))?;
            Ok(DiskUsage { writable: usage_of(&writable.join("upper"))?.and(volumes), logs })
        };
        measured().map_err(|cause| system_error(format!("measure {}", writable.display()), cause))
    })
    .await
}

/// Reads the resource usage of a pod and its running containers.
pub(super) async fn usage(inner: &Arc<Inner>, id: &SandboxId) -> Result<PodUsage> {
    let dense = inner.state().ready_sandbox(id)?.record.config.dense;
    if dense {
        return shared_workers::usage(inner, id).await;
    }
    let (qos, running) = {
        let mut state = inner.state();
        let entry = state.ready_sandbox(id)?;
        let running = entry.containers.values().filter(|entry| matches!(entry.state, ContainerState::Running { .. }));
        let named = running.map(|entry| &entry.record);
        let named = named.map(|record| (record.id.clone(), record.config.name.clone(), record.plan.cgroup.clone()));
        (entry.record.config.qos, named.collect::<Vec<_>>())
    };
    inner.groups.usage(id, qos, running).await
}

/// Reads the CPU times of the ready pods that have a cgroup. A pod whose counter cannot be read is left out.
pub(super) async fn cpu_times(inner: &Arc<Inner>) -> Vec<(SandboxId, u64)> {
    let groups: Vec<_> = {
        let state = inner.state();
        let pods = state.sandboxes.iter().filter(|(_, entry)| entry.ready);
        let pods = pods.filter(|(_, entry)| !entry.record.shared && !entry.record.config.dense);
        pods.filter_map(|(id, entry)| {
            Some((id.clone(), inner.group(&inner.layout.pod_cgroup(id, entry.record.config.qos)).ok()?))
        })
        .collect()
    };

    let read = move || Ok(groups.into_iter().filter_map(|(id, group)| Some((id, group.cpu_nanos().ok()??))).collect());
    run_blocking(read).await.unwrap_or_default()
}

/// Reads the details of all cgroups. Dense pods and their containers have none, and report their configured limits.
pub(super) async fn cgroup_details(inner: &Arc<Inner>) -> NodeCgroups {
    let (mut pods, mut containers, mut dense) = (Vec::new(), Vec::new(), NodeCgroups::default());
    for (id, entry) in inner.state().sandboxes.iter().filter(|(_, entry)| entry.ready && !entry.record.shared) {
        let config = &entry.record.config;
        let running = entry.containers.values().filter(|it| matches!(it.state, ContainerState::Running { .. }));
        let running = running.map(|it| &it.record);
        if config.dense {
            dense.pods.insert(id.clone(), details_of_limits(&config.limits));
            dense.containers.extend(running.map(|it| (it.id.clone(), details_of_limits(&it.config.limits))));
        } else {
            pods.push((id.clone(), config.qos));
            containers.extend(running.map(|it| (it.id.clone(), it.plan.cgroup.clone())));
        }
    }

    let mut all = inner.groups.details(pods, containers).await;
    all.pods.extend(dense.pods);
    all.containers.extend(dense.containers);
    all
}

/// Reads the metrics of a Wasm container from its worker.
pub(super) async fn wasm_figures(inner: &Arc<Inner>, id: &ContainerId) -> Result<WasmMetrics> {
    let shim = inner.state().container(id).ok_or_else(|| not_found(id))?.record.shim_sandbox().clone();
    let attempt = format!("read the metrics of Wasm container {}", id.0);
    match shim_client::call_with_timeout(&inner.shim_address(&shim), &Request::Figures { container: id.clone() }).await
    {
        Ok(Reply::Figures(metrics)) => Ok(*metrics),
        Ok(Reply::Failed { message, .. }) => Err(RuntimeError::NotFound(message)),
        Ok(other) => Err(system_error(attempt, io::Error::other(format!("the pod's shim answered {other:?}")))),
        Err(error) => Err(shim_error(&attempt, &error)),
    }
}

/// Reads what a Wasm container used or was denied: from its worker, or from the file that its shim wrote at its end.
pub(super) async fn wasm_accesses(inner: &Arc<Inner>, id: &ContainerId) -> Result<Option<AccessRecord>> {
    let (is_running, file) = {
        let state = inner.state();
        let entry = state.container(id).ok_or_else(|| not_found(id))?;
        let file = inner.layout.pod(&entry.record.config.sandbox).accesses_file(id);
        (matches!(entry.state, ContainerState::Running { .. }), file)
    };
    if is_running {
        match wasm_figures(inner, id).await {
            // It has just ended.
            Err(RuntimeError::NotFound(_)) => {}
            result => return Ok(result?.accesses),
        }
    }

    let attempt = format!("read the accesses of Wasm container {}", id.0);
    run_blocking(move || runfile::read(&file).map_err(|error| system_error(attempt, io::Error::other(error)))).await
}

/// Removes the images that neither the caller nor a container uses.
pub(super) async fn remove_unused_images(inner: &Arc<Inner>, used: &[String]) -> Result<u64> {
    // The images of containers of an incompatible release are not known, so every image may be in use.
    if !inner.state().unmanaged.is_empty() {
        return Ok(0);
    }
    let container_images = inner.state().list_containers().into_iter().map(|container| container.image);
    let protected = inner.images.protected_images();
    let used: BTreeSet<String> = used.iter().cloned().chain(container_images).chain(protected).collect_btree();
    let images = Arc::clone(&inner.images);
    run_blocking(move || {
        images
            .retain(&used)
            .map_err(|error| system_error("remove unused images", io::Error::other(error_chain(&error))))
    })
    .await
}
