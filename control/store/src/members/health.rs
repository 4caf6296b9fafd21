//! Health of members, and the checks that keep a membership change from costing the cluster its quorum.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::async_runtime::watch::WatchReceiver;
use std_ext::CollectBTree;

use crate::error::ChangeError;
use crate::member_id::MemberId;
use crate::peers::Peer;
use crate::peers::message::{Request, Response};
use crate::progress::Progress;
use crate::replica::Replica;

/// Time that a member has to prove its health. A member that has forwarded a request waits longer than this for the leader.
const HEALTH_CHECK_MAX: Duration = Duration::from_secs(2);

/// Interval at which an unhealthy member is asked again during a check.
const HEALTH_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The reason why a member cannot be counted on to acknowledge writes.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MemberProblem {
    /// It is stopped or unreachable.
    #[error("it does not respond")]
    Unresponsive,
    /// Its disk is full or has failed; with its own message.
    #[error("{0}")]
    CannotWrite(String),
    /// It has not stored or applied what is committed.
    #[error("it has not caught up")]
    Behind,
}

impl Replica {
    /// The reason if this member can't write: its disk has failed, or is full.
    pub(crate) fn failure(&self) -> Option<String> {
        let full = self.seam.disk().free_space().is_exhausted();
        let stopped = || self.raft.metrics().borrow_watched().running_state.as_ref().err().map(ToString::to_string);
        self.shared.failure().or_else(|| full.then(|| self.disk_full_message())).or_else(stopped)
    }

    /// The response to [`Request::Progress`].
    pub(crate) fn progress_response(&self) -> Response {
        self.failure().map_or_else(|| Response::Progress(Box::new(self.observer.progress())), Response::Failed)
    }

    /// Asks a member, which may be this one, for its progress.
    pub(super) async fn progress(
        &self,
        id: MemberId,
        address: &str,
        timeout: Duration,
    ) -> Result<Progress, MemberProblem> {
        let response = if id == self.identity.member {
            Ok(self.progress_response())
        } else {
            self.peers.call(&Peer { id: Some(id), address: address.to_owned() }, Request::Progress, timeout).await
        };

        match response {
            Ok(Response::Progress(progress)) => Ok(*progress),
            Ok(Response::Failed(why)) => Err(MemberProblem::CannotWrite(why)),
            other => {
                tracing::debug!(?other, id, "cannot get the progress of a member");
                Err(MemberProblem::Unresponsive)
            }
        }
    }

    /// On the leader: the index of the last entry that a member has confirmed as durable. A member whose disk is stuck still
    /// applies what the others have committed, so its own progress does not show this.
    pub(super) fn acknowledged(&self, id: MemberId) -> Option<u64> {
        let metrics = self.raft.metrics();
        let matched = *metrics.borrow_watched().replication.as_ref()?.get(&id)?;
        Some(matched.map_or(0, |at| at.index))
    }

    /// Waits until a member can write, and has stored and applied everything that is committed now.
    async fn check_health(&self, id: MemberId, address: &str) -> Result<(), MemberProblem> {
        let (started, committed) = (self.seam.moment(), self.observer.progress().committed);
        let remaining = || HEALTH_CHECK_MAX.saturating_sub(self.seam.moment().since(started));
        let has_stored = || self.acknowledged(id).is_none_or(|index| index >= committed);
        loop {
            let problem = match self.progress(id, address, remaining()).await {
                Ok(progress) if progress.applied >= committed && has_stored() => return Ok(()),
                Ok(_) => MemberProblem::Behind,
                Err(problem) => problem,
            };
            // A request without time for its response would hide the real problem.
            if remaining() < super::PROGRESS_MAX {
                return Err(problem);
            }
            self.seam.sleep(HEALTH_POLL_INTERVAL).await;
        }
    }

    /// Checks some members at once, and yields each with its address and the result.
    fn check_members(&self, ids: &BTreeSet<MemberId>) -> FuturesUnordered<impl Future<Output = HealthCheck>> {
        let membership = Arc::clone(&self.raft.server_metrics().borrow_watched().membership_config);
        let checks = FuturesUnordered::new();
        for (&id, member) in membership.nodes().filter(|(id, _)| ids.contains(id)) {
            let address = member.address.clone();
            checks.push(async move { HealthCheck { result: self.check_health(id, &address).await, id, address } });
        }
        checks
    }

    /// Returns the first of these members that proves to be healthy.
    pub(super) async fn first_healthy(&self, ids: &BTreeSet<MemberId>) -> Option<MemberId> {
        let mut checks = self.check_members(ids);
        while let Some(check) = checks.next().await {
            if check.result.is_ok() {
                return Some(check.id);
            }
        }
        None
    }

    /// Checks that the healthy voters are a majority both with and without a member.
    pub(super) async fn check_removal(&self, id: MemberId) -> Result<(), ChangeError> {
        let membership = Arc::clone(&self.raft.server_metrics().borrow_watched().membership_config);
        // An unfinished change has two sets of voters, of which the last one stays.
        let before = membership.membership().get_joint_config();
        let mut after = before.last().cloned().unwrap_or_default();
        after.remove(&id);
        if after.is_empty() {
            return Err(ChangeError::Last(id));
        }

        let has_quorum = |healthy: &BTreeSet<MemberId>| before.iter().all(|voters| is_majority(healthy, voters));
        let voters: BTreeSet<MemberId> = membership.voter_ids().collect_btree();
        let mut checks = self.check_members(&voters);
        let (mut healthy, mut unhealthy) = (BTreeSet::new(), BTreeMap::new());
        while let Some(check) = checks.next().await {
            if let Err(problem) = check.result {
                unhealthy.insert(check.id, format!("{} at {} ({problem})", check.id, check.address));
                continue;
            }
            healthy.insert(check.id);
            if has_quorum(&healthy) && is_majority(&healthy, &after) {
                return Ok(());
            }
        }

        let unhealthy = Vec::from_iter(unhealthy.into_values()).join(", ");
        Err(if has_quorum(&healthy) {
            ChangeError::WouldLoseQuorum { id, unhealthy }
        } else {
            ChangeError::NoQuorum { id, unhealthy }
        })
    }
}

/// The result of checking one member.
struct HealthCheck {
    id: MemberId,
    address: String,
    result: Result<(), MemberProblem>,
}

fn is_majority(members: &BTreeSet<MemberId>, voters: &BTreeSet<MemberId>) -> bool {
    2 * members.intersection(voters).count() > voters.len()
}
