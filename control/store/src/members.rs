//! Membership of the cluster: joining, promotion, removal, and transfer of leadership.

mod addresses;
mod health;
mod voters;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::error::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::{ChangeMembers, ServerState};

use crate::error::{ChangeError, ProposeError};
use crate::format::Summary;
use crate::member_id::MemberId;
use crate::peers::message::{Request, Response};
use crate::peers::{Peer, Peers, unexpected_response};
use crate::progress::Progress;
use crate::raft::Member;
use crate::replica::{AnsweredBy, LEADER_POLL_INTERVAL, LeaderAttempt, LeaderError, Replica};

pub(crate) use addresses::{ANNOUNCE_INTERVAL, Announcer, announce_to_late_members, announce_while_leaderless};
pub use health::MemberProblem;

/// Timeout for the progress of another member.
const PROGRESS_MAX: Duration = Duration::from_millis(500);

/// Interval at which learners are checked.
const PROMOTE_EVERY: Duration = Duration::from_millis(100);

/// Maximum time that a stopping leader waits for its successor.
const HANDOVER_MAX: Duration = Duration::from_secs(2);

/// Timeout for notifying a removed member.
const DISMISSAL_MAX: Duration = Duration::from_secs(5);

/// Interval at which a full disk is checked.
const FULL_EVERY: Duration = Duration::from_secs(1);

/// Timeout of one attempt to join: two membership changes.
const JOIN_MAX: Duration = Duration::from_secs(12);

/// Time between two rounds over all known addresses.
const JOIN_RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Status of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberStatus {
    /// Id of the member.
    pub id: MemberId,
    /// Address for other members.
    pub address: String,
    /// Role in the cluster.
    pub role: Role,
    /// Progress and latencies; `None` if the member doesn't respond or can't write.
    pub progress: Option<Progress>,
    /// The reason if `progress` is missing.
    pub problem: Option<MemberProblem>,
    /// Index of the last entry that it has confirmed as durable, which only the leader knows.
    pub acknowledged: Option<u64>,
}

/// Role of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Decides the order of writes.
    Leader,
    /// Votes, and counts for the majority that makes writes durable.
    Voter,
    /// Receives the log, and becomes a voter once it has caught up.
    Learner,
}

impl Replica {
    /// Returns all members with their progress.
    pub(crate) async fn members(&self) -> Vec<MemberStatus> {
        let (membership, committed, leader) = {
            let metrics = self.raft.server_metrics();
            let metrics = metrics.borrow_watched();
            let committed = Arc::clone(&metrics.committed_membership_config);
            (Arc::clone(&metrics.membership_config), committed, metrics.current_leader)
        };
        let voters = voters::settled(committed.membership());
        join_all(membership.nodes().map(async |(id, member)| {
            let role = match id {
                id if Some(*id) == leader => Role::Leader,
                id if voters.contains(id) => Role::Voter,
                _ => Role::Learner,
            };
            let report = self.progress(*id, &member.address, PROGRESS_MAX).await;
            let (progress, problem) = (report.as_ref().ok().copied(), report.err());
            MemberStatus {
                id: *id,
                address: member.address.clone(),
                role,
                progress,
                problem,
                acknowledged: self.acknowledged(*id),
            }
        }))
        .await
    }

    /// Removes a member; works on any member.
    pub(crate) async fn remove(&self, id: MemberId) -> Result<(), ChangeError> {
        let was_member = self.raft.server_metrics().borrow_watched().membership_config.get_node(&id).is_some();
        // The leader checks too, but there may be none.
        if was_member {
            self.check_removal(id).await?;
        }

        match self.on_leader(|| self.remove_as_leader(id), || Request::Remove(id), expect_changed).await {
            // A leader that was deposed meanwhile may have removed it.
            Ok(AnsweredBy::Local(Err(ChangeError::Unknown(_))) | AnsweredBy::Leader(Err(ChangeError::Unknown(_))))
                if was_member =>
            {
                Ok(())
            }
            Ok(AnsweredBy::Local(removed) | AnsweredBy::Leader(removed)) => removed,
            Err(error) => Err(ChangeError::Undecided(ProposeError::from(error).to_string())),
        }
    }

    /// Returns the voters once they differ from `known`.
    pub(crate) async fn wait_for_other_voters(&self, known: &BTreeSet<MemberId>) -> BTreeSet<MemberId> {
        let mut metrics = self.raft.server_metrics();
        loop {
            let voters = voters::settled(metrics.borrow_watched().committed_membership_config.membership());
            if voters != *known {
                return voters;
            }
            if metrics.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Returns when this member has been removed from the cluster.
    pub(crate) async fn wait_until_removed(&self) {
        if self.removed.subscribe().wait_for(|removed| *removed).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// On the leader: removes a member.
    pub(crate) async fn remove_as_leader(
        &self,
        id: MemberId,
    ) -> Result<LeaderAttempt<Result<(), ChangeError>>, LeaderError> {
        // Two removals that are each safe may not be safe together, so the check is part of the turn.
        let _turn = self.membership_change.lock().await;
        let membership = Arc::clone(&self.raft.server_metrics().borrow_watched().membership_config);
        let Some(member) = membership.get_node(&id) else {
            return Ok(LeaderAttempt::Done(Err(ChangeError::Unknown(id))));
        };
        let ids = BTreeSet::from([id]);
        let change = match membership.voter_ids().any(|voter| voter == id) {
            true if membership.voter_ids().count() == 1 => return Ok(LeaderAttempt::Done(Err(ChangeError::Last(id)))),
            true => ChangeMembers::RemoveVoters(ids),
            false => ChangeMembers::RemoveNodes(ids),
        };

        if !self.follows()
            && let Err(refusal) = self.check_removal(id).await
        {
            tracing::warn!(%refusal, "member removal refused");
            return Ok(LeaderAttempt::Done(Err(refusal)));
        }

        let changed = self.change_membership_in_turn(change).await?;
        if matches!(changed, LeaderAttempt::Done(Ok(()))) {
            if id == self.identity.member {
                self.removed.send_replace(true);
            } else {
                self.notify_removed(Peer { id: Some(id), address: member.address.clone() });
            }
        }
        Ok(changed)
    }

    /// Notifies a member of its removal, since it receives no more entries that would say so.
    fn notify_removed(&self, member: Peer) {
        let peers = Arc::clone(&self.peers);
        drop(self.seam.spawn("dismissal", async move {
            if let Err(error) = peers.call(&member, Request::Dismissed, DISMISSAL_MAX).await {
                tracing::info!(%error, id = member.id, "cannot notify the removed member");
            }
        }));
    }

    /// Adds a member on its behalf; works on any member.
    pub(crate) async fn forward_join(&self, id: MemberId, address: String) -> Response {
        let request = || Request::Join { id, address: address.clone() };
        match self.on_leader(|| self.add_as_leader(id, &address), request, expect_changed).await {
            Ok(AnsweredBy::Local(result) | AnsweredBy::Leader(result)) => Response::Changed(result),
            Err(_) => Response::NotLeading,
        }
    }

    /// On the leader: adds a member. One whose disk was wiped has a new id at the same address; its old id is removed
    /// for good.
    async fn add_as_leader(
        &self,
        id: MemberId,
        address: &str,
    ) -> Result<LeaderAttempt<Result<(), ChangeError>>, LeaderError> {
        let (membership, is_leader) = {
            let metrics = self.raft.server_metrics();
            let metrics = metrics.borrow_watched();
            (Arc::clone(&metrics.membership_config), metrics.state == ServerState::Leader)
        };
        let nodes = BTreeMap::from([(id, Member { address: address.to_owned() })]);
        if is_leader {
            if let Some(member) = membership.get_node(&id) {
                if member.address == address {
                    return Ok(LeaderAttempt::Done(Ok(())));
                }
                return self.change_membership(ChangeMembers::SetNodes(nodes)).await;
            }
            let old = membership.nodes().find(|(_, member)| member.address == address).map(|(id, _)| *id);
            if old == Some(self.identity.member) {
                return Ok(LeaderAttempt::Done(Err(ChangeError::AddressTaken(address.to_owned()))));
            }
            if let Some(old) = old {
                tracing::info!(
                    old,
                    id,
                    address,
                    "member rejoined with an empty data directory; replacing the old member"
                );
                match self.remove_as_leader(old).await? {
                    LeaderAttempt::Done(Ok(()) | Err(ChangeError::Unknown(_))) => {}
                    // The new member keeps asking until its time limit, because the others may be about to return.
                    LeaderAttempt::Done(Err(
                        ChangeError::Undecided(_) | ChangeError::WouldLoseQuorum { .. } | ChangeError::NoQuorum { .. },
                    )) => return Ok(LeaderAttempt::NotLeader(None)),
                    result => return Ok(result),
                }
            }
        }
        if is_leader && !self.ensure_log_purged().await? {
            return Ok(LeaderAttempt::NotLeader(None));
        }
        self.change_membership(ChangeMembers::AddNodes(nodes)).await
    }

    /// Makes sure that the log no longer has its first entries, so that a new member receives a snapshot. A cluster
    /// restored from a backup had a state before its first entry, which entries alone don't reproduce. Returns whether
    /// the log was purged already.
    async fn ensure_log_purged(&self) -> Result<bool, LeaderError> {
        let (purged, applied) = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            (metrics.purged, metrics.last_applied)
        };
        if purged.is_none() {
            let trigger = self.raft.trigger();
            trigger.snapshot().await.map_err(|fatal| self.stopped_error(&fatal))?;
            trigger.purge_log(applied.map_or(0, |at| at.index)).await.map_err(|fatal| self.stopped_error(&fatal))?;
        }
        Ok(purged.is_some())
    }

    async fn change_membership(
        &self,
        change: ChangeMembers<MemberId, Member>,
    ) -> Result<LeaderAttempt<Result<(), ChangeError>>, LeaderError> {
        let _turn = self.membership_change.lock().await;
        self.change_membership_in_turn(change).await
    }

    /// The same for a caller that holds `membership_change`.
    async fn change_membership_in_turn(
        &self,
        change: ChangeMembers<MemberId, Member>,
    ) -> Result<LeaderAttempt<Result<(), ChangeError>>, LeaderError> {
        match Box::pin(self.raft.change_membership(change, false)).await {
            Ok(_) => Ok(LeaderAttempt::Done(Ok(()))),
            Err(RaftError::APIError(
                ClientWriteError::ForwardToLeader(leader) | ClientWriteError::LogEntryDiscarded(leader),
            )) => Ok(LeaderAttempt::NotLeader(self.leader_peer(leader))),
            // Another change is in progress, the leader is new, or a learner was removed before its promotion.
            Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(
                ChangeMembershipError::InProgress(_)
                | ChangeMembershipError::UncommittedLeaderLog(_)
                | ChangeMembershipError::LearnerNotFound(_),
            ))) => Ok(LeaderAttempt::NotLeader(None)),
            Err(error) => Err(self.stopped_error(&error)),
        }
    }

    /// While this member leads, ends a change of voters whose second half is missing, because leadership changed or was
    /// uncertain in between. Until then, writes need a majority of the earlier voters too. A change of one voter has two
    /// halves only if a leader of release 0.2.0 began it.
    async fn finish_membership_change(&self) -> Result<(), LeaderError> {
        let is_unfinished = || voters::has_unfinished_change(&self.raft.server_metrics().borrow_watched());
        while is_unfinished() {
            {
                let _turn = self.membership_change.lock().await;
                // Otherwise it was a change of this member's own, which has ended.
                if is_unfinished() {
                    // Changes nothing but that.
                    self.change_membership_in_turn(ChangeMembers::AddVoterIds(BTreeSet::new())).await?;
                }
            }
            self.seam.sleep(LEADER_POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Transfers leadership to the voter with the longest log, if there is another voter, and waits until it leads.
    pub(crate) async fn transfer_leadership(&self) {
        let finished = self.seam.timeout(HANDOVER_MAX, self.finish_membership_change()).await;
        if !matches!(finished, Ok(Ok(()))) {
            tracing::warn!(?finished, "a change of voters is unfinished; until it is, writes may need this member");
        }
        let mut metrics = self.raft.metrics();
        let successor = voters::choose_successor(&metrics.borrow_watched());
        let Some(successor) = successor else { return };
        let transfer = async {
            self.raft.trigger().transfer_leader(successor).await.map_err(|fatal| fatal.to_string())?;
            while metrics.borrow_watched().current_leader.is_none_or(|leader| leader == self.identity.member) {
                metrics.changed().await.map_err(|error| error.to_string())?;
            }
            Ok::<_, String>(())
        };
        match self.seam.timeout(HANDOVER_MAX, transfer).await {
            Ok(Ok(())) => tracing::info!(successor, "leadership transferred"),
            Ok(Err(reason)) => tracing::warn!(successor, reason, "leadership transfer failed"),
            Err(elapsed) => {
                tracing::warn!(successor, %elapsed, "leadership transfer timed out; the other members elect a leader");
            }
        }
    }
}

fn expect_changed(response: Response) -> Result<Result<(), ChangeError>, Response> {
    match response {
        Response::Changed(changed) => Ok(changed),
        other => Err(other),
    }
}

/// Closes connections to removed members. While this member leads, also turns learners that have caught up into
/// voters, and ends changes of voters that an earlier leader began.
pub(crate) async fn promote_learners(replica: Arc<Replica>) {
    let mut metrics = replica.raft.server_metrics();
    loop {
        if let Err(error) = replica.finish_membership_change().await {
            return tracing::debug!(?error, "replicated log stopped; no more promotions");
        }
        let has_learners = {
            let metrics = metrics.borrow_watched();
            let address = |id| metrics.membership_config.get_node(&id).map(|member| &member.address);
            replica.peers.retain(|peer| peer.id.and_then(address) == Some(&peer.address));
            let members = metrics.membership_config.nodes();
            replica.peers.set_addresses(members.map(|(id, member)| (*id, member.address.clone())));
            metrics.state == ServerState::Leader
                && metrics.membership_config.membership().non_write_voter_ids().next().is_some()
        };
        if !has_learners {
            if metrics.changed().await.is_err() {
                return;
            }
            continue;
        }
        let ready = voters::caught_up_learners(&replica.raft.metrics().borrow_watched());
        // A learner that has failed since it caught up would raise the quorum without contributing to it.
        if let Some(id) = replica.first_healthy(&ready).await {
            match replica.change_membership(ChangeMembers::AddVoterIds(BTreeSet::from([id]))).await {
                Ok(LeaderAttempt::Done(_)) => tracing::info!(id, "learner caught up; promoted to voter"),
                Ok(LeaderAttempt::NotLeader(_)) => {}
                Err(error) => return tracing::debug!(?error, "replicated log stopped; no more promotions"),
            }
        }
        replica.seam.sleep(PROMOTE_EVERY).await;
    }
}

/// Transfers leadership while this member can't write because its disk is full.
pub(crate) async fn step_down_when_full(replica: Arc<Replica>) {
    loop {
        replica.seam.disk().free_space().exhausted().await;
        replica.transfer_leadership().await;
        replica.seam.sleep(FULL_EVERY).await;
    }
}

/// Sends a request to all addresses in turn, until one returns a valid response.
async fn ask_any_member<T>(
    peers: &Arc<Peers>,
    addresses: &[String],
    request: &Request,
    parse_response: impl Fn(Response) -> io::Result<T>,
) -> T {
    loop {
        for address in addresses {
            let peer = Peer { id: None, address: address.clone() };
            match peers.call(&peer, request.clone(), JOIN_MAX).await.and_then(&parse_response) {
                Ok(result) => return result,
                Err(error) => {
                    tracing::info!(%error, address, "cannot join the cluster at this address; trying the next one");
                }
            }
        }
        peers.seam.sleep(JOIN_RETRY_INTERVAL).await;
    }
}

/// Fetches the parameters of a cluster that this member is going to join.
pub(crate) async fn fetch_cluster_constants(peers: &Arc<Peers>, addresses: &[String]) -> Summary {
    let parse_response = |parse_response| match parse_response {
        Response::Constants(summary) => Ok(*summary),
        other => Err(unexpected_response(&other)),
    };
    ask_any_member(peers, addresses, &Request::Constants, parse_response).await
}

/// Asks the members of a cluster to add this one.
pub(crate) async fn join_cluster(
    peers: &Arc<Peers>,
    addresses: &[String],
    id: MemberId,
    address: &str,
) -> Result<(), ChangeError> {
    let response = |response| match response {
        Response::Changed(result) => Ok(result),
        other => Err(unexpected_response(&other)),
    };
    ask_any_member(peers, addresses, &Request::Join { id, address: address.to_owned() }, response).await
}
