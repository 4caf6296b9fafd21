//! Metrics of the mounts and unmounts of volumes, with the names and labels of the kubelet.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Volume;
use parking_lot::{Mutex, MutexGuard};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use seam::{Moment, Seam};

use crate::external::{ExternalVolume, Provider};
use crate::persistent::{LocalPersistentVolume, Provisioning};
use crate::source::VolumeSource;

/// The kubelet's buckets, in seconds.
const BOUNDS: [f64; 13] = [0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 15.0, 25.0, 50.0, 120.0, 300.0, 600.0];
/// Values of the label `state`: a pod needs the volume, and the volume is mounted.
const DESIRED: &str = "desired_state_of_world";
const ACTUAL: &str = "actual_state_of_world";
const HOST_PATH: &str = "kubernetes.io/host-path";

type Labels<const N: usize> = [(&'static str, &'static str); N];

/// The kubelet's plugin for a type of volume.
#[derive(Clone, Copy, Debug)]
pub struct VolumePlugin {
    name: &'static str,
    /// Whether its files come from the API. Each refresh of them counts as a mount.
    has_api_files: bool,
}

impl VolumePlugin {
    /// The plugin of a volume. `claimed` is the source of its PersistentVolume. `None` for a claim whose volume is not
    /// known yet, and for unsupported types.
    pub fn of(volume: &Volume, claimed: Option<&VolumeSource>) -> Option<Self> {
        let (name, has_api_files) = match (volume, claimed) {
            (Volume { config_map: Some(_), .. }, _) => ("kubernetes.io/configmap", true),
            (Volume { secret: Some(_), .. }, _) => ("kubernetes.io/secret", true),
            (Volume { downward_api: Some(_), .. }, _) => ("kubernetes.io/downward-api", true),
            (Volume { projected: Some(_), .. }, _) => ("kubernetes.io/projected", true),
            (Volume { empty_dir: Some(_), .. }, _) => ("kubernetes.io/empty-dir", false),
            (Volume { image: Some(_), .. }, _) => ("kubernetes.io/image", false),
            (Volume { host_path: Some(_), .. }, _)
            | (_, Some(VolumeSource::Persistent(LocalPersistentVolume { kind: Provisioning::Host(_), .. }))) => {
                (HOST_PATH, false)
            }
            (_, Some(VolumeSource::External(ExternalVolume { provider: Provider::Csi(_), .. }))) => {
                ("kubernetes.io/csi", false)
            }
            (_, Some(VolumeSource::External(ExternalVolume { provider: Provider::Nfs(_), .. }))) => {
                ("kubernetes.io/nfs", false)
            }
            (_, Some(_)) => ("kubernetes.io/local-volume", false),
            (_, None) => return None,
        };
        Some(Self { name, has_api_files })
    }
}

#[derive(Debug)]
struct PodVolume {
    plugin: VolumePlugin,
    is_mounted: bool,
}

/// Volumes by the uid of their pod and their name.
type PodVolumes = BTreeMap<String, BTreeMap<String, PodVolume>>;

/// Counts the volumes of the node's pods, and the operations on them.
#[derive(Debug)]
pub struct VolumeMetrics {
    seam: Seam,
    pods: Mutex<PodVolumes>,
    totals: Family<Labels<2>, Gauge>,
    durations: Family<Labels<4>, Histogram, fn() -> Histogram>,
    errors: Family<Labels<2>, Counter>,
}

impl VolumeMetrics {
    /// Registers the metrics.
    pub fn new(seam: &Seam) -> Self {
        let metrics = Self {
            seam: seam.clone(),
            pods: Mutex::default(),
            totals: Family::default(),
            durations: Family::new_with_constructor(|| Histogram::new(BOUNDS)),
            errors: Family::default(),
        };
        let registry = seam.metrics();
        let help = "Volumes that pods need and that are mounted, by type";
        registry.register("volume_manager_total_volumes", help, metrics.totals.clone());
        let help = "Duration in seconds of mounts and unmounts of volumes";
        registry.register("storage_operation_duration_seconds", help, metrics.durations.clone());
        registry.register("storage_operation_errors", "Failed mounts and unmounts of volumes", metrics.errors.clone());
        metrics
    }

    /// Records that a pod needs a volume, unless that is known.
    pub fn needed(&self, uid: &str, volume: &str, plugin: VolumePlugin) {
        self.pods().entry(uid.to_owned()).or_default().entry(volume.to_owned()).or_insert_with(|| {
            self.add(plugin, DESIRED, 1);
            self.add(plugin, ACTUAL, 0);
            PodVolume { plugin, is_mounted: false }
        });
    }

    /// Records an attempt to mount or refresh a needed volume, which ends now.
    pub fn mount_ended(&self, uid: &str, volume: &str, started: Moment, succeeded: bool) {
        let mut pods = self.pods();
        let Some(volume) = pods.get_mut(uid).and_then(|volumes| volumes.get_mut(volume)) else { return };
        if !volume.is_mounted || volume.plugin.has_api_files {
            self.operation("volume_mount", volume.plugin, started, succeeded);
        }
        if succeeded && !volume.is_mounted {
            volume.is_mounted = true;
            self.add(volume.plugin, ACTUAL, 1);
        }
    }

    /// Records that the objects which a pod's volumes show could not be read.
    pub fn fetch_failed(&self, uid: &str, started: Moment) {
        let pods = self.pods();
        let plugins = pods.get(uid).into_iter().flat_map(BTreeMap::values).map(|volume| volume.plugin);
        for plugin in plugins.filter(|plugin| plugin.has_api_files) {
            self.operation("volume_mount", plugin, started, false);
        }
    }

    /// Records an attempt to remove all volumes of a pod, which ends now.
    pub fn unmount_ended(&self, uid: &str, started: Moment, succeeded: bool) {
        let mut pods = self.pods();
        for volume in pods.get(uid).into_iter().flat_map(BTreeMap::values) {
            if volume.is_mounted {
                self.operation("volume_unmount", volume.plugin, started, succeeded);
            }
            if succeeded {
                self.add(volume.plugin, DESIRED, -1);
                self.add(volume.plugin, ACTUAL, -i64::from(volume.is_mounted));
            }
        }
        if succeeded {
            pods.remove(uid);
        }
    }

    fn pods(&self) -> MutexGuard<'_, PodVolumes> {
        self.pods.lock()
    }

    fn add(&self, plugin: VolumePlugin, state: &'static str, count: i64) {
        self.totals.get_or_create(&[("plugin_name", plugin.name), ("state", state)]).inc_by(count);
    }

    fn operation(&self, name: &'static str, plugin: VolumePlugin, started: Moment, succeeded: bool) {
        let (operation, plugin) = (("operation_name", name), ("volume_plugin", plugin.name));
        let status = ("status", if succeeded { "success" } else { "fail-unknown" });
        let seconds = self.seam.moment().since(started).as_secs_f64();
        self.durations.get_or_create(&[("migrated", "false"), operation, status, plugin]).observe(seconds);
        self.errors.get_or_create(&[operation, plugin]).inc_by(u64::from(!succeeded));
    }
}
