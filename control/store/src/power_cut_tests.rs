//! Power cuts during writes to log and checkpoint, in simulated worlds: acknowledged writes survive.
//!
//! Each seed is one world. Commands are appended to the log and count as acknowledged once the log is durable. Now and
//! then a checkpoint is written, and the log is purged up to it. The power fails at a random change of the disk, also
//! during recovery. Elections and votes are openraft's part and not tested here.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use seam::sim::{SimDisk, Simulation};
use seam::{EncryptionKeys, Random};

use crate::checkpoint::Checkpoint;
use crate::format::{self, Entry, LOG_ENTRY, Payload, Position, Summary};
use crate::history::HistoryLimits;
use crate::log::{Log, LogChange, LogContents, SegmentLog};
use crate::shared_state::{EntryAction, SharedState};
use crate::testing::{command, keys, put, text};

const LIMITS: HistoryLimits = HistoryLimits { bytes: 4_096, events: 20 };
/// Number of power cuts per world.
const CUTS: u64 = 4;

/// Name and last acknowledged text of every object. Texts are log indexes, so later ones are larger.
type Acknowledged = Arc<Mutex<BTreeMap<String, u64>>>;

struct RecoveredMember {
    log: SegmentLog,
    checkpoint: Checkpoint,
    shared: SharedState,
    next: u64,
}

/// Opens checkpoint and log and replays the log, like a start of the store.
fn recover(disk: &SimDisk, keys: &EncryptionKeys) -> std::io::Result<RecoveredMember> {
    let disk = disk.disk().with_keys(keys.clone(), Random::seeded(disk.changes()));
    let state = Path::new("/d/state.redb");
    if !disk.exists(state)? {
        Checkpoint::create(&disk, state, &Summary::empty(LIMITS, 50))?;
    }
    let (checkpoint, full_state) = Checkpoint::open(&disk, state)?;
    let (log, LogContents { entries, metadata }) = SegmentLog::open(&disk, Path::new("/d/log"), 7, 0)?;
    let applied = full_state.applied.map_or(0, |at| at.index);
    let purged = metadata.purged.map_or(0, |at| at.index);
    assert!(purged <= applied, "the log begins after {purged}, the checkpoint ends at {applied}");
    let shared = SharedState::new(full_state);
    for sealed in entries.values() {
        apply(&shared, sealed, applied)?;
    }
    let next = entries.keys().next_back().copied().unwrap_or(0).max(applied) + 1;
    Ok(RecoveredMember { log, checkpoint, shared, next })
}

fn apply(shared: &SharedState, sealed: &[u8], after: u64) -> std::io::Result<()> {
    let entry: Entry = format::unseal(LOG_ENTRY, sealed)?;
    let Payload::Command(encoded) = entry.payload else { return Ok(()) };
    if entry.at.index > after {
        let command = format::decode_command(&encoded)?;
        drop(shared.apply(std::iter::once((entry.at, EntryAction::Command(&command)))));
    }
    Ok(())
}

/// Writes until the power fails: group commits, each applied at once, with an occasional checkpoint and purge.
fn write_until_power_cut(member: RecoveredMember, random: &Random, acknowledged: &Acknowledged) -> std::io::Result<()> {
    let RecoveredMember { mut log, mut checkpoint, shared, mut next } = member;
    loop {
        let group: Vec<(u64, String, bytes::Bytes)> = (0..=random.below(4))
            .map(|_| {
                let index = next;
                let name = format!("n{}", random.below(8));
                next += 1;
                let command = command(u128::from(index), vec![], vec![put(&name, &index.to_string())]);
                let payload = Payload::Command(format::encode_command(&command).unwrap());
                let entry = Entry { at: Position { term: 1, index }, payload };
                (index, name, format::seal(LOG_ENTRY, &entry).unwrap().into())
            })
            .collect();
        let changes: Vec<_> = group
            .iter()
            .map(|(index, _, sealed)| LogChange::Append { index: *index, sealed: sealed.clone() })
            .collect();
        log.write(&changes)?;
        for (index, name, sealed) in group {
            acknowledged.lock().insert(name, index);
            apply(&shared, &sealed, 0)?;
        }
        if random.below(5) == 0 {
            checkpoint.write(&shared)?;
            if let Some(up_to) = checkpoint.summary().applied {
                log.write(&[LogChange::Purge { up_to }])?;
            }
        }
    }
}

/// Returns the acknowledged writes that are neither there nor overwritten by newer ones.
fn lost_writes(shared: &SharedState, acknowledged: &Acknowledged) -> Vec<String> {
    let view = shared.view();
    let acknowledged = acknowledged.lock();
    let missing = acknowledged.iter().filter(|(name, index)| {
        text(&view, name).and_then(|text| text.parse::<u64>().ok()).is_none_or(|found| found < **index)
    });
    missing.map(|(name, index)| format!("{name} = {index}")).collect()
}

/// Runs one world through several power cuts. Returns how many of them hit a recovery, or the lost writes.
fn simulate(seed: u64, ignore_syncs: bool) -> Result<u32, String> {
    let world = Simulation::new(seed);
    let random = Random::seeded(seed ^ 0xb1e3e);
    // Every second world is encrypted, which must make no difference.
    let keys = if seed.is_multiple_of(2) { EncryptionKeys::none() } else { keys([1]) };
    let disk = world.disk().clone();
    let acknowledged = Acknowledged::default();
    if ignore_syncs {
        disk.ignore_syncs();
    }
    let mut cut_in_recovery = 0;
    for _ in 0..CUTS {
        disk.cut_after(random.below(400));
        match recover(&disk, &keys) {
            Ok(member) => {
                let lost = lost_writes(&member.shared, &acknowledged);
                if !lost.is_empty() {
                    return Err(format!("seed {seed}: lost {lost:?}"));
                }
                write_until_power_cut(member, &random, &acknowledged).unwrap_err();
            }
            Err(_) if !disk.powered() => cut_in_recovery += 1,
            Err(error) => return Err(format!("seed {seed}: cannot open: {error}")),
        }
        disk.power_cycle();
    }
    let member = recover(&disk, &keys).map_err(|error| format!("seed {seed}: cannot open: {error}"))?;
    let lost = lost_writes(&member.shared, &acknowledged);
    if lost.is_empty() { Ok(cut_in_recovery) } else { Err(format!("seed {seed}: lost {lost:?}")) }
}

#[test]
fn acknowledged_writes_survive_power_cuts() {
    let outcomes: Vec<_> = (0..60).map(|seed| simulate(seed, false)).collect();
    let failed: Vec<_> = outcomes.iter().filter_map(|outcome| outcome.as_ref().err()).collect();
    assert!(failed.is_empty(), "{failed:#?}");
    let cut_in_recovery: u32 = outcomes.into_iter().flatten().sum();
    assert!(cut_in_recovery > 0, "no power cut happened during a recovery");
}

#[test]
fn a_disk_that_ignores_syncs_loses_writes_so_the_test_above_can_fail() {
    // A file that mixes old and new pages may make redb panic, which counts as a loss too.
    let survives = |seed| std::panic::catch_unwind(|| simulate(seed, true)).is_ok_and(|outcome| outcome.is_ok());
    let failed = (0..30).filter(|seed| !survives(*seed)).count();
    assert!(failed > 10, "only {failed} of 30 worlds lost something");
}
