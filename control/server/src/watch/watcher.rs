//! A single watch: initial objects first, then the batches of its group, or the history if it has fallen behind.

use std::collections::VecDeque;
use std::sync::Arc;

use api::meta::Revision;
use api::record::Record;
use api::status::Status;
use api::view::Event;
use bytes::Bytes;
use futures::future::BoxFuture;
use seam::Moment;
use tokio::sync::broadcast::error::{RecvError, TryRecvError};

use super::encode::{self, EventEncoder, EventFormat};
use super::groups::EventBatch;
use super::hub::{Hub, Subscription};
use super::{BOOKMARK_EVERY, CHUNK_SIZE};
use crate::core::Core;
use crate::selection::{Selection, WatchEventType};
use crate::{conversion, revision};

/// An event as the client sees it.
type SelectedEvent = (WatchEventType, Revision, Arc<Record>);

/// A running watch.
pub(super) struct Watcher {
    pub(super) core: Arc<Core>,
    pub(super) hub: Arc<Hub>,
    pub(super) subscription: Subscription,
    pub(super) selection: Selection,
    pub(super) format: EventFormat,
    pub(super) accepts_bookmarks: bool,
    /// Initial objects that are not sent yet.
    pub(super) initial: VecDeque<Arc<Record>>,
    /// Whether the bookmark after the initial objects is not sent yet.
    pub(super) initial_bookmark_due: bool,
    /// All events up to this revision have been sent or do not match.
    pub(super) after: Revision,
    /// The watch reads the history up to this revision, because its group's ring buffer starts later.
    pub(super) catch_up_to: Option<Revision>,
    pub(super) columns_sent: bool,
    pub(super) deadline: Moment,
    pub(super) timer: BookmarkTimer,
    pub(super) stage: Stage,
}

/// The stage of a watch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// The watch is running.
    Open,
    /// The watch sends the remaining events and a bookmark.
    Closing,
    /// The stream has ended.
    Ended,
}

/// A timer for the next bookmark or the end of the watch. Events do not reset it, so a busy watch needs no new timers.
pub(super) struct BookmarkTimer {
    pub(super) at: Moment,
    pub(super) elapsed: BoxFuture<'static, ()>,
}

impl BookmarkTimer {
    pub(super) fn set(core: &Arc<Core>, deadline: Moment) -> Self {
        let seam = core.seam.clone();
        let at = (seam.moment() + BOOKMARK_EVERY).min(deadline);
        Self { at, elapsed: Box::pin(async move { seam.sleep_until(at).await }) }
    }
}

/// Next input of a watch.
enum Wakeup {
    Timer,
    Batch(Result<EventBatch, RecvError>),
}

impl Watcher {
    /// Returns the next chunk of the stream; `None` at the end.
    pub(super) async fn next(&mut self) -> Option<Bytes> {
        loop {
            let chunk = if self.stage == Stage::Ended {
                return None;
            } else if !self.initial.is_empty() {
                self.initial_events().await
            } else if std::mem::take(&mut self.initial_bookmark_due) {
                self.bookmark(true)
            } else if let Some(through) = self.catch_up_to {
                self.read_history(through).await
            } else if self.stage == Stage::Closing {
                self.stage = Stage::Ended;
                self.bookmark(false)
            } else {
                match self.wait().await {
                    Wakeup::Timer => self.on_timer(),
                    Wakeup::Batch(batch) => self.on_batch(batch),
                }
            };
            if !chunk.is_empty() {
                return Some(chunk);
            }
        }
    }

    async fn wait(&mut self) -> Wakeup {
        tokio::select! {
            biased;
            // Checked first, so that frequent events cannot starve bookmarks.
            () = &mut self.timer.elapsed => Wakeup::Timer,
            batch = self.subscription.batches.recv() => Wakeup::Batch(batch),
        }
    }

    /// A chunk of the initial objects.
    async fn initial_events(&mut self) -> Bytes {
        let mut events = Vec::new();
        let mut size = 0;
        while size < CHUNK_SIZE
            && let Some(record) = self.initial.pop_front()
        {
            size += record.body.len();
            events.push(Event { revision: record.revision, before: None, after: Some(record) });
        }
        self.write_events(events).await
    }

    /// Sends a bookmark, or starts to end the watch.
    fn on_timer(&mut self) -> Bytes {
        // All events up to this revision are in the ring buffer, so none is missed once it is drained.
        let position = self.hub.position();
        if self.timer.at >= self.deadline {
            self.stage = Stage::Closing;
        }
        self.timer = BookmarkTimer::set(&self.core, self.deadline);
        let mut out = Vec::new();
        while self.catch_up_to.is_none() {
            let batch = match self.subscription.batches.try_recv() {
                Ok(batch) => Ok(batch),
                // Reported only once: the next batch would follow after a gap.
                Err(TryRecvError::Lagged(count)) => Err(RecvError::Lagged(count)),
                Err(TryRecvError::Empty | TryRecvError::Closed) => break,
            };
            out.extend_from_slice(&self.on_batch(batch));
        }
        if self.catch_up_to.is_none() && self.subscription.batches.is_empty() {
            self.after = self.after.max(position);
        }
        if self.stage == Stage::Open && self.catch_up_to.is_none() {
            out.extend_from_slice(&self.bookmark(false));
        }
        out.into()
    }

    /// Passes on a batch if it continues exactly where this watch is.
    fn on_batch(&mut self, batch: Result<EventBatch, RecvError>) -> Bytes {
        match batch {
            Ok(batch) if batch.through <= self.after => {}
            Ok(batch)
                if batch.after >= self.after
                    && (self.columns_sent || !self.has_columns())
                    && !conversion::needs_webhook(&self.selection.kind) =>
            {
                self.after = batch.through;
                return batch.lines;
            }
            Ok(batch) => self.catch_up_to = Some(batch.through),
            // The ring buffer has overflowed: continue with the history.
            Err(RecvError::Lagged(_)) => self.catch_up_to = Some(self.hub.position()),
            // The server stops, or the hub has missed events: send what the history still has, then end.
            Err(RecvError::Closed) => {
                self.stage = Stage::Closing;
                self.catch_up_to = Some(self.hub.position());
            }
        }
        Bytes::new()
    }

    /// A chunk of the history up to this revision.
    async fn read_history(&mut self, through: Revision) -> Bytes {
        self.after = self.core.store.unchanged_until(&self.selection.resource, self.after).min(through).max(self.after);
        if self.after >= through {
            self.catch_up_to = None;
            return Bytes::new();
        }
        let events = match self.core.store.events(self.after).await {
            Ok(events) if events.is_empty() => {
                // The store returns no events only if it is closed.
                self.stage = Stage::Ended;
                return Bytes::new();
            }
            Ok(events) => events,
            Err(expired) => {
                self.stage = Stage::Ended;
                return encode::error(&revision::expired(expired.asked, expired.oldest));
            }
        };
        let mut selected = Vec::new();
        let mut size = 0;
        for event in &events {
            // A chunk ends between two revisions, never within one.
            if event.revision > self.after && (event.revision > through || size >= CHUNK_SIZE) {
                break;
            }
            self.after = event.revision;
            if let Some((_, record)) = self.selection.candidate_event(event) {
                size += record.body.len();
                selected.push(event.clone());
            }
        }
        self.write_events(selected).await
    }

    /// Returns the events that the client sees, converted by the webhook of their kind if there is one.
    async fn select(core: &Core, selection: &Selection, events: &[Event]) -> Result<Vec<SelectedEvent>, Status> {
        if !selection.filters_after_conversion() {
            let (mut types, mut records) = (Vec::new(), Vec::new());
            for event in events {
                let Some((event_type, record)) = selection.candidate_event(event) else { continue };
                types.push((event_type, event.revision));
                records.push(Arc::clone(record));
            }
            let records = core.convert_records(&selection.kind, records).await?;
            return Ok(types
                .into_iter()
                .zip(records)
                .map(|((event_type, revision), record)| (event_type, revision, record))
                .collect());
        }

        // The type of an event depends on both states of its object.
        let states = events.iter().flat_map(|event| [&event.before, &event.after]).flatten().cloned().collect();
        let mut converted = core.convert_records(&selection.kind, states).await?.into_iter();
        let selected = events.iter().filter_map(|event| {
            let [before, after] = [&event.before, &event.after]
                .map(|state| state.as_ref().and_then(|_| converted.next()).filter(|record| selection.matches(record)));
            WatchEventType::between(before, after).map(|(event_type, record)| (event_type, event.revision, record))
        });
        Ok(selected.collect())
    }

    /// Encodes those events of candidates that match the selection.
    async fn write_events(&mut self, events: Vec<Event>) -> Bytes {
        let selected = match Self::select(&self.core, &self.selection, &events).await {
            Ok(selected) => selected,
            Err(status) => {
                self.stage = Stage::Ended;
                return encode::error(&status);
            }
        };
        let encoder = self.encoder();
        let mut out = Vec::new();
        for (event_type, revision, record) in &selected {
            if self.stage != Stage::Ended {
                self.write_event(&encoder, *event_type, record, *revision, &mut out);
            }
        }
        out.into()
    }

    fn encoder(&self) -> EventEncoder {
        EventEncoder { kind: Arc::clone(&self.selection.kind), format: self.format, now: self.core.seam.now() }
    }

    fn has_columns(&self) -> bool {
        matches!(self.format, EventFormat::Table(_))
    }

    /// Whether the next table needs its columns, as only the first one does.
    fn take_columns(&mut self) -> bool {
        self.has_columns() && !std::mem::replace(&mut self.columns_sent, true)
    }

    fn write_event(
        &mut self,
        encoder: &EventEncoder,
        event_type: WatchEventType,
        record: &Record,
        revision: Revision,
        out: &mut Vec<u8>,
    ) {
        let with_columns = self.take_columns();
        if let Err(status) = encoder.event(event_type, record, revision, with_columns, out) {
            self.stage = Stage::Ended;
            out.extend_from_slice(&encode::error(&status));
        }
    }

    /// A bookmark with the current revision, if the client accepts bookmarks.
    fn bookmark(&mut self, ends_initial_objects: bool) -> Bytes {
        if !self.accepts_bookmarks {
            return Bytes::new();
        }
        let with_columns = self.take_columns();
        self.encoder().bookmark(self.after, ends_initial_objects, with_columns)
    }
}
