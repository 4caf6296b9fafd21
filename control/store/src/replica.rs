//! This member's part in the cluster: runs requests on the leader, here or elsewhere, and holds them while there is
//! none.

mod serve;

use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use api::meta::Revision;
use futures::future::{Either, select};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::error::{ClientWriteError, ForwardToLeader, LinearizableReadError, RaftError};
use openraft::{ReadPolicy, ServerState};
use parking_lot::Mutex;
use seam::Seam;
use tokio::sync::watch;

use crate::command::{AppliedCommand, Command, CommandError};
use crate::error::{ProposeError, RETRY_AFTER};
use crate::format::{FormerCluster, Summary};
use crate::peers::message::{Request, Response};
use crate::peers::{Peer, Peers};
use crate::progress::Observer;
use crate::raft::{EntryOutcome, Proposal, Raft, Types};
use crate::shared_state::SharedState;
use crate::snapshot::IncomingSnapshot;

pub(crate) use serve::listen;

/// Maximum time that a request waits for a leader: several elections.
const HOLD_MAX: Duration = Duration::from_secs(10);

/// Timeout for the leader's response, after which the leader is looked up again.
const LEADER_MAX: Duration = Duration::from_secs(3);

/// Interval at which a missing leader is looked up.
pub(crate) const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A running member of the cluster.
pub(crate) struct Replica {
    pub(crate) seam: Seam,
    pub(crate) shared: Arc<SharedState>,
    pub(crate) raft: Raft,
    pub(crate) peers: Arc<Peers>,
    /// Parameters of the cluster, and the id of this member.
    pub(crate) identity: Summary,
    pub(crate) observer: Observer,
    /// Size of all objects in bytes above which this member, as leader, rejects commands that make the state larger.
    pub(crate) quota: u64,
    /// The cluster before this member was reset, if it was.
    pub(crate) former_cluster: Option<FormerCluster>,
    /// Absolute path of the directory, for messages.
    pub(crate) dir: PathBuf,
    /// Whether this member has applied everything it had before the restart. Until then it may lack writes that it has
    /// acknowledged.
    pub(crate) recovered: watch::Sender<bool>,
    /// Whether this member was removed from the cluster.
    pub(crate) removed: watch::Sender<bool>,
    /// Whether a leader has sent entries or a heartbeat since this was last reset.
    pub(crate) has_heard_leader: AtomicBool,
    /// Held while this member, as leader, changes who is a member. A change of voters has two halves, and the second is not
    /// to be taken for one that an earlier leader left out.
    pub(crate) membership_change: tokio::sync::Mutex<()>,
    /// The snapshot that is being received.
    incoming_snapshot: Mutex<Option<IncomingSnapshot>>,
}

/// A request to the leader failed.
#[derive(Clone, Debug)]
pub(crate) enum LeaderError {
    /// No leader was available within the time limit.
    NoLeader,
    /// The disk of this member, or of the leader, is full.
    Full(String),
    Stopped(String),
}

impl From<LeaderError> for ProposeError {
    fn from(error: LeaderError) -> Self {
        match error {
            LeaderError::NoLeader => Self::Unavailable { retry_after: RETRY_AFTER },
            LeaderError::Full(error) => Self::Full(error),
            LeaderError::Stopped(error) => Self::Stopped { why: error },
        }
    }
}

/// Result of an operation that only the leader can run.
pub(crate) enum LeaderAttempt<T> {
    Done(T),
    /// This member is not the leader; with the leader, if known.
    NotLeader(Option<Peer>),
}

impl Replica {
    pub(crate) fn new(
        seam: Seam,
        raft: Raft,
        peers: Arc<Peers>,
        identity: Summary,
        observer: Observer,
        dir: PathBuf,
    ) -> Self {
        let shared = Arc::clone(&observer.shared);
        let quota = u64::MAX;
        let recovered = watch::Sender::new(false);
        let removed = watch::Sender::new(false);
        let (membership_change, incoming_snapshot) = (tokio::sync::Mutex::default(), Mutex::default());
        Self {
            seam,
            shared,
            raft,
            peers,
            identity,
            observer,
            quota,
            former_cluster: None,
            dir,
            recovered,
            removed,
            has_heard_leader: AtomicBool::new(false),
            membership_change,
            incoming_snapshot,
        }
    }

    /// Proposes a command; works on any member. Waits until this member has applied it, too. A repeated request is
    /// applied once.
    pub(crate) async fn propose(
        &self,
        proposal: &Proposal,
    ) -> Result<Result<AppliedCommand, CommandError>, LeaderError> {
        let request = || Request::Propose(proposal.encoded.clone());
        let parse_response = |response| match response {
            Response::Proposed(outcome) => Ok(outcome),
            other => Err(other),
        };
        match self.on_leader(|| self.propose_as_leader(proposal.clone()), request, parse_response).await? {
            AnsweredBy::Local(outcome) => Ok(outcome),
            AnsweredBy::Leader(outcome) => {
                self.wait_applied(outcome.seen()).await?;
                outcome.into_result(&proposal.command).map_err(|error| LeaderError::Stopped(error.to_string()))
            }
        }
    }

    /// Waits until this member has applied everything that was acknowledged before the call.
    pub(crate) async fn read(&self) -> Result<(), LeaderError> {
        let parse_response = |response| match response {
            Response::Read(revision) => Ok(revision),
            other => Err(other),
        };
        match self.on_leader(|| self.read_index(), || Request::Read, parse_response).await? {
            AnsweredBy::Local(_) => Ok(()),
            AnsweredBy::Leader(revision) => self.wait_applied(revision).await,
        }
    }

    /// Runs an operation on the leader: here if this member leads, else by a request to the leader. Retries until one
    /// succeeds.
    pub(crate) async fn on_leader<H, T, F>(
        &self,
        run_here: impl Fn() -> F,
        request: impl Fn() -> Request,
        parse_response: impl Fn(Response) -> Result<T, Response>,
    ) -> Result<AnsweredBy<H, T>, LeaderError>
    where
        F: Future<Output = Result<LeaderAttempt<H>, LeaderError>>,
    {
        // A leader whose disk is full hands over to another member, if there is one.
        let mut disk_full = None;
        let attempts = async {
            loop {
                let leader = match run_here().await? {
                    LeaderAttempt::Done(result) => return Ok(AnsweredBy::Local(result)),
                    LeaderAttempt::NotLeader(leader) => leader,
                };
                if let Some(leader) = leader {
                    let call = Box::pin(self.peers.call(&leader, request(), LEADER_MAX));
                    let result = match select(call, pin!(self.wait_until_deposed(&leader))).await {
                        Either::Left((result, _)) => result.map(&parse_response),
                        Either::Right(_) => continue,
                    };
                    match result {
                        Ok(Ok(result)) => return Ok(AnsweredBy::Leader(result)),
                        Ok(Err(Response::Full(why))) => disk_full = Some(why),
                        Ok(Err(other)) => {
                            tracing::debug!(?other, leader = leader.address, "request rejected by the presumed leader");
                        }
                        Err(error) => tracing::debug!(%error, leader = leader.address, "no response from the leader"),
                    }
                }
                self.seam.sleep(LEADER_POLL_INTERVAL).await;
            }
        };
        let result = self.seam.timeout(HOLD_MAX, attempts).await;
        result.unwrap_or_else(|_| Err(disk_full.map_or(LeaderError::NoLeader, LeaderError::Full)))
    }

    /// Returns when this member no longer considers `leader` the leader, which may be long before a request times out.
    /// Waits a moment first, since a successor is announced before it leads.
    async fn wait_until_deposed(&self, leader: &Peer) {
        self.seam.sleep(LEADER_POLL_INTERVAL).await;
        let mut metrics = self.raft.server_metrics();
        while metrics.borrow_watched().current_leader == leader.id && metrics.changed().await.is_ok() {}
    }

    /// Whether another member is known to lead.
    pub(crate) fn follows(&self) -> bool {
        let leader = self.raft.server_metrics().borrow_watched().current_leader;
        leader.is_some_and(|leader| leader != self.identity.member)
    }

    /// On the leader: proposes a command.
    async fn propose_as_leader(
        &self,
        proposal: Proposal,
    ) -> Result<LeaderAttempt<Result<AppliedCommand, CommandError>>, LeaderError> {
        if let Some(error) = self.check_quota(&proposal.command) {
            return Ok(LeaderAttempt::Done(Err(error)));
        }
        // The disk is checked first: commands are rejected while it is full, so that a retry doesn't write them twice.
        let written = tokio::select! {
            biased;
            () = self.seam.disk().free_space().exhausted() => return Err(LeaderError::Full(self.disk_full_message())),
            written = Box::pin(self.raft.client_write(proposal)) => written,
        };
        match written {
            Ok(response) => match response.data {
                EntryOutcome::Command(outcome) => Ok(LeaderAttempt::Done(outcome)),
                EntryOutcome::NoCommand => {
                    Err(LeaderError::Stopped("a command was applied as another kind of entry".to_owned()))
                }
            },
            Err(RaftError::APIError(
                ClientWriteError::ForwardToLeader(leader) | ClientWriteError::LogEntryDiscarded(leader),
            )) => Ok(LeaderAttempt::NotLeader(self.leader_peer(leader))),
            Err(error) => Err(self.stopped_error(&error)),
        }
    }

    /// Checks the quota before a command is written to the log. Only the leader rejects, since followers may not know
    /// the current size.
    fn check_quota(&self, command: &Command) -> Option<CommandError> {
        let bytes = self.shared.exceeds_quota(self.quota, command)?;
        let leads = self.raft.server_metrics().borrow_watched().state == ServerState::Leader;
        leads.then_some(CommandError::Quota { bytes, max: self.quota })
    }

    /// On the leader: the revision that all reads from now on must have seen.
    async fn read_index(&self) -> Result<LeaderAttempt<Revision>, LeaderError> {
        match self.raft.get_read_linearizer(ReadPolicy::ReadIndex).await {
            Ok(read) => match read.await_ready(&self.raft).await {
                Ok(_) => Ok(LeaderAttempt::Done(self.shared.view().revision())),
                Err(fatal) => Err(self.stopped_error(&fatal)),
            },
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(leader))) => {
                Ok(LeaderAttempt::NotLeader(self.leader_peer(leader)))
            }
            Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => Ok(LeaderAttempt::NotLeader(None)),
            Err(error @ RaftError::Fatal(_)) => Err(self.stopped_error(&error)),
        }
    }

    /// The leader according to openraft. `None` if that is this member, which has just reported that it doesn't lead.
    pub(crate) fn leader_peer(&self, leader: ForwardToLeader<Types>) -> Option<Peer> {
        let (id, member) = leader.leader_id.zip(leader.leader_node)?;
        (id != self.identity.member).then_some(Peer { id: Some(id), address: member.address })
    }

    /// Waits until this member has published the revision.
    async fn wait_applied(&self, revision: Revision) -> Result<(), LeaderError> {
        let mut published = self.shared.subscribe();
        let result = self.seam.timeout(HOLD_MAX, published.wait_for(|published| *published >= revision)).await;
        match result {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(LeaderError::Stopped("its state was dropped".to_owned())),
            Err(_) if self.raft.metrics().borrow_watched().running_state.is_err() => {
                Err(LeaderError::Stopped(self.shared.failure().unwrap_or_else(|| "it was closed".to_owned())))
            }
            Err(_) => Err(LeaderError::NoLeader),
        }
    }

    /// The message for users while the disk is full.
    pub(crate) fn disk_full_message(&self) -> String {
        let dir = self.dir.display();
        format!("nothing can be written: the disk that holds {dir} is full; writes resume when you free up space")
    }

    pub(crate) fn stopped_error(&self, error: &dyn std::error::Error) -> LeaderError {
        LeaderError::Stopped(self.shared.failure().unwrap_or_else(|| error.to_string()))
    }
}

/// The member that ran an operation: this one or the leader.
pub(crate) enum AnsweredBy<H, T> {
    Local(H),
    Leader(T),
}
