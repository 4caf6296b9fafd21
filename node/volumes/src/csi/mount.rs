//! Stages a volume, and publishes it for a pod.

use std::collections::BTreeMap;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use api::storage::CsiDriver;
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Pod;
use node_client::pod;
use node_plugins::csi::{Capability, NodePublishVolumeRequest, NodeStageVolumeRequest};
use seam::blocking;
use serde_json::json;

use super::driver::{Driver, call};
use super::records::{Publication, update};
use super::{CsiError, CsiVolume, attachment, description_file, requests};
use crate::context::Context;
use crate::kubelet_dir::is_mounted;
use crate::kubelet_dir::{create_directories, plugin_path};
use crate::ownership;

/// The occasion of a mount.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// The pod has not used the volume yet.
    FirstUse,
    /// A container is about to start.
    ContainerStart,
    /// The pod runs, and the driver wants the call to be repeated.
    Republish,
    /// The pod runs, possibly since before this process.
    Check,
}

/// Makes sure that a volume is published for a pod. Nothing is called if it still is as this process has left it.
///
/// # Errors
/// If no container may use the target path.
pub fn mount<'a>(
    context: &'a Arc<Context>,
    pod: &'a Pod,
    volume: &'a CsiVolume,
    purpose: Purpose,
) -> BoxFuture<'a, Result<(), CsiError>> {
    Box::pin(async move {
        let (name, target) = (volume.source.unique_name(), volume.target(pod::uid(pod)));
        let _lock = context.csi.locks.lock(&name).await;
        let is_released = !context.csi.record(&name).publications.contains_key(&target);
        if is_released && matches!(purpose, Purpose::Republish | Purpose::Check) {
            return Ok(());
        }
        if matches!(purpose, Purpose::ContainerStart | Purpose::Check) && is_confirmed(context, &name, &target).await? {
            return Ok(());
        }

        let driver = Driver::find(context, &volume.source.driver).await?;
        let settings = context.cluster.csi_driver(&volume.source.driver).await?;
        let mode = if volume.claim.is_some() { "Persistent" } else { "Ephemeral" };
        if !settings.supports(mode) {
            let why =
                format!("volume mode {mode:?} is not in volumeLifecycleModes of CSIDriver {}", volume.source.driver);
            return Err(CsiError::Refused(why));
        }

        let is_attached = volume.claim.is_some() && settings.requires_attachment();
        update(context, &name, |record| {
            (record.driver, record.handle) = (volume.source.driver.clone(), volume.source.handle.clone());
            record.is_attached |= is_attached;
            let unused = || Publication { pod: pod::uid(pod).to_owned(), may_be_published: false };
            record.publications.entry(target.clone()).or_insert_with(unused);
        })
        .await?;
        let publish_context =
            if is_attached { attachment::wait(context, &volume.source).await? } else { BTreeMap::new() };

        let mounter = Mounter { context, pod, volume, name, target, driver, settings, publish_context };
        let staging = mounter.stage().await?;
        mounter.publish(staging.as_deref(), purpose).await
    })
}

/// Whether a call for a path has succeeded in this process, and its mount is still there. A directory proves nothing:
/// it also remains after a reboot.
async fn is_confirmed(context: &Arc<Context>, name: &str, path: &Path) -> io::Result<bool> {
    let was_mounted = context.csi.volumes().get(name).and_then(|volume| volume.confirmed.get(path).copied());
    match was_mounted {
        Some(true) => is_mounted(context, path).await,
        Some(false) => Ok(true),
        None => Ok(false),
    }
}

/// The calls for one volume of one pod, under the volume's lock.
struct Mounter<'a> {
    context: &'a Arc<Context>,
    pod: &'a Pod,
    volume: &'a CsiVolume,
    name: String,
    target: PathBuf,
    driver: Arc<Driver>,
    settings: CsiDriver,
    publish_context: BTreeMap<String, String>,
}

impl Mounter<'_> {
    fn confirm(&self, path: &Path, is_mounted: bool) {
        let mut volumes = self.context.csi.volumes();
        volumes.entry(self.name.clone()).or_default().confirmed.insert(path.to_owned(), is_mounted);
    }

    /// Creates a directory, and describes the volume beside its mount point.
    async fn create_directory(&self, directory: &Path, mount_point: &Path) -> io::Result<()> {
        let (volume, node) = (self.volume, &self.context.node_name);
        let description = json!({
            "specVolID": volume.name, "volumeHandle": volume.source.handle, "driverName": volume.source.driver,
            "nodeName": node, "attachmentID": volume.source.attachment_name(node),
            "volumeLifecycleMode": if volume.claim.is_some() { "Persistent" } else { "Ephemeral" },
        });
        let directory = self.context.kubelet_dir.join(directory);
        let file = (!volume.is_block).then(|| self.context.kubelet_dir.join(description_file(mount_point)));
        blocking(move || {
            create_directories(&directory)?;
            file.map_or(Ok(()), |file| {
                file_io::write_atomically(&file, description.to_string().as_bytes(), file_io::OWNER_ONLY)
            })
        })
        .await
    }

    /// Returns the staging path, if the driver has one.
    async fn stage(&self) -> Result<Option<PathBuf>, CsiError> {
        let Self { context, volume, name, driver, .. } = self;
        if volume.claim.is_none() || !driver.has(Capability::StageUnstageVolume) {
            return Ok(None);
        }
        let recorded = context.csi.record(name).staging;
        let path = recorded.clone().unwrap_or_else(|| volume.staging());
        if is_confirmed(context, name, &path).await? {
            return Ok(Some(path));
        }

        let request = NodeStageVolumeRequest {
            volume_id: volume.source.handle.clone(),
            publish_context: self.publish_context.clone(),
            staging_target_path: plugin_path(&path),
            volume_capability: Some(requests::capability(volume, driver)),
            secrets: requests::secrets(context, volume.source.stage_secret.as_ref()).await?,
            volume_context: volume.source.attributes.clone(),
        };
        if !is_mounted(context, &path).await? {
            self.create_directory(&path, &path).await?;
        }
        update(context, name, |record| record.staging = Some(path.clone())).await?;

        let mut client = driver.client();
        let staged = call(context, "NodeStageVolume", request, |request| client.node_stage_volume(request)).await;
        let is_mounted = is_mounted(context, &path).await?;
        if staged.as_ref().is_err_and(CsiError::is_final) && recorded.is_none() && !is_mounted {
            update(context, name, |record| record.staging = None).await?;
            super::unmount::remove_directory(context, &path).await?;
        }
        staged?;
        self.confirm(&path, is_mounted);
        Ok(Some(path))
    }

    async fn mark_published(&self, may_be_published: bool) -> Result<(), CsiError> {
        let publication = Publication { pod: pod::uid(self.pod).to_owned(), may_be_published };
        update(self.context, &self.name, |record| drop(record.publications.insert(self.target.clone(), publication)))
            .await
    }

    async fn publish(&self, staging: Option<&Path>, purpose: Purpose) -> Result<(), CsiError> {
        let Self { context, volume, name, target, driver, settings, .. } = self;
        let (volume_context, secrets) = requests::publish_arguments(context, self.pod, volume, settings).await?;
        let request = NodePublishVolumeRequest {
            volume_id: volume.source.handle.clone(),
            publish_context: self.publish_context.clone(),
            staging_target_path: staging.map(plugin_path).unwrap_or_default(),
            target_path: plugin_path(target),
            volume_capability: Some(requests::capability(volume, driver)),
            readonly: volume.read_only,
            secrets,
            volume_context,
        };
        let is_first_call = context.csi.record(name).publications.get(target).is_none_or(|used| !used.may_be_published);
        let was_mounted = is_mounted(context, target).await?;
        self.create_directory(target.parent().unwrap_or(target), target).await?;
        self.mark_published(true).await?;

        let mut client = driver.client();
        let published =
            call(context, "NodePublishVolume", request, |request| client.node_publish_volume(request)).await;
        let is_mounted = is_mounted(context, target).await?;
        if published.as_ref().is_err_and(CsiError::is_final) && is_first_call && !is_mounted {
            self.mark_published(false).await?;
        }
        published?;

        let may_have_new_files = !was_mounted || matches!(purpose, Purpose::FirstUse | Purpose::Republish);
        let group = requests::group_to_apply(volume, driver, settings).filter(|_| may_have_new_files);
        let (path, is_block, is_inline) = (context.kubelet_dir.join(target), volume.is_block, volume.claim.is_none());
        blocking(move || {
            let is_usable = match is_block {
                true => fs::metadata(&path).is_ok_and(|file| file.file_type().is_block_device()),
                false => is_mounted || (is_inline && path.is_dir()),
            };
            if !is_usable {
                return Err(CsiError::Refused(format!(
                    "the driver reported success, but the volume is not at {}. Its container must mount \
                     /var/lib/kubelet/pods and /var/lib/kubelet/plugins with mountPropagation: Bidirectional; a driver \
                     that mounts on the host itself needs the setting kubeletDirectory",
                    path.display()
                )));
            }
            Ok(group.map_or(Ok(()), |group| ownership::set_group(&path, group))?)
        })
        .await?;
        self.confirm(target, is_mounted);
        Ok(())
    }
}
