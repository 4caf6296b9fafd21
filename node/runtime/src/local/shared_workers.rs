//! Shared workers, each of which runs the Wasm containers of many dense pods of a namespace: assigns containers to
//! them, limits their CPU, and removes idle ones.
//!
//! A shared worker has its own sandbox, whose shim does for it what a pod's shim does for the pod. This sandbox is not
//! listed to the agent.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use runtime_contract::{
    ContainerId, ContainerState, ContainerUsage, Limits, PodUsage, QosClass, Result, SandboxConfig, SandboxId,
    SandboxOwner, Usage,
};
use std_ext::{CollectBTree, error_chain};
use wasm::worker::shared::MAX_GUESTS;

use super::shim_client;
use super::state::{ContainerRecord, State};
use super::{Inner, run_blocking, sandboxes, system_error};
use crate::pod_cgroups::update_limits;
use crate::protocol::{Reply, Request, SharedContainerUsage, SharedPlan};
use crate::shim::SandboxRecord;

/// Interval of the checks whether a worker is idle. A worker that is idle in two checks in a row is removed.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Longest time for which usage is cached: less than the interval of measurements.
const USAGE_MAX_AGE: Duration = Duration::from_secs(5);

/// CPU request of a worker, which decides its weight, in thousandths of a core: its guests run on one core.
const WEIGHT_MILLI: u64 = 1000;

/// Minimum time between two updates of a worker's CPU limit, each of which visits all its pods.
const CPU_LIMIT_PAUSE: Duration = Duration::from_millis(100);

/// Highest CPU limit of a worker, in thousandths of a core. The kernel refuses arbitrarily large quotas.
const MAX_CPU_LIMIT_MILLI: u64 = 1_000_000;

/// Assigns a container of a dense pod to a shared worker of its namespace.
pub(super) async fn assign_worker(inner: &Arc<Inner>, pod: &SandboxConfig, id: &ContainerId) -> Result<SharedPlan> {
    let existing = assign_existing_worker(inner, &pod.namespace, id);
    let worker = match existing {
        Some(worker) => worker,
        None => assign_new_worker(inner, &pod.namespace, id).await?,
    };
    Ok(SharedPlan {
        worker,
        pod: inner.layout.pod(&pod.id).path().to_owned(),
        netns: pod.netns.clone(),
        addresses: pod.addresses.clone(),
    })
}

/// Returns the device and inode of this process's binary. The inode is not reused while a process runs it.
pub(super) fn own_binary() -> Option<(u64, u64)> {
    std::fs::metadata("/proc/self/exe").ok().map(|binary| (binary.dev(), binary.ino()))
}

/// A worker of another release gets no further containers, and is removed after its last one. Otherwise it would outlive
/// every rollout, and no pod of its namespace would get the fixes of an upgrade.
fn assign_existing_worker(inner: &Inner, namespace: &str, id: &ContainerId) -> Option<SandboxId> {
    let binary = own_binary();
    let is_suitable = |worker: &SandboxRecord| {
        worker.config.namespace == namespace && worker.engine == inner.images.engine() && worker.binary == binary
    };
    inner.state().assign_worker(is_suitable, id, MAX_GUESTS)
}

async fn assign_new_worker(inner: &Arc<Inner>, namespace: &str, id: &ContainerId) -> Result<SandboxId> {
    // Only one of several concurrent calls creates a worker; the others then use it.
    let _lock = inner.worker_creation.lock().await;
    if let Some(worker) = assign_existing_worker(inner, namespace, id) {
        return Ok(worker);
    }
    let worker = unused_worker_id(&inner.state(), namespace);
    sandboxes::run_shared(inner, worker_config(inner, worker.clone(), namespace)).await?;
    supervise(inner, &worker);
    let assigned = assign_existing_worker(inner, namespace, id);
    assigned.ok_or_else(|| system_error("assign a container to a new shared worker", io::ErrorKind::NotFound.into()))
}

/// Returns the first free id of the form `shared-<number>-<namespace>`.
fn unused_worker_id(state: &State, namespace: &str) -> SandboxId {
    let ids = (0_u32..).map(|number| SandboxId(format!("shared-{number}-{namespace}").into()));
    let mut unused = ids.filter(|id| !state.sandboxes.contains_key(id));
    unused.next().unwrap_or_else(|| SandboxId(format!("shared-{namespace}").into()))
}

fn worker_config(inner: &Inner, id: SandboxId, namespace: &str) -> SandboxConfig {
    SandboxConfig {
        log_dir: inner.layout.pod(&id).path().join("logs"),
        id,
        namespace: namespace.to_owned(),
        name: String::new(),
        hostname: "shared".to_owned(),
        netns: None,
        addresses: Vec::new(),
        limits: worker_limits(None),
        resolv_conf: String::new(),
        hosts: String::new(),
        sysctls: BTreeMap::new(),
        share_processes: false,
        host_pid: false,
        host_ipc: false,
        user_namespace: false,
        qos: QosClass::Burstable,
        dense: false,
        handler: String::new(),
        owner: SandboxOwner::Agent,
    }
}

fn worker_limits(cpu_limit_milli: Option<u64>) -> Limits {
    let cpu_limit_milli = cpu_limit_milli.map(|limit| limit.min(MAX_CPU_LIMIT_MILLI));
    Limits { cpu_request_milli: Some(WEIGHT_MILLI), cpu_limit_milli, ..Limits::default() }
}

/// Usage of each worker's containers, with the time of the measurement.
pub(super) type UsageCache = BTreeMap<SandboxId, (Instant, Arc<BTreeMap<ContainerId, Usage>>)>;

/// Reads the resource usage of a dense pod and its running containers: the memories and tables of their guests, and the
/// CPU time of these.
pub(super) async fn usage(inner: &Arc<Inner>, id: &SandboxId) -> Result<PodUsage> {
    let running: Vec<ContainerRecord> = {
        let mut state = inner.state();
        let all = state.ready_sandbox(id)?.containers.values();
        let running = all.filter(|entry| matches!(entry.state, ContainerState::Running { .. }));
        running.map(|entry| entry.record.clone()).collect()
    };
    let mut pod_usage = PodUsage::default();
    for record in running {
        // The container has just ended.
        let Some(usage) = worker_usage(inner, record.shim_sandbox()).await?.get(&record.id).copied() else { continue };
        pod_usage.total.cpu_nanos += usage.cpu_nanos;
        pod_usage.total.memory_working_set += usage.memory_working_set;
        pod_usage.total.memory_usage += usage.memory_usage;
        pod_usage.total.rss += usage.rss;
        pod_usage.containers.push(ContainerUsage { id: record.id, name: record.config.name, usage, io: Vec::new() });
    }
    Ok(pod_usage)
}

/// Reads the usage of all containers of a worker, and caches it for calls for its other containers.
async fn worker_usage(inner: &Inner, worker: &SandboxId) -> Result<Arc<BTreeMap<ContainerId, Usage>>> {
    let mut cache = inner.usage_cache.lock().await;
    if let Some((_, usages)) = cache.get(worker).filter(|(measured_at, _)| measured_at.elapsed() < USAGE_MAX_AGE) {
        return Ok(Arc::clone(usages));
    }
    let attempt = "read the usage of a shared worker's containers";
    let containers = match shim_client::call_with_timeout(&inner.shim_address(worker), &Request::Measure).await {
        Ok(Reply::Used { containers }) => containers,
        Ok(other) => return Err(system_error(attempt, io::Error::other(format!("its shim answered {other:?}")))),
        Err(error) => return Err(sandboxes::shim_error(attempt, &error)),
    };
    let usage = |SharedContainerUsage { memory, cpu_nanos, .. }: &SharedContainerUsage| Usage {
        cpu_nanos: *cpu_nanos,
        memory_working_set: *memory,
        memory_usage: *memory,
        rss: *memory,
        ..Usage::default()
    };
    let usages: Arc<BTreeMap<_, _>> =
        Arc::new(containers.iter().map(|container| (container.container.clone(), usage(container))).collect_btree());
    cache.retain(|_, (measured_at, _)| measured_at.elapsed() < USAGE_MAX_AGE);
    cache.insert(worker.clone(), (Instant::now(), Arc::clone(&usages)));
    Ok(usages)
}

/// Starts a task that keeps a worker's CPU limit up to date, and removes the worker once it is idle.
pub(super) fn supervise(inner: &Arc<Inner>, worker: &SandboxId) {
    let (inner, worker) = (Arc::downgrade(inner), worker.clone());
    tokio::spawn(async move {
        tokio::select! {
            () = follow_cpu_limits(&inner, &worker) => {}
            () = remove_when_idle(inner.clone(), worker.clone()) => {}
        }
    });
}

/// Limits a worker to the sum of its pods' CPU limits, until the runtime is dropped.
async fn follow_cpu_limits(inner: &Weak<Inner>, worker: &SandboxId) {
    let Some(mut changes) = inner.upgrade().map(|inner| inner.state().changes.subscribe()) else { return };
    let mut applied = None;
    changes.mark_changed();

    while changes.changed().await.is_ok() {
        let Some(inner) = inner.upgrade() else { return };
        let limits = worker_limits(inner.state().worker_cpu_limit(worker));
        let group = inner.group(&inner.layout.pod_cgroup(worker, QosClass::Burstable));
        drop(inner);

        // A worker without pods keeps its limit, so that it can start the next one.
        if limits.cpu_limit_milli != Some(0) && applied != Some(limits) {
            match run_blocking(move || update_limits(&group?, &limits)).await {
                Ok(()) => applied = Some(limits),
                Err(error) => tracing::warn!(
                    worker = %worker.0, error = %error_chain(&error),
                    "cannot set the CPU limit of a shared worker; trying again when a pod changes"
                ),
            }
        }
        tokio::time::sleep(CPU_LIMIT_PAUSE).await;
    }
}

async fn remove_when_idle(inner: Weak<Inner>, worker: SandboxId) {
    let mut idle = false;
    loop {
        tokio::time::sleep(IDLE_CHECK_INTERVAL).await;
        let Some(inner) = inner.upgrade() else { return };
        let was_idle = std::mem::replace(&mut idle, inner.state().is_idle(&worker));
        // No container is assigned to a closed worker.
        if idle && was_idle && inner.state().close_if_idle(&worker) {
            match sandboxes::remove(&inner, &worker).await {
                Ok(()) => return,
                Err(error) => {
                    tracing::warn!(
                        worker = %worker.0, error = %error_chain(&error),
                        "cannot remove an idle shared worker; trying again"
                    );
                }
            }
        }
    }
}
