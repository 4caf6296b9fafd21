//! The public handle to the store.

mod open;
mod startup;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use api::meta::{Epoch, Resource, Revision};
use api::verbs::RevisionTooOld;
use api::view::{Event, View};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use seam::{EncryptionKeys, Seam, Task, Worker};
use tokio::sync::{Semaphore, watch};

use crate::backup::Backup;
use crate::barrier::ReadBarrier;
use crate::checkpoint::CheckpointRequest;
use crate::command::{AppliedCommand, Command, RequestId};
use crate::dir::StoreDir;
use crate::error::{ChangeError, CloseError, OpenError, ProposeError};
use crate::member_id::MemberId;
use crate::members::MemberStatus;
use crate::metrics::StoreMetrics;
use crate::peers::Transport;
use crate::raft::Proposal;
use crate::replica::Replica;
use crate::shared_state::SharedState;

pub use startup::WaitStatus;

/// Configuration of a store.
#[derive(Clone, Debug)]
pub struct StoreConfig {
    /// Directory of this member, created if missing.
    pub dir: PathBuf,
    /// Start mode for a new directory. With an existing one, the member continues in its cluster.
    pub start: Start,
    /// Address for other members; unused without a transport.
    pub address: String,
    /// Connections to and from other members; `None` for a single member.
    pub transport: Option<Arc<dyn Transport>>,
    /// Maximum size of the watch history, in bytes before compression. All members must trim alike, so this limit and the next
    /// two are fixed when the cluster is created; later values are ignored.
    pub history_bytes: u64,
    /// Maximum number of events in the watch history.
    pub history_events: u64,
    /// Maximum number of requests whose retries are recognised.
    pub requests: u64,
    /// Size of all objects in bytes above which this member, as leader, rejects commands that make the state larger.
    pub quota_bytes: u64,
    /// Keys that encrypt the files of the directory, and backups.
    pub keys: EncryptionKeys,
    /// Approximate size of the log in memory and on disk, in bytes. A member that lacks more than a quarter of it
    /// receives a snapshot.
    pub log_bytes: u64,
    /// Receives the status while [`Store::open`] waits for other members, and `None` afterwards.
    pub wait_status: watch::Sender<Option<WaitStatus>>,
}

impl StoreConfig {
    /// The defaults: 256 MiB and 1,000,000 events of history; 65,536 requests, which is seconds of the highest write
    /// rate; 4 GiB of objects, all of which are in memory; no encryption; 8 MiB of log.
    #[must_use]
    pub fn new(dir: PathBuf) -> Self {
        Self {
            dir,
            start: Start::Bootstrap,
            address: String::new(),
            transport: None,
            history_bytes: 256 << 20,
            history_events: 1_000_000,
            requests: 65_536,
            quota_bytes: 4 << 30,
            keys: EncryptionKeys::none(),
            log_bytes: 8 << 20,
            wait_status: watch::Sender::new(None),
        }
    }
}

/// Start of a member with a new directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Start {
    /// Creates a cluster with this member.
    Bootstrap,
    /// Joins the cluster whose members have these addresses. A member whose disk was wiped does the same: it gets a
    /// new id, and the old one is removed.
    Join(Vec<String>),
}

/// Id of the member that creates a cluster.
pub const FIRST_MEMBER: MemberId = 1;

/// Longest command in bytes: ten objects of maximum size, or the bindings of a thousand large pods.
const COMMAND_BYTES_MAX: usize = 16 << 20;

/// Maximum number of proposals in flight; further ones wait. It limits the memory of the log's queues.
const IN_FLIGHT_MAX: usize = 4_096;

/// Time limit for the last writes of a store that is closed. Files are synced for the last time, which can take half a
/// minute on a disk that others keep busy.
const CLOSE_MAX: Duration = Duration::from_secs(60);

/// Handle to one member's store. Cheap to clone. The store runs until [`Store::close`], or until the last handle is
/// dropped.
///
/// Reads take a snapshot, the [`View`], and never wait for writes. Writes of all handles go through one log, which
/// determines their order.
#[derive(Clone, Debug)]
pub struct Store {
    member: Arc<StoreInner>,
}

/// Shared state of all handles.
struct StoreInner {
    seam: Seam,
    shared: Arc<SharedState>,
    replica: Arc<Replica>,
    barrier: ReadBarrier,
    leadership: watch::Sender<Option<Epoch>>,
    in_flight: Semaphore,
    metrics: StoreMetrics,
    keys: EncryptionKeys,
    tasks: BackgroundTasks,
    /// Taken by the first call of [`Store::close`].
    disk: Mutex<Option<OpenFiles>>,
}

/// Resources that use the directory.
struct OpenFiles {
    checkpoint: Worker<CheckpointRequest>,
    log_ended: futures::future::BoxFuture<'static, ()>,
    dir: StoreDir,
}

impl std::fmt::Debug for StoreInner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Store").field("view", &self.shared.view()).finish_non_exhaustive()
    }
}

/// Background tasks, aborted when this is dropped.
#[derive(Debug, Default)]
struct BackgroundTasks(Vec<Task>);

impl Drop for BackgroundTasks {
    fn drop(&mut self) {
        self.0.iter().for_each(Task::abort);
    }
}

impl Store {
    /// Opens the store, whose directory is created if missing. Returns once this member has recovered: a single member
    /// then leads, any other one follows.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub fn open(config: StoreConfig, seam: Seam) -> BoxFuture<'static, Result<Self, OpenError>> {
        Box::pin(open::open(config, seam))
    }

    /// The newest applied state.
    #[must_use]
    pub fn view(&self) -> View {
        self.member.shared.view()
    }

    /// A view with the objects of a resource at exactly this revision, if the history reaches back to it. Those of other
    /// resources may be newer. Used for the next page of a list.
    pub async fn view_at(&self, resource: &Resource, revision: Revision) -> Option<View> {
        self.member.shared.view_at(self.member.seam.moment(), resource, revision).await
    }

    /// A backup of all objects as of now, encrypted if the store is. Later writes are not included.
    #[must_use]
    pub fn backup(&self) -> Backup {
        let StoreInner { seam, replica, keys, .. } = &*self.member;
        Backup::new(
            replica.identity.cluster,
            self.view(),
            seam.now().as_second(),
            (keys.clone(), seam.random().clone()),
        )
    }

    /// Proposes a command; works on any member. Returns once it is durable on a majority and applied here. An election
    /// delays it. Dropping the future doesn't cancel the command; propose it again with the same request id to learn
    /// its outcome.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub async fn propose(&self, command: impl Into<Arc<Command>>) -> Result<AppliedCommand, ProposeError> {
        let started = self.member.seam.moment();
        let pending = self.member.metrics.begin_proposal();
        let outcome = self.propose_unmeasured(command.into()).await;
        pending.end(&outcome, started, self.member.seam.moment());
        outcome
    }

    async fn propose_unmeasured(&self, command: Arc<Command>) -> Result<AppliedCommand, ProposeError> {
        let proposal = Proposal::new(command).map_err(|error| ProposeError::Stopped { why: error.to_string() })?;
        let bytes = proposal.encoded.len();
        if bytes > COMMAND_BYTES_MAX {
            return Err(ProposeError::TooLarge { bytes, max: COMMAND_BYTES_MAX });
        }
        let Ok(_slot) = self.member.in_flight.acquire().await else { return Err(closed()) };
        Ok(self.member.replica.propose(&proposal).await??)
    }

    /// Returns the events after a revision, oldest first, in whole revisions and limited in number. Waits if there are
    /// none yet.
    ///
    /// # Errors
    /// When the history no longer reaches back to `after`.
    pub async fn events(&self, after: Revision) -> Result<Vec<Event>, RevisionTooOld> {
        let mut newest = self.subscribe();
        loop {
            let events = self.member.shared.events(after).await?;
            if !events.is_empty() || newest.wait_for(|newest| *newest > after).await.is_err() {
                return Ok(events);
            }
        }
    }

    /// A revision up to which no object of a resource has changed after the given one. A watch that is far behind goes on
    /// from there, and need not read the events of other resources.
    #[must_use]
    pub fn unchanged_until(&self, resource: &Resource, after: Revision) -> Revision {
        self.member.shared.unchanged_until(&resource.prefix(), after)
    }

    /// Publishes the newest applied revision.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<Revision> {
        self.member.shared.subscribe()
    }

    /// `Some` while this member leads and has applied everything that earlier leaders have committed.
    #[must_use]
    pub fn leadership(&self) -> watch::Receiver<Option<Epoch>> {
        self.member.leadership.subscribe()
    }

    /// Whether the cluster has a leader, as far as this member knows.
    #[must_use]
    pub fn has_leader(&self) -> bool {
        self.member.leadership.borrow().is_some() || self.member.replica.follows()
    }

    /// Waits until this member has applied everything that was acknowledged before the call. Afterwards
    /// [`Store::view`] is a linearizable read.
    ///
    /// # Errors
    /// [`ProposeError::Unavailable`] if there is no leader, [`ProposeError::Stopped`] if the store was closed.
    pub async fn read_barrier(&self) -> Result<(), ProposeError> {
        self.member.barrier.wait(&self.member.replica).await
    }

    /// The reason if this member can't write: its disk has failed, or is full.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        self.member.replica.failure()
    }

    /// All members known to this one, with their progress and latencies.
    pub fn members(&self) -> BoxFuture<'_, Vec<MemberStatus>> {
        Box::pin(self.member.replica.members())
    }

    /// Returns the IDs of the voters once they differ from `known`; never if the store has stopped.
    pub async fn wait_for_other_voters(&self, known: &BTreeSet<MemberId>) -> BTreeSet<MemberId> {
        self.member.replica.wait_for_other_voters(known).await
    }

    /// Id of this member.
    #[must_use]
    pub fn id(&self) -> MemberId {
        self.member.replica.identity.member
    }

    /// Returns when this member has been removed from the cluster.
    pub async fn wait_until_removed(&self) {
        self.member.replica.wait_until_removed().await;
    }

    /// Removes a member from the cluster. It can only return with a new directory and a new id. Returns once a
    /// majority of the others has the change.
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub fn remove_member(&self, id: MemberId) -> BoxFuture<'_, Result<(), ChangeError>> {
        Box::pin(self.member.replica.remove(id))
    }

    /// Creates an id for one request and all its retries.
    #[must_use]
    pub fn new_request_id(&self) -> RequestId {
        RequestId(self.member.seam.random().u128())
    }

    /// Stops this member cleanly: writes a last checkpoint and unlocks the directory. A leader transfers its
    /// leadership first. Other handles find the store stopped; a second call does nothing.
    ///
    /// # Errors
    /// See [`CloseError`].
    pub fn close(self) -> BoxFuture<'static, Result<(), CloseError>> {
        Box::pin(async move {
            let member = &*self.member;
            let disk = member.disk.lock().take();
            let Some(OpenFiles { checkpoint, log_ended, dir }) = disk else { return Ok(()) };
            member.replica.transfer_leadership().await;
            member.in_flight.close();
            // A write that waits for free space would block the workers' end.
            member.seam.disk().free_space().set_wait_when_full(false);
            for task in &member.tasks.0 {
                task.abort();
                task.ended().await;
            }
            let close_error = |operation, source| CloseError { operation, source };
            member
                .replica
                .raft
                .shutdown()
                .await
                .map_err(|error| close_error("stop the replicated log", std::io::Error::other(error)))?;
            member.leadership.send_replace(None);
            let (request, response) = tokio::sync::oneshot::channel();
            let checkpoint_operation = "write the last checkpoint";
            checkpoint
                .send(request)
                .await
                .map_err(|stopped| close_error(checkpoint_operation, std::io::Error::other(stopped)))?;
            let written =
                response.await.map_err(|error| close_error(checkpoint_operation, std::io::Error::other(error)))?;
            let stopped = async {
                checkpoint.finish().await;
                log_ended.await;
            };
            let timeout_error = |elapsed| {
                let source = std::io::Error::new(std::io::ErrorKind::TimedOut, elapsed);
                close_error("wait for the disk's threads to end", source)
            };
            member.seam.timeout(CLOSE_MAX, stopped).await.map_err(timeout_error)?;
            drop(dir);
            drop(written.map_err(|source| close_error(checkpoint_operation, source))?);
            Ok(())
        })
    }
}

fn closed() -> ProposeError {
    ProposeError::Stopped { why: "it was closed".to_owned() }
}

#[cfg(test)]
mod compatibility_tests;
#[cfg(test)]
mod tests;
