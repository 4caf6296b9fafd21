//! The checks of a pod's PVCs before their first mount. They repeat those of the scheduler, which `spec.nodeName` skips.
//!
//! A volume that is prepared for a pod is not checked again, so neither a changed label nor an upgrade takes it away.

use api::storage::{self, Claim};
use k8s_openapi::api::core::v1::{Node, Pod, PodSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use node_client::cluster::ClusterError;
use node_client::pod;
use seam::blocking;
use serde::Deserialize;
use volumes::VolumeError;
use volumes::backing::Backing;
use volumes::claim::PodClaim;
use volumes::external::ExternalVolume;
use volumes::persistent::LocalPersistentVolume;
use volumes::source::VolumeSource;

use super::StepRunner;
use crate::admission::LabelledNode;

/// The access mode of a volume that only one pod may use at a time.
const EXCLUSIVE_MODE: &str = "ReadWriteOncePod";

/// A PVC of a pod, with its PersistentVolume.
pub(super) struct BoundClaim {
    claim: PodClaim,
    /// Uid of the object that controls the PVC.
    controller: Option<String>,
    volume: storage::Volume,
}

impl BoundClaim {
    /// Checks that a pod may use the volume on a node.
    fn check(&self, pod: &Pod, node: &LabelledNode<'_>) -> Result<(), VolumeError> {
        let Self { claim, controller, volume } = self;
        if claim.is_ephemeral && controller.as_deref() != Some(pod::uid(pod)) {
            let (namespace, name) = (pod::namespace(pod), pod::name(pod));
            let why = format!("PVC {} was not created for pod {namespace}/{name} (pod is not owner)", claim.path());
            return Err(VolumeError::unprocessed(&claim.volume, why));
        }
        if let Some(mismatch) = pod.spec.as_ref().and_then(|spec| mode_mismatch(spec, &claim.volume, volume.block)) {
            return Err(VolumeError::unprocessed(&claim.volume, format!("volume {} {mismatch}", claim.volume)));
        }
        if !volume.is_accessible_from(node) {
            return Err(VolumeError::NodeAffinity { volume: volume.name.clone() });
        }
        Ok(())
    }
}

/// Describes the mistake if a container mounts a block device, or takes a file system as a device.
fn mode_mismatch(spec: &PodSpec, volume: &str, is_block: bool) -> Option<&'static str> {
    let containers = spec.containers.iter().chain(pod::init_containers(spec));
    if is_block {
        let mut mounts = containers.flat_map(|container| container.volume_mounts.iter().flatten());
        mounts.any(|mount| mount.name == volume).then_some("has volumeMode Block, but is specified in volumeMounts")
    } else {
        let mut devices = containers.flat_map(|container| container.volume_devices.iter().flatten());
        let mistake = "has volumeMode Filesystem, but is specified in volumeDevices";
        devices.any(|device| device.name == volume).then_some(mistake)
    }
}

impl StepRunner {
    /// Checks the PVCs that are not prepared for the pod yet, and reserves those with `ReadWriteOncePod`.
    pub(super) async fn admit_claims(&self) -> Result<(), VolumeError> {
        let (context, uid) = (&self.context, pod::uid(&self.pod));
        let volumes = context.volumes(&self.pod);
        let mut node = None;
        let (mut sources, mut exclusive) = (Vec::new(), Vec::new());

        for volume in self.spec().volumes.iter().flatten() {
            let Some(claim) = PodClaim::of(&self.pod, volume) else { continue };
            if volumes.is_prepared(&volume.name) {
                continue;
            }
            let (bound, source) = self.admit_claim(claim, &mut node).await?;
            sources.push((volume, source));
            if bound.volume.modes.contains(EXCLUSIVE_MODE) {
                exclusive.push((bound.claim, bound.volume.name));
            }
        }

        if !exclusive.is_empty() {
            blocking(move || volumes.reserve_claims(&exclusive)).await?;
        }
        for (volume, source) in sources {
            context.volume_sources.insert(uid, &volume.name, source);
        }
        Ok(())
    }

    /// Checks one PVC. `node` keeps the Node for the pod's other PVCs.
    async fn admit_claim(
        &self,
        claim: PodClaim,
        node: &mut Option<Node>,
    ) -> Result<(BoundClaim, VolumeSource), VolumeError> {
        let name = &self.context.facts.name;
        let bound = self.bound_claim(claim).await?;
        let source = self.claim_source(&bound)?;

        let failed = |error: ClusterError| VolumeError::refused(&bound.volume.name, error.to_string());
        let node = match node {
            Some(node) => node,
            None => node.insert(self.context.cluster.node(name).await.map_err(failed)?),
        };
        bound.check(&self.pod, &LabelledNode(name, node))?;
        Ok((bound, source))
    }

    /// Returns the source of a PVC's PersistentVolume.
    pub(super) fn claim_source(&self, bound: &BoundClaim) -> Result<VolumeSource, VolumeError> {
        let BoundClaim { claim, volume, .. } = bound;
        if let Some(external) =
            ExternalVolume::claimed(&self.context.storage, &self.pod, &claim.name, volume, claim.read_only)
        {
            return Ok(VolumeSource::External(external));
        }
        if volume.block {
            let why = format!("volume {} has volumeMode Block, which only csi and local volumes support", claim.volume);
            return Err(VolumeError::unprocessed(&claim.volume, why));
        }
        let backing = Backing::for_pod(volume, &self.context.facts.name)?;
        Ok(VolumeSource::Persistent(LocalPersistentVolume::new(backing, claim.read_only)))
    }

    /// Reads a PVC and its PersistentVolume.
    ///
    /// # Errors
    /// If the two are not bound to each other, in the kubelet's words.
    pub(super) async fn bound_claim(&self, claim: PodClaim) -> Result<BoundClaim, VolumeError> {
        let cluster = &self.context.cluster;
        let failed = |why: &str| {
            VolumeError::unprocessed(&claim.volume, format!("error processing PVC {}: {why}", claim.path()))
        };

        let unread = |why: String| failed(&format!("failed to fetch PVC from API server: {why}"));
        let object = cluster.claim_object(&claim.namespace, &claim.name).await;
        let object = object.map_err(|error| unread(error.to_string()))?;
        let object = object.ok_or_else(|| unread(format!("persistentvolumeclaims {:?} not found", claim.name)))?;
        let stored = Claim::of(&object);
        if stored.is_deleting && !stored.is_protected {
            return Err(failed("PVC is being deleted"));
        }
        if stored.phase != "Bound" {
            return Err(failed("PVC is not bound"));
        }

        let name = &stored.volume;
        let unread = |why: String| failed(&format!("failed to fetch PV {name} from API server: {why}"));
        let volume = cluster.volume(name).await.map_err(|error| unread(error.to_string()))?;
        let volume = volume.ok_or_else(|| unread(format!("persistentvolumes {name:?} not found")))?;
        let Some(reference) = &volume.claim else {
            return Err(failed(&format!(
                "found PV object {name} but it has a nil pv.Spec.ClaimRef indicating it is not yet bound to the claim"
            )));
        };
        if reference.uid != stored.uid {
            return Err(failed(&format!(
                "found PV object {name} but its pv.Spec.ClaimRef.UID {} does not point to claim.UID {}",
                reference.uid, stored.uid
            )));
        }

        let owners = ObjectMeta::deserialize(&object["metadata"]).ok().and_then(|metadata| metadata.owner_references);
        let controller = owners.into_iter().flatten().find(|owner| owner.controller == Some(true));
        Ok(BoundClaim { claim, controller: controller.map(|owner| owner.uid), volume })
    }
}
