//! Garbage collection of unused images, by age and disk usage.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use node_client::events::{EventType, NewEvent};
use node_client::pod;
use node_client::time::later;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use runtime_contract::{Image, RuntimeError};
use seam::Timestamp;
use std_ext::CollectBTree;

use crate::context::Context;
use crate::images::ImageSettings;
use crate::pods::Pods;
use crate::spec::forced_kind;

/// Interval of disk checks. A kubelet checks every five minutes, in which a fast link can fill many disks.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Shortest time between two events about too little free space.
const EVENT_INTERVAL: Duration = Duration::from_mins(5);

/// Times of an image's use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ImageUse {
    since: Timestamp,
    /// Time at which it was last seen in use; the time of its pull if never.
    last: Timestamp,
}

/// Space on the disk of images, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DiskSpace {
    pub(crate) free: u64,
    pub(crate) total: u64,
}

impl DiskSpace {
    /// Usage in percent, rounded as in the kubelet.
    fn used_percent(self) -> u64 {
        100_u64.saturating_sub(self.free.min(self.total).saturating_mul(100).checked_div(self.total).unwrap_or(100))
    }

    /// Bytes to free, if the usage is above the threshold.
    fn bytes_to_free(self, settings: &ImageSettings) -> Option<u64> {
        let free = self.total / 100 * (100 - u64::from(settings.low));
        (self.used_percent() >= u64::from(settings.high)).then(|| free.saturating_sub(self.free))
    }
}

/// Reason for an image's removal, as in the kubelet's metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RemovalReason {
    Age,
    Space,
}

/// Times of use by image id.
#[derive(Clone, Debug, Default)]
struct ImageUses(BTreeMap<String, ImageUse>);

impl ImageUses {
    fn update(&mut self, images: &[Image], used: &BTreeSet<String>, now: Timestamp) {
        self.0.retain(|id, _| images.iter().any(|image| image.id == *id));
        for image in images {
            let image_use = self.0.entry(image.id.clone()).or_insert(ImageUse { since: now, last: now });
            if used.contains(&image.id) {
                image_use.last = now;
            }
        }
    }

    /// Images to remove: those unused for too long, then, while space is needed, the least recently used ones.
    fn select_unused(
        &self,
        images: &[Image],
        used: &BTreeSet<String>,
        settings: &ImageSettings,
        space: DiskSpace,
        now: Timestamp,
    ) -> Vec<(String, RemovalReason)> {
        let idle = images.iter().filter(|image| !used.contains(&image.id));
        let mut idle: Vec<(ImageUse, &Image)> =
            idle.filter_map(|image| Some((*self.0.get(&image.id)?, image))).collect();
        idle.sort_by_key(|(image_use, _)| (image_use.last, image_use.since));
        let mut bytes_needed = space.bytes_to_free(settings).unwrap_or(0);
        let mut selected = Vec::new();
        for (image_use, image) in idle {
            let is_too_old = settings.maximum_age.is_some_and(|age| later(image_use.last, age) < now);
            let may_go = later(image_use.since, settings.minimum_age) <= now;
            if is_too_old || (bytes_needed > 0 && may_go) {
                bytes_needed = bytes_needed.saturating_sub(image.size);
                selected.push((image.id.clone(), if is_too_old { RemovalReason::Age } else { RemovalReason::Space }));
            }
        }
        selected
    }
}

/// Removes unused images at intervals.
#[derive(Debug)]
pub(crate) struct ImageCollector {
    context: Arc<Context>,
    pods: Arc<Pods>,
    /// Directory of the images.
    dir: PathBuf,
    uses: ImageUses,
    last_event: Option<Timestamp>,
    collected: Family<[(&'static str, &'static str); 1], Counter>,
}

impl ImageCollector {
    /// A collector for the node's images.
    pub(crate) fn new(context: Arc<Context>, pods: Arc<Pods>, dir: PathBuf) -> Self {
        let collected = Family::default();
        let help = "Total number of images garbage collected by the kubelet, whether through disk usage or image age";
        context.seam.metrics().register("kubelet_image_garbage_collected", help, Family::clone(&collected));
        Self { context, pods, dir, uses: ImageUses::default(), last_event: None, collected }
    }

    pub(crate) async fn watch(mut self) {
        loop {
            if let Err(error) = self.collect().await {
                tracing::warn!(%error, "cannot remove unused images");
                self.record_event("ImageGCFailed", error.to_string());
            }
            self.context.seam.sleep(CHECK_INTERVAL).await;
        }
    }

    async fn collect(&mut self) -> Result<(), RuntimeError> {
        let runtime = &self.context.runtime;
        // List the images first, so that none that a pod starts to use meanwhile counts as unused.
        let images = runtime.list_images().await?;
        let used = images_in_use(&self.context, &self.pods).await?;
        let now = self.context.seam.now();
        self.uses.update(&images, &used, now);
        let space = self.disk_space()?;
        let settings = &self.context.pulls.settings;
        let selected = self.uses.select_unused(&images, &used, settings, space, now);
        let freed = if selected.is_empty() { Some(0) } else { self.remove(&selected).await? };
        // During an import or an export no image can be removed, and it is unknown how much space that would free.
        if let Some(freed) = freed
            && self.disk_space()?.bytes_to_free(settings).is_some_and(|bytes_needed| bytes_needed > 0)
        {
            let message = format!(
                "Insufficient free disk space on the node's image filesystem ({}% of {:.1} GiB used). Failed to free \
                 sufficient space by deleting unused images (freed {freed} bytes). Investigate disk usage, as it could be \
                 used by active images, logs, volumes, or other data.",
                space.used_percent(),
                space.total as f64 / f64::from(1 << 30),
            );
            self.record_event("FreeDiskSpaceFailed", message);
        }
        Ok(())
    }

    /// Removes images, and the layers that only they use. Returns the freed bytes; `None` if the images have to stay
    /// for now.
    async fn remove(&self, selected: &[(String, RemovalReason)]) -> Result<Option<u64>, RuntimeError> {
        let runtime = &self.context.runtime;
        let kept = runtime.list_images().await?.into_iter().map(|image| image.id);
        let kept: Vec<String> = kept.filter(|id| selected.iter().all(|(selected, _)| selected != id)).collect();
        let freed = runtime.remove_unused_images(&kept).await?;
        let remaining = runtime.list_images().await?;
        let removed = selected.iter().filter(|(id, _)| remaining.iter().all(|image| image.id != *id));
        let removed: Vec<&RemovalReason> = removed.map(|(_, reason)| reason).collect();
        if removed.is_empty() {
            return Ok(None);
        }
        tracing::info!(images = removed.len(), freed, "removed unused images");
        for reason in removed {
            let reason = match reason {
                RemovalReason::Age => "age",
                RemovalReason::Space => "space",
            };
            self.collected.get_or_create(&[("reason", reason)]).inc();
        }
        let runtime = &self.context.runtime;
        if let Err(error) = self.context.pulls.access.retain_images(&remaining, |image| runtime.image_lineage(image)) {
            tracing::warn!(%error, "cannot forget access records of removed images");
        }
        Ok(Some(freed))
    }

    fn disk_space(&self) -> Result<DiskSpace, RuntimeError> {
        let disk = nix::sys::statvfs::statvfs(&self.dir).map_err(|cause| RuntimeError::System {
            attempt: format!("read the disk usage of {}", self.dir.display()),
            cause: cause.into(),
        })?;
        let block_size = disk.fragment_size();
        Ok(DiskSpace {
            free: disk.blocks_available().saturating_mul(block_size),
            total: disk.blocks().saturating_mul(block_size),
        })
    }

    fn record_event(&mut self, reason: &'static str, message: String) {
        let now = self.context.seam.now();
        if self.last_event.is_some_and(|last_event| later(last_event, EVENT_INTERVAL) > now) {
            return;
        }
        self.last_event = Some(now);
        self.context.events.record(NewEvent::for_node(&self.context.facts.name, EventType::Warning, reason, message));
    }
}

/// Ids of the images that the node's pods use or need, and of those that cannot be pulled again.
///
/// # Errors
/// If the runtime cannot be read.
pub(crate) async fn images_in_use(context: &Context, pods: &Pods) -> Result<BTreeSet<String>, RuntimeError> {
    let containers = context.runtime.list_containers().await?;
    let mut used: BTreeSet<String> = containers.into_iter().map(|container| container.image).collect_btree();
    used.extend(context.runtime.protected_images());

    let mut references = BTreeSet::new();
    for pod in pods.all().iter().filter(|handle| !handle.has_ended()).map(|handle| handle.pod()) {
        let Some(spec) = &pod.spec else { continue };
        references.extend(pod::images(spec).map(|image| (image, forced_kind(spec))));
        references.extend(pod::volume_images(spec).map(|image| (image.to_owned(), None)));
    }
    for (image, kind) in references {
        used.extend(context.runtime.image_status(&image, kind).await?.map(|image| image.id));
    }
    Ok(used)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: u64 = 100 << 30;

    /// Selects from images of 1 GiB, given by name, seconds since their pull and seconds since their last use.
    fn check(
        images: &[(&str, i64, i64)],
        used: &[&str],
        used_gib: u64,
        settings: &ImageSettings,
        expected: &[(&str, RemovalReason)],
    ) {
        let now = Timestamp::from_second(1_000_000).unwrap();
        let ago = |seconds: i64| Timestamp::from_second(1_000_000 - seconds).unwrap();
        let uses = images
            .iter()
            .map(|(id, since, last)| ((*id).to_owned(), ImageUse { since: ago(*since), last: ago(*last) }));
        let uses = ImageUses(uses.collect());
        let images: Vec<Image> = images
            .iter()
            .map(|(id, ..)| Image { id: (*id).to_owned(), size: 1 << 30, ..crate::fake::image(id) })
            .collect();
        let used = used.iter().map(|id| (*id).to_owned()).collect();
        let room = DiskSpace { free: ALL - (used_gib << 30), total: ALL };
        let going = uses.select_unused(&images, &used, settings, room, now);
        let going: Vec<(&str, RemovalReason)> = going.iter().map(|(id, reason)| (id.as_str(), *reason)).collect();
        assert_eq!(going, expected);
    }

    #[test]
    fn the_least_recently_used_images_are_removed_until_there_is_space() {
        let images =
            [("new", 60, 60), ("old", 9000, 8000), ("older", 9000, 9000), ("used", 9000, 9000), ("oldest", 9900, 9900)];
        let settings = ImageSettings { low: 83, ..ImageSettings::default() };
        check(&images, &["used"], 84, &settings, &[]);
        check(&images, &["used"], 85, &settings, &[("oldest", RemovalReason::Space), ("older", RemovalReason::Space)]);
        let all = [("oldest", RemovalReason::Space), ("older", RemovalReason::Space), ("old", RemovalReason::Space)];
        check(&images, &["used"], 99, &settings, &all);
    }

    #[test]
    fn images_unused_for_too_long_are_removed_even_with_free_space() {
        let settings = ImageSettings { maximum_age: Some(Duration::from_hours(1)), ..ImageSettings::default() };
        check(&[("idle", 9000, 3601), ("not yet", 9000, 3599)], &[], 1, &settings, &[("idle", RemovalReason::Age)]);
        check(&[("used", 9000, 9000)], &["used"], 1, &settings, &[]);
    }

    #[test]
    fn uses_are_updated_from_running_pods() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let one = crate::fake::image("one");
        let two = crate::fake::image("two");
        let mut uses = ImageUses::default();
        uses.update(&[one.clone(), two.clone()], &BTreeSet::new(), at(1));
        uses.update(std::slice::from_ref(&one), &BTreeSet::from([one.id.clone()]), at(2));
        assert_eq!(uses.0, BTreeMap::from([(one.id, ImageUse { since: at(1), last: at(2) })]));
    }
}
