//! File systems of claimed volumes, as a kubelet reports them: those of `hostPath` volumes are the machine's own, and
//! are left out.

use std::collections::BTreeMap;
use std::path::PathBuf;

use api::storage::ephemeral_name;
use k8s_openapi::api::core::v1::Pod;

use super::exposition::{Exposition, MetricType, to_f64};
use super::snapshot::{FsStats, UsageSnapshot};
use crate::pod;
use crate::volumes::persistent::Provisioning;
use crate::volumes::source::VolumeSource;
use crate::volumes::source_cache::VolumeSourceCache;

/// A metric of a claim's file system.
struct ClaimMetric {
    name: &'static str,
    help: &'static str,
    of: fn(&FsStats) -> u64,
}

const METRICS: [ClaimMetric; 6] = [
    ClaimMetric {
        name: "kubelet_volume_stats_available_bytes",
        help: "[ALPHA] Number of available bytes in the volume",
        of: |disk| disk.available,
    },
    ClaimMetric {
        name: "kubelet_volume_stats_capacity_bytes",
        help: "[ALPHA] Capacity in bytes of the volume",
        of: |disk| disk.capacity,
    },
    ClaimMetric {
        name: "kubelet_volume_stats_inodes",
        help: "[ALPHA] Maximum number of inodes in the volume",
        of: |disk| disk.inodes.0,
    },
    ClaimMetric {
        name: "kubelet_volume_stats_inodes_free",
        help: "[ALPHA] Number of free inodes in the volume",
        of: |disk| disk.inodes.1,
    },
    ClaimMetric {
        name: "kubelet_volume_stats_inodes_used",
        help: "[ALPHA] Number of used inodes in the volume",
        of: |disk| disk.inodes.0.saturating_sub(disk.inodes.1),
    },
    ClaimMetric {
        name: "kubelet_volume_stats_used_bytes",
        help: "[ALPHA] Number of used bytes in the volume",
        of: |disk| disk.used,
    },
];

/// A claim that a pod uses.
pub(super) struct MountedClaim {
    /// Name of the pod's volume.
    pub volume: String,
    /// Name of the claim.
    pub claim: String,
    /// Path on the node.
    pub path: PathBuf,
}

/// Returns a pod's claims, as far as their paths are known.
pub(super) fn of(pod: &Pod, sources: &VolumeSourceCache) -> Vec<MountedClaim> {
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let claims = volumes.filter_map(|volume| {
        let claim = match (&volume.persistent_volume_claim, &volume.ephemeral) {
            (Some(source), _) => source.claim_name.clone(),
            (None, Some(_)) => ephemeral_name(pod::name(pod), &volume.name),
            (None, None) => return None,
        };
        let Some(VolumeSource::Persistent(source)) = sources.get(pod::uid(pod), &volume.name) else { return None };
        let is_own = !matches!(source.kind, Provisioning::Host(_));
        is_own.then(|| MountedClaim { volume: volume.name.clone(), claim, path: source.path })
    });
    claims.collect()
}

/// The text, which follows the agent's other metrics. A claim has one entry, however many pods use it.
pub(super) fn text(snapshot: &UsageSnapshot) -> String {
    let mut claims = BTreeMap::new();
    for pod in snapshot.pods.values() {
        for claim in pod.stored.iter().flat_map(|stored| &stored.claims) {
            claims.insert((pod.namespace.as_str(), claim.claim.as_str()), &claim.disk);
        }
    }
    let mut out = Exposition::default();
    if claims.is_empty() {
        return out.text();
    }
    for ClaimMetric { name, help, of } in METRICS {
        out.family(name, MetricType::Gauge, help);
        for ((namespace, claim), disk) in &claims {
            let labels = [("namespace", *namespace), ("persistentvolumeclaim", *claim)];
            out.value(name, &labels, to_f64(of(disk)), None);
        }
    }
    out.text()
}
