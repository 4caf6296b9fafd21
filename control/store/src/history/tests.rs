//! Compression of the history, and the earlier views that are made from it.

use api::view::View;
use proptest::prelude::*;
use sha2::{Digest, Sha256};

use super::*;
use crate::state_machine::{State, apply};
use crate::testing::{command, delete, key, put};

const UNLIMITED: HistoryLimits = HistoryLimits { bytes: u64::MAX, events: u64::MAX };

/// Compresses the events of the oldest uncompressed revisions.
fn compress_revisions(history: &mut History, revisions: u64) {
    let last = history.recent.front().map_or(0, |event| event.revision.0 + revisions - 1);
    let events = history.recent.iter().take_while(|event| event.revision.0 <= last).cloned().collect();
    Segment::compress(events).into_iter().for_each(|segment| history.insert(segment));
}

/// Reads all events after a revision in small portions, as a watch does.
fn watch(history: &History, mut after: Revision) -> Vec<Event> {
    let mut events = Vec::new();
    loop {
        let portion = history.after(after, 2).unwrap().read();
        let Some(last) = portion.last() else { return events };
        after = last.revision;
        events.extend(portion);
    }
}

/// A state after 600 writes of 10 kB, whose history is compressed as far as it is due.
fn compressed_state(text: impl Fn(u128) -> String) -> State {
    let mut state = State::new(UNLIMITED, 10);
    for nth in 0..600 {
        apply(&mut state, &command(nth, vec![], vec![put(&format!("n{}", nth % 50), &text(nth))])).0.unwrap();
    }
    while let Some(segment) = Segment::compress(state.history.due_for_compression()) {
        state.history.insert(segment);
    }
    state
}

fn similar_text(nth: u128) -> String {
    format!("{nth} {}", "a line of settings ".repeat(500))
}

#[test]
fn old_events_of_similar_objects_take_little_memory() {
    let history = compressed_state(similar_text).history;
    let compressed: usize = history.segments.iter().map(|segment| segment.compressed_size().unwrap()).sum();
    let recent: u64 = history.recent.iter().map(cost).sum();
    assert!((RECENT_BYTES..RECENT_BYTES + 2 * SEGMENT_BYTES).contains(&recent), "{recent}");
    assert!(compressed as u64 * 20 < history.bytes - recent, "{compressed} of {}", history.bytes);
    assert_eq!(history.iter().count(), 600);
}

#[test]
fn events_that_do_not_shrink_keep_sharing_their_objects() {
    let noise = |nth: u128| {
        let digests = (0..300).flat_map(|part| Sha256::digest(format!("{nth} {part}")));
        digests.map(|byte| char::from(b'#' + byte % 56)).collect()
    };
    let history = compressed_state(noise).history;
    assert!(!history.segments.is_empty());
    assert!(history.segments.iter().all(|segment| segment.compressed_size().is_none()));
    assert_eq!(history.iter().count(), 600);
}

#[test]
fn a_watch_skips_segments_without_its_resource() {
    let history = compressed_state(similar_text).history;
    let compressed = history.segments.back().unwrap().last;
    assert_eq!(history.unchanged_until("/others/", Revision(7)), compressed);
    assert_eq!(history.unchanged_until("/others/", Revision(599)), Revision(599));
    assert_eq!(history.unchanged_until(key("a").resource_prefix(), Revision(7)), Revision(7));
}

#[test]
fn a_watch_skips_nothing_that_is_forgotten() {
    let mut history = compressed_state(similar_text).history;
    history.forget(Revision(20));
    assert_eq!(history.unchanged_until("/others/", Revision(7)), Revision(7));
}

#[test]
fn a_segment_is_ignored_if_the_history_was_replaced_by_a_longer_one() {
    let events: Vec<Event> = compressed_state(similar_text).history.iter().collect();
    let mut history = History::restore(UNLIMITED, Revision::ZERO, events.clone());
    history.insert(Segment::compress(events[100..200].to_vec()).unwrap());
    assert!(history.iter().eq(events));
}

/// Names with their new value (`None`: delete), and the number of revisions that are compressed afterwards.
fn any_step() -> impl Strategy<Value = (Vec<(u8, Option<u8>)>, u64)> {
    let writes = proptest::collection::btree_map(0..4u8, proptest::option::of(any::<u8>()), 0..3);
    (writes.prop_map(Vec::from_iter), prop_oneof![3 => Just(0), 1 => 1..6u64])
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Members compress at different times, and must agree all the same.
    #[test]
    fn compression_changes_neither_events_nor_earlier_views(steps in proptest::collection::vec(any_step(), 1..40)) {
        let limits = HistoryLimits { bytes: 1 << 20, events: 20 };
        let (mut plain, mut state) = (State::new(limits, 100), State::new(limits, 100));
        let mut views = vec![View::new()];
        for (request, (writes, revisions)) in steps.into_iter().enumerate() {
            let write = |(nth, value): (u8, Option<u8>)| {
                let name = format!("n{nth}");
                value.map_or_else(|| delete(&name), |value| put(&name, &value.to_string()))
            };
            let command = command(request as u128, vec![], writes.into_iter().map(write).collect());
            prop_assert_eq!(apply(&mut plain, &command), apply(&mut state, &command));
            views.push(state.view.clone());
            if revisions > 0 {
                compress_revisions(&mut state.history, revisions);
            }
        }
        let floor = plain.history.floor();
        prop_assert_eq!(state.history.floor(), floor);
        prop_assert!(state.history.iter().eq(plain.history.iter()));
        for earlier in views.iter().filter(|view| view.revision() >= floor) {
            let events = watch(&state.history, earlier.revision());
            prop_assert_eq!(&events, &watch(&plain.history, earlier.revision()));
            let mut view = state.view.clone();
            view.undo(&events, earlier.revision());
            prop_assert_eq!(view.revision(), earlier.revision());
            prop_assert!(view.iter().eq(earlier.iter()));
        }
    }
}
