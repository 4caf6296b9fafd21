//! Voters of the cluster: who votes, who could, and who should lead next, by the metrics of openraft.

use std::collections::BTreeSet;

use openraft::metrics::RaftServerMetrics;
use openraft::{Membership, RaftMetrics, ServerState};
use std_ext::CollectBTree;

use crate::member_id::MemberId;
use crate::raft::{Member, Types};

/// A learner becomes a voter once it lacks no more entries than this.
const LAG_MAX: u64 = 1_000;

/// The members whose votes count in every majority. During a change of voters there are two majorities.
pub(super) fn settled(membership: &Membership<MemberId, Member>) -> BTreeSet<MemberId> {
    let every_majority = |id: &MemberId| membership.get_joint_config().iter().all(|voters| voters.contains(id));
    membership.voter_ids().filter(every_majority).collect_btree()
}

/// On the leader: whether a change of voters waits for its second half.
pub(super) fn has_unfinished_change(metrics: &RaftServerMetrics<Types>) -> bool {
    metrics.state == ServerState::Leader && metrics.membership_config.membership().get_joint_config().len() > 1
}

/// On the leader: the voter that should lead next.
pub(super) fn choose_successor(metrics: &RaftMetrics<Types>) -> Option<MemberId> {
    let matched = metrics.replication.as_ref().filter(|_| metrics.state == ServerState::Leader)?;
    let others = metrics.membership_config.voter_ids().filter(|id| *id != metrics.id);
    // In an idle cluster, a voter that has died has as long a log as the others.
    let last_response = |id: &MemberId| metrics.heartbeat.as_ref()?.get(id)?.as_deref().copied();
    others.max_by_key(|id| (matched.get(id).copied().flatten(), last_response(id)))
}

/// On the leader: the learners that have caught up.
pub(super) fn caught_up_learners(metrics: &RaftMetrics<Types>) -> BTreeSet<MemberId> {
    let Some(matched) = metrics.replication.as_ref().filter(|_| metrics.state == ServerState::Leader) else {
        return BTreeSet::new();
    };
    let last = metrics.last_log_index.unwrap_or(0);
    let learners = metrics.membership_config.membership().non_write_voter_ids();
    let is_near = |id: &MemberId| matched.get(id).copied().flatten().is_some_and(|at| at.index + LAG_MAX >= last);
    learners.filter(is_near).collect_btree()
}
