//! A checkpoint restores the state, whether it was written event by event or as a whole.

use std::path::Path;

use seam::sim::Simulation;

use super::Checkpoint;
use crate::command::Command;
use crate::format::{Position, Summary};
use crate::full_state::FullState;
use crate::history::HistoryLimits;
use crate::shared_state::{EntryAction, SharedState};
use crate::testing::{command, delete, put};

const LIMITS: HistoryLimits = HistoryLimits { bytes: 1 << 20, events: 5 };
const FILE: &str = "/d/state.redb";

fn commands() -> Vec<Command> {
    vec![
        command(1, vec![], vec![put("a", "1"), put("b", "1")]),
        command(2, vec![], vec![put("a", "2")]),
        command(3, vec![], vec![delete("b"), put("c", "1")]),
        command(4, vec![], vec![put("b", "2"), put("b", "3")]),
    ]
}

fn apply(shared: &SharedState, at: u64, command: &Command) {
    let at = Position { term: 1, index: at };
    drop(shared.apply(std::iter::once((at, EntryAction::Command(command)))));
}

fn open(world: &Simulation) -> (Checkpoint, FullState) {
    let disk = world.seam().disk().clone();
    if !disk.exists(Path::new(FILE)).unwrap() {
        Checkpoint::create(&disk, Path::new(FILE), &Summary::empty(LIMITS, 3)).unwrap();
    }
    Checkpoint::open(&disk, Path::new(FILE)).unwrap()
}

/// Everything of a state that readers or later commands can observe.
fn describe(full_state: &FullState) -> String {
    let objects: Vec<_> = full_state.state.view.iter().collect();
    let events: Vec<_> = full_state.state.history.iter().collect();
    let requests: Vec<_> = full_state.state.requests.starting_at(0).collect();
    let revision = full_state.state.view.revision();
    let floor = full_state.state.history.floor();
    format!("{revision} {floor} {:?} {objects:?} {events:?} {requests:?}", full_state.applied)
}

#[test]
fn changes_between_two_checkpoints_are_restored() {
    for every in 1..=4 {
        let world = Simulation::new(every);
        let (mut checkpoint, full_state) = open(&world);
        let shared = SharedState::new(full_state);
        for (at, command) in (1..).zip(commands()) {
            apply(&shared, at, &command);
            if at % every == 0 {
                checkpoint.write(&shared).unwrap();
            }
        }
        checkpoint.write(&shared).unwrap();
        drop(checkpoint);
        assert_eq!(describe(&open(&world).1), describe(&shared.full_state()), "a checkpoint every {every} commands");
    }
}

#[test]
fn a_replaced_state_is_checkpointed_completely() {
    let world = Simulation::new(1);
    let (mut checkpoint, full_state) = open(&world);
    let shared = SharedState::new(full_state.clone());
    apply(&shared, 1, &command(9, vec![], vec![put("old", "1"), put("a", "0")]));
    checkpoint.write(&shared).unwrap();
    let other = SharedState::new(full_state);
    for (at, command) in (1..).zip(commands()) {
        apply(&other, at, &command);
    }
    shared.replace(other.full_state());
    checkpoint.write(&shared).unwrap();
    drop(checkpoint);
    assert_eq!(describe(&open(&world).1), describe(&other.full_state()));
}

#[test]
fn a_damaged_object_name_is_detected() {
    let world = Simulation::new(1);
    let (mut checkpoint, full_state) = open(&world);
    let shared = SharedState::new(full_state);
    (1..).zip(commands()).for_each(|(at, command)| apply(&shared, at, &command));
    checkpoint.write(&shared).unwrap();
    drop(checkpoint);
    let disk = world.disk();
    let path = Path::new(FILE);
    let name = b"configmaps/default/";
    let content = disk.disk().read(path).unwrap();
    let names = (0..content.len()).filter(|at| content[*at..].starts_with(name));
    let mut detected = 0;
    for at in names {
        // Change the letter after the slash into another one, and back again.
        let bit = (at + name.len()) as u64 * 8 + 1;
        disk.flip_bit(path, bit).unwrap();
        match Checkpoint::open(&disk.disk(), path) {
            Ok((_, found)) => assert_eq!(describe(&found), describe(&shared.full_state()), "byte {at}"),
            Err(_) => detected += 1,
        }
        disk.flip_bit(path, bit).unwrap();
    }
    assert!(detected >= 3, "{detected}");
}
