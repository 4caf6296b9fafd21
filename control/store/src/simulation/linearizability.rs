//! Checks that one order of events, that of the revisions, explains everything the clients saw.
//!
//! Every acknowledgement names its revision, so the order is known, and sorting is the only step that takes more than
//! linear time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::meta::Revision;
use api::record::Record;
use api::view::Event;
use parking_lot::Mutex;
use seam::Seam;

/// An operation of a client, and its result.
#[derive(Clone, Debug)]
pub(super) enum OperationKind {
    /// `text` is unique. `expected` is the required revision of the object, 0 if it must not exist.
    Write { name: String, text: String, expected: Option<Revision>, outcome: Option<WriteOutcome> },
    /// Reads the text of an object, at the revision of the reader's view.
    Read { name: String, seen: Option<(Revision, Option<String>)> },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriteOutcome {
    /// Applied at this revision; `None` if the outcome is unknown.
    Applied(Option<Revision>),
    /// Rejected, because the object had this revision, 0 for none.
    Refused(Revision),
}

/// An operation with the ticks at which it started and ended.
#[derive(Clone, Debug)]
pub(super) struct Operation {
    started: u64,
    /// `None` if the outcome is unknown.
    ended: Option<u64>,
    pub(super) kind: OperationKind,
}

/// All operations of the clients, in the order in which they started.
#[derive(Clone, Debug, Default)]
pub(super) struct OperationLog {
    /// The last tick, and all operations.
    entries: Arc<Mutex<(u64, Vec<Operation>)>>,
    /// The wall clock that orders the operations, for the deliberate bug.
    clock: Option<Seam>,
}

impl OperationLog {
    /// The same log, with times from this wall clock.
    pub(super) fn with_clock(&self, clock: Seam) -> Self {
        Self { clock: Some(clock), ..self.clone() }
    }

    fn tick(&self, last: &mut u64) -> u64 {
        *last += 1;
        self.clock.as_ref().map_or(*last, |clock| clock.now().as_microsecond().cast_unsigned())
    }

    /// Records the start of an operation, and returns its number.
    pub(super) fn begin(&self, kind: OperationKind) -> usize {
        let (last, operations) = &mut *self.entries.lock();
        operations.push(Operation { started: self.tick(last), ended: None, kind });
        operations.len() - 1
    }

    pub(super) fn end(&self, operation: usize, change: impl FnOnce(&mut OperationKind)) {
        let (last, operations) = &mut *self.entries.lock();
        operations[operation].ended = Some(self.tick(last));
        change(&mut operations[operation].kind);
    }

    pub(super) fn operations(&self) -> Vec<Operation> {
        self.entries.lock().1.clone()
    }
}

pub(super) fn text(record: &Record) -> String {
    record.decode::<serde_json::Value>().unwrap()["data"]["text"].as_str().unwrap().to_owned()
}

/// All versions of each object.
struct Versions(BTreeMap<String, Vec<(Revision, Option<String>)>>);

impl Versions {
    fn new(events: &[Event]) -> Self {
        let mut versions: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for event in events {
            let name = event.key().unwrap().name().to_owned();
            versions.entry(name).or_default().push((event.revision, event.after.as_deref().map(text)));
        }
        Self(versions)
    }

    /// The last version up to a revision, and the revision of the next one.
    fn at(&self, name: &str, revision: Revision) -> (Revision, Option<&str>, Option<Revision>) {
        let versions = self.0.get(name).map_or(&[][..], |versions| versions);
        let next = versions.partition_point(|(since, _)| *since <= revision);
        let (since, text) = match next.checked_sub(1) {
            Some(last) => (versions[last].0, versions[last].1.as_deref()),
            None => (Revision::ZERO, None),
        };
        (since, text, versions.get(next).map(|(since, _)| *since))
    }
}

/// Checks the operations against the events that all members agree on.
///
/// # Errors
/// The first contradiction.
pub(super) fn check(operations: &[Operation], events: &[Event]) -> Result<(), String> {
    let versions = Versions::new(events);
    let mut texts = BTreeSet::new();
    for event in events.iter().filter_map(|event| event.after.as_deref()) {
        if !texts.insert(text(event)) {
            return Err(format!("a text was written twice: {}", text(event)));
        }
    }
    let mut ended: Vec<_> =
        operations.iter().filter_map(|operation| Some((operation.ended?, proven_revision(&operation.kind)?))).collect();
    ended.sort_unstable();
    let mut ended = ended.into_iter().peekable();
    // Every operation that starts now must see at least this revision.
    let mut floor = Revision::ZERO;
    for operation in operations {
        while let Some((_, revision)) = ended.next_if(|(tick, _)| *tick < operation.started) {
            floor = floor.max(revision);
        }
        check_operation(&operation.kind, floor, &versions, &texts)
            .map_err(|error| format!("{error}: {operation:?}, after {floor:?}"))?;
    }
    Ok(())
}

/// The revision that an operation has proved to exist.
fn proven_revision(kind: &OperationKind) -> Option<Revision> {
    match kind {
        OperationKind::Write { outcome: Some(WriteOutcome::Applied(revision)), .. } => *revision,
        OperationKind::Write { outcome: Some(WriteOutcome::Refused(revision)), .. } => Some(*revision),
        OperationKind::Write { outcome: None, .. } => None,
        OperationKind::Read { seen, .. } => seen.as_ref().map(|(revision, _)| *revision),
    }
}

/// Checks one operation. `floor` is the newest revision proven before it started.
fn check_operation(
    kind: &OperationKind,
    floor: Revision,
    versions: &Versions,
    texts: &BTreeSet<String>,
) -> Result<(), &'static str> {
    let require = |holds, error| if holds { Ok(()) } else { Err(error) };
    match kind {
        OperationKind::Write { name, text, expected, outcome: Some(WriteOutcome::Applied(Some(revision))) } => {
            let (since, current, _) = versions.at(name, *revision);
            require(since == *revision && current == Some(text), "an acknowledged write is lost")?;
            require(*revision > floor, "a write was applied before one that had ended earlier")?;
            let (before, ..) = versions.at(name, Revision(revision.0 - 1));
            require(expected.is_none_or(|expected| expected == before), "a write ignored its precondition")
        }
        OperationKind::Write { text, outcome: Some(WriteOutcome::Applied(None)), .. } => {
            require(texts.contains(text), "an acknowledged write is lost")
        }
        OperationKind::Write { name, expected, outcome: Some(WriteOutcome::Refused(found)), .. } => {
            let (since, _, next) = versions.at(name, *found);
            require(since == *found || *found == Revision::ZERO, "a write was rejected for a version that never was")?;
            require(
                expected.is_some_and(|expected| expected != *found),
                "a write was rejected although its precondition held",
            )?;
            require(next.is_none_or(|next| next > floor), "a write was rejected for an outdated version")
        }
        OperationKind::Read { name, seen: Some((revision, text)) } => {
            require(*revision >= floor, "a read missed an operation that had ended before it")?;
            require(versions.at(name, *revision).1 == text.as_deref(), "a read returned a version that never was")
        }
        OperationKind::Write { outcome: None, .. } | OperationKind::Read { seen: None, .. } => Ok(()),
    }
}
