//! Stops the users of volumes for the last changes of a backup: runs their hooks, and freezes them.
//!
//! The node does all of this within one request, so a client that disconnects cannot leave anything frozen. A file lists
//! the containers meanwhile, so that an agent that was killed resumes them at its next start.
//!
//! Sessions wait for each other only if they concern the same namespace, so one tenant's hooks delay no other tenant.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use runtime_contract::{ContainerId, KeyedLocks, RuntimeError};
use seam::{Moment, Task, blocking};
use std_ext::CollectBTree;
use volume_transfer::{TransferError, Writers};

use super::users::{self, FREEZE, Participant, User, VolumeReference};
use super::{PodList, Result, SessionError, docker};
use crate::context::Context;

/// Timeout of a hook in milliseconds: ten minutes.
const HOOK_TIMEOUT_MS: u64 = 600_000;
/// Timeout of a capture during which nothing is frozen.
const UNFROZEN_TIMEOUT: Duration = Duration::from_mins(10);
/// Maximum number of attempts, if containers start or files change during a capture, and the delay between them.
const ATTEMPTS_MAX: usize = 3;
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Time for which the end of a freeze is remembered. It exceeds the timeout of any reasonable probe.
const FREEZE_MEMORY: Duration = Duration::from_hours(1);

/// The freezes of a node.
#[derive(Debug, Default)]
pub struct Freezer {
    /// Locks by namespace, held during hooks and freezes, so that one session does not resume the containers of another.
    /// Locks by container would not do, because the dense pods of a namespace are frozen together.
    turns: KeyedLocks<String>,
    /// Set when the agent stops.
    is_closed: AtomicBool,
    /// The end of each container's latest freeze; `None` while it lasts.
    ends: Mutex<BTreeMap<ContainerId, Option<Moment>>>,
    /// The participants of all sessions, as the record has them.
    recorded: Mutex<Vec<Participant>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

impl Freezer {
    /// Waits for the turn of each namespace. All sessions do so in the same order.
    async fn take_turns(&self, participants: &[Participant]) -> Vec<impl Send + use<>> {
        let namespaces: BTreeSet<&String> =
            participants.iter().map(|participant| &participant.namespace).collect_btree();
        let mut turns = Vec::new();
        for namespace in namespaces {
            turns.push(self.turns.lock(namespace).await);
        }
        turns
    }

    /// Changes the record. It need not be durable, because no container outlives a power failure.
    fn update_record(&self, context: &Context, change: impl FnOnce(&mut Vec<Participant>)) -> std::io::Result<()> {
        let mut recorded = lock(&self.recorded);
        change(&mut recorded);
        if recorded.is_empty() {
            return std::fs::remove_file(record_path(context));
        }
        file_io::write_atomically(&record_path(context), &serde_json::to_vec(&*recorded)?, file_io::OWNER_ONLY)
    }

    fn remove_from_record(&self, context: &Context, participants: &[Participant]) -> std::io::Result<()> {
        self.update_record(context, |recorded| recorded.retain(|it| !participants.contains(it)))
    }

    /// Notes that a freeze of containers has begun, or has ended.
    fn set_end(&self, frozen: &[&Participant], end: Option<Moment>) {
        let mut ends = lock(&self.ends);
        if let Some(now) = end {
            ends.retain(|_, earlier| earlier.is_none_or(|earlier| now.since(earlier) < FREEZE_MEMORY));
        }
        ends.extend(frozen.iter().map(|participant| (participant.id.clone(), end)));
    }

    /// Ends the freezes that are in progress, and refuses further ones, because the agent stops.
    pub async fn close(&self, context: &Context) {
        self.is_closed.store(true, Ordering::SeqCst);
        resume_recorded(context).await;
    }

    fn check_is_open(&self) -> Result<()> {
        let is_open = !self.is_closed.load(Ordering::SeqCst);
        is_open.then_some(()).ok_or_else(|| SessionError::Refused("the node is stopping".into()))
    }

    /// Whether a container has been frozen since a moment. A probe that failed then says nothing about its health.
    pub fn was_frozen_since(&self, container: &ContainerId, moment: Moment) -> bool {
        lock(&self.ends).get(container).is_some_and(|end| end.is_none_or(|end| end >= moment))
    }
}

fn record_path(context: &Context) -> PathBuf {
    context.dir.join("frozen.json")
}

/// Runs blocking work while the users of volumes are stopped. Returns its result, and the duration of the freeze.
pub(super) async fn with_users_stopped<T: Send + 'static>(
    context: &Context,
    pods: &dyn PodList,
    volumes: &[VolumeReference],
    work: impl Fn(Writers, &AtomicBool) -> volume_transfer::Result<T> + Clone + Send + 'static,
) -> Result<(T, Option<Duration>)> {
    let mut attempts = 1;
    loop {
        let users = users::find(context, pods, volumes).await?;
        let active = users.iter().filter(|user| !user.is_paused);
        let participants = active.map(User::participant).collect::<Result<Vec<_>>>()?;
        let turns = context.transfers.freezer.take_turns(&participants).await;
        let outcome = attempt(context, &participants, work.clone()).await;
        drop(turns);

        // A container that has started meanwhile was not frozen, and one that has exited cannot be.
        let now = users::find(context, pods, volumes).await?;
        let is_stable = now.iter().map(|user| &user.id).eq(users.iter().map(|user| &user.id));
        let has_changed = matches!(outcome, Err(SessionError::Transfer(TransferError::Changed(_))));
        match outcome {
            outcome if is_stable && !has_changed => return outcome,
            Err(error) if attempts == ATTEMPTS_MAX => return Err(error),
            Ok(_) if attempts == ATTEMPTS_MAX => {
                return Err(SessionError::Refused("its containers keep starting or exiting: try again later".into()));
            }
            _ => attempts += 1,
        }
        context.seam.sleep(RETRY_DELAY).await;
    }
}

async fn attempt<T: Send + 'static>(
    context: &Context,
    participants: &[Participant],
    work: impl FnOnce(Writers, &AtomicBool) -> volume_transfer::Result<T> + Send + 'static,
) -> Result<(T, Option<Duration>)> {
    let freezer = &context.transfers.freezer;
    if participants.is_empty() {
        return freeze_during(context, participants, work).await;
    }
    if let Err(error) = freezer.update_record(context, |recorded| recorded.extend_from_slice(participants)) {
        lock(&freezer.recorded).retain(|it| !participants.contains(it));
        return Err(error.into());
    }

    let mut outcome = Ok(());
    for participant in participants {
        outcome = outcome.and(run_hook(context, participant, participant.before.as_deref()).await);
    }
    let outcome = match outcome {
        Ok(()) => freeze_during(context, participants, work).await,
        Err(error) => Err(error),
    };

    let finished = run_after_hooks(context, participants).await;
    freezer.remove_from_record(context, participants)?;
    outcome.and_then(|outcome| finished.map(|()| outcome))
}

async fn freeze_during<T: Send + 'static>(
    context: &Context,
    participants: &[Participant],
    work: impl FnOnce(Writers, &AtomicBool) -> volume_transfer::Result<T> + Send + 'static,
) -> Result<(T, Option<Duration>)> {
    let frozen: Vec<&Participant> = participants.iter().filter(|participant| participant.freeze.is_some()).collect();
    let strictest = frozen.iter().min_by_key(|participant| participant.freeze);
    let limit = strictest.and_then(|participant| participant.freeze).unwrap_or(UNFROZEN_TIMEOUT);
    let writers = if frozen.len() == participants.len() { Writers::Stopped } else { Writers::Running };

    context.transfers.freezer.set_end(&frozen, None);
    let started = context.seam.moment();

    let outcome = async {
        for participant in &frozen {
            context.transfers.freezer.check_is_open()?;
            freeze(context, participant).await?;
        }

        // The timeout does not rely on the thread, which a failing disk can block.
        let is_cancelled = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&is_cancelled);
        let result = context.seam.timeout(limit, blocking(move || work(writers, &flag))).await;
        is_cancelled.store(true, Ordering::Relaxed);
        context.transfers.freezer.check_is_open()?;
        Ok(result.map_err(|_| too_slow(strictest.copied(), limit))??)
    };
    let outcome: Result<T> = outcome.await;

    let resumed = resume(context, participants).await;
    let end = context.seam.moment();
    context.transfers.freezer.set_end(&frozen, Some(end));
    resumed.and(outcome).map(|result| (result, strictest.map(|_| end.since(started))))
}

fn too_slow(frozen: Option<&Participant>, limit: Duration) -> SessionError {
    let advice = frozen.map(|participant| format!(": allow a longer freeze with {FREEZE} on {}", participant.owner));
    let limit = api::duration::format(limit);
    SessionError::Refused(format!("the latest changes were not copied within {limit}{}", advice.unwrap_or_default()))
}

async fn freeze(context: &Context, participant: &Participant) -> Result<()> {
    context.runtime.set_paused(&participant.id, true).await.map_err(|error| {
        let advice = match error {
            RuntimeError::Unsupported(_) => format!(": give it backup hooks, and set {FREEZE} to false"),
            _ => String::new(),
        };
        SessionError::Refused(format!("cannot freeze {}: {error}{advice}", participant.owner))
    })
}

/// Resumes all containers, even if that fails for some.
async fn resume(context: &Context, participants: &[Participant]) -> Result<()> {
    let paused_by_user: Vec<_> = docker::containers(context).into_iter().filter(|it| it.is_paused).collect();
    let is_ours = |it: &&Participant| it.freeze.is_some() && paused_by_user.iter().all(|paused| paused.id != it.id);

    let mut outcome = Ok(());
    for participant in participants.iter().filter(is_ours) {
        match context.runtime.set_paused(&participant.id, false).await {
            Ok(()) | Err(RuntimeError::NotFound(_) | RuntimeError::Unsupported(_)) => {}
            Err(error) => outcome = Err(SessionError::Refused(format!("cannot resume {}: {error}", participant.owner))),
        }
    }
    outcome
}

async fn run_after_hooks(context: &Context, participants: &[Participant]) -> Result<()> {
    let mut outcome = Ok(());
    for participant in participants {
        outcome = outcome.and(run_hook(context, participant, participant.after.as_deref()).await);
    }
    outcome
}

async fn run_hook(context: &Context, participant: &Participant, command: Option<&[String]>) -> Result<()> {
    let Some(command) = command else { return Ok(()) };
    let why = match context.runtime.exec_sync(&participant.id, command, HOOK_TIMEOUT_MS).await {
        Ok(outcome) if outcome.code == 0 => return Ok(()),
        Ok(outcome) => format!("exit code {}: {:?}", outcome.code, String::from_utf8_lossy(&outcome.output).trim()),
        Err(error) => error.to_string(),
    };
    Err(SessionError::Refused(format!("the backup hook {command:?} of {} failed: {why}", participant.owner)))
}

/// Resumes the containers of an interrupted freeze, and returns them.
async fn resume_recorded(context: &Context) -> Option<Vec<Participant>> {
    let participants: Vec<Participant> = serde_json::from_slice(&std::fs::read(record_path(context)).ok()?).ok()?;
    if let Err(error) = resume(context, &participants).await {
        tracing::warn!(%error, "cannot resume the containers of an interrupted backup");
    }
    Some(participants)
}

/// Finishes the freezes of an earlier process. The hooks run in a task, so that they do not delay the node's start.
pub(super) async fn recover(context: &Arc<Context>) -> Option<Task> {
    let participants = resume_recorded(context).await?;
    lock(&context.transfers.freezer.recorded).clone_from(&participants);

    let mut namespaces: BTreeMap<String, Vec<Participant>> = BTreeMap::new();
    for participant in participants {
        namespaces.entry(participant.namespace.clone()).or_default().push(participant);
    }
    let mut interrupted = Vec::new();
    for participants in namespaces.into_values() {
        interrupted.push((context.transfers.freezer.take_turns(&participants).await, participants));
    }

    let own = Arc::clone(context);
    Some(context.seam.spawn("hooks of an interrupted backup", async move {
        let finishing = interrupted.into_iter().map(|(turns, participants)| finish(&own, participants, turns));
        futures::future::join_all(finishing).await;
    }))
}

async fn finish(context: &Context, participants: Vec<Participant>, _turns: impl Send) {
    let finished = run_after_hooks(context, &participants).await;
    let removed = context.transfers.freezer.remove_from_record(context, &participants);
    if let Err(error) = finished.and(removed.map_err(Into::into)) {
        tracing::warn!(%error, "cannot finish an interrupted backup");
    }
}
