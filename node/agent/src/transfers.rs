//! The node's side of volume backups, restores and moves. The crate `volume_transfer` has the protocol and the file I/O.

mod docker;
mod freeze;
mod persistent;
mod session;
mod users;

use std::error::Error;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use runtime_contract::{KeyedLocks, RuntimeError};
use seam::Task;

pub use self::docker::{DockerContainer, DockerVolumeStore, DockerVolumes};
pub(crate) use self::freeze::Freezer;
pub(crate) use self::session::serve;
use crate::cluster::ClusterError;
use crate::context::Context;
use crate::steps::blocking;
use crate::volumes::{VolumeError, mounts};

/// State that the sessions of a node share.
#[derive(Debug, Default)]
pub(crate) struct Transfers {
    pub freezer: Freezer,
    /// The volumes of the Docker API, if the node serves it.
    pub docker: Option<DockerVolumes>,
    /// Locks by PersistentVolume, held while one of its directories is filled or deleted.
    locks: KeyedLocks<String>,
}

impl Transfers {
    pub(crate) fn new(docker: Option<DockerVolumes>) -> Self {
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
    /// The request is not possible in the present state.
    #[error("{0}")]
    Refused(String),
}

impl SessionError {
    /// Returns the message for the client, with all causes.
    fn describe(&self) -> String {
        let causes = std::iter::successors(self.source(), |&error| error.source()).map(ToString::to_string);
        causes
            .fold(self.to_string(), |text, cause| if text.contains(&cause) { text } else { format!("{text}: {cause}") })
    }
}

type Result<T> = std::result::Result<T, SessionError>;

/// The directory in which sessions mount the images of volumes.
fn mounts_dir(context: &Context) -> PathBuf {
    context.dir.join("transfers")
}

/// Undoes what the sessions of an earlier process have left: mounts, and frozen containers. Returns the task that runs
/// the hooks of those containers.
pub(crate) async fn recover(context: &Arc<Context>) -> Option<Task> {
    let dir = mounts_dir(context);
    if dir.exists()
        && let Err(error) = blocking(move || mounts::unmount_and_remove(&dir)).await
    {
        tracing::warn!(%error, "cannot remove the mounts of interrupted volume transfers");
    }

    freeze::recover(context).await
}
