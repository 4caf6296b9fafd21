//! The PVCs of a pod.

use api::storage::ephemeral_name;
use k8s_openapi::api::core::v1::{Pod, Volume};
use node_client::pod;

/// A PVC as a pod refers to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodClaim {
    /// Name of the pod's volume.
    pub volume: String,
    /// Namespace of the PVC.
    pub namespace: String,
    /// Name of the PVC.
    pub name: String,
    /// Whether the pod may only read it.
    pub read_only: bool,
    /// Whether it belongs to an `ephemeral` volume, and so must have been created for the pod.
    pub is_ephemeral: bool,
}

impl PodClaim {
    /// Returns the PVC of a pod's volume; `None` for other types of volumes.
    pub fn of(pod: &Pod, volume: &Volume) -> Option<Self> {
        let (name, read_only) = match (&volume.persistent_volume_claim, &volume.ephemeral) {
            (Some(source), _) => (source.claim_name.clone(), source.read_only.unwrap_or(false)),
            (None, Some(_)) => (ephemeral_name(pod::name(pod), &volume.name), false),
            (None, None) => return None,
        };
        let (namespace, is_ephemeral) = (pod::namespace(pod).to_owned(), volume.persistent_volume_claim.is_none());
        Some(Self { volume: volume.name.clone(), namespace, name, read_only, is_ephemeral })
    }

    /// Returns all PVCs of a pod.
    pub fn all(pod: &Pod) -> impl Iterator<Item = Self> {
        let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
        volumes.filter_map(|volume| Self::of(pod, volume))
    }

    /// Returns `NAMESPACE/NAME`.
    pub fn path(&self) -> String {
        format!("{}/{}", self.namespace, self.name)
    }
}
