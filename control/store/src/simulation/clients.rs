//! Clients that write, with and without preconditions, read and watch on every member.

use std::sync::Arc;
use std::time::Duration;

use api::meta::Revision;
use api::view::Event;
use parking_lot::Mutex;
use seam::{Moment, Random, Seam};

use super::Bug;
use super::linearizability::{OperationKind, OperationLog, WriteOutcome, text};
use super::member::Machine;
use crate::command::{Command, CommandError, Precondition};
use crate::error::ProposeError;
use crate::store::Store;
use crate::testing::{command, key, put};

/// Number of clients per member.
const CLIENTS: usize = 3;

/// Number of objects that all clients write.
const OBJECTS: u64 = 5;

/// Shared state of all clients.
#[derive(Clone, Debug)]
pub(super) struct Clients {
    pub(super) seam: Seam,
    pub(super) random: Random,
    pub(super) history: OperationLog,
    pub(super) bug: Bug,
    /// The clients stop at this moment.
    pub(super) end: Moment,
    /// The reference count is one more than the number of running clients.
    pub(super) running: Arc<()>,
}

impl Clients {
    /// Starts clients on a member; they end with its process.
    pub(super) fn start(&self, machine: &Machine) {
        let Some(store) = machine.running() else { return };
        let history = match self.bug {
            Bug::WallClocksTrusted => self.history.with_clock(machine.host.seam()),
            _ => self.history.clone(),
        };
        for _ in 0..CLIENTS {
            let client = Self { history: history.clone(), ..self.clone() };
            let store = store.clone();
            drop(machine.host.seam().spawn("client", async move {
                while client.seam.moment() < client.end {
                    let name = format!("n{}", client.random.below(OBJECTS));
                    match client.random.below(2) {
                        0 => client.read(&store, name).await,
                        _ => client.write(&store, name).await,
                    }
                    client.seam.sleep(client.random.between(Duration::ZERO, Duration::from_millis(250))).await;
                }
            }));
        }
    }

    async fn read(&self, store: &Store, name: String) {
        let operation = self.history.begin(OperationKind::Read { name: name.clone(), seen: None });
        if self.bug != Bug::ReadsWithoutBarrier && store.read_barrier().await.is_err() {
            return;
        }
        let view = store.view();
        let found = (view.revision(), view.get(&key(&name)).map(|record| text(record)));
        self.history.end(operation, |kind| {
            if let OperationKind::Read { seen, .. } = kind {
                *seen = Some(found);
            }
        });
    }

    async fn write(&self, store: &Store, name: String) {
        let text = format!("{:x}", self.random.u64());
        let known = store.view().get(&key(&name)).map_or(Revision::ZERO, |record| record.revision);
        let expected = (self.random.below(3) > 0).then_some(known);
        let precondition = expected.map(|expected| match expected {
            Revision::ZERO => Precondition::Absent(key(&name)),
            revision => Precondition::At(key(&name), revision),
        });
        let command = command(self.random.u128(), precondition.into_iter().collect(), vec![put(&name, &text)]);
        let operation = self.history.begin(OperationKind::Write { name, text, expected, outcome: None });
        let Some(result) = self.propose(store, command).await else { return };
        self.history.end(operation, |kind| {
            if let OperationKind::Write { outcome, .. } = kind {
                *outcome = Some(result);
            }
        });
    }

    /// Retries until the outcome is known, like a client with broken connections.
    async fn propose(&self, store: &Store, mut command: Command) -> Option<WriteOutcome> {
        loop {
            let timeout = self.random.between(Duration::from_millis(5), Duration::from_secs(2));
            match self.seam.timeout(timeout, store.propose(command.clone())).await {
                Ok(Ok(applied)) => return Some(WriteOutcome::Applied(Some(applied.revision))),
                Ok(Err(ProposeError::Refused(CommandError::Precondition { current, .. }))) => {
                    return Some(WriteOutcome::Refused(current.map_or(Revision::ZERO, |record| record.revision)));
                }
                Ok(Err(ProposeError::Unavailable { .. } | ProposeError::Full(_))) | Err(_)
                    if self.bug == Bug::AcknowledgedInDoubt =>
                {
                    return Some(WriteOutcome::Applied(None));
                }
                Ok(Err(ProposeError::Unavailable { .. } | ProposeError::Full(_))) | Err(_) => {
                    self.seam.sleep(Duration::from_millis(50)).await;
                }
                // The disk has no power, and the process is about to end.
                Ok(Err(ProposeError::Stopped { .. })) => return None,
                Ok(Err(other)) => panic!("{other}"),
            }
            if self.bug == Bug::RetriesForgotten {
                command.request = store.new_request_id();
            }
        }
    }
}

/// A watcher that reads all events from the beginning, each time from another member.
#[derive(Clone, Debug, Default)]
pub(super) struct Watcher(Arc<Mutex<Vec<Event>>>);

impl Watcher {
    pub(super) fn seen(&self) -> Vec<Event> {
        self.0.lock().clone()
    }

    pub(super) async fn watch(self, seam: Seam, random: Random, machines: Vec<Machine>, bug: Bug) {
        loop {
            let after = self.0.lock().last().map_or(Revision::ZERO, |event| event.revision);
            let machine = &machines[usize::try_from(random.below(machines.len() as u64)).unwrap()];
            if let Some(store) = machine.running() {
                let events = machine.host.call(async move { store.events(after).await });
                if let Ok(Some(events)) = seam.timeout(Duration::from_secs(1), events).await {
                    let missed = usize::from(bug == Bug::EventsMissed && random.below(20) == 0);
                    self.0.lock().extend(events.unwrap().into_iter().skip(missed));
                }
            }
            seam.sleep(Duration::from_millis(10)).await;
        }
    }
}
