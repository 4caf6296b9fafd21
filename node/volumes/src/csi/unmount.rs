//! Unpublishes the volumes of a pod, and unstages those that have no other user.

use std::io;
use std::path::Path;
use std::sync::Arc;

use futures::future::BoxFuture;
use node_plugins::Code;
use node_plugins::csi::{Done, NodeUnpublishVolumeRequest, NodeUnstageVolumeRequest};
use seam::blocking;

use super::driver::{Driver, call};
use super::records::update;
use super::{CsiError, description_file};
use crate::context::Context;
use crate::kubelet_dir::is_mounted;
use crate::kubelet_dir::{plugin_path, remove_mount_point};

/// Releases all volumes of a pod whose containers have ended.
///
/// # Errors
/// For the first volume that may still be in use. The others are released anyway.
pub fn release_pod<'a>(context: &'a Arc<Context>, uid: &'a str) -> BoxFuture<'a, Result<(), CsiError>> {
    Box::pin(async move {
        context.csi.maintained().retain(|(pod, _), _| pod != uid);

        let mut publications = Vec::new();
        for (name, volume) in context.csi.volumes().iter() {
            let own = volume.record.publications.iter().filter(|(_, used)| used.pod == uid);
            publications.extend(own.map(|(target, _)| (name.clone(), target.clone())));
        }
        let releases = publications.iter().map(|(name, target)| release(context, name, target));
        futures::future::join_all(releases).await.into_iter().collect()
    })
}

async fn release(context: &Arc<Context>, name: &str, target: &Path) -> Result<(), CsiError> {
    let _lock = context.csi.locks.lock(&name.to_owned()).await;
    let record = context.csi.record(name);
    let Some(publication) = record.publications.get(target) else { return Ok(()) };
    let unconfirm = |path: &Path| context.csi.volumes().get_mut(name).and_then(|volume| volume.confirmed.remove(path));

    if publication.may_be_published {
        unconfirm(target);
        let mut driver = Driver::find(context, &record.driver).await?.client();
        let request = NodeUnpublishVolumeRequest { volume_id: record.handle.clone(), target_path: plugin_path(target) };
        let response =
            call(context, "NodeUnpublishVolume", request, |request| driver.node_unpublish_volume(request)).await;
        check_unmounted(context, target, response).await?;
    }
    remove_directory(context, target).await?;

    if let Some(staging) = record.staging.as_ref().filter(|_| record.publications.len() == 1) {
        unconfirm(staging);
        let mut driver = Driver::find(context, &record.driver).await?.client();
        let request =
            NodeUnstageVolumeRequest { volume_id: record.handle.clone(), staging_target_path: plugin_path(staging) };
        let response = call(context, "NodeUnstageVolume", request, |request| driver.node_unstage_volume(request)).await;
        check_unmounted(context, staging, response).await?;
        remove_directory(context, staging).await?;
    }
    update(context, name, |record| drop(record.publications.remove(target))).await
}

/// Checks the outcome of a reverse call. A volume that the driver no longer knows needs none.
async fn check_unmounted(
    context: &Arc<Context>,
    path: &Path,
    response: Result<Done, CsiError>,
) -> Result<(), CsiError> {
    if !matches!(&response, Err(CsiError::Call { status, .. }) if status.code() == Code::NotFound) {
        response?;
    }
    if is_mounted(context, path).await? {
        let path = context.kubelet_dir.join(path);
        return Err(CsiError::Refused(format!("the driver has left the volume mounted at {}", path.display())));
    }
    Ok(())
}

/// Removes a mount point with its description, and the directory of both if nothing else is in it. Files that somebody
/// has left below the mount point are kept.
pub(super) async fn remove_directory(context: &Context, mount_point: &Path) -> io::Result<()> {
    let path = context.kubelet_dir.join(mount_point);
    blocking(move || {
        match remove_mount_point(&path) {
            Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => {
                tracing::warn!(%error, "a driver has left files on the node's disk");
            }
            removed => removed?,
        }
        remove_mount_point(&description_file(&path))?;
        path.parent().map_or(Ok(()), remove_mount_point).unwrap_or_default();
        Ok(())
    })
    .await
}
