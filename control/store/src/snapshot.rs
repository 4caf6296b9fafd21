//! Snapshots: a complete state in numbered messages, for a member that is far behind.
//!
//! A log position determines the state, and the state determines the messages. So an interrupted transfer can resume
//! at the same message, even with another leader.

use std::io;
use std::sync::Arc;

use api::meta::{Key, Revision};
use api::view::{Event, View};
use serde::{Deserialize, Serialize};

use crate::command::RequestId;
use crate::format::{StoredPast, StoredRecord, StoredRequest, Summary};
use crate::full_state::FullState;
use crate::requests::AppliedRequests;

/// Approximate size of the objects in one message, in bytes.
const MESSAGE_BYTES: usize = 1 << 20;

/// Size of a row besides its body, in bytes.
const ROW_BYTES: usize = 128;

/// One row of a state.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum SnapshotRow {
    Object(Key, StoredRecord),
    Past(Revision, StoredPast),
    Request(StoredRequest),
}

/// Splits a state into messages: objects, then history from the oldest event on, then requests.
pub(crate) fn messages(full_state: &FullState) -> impl Iterator<Item = Vec<SnapshotRow>> + Send {
    let state = &full_state.state;
    let objects = state.view.iter().map(|record| {
        let row = SnapshotRow::Object(record.key.clone(), StoredRecord::new(record));
        (record.body.len(), row)
    });
    let past = state.history.iter().filter_map(|event| Some((size_before(&event), to_row(&event)?)));
    let requests = state.requests.starting_at(0).map(|(_, request, revision)| {
        let row = SnapshotRow::Request(StoredRequest { request: request.0, revision });
        (0, row)
    });
    let mut rows = objects.chain(past).chain(requests);
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let mut message = Vec::new();
        while bytes < MESSAGE_BYTES {
            let Some((body, row)) = rows.next() else { break };
            bytes += body + ROW_BYTES;
            message.push(row);
        }
        (!message.is_empty()).then_some(message)
    })
}

fn size_before(event: &Event) -> usize {
    event.before.as_ref().map_or(0, |before| before.body.len())
}

fn to_row(event: &Event) -> Option<SnapshotRow> {
    let past = StoredPast { key: event.key()?.clone(), before: event.before.as_deref().map(StoredRecord::new) };
    Some(SnapshotRow::Past(event.revision, past))
}

/// A snapshot that is being received. It is built beside the running state.
#[derive(Debug)]
pub(crate) struct IncomingSnapshot {
    summary: Summary,
    next: u32,
    view: View,
    past: Vec<(Revision, StoredPast)>,
    requests: AppliedRequests,
}

impl IncomingSnapshot {
    pub(crate) fn new(summary: Summary) -> Self {
        let requests = AppliedRequests::new(summary.requests_max, summary.requests_forgotten);
        Self { summary, next: 0, view: View::new(), past: Vec::new(), requests }
    }

    /// Whether this is the snapshot with the given summary.
    pub(crate) fn matches(&self, summary: &Summary) -> bool {
        self.summary == *summary
    }

    /// Number of the next expected message.
    pub(crate) fn next(&self) -> u32 {
        self.next
    }

    /// Adds the message with the given number; ignores it if it is not the next one.
    pub(crate) fn add_message(&mut self, nth: u32, rows: Vec<SnapshotRow>) -> io::Result<()> {
        if nth != self.next {
            return Ok(());
        }
        for row in rows {
            match row {
                SnapshotRow::Object(key, record) => drop(self.view.put(Arc::new(record.into_record(key)?))),
                SnapshotRow::Past(revision, past) => self.past.push((revision, past)),
                SnapshotRow::Request(StoredRequest { request, revision }) => {
                    self.requests.push(RequestId(request), revision);
                }
            }
        }
        self.next += 1;
        Ok(())
    }

    /// Builds the state once all messages have arrived.
    pub(crate) fn finish(self) -> io::Result<FullState> {
        FullState::assemble(&self.summary, self.view, self.past.into_iter().rev().map(Ok), self.requests)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::{Members, Position};
    use crate::history::HistoryLimits;
    use crate::state_machine::{State, apply};
    use crate::testing::{command, delete, put};

    #[test]
    fn a_snapshot_restores_the_state_even_with_repeated_messages() {
        let mut state = State::new(HistoryLimits { bytes: 8 << 20, events: 40 }, 30);
        let text = "x".repeat(60_000);
        for nth in 0..100_u128 {
            let name = format!("n{}", nth % 40);
            let write = if nth % 7 == 0 { delete(&name) } else { put(&name, &text) };
            let (outcome, _) = apply(&mut state, &command(nth, vec![], vec![write, put("b", &nth.to_string())]));
            outcome.unwrap();
        }
        let full_state =
            FullState { state, applied: Some(Position { term: 2, index: 9 }), members: Members::default() };
        let mut incoming = IncomingSnapshot::new(full_state.summary());
        let sent: Vec<_> = messages(&full_state).collect();
        assert!(sent.len() > 2);
        for (nth, parts) in sent.into_iter().enumerate() {
            let nth = u32::try_from(nth).unwrap();
            incoming.add_message(nth, parts.clone()).unwrap();
            incoming.add_message(nth, parts).unwrap();
        }
        let arrived = incoming.finish().unwrap();
        assert_eq!(arrived.summary(), full_state.summary());
        let rows = |full_state: &FullState| format!("{:?}", messages(full_state).collect::<Vec<_>>());
        assert!(rows(&arrived) == rows(&full_state));
        assert!(arrived.state.history.iter().eq(full_state.state.history.iter()));
    }
}
