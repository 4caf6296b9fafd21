//! The steps for CSI and NFS volumes, block devices, and the kubelet directory.

use std::io;
use std::os::unix::fs::FileTypeExt;
use std::path::PathBuf;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Container;
use node_client::pod;
use runtime_contract::Device;
use runtime_contract::privileges::Privileges;
use runtime_contract::runfile::RunFileError;
use seam::blocking;
use volumes::csi::{self, CsiError, Purpose};
use volumes::external::{ExternalVolume, Provider};
use volumes::kubelet_dir::{EMPTY_DIR_PLUGIN, LOCAL_PLUGIN, volume_path};
use volumes::persistent::Provisioning;
use volumes::source::VolumeSource;
use volumes::{VolumeError, VolumeSetup, Volumes};

use super::StepRunner;
use crate::context::Context;

/// Volumes or devices that a pod still holds.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReleaseError {
    #[error("unmount its volumes: {0}")]
    Node(#[from] io::Error),
    #[error("release its CSI volumes: {0}")]
    Csi(#[from] CsiError),
    #[error("release its devices: {0}")]
    Devices(#[from] RunFileError),
}

/// Releases the devices of an ended pod, and its volumes in the kubelet directory.
pub(crate) async fn release_external(context: &Arc<Context>, uid: &str) -> Result<(), ReleaseError> {
    context.devices.release_pod(uid).await?;

    if context.storage.csi.pods().iter().any(|pod| pod == uid) {
        let volumes = Volumes::new(context.pod_dir(uid), None);
        blocking(move || volumes.remove_sub_paths()).await?;
    }
    csi::release_pod(&context.storage, uid).await?;

    let (context, uid) = (Arc::clone(context), uid.to_owned());
    Ok(blocking(move || context.storage.kubelet_dir.remove_pod(&uid)).await?)
}

/// Tells the kubelet directory where a volume is, if backup agents expect to find it there.
pub(super) fn list_volume(
    context: &Context,
    uid: &str,
    volumes: &Volumes,
    setup: &VolumeSetup,
    may_have_changed: bool,
) {
    let (path, source) = match &setup.source {
        VolumeSource::EmptyDir { .. } => (volume_path(uid, EMPTY_DIR_PLUGIN, &setup.name), volumes.path(&setup.name)),
        VolumeSource::Persistent(volume) if !matches!(volume.kind, Provisioning::Host(_)) => {
            (volume_path(uid, LOCAL_PLUGIN, &volume.name), volume.backing.mounted_path(&volumes.mount_dir(&setup.name)))
        }
        _ => return,
    };
    context.storage.kubelet_dir.add_volume(uid, path, source, may_have_changed);
}

/// Returns the raw block volumes of a container.
pub(super) fn block_devices(container: &Container, setups: &[VolumeSetup]) -> Result<Vec<Device>, VolumeError> {
    let devices = container.volume_devices.iter().flatten().map(|device| {
        match setups.iter().find(|setup| setup.name == device.name).map(|setup| &setup.source) {
            Some(VolumeSource::External(volume)) if volume.is_block => Ok(Device {
                host: volume.path.clone(),
                container: PathBuf::from(&device.device_path),
                access: if volume.read_only { "rm" } else { "rwm" }.to_owned(),
            }),
            _ => Err(VolumeError::refused(
                &device.name,
                "it has volumeMode Filesystem, but is specified in volumeDevices",
            )),
        }
    });
    devices.collect()
}

impl StepRunner {
    async fn set_up_kubelet_dir(&self, volume: &str, shows_volumes: bool) -> Result<(), VolumeError> {
        let context = Arc::clone(&self.context);
        let set_up = blocking(move || {
            context.storage.kubelet_dir.set_up()?;
            if shows_volumes {
                context.storage.kubelet_dir.show_volumes();
            }
            Ok::<_, io::Error>(())
        });
        let attempt =
            || format!("set up the kubelet directory {}", self.context.storage.kubelet_dir.join("").display());
        set_up.await.map_err(|cause| VolumeError::node(volume, attempt(), cause))
    }

    /// Leads a `hostPath` volume that names one of the kubelet's directories to the node's own.
    pub(super) async fn redirect_host_path(
        &self,
        name: &str,
        source: VolumeSource,
    ) -> Result<VolumeSource, VolumeError> {
        let directory = &self.context.storage.kubelet_dir;
        if self.context.privileges == Privileges::Root
            && let VolumeSource::HostPath { path, kind } = &source
            && let Some(path) = directory.translate(path)
        {
            Box::pin(self.set_up_kubelet_dir(name, directory.contains_pods(&path))).await?;
            return Ok(VolumeSource::HostPath { path, kind: *kind });
        }
        Ok(source)
    }

    /// Makes sure that the path of a volume is the volume, and not a directory on the node's disk.
    pub(super) async fn open_external_volume(&self, name: &str, volume: &ExternalVolume) -> Result<(), VolumeError> {
        if self.context.privileges != Privileges::Root {
            return Err(VolumeError::refused(name, "CSI, NFS and block volumes need a node that runs as root"));
        }

        match &volume.provider {
            Provider::Csi(csi) => {
                self.set_up_kubelet_dir(name, false).await?;
                let is_prepared = self.context.volumes(&self.pod).is_prepared(name);
                let purpose = if is_prepared { Purpose::ContainerStart } else { Purpose::FirstUse };
                let mounted = csi::mount(&self.context.storage, &self.pod, csi, purpose).await;
                mounted.map_err(|cause| {
                    // The next attempt must see corrected options.
                    self.context.volume_sources.remove(pod::uid(&self.pod), name);
                    VolumeError::Csi { volume: csi.name.clone(), cause: Box::new(cause) }
                })
            }
            Provider::Nfs(nfs) => {
                self.set_up_kubelet_dir(name, false).await?;
                nfs.mount(&self.context.storage).await.map_err(|cause| {
                    self.context.volume_sources.remove(pod::uid(&self.pod), name);
                    VolumeError::node(name, format!("mount {}", nfs.export()), cause)
                })
            }
            Provider::Device if volume.path.metadata().is_ok_and(|file| file.file_type().is_block_device()) => Ok(()),
            Provider::Device => {
                Err(VolumeError::refused(name, format!("{} is not a block device", volume.path.display())))
            }
        }
    }
}
