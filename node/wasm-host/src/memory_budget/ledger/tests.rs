//! Decisions of the ledger at given times, without instances.

use super::eviction::{DEADLOCK_TIME, RELEASE_TIME, STALL_TIME};
use super::*;

const MIB: usize = 1 << 20;

/// Opens an account with this much initial memory, of which its first turn touches some.
fn start(ledger: &mut Ledger, priority: Priority, [initial, touched]: [usize; 2], now: Instant) -> AccountId {
    let id = ledger.open(priority);
    assert!(ledger.try_turn(id, now));
    assert_eq!(ledger.grow(id, Growth::Initial(initial * MIB), now), Some(true));
    ledger.end_turn(id, touched * MIB).unwrap();
    id
}

/// Opens all accounts before any of them touches its memory, as happens to the first requests of a server.
fn start_together<const N: usize>(ledger: &mut Ledger, memories: [[usize; 2]; N], now: Instant) -> [AccountId; N] {
    let ids = memories.map(|[initial, _]| start(ledger, Priority::Normal, [initial, 0], now));
    for (id, [_, touched]) in ids.into_iter().zip(memories) {
        assert!(ledger.try_turn(id, now));
        ledger.end_turn(id, touched * MIB).unwrap();
    }
    ids
}

/// Lets an instance ask for growth that does not fit.
fn block(ledger: &mut Ledger, id: AccountId, mebibytes: usize, now: Instant) {
    assert!(ledger.try_turn(id, now));
    assert_eq!(ledger.grow(id, Growth::Later(mebibytes * MIB), now), None);
    ledger.end_turn(id, 0).unwrap();
    assert!(!ledger.try_turn(id, now));
    assert_eq!(ledger.wait(id, Waker::noop(), now), Ok(false));
}

#[test]
fn a_turn_holds_all_that_its_instance_could_touch() {
    let (mut ledger, now) = (Ledger::for_shared_process(100 * MIB), Instant::now());
    let [first, second] = [(); 2].map(|()| start(&mut ledger, Priority::Normal, [60, 1], now));

    assert!(ledger.try_turn(first, now) && !ledger.try_turn(second, now));
    ledger.end_turn(first, 0).unwrap();
    assert!(ledger.try_turn(second, now));
    ledger.end_turn(second, 50 * MIB).unwrap();

    assert!(!ledger.try_turn(first, now), "it could touch more than is left");
    assert!(ledger.try_turn(second, now), "the one that ran last can finish");
    ledger.close(second);
    assert!(ledger.try_turn(first, now));
    ledger.close(first);
    assert_eq!((ledger.free(), ledger.running), (100 * MIB, 0));
}

#[test]
fn only_a_process_with_its_own_cgroup_may_have_more_memory_than_its_limit() {
    for (mut ledger, is_allowed) in [(Ledger::for_shared_process(MIB), false), (Ledger::for_own_process(MIB), true)] {
        let (id, now) = (ledger.open(Priority::Normal), Instant::now());
        assert!(ledger.try_turn(id, now));
        assert_eq!(ledger.grow(id, Growth::Initial(2 * MIB), now), Some(is_allowed));
        assert_eq!(ledger.grow(id, Growth::Later(2 * MIB), now), Some(false));
        assert_eq!(ledger.end_turn(id, 2 * MIB).is_err(), is_allowed);
    }
}

#[test]
fn instances_that_block_each_other_lose_the_youngest() {
    let (mut ledger, now) = (Ledger::for_shared_process(100 * MIB), Instant::now());
    let ids = [(); 3].map(|()| start(&mut ledger, Priority::Normal, [30, 30], now));
    ids.iter().for_each(|id| block(&mut ledger, *id, 20, now));

    let later = now + DEADLOCK_TIME;
    let waits = ids.map(|id| ledger.wait(id, Waker::noop(), later));
    assert_eq!(waits, [Ok(false), Ok(false), Err(MemoryError::Evicted)]);
    ledger.close(ids[2]);
    assert!(ledger.try_turn(ids[0], later));
    assert_eq!(ledger.take_answer(ids[0]), Some(true));
}

#[test]
fn nobody_is_evicted_while_a_finished_instance_releases_its_memory() {
    let (mut ledger, now) = (Ledger::for_shared_process(100 * MIB), Instant::now());
    let [first, second, third] = [(); 3].map(|()| start(&mut ledger, Priority::Normal, [30, 30], now));
    block(&mut ledger, second, 20, now);
    block(&mut ledger, third, 20, now);

    let finished_at = now + 2 * DEADLOCK_TIME;
    ledger.finish(first, finished_at);
    assert_eq!(ledger.wait(third, Waker::noop(), finished_at), Ok(false));
    assert_eq!(ledger.wait(third, Waker::noop(), finished_at + RELEASE_TIME), Err(MemoryError::Evicted));
}

#[test]
fn nobody_is_evicted_while_another_instance_nearly_fits() {
    let (mut ledger, now) = (Ledger::for_shared_process(100 * MIB), Instant::now());
    let [second, first, third] = start_together(&mut ledger, [[40, 30], [30, 30], [30, 30]], now);
    block(&mut ledger, first, 20, now);
    assert!(!ledger.try_turn(second, now));
    assert_eq!(ledger.wait(second, Waker::noop(), now), Ok(false));
    block(&mut ledger, third, 20, now);

    let later = now + DEADLOCK_TIME;
    assert_eq!([third, second].map(|id| ledger.wait(id, Waker::noop(), later)), [Ok(false), Ok(true)]);
}

#[test]
fn the_last_instance_that_can_run_may_grow_a_little_beyond_the_capacity() {
    for (mebibytes, may_grow) in [(1, true), (5, false)] {
        let (mut ledger, now) = (Ledger::for_shared_process(100 * MIB), Instant::now());
        let [last, first] = start_together(&mut ledger, [[40, 30], [59, 59]], now);
        block(&mut ledger, first, 30, now);

        let later = now + HEAD_START_TIME;
        assert!(ledger.try_turn(last, later));
        assert_eq!(ledger.grow(last, Growth::Later(mebibytes * MIB), later), None);
        ledger.end_turn(last, 0).unwrap();
        assert_eq!(ledger.wait(last, Waker::noop(), later), Ok(may_grow));
        assert_eq!(ledger.take_answer(last), may_grow.then_some(true));
    }
}

#[test]
fn small_instances_wait_for_a_large_one_however_long_it_takes() {
    let (mut ledger, now) = (Ledger::for_shared_process(100 * MIB), Instant::now());
    let small = [(); 3].map(|()| start(&mut ledger, Priority::Normal, [1, 1], now));
    start(&mut ledger, Priority::Normal, [70, 70], now);
    small.iter().for_each(|id| block(&mut ledger, *id, 50, now));

    assert_eq!(small.map(|id| ledger.wait(id, Waker::noop(), now + 10 * STALL_TIME)), [Ok(false); 3]);
}

#[test]
fn a_probe_runs_in_a_container_that_is_nearly_full() {
    let (mut ledger, now) = (Ledger::for_own_process(100 * MIB), Instant::now());
    start(&mut ledger, Priority::Normal, [20, 1], now);
    ledger.set_resident(90 * MIB);

    let [request, probe] = [Priority::Normal, Priority::Probe].map(|priority| ledger.open(priority));
    for id in [request, probe] {
        assert_eq!(ledger.wait(id, Waker::noop(), now), Ok(false));
    }
    let later = now + PROBE_PATIENCE;
    assert!(!ledger.try_turn(request, later) && ledger.try_turn(probe, later));
    assert_eq!(ledger.grow(probe, Growth::Initial(20 * MIB), later), Some(true));
    ledger.end_turn(probe, MIB).unwrap();
    assert!(ledger.try_turn(probe, later), "it does not wait again for each turn");
}

#[test]
fn a_lone_instance_cannot_grow_into_memory_that_the_process_uses() {
    let (mut ledger, now) = (Ledger::for_own_process(100 * MIB), Instant::now());
    let id = start(&mut ledger, Priority::Normal, [90, 50], now);
    ledger.set_resident(95 * MIB);

    assert!(!ledger.try_turn(id, now));
    assert_eq!(ledger.wait(id, Waker::noop(), now), Ok(true));
    assert_eq!(ledger.grow(id, Growth::Later(8 * MIB), now), None);
    ledger.end_turn(id, 0).unwrap();
    assert_eq!(ledger.wait(id, Waker::noop(), now), Err(MemoryError::Evicted));
}

#[test]
fn waiting_requests_do_not_take_the_last_memory() {
    let (mut ledger, now) = (Ledger::for_own_process(16 * MIB), Instant::now());
    start(&mut ledger, Priority::Normal, [1, 1], now);
    ledger.set_resident(15 * MIB);

    let mut wait = || {
        let id = ledger.open(Priority::Normal);
        ledger.wait(id, Waker::noop(), now)
    };
    assert_eq!(std::iter::repeat_with(&mut wait).take_while(Result::is_ok).count(), 33);
}

#[test]
fn an_instance_that_outgrows_the_limit_does_not_wait_for_its_small_caller() {
    let (mut ledger, now) = (Ledger::for_shared_process(100 * MIB), Instant::now());
    start(&mut ledger, Priority::Normal, [3, 3], now);
    let nested = start(&mut ledger, Priority::Nested, [96, 96], now);
    block(&mut ledger, nested, 2, now);

    assert_eq!(ledger.wait(nested, Waker::noop(), now + STALL_TIME), Err(MemoryError::Exceeded));
}

#[test]
fn downloads_that_have_begun_are_not_evicted() {
    let (mut ledger, now) = (Ledger::for_shared_process(100 * MIB), Instant::now());
    let [first, second, paused] = [(); 3].map(|()| start(&mut ledger, Priority::Normal, [35, 20], now));
    ledger.add_overhead(26 * MIB);

    for time in [now, now + 10 * STALL_TIME] {
        assert_eq!([first, second].map(|id| ledger.wait(id, Waker::noop(), time)), [Ok(false); 2]);
    }
    assert!(!ledger.try_turn(paused, now));
    assert_eq!(ledger.wait(paused, Waker::noop(), now), Ok(true));
}

#[test]
fn a_request_without_a_response_is_evicted_before_one_that_has_begun() {
    for has_responded in [false, true] {
        let (mut ledger, now) = (Ledger::for_own_process(100 * MIB), Instant::now());
        let [older, newer] = start_together(&mut ledger, [[40, 40], [40, 40]], now);
        if has_responded {
            ledger.mark_responded(newer);
        }
        [older, newer].into_iter().for_each(|id| block(&mut ledger, id, 30, now));
        assert_eq!(ledger.victim(older, now + DEADLOCK_TIME), Some(if has_responded { older } else { newer }));
    }
}

#[test]
fn uploads_leave_room_for_instances_and_one_of_each_phase_always_fits() {
    let mut ledger = Ledger::for_own_process(64 * MIB);
    let waiting = (0..100).take_while(|_| ledger.add_upload(UploadPhase::Waiting, MIB)).count();
    assert_eq!((waiting, ledger.free()), (32, 32 * MIB));

    assert!(ledger.add_upload(UploadPhase::Flowing, 20 * MIB) && !ledger.add_upload(UploadPhase::Flowing, MIB));
    ledger.remove_upload(UploadPhase::Flowing, 20 * MIB);
    assert!(ledger.add_upload(UploadPhase::Flowing, MIB));
}
