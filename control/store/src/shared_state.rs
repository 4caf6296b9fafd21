//! The state machine of this member as its threads share it: one applies, all read, and the checkpoint takes the
//! changes.

use api::meta::{Epoch, Resource, Revision};
use api::verbs::RevisionTooOld;
use api::view::{Event, View};
use parking_lot::{Mutex, MutexGuard, RwLock};
use seam::Moment;
use tokio::sync::watch;

use crate::command::{AppliedCommand, Command, CommandError};
use crate::format::{Members, Position};
use crate::full_state::FullState;
use crate::history::{Excerpt, Segment};
use crate::state_machine;
use crate::views::Views;

/// Size of events not yet in the checkpoint, in bytes, at which one is requested at once. With more, a restart would
/// replay more of the log; with less, objects that change often would be written more often.
const CHECKPOINT_BYTES: u64 = 32 << 20;

/// Size of events not yet in the checkpoint, in bytes, at which applying waits for one. It limits memory when the disk
/// is slow.
const PENDING_BYTES_MAX: u64 = 4 * CHECKPOINT_BYTES;

/// Approximate number of events that one read of the history returns; revisions are kept whole.
const EVENTS_MAX: usize = 4_096;

/// Effect of a log entry on the state machine.
#[derive(Clone, Copy, Debug)]
pub(crate) enum EntryAction<'a> {
    /// A new leader begins this epoch.
    NewLeader(Epoch),
    /// Applies a command.
    Command(&'a Command),
    /// Sets the cluster's members.
    Members(&'a Members),
}

/// Urgency of the next checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Urgency {
    /// At the next interval.
    None,
    /// At once, while applying continues.
    Now,
    /// Before anything else is applied.
    Blocking,
}

/// Changes that are not in the checkpoint yet.
#[derive(Debug, Default)]
struct PendingChanges {
    events: Vec<Event>,
    bytes: u64,
    /// The whole state was replaced.
    replaced: bool,
    /// Whether any entry was applied.
    dirty: bool,
}

/// Everything a checkpoint has to write to reach the state of one moment.
#[derive(Debug)]
pub(crate) struct CheckpointDelta {
    pub(crate) contents: DeltaContents,
    /// Requests from a given number on.
    pub(crate) requests: Vec<(u64, crate::command::RequestId, Revision)>,
    pub(crate) applied: Option<Position>,
    pub(crate) members: Members,
    pub(crate) revision: Revision,
    pub(crate) epoch: Epoch,
    pub(crate) history_floor: Revision,
    pub(crate) requests_forgotten: u64,
}

/// The objects and events to write.
#[derive(Debug)]
pub(crate) enum DeltaContents {
    /// Events since the last checkpoint.
    Events(Vec<Event>),
    /// The complete state.
    Everything(View, Vec<Event>),
}

/// Numbers of objects that were written and deleted since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct WriteCounts {
    pub(crate) puts: u64,
    pub(crate) deletions: u64,
}

#[derive(Debug)]
struct Inner {
    full_state: FullState,
    pending: PendingChanges,
    writes: WriteCounts,
}

/// The state machine with its published view. One thread applies entries; any thread reads.
#[derive(Debug)]
pub(crate) struct SharedState {
    inner: RwLock<Inner>,
    /// The newest view. It has its own lock, so that readers never wait for a batch that is being applied.
    view: RwLock<View>,
    views: Mutex<Views>,
    revision: watch::Sender<Revision>,
    /// The error that has stopped this member.
    failure: watch::Sender<Option<String>>,
}

impl SharedState {
    pub(crate) fn new(full_state: FullState) -> Self {
        let view = full_state.state.view.clone();
        Self {
            revision: watch::Sender::new(view.revision()),
            view: RwLock::new(view),
            views: Mutex::default(),
            failure: watch::Sender::new(None),
            inner: RwLock::new(Inner {
                full_state,
                pending: PendingChanges::default(),
                writes: WriteCounts::default(),
            }),
        }
    }

    fn read<T>(&self, read: impl FnOnce(&Inner) -> T) -> T {
        read(&self.inner.read())
    }

    fn change<T>(&self, change: impl FnOnce(&mut Inner) -> T) -> T {
        change(&mut self.inner.write())
    }

    pub(crate) fn view(&self) -> View {
        self.view.read().clone()
    }

    pub(crate) fn earlier_views(&self) -> MutexGuard<'_, Views> {
        self.views.lock()
    }

    /// See [`crate::Store::view_at`].
    pub(crate) async fn view_at(&self, now: Moment, resource: &Resource, revision: Revision) -> Option<View> {
        let kept = self.earlier_views().at(resource, revision);
        let mut view = kept.unwrap_or_else(|| self.view());
        let (prefix, mut undone, through) = (resource.prefix(), revision, view.revision());
        while undone < through {
            undone = self.unchanged_until(&prefix, undone);
            let mut events = self.events(undone).await.ok()?;
            undone = events.last().map_or(through, |event| event.revision);
            events.retain(|event| event.key().is_some_and(|key| key.resource_prefix() == prefix));
            view.undo(&events, revision);
        }
        let view = Some(view).filter(|view| view.revision() == revision)?;
        self.earlier_views().keep(now, resource, &view);
        Some(view)
    }

    /// The next events after a revision, in whole revisions.
    pub(crate) async fn events(&self, after: Revision) -> Result<Vec<Event>, RevisionTooOld> {
        // The history grows a moment before the view is published. A controller must find an event in the view, or it
        // would decide without it and not be notified again.
        let published = self.view().revision();
        let excerpt = self.read(|inner| inner.full_state.state.history.after(after, EVENTS_MAX))?;
        if matches!(excerpt, Excerpt::Segment(..)) {
            // A reader of the whole history would otherwise occupy its thread for a second.
            tokio::task::yield_now().await;
        }
        let mut events = excerpt.read();
        events.truncate(events.partition_point(|event| event.revision <= published));
        Ok(events)
    }

    pub(crate) fn unchanged_until(&self, resource_prefix: &str, after: Revision) -> Revision {
        self.read(|inner| inner.full_state.state.history.unchanged_until(resource_prefix, after))
    }

    /// Compresses at most this many segments of the history. Writes go on meanwhile.
    pub(crate) fn compress_history(&self, segments_max: usize) {
        let next = || Segment::compress(self.read(|inner| inner.full_state.state.history.due_for_compression()));
        for segment in std::iter::from_fn(next).take(segments_max) {
            self.change(|inner| inner.full_state.state.history.insert(segment));
        }
    }

    /// Size of the events since the last checkpoint, in bytes.
    pub(crate) fn pending_bytes(&self) -> u64 {
        self.read(|inner| inner.pending.bytes)
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Revision> {
        self.revision.subscribe()
    }

    pub(crate) fn applied(&self) -> (Option<Position>, Members) {
        self.read(|inner| (inner.full_state.applied, inner.full_state.members.clone()))
    }

    /// The last applied index, the revision after it, and the size of all objects in bytes.
    pub(crate) fn progress(&self) -> (u64, Revision, u64) {
        self.read(|Inner { full_state: FullState { state, applied, .. }, .. }| {
            (applied.map_or(0, |at| at.index), state.view.revision(), state.bytes)
        })
    }

    pub(crate) fn write_counts(&self) -> WriteCounts {
        self.read(|inner| inner.writes)
    }

    /// Size of the state after a command that would make it exceed the quota; see [`state_machine::size_after`].
    pub(crate) fn exceeds_quota(&self, quota: u64, command: &Command) -> Option<u64> {
        self.read(|inner| {
            let state = &inner.full_state.state;
            // Look up objects only if the upper bound exceeds the quota.
            let may_exceed = state.bytes.saturating_add(state_machine::written_size(command)) > quota;
            may_exceed.then(|| state_machine::size_after(state, command)).flatten().filter(|bytes| *bytes > quota)
        })
    }

    pub(crate) fn full_state(&self) -> FullState {
        self.read(|inner| inner.full_state.clone())
    }

    /// Applies entries in order, then publishes the result to all readers at once.
    pub(crate) fn apply<'a>(
        &self,
        entries: impl Iterator<Item = (Position, EntryAction<'a>)>,
    ) -> (Vec<Option<Result<AppliedCommand, CommandError>>>, Urgency) {
        let (outcomes, urgency, view) = self.change(|inner| {
            let outcomes = entries.map(|(at, action)| inner.apply_entry(at, action)).collect();
            let urgency = match inner.pending.bytes {
                PENDING_BYTES_MAX.. => Urgency::Blocking,
                CHECKPOINT_BYTES.. => Urgency::Now,
                _ => Urgency::None,
            };
            (outcomes, urgency, inner.full_state.state.view.clone())
        });
        self.publish(view);
        (outcomes, urgency)
    }

    /// Replaces the whole state.
    pub(crate) fn replace(&self, full_state: FullState) {
        let view = full_state.state.view.clone();
        self.change(|inner| {
            inner.full_state = full_state;
            inner.pending = PendingChanges { replaced: true, dirty: true, ..PendingChanges::default() };
        });
        self.publish(view);
    }

    fn publish(&self, view: View) {
        let revision = view.revision();
        *self.view.write() = view;
        self.revision.send_if_modified(|newest| std::mem::replace(newest, revision) != revision);
    }

    /// Takes the changes since the last checkpoint; `None` if there are none.
    pub(crate) fn take_delta(&self, requests_from: u64) -> Option<CheckpointDelta> {
        self.change(|inner| {
            let Inner { full_state: FullState { state, applied, members }, pending, .. } = inner;
            let PendingChanges { events, replaced, dirty, bytes: _ } = std::mem::take(pending);
            let contents = if replaced {
                DeltaContents::Everything(state.view.clone(), state.history.iter().collect())
            } else {
                DeltaContents::Events(events)
            };
            let requests_from = if replaced { 0 } else { requests_from };
            dirty.then(|| CheckpointDelta {
                contents,
                requests: state.requests.starting_at(requests_from).collect(),
                applied: *applied,
                members: members.clone(),
                revision: state.view.revision(),
                epoch: state.epoch,
                history_floor: state.history.floor(),
                requests_forgotten: state.requests.forgotten(),
            })
        })
    }

    /// Records that the checkpoint can't be written, which stops this member.
    pub(crate) fn fail(&self, reason: String) {
        self.failure.send_replace(Some(reason));
    }

    pub(crate) fn failure(&self) -> Option<String> {
        self.failure.borrow().clone()
    }
}

impl Inner {
    fn apply_entry(&mut self, at: Position, action: EntryAction<'_>) -> Option<Result<AppliedCommand, CommandError>> {
        self.full_state.applied = Some(at);
        self.pending.dirty = true;
        match action {
            EntryAction::NewLeader(epoch) => {
                self.full_state.state.begin_epoch(epoch);
                None
            }
            EntryAction::Members(members) => {
                self.full_state.members = members.clone();
                None
            }
            EntryAction::Command(command) => {
                let (outcome, events) = state_machine::apply(&mut self.full_state.state, command);
                let deletions = events.iter().filter(|event| event.after.is_none()).count();
                self.writes.deletions += deletions as u64;
                self.writes.puts += (events.len() - deletions) as u64;
                self.pending.bytes += events.iter().map(crate::history::cost).sum::<u64>();
                self.pending.events.extend(events);
                Some(outcome)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::HistoryLimits;
    use crate::state_machine::State;
    use crate::testing::{command, put, text};

    #[tokio::test]
    async fn an_event_is_visible_only_once_the_view_contains_it() {
        let state = State::new(HistoryLimits { bytes: 1 << 20, events: 100 }, 100);
        let shared = SharedState::new(FullState { state, applied: None, members: Members::default() });
        let write = command(1, vec![], vec![put("a", "new")]);
        // Does what `apply` does before it publishes the view.
        let view = shared.change(|inner| {
            let outcome = inner.apply_entry(Position { term: 1, index: 1 }, EntryAction::Command(&write));
            assert!(matches!(outcome, Some(Ok(_))), "{outcome:?}");
            inner.full_state.state.view.clone()
        });
        assert!(shared.events(Revision::ZERO).await.unwrap().is_empty());
        shared.publish(view);
        let events = shared.events(Revision::ZERO).await.unwrap();
        assert_eq!((events.len(), text(&shared.view(), "a").as_deref()), (1, Some("new")));
    }
}
