//! Volumes that the node does not store itself: those of CSI drivers, NFS exports, and raw block devices.

use std::path::PathBuf;
use std::sync::Arc;

use api::storage::{self, CsiSource, NfsSource, sha256_hex};
use k8s_openapi::api::core::v1::{CSIVolumeSource, Pod, Volume};
use node_client::pod;

use crate::context::Context;
use crate::csi::CsiVolume;
use crate::kubelet_dir::{NFS_PLUGIN, volume_path};
use crate::nfs::NfsMount;

/// Such a volume, as one pod uses it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExternalVolume {
    /// The path on the node that containers mount, or the device file.
    pub path: PathBuf,
    /// Whether the pod may only read it.
    pub read_only: bool,
    /// Whether it is a raw block device.
    pub is_block: bool,
    /// The driver or client that mounts it.
    pub provider: Provider,
}

/// The origin of a volume's path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Provider {
    /// A CSI driver.
    Csi(Arc<CsiVolume>),
    /// The node's NFS client.
    Nfs(Arc<NfsMount>),
    /// The path is a block device of the node.
    Device,
}

impl ExternalVolume {
    /// Returns a pod's `csi` or `nfs` volume; `None` for other types.
    pub fn inline(context: &Context, pod: &Pod, volume: &Volume) -> Option<Self> {
        if let Some(nfs) = &volume.nfs {
            let read_only = nfs.read_only.unwrap_or(false);
            let source = NfsSource { server: nfs.server.clone(), path: nfs.path.clone(), read_only };
            return Some(Self::nfs(context, pod, &volume.name, source, Vec::new()));
        }

        let source = inline_source(pod, &volume.name, volume.csi.as_ref()?);
        let volume = CsiVolume {
            name: volume.name.clone(),
            claim: None,
            read_only: source.read_only,
            source,
            access_mode: "ReadWriteOnce".to_owned(),
            mount_options: Vec::new(),
            is_block: false,
            group: context.volumes(pod).group,
        };
        Some(Self::csi(context, pod, volume))
    }

    /// Returns the PersistentVolume of a claim; `None` if it is a directory or a file system of the node.
    pub fn claimed(
        context: &Context,
        pod: &Pod,
        claim: &str,
        volume: &storage::Volume,
        read_only: bool,
    ) -> Option<Self> {
        if let Some(nfs) = &volume.nfs {
            let source = NfsSource { read_only: read_only || nfs.read_only, ..nfs.clone() };
            let mounted = Self::nfs(context, pod, &volume.name, source, volume.mount_options.clone());
            return (!volume.block).then_some(mounted);
        }
        if let storage::VolumeSource::Local(path) = &volume.source {
            return volume.block.then(|| Self {
                path: path.into(),
                read_only,
                is_block: true,
                provider: Provider::Device,
            });
        }

        let source = volume.csi.clone()?;
        let volume = CsiVolume {
            name: volume.name.clone(),
            claim: Some(claim.to_owned()),
            read_only: read_only || source.read_only,
            source,
            access_mode: volume.first_mode.clone(),
            mount_options: volume.mount_options.clone(),
            is_block: volume.block,
            group: context.volumes(pod).group,
        };
        Some(Self::csi(context, pod, volume))
    }

    fn csi(context: &Context, pod: &Pod, volume: CsiVolume) -> Self {
        let path = context.kubelet_dir.join(volume.target(pod::uid(pod)));
        Self { path, read_only: volume.read_only, is_block: volume.is_block, provider: Provider::Csi(Arc::new(volume)) }
    }

    fn nfs(context: &Context, pod: &Pod, name: &str, source: NfsSource, options: Vec<String>) -> Self {
        let target = volume_path(pod::uid(pod), NFS_PLUGIN, name);
        let (path, read_only) = (context.kubelet_dir.join(&target), source.read_only);
        Self {
            path,
            read_only,
            is_block: false,
            provider: Provider::Nfs(Arc::new(NfsMount { source, options, target })),
        }
    }
}

fn inline_source(pod: &Pod, name: &str, source: &CSIVolumeSource) -> CsiSource {
    let secret = source.node_publish_secret_ref.as_ref();
    CsiSource {
        driver: source.driver.clone(),
        handle: format!("csi-{}", sha256_hex(&[pod::uid(pod), name])),
        fs_type: source.fs_type.clone().unwrap_or_default(),
        read_only: source.read_only.unwrap_or(false),
        attributes: source.volume_attributes.clone().unwrap_or_default(),
        publish_secret: secret.map(|secret| (pod::namespace(pod).to_owned(), secret.name.clone())),
        ..CsiSource::default()
    }
}
