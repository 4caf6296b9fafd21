//! Formats of everything stored on disk or sent between members. They are our own versioned formats, never a dump of a
//! library's types.
//!
//! Every value is sealed as `version: u8`, `crc32 of version and content: u32 LE`, content in postcard. A format that
//! changes raises its version and keeps readers for the versions in its range. A new version of what members exchange
//! is read by one release before the next one writes it, so that members can be upgraded one by one. Since version 2,
//! the checksum of a record or past also covers the key of its row, which detects damaged keys.
//!
//! | format | where | version | readers | content |
//! |---|---|---|---|---|
//! | directory | `format` | 2 | 1, 2 | text: `bireme store format 2` |
//! | log batch | `log.1`, `log.2`, ..., preceded by its length (`u32 LE`) | 1 | 1 | changes, see [`crate::log`] |
//! | log entry | inside a log batch | 1 | 1 | [`Entry`] |
//! | log position | `raft.redb` of format 1 | | 1 | [`Position`], [`Ballot`] |
//! | command | inside a log entry | 1 (first byte) | 1 | [`crate::command::Command`] |
//! | record | `state.redb`, table `objects`: key → | 2 | 1, 2 | [`StoredRecord`]; holds `api::facts::VERSION` |
//! | past | `state.redb`, table `history`: (revision, nth) → | 2 | 1, 2 | [`StoredPast`] |
//! | request | `state.redb`, table `requests`: number → | 1 | 1 | [`StoredRequest`] |
//! | summary | `state.redb`, table `meta`: `summary` | 1 | 1 | [`Summary`] |
//! | end of the log | `state.redb`, table `meta`: `log end`, optional | 1 | 1 | [`LogEnd`] |
//! | former cluster | `state.redb`, table `meta`: `former cluster`, optional | 1 | 1 | [`FormerCluster`] |
//! | backup | a file of `bireme backup` | 1 | 1 | [`crate::backup`] |
//! | message | between members, preceded by its length (`u32 LE`) | 1 | 1 | [`crate::peers::message`] |

use api::meta::{Epoch, Key, Revision};
use api::record::{Body, Header, Record};
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::command::Command;
use crate::history::HistoryLimits;

/// A format, and the versions that this release reads. It writes the newest.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StoredFormat {
    name: &'static str,
    oldest: u8,
    newest: u8,
}

pub(crate) const LOG_ENTRY: StoredFormat = StoredFormat { name: "log entry", oldest: 1, newest: 1 };
pub(crate) const LOG_BATCH: StoredFormat = StoredFormat { name: "log batch", oldest: 1, newest: 1 };
pub(crate) const LOG_META: StoredFormat = StoredFormat { name: "log position", oldest: 1, newest: 1 };
pub(crate) const RECORD: StoredFormat = StoredFormat { name: "record", oldest: 1, newest: 2 };
pub(crate) const PAST: StoredFormat = StoredFormat { name: "past", oldest: 1, newest: 2 };
pub(crate) const REQUEST: StoredFormat = StoredFormat { name: "request", oldest: 1, newest: 1 };
pub(crate) const SUMMARY: StoredFormat = StoredFormat { name: "summary", oldest: 1, newest: 1 };
pub(crate) const LOG_END: StoredFormat = StoredFormat { name: "end of the log", oldest: 1, newest: 1 };
pub(crate) const FORMER_CLUSTER: StoredFormat = StoredFormat { name: "former cluster", oldest: 1, newest: 1 };
pub(crate) const MEMBER_HELLO: StoredFormat = StoredFormat { name: "hello of a member", oldest: 1, newest: 1 };
pub(crate) const MEMBER_REQUEST: StoredFormat = StoredFormat { name: "request of a member", oldest: 1, newest: 1 };
pub(crate) const MEMBER_RESPONSE: StoredFormat = StoredFormat { name: "response of a member", oldest: 1, newest: 1 };
pub(crate) const BACKUP: StoredFormat = StoredFormat { name: "backup", oldest: 1, newest: 1 };

/// Version byte of the command inside a log entry.
const COMMAND: u8 = 1;

/// From this version on, a checksum also covers the key of the row.
const CHECKSUM_COVERS_KEY: u8 = 2;

/// Size of version and checksum, which precede the content.
pub(crate) const SEAL_LENGTH: usize = 5;

/// Bytes can't be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum FormatError {
    /// The version is unknown to this release.
    #[error("a {format} of version {found}, this release reads {oldest} to {newest}")]
    Version { format: &'static str, found: u8, oldest: u8, newest: u8 },
    /// The checksum is wrong.
    #[error("a {format} with a wrong checksum")]
    Checksum { format: &'static str },
    /// The checksum is right, but the content can't be decoded.
    #[error("a {format} that cannot be decoded: {source}")]
    Content { format: &'static str, source: postcard::DeserializerError<postcard::UnexpectedEnd, !> },
    /// The value has a part that the format cannot represent.
    #[error("a {format} that cannot be encoded: {source}")]
    Encoding { format: &'static str, source: postcard::SerializerError<!, !> },
    /// The decoded membership is invalid.
    #[error("an invalid membership: {why}")]
    Members { why: String },
}

impl From<FormatError> for std::io::Error {
    fn from(error: FormatError) -> Self {
        Self::new(std::io::ErrorKind::InvalidData, error)
    }
}

/// Encodes a value in the newest version of its format.
pub(crate) fn seal<T: Serialize>(format: StoredFormat, value: &T) -> Result<Vec<u8>, FormatError> {
    seal_at(format, &[], value)
}

/// Encodes a value that belongs to one row: the checksum covers the row's key.
pub(crate) fn seal_at<T: Serialize>(format: StoredFormat, row_key: &[u8], value: &T) -> Result<Vec<u8>, FormatError> {
    let mut sealed = encode_after(&[format.newest, 0, 0, 0, 0], value, format.name)?;
    let checksum = checksum(&sealed, row_key).to_le_bytes();
    sealed[1..SEAL_LENGTH].copy_from_slice(&checksum);
    Ok(sealed)
}

/// Encodes a value behind a header. Counting first is faster than growing, and leaves no spare room in what the log keeps.
fn encode_after<T: Serialize>(header: &[u8], value: &T, format: &'static str) -> Result<Vec<u8>, FormatError> {
    let error = |source| FormatError::Encoding { format, source };
    let length = postcard::serialized_size(value).map_err(error)?;
    let mut bytes = Vec::with_capacity(header.len() + length);
    bytes.extend_from_slice(header);
    postcard::to_extend(value, &mut bytes).map_err(error)?;
    Ok(bytes)
}

/// Decodes a value in any version that this release reads.
pub(crate) fn unseal<T: DeserializeOwned>(format: StoredFormat, sealed: &[u8]) -> Result<T, FormatError> {
    unseal_at(format, &[], sealed)
}

/// Decodes a value that was read from the row with this key.
pub(crate) fn unseal_at<T: DeserializeOwned>(
    format: StoredFormat,
    row_key: &[u8],
    sealed: &[u8],
) -> Result<T, FormatError> {
    let Some((header, content)) = sealed.split_at_checked(SEAL_LENGTH) else {
        return Err(FormatError::Checksum { format: format.name });
    };
    let version = header[0];
    if checksum(sealed, row_key).to_le_bytes() != header[1..] {
        return Err(FormatError::Checksum { format: format.name });
    }
    if !(format.oldest..=format.newest).contains(&version) {
        return Err(FormatError::Version {
            format: format.name,
            found: version,
            oldest: format.oldest,
            newest: format.newest,
        });
    }
    postcard::from_bytes(content).map_err(|source| FormatError::Content { format: format.name, source })
}

/// Checksum over everything but the checksum itself.
fn checksum(sealed: &[u8], row_key: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&sealed[..1]);
    hasher.update(&sealed[SEAL_LENGTH..]);
    if sealed[0] >= CHECKSUM_COVERS_KEY {
        hasher.update(row_key);
    }
    hasher.finalize()
}

/// A position in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Position {
    pub(crate) term: u64,
    pub(crate) index: u64,
}

/// The end of the log on disk. It only grows, because even the removal of entries is appended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct LogEnd {
    /// Number of the newest segment.
    pub(crate) segment: u64,
    /// Length of that segment, in bytes.
    pub(crate) bytes: u64,
}

impl std::fmt::Display for LogEnd {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "byte {} of segment {}", self.bytes, self.segment)
    }
}

/// The cluster to which a member belonged before it was reset.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FormerCluster {
    pub(crate) cluster: u128,
    /// Id and address of every other member.
    pub(crate) addresses: Vec<(u64, String)>,
}

/// The vote of this member, and whether the candidate was elected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ballot {
    pub(crate) term: u64,
    pub(crate) member: u64,
    pub(crate) elected: bool,
}

/// The members of the cluster, and the log entry that set them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Members {
    pub(crate) since: Option<Position>,
    /// Sets of voters; two while the membership changes.
    pub(crate) voters: Vec<Vec<u64>>,
    /// Id and address of every member, voter or learner.
    pub(crate) addresses: Vec<(u64, String)>,
}

/// One entry of the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) at: Position,
    pub(crate) payload: Payload,
}

/// Content of an entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Payload {
    /// The first entry of a new leader.
    Blank,
    /// A command, as encoded by [`encode_command`].
    Command(Bytes),
    /// The cluster's members.
    Members(Members),
}

/// Encodes a command for a log entry: a version byte, then postcard. The checksum is that of the entry.
pub(crate) fn encode_command(command: &Command) -> Result<Bytes, FormatError> {
    encode_after(&[COMMAND], command, "command").map(Bytes::from)
}

/// Decodes a command that [`encode_command`] has encoded.
pub(crate) fn decode_command(encoded: &[u8]) -> Result<Command, FormatError> {
    match encoded.split_first() {
        Some((&COMMAND, content)) => {
            postcard::from_bytes(content).map_err(|source| FormatError::Content { format: "command", source })
        }
        Some((&found, _)) => Err(FormatError::Version { format: "command", found, oldest: COMMAND, newest: COMMAND }),
        None => Err(FormatError::Checksum { format: "command" }),
    }
}

/// An object, without its key where that is the key of the row.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct StoredRecord {
    facts_version: u8,
    revision: Revision,
    header: Header,
    body: Body,
}

impl StoredRecord {
    pub(crate) fn new(record: &Record) -> Self {
        let revision = record.revision;
        let header = record.header.clone();
        let body = record.body.clone();
        Self { facts_version: api::facts::VERSION, revision, header, body }
    }

    /// Converts it to the record of the given key.
    ///
    /// # Errors
    /// When its facts have another version than this release reads.
    pub(crate) fn into_record(mut self, key: Key) -> Result<Record, FormatError> {
        let newest = api::facts::VERSION;
        if self.facts_version != newest {
            return Err(FormatError::Version { format: "fact", found: self.facts_version, oldest: newest, newest });
        }
        self.header.intern_texts();
        Ok(Record { key, revision: self.revision, header: self.header, body: self.body })
    }
}

/// An event, stored as the object's version before it. Undoing the events from the newest back restores all versions,
/// so no version is stored twice.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct StoredPast {
    pub(crate) key: Key,
    /// `None` if the event created the object.
    pub(crate) before: Option<StoredRecord>,
}

/// An applied request.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct StoredRequest {
    pub(crate) request: u128,
    pub(crate) revision: Revision,
}

/// Metadata of a state: everything but objects, history and requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Summary {
    /// Random id of the cluster.
    pub(crate) cluster: u128,
    /// Id of this member; never reused once the directory is gone.
    pub(crate) member: u64,
    /// The last log entry that the checkpoint includes.
    pub(crate) applied: Option<Position>,
    pub(crate) members: Members,
    pub(crate) revision: Revision,
    pub(crate) epoch: Epoch,
    /// The history holds all events after this revision.
    pub(crate) history_floor: Revision,
    pub(crate) history_limits: HistoryLimits,
    pub(crate) requests_max: u64,
    pub(crate) requests_forgotten: u64,
}

impl Summary {
    /// The summary of an empty state.
    pub(crate) fn empty(history_limits: HistoryLimits, requests_max: u64) -> Self {
        Self {
            cluster: 0,
            member: 0,
            applied: None,
            members: Members::default(),
            revision: Revision::ZERO,
            epoch: Epoch::default(),
            history_floor: Revision::ZERO,
            history_limits,
            requests_max,
            requests_forgotten: 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sealed_value_decodes_unless_it_is_damaged() {
        let at = Position { term: 3, index: 7 };
        let sealed = seal(LOG_META, &at).unwrap();
        assert_eq!(unseal::<Position>(LOG_META, &sealed), Ok(at));
        for bit in 0..sealed.len() * 8 {
            let mut damaged = sealed.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(unseal::<Position>(LOG_META, &damaged).is_err(), "bit {bit}");
        }
        for len in 0..sealed.len() {
            assert!(unseal::<Position>(LOG_META, &sealed[..len]).is_err(), "length {len}");
        }
    }

    #[test]
    fn a_value_in_another_row_is_rejected_since_version_2() {
        let at = Position { term: 3, index: 7 };
        let check = |newest, row_key: &[u8]| {
            let format = StoredFormat { name: "row", oldest: 1, newest };
            unseal_at::<Position>(format, row_key, &seal_at(format, b"a", &at).unwrap()).is_ok()
        };
        assert_eq!((check(2, b"a"), check(2, b"b"), check(1, b"b")), (true, false, true));
    }

    #[test]
    fn an_unknown_version_is_reported() {
        let next = StoredFormat { name: "log position", oldest: 1, newest: 2 };
        let sealed = seal(next, &Position { term: 1, index: 1 }).unwrap();
        let error = unseal::<Position>(LOG_META, &sealed).unwrap_err();
        assert_eq!(error.to_string(), "a log position of version 2, this release reads 1 to 1");
    }
}
