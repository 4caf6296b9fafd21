//! Older events of the history, compressed.
//!
//! Neighbouring events are mostly states of objects that resemble each other, such as the pods of one template, so they
//! shrink well. Segments exist only in the memory of one process, and thus are no format.

use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::sync::Arc;

use api::meta::{Key, Revision};
use api::view::Event;
use flate2::Compression;
use flate2::read::DeflateDecoder;
use flate2::write::DeflateEncoder;
use std_ext::CollectBTree;

use super::cost;
use crate::format::StoredRecord;

/// Level of deflate: a low one, because the work shares the processors with requests.
const LEVEL: u32 = 2;

/// Factor by which events must shrink to be kept compressed. Uncompressed, two events and the view share one state of an
/// object, so a smaller gain would be a loss.
const RATIO_MIN: u64 = 4;

/// An event as it is compressed: revision, key, and the states before and after.
type Row = (Revision, Key, Option<StoredRecord>, Option<StoredRecord>);

/// All events of some consecutive revisions.
#[derive(Debug)]
pub(crate) struct Segment {
    pub(super) first: Revision,
    pub(super) last: Revision,
    /// Beginnings of the keys of the events: one for each resource.
    resources: BTreeSet<Box<str>>,
    content: SegmentContent,
}

#[derive(Debug)]
enum SegmentContent {
    Compressed(Box<[u8]>),
    /// Events that do not shrink enough, such as those of Secrets with archives.
    Plain(Vec<Event>),
}

impl Segment {
    /// Compresses events, oldest first. `None` if there are none.
    pub(crate) fn compress(events: Vec<Event>) -> Option<Self> {
        let (first, last) = (events.first()?.revision, events.last()?.revision);
        let resources: BTreeSet<&str> = events.iter().filter_map(Event::key).map(Key::resource_prefix).collect_btree();
        let resources = resources.into_iter().map(Box::from).collect_btree();
        let content = match encode(&events) {
            Ok(bytes) if bytes.len() as u64 * RATIO_MIN <= events.iter().map(cost).sum() => {
                // A copy, because of a buffer that is shrunk, the allocator keeps up to half unused.
                SegmentContent::Compressed(bytes.as_slice().into())
            }
            _ => SegmentContent::Plain(events),
        };
        Some(Self { first, last, resources, content })
    }

    /// Whether an event is about the resource whose keys have this beginning.
    pub(super) fn concerns(&self, resource_prefix: &str) -> bool {
        self.resources.contains(resource_prefix)
    }

    /// The events, oldest first.
    pub(super) fn events(&self) -> Vec<Event> {
        match &self.content {
            SegmentContent::Plain(events) => events.clone(),
            #[allow(clippy::expect_used, reason = "this process has encoded them, and they never left its memory")]
            SegmentContent::Compressed(bytes) => decode(bytes).expect("a segment of the history is intact"),
        }
    }

    /// Size in bytes, if it is compressed.
    #[cfg(test)]
    pub(super) fn compressed_size(&self) -> Option<usize> {
        match &self.content {
            SegmentContent::Compressed(bytes) => Some(bytes.len()),
            SegmentContent::Plain(_) => None,
        }
    }
}

fn encode(events: &[Event]) -> io::Result<Vec<u8>> {
    let to_row = |event: &Event| -> Option<Row> {
        let [before, after] = [&event.before, &event.after].map(|state| state.as_deref().map(StoredRecord::new));
        Some((event.revision, event.key()?.clone(), before, after))
    };
    let rows: Vec<Row> = events.iter().filter_map(to_row).collect();
    let mut encoder = DeflateEncoder::new(Vec::new(), Compression::new(LEVEL));
    encoder.write_all(&postcard::to_vec(&rows).map_err(io::Error::other)?)?;
    encoder.finish()
}

fn decode(compressed: &[u8]) -> io::Result<Vec<Event>> {
    let mut bytes = Vec::new();
    DeflateDecoder::new(compressed).read_to_end(&mut bytes)?;
    let rows: Vec<Row> = postcard::from_bytes(&bytes).map_err(io::Error::other)?;
    let to_event = |(revision, key, before, after): Row| {
        let state = |stored: StoredRecord| stored.into_record(key.clone()).map(Arc::new);
        Ok(Event { revision, before: before.map(state).transpose()?, after: after.map(state).transpose()? })
    };
    rows.into_iter().map(to_event).collect()
}
