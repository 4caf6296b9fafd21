//! The types that openraft is configured with, and their conversion to our own formats.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use openraft::impls::leader_id_std;
use openraft::raft::AppendEntriesRequest;
use openraft::type_config::alias::{CommittedLeaderIdOf, EntryOf, LogIdOf, StoredMembershipOf, VoteOf};
use openraft::{EntryPayload, Membership};
use std_ext::CollectBTree;

use crate::command::{AppliedCommand, Command, CommandError};
use crate::format::{self, Ballot, FormatError, Members, Payload, Position};
use crate::member_id::MemberId;
use crate::peers::message::AppendEntries;

/// Address of a member, as openraft stores it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Member {
    pub(crate) address: String,
}

openraft::declare_raft_types!(
    /// openraft's type configuration. A term has only one leader, so it can serve as epoch.
    pub(crate) Types:
        D = Proposal,
        R = EntryOutcome,
        NodeId = MemberId,
        Node = Member,
        LeaderId = leader_id_std::LeaderId<Self::Term, Self::NodeId>,
        AsyncRuntime = super::runtime::Runtime,
);

pub(crate) type Entry = EntryOf<Types>;
pub(crate) type LogId = LogIdOf<Types>;
pub(crate) type Vote = VoteOf<Types>;
pub(crate) type StoredMembers = StoredMembershipOf<Types>;

/// A command with its encoded form, which the proposing member creates once.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Proposal {
    pub(crate) command: Arc<Command>,
    pub(crate) encoded: Bytes,
}

impl Proposal {
    pub(crate) fn new(command: Arc<Command>) -> Result<Self, FormatError> {
        Ok(Self { encoded: format::encode_command(&command)?, command })
    }

    /// Decodes an encoded command.
    pub(crate) fn decode(encoded: Bytes) -> Result<Self, FormatError> {
        Ok(Self { command: Arc::new(format::decode_command(&encoded)?), encoded })
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} writes, {} bytes", self.command.writes.len(), self.encoded.len())
    }
}

/// Result of applying an entry.
#[derive(Clone, Debug)]
pub(crate) enum EntryOutcome {
    /// The entry was not a command.
    NoCommand,
    /// The command was applied or rejected.
    Command(Result<AppliedCommand, CommandError>),
}

impl From<LogId> for Position {
    fn from(id: LogId) -> Self {
        Self { term: id.leader_id.term, index: id.index }
    }
}

impl From<Position> for LogId {
    fn from(at: Position) -> Self {
        Self::new(CommittedLeaderIdOf::<Types>::new(at.term), at.index)
    }
}

impl From<&Vote> for Ballot {
    fn from(vote: &Vote) -> Self {
        Self { term: vote.leader_id.term, member: vote.leader_id.voted_for, elected: vote.committed }
    }
}

impl From<Ballot> for Vote {
    fn from(ballot: Ballot) -> Self {
        if ballot.elected {
            Self::new_committed(ballot.term, ballot.member)
        } else {
            Self::new(ballot.term, ballot.member)
        }
    }
}

/// Converts openraft's membership to our format.
pub(crate) fn to_members(since: Option<Position>, membership: &Membership<MemberId, Member>) -> Members {
    let voters = membership.get_joint_config().iter().map(|set| set.iter().copied().collect()).collect();
    let addresses = membership.nodes().map(|(id, member)| (*id, member.address.clone())).collect();
    Members { since, voters, addresses }
}

/// Converts our format to openraft's membership.
fn to_membership(members: &Members) -> Result<Membership<MemberId, Member>, FormatError> {
    let voters = members.voters.iter().map(|set| set.iter().copied().collect_btree()).collect();
    let addresses = members.addresses.iter().map(|(id, address)| (*id, Member { address: address.clone() }));
    let membership = Membership::new(voters, addresses.collect_btree::<BTreeMap<_, _>>());
    membership.map_err(|error| FormatError::Members { why: error.to_string() })
}

/// Converts our format to openraft's membership with its log position.
pub(crate) fn to_stored_membership(members: &Members) -> Result<StoredMembers, FormatError> {
    Ok(StoredMembers::new(members.since.map(LogId::from), to_membership(members)?))
}

/// Converts a received message to openraft's request.
pub(crate) fn to_append_request(append: &AppendEntries) -> Result<AppendEntriesRequest<Types>, FormatError> {
    Ok(AppendEntriesRequest {
        vote: append.ballot.into(),
        prev_log_id: append.after.map(LogId::from),
        entries: append.entries.iter().map(|sealed| decode_entry(sealed)).collect::<Result<_, _>>()?,
        leader_commit: append.committed.map(LogId::from),
    })
}

/// Encodes an entry for disk and network.
pub(crate) fn encode_entry(entry: &Entry) -> Result<Bytes, FormatError> {
    let at = Position::from(entry.log_id);
    let payload = match &entry.payload {
        EntryPayload::Blank => Payload::Blank,
        EntryPayload::Normal(proposal) => Payload::Command(proposal.encoded.clone()),
        EntryPayload::Membership(membership) => Payload::Members(to_members(Some(at), membership)),
    };
    Ok(format::seal(format::LOG_ENTRY, &format::Entry { at, payload })?.into())
}

/// Decodes an entry.
pub(crate) fn decode_entry(sealed: &[u8]) -> Result<Entry, FormatError> {
    let format::Entry { at, payload } = format::unseal(format::LOG_ENTRY, sealed)?;
    let payload = match payload {
        Payload::Blank => EntryPayload::Blank,
        Payload::Command(encoded) => EntryPayload::Normal(Proposal::decode(encoded)?),
        Payload::Members(members) => EntryPayload::Membership(to_membership(&members)?),
    };
    Ok(Entry { log_id: at.into(), payload })
}
