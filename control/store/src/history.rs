//! The watch history: the events of the newest revisions, limited in bytes and number.
//!
//! The history is replicated state. Every member trims it by the same rule in `apply`, so that a watch can resume on
//! any member, and all reject the same old revisions. Each member compresses its older events when it has time, which
//! changes nothing but its memory.

mod segment;

use std::collections::VecDeque;
use std::sync::Arc;

use api::meta::Revision;
use api::verbs::RevisionTooOld;
use api::view::Event;

pub(crate) use segment::Segment;

/// Limits of the history. Part of the replicated state, set when the cluster is created.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) struct HistoryLimits {
    /// Maximum sum of [`cost`] over all events.
    pub(crate) bytes: u64,
    /// Maximum number of events.
    pub(crate) events: u64,
}

/// Memory of an event beyond the bodies it keeps alive: header, keys, and its entries in the trees.
const EVENT_OVERHEAD: u64 = 512;

/// Cost of the newest events, which are not compressed, because watches that lag a little read them.
const RECENT_BYTES: u64 = 2 << 20;

/// Cost of the events of a segment. A reader of one event unpacks all of them.
const SEGMENT_BYTES: u64 = 512 << 10;

/// A ring buffer of events.
#[derive(Clone, Debug)]
pub(crate) struct History {
    /// The older events. The first segment may begin before the floor.
    segments: VecDeque<Arc<Segment>>,
    /// The events after those of the segments.
    recent: VecDeque<Event>,
    /// Revision and [`cost`] of every event, so that trimming reads no segment.
    costs: VecDeque<(Revision, u64)>,
    limits: HistoryLimits,
    bytes: u64,
    /// All events after this revision are available.
    floor: Revision,
}

/// Consecutive events, which can be read without the history and its lock.
#[derive(Debug)]
pub(crate) enum Excerpt {
    /// The events of a segment after a revision.
    Segment(Arc<Segment>, Revision),
    /// Events that were not compressed.
    Recent(Vec<Event>),
}

impl Excerpt {
    /// The events, oldest first.
    pub(crate) fn read(self) -> Vec<Event> {
        match self {
            Self::Segment(segment, after) => {
                let mut events = segment.events();
                events.retain(|event| event.revision > after);
                events
            }
            Self::Recent(events) => events,
        }
    }
}

impl History {
    /// An empty history that starts after `floor`.
    #[cfg(test)]
    pub(crate) fn new(limits: HistoryLimits, floor: Revision) -> Self {
        Self::restore(limits, floor, Vec::new())
    }

    /// Restores the history of a checkpoint.
    pub(crate) fn restore(limits: HistoryLimits, floor: Revision, events: Vec<Event>) -> Self {
        let costs: VecDeque<_> = events.iter().map(|event| (event.revision, cost(event))).collect();
        let bytes = costs.iter().map(|(_, cost)| cost).sum();
        Self { segments: VecDeque::new(), recent: events.into(), costs, limits, bytes, floor }
    }

    /// All events after this revision are available.
    pub(crate) fn floor(&self) -> Revision {
        self.floor
    }

    /// The limits of the history.
    pub(crate) fn limits(&self) -> HistoryLimits {
        self.limits
    }

    /// All events, oldest first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = Event> + Send {
        let older = self.segments.iter().flat_map(|segment| Excerpt::Segment(Arc::clone(segment), self.floor).read());
        older.chain(self.recent.iter().cloned())
    }

    /// Adds the events of one revision, then removes the oldest revisions until the limits are met. The newest
    /// revision always stays.
    pub(crate) fn push(&mut self, events: &[Event]) {
        for event in events {
            self.bytes += cost(event);
            self.costs.push_back((event.revision, cost(event)));
            self.recent.push_back(event.clone());
        }
        let Some(newest) = events.last().map(|event| event.revision) else { return };
        while self.bytes > self.limits.bytes || self.costs.len() as u64 > self.limits.events {
            let Some(&(oldest, _)) = self.costs.front().filter(|(oldest, _)| *oldest != newest) else { break };
            self.forget(oldest);
        }
    }

    /// Removes all events up to and including the revision.
    fn forget(&mut self, revision: Revision) {
        while let Some((_, cost)) = self.costs.pop_front_if(|(of_event, _)| *of_event <= revision) {
            self.bytes -= cost;
        }
        while self.segments.pop_front_if(|segment| segment.last <= revision).is_some() {}
        self.remove_recent(revision);
        self.floor = self.floor.max(revision);
    }

    fn remove_recent(&mut self, through: Revision) {
        while self.recent.pop_front_if(|event| event.revision <= through).is_some() {}
    }

    /// Events after a revision: whole revisions, at least one if there is any, up to about `max` events or the end of a
    /// segment.
    pub(crate) fn after(&self, after: Revision, max: usize) -> Result<Excerpt, RevisionTooOld> {
        if after < self.floor {
            return Err(RevisionTooOld { asked: after, oldest: self.floor });
        }
        if let Some(segment) = self.segments_after(after).next() {
            return Ok(Excerpt::Segment(Arc::clone(segment), after));
        }
        let start = self.recent.partition_point(|event| event.revision <= after);
        let mut end = self.recent.len().min(start.saturating_add(max));
        if let Some(last) = end.checked_sub(1).filter(|_| end > start).and_then(|at| self.recent.get(at)) {
            end = self.recent.partition_point(|event| event.revision <= last.revision);
        }
        Ok(Excerpt::Recent(self.recent.range(start..end).cloned().collect()))
    }

    /// The end of the segments after a revision that have no event of the resource whose keys have this beginning.
    pub(crate) fn unchanged_until(&self, resource_prefix: &str, after: Revision) -> Revision {
        let unrelated = self.segments_after(after).take_while(|segment| !segment.concerns(resource_prefix));
        unrelated.last().filter(|_| after >= self.floor).map_or(after, |segment| segment.last)
    }

    fn segments_after(&self, after: Revision) -> impl Iterator<Item = &Arc<Segment>> {
        self.segments.range(self.segments.partition_point(|segment| segment.last <= after)..)
    }

    /// The events of the next segment; none if too few are old enough.
    pub(crate) fn due_for_compression(&self) -> Vec<Event> {
        let sums = self.recent.iter().scan(0, |sum, event| {
            *sum += cost(event);
            Some((event.revision, *sum))
        });
        let mut beyond_segment = sums.skip_while(|(_, sum)| *sum < SEGMENT_BYTES);
        match beyond_segment.next() {
            Some((last, size)) if beyond_segment.any(|(_, sum)| sum >= size + RECENT_BYTES) => {
                self.recent.iter().take_while(|event| event.revision <= last).cloned().collect()
            }
            _ => Vec::new(),
        }
    }

    /// Replaces the oldest uncompressed events by their segment. While it was made, they may have been trimmed, or a
    /// snapshot may have replaced the history.
    pub(crate) fn insert(&mut self, segment: Segment) {
        if self.recent.front().is_some_and(|oldest| (segment.first..=segment.last).contains(&oldest.revision)) {
            self.remove_recent(segment.last);
            self.segments.push_back(Arc::new(segment));
            if self.recent.len() < self.recent.capacity() / 4 {
                self.recent.shrink_to_fit();
            }
        }
    }
}

/// Upper bound of the memory that an event keeps alive before it is compressed.
pub(crate) fn cost(event: &Event) -> u64 {
    let bodies =
        [&event.before, &event.after].into_iter().flatten().map(|record| record.body.len() as u64).sum::<u64>();
    bodies + EVENT_OVERHEAD
}

#[cfg(test)]
mod tests;
