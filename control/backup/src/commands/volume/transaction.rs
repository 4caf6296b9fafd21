//! Gives several volumes new directories: all of them or none, wherever the command is interrupted.
//!
//! 1. Each volume gets the annotation of a transfer, the first volume (the *leader*) first. Their pods stop.
//! 2. The nodes stage the new files as spare copies. A restore over live data does this before step 1.
//! 3. One write to the leader commits the transaction, or aborts it.
//! 4. After a commit, each volume is switched to its copy, the leader last. Only then can a pod use that volume again.
//! 5. The former directories are kept as replaced copies, or deleted.
//!
//! Any command can [`resolve`] a transaction from the annotations and the nodes alone. A volume whose leader is no longer
//! in the transaction belongs to an aborted one.

use std::time::Duration;

use anyhow::Context;
use api::storage::{Location, Transfer, TransferKind};
use serde_json::Value;
use volume_transfer::{CopyRequest, Retention, Session, Staging, TransferProgress, VolumeState};

use super::pods::{self, PodStopper};
use super::transfer::{ClaimVolume, Participation, Phase, VOLUMES_PATH, VolumeObject, volume_path};
use super::{new_id, warn};
use crate::cluster::{Cluster, StorageNode};

/// Decides whether a volume in a state may be replaced.
pub(super) type Check<'a> = &'a dyn Fn(&VolumeState) -> anyhow::Result<()>;
/// Uploads the new files of the member at a position.
pub(super) type Fill<'a> = &'a mut dyn FnMut(usize, &Session) -> anyhow::Result<()>;

/// A volume with its new directory.
pub(super) struct Member<'a> {
    pub(super) volume: ClaimVolume<'a>,
    pub(super) target: StorageNode,
    /// ID of the spare copy with the new files.
    pub(super) copy: String,
    /// The new directory's path once it is in use.
    pub(super) path: String,
    /// ID of the backup that the files come from.
    pub(super) backup: Option<String>,
}

impl<'a> Member<'a> {
    /// A member whose copy has yet to be staged.
    pub(super) fn new(volume: ClaimVolume<'a>, target: &StorageNode, backup: Option<String>) -> Self {
        let copy = new_id();
        Self { path: format!("{}/{}_{copy}", target.root, volume.name), volume, target: target.clone(), copy, backup }
    }
}

/// The point at which a transaction stages its copies.
pub(super) enum Source<'a> {
    /// While the pods still run, so that they are down only for the switch.
    BeforeStop(Fill<'a>),
    /// After the pods have stopped, because the volumes must not change meanwhile.
    AfterStop(Fill<'a>),
    /// The copies exist.
    Existing,
}

/// A change of volumes in one namespace.
pub(super) struct Transaction<'a> {
    pub(super) id: String,
    pub(super) kind: TransferKind,
    pub(super) members: Vec<Member<'a>>,
    /// Time for which the former files are kept.
    pub(super) keep: Duration,
    pub(super) stopper: PodStopper<'a>,
}

/// Returns the terms on which a transaction's former files are kept.
pub(super) fn retention(transaction: &str, volumes: usize, keep: Duration) -> Retention {
    Retention { transaction: transaction.to_owned(), volumes, seconds: keep.as_secs().try_into().unwrap_or(u32::MAX) }
}

impl Transaction<'_> {
    /// Runs the transaction. After an error, the volumes have their former data, unless the error says otherwise.
    pub(super) fn run(&self, check: Check<'_>, mut source: Source<'_>) -> anyhow::Result<()> {
        let Some(leader) = self.members.first().map(|member| &member.volume) else { return Ok(()) };
        // Whatever can be refused is refused before any pod stops.
        self.check_volumes(check)?;
        for Member { volume, target, .. } in &self.members {
            volume.cluster.session(target)?;
            volume.cluster.node(&volume.node()?)?.map(|node| volume.cluster.session(&node)).transpose()?;
        }
        self.stopper.check(&self.members)?;

        // Pods stay away from a volume that is about to be blocked again.
        let blocked: Vec<String> = self.members.iter().map(|member| member.volume.name.clone()).collect();
        let intent = if matches!(source, Source::BeforeStop(_)) { Intent::Cancel } else { Intent::TakeOver(&blocked) };
        self.members.iter().try_for_each(|member| resolve(&member.volume, intent).map(drop))?;

        let attempt = self.attempt(leader, check, &mut source);
        let objects = self.members.iter().map(|member| leader.cluster.find(&volume_path(&member.volume.name)));
        let resolved = objects.collect::<Result<Vec<_>, _>>().map_err(Into::into).and_then(|objects| {
            resolve_transaction(
                leader.cluster,
                &self.id,
                &objects.into_iter().flatten().collect::<Vec<_>>(),
                Intent::Cancel,
            )
        });
        if attempt.is_err() && resolved.is_ok() {
            self.release_after_failure();
        }

        let command = format!("bireme volume cancel {} -n {}", leader.claim, leader.namespace);
        match (self.verify(), attempt, resolved) {
            (Ok(()), _, Ok(_)) => {}
            (Ok(()), _, Err(error)) => warn(&format!("{error:#}: run `{command}` to try that again")),
            (Err(_), Err(error), Ok(_)) | (Err(error), Ok(()), Ok(_)) => return Err(error),
            (Err(_), Ok(()), Err(error)) => {
                anyhow::bail!("the switch to the new data has begun, so run `{command}` to finish it: {error:#}")
            }
            (Err(_), Err(error), Err(other)) => {
                anyhow::bail!("{error:#}; the cleanup failed too, so run `{command}`: {other:#}")
            }
        }
        Ok(())
    }

    fn check_volumes(&self, check: Check<'_>) -> anyhow::Result<()> {
        self.for_each_member(&mut |_, member| check(&member.volume.state()?))
    }

    /// Stops at the first failure, and names its volume if there are several.
    fn for_each_member(&self, work: &mut dyn FnMut(usize, &Member<'_>) -> anyhow::Result<()>) -> anyhow::Result<()> {
        for (position, member) in self.members.iter().enumerate() {
            match work(position, member) {
                Err(error) if self.members.len() > 1 => return Err(error.context(member.volume.display_name())),
                outcome => outcome?,
            }
        }
        Ok(())
    }

    /// Runs the steps up to the commit.
    fn attempt(&self, leader: &ClaimVolume<'_>, check: Check<'_>, source: &mut Source<'_>) -> anyhow::Result<()> {
        let sessions = if let Source::BeforeStop(fill) = source { self.stage(*fill)? } else { Vec::new() };
        if !sessions.is_empty() {
            self.stopper.check(&self.members)?;
        }

        let retention = retention(&self.id, self.members.len(), self.keep);
        for member in &self.members {
            let (retention, copy, backup) = (retention.clone(), member.copy.clone(), member.backup.clone());
            let participation =
                Participation { retention, leader: leader.name.clone(), phase: Phase::Open, copy, backup };
            member.volume.begin(&self.transfer(member), &participation)?;
        }
        // From here on, the annotations keep the nodes from deleting the copies.
        drop(sessions);

        self.stopper.stop(&self.members)?;
        self.check_volumes(check)?;
        if let Source::AfterStop(fill) = source {
            self.stage(*fill)?;
        }

        self.for_each_member(&mut |_, member| {
            let progress = member.volume.progress(&self.transfer(member), &member.copy)?;
            anyhow::ensure!(progress != TransferProgress::Pending, "another command has deleted the new copy");
            Ok(())
        })?;
        let outcome = leader.decide(&self.id, Phase::Committed)?;
        anyhow::ensure!(outcome == Some(Phase::Committed), "another command has cancelled this one");
        Ok(())
    }

    fn transfer(&self, member: &Member<'_>) -> Transfer {
        Transfer { kind: self.kind, to: Location { node: member.target.name.clone(), path: member.path.clone() } }
    }

    /// Stages the copies. The nodes keep other commands from deleting them for as long as the returned sessions last.
    fn stage(&self, fill: Fill<'_>) -> anyhow::Result<Vec<Session>> {
        let (mut sessions, mut last_node) = (Vec::<Session>::new(), String::new());
        self.for_each_member(&mut |position, Member { volume, target, copy, .. }| {
            // An earlier session may have been idle for too long.
            let reused = sessions.pop_if(|_| last_node == target.name);
            let session = reused.map_or_else(|| volume.cluster.session(target), Ok)?;
            last_node.clone_from(&target.name);
            session.change_copies(CopyRequest::DeleteStaged(volume.id()))?;

            let staging =
                Staging { id: copy.clone(), volume: volume.id(), is_restore: self.kind == TransferKind::Restore };
            session.begin_upload(staging)?;
            fill(position, &session)?;
            session.finish_upload()?;
            sessions.push(session);
            Ok(())
        })?;
        Ok(sessions)
    }

    /// Cleans up what the annotations of this transaction do not cover, because it failed before it had set them.
    fn release_after_failure(&self) {
        for Member { volume, target, .. } in &self.members {
            let was_taken_over =
                volume.read().is_ok_and(|it| it.participation.is_some_and(|it| it.phase == Phase::Aborted));
            if was_taken_over && let Err(error) = resolve(volume, Intent::Cancel) {
                warn(&format!("cannot release {}: {error:#}", volume.display_name()));
            }
            volume.delete_staged_copies_on(&target.name);
        }
    }

    /// Checks that each volume now has its new directory, and that its node would give that to a pod.
    fn verify(&self) -> anyhow::Result<()> {
        self.for_each_member(&mut |_, Member { volume, path, .. }| {
            anyhow::ensure!(volume.read()?.path() == path, "another command has changed the volume meanwhile");
            let state = volume.state().context("the volume has been switched, but cannot be checked")?;
            anyhow::ensure!(state.exists, "the new directory is lost: {}", state.loss.unwrap_or_default());
            Ok(())
        })
    }
}

/// The treatment of a transaction that has not been committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Intent<'a> {
    /// Leave it alone.
    Finish,
    /// Abort it.
    Cancel,
    /// Abort it, but keep pods from the PersistentVolumes with these names.
    TakeOver(&'a [String]),
}

/// The result of [`resolve`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Resolution {
    /// No volume was released.
    Idle,
    /// The volumes have their former data.
    Aborted,
    /// The volumes have their new data.
    Committed,
}

/// Ends the transaction that a volume is in, for all its volumes.
pub(super) fn resolve(volume: &ClaimVolume<'_>, intent: Intent<'_>) -> anyhow::Result<Resolution> {
    let object = volume.read()?;
    let resolution = match (&object.participation, &object.volume.transfer) {
        (Some(it), _) => {
            let objects = volume.cluster.list(VOLUMES_PATH)?;
            return resolve_transaction(volume.cluster, &it.retention.transaction, &objects, intent);
        }
        (None, Some(_)) if intent == Intent::Finish => return Ok(Resolution::Idle),
        (None, Some(_)) => volume.release_without_transaction().map(|()| Resolution::Aborted)?,
        (None, None) => Resolution::Idle,
    };
    pods::evict_misplaced(volume)?;
    volume.clean_up().map(|()| resolution)
}

/// Finishes all transactions of a cluster that have been committed.
pub(super) fn finish_all(cluster: &Cluster) -> anyhow::Result<()> {
    for object in cluster.list(VOLUMES_PATH)?.iter().map(VolumeObject::of).filter(|it| it.participation.is_some()) {
        let volume = ClaimVolume::of(cluster, &object.volume);
        if let Err(error) = resolve(&volume, Intent::Finish) {
            warn(&format!("{} has an unfinished move or restore: {error:#}", volume.display_name()));
        }
    }
    Ok(())
}

/// Ends a transaction, whose PersistentVolumes are all among `objects`.
fn resolve_transaction(
    cluster: &Cluster,
    id: &str,
    objects: &[Value],
    intent: Intent<'_>,
) -> anyhow::Result<Resolution> {
    let mut members: Vec<VolumeObject> = objects.iter().map(VolumeObject::of).collect();
    members.retain(|object| object.participation.as_ref().is_some_and(|it| it.retention.transaction == id));
    members.sort_by_key(|object| object.participation.as_ref().is_some_and(|it| it.leader == object.volume.name));
    let pending: Vec<&VolumeObject> = members.iter().filter(|object| object.pending_in(id).is_some()).collect();

    let (resolution, outcome) = match outcome(cluster, id, &members, intent)? {
        None => return Ok(Resolution::Idle),
        Some(Phase::Committed) => (Resolution::Committed, commit(cluster, id, &pending)),
        Some(_) => (Resolution::Aborted, abort(cluster, id, &pending, intent)),
    };

    let mut cleanup = Ok(());
    for volume in members.iter().map(|object| ClaimVolume::of(cluster, &object.volume)) {
        cleanup = cleanup.and(pods::evict_misplaced(&volume)).and(volume.clean_up());
    }
    outcome.and(cleanup).map(|()| resolution)
}

/// Decides a transaction, whose leader comes last. Returns `None` if it stays open.
fn outcome(cluster: &Cluster, id: &str, members: &[VolumeObject], intent: Intent<'_>) -> anyhow::Result<Option<Phase>> {
    let has_phase =
        |phase| members.iter().any(|object| object.participation.as_ref().is_some_and(|it| it.phase == phase));
    if let Some(phase) = [Phase::Committed, Phase::Aborted].into_iter().find(|phase| has_phase(*phase)) {
        return Ok((phase == Phase::Committed || intent != Intent::Finish).then_some(phase));
    }

    // A control plane that was restored from a backup may have forgotten the commit. The nodes have not.
    let mut was_committed = false;
    for object in members {
        let Some((transfer, participation)) = object.pending_in(id) else { continue };
        let volume = ClaimVolume::of(cluster, &object.volume);
        match volume.progress(transfer, &participation.copy) {
            Ok(progress) => was_committed |= progress == TransferProgress::Active,
            // Pods may return to their volume while the node with the new copy is down.
            Err(_) if intent == Intent::Finish || volume.state().is_ok_and(|state| state.exists) => {}
            Err(error) => return Err(error),
        }
    }
    if intent == Intent::Finish && !was_committed {
        return Ok(None);
    }

    let phase = if was_committed { Phase::Committed } else { Phase::Aborted };
    let is_leader =
        |object: &&VolumeObject| object.pending_in(id).is_some_and(|(_, it)| it.leader == object.volume.name);
    let decided = members.last().filter(is_leader).map(|it| ClaimVolume::of(cluster, &it.volume).decide(id, phase));
    Ok(Some(decided.transpose()?.flatten().unwrap_or(phase)))
}

/// Switches volumes, the leader last. It stops at a node that does not answer, so that the outcome stays on record.
fn commit(cluster: &Cluster, id: &str, pending: &[&VolumeObject]) -> anyhow::Result<()> {
    let mut lost = Vec::new();
    for object in pending {
        let volume = ClaimVolume::of(cluster, &object.volume);
        let Err(error) = volume.switch(id) else { continue };
        let Some((transfer, participation)) = object.pending_in(id) else { continue };

        if !volume.progress(transfer, &participation.copy).is_ok_and(|it| it == TransferProgress::Pending) {
            return Err(error.context(format!("cannot switch {}", volume.display_name())));
        }
        volume.release(id)?;
        lost.push(volume.display_name());
    }
    anyhow::ensure!(
        lost.is_empty(),
        "the new copies of {} are lost: restore the workload's volumes again",
        lost.join(", ")
    );
    Ok(())
}

/// Releases volumes, and deletes their staged copies.
fn abort(cluster: &Cluster, id: &str, pending: &[&VolumeObject], intent: Intent<'_>) -> anyhow::Result<()> {
    for object in pending {
        let volume = ClaimVolume::of(cluster, &object.volume);
        let Some((transfer, participation)) = object.pending_in(id) else { continue };

        // The staged copy of a move is the only one if the original has been lost meanwhile.
        let is_staged =
            || volume.progress(transfer, &participation.copy).is_ok_and(|it| it == TransferProgress::Staged);
        if transfer.kind == TransferKind::Move && is_staged() && !volume.state()?.exists {
            warn(&format!(
                "{} has lost its directory, so it gets the copy on node {}",
                volume.display_name(),
                transfer.to.node
            ));
            volume.switch(id)?;
        } else if matches!(intent, Intent::TakeOver(names) if names.contains(&volume.name)) {
            volume.decide(id, Phase::Aborted)?;
        } else {
            volume.release(id)?;
            volume.delete_staged_copies_on(&transfer.to.node);
        }
    }
    Ok(())
}
