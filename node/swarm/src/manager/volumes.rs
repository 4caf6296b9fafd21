//! Chooses the storage behind the named volumes of services.
//!
//! Tasks always mount the PVC that is named after the volume, so all managers agree on the data. If the engine has the
//! volume before that PVC exists, the PVC is bound to the engine's directory.

use std::path::{Path, PathBuf};
use std::time::Duration;

use api::docker_swarm::NAMESPACE;
use api::json::{items, text};
use docker::error::{Error, Result};
use docker::orchestrator::{EngineVolume, EngineVolumes};
use seam::Seam;
use serde_json::Value;
use std_ext::error_chain;

use super::Manager;
use crate::names::{self, ENGINE, PREFERRED};
use crate::object::{self, CLAIMS, PODS, VOLUMES};
use crate::record::Service;
use crate::translate::volumes;

/// Maximum number of times that a request waits for a deleted PVC to disappear.
const DELETION_POLLS_MAX: usize = 100;
const DELETION_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The storage of a named volume.
#[derive(Debug, PartialEq, Eq)]
enum Storage {
    /// The PVC, which is created if it is missing.
    Claim,
    /// The PVC, although the engine has an empty volume of the same name.
    ClaimOverEmptyVolume,
    /// This directory of the engine.
    Engine(PathBuf),
}

/// Chooses between the PVC of a named volume and the volume that the engine of `node` has under that name.
fn choose(name: &str, claim: Option<&Value>, volume: Option<EngineVolume>, node: &str) -> Result<Storage> {
    let Some(claim) = claim else { return Ok(volume.map_or(Storage::Claim, |volume| Storage::Engine(volume.path))) };
    let (pvc, delete) = (object::name(claim), kubectl("delete", claim));
    if object::is_deleted(claim) {
        return Err(Error::Conflict(format!(
            "the PVC {pvc} of volume {name} is being deleted: remove the services that use it, and try again"
        )));
    }

    match volume {
        Some(volume) if belongs_to(claim, node) => Ok(Storage::Engine(volume.path)),
        None if belongs_to(claim, node) => Err(lost(name, claim)),
        None => Ok(Storage::Claim),
        Some(_) if claim["metadata"]["annotations"][PREFERRED] == "true" => Ok(Storage::Claim),
        Some(volume) if volume.is_empty => Ok(Storage::ClaimOverEmptyVolume),
        Some(volume) => Err(Error::Conflict(format!(
            "two volumes are named {name}: services have used the PVC {pvc}, and containers have data in {}. To keep the PVC for services, run `{} {PREFERRED}=true`. To discard it and use the containers' data, remove its services and run `{delete}`",
            volume.path.display(),
            kubectl("annotate", claim),
        ))),
    }
}

/// Whether a PVC stands for a volume of this node's engine.
fn belongs_to(claim: &Value, node: &str) -> bool {
    claim["metadata"]["annotations"][ENGINE] == node
}

/// Returns a command that acts on a PVC.
fn kubectl(verb: &str, claim: &Value) -> String {
    format!("kubectl --namespace {NAMESPACE} {verb} pvc {}", object::name(claim))
}

/// Returns the error for a volume of the engine of which only the PVC is left.
fn lost(name: &str, claim: &Value) -> Error {
    Error::Conflict(format!(
        "the volume {name}, which services have used, is missing from this node. Restore it and restart Bireme, or accept the loss: remove its services and run `{}`",
        kubectl("delete", claim)
    ))
}

impl Manager<'_> {
    /// Connects a service to those of its volumes that the engine has, and returns warnings. The caller holds `changes`.
    pub(super) async fn bind_volumes(&self, service: &Service, engine: &EngineVolumes) -> Result<Vec<String>> {
        let mounted = service.previous.as_ref().map(|previous| volumes::named(&previous.spec)).unwrap_or_default();

        let mut warnings = Vec::new();
        for name in volumes::named(service.spec()) {
            let claim = self.claim(name).await?;
            let volume = engine.find(name).await;
            match volume.and_then(|volume| choose(name, claim.as_ref(), volume, &self.config.node_name)) {
                Ok(Storage::Claim) => {}
                Ok(Storage::ClaimOverEmptyVolume) => warnings.push(format!(
                    "services use the PVC {}, and not the empty volume that containers get: run `docker volume rm {name}`",
                    names::unique(name)
                )),
                Ok(Storage::Engine(path)) => {
                    engine.set_shared(name, true).await?;
                    self.bind_claim(name, &path, claim.as_ref()).await?;
                }
                // The service keeps the PVC that it has, and can still be updated and scaled.
                Err(error) if claim.is_some() && mounted.contains(name) => warnings.push(error_chain(&error)),
                Err(error) => return Err(error),
            }
        }
        Ok(warnings)
    }

    /// Creates the PVC and the PersistentVolume for a volume of the engine, as far as they are missing.
    async fn bind_claim(&self, name: &str, path: &Path, existing: Option<&Value>) -> Result<()> {
        // The PersistentVolume of a deleted PVC cannot be bound again, so each PVC gets a new one.
        let volume_name = match existing {
            Some(claim) => text(claim, "/spec/volumeName").to_owned(),
            None => format!("docker-{:016x}", Seam::real().random().u64()),
        };
        let [claim, volume] = volumes::of_engine(name, path, self.own_node(&self.nodes().await?)?, &volume_name);

        if existing.is_none() {
            self.client.create(&claim).await?;
        }
        self.client.ensure(&volume).await
    }

    pub(super) async fn check_volume_name_is_free(&self, name: &str) -> Result<()> {
        match self.claim(name).await? {
            None => Ok(()),
            Some(claim) if belongs_to(&claim, &self.config.node_name) => Err(lost(name, &claim)),
            Some(claim) => Err(Error::Conflict(format!(
                "the volume {name} is a PVC, which only services can mount. Reach its files with `docker service create --mode replicated-job --mount source={name},target=/data`, or discard it with `{}`",
                kubectl("delete", &claim)
            ))),
        }
    }

    /// Deletes the PVC and the PersistentVolume of an engine's volume, unless it is in use.
    pub(super) async fn release_volume(&self, name: &str, engine: &EngineVolumes) -> Result<()> {
        let _changes = self.changes.lock().await;
        if let Some(claim) = self.claim(name).await?.filter(|claim| belongs_to(claim, &self.config.node_name)) {
            if let Some(user) = self.volume_user(name).await? {
                return Err(Error::Conflict(format!("remove {name}: volume is in use by {user}")));
            }
            self.client.delete(VOLUMES, text(&claim, "/spec/volumeName")).await?;
            self.client.delete(CLAIMS, object::name(&claim)).await?;
        }
        engine.set_shared(name, false).await
    }

    /// Describes a service or a pod that uses a volume. Pods outlive their service while they stop.
    async fn volume_user(&self, name: &str) -> Result<Option<String>> {
        let (services, pods) = futures::try_join!(self.services(), self.client.list(PODS, ""))?;
        if let Some(service) = services.iter().find(|service| volumes::named(service.spec()).contains(name)) {
            return Ok(Some(format!("service {}", service.spec().name)));
        }

        let claim = names::unique(name);
        let is_claim = |volume: &Value| text(volume, "/persistentVolumeClaim/claimName") == claim;
        let pod = pods.iter().find(|pod| items(pod, "/spec/volumes").iter().any(is_claim));
        Ok(pod.map(|pod| format!("pod {}", object::name(pod))))
    }

    /// Returns the PVC of a named volume. One that is being deleted gets some time to disappear.
    async fn claim(&self, name: &str) -> Result<Option<Value>> {
        let path = format!("{}/{}", CLAIMS.path(NAMESPACE), names::unique(name));
        let mut polls = 0;
        loop {
            match self.client.get(&path).await {
                Ok(claim) if object::is_deleted(&claim) && polls < DELETION_POLLS_MAX => polls += 1,
                Err(Error::NotFound(_)) => return Ok(None),
                found => return found.map(Some),
            }
            tokio::time::sleep(DELETION_POLL_INTERVAL).await;
        }
    }
}
