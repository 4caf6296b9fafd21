//! The state machine as openraft uses it.

use std::io;
use std::sync::Arc;

use api::meta::Epoch;
use futures::{Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine, Snapshot, SnapshotMeta};
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf, StoredMembershipOf};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use seam::{Seam, Worker};
use tokio::sync::{Notify, oneshot};

use super::types::{self, EntryOutcome, LogId, Types};
use crate::checkpoint::{CheckpointPosition, CheckpointRequest};
use crate::format::{Members, Position};
use crate::full_state::FullState;
use crate::shared_state::{EntryAction, SharedState, Urgency};
use crate::timing::LatencyRecorder;

/// Maximum number of entries applied under one lock and published together. It limits how far the newest view lags
/// behind.
const BATCH_MAX: usize = 1_024;

/// The state in a snapshot; `None` if it stays in this member's checkpoint.
pub(crate) type SnapshotData = Option<Box<FullState>>;

/// Implements openraft's state machine on the shared state.
#[derive(Clone)]
pub(crate) struct StateMachine {
    shared: Arc<SharedState>,
    checkpoint: Worker<CheckpointRequest>,
    /// Notified when a checkpoint is due because many events are pending.
    checkpoint_due: Arc<Notify>,
    seam: Seam,
    timing: LatencyRecorder,
}

impl StateMachine {
    pub(crate) fn new(
        shared: Arc<SharedState>,
        checkpoint: Worker<CheckpointRequest>,
        checkpoint_due: Arc<Notify>,
        seam: Seam,
        timing: LatencyRecorder,
    ) -> Self {
        Self { shared, checkpoint, checkpoint_due, seam, timing }
    }

    /// Waits for a checkpoint of everything applied so far, and returns the position it covers.
    async fn checkpoint_now(&self) -> io::Result<CheckpointPosition> {
        let (request, response) = oneshot::channel();
        self.checkpoint.send(request).await.map_err(io::Error::other)?;
        response.await.map_err(io::Error::other)?
    }

    fn apply_batch(&self, entries: &[EntryResponder<Types>]) -> (Vec<EntryOutcome>, Urgency) {
        let members: Vec<Option<Members>> = entries
            .iter()
            .map(|(entry, _)| match &entry.payload {
                EntryPayload::Membership(membership) => Some(types::to_members(Some(entry.log_id.into()), membership)),
                EntryPayload::Blank | EntryPayload::Normal(_) => None,
            })
            .collect();
        let actions = entries.iter().zip(&members).map(|((entry, _), members)| {
            let action = match (&entry.payload, members) {
                (EntryPayload::Normal(proposal), _) => EntryAction::Command(&proposal.command),
                (_, Some(members)) => EntryAction::Members(members),
                (_, None) => EntryAction::NewLeader(Epoch(entry.log_id.leader_id.term)),
            };
            (entry.log_id.into(), action)
        });
        let started = self.seam.moment();
        let (outcomes, urgency) = self.shared.apply(actions);
        self.timing.record(started, self.seam.moment());
        let to_entry_outcome = |outcome: Option<_>| outcome.map_or(EntryOutcome::NoCommand, EntryOutcome::Command);
        (outcomes.into_iter().map(to_entry_outcome).collect(), urgency)
    }
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembershipOf<Types>)> {
        let (applied, members) = self.shared.applied();
        Ok((applied.map(LogId::from), types::to_stored_membership(&members)?))
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        let mut batches = entries.ready_chunks(BATCH_MAX);
        while let Some(batch) = batches.next().await {
            if let Some(reason) = self.shared.failure() {
                return Err(io::Error::other(reason));
            }
            let batch: Vec<_> = batch.into_iter().collect::<io::Result<_>>()?;
            let (outcomes, urgency) = self.apply_batch(&batch);
            // Publish the state before responding, so that writers can read their own writes.
            for ((_, responder), outcome) in batch.into_iter().zip(outcomes) {
                if let Some(responder) = responder {
                    responder.send(outcome);
                }
            }
            match urgency {
                Urgency::None => {}
                Urgency::Now => self.checkpoint_due.notify_one(),
                Urgency::Blocking => drop(self.checkpoint_now().await?),
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMetaOf<Types>, snapshot: SnapshotData) -> io::Result<()> {
        let full_state =
            snapshot.ok_or_else(|| io::Error::other("a snapshot without its state cannot be installed"))?;
        let full_state = FullState { applied: meta.last_log_id.map(Position::from), ..*full_state };
        self.shared.replace(full_state);
        drop(self.checkpoint_now().await?);
        Ok(())
    }

    /// The complete state, for a follower that is too far behind for entries.
    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<Types, SnapshotData>>> {
        let full_state = self.shared.full_state();
        if full_state.applied.is_none() {
            return Ok(None);
        }
        Ok(Some(full_snapshot(full_state)?))
    }
}

impl RaftSnapshotBuilder<Types> for StateMachine {
    type SnapshotData = SnapshotData;

    /// openraft purges the log up to a snapshot, so everything in it must be durable: this writes a checkpoint, and
    /// the snapshot covers exactly that.
    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<Types, SnapshotData>> {
        snapshot(&self.checkpoint_now().await?, None)
    }
}

/// Creates a snapshot from a state received from another member.
pub(crate) fn full_snapshot(full_state: FullState) -> io::Result<SnapshotOf<Types, SnapshotData>> {
    let position = CheckpointPosition { applied: full_state.applied, members: full_state.members.clone() };
    snapshot(&position, Some(Box::new(full_state)))
}

fn snapshot(position: &CheckpointPosition, state: SnapshotData) -> io::Result<SnapshotOf<Types, SnapshotData>> {
    let last_membership = types::to_stored_membership(&position.members)?;
    let meta = SnapshotMeta { last_log_id: position.applied.map(LogId::from), last_membership };
    Ok(Snapshot { meta, snapshot: state })
}
