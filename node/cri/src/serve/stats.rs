//! Resource usage of pods and containers.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use std_ext::CollectBTree;

use crate::v1::{
    ContainerStats, ContainerStatsFilter, CpuUsage, FilesystemIdentifier, FilesystemUsage, LinuxPodSandboxStats,
    MemoryUsage, NetworkInterfaceUsage, NetworkUsage, PodSandboxAttributes, PodSandboxStats, PodSandboxStatsFilter,
    ProcessUsage, UInt64Value,
};
use runtime_contract::disk::SpaceUsage;
use runtime_contract::traffic::{self, Interface};
use runtime_contract::{ContainerState, Limits, PodUsage, Sandbox, SandboxId, Usage};
use tonic::Status;

use super::error::to_status;
use super::inventory::{Inventory, PodContainer};
use super::{CriService, to_cri};

/// Shortest interval for a rate: the kernel counts in steps.
const RATE_INTERVAL_MIN: Duration = Duration::from_millis(500);

/// Nanoseconds since 1970.
pub(super) fn now() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_nanos()).unwrap_or(i64::MAX)
}

fn uint64(value: u64) -> Option<UInt64Value> {
    Some(UInt64Value { value })
}

/// Last CPU time of a pod or container, and the resulting rate.
#[derive(Clone, Copy, Debug)]
struct CpuSample {
    at: Instant,
    cpu_nanos: u64,
    rate: Option<u64>,
}

/// CPU usage rates of pods and containers between two requests.
#[derive(Debug, Default)]
pub(super) struct CpuRates(Mutex<BTreeMap<String, CpuSample>>);

impl CpuRates {
    /// Returns the rate in nanoseconds of CPU time per second.
    fn update(&self, id: &str, cpu_nanos: u64, at: Instant) -> Option<u64> {
        let mut samples = self.0.lock();
        let rate = match samples.get(id) {
            Some(previous) if at.duration_since(previous.at) < RATE_INTERVAL_MIN => return previous.rate,
            Some(previous) => {
                let used = cpu_nanos.saturating_sub(previous.cpu_nanos);
                let over = at.duration_since(previous.at);
                u64::try_from(u128::from(used) * 1_000_000_000 / over.as_nanos()).ok()
            }
            None => None,
        };
        samples.insert(id.to_owned(), CpuSample { at, cpu_nanos, rate });
        rate
    }

    /// Removes pods and containers that no longer exist.
    fn forget_missing(&self, inventory: &Inventory) {
        let containers = inventory.containers().map(|container| &*container.details.container.id.0);
        let existing: BTreeSet<&str> =
            containers.chain(inventory.pods.iter().map(|pod| &*pod.config.id.0)).collect_btree();
        self.0.lock().retain(|id, _| existing.contains(id.as_str()));
    }
}

/// Converts a directory's disk usage.
pub(super) fn filesystem_usage(usage: SpaceUsage, mountpoint: &Path) -> FilesystemUsage {
    FilesystemUsage {
        timestamp: now(),
        fs_id: Some(FilesystemIdentifier { mountpoint: mountpoint.display().to_string() }),
        used_bytes: uint64(usage.bytes),
        inodes_used: uint64(usage.inodes),
    }
}

fn memory(usage: &Usage, limits: &Limits) -> MemoryUsage {
    MemoryUsage {
        timestamp: now(),
        working_set_bytes: uint64(usage.memory_working_set),
        available_bytes: limits.memory.and_then(|limit| uint64(limit.saturating_sub(usage.memory_working_set))),
        usage_bytes: uint64(usage.memory_usage),
        rss_bytes: uint64(usage.rss),
        page_faults: uint64(usage.page_faults),
        major_page_faults: uint64(usage.major_page_faults),
    }
}

fn interface(interface: Interface) -> NetworkInterfaceUsage {
    NetworkInterfaceUsage {
        name: interface.name,
        rx_bytes: uint64(interface.received.bytes),
        rx_errors: uint64(interface.received.errors),
        tx_bytes: uint64(interface.sent.bytes),
        tx_errors: uint64(interface.sent.errors),
    }
}

/// Returns the traffic of a pod on its own network.
fn network(pod: &Sandbox) -> Option<NetworkUsage> {
    // Traffic is read through a process in the pod's network namespace.
    let process = Some(pod.shim).filter(|shim| *shim != 0 && pod.config.netns.is_some())?;
    let mut interfaces = traffic::of_process(process).into_iter().map(interface);
    Some(NetworkUsage { timestamp: now(), default_interface: interfaces.next(), interfaces: interfaces.collect() })
}

impl CriService {
    fn cpu(&self, id: &str, usage: &Usage) -> CpuUsage {
        CpuUsage {
            timestamp: now(),
            usage_core_nano_seconds: uint64(usage.cpu_nanos),
            usage_nano_cores: self.cpu_rates.update(id, usage.cpu_nanos, Instant::now()).and_then(uint64),
        }
    }

    /// Returns the usage of a container; zero for one that has just exited.
    async fn measure_container(&self, container: PodContainer<'_>, pod: &PodUsage) -> Result<ContainerStats, Status> {
        let id = &container.details.container.id;
        let usage = pod
            .containers
            .iter()
            .find(|candidate| candidate.id == *id)
            .map(|candidate| candidate.usage)
            .unwrap_or_default();
        let writable_layer = self.runtime.disk_usage(id).await.map_err(to_status)?.writable;
        Ok(ContainerStats {
            attributes: Some(container.attributes()),
            cpu: Some(self.cpu(&id.0, &usage)),
            memory: Some(memory(&usage, &container.details.config.limits)),
            writable_layer: Some(filesystem_usage(writable_layer, &self.config.images)),
            swap: None,
        })
    }

    pub(super) async fn container_stats(&self, id: &str) -> Result<ContainerStats, Status> {
        let inventory = self.inventory().await?;
        let container = inventory.container(id)?;
        let usage = if container.pod.ready { self.usage(&container.pod.config.id).await? } else { PodUsage::default() };
        self.measure_container(container, &usage).await
    }

    async fn usage(&self, pod: &SandboxId) -> Result<PodUsage, Status> {
        self.runtime.usage(pod).await.map_err(to_status)
    }

    /// Lists running containers. One that exits in the meantime is left out.
    pub(super) async fn list_container_stats(
        &self,
        filter: Option<ContainerStatsFilter>,
    ) -> Result<Vec<ContainerStats>, Status> {
        let filter = filter.unwrap_or_default();
        let inventory = self.inventory().await?;
        self.cpu_rates.forget_missing(&inventory);
        let mut stats = Vec::new();
        for pod in inventory.pods.iter().filter(|pod| pod.ready && pod.config.id.0.starts_with(&filter.pod_sandbox_id))
        {
            let selected = inventory.containers_of(&pod.config.id).filter(|container| {
                matches!(container.details.container.state, ContainerState::Running { .. })
                    && container.details.container.id.0.starts_with(&filter.id)
                    && to_cri::matches_selector(&container.labels(), &filter.label_selector)
            });
            let selected: Vec<PodContainer<'_>> = selected.collect();
            if !selected.is_empty() {
                stats.extend(self.measure_containers(&pod.config.id, &selected).await.unwrap_or_default());
            }
        }
        Ok(stats)
    }

    async fn measure_containers(
        &self,
        pod: &SandboxId,
        containers: &[PodContainer<'_>],
    ) -> Result<Vec<ContainerStats>, Status> {
        let usage = self.usage(pod).await?;
        futures::future::try_join_all(containers.iter().map(|container| self.measure_container(*container, &usage)))
            .await
    }

    pub(super) async fn pod_stats(&self, id: &str) -> Result<PodSandboxStats, Status> {
        let inventory = self.inventory().await?;
        self.measure_pod(&inventory, inventory.pod(id)?).await
    }

    async fn measure_pod(&self, inventory: &Inventory, pod: &Sandbox) -> Result<PodSandboxStats, Status> {
        let id = &pod.config.id;
        let usage = if pod.ready { self.usage(id).await? } else { PodUsage::default() };
        let running =
            |container: &PodContainer<'_>| matches!(container.details.container.state, ContainerState::Running { .. });
        let containers =
            inventory.containers_of(id).filter(running).map(|container| self.measure_container(container, &usage));
        let containers = futures::future::try_join_all(containers).await?;
        let cri_pod = to_cri::pod(pod);
        let attributes = PodSandboxAttributes {
            id: cri_pod.id,
            metadata: cri_pod.metadata,
            labels: cri_pod.labels,
            annotations: cri_pod.annotations,
        };
        let linux = LinuxPodSandboxStats {
            cpu: Some(self.cpu(&id.0, &usage.total)),
            memory: Some(memory(&usage.total, &pod.config.limits)),
            network: network(pod),
            process: Some(ProcessUsage { timestamp: now(), process_count: uint64(usage.total.pids) }),
            containers,
        };
        Ok(PodSandboxStats { attributes: Some(attributes), linux: Some(linux), windows: None })
    }

    /// Lists ready pods. One that stops in the meantime is left out.
    pub(super) async fn list_pod_stats(
        &self,
        filter: Option<PodSandboxStatsFilter>,
    ) -> Result<Vec<PodSandboxStats>, Status> {
        let filter = filter.unwrap_or_default();
        let inventory = self.inventory().await?;
        self.cpu_rates.forget_missing(&inventory);
        let selected = inventory.pods.iter().filter(|pod| {
            pod.ready
                && pod.config.id.0.starts_with(&filter.id)
                && to_cri::matches_selector(&to_cri::labels(pod), &filter.label_selector)
        });
        let results = futures::future::join_all(selected.map(|pod| self.measure_pod(&inventory, pod))).await;
        Ok(results.into_iter().flatten().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_is_computed_between_two_requests() {
        let rates = CpuRates::default();
        let start = Instant::now();
        let after = |milliseconds| start + Duration::from_millis(milliseconds);
        assert_eq!(rates.update("c", 1_000_000_000, start), None);
        assert_eq!(rates.update("c", 1_500_000_000, after(1000)), Some(500_000_000));
        assert_eq!(
            rates.update("c", 1_500_000_001, after(1001)),
            Some(500_000_000),
            "the interval is too short for a new rate"
        );
    }
}
