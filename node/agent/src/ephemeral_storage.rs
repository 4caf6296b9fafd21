//! Usage of ephemeral storage by pods, and eviction of pods that exceed their limits.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Container, Pod, PodSpec};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use node_client::{pod, quantity};
use runtime_contract::disk::SpaceUsage;
use runtime_contract::{Container as Running, ContainerState, DiskUsage, SandboxId};

use crate::context::Context;
use crate::pod_handle::PodSignal;
use crate::pods::Pods;
use crate::termination::Termination;

/// Interval of measuring pods with limits, the same as the kubelet's eviction checks.
const MEASURE_INTERVAL: Duration = Duration::from_secs(10);
/// Name of the resource.
const NAME: &str = "ephemeral-storage";

/// Disk usage of a pod.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct StorageUsage {
    /// Writable layers and logs, by container.
    pub containers: Vec<(String, DiskUsage)>,
    /// `emptyDir` volumes on disk, by name.
    pub volumes: Vec<(String, SpaceUsage)>,
}

impl StorageUsage {
    /// Sum of everything.
    pub(crate) fn total(&self) -> SpaceUsage {
        let containers = self.containers.iter().map(|(_, usage)| usage.all());
        containers.chain(self.volumes.iter().map(|(_, taken)| *taken)).sum()
    }

    /// One measure of the usage, bytes or inodes: of the whole pod, and of each container.
    pub(crate) fn by_container(&self, of: impl Fn(&SpaceUsage) -> u64) -> (u64, Vec<(String, u64)>) {
        (of(&self.total()), self.containers.iter().map(|(name, usage)| (name.clone(), of(&usage.all()))).collect())
    }
}

/// Message for a pod that exceeds a limit, in Kubernetes' words; `None` if it exceeds none.
fn exceeded_limit(spec: &PodSpec, usage: &StorageUsage) -> Option<String> {
    for volume in spec.volumes.iter().flatten() {
        let limit = volume.empty_dir.as_ref().and_then(|dir| dir.size_limit.as_ref());
        let Some((limit, bytes)) = limit.and_then(|limit| Some((limit, limit_bytes(limit)?))) else { continue };
        if usage.volumes.iter().any(|(name, used)| *name == volume.name && used.bytes > bytes) {
            return Some(format!("Usage of EmptyDir volume \"{}\" exceeds the limit \"{}\". ", volume.name, limit.0));
        }
    }
    let limits: Vec<&Quantity> = all_containers(spec).filter_map(storage_limit).collect();
    let total = limits.iter().filter_map(|limit| limit_bytes(limit)).sum::<u64>();
    let used = usage.total().bytes;
    if !limits.is_empty() && used > total {
        let total = match limits.as_slice() {
            [only] => only.0.clone(),
            _ => format_bytes(total),
        };
        return Some(format!("Pod ephemeral local storage usage exceeds the total limit of containers {total}. "));
    }
    all_containers(spec).find_map(|container| {
        let limit = storage_limit(container)?;
        let used = usage.containers.iter().find(|(name, _)| *name == container.name)?.1.all().bytes;
        let exceeded = used > limit_bytes(limit)?;
        let name = &container.name;
        exceeded.then(|| format!("Container {name} exceeded its local ephemeral storage limit \"{}\". ", limit.0))
    })
}

fn all_containers(spec: &PodSpec) -> impl Iterator<Item = &Container> {
    spec.containers.iter().chain(pod::init_containers(spec))
}

fn storage_limit(container: &Container) -> Option<&Quantity> {
    container.resources.as_ref()?.limits.as_ref()?.get(NAME)
}

fn limit_bytes(limit: &Quantity) -> Option<u64> {
    quantity::units(limit)
}

/// Formats bytes in the largest binary unit that divides them.
pub(crate) fn format_bytes(bytes: u64) -> String {
    let units = ["Ei", "Pi", "Ti", "Gi", "Mi", "Ki"].iter().zip([60, 50, 40, 30, 20, 10]);
    let fitting = units.into_iter().find(|(_, shift)| bytes >> shift << shift == bytes && bytes > 0);
    fitting.map_or_else(|| bytes.to_string(), |(unit, shift)| format!("{}{unit}", bytes >> shift))
}

/// Whether the pod has any storage limit, and so needs measuring.
fn has_limits(spec: &PodSpec) -> bool {
    let volumes = spec.volumes.iter().flatten();
    all_containers(spec).any(|container| storage_limit(container).is_some())
        || volumes.filter_map(|volume| volume.empty_dir.as_ref()).any(|dir| dir.size_limit.is_some())
}

/// Measures pods at intervals, and evicts those that exceed their limits.
pub(crate) async fn enforce_limits(context: Arc<Context>, pods: Arc<Pods>) {
    loop {
        context.seam.sleep(MEASURE_INTERVAL).await;
        let handles = pods.all().into_iter().filter(|handle| !handle.has_ended()).map(|handle| (handle.pod(), handle));
        let limited = handles.filter(|(pod, _)| pod.spec.as_ref().is_some_and(has_limits));
        for (pod, handle) in limited.collect::<Vec<_>>() {
            let usage = match measure(&context, &pod).await {
                Ok(usage) => usage,
                Err(error) => {
                    tracing::warn!(%error, pod = pod::full_name(&pod), "cannot measure the pod's storage");
                    continue;
                }
            };
            if let Some(message) = pod.spec.as_ref().and_then(|spec| exceeded_limit(spec, &usage)) {
                handle.send(PodSignal::Terminate(Termination::over_limit(message)));
            }
        }
    }
}

/// Measures a pod's present usage; of its containers, only running ones count.
///
/// # Errors
/// If anything cannot be measured.
pub(crate) async fn measure(context: &Context, pod: &Pod) -> Result<StorageUsage, String> {
    let uid = pod::uid(pod);
    let mut total_usage = StorageUsage::default();
    let list =
        context.runtime.list_sandbox_containers(&SandboxId(uid.into())).await.map_err(|error| error.to_string())?;
    let running = |c: &Running| matches!(c.state, ContainerState::Running { .. });
    for container in list.into_iter().filter(running) {
        let usage = context.runtime.disk_usage(&container.id).await.map_err(|error| error.to_string())?;
        total_usage.containers.push((container.name, usage));
    }
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let on_disk = volumes
        .filter(|volume| volume.empty_dir.as_ref().is_some_and(|d| d.medium.as_deref().unwrap_or_default().is_empty()));
    for volume in on_disk {
        let dir = context.pod_dir(uid).join("volumes").join(&volume.name);
        let volume_usage = tokio::task::spawn_blocking(move || runtime_contract::disk::usage_of(&dir)).await;
        let volume_usage = volume_usage.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
        total_usage.volumes.push((volume.name.clone(), volume_usage));
    }
    Ok(total_usage)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn check(containers: &[(&str, u64)], volumes: &[(&str, u64)], expected: Option<&str>) {
        let limited = |name: &str, limit: &str| json!({ "name": name, "resources": { "limits": { NAME: limit } } });
        let spec = json!({
            "containers": [limited("a", "1Mi"), limited("b", "512Ki")],
            "volumes": [{ "name": "v", "emptyDir": { "sizeLimit": "100Ki" } }, { "name": "w", "emptyDir": {} }],
        });
        let named = |list: &[(&str, u64)]| {
            let taken = |kib: &u64| SpaceUsage { bytes: kib << 10, inodes: 1 };
            list.iter().map(|(name, kib)| ((*name).to_owned(), taken(kib))).collect::<Vec<_>>()
        };
        let written = |(name, writable)| (name, DiskUsage { writable, logs: SpaceUsage::default() });
        let containers = named(containers).into_iter().map(written).collect();
        let usage = StorageUsage { containers, volumes: named(volumes) };
        assert_eq!(exceeded_limit(&serde_json::from_value(spec).unwrap(), &usage).as_deref(), expected);
    }

    #[test]
    fn bytes_and_inodes_are_summed_separately() {
        let taken = |bytes, inodes| SpaceUsage { bytes, inodes };
        let usage = StorageUsage {
            containers: vec![
                ("a".to_owned(), DiskUsage { writable: taken(7, 1), logs: taken(3, 0) }),
                ("b".to_owned(), DiskUsage { writable: taken(5, 70), logs: SpaceUsage::default() }),
            ],
            volumes: vec![("v".to_owned(), taken(100, 3))],
        };
        let named = |a, b| vec![("a".to_owned(), a), ("b".to_owned(), b)];
        assert_eq!(usage.by_container(|taken| taken.bytes), (115, named(10, 5)));
        assert_eq!(usage.by_container(|taken| taken.inodes), (74, named(1, 70)));
    }

    #[test]
    fn exceeded_limits_are_reported_in_kubernetes_words() {
        check(&[("a", 900), ("b", 500)], &[("v", 100)], None);
        check(&[], &[("v", 101)], Some("Usage of EmptyDir volume \"v\" exceeds the limit \"100Ki\". "));
        let container = "Container b exceeded its local ephemeral storage limit \"512Ki\". ";
        check(&[("b", 513)], &[], Some(container));
        let pod = "Pod ephemeral local storage usage exceeds the total limit of containers 1536Ki. ";
        check(&[("a", 1000)], &[("w", 600)], Some(pod));
    }
}
