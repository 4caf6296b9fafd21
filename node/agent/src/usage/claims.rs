//! File systems of claimed volumes, as a kubelet reports them: those of `hostPath` volumes are the machine's own, and
//! are left out.

use std::collections::BTreeMap;
use std::path::PathBuf;

use api::storage::ephemeral_name;
use k8s_openapi::api::core::v1::Pod;
use node_client::pod;
use volumes::FsStats;
use volumes::external::Provider;
use volumes::persistent::Provisioning;
use volumes::source::VolumeSource;

use super::exposition::{Exposition, MetricType, to_f64};
use super::snapshot::UsageSnapshot;
use crate::context::Context;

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
    /// Origin of its metrics.
    pub meter: Meter,
}

/// The origin of a volume's metrics.
pub(super) enum Meter {
    /// The file system at this path.
    Path(PathBuf),
    /// The CSI driver, which has last reported these.
    Driver(FsStats),
}

/// Returns a pod's claims, as far as their paths are known.
pub(super) fn of(pod: &Pod, context: &Context) -> Vec<MountedClaim> {
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let claims = volumes.filter_map(|volume| {
        let claim = match (&volume.persistent_volume_claim, &volume.ephemeral) {
            (Some(source), _) => source.claim_name.clone(),
            (None, Some(_)) => ephemeral_name(pod::name(pod), &volume.name),
            (None, None) => return None,
        };
        let volumes = context.volumes(pod);
        let meter = match context.volume_sources.get(pod::uid(pod), &volume.name)? {
            VolumeSource::Persistent(source) if !matches!(source.kind, Provisioning::Host(_)) => {
                Meter::Path(source.backing.mounted_path(&volumes.mount_dir(&volume.name)))
            }
            VolumeSource::External(source) => match source.provider {
                Provider::Csi(csi) => Meter::Driver(context.storage.csi.stats(&csi)?),
                Provider::Nfs(_) if volumes.is_prepared(&volume.name) => Meter::Path(source.path),
                Provider::Nfs(_) | Provider::Device => return None,
            },
            _ => return None,
        };
        Some(MountedClaim { volume: volume.name.clone(), claim, meter })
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
