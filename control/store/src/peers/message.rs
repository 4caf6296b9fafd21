//! Messages between members. They use our own formats, sealed like those on disk, so each one has a version and a
//! checksum.
//!
//! Each connection begins with a [`Hello`]. On a connection for entries, many [`AppendEntries`] messages may be in
//! flight, and each gets an [`AppendResponse`] in order. On other connections every [`Request`] has a number, which
//! its [`Response`] repeats; responses arrive in any order.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::command::{AppliedCommand, Command, CommandError};
use crate::error::ChangeError;
use crate::format::{Ballot, FormatError, Position, StoredRecord, Summary};
use crate::member_id::MemberId;
use crate::progress::Progress;
use crate::snapshot::SnapshotRow;
use api::meta::{Epoch, Revision};

/// First message of a connection. It names both members, because one whose disk was wiped has a new id at the same
/// address and must not respond in place of the old one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Hello {
    /// 0 if the sender has not joined yet.
    pub(crate) cluster: u128,
    pub(crate) from: MemberId,
    /// `None` if any member may respond.
    pub(crate) to: Option<MemberId>,
    /// Whether the connection is for entries.
    pub(crate) appends: bool,
}

/// Entries for a follower. A heartbeat has none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AppendEntries {
    pub(crate) ballot: Ballot,
    /// Position before the first entry.
    pub(crate) after: Option<Position>,
    pub(crate) committed: Option<Position>,
    /// Encoded as in the log.
    pub(crate) entries: Vec<Bytes>,
}

/// A candidate's request for a vote, or for a pre-vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RequestVote {
    pub(crate) ballot: Ballot,
    pub(crate) last: Option<Position>,
    /// The leader has asked the candidate to take over.
    pub(crate) handover: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    Vote(RequestVote),
    PreVote(RequestVote),
    /// The leader transfers leadership to a member that must have all entries up to `last`.
    HandOver {
        ballot: Ballot,
        to: MemberId,
        last: Option<Position>,
    },
    /// Begins a snapshot with this summary.
    Snapshot(Box<Summary>),
    /// A numbered message of the snapshot.
    Part {
        nth: u32,
        parts: Vec<SnapshotRow>,
    },
    /// Ends the snapshot; the receiver installs it.
    Install(Ballot),
    /// To the leader: an encoded command.
    Propose(Bytes),
    /// To the leader: the revision that a linearizable read must have seen.
    Read,
    /// The parameters of the cluster, for a member that wants to join.
    Constants,
    /// To the leader: adds a member.
    Join {
        id: MemberId,
        address: String,
    },
    /// To the leader: removes a member.
    Remove(MemberId),
    /// The progress and latencies of the receiver, or its failure if it can't write.
    Progress,
    /// From the leader: the receiver was removed.
    Dismissed,
    /// From a member that waits for its cluster: its present address.
    Announce {
        id: MemberId,
        address: String,
    },
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Response {
    /// The receiver is not the member that the [`Hello`] names; with the reason.
    Stranger(String),
    Vote {
        ballot: Ballot,
        granted: bool,
        last: Option<Position>,
    },
    HandedOver(Result<(), String>),
    /// All messages of the snapshot before this number have arrived.
    Parts(u32),
    /// The snapshot is installed; with the receiver's newest vote.
    Installed(Ballot),
    Proposed(ForwardedOutcome),
    /// All acknowledged writes are included in this revision.
    Read(Revision),
    /// The cluster's parameters, in an otherwise empty summary.
    Constants(Box<Summary>),
    Changed(Result<(), ChangeError>),
    Progress(Box<Progress>),
    /// The leader's disk is full; with the message for the user.
    Full(String),
    /// The receiver is not the leader.
    NotLeading,
    /// The request failed; with the reason.
    Failed(String),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum AppendResponse {
    /// The follower has all entries up to this position.
    UpTo(Option<Position>),
    /// The follower has another entry at this position, or none.
    Conflict(Position),
    /// The follower has voted for a newer leader.
    Outvoted(Ballot),
    /// The receiver is not the member that the [`Hello`] names; with the reason.
    Stranger(String),
}

/// Outcome of a forwarded command. It leaves out the records, which the sender can rebuild from the command.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum ForwardedOutcome {
    Applied(Revision),
    /// `current` is the object with the precondition's key, as of revision `seen`.
    Precondition {
        index: usize,
        current: Option<Box<StoredRecord>>,
        seen: Revision,
    },
    Epoch {
        epoch: Epoch,
        seen: Revision,
    },
    Quota {
        bytes: u64,
        max: u64,
        seen: Revision,
    },
}

impl ForwardedOutcome {
    pub(crate) fn new(outcome: &Result<AppliedCommand, CommandError>, seen: Revision) -> Self {
        match outcome {
            Ok(applied) => Self::Applied(applied.revision),
            Err(CommandError::Precondition { index, current }) => Self::Precondition {
                index: *index,
                current: current.as_deref().map(StoredRecord::new).map(Box::new),
                seen,
            },
            Err(CommandError::Epoch(epoch)) => Self::Epoch { epoch: *epoch, seen },
            Err(CommandError::Quota { bytes, max }) => Self::Quota { bytes: *bytes, max: *max, seen },
        }
    }

    /// The revision that the requesting member must have applied before it returns the outcome.
    pub(crate) fn seen(&self) -> Revision {
        match self {
            Self::Applied(seen)
            | Self::Precondition { seen, .. }
            | Self::Epoch { seen, .. }
            | Self::Quota { seen, .. } => *seen,
        }
    }

    pub(crate) fn into_result(self, command: &Command) -> Result<Result<AppliedCommand, CommandError>, FormatError> {
        Ok(match self {
            Self::Applied(revision) => Ok(AppliedCommand::of(command, revision)),
            Self::Precondition { index, current, .. } => {
                let key = command.preconditions.get(index).map(crate::command::Precondition::key);
                let current = current.zip(key).map(|(record, key)| record.into_record(key.clone())).transpose()?;
                Err(CommandError::Precondition { index, current: current.map(std::sync::Arc::new) })
            }
            Self::Epoch { epoch, .. } => Err(CommandError::Epoch(epoch)),
            Self::Quota { bytes, max, .. } => Err(CommandError::Quota { bytes, max }),
        })
    }
}
