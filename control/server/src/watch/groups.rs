//! Groups watchers that receive identical bytes, and sends each group the events that match its selection.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use api::meta::{Resource, Revision, Timestamp};
use api::record::Record;
use api::view::Event;
use bytes::Bytes;
use prometheus_client::metrics::counter::Counter;
use serde_json::Value;
use tokio::sync::broadcast;

use super::encode::{EncodedEvents, EventEncoder, EventFormat};
use super::scope::{WatchScope, scopes_of_event};
use crate::selection::{Filter, Selection};

/// Batches in a group's ring buffer. A watcher that falls further behind reads the history itself. A batch is freed
/// once the last watcher has received it.
const RING_SIZE: usize = 16;

/// The events of one batch for a group.
#[derive(Clone, Debug)]
pub(super) struct EventBatch {
    /// All earlier events of the group have this revision or an older one.
    pub(super) after: Revision,
    /// All events of the group up to this revision are in this batch or an earlier one.
    pub(super) through: Revision,
    /// Encoded events, one on each line.
    pub(super) lines: Bytes,
}

/// The attributes of a group within a scope: address of the kind, filter and format. Each revision of a CRD has kinds of its
/// own, so a new watch never joins a group that selects by an earlier schema.
type GroupKey = (usize, Filter, EventFormat);

/// Watchers that receive the same bytes.
#[derive(Debug)]
struct Group {
    scope: WatchScope,
    selection: Selection,
    format: EventFormat,
    ring: broadcast::Sender<EventBatch>,
    /// Encoded events of the current batch.
    pending: Vec<Bytes>,
    /// Counts events sent to watchers.
    sent: Counter,
}

/// All groups of watchers.
#[derive(Debug, Default)]
pub(super) struct WatchGroups {
    by_scope: HashMap<WatchScope, HashMap<GroupKey, u64>>,
    groups: HashMap<u64, Group>,
    next: u64,
    /// Set when the server stops: new watches end at once.
    closed: bool,
}

impl WatchGroups {
    /// Subscribes to the group of these attributes, which is created if necessary.
    pub(super) fn subscribe(
        &mut self,
        selection: &Selection,
        format: EventFormat,
        sent: impl FnOnce() -> Counter,
    ) -> (u64, broadcast::Receiver<EventBatch>) {
        if self.closed {
            return (self.next, broadcast::channel(1).1);
        }
        let scope = WatchScope::of(selection);
        let key = group_key(selection, format);
        let existing = self.by_scope.get(&scope).and_then(|groups| groups.get(&key)).copied();
        if let Some((id, group)) = existing.and_then(|id| Some((id, self.groups.get(&id)?))) {
            return (id, group.ring.subscribe());
        }
        let id = self.next;
        self.next += 1;
        let (ring, batches) = broadcast::channel(RING_SIZE);
        self.by_scope.entry(scope.clone()).or_default().insert(key, id);
        let group = Group { scope, selection: selection.clone(), format, ring, pending: Vec::new(), sent: sent() };
        self.groups.insert(id, group);
        (id, batches)
    }

    /// Unsubscribes a watcher, whose receiver still exists.
    pub(super) fn unsubscribe(&mut self, id: u64) {
        if self.groups.get(&id).is_some_and(|group| group.ring.receiver_count() <= 1) {
            self.remove(id);
        }
    }

    fn remove(&mut self, id: u64) {
        let Some(group) = self.groups.remove(&id) else { return };
        if let Some(groups) = self.by_scope.get_mut(&group.scope) {
            groups.remove(&group_key(&group.selection, group.format));
            if groups.is_empty() {
                self.by_scope.remove(&group.scope);
            }
        }
    }

    /// Ends all watches, including future ones.
    pub(super) fn close(&mut self) {
        self.closed = true;
        self.disconnect_all();
    }

    /// Closes the ring buffers. Watchers continue with the history, if they can.
    pub(super) fn disconnect_all(&mut self) {
        self.by_scope.clear();
        self.groups.clear();
    }

    /// Sends the events between two revisions to the groups that match them.
    pub(super) fn publish(&mut self, events: &[Event], after: Revision, through: Revision, now: Timestamp) {
        let mut changed = BTreeSet::new();
        let mut damaged = HashSet::new();
        for event in events {
            let mut encoded = EncodedEvents::default();
            for scope in scopes_of_event(event) {
                for id in self.by_scope.get(&scope).into_iter().flat_map(HashMap::values) {
                    let Some(group) = self.groups.get_mut(id) else { continue };
                    let Some((event_type, record)) = group.selection.candidate_event(event) else { continue };
                    let encoder = EventEncoder { kind: Arc::clone(&group.selection.kind), format: group.format, now };
                    match encoded.get(&encoder, event_type, record, event.revision) {
                        Some(bytes) => {
                            group.pending.push(bytes);
                            changed.insert(*id);
                        }
                        None => {
                            damaged.insert(*id);
                        }
                    }
                }
            }
        }
        for id in changed {
            let Some(group) = self.groups.get_mut(&id) else { continue };
            let pending = std::mem::take(&mut group.pending);
            let events = pending.len();
            let batch = EventBatch { after, through, lines: concatenate(pending) };
            if damaged.contains(&id) {
                continue;
            }
            match group.ring.send(batch) {
                Ok(watchers) => drop(group.sent.inc_by(u64::try_from(events * watchers).unwrap_or(u64::MAX))),
                Err(_) => tracing::debug!("watch group has no watchers left"),
            }
        }
        // The watchers read the history themselves, and report the damaged object.
        damaged.into_iter().for_each(|id| self.remove(id));
        events.iter().filter_map(redefined_resource).for_each(|resource| self.disconnect(&resource));
    }

    /// Ends the watches of a kind whose definition was changed or deleted. Clients watch again, with the new schema and
    /// columns.
    fn disconnect(&mut self, resource: &Resource) {
        let groups = self.groups.iter().filter(|(_, group)| group.selection.resource == *resource);
        let ids: Vec<u64> = groups.map(|(id, _)| *id).collect();
        ids.into_iter().for_each(|id| self.remove(id));
    }
}

/// The custom resource whose definition was changed or deleted by an event. Its name is `plural.group`.
fn redefined_resource(event: &Event) -> Option<Resource> {
    let key = event.key().filter(|key| key.is_resource("apiextensions.k8s.io", "customresourcedefinitions"))?;
    let spec = |record: &Arc<Record>| record.decode::<Value>().ok()?.get("spec").cloned();
    let before = event.before.as_ref().and_then(spec)?;
    let (plural, group) = key.name().split_once('.')?;
    (event.after.as_ref().and_then(spec) != Some(before)).then(|| Resource::new(group, plural))
}

fn group_key(selection: &Selection, format: EventFormat) -> GroupKey {
    (Arc::as_ptr(&selection.kind).addr(), selection.filter.clone(), format)
}

fn concatenate(mut events: Vec<Bytes>) -> Bytes {
    if events.len() == 1
        && let Some(event) = events.pop()
    {
        return event;
    }
    events.concat().into()
}
