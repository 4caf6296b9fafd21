//! Spare copies: directories with the files of a volume that nothing uses.
//!
//! A restore or move first *stages* the new files of all its volumes, and only then switches to them. The files that a
//! restore has *replaced* stay on the node for a while, so that it can be undone. No container sees a spare copy.

use serde::{Deserialize, Serialize};

use crate::{DockerVolume, VolumeId};

/// A copy of a volume that is not in use.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpareCopy {
    /// Its ID, in hexadecimal digits.
    pub id: String,
    /// The volume.
    pub volume: VolumeId,
    /// Its directory on the node.
    pub path: String,
    /// Its origin and completeness.
    pub state: CopyState,
    /// The time at which it reached that state, in seconds since 1970.
    pub since: i64,
}

/// The state of a [`SpareCopy`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyState {
    /// It is being filled.
    Incomplete,
    /// It is complete, and has never been used.
    Staged,
    /// It was in use until a transaction replaced it.
    Replaced(Retention),
}

/// The terms on which replaced files are kept.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    /// ID of the transaction that replaces them.
    pub transaction: String,
    /// Number of volumes that this transaction changes together.
    pub volumes: usize,
    /// Duration for which they are kept.
    pub seconds: u32,
}

impl SpareCopy {
    /// Returns the time at which the node deletes a replaced copy, in seconds since 1970.
    #[must_use]
    pub fn expiry(&self) -> Option<i64> {
        let CopyState::Replaced(retention) = &self.state else { return None };
        Some(self.since.saturating_add(retention.seconds.into()))
    }
}

/// A new copy to receive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Staging {
    /// ID of the copy.
    pub id: String,
    /// The volume, which must exist unless it is a Docker volume.
    pub volume: VolumeId,
    /// Whether the files come from a backup. They may then be put on a disk that has replaced a lost one.
    pub is_restore: bool,
}

/// The progress of the transfer that the annotation of a PersistentVolume announces, on the node that receives it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransferProgress {
    /// The node has no complete copy.
    Pending,
    /// The copy is complete, and has not been used.
    Staged,
    /// The copy is at its final path, so pods may have written to it.
    Active,
}

/// A request about spare copies. It needs version 2 of the protocol.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyRequest {
    /// Lists them: [`Reply::Copies`](crate::Reply::Copies).
    List,
    /// Reports on the transfer of a PersistentVolume: [`Reply::Progress`](crate::Reply::Progress).
    Inspect {
        /// Name of the PersistentVolume.
        volume: String,
        /// ID of the copy that the transfer uses.
        copy: String,
    },
    /// Reports on the Docker volume with this name: [`Reply::State`](crate::Reply::State).
    InspectDocker(String),
    /// Renames a copy to the path of its volume's transfer: [`Reply::Received`](crate::Reply::Received). Idempotent.
    Activate {
        /// Name of the PersistentVolume.
        volume: String,
        /// ID of the copy.
        copy: String,
    },
    /// Turns the obsolete copy that the annotation of a PersistentVolume names into a replaced one.
    Retain(String, Retention),
    /// Exchanges the files of all these Docker volumes with the copies of these IDs, or of none.
    Install {
        /// The volumes, which are created if necessary.
        volumes: Vec<(DockerVolume, String)>,
        /// The terms for their present files. Without any, the volumes must be empty.
        retention: Option<Retention>,
    },
    /// Deletes the staged and incomplete copies of a volume, except those of its present transfer and of open sessions.
    DeleteStaged(VolumeId),
    /// Deletes the replaced copy with this ID.
    DeleteReplaced(String),
}
