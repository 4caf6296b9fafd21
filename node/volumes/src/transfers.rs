//! The node's side of volume backups, restores and moves. The crate `volume_transfer` has the protocol and the file I/O.

mod copies;
mod docker;
mod docker_copies;
mod expiry;
mod freeze;
mod persistent;
mod session;
mod users;

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Pod;
use node_client::cluster::ClusterError;
use runtime_contract::runfile::RunFileError;
use runtime_contract::{KeyedLocks, RuntimeError};
use seam::{Task, blocking};
use std_ext::{CollectBTree, error_chain};
use tokio::sync::Notify;
use volume_transfer::VolumeId;

pub use self::docker::{DockerContainer, DockerVolumeStore, DockerVolumes};
pub use self::expiry::start as start_expiry;
pub use self::freeze::Freezer;
pub use self::session::serve;
use crate::context::Context;
use crate::{VolumeError, mounts};

/// Maximum time to wait for another session that fills a directory of the same volume.
const LOCK_TIMEOUT: Duration = Duration::from_mins(1);

/// The pods that run on a node.
pub trait PodList: Sync {
    /// Returns their current versions.
    fn pods(&self) -> Vec<Arc<Pod>>;
}

/// State that the sessions of a node share.
#[derive(Debug, Default)]
pub struct Transfers {
    /// Freezes the containers that use a volume.
    pub freezer: Freezer,
    /// The volumes of the Docker API, if the node serves it.
    pub docker: Option<DockerVolumes>,
    /// Locks by volume, held while one of its directories is filled, renamed or deleted.
    locks: KeyedLocks<String>,
    /// Signals that the node has a new spare copy, which will expire.
    has_new_copy: Notify,
}

impl Transfers {
    /// Starts without sessions.
    pub fn new(docker: Option<DockerVolumes>) -> Self {
        Self { docker, ..Self::default() }
    }
}

/// A failed request of a session.
#[derive(Debug, thiserror::Error)]
enum SessionError {
    #[error(transparent)]
    Transfer(#[from] volume_transfer::TransferError),
    #[error(transparent)]
    Volume(#[from] VolumeError),
    #[error(transparent)]
    Api(#[from] ClusterError),
    #[error(transparent)]
    Runtime(#[from] RuntimeError),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Record(#[from] RunFileError),
    /// The request is not possible in the present state.
    #[error("{0}")]
    Refused(String),
}

type Result<T> = std::result::Result<T, SessionError>;

fn describe_volume(volume: &VolumeId) -> String {
    match volume {
        VolumeId::Persistent(name) => format!("PersistentVolume {name}"),
        VolumeId::Docker(name) => format!("volume {name}"),
    }
}

/// Waits until no other session fills, renames or deletes a directory of these volumes. Returns the guards of their locks.
async fn lock_volumes(context: &Context, volumes: &[VolumeId]) -> Result<impl Send + use<>> {
    // One order for all sessions rules out a deadlock.
    let names: BTreeSet<String> = volumes.iter().map(describe_volume).collect_btree();
    let mut guards = Vec::new();
    for name in &names {
        let guard = context.seam.timeout(LOCK_TIMEOUT, context.transfers.locks.lock(name)).await;
        let busy =
            |_| SessionError::Refused(format!("{name} is still being written by another command: stop that one"));
        guards.push(guard.map_err(busy)?);
    }
    Ok(guards)
}

/// The directory in which sessions mount the images of volumes.
fn mounts_dir(context: &Context) -> PathBuf {
    context.dir.join("transfers")
}

/// Undoes what the sessions of an earlier process have left: mounts, and frozen containers. Returns the task that runs
/// the hooks of those containers.
pub fn recover(context: &Arc<Context>) -> BoxFuture<'_, Option<Task>> {
    Box::pin(async move {
        let dir = mounts_dir(context);
        if dir.exists()
            && let Err(error) = blocking(move || mounts::unmount_and_remove(&dir)).await
        {
            tracing::warn!(%error, "cannot remove the mounts of interrupted volume transfers");
        }

        if let Err(error) = docker_copies::exchange_before_start(context).await {
            tracing::warn!(
                error = error_chain(&error),
                "cannot finish the interrupted restore of Docker volumes; retrying"
            );
        }

        freeze::recover(context).await
    })
}
