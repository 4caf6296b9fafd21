//! Errors of the store's public functions.

use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::command::CommandError;
use crate::member_id::MemberId;

/// Suggested wait before a retry while there is no leader: about the length of an election.
pub(crate) const RETRY_AFTER: Duration = Duration::from_secs(1);

/// A store can't be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another process has the directory open.
    #[error(
        "cannot open the store in {dir}: {owner} has it open; stop that process or choose another directory",
        dir = dir.display(),
        owner = pid.map_or("another process".to_owned(), |pid| format!("process {pid}")),
    )]
    InUse {
        /// The directory.
        dir: PathBuf,
        /// The process named in the lock file, if any.
        pid: Option<u32>,
    },
    /// The directory has a format that this release can't read.
    #[error(
        "cannot open the store in {dir}: its format is version {found}, this release reads {oldest} to {newest}; \
         {remedy}",
        dir = dir.display(),
        remedy = if found > newest {
            "use the newer release that wrote it"
        } else {
            "upgrade through an intermediate release first"
        },
    )]
    OtherFormat {
        /// The directory.
        dir: PathBuf,
        /// The version found.
        found: u32,
        /// The oldest version that can be read.
        oldest: u32,
        /// The newest version that can be read.
        newest: u32,
    },
    /// A file is damaged or missing.
    #[error(
        "cannot open the store in {dir}: {file} is damaged: {what}; move the directory away, then join the \
         cluster again with --join or restore a backup (see docs/operations/recovery.md)",
        dir = dir.display(),
    )]
    Damaged {
        /// The directory.
        dir: PathBuf,
        /// File in the directory.
        file: &'static str,
        /// Description of the damage.
        what: String,
    },
    /// A directory that is to be recovered holds no objects.
    #[error(
        "there is no cluster state in {dir}; use the data directory of another control-plane node, or restore a backup",
        dir = dir.display(),
    )]
    NoState {
        /// The directory.
        dir: PathBuf,
    },
    /// A file is encrypted with a key that is not given.
    #[error(
        "cannot open the store in {dir}: {file}: {what}; add that key to the file that encryption.keyFile of the \
         configuration names",
        dir = dir.display(),
    )]
    Locked {
        /// The directory.
        dir: PathBuf,
        /// File in the directory.
        file: String,
        /// The missing key.
        what: String,
    },
    /// An I/O error.
    #[error("cannot open the store in {dir}: {operation}", dir = dir.display())]
    System {
        /// The directory.
        dir: PathBuf,
        /// The attempted operation.
        operation: &'static str,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// The member could not start or join its cluster.
    #[error("cannot open the store in {dir}: the replicated log did not start: {what}", dir = dir.display())]
    NotStarted {
        /// The directory.
        dir: PathBuf,
        /// The cause.
        what: String,
    },
}

/// A command was not applied, or its outcome is unknown.
#[derive(Debug, thiserror::Error)]
pub enum ProposeError {
    /// The command was rejected; nothing was written.
    #[error(transparent)]
    Refused(#[from] CommandError),
    /// There is no leader at present. The command may or may not have been applied; retry with the same request id.
    #[error("no leader at present; retry in {retry_after:?}")]
    Unavailable {
        /// Suggested wait before the retry.
        retry_after: Duration,
    },
    /// The command is longer than the limit.
    #[error("cannot write {bytes} bytes in one transaction: the limit is {max}")]
    TooLarge {
        /// Encoded length.
        bytes: usize,
        /// The limit.
        max: usize,
    },
    /// The disk is full. Reads still work. Writes that were in progress may still complete once there is free space.
    #[error("{0}")]
    Full(String),
    /// This member has stopped: it was closed, or its disk failed.
    #[error("the store has stopped: {why}")]
    Stopped {
        /// The cause.
        why: String,
    },
}

/// The membership was not changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum ChangeError {
    /// The cluster has no such member.
    #[error("cannot remove member {0}: the cluster has no such member")]
    Unknown(MemberId),
    /// No voter would be left.
    #[error("cannot remove member {0}: it is the only voting member; add another member first")]
    Last(MemberId),
    /// The leader itself has this address.
    #[error("cannot add a member at {0}: the leader has this address; use another one")]
    AddressTaken(String),
    /// The leader has refused for the moment, or none was available within the time limit. The change may then still happen.
    #[error("cannot change the membership right now: {0}")]
    Undecided(String),
    /// The healthy members would be no majority.
    #[error(
        "cannot remove member {id}: the remaining healthy members would not be a majority, so all writes would stop; \
         repair or remove these members first: {unhealthy}"
    )]
    WouldLoseQuorum {
        /// The member to remove.
        id: MemberId,
        /// The unhealthy voters, each with its problem.
        unhealthy: String,
    },
    /// The healthy members are no majority.
    #[error(
        "cannot remove member {id}: the cluster has lost its quorum; repair these members, or reset a survivor \
         (see docs/operations/recovery.md): {unhealthy}"
    )]
    NoQuorum {
        /// The member to remove.
        id: MemberId,
        /// The unhealthy voters, each with its problem.
        unhealthy: String,
    },
}

/// The store ended, but not cleanly. No acknowledged write is lost: the log has it.
#[derive(Debug, thiserror::Error)]
#[error("cannot close the store cleanly: {operation}")]
pub struct CloseError {
    /// The attempted operation.
    pub operation: &'static str,
    /// The cause.
    #[source]
    pub source: std::io::Error,
}
