//! Work on a published volume while its pod runs: repeated publishing, expansion and statistics.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use api::storage::Claim;
use futures::{StreamExt, stream};
use k8s_openapi::api::core::v1::Pod;
use node_client::events::{EventType, NewEvent};
use node_client::pod;
use node_plugins::Code;
use node_plugins::csi::volume_usage::Unit;
use node_plugins::csi::{Capability, CapacityRange, NodeExpandVolumeRequest, NodeGetVolumeStatsRequest};
use tokio_util::sync::CancellationToken;

use super::driver::{Driver, call};
use super::{CsiError, CsiVolume, Purpose, mount, requests};
use crate::context::Context;
use crate::kubelet_dir::plugin_path;
use crate::{FAILED_MOUNT, FsStats};

/// First and longest interval of the work. The latter is the kubelet's.
const INTERVAL: (Duration, Duration) = (Duration::from_secs(1), Duration::from_mins(1));

/// Looks after a pod's volume until the pod releases it, unless a task does so already.
pub fn maintain(context: &Arc<Context>, pod: &Arc<Pod>, volume: &Arc<CsiVolume>) {
    let uid = pod::uid(pod);
    context.csi.maintained().entry((uid.to_owned(), volume.target(uid))).or_insert_with(|| {
        let released = CancellationToken::new();
        let work =
            Maintenance { context: Arc::clone(context), pod: Arc::clone(pod), volume: Arc::clone(volume), size: None };
        drop(context.seam.spawn("CSI volume", work.run(released.clone())));
        released.drop_guard()
    });
}

/// Returns the sizes that the specification forbids to request again after `NodeExpandVolume` has failed for `size`.
fn refused_sizes(code: Code, size: i64) -> Option<RangeInclusive<i64>> {
    match code {
        Code::FailedPrecondition | Code::Unimplemented => Some(0..=i64::MAX),
        Code::OutOfRange => Some(size..=size),
        _ => None,
    }
}

struct Maintenance {
    context: Arc<Context>,
    pod: Arc<Pod>,
    volume: Arc<CsiVolume>,
    /// The size that this node has last given to the volume, or found it with, in bytes.
    size: Option<i64>,
}

impl Maintenance {
    /// A call is never interrupted: the release of the volume waits for its lock instead.
    async fn run(mut self, released: CancellationToken) {
        let (context, namespace) = (Arc::clone(&self.context), pod::namespace(&self.pod).to_owned());
        let watch = self.volume.claim.as_ref().map(|name| context.cluster.watch_claim(&context.seam, &namespace, name));
        let mut changes = watch.unwrap_or_else(|| stream::pending().boxed());
        let (mut interval, longest) = INTERVAL;
        let mut claim = None;

        loop {
            tokio::select! {
                () = released.cancelled() => return,
                Some(batch) = changes.next() => {
                    claim = batch.last().and_then(|change| change.object.as_deref()).map(Claim::of);
                }
                () = context.seam.sleep(interval) => {
                    interval = longest.min(interval * 2);
                    let refreshed = self.refresh().await;
                    self.report(FAILED_MOUNT, refreshed);
                }
            }
            if let Some(claim) = &claim {
                let expanded = self.expand(claim).await;
                self.report("FileSystemResizeFailed", expanded);
            }
        }
    }

    fn report(&self, reason: &'static str, outcome: Result<(), CsiError>) {
        if let Err(error) = outcome {
            let message = format!("Volume {:?}: {error}", self.volume.name);
            self.context.events.record(NewEvent::for_pod(&self.pod, None, EventType::Warning, reason, message));
        }
    }

    /// Returns the target and staging paths for a call, if the volume is known to be published.
    fn paths(&self) -> Option<(String, String)> {
        let target = self.volume.target(pod::uid(&self.pod));
        let volumes = self.context.csi.volumes();
        let volume =
            volumes.get(&self.volume.source.unique_name()).filter(|volume| volume.confirmed.contains_key(&target))?;
        Some((plugin_path(&target), volume.record.staging.as_deref().map(plugin_path).unwrap_or_default()))
    }

    async fn refresh(&self) -> Result<(), CsiError> {
        let Self { context, pod, volume, .. } = self;
        let repeats = context.cluster.csi_driver(&volume.source.driver).await?.requires_republish();
        mount(context, pod, volume, if repeats { Purpose::Republish } else { Purpose::Check }).await?;

        let stats = self.measure().await.inspect_err(|error| tracing::debug!(%error, "a volume has no metrics"));
        if let Some(state) = context.csi.volumes().get_mut(&volume.source.unique_name()) {
            state.stats = stats.unwrap_or_default();
        }
        Ok(())
    }

    async fn measure(&self) -> Result<Option<FsStats>, CsiError> {
        let driver = Driver::find(&self.context, &self.volume.source.driver).await?;
        let Some((volume_path, staging_target_path)) = self.paths().filter(|_| driver.has(Capability::GetVolumeStats))
        else {
            return Ok(None);
        };
        let request = NodeGetVolumeStatsRequest {
            volume_id: self.volume.source.handle.clone(),
            volume_path,
            staging_target_path,
        };
        let mut client = driver.client();
        let response =
            call(&self.context, "NodeGetVolumeStats", request, |request| client.node_get_volume_stats(request));
        let usage = response.await?.usage;

        let of = |unit| usage.iter().find(|usage| usage.unit() == unit);
        let amount = |value: i64| u64::try_from(value).unwrap_or_default();
        Ok(of(Unit::Bytes).map(|bytes| FsStats {
            capacity: amount(bytes.total),
            available: amount(bytes.available),
            used: amount(bytes.used),
            inodes: of(Unit::Inodes).map(|inodes| (amount(inodes.total), amount(inodes.available))).unwrap_or_default(),
        }))
    }

    /// Grows the file system if the claim waits for that, or if another node has already reported a new size.
    async fn expand(&mut self, claim: &Claim) -> Result<(), CsiError> {
        let reported = claim.capacity.map(api::quantity::Quantity::bytes);
        self.size = self.size.or(reported);
        let is_shared = self.volume.access_mode.ends_with("Many");
        if self.volume.read_only || !(claim.awaits_node_expansion() || (is_shared && reported > self.size)) {
            return Ok(());
        }

        let (context, volume) = (&self.context, &self.volume);
        let name = volume.source.unique_name();
        let _lock = context.csi.locks.lock(&name).await;
        let Some((volume_path, staging_target_path)) = self.paths() else { return Ok(()) };
        let Some(size) = context.cluster.volume(&volume.name).await?.map(|stored| stored.size) else { return Ok(()) };
        let refused = context.csi.volumes().get(&name).and_then(|state| state.refused_sizes.clone());
        if refused.is_some_and(|sizes| sizes.contains(&size.bytes())) {
            return Ok(());
        }

        let driver = Driver::find(context, &volume.source.driver).await?;
        if driver.has(Capability::ExpandVolume) {
            let request = NodeExpandVolumeRequest {
                volume_id: volume.source.handle.clone(),
                volume_path,
                capacity_range: Some(CapacityRange { required_bytes: size.bytes() }),
                staging_target_path,
                volume_capability: Some(requests::capability(volume, &driver)),
                secrets: requests::secrets(context, volume.source.expand_secret.as_ref()).await?,
            };
            let mut client = driver.client();
            let expanded =
                call(context, "NodeExpandVolume", request, |request| client.node_expand_volume(request)).await;
            if let Err(CsiError::Call { status, .. }) = &expanded
                && let Some(state) = context.csi.volumes().get_mut(&name)
            {
                state.refused_sizes = refused_sizes(status.code(), size.bytes());
            }
            expanded?;
        }

        self.size = Some(size.bytes());
        if context.cluster.finish_expansion(&claim.namespace, &claim.name, size).await? {
            let message = format!("MountVolume.NodeExpandVolume succeeded for volume {:?}", volume.name);
            context.events.record(NewEvent::for_pod(
                &self.pod,
                None,
                EventType::Normal,
                "FileSystemResizeSuccessful",
                message,
            ));
        }
        Ok(())
    }
}
