//! Deletes old, empty ReplicaSets beyond `revisionHistoryLimit`.

use api::change::{Change, Propagation};

use super::DeploymentInfo;
use super::replica_sets::{ReplicaSetInfo, ReplicaSets};
use crate::decision::Decision;

/// Default of `spec.revisionHistoryLimit`.
const DEFAULT_HISTORY_LIMIT: i32 = 10;

pub(super) fn delete_old_sets(deployment: &DeploymentInfo<'_>, sets: &ReplicaSets, decision: &mut Decision) {
    let limit = deployment.object.spec.revision_history_limit.unwrap_or(DEFAULT_HISTORY_LIMIT);
    let mut kept: Vec<_> = sets.old.iter().filter(|set| set.record.header.deletion.is_none()).collect();
    kept.sort_by_key(|set| set.revision);
    let surplus = kept.len().saturating_sub(usize::try_from(limit).unwrap_or(0));
    let is_empty = |set: &&ReplicaSetInfo| set.replicas == 0 && set.facts.current == 0 && set.facts.behind == 0;
    for set in kept.into_iter().take(surplus).filter(is_empty) {
        decision.change(Change::Delete {
            key: set.record.key.clone(),
            uid: set.record.header.uid.clone(),
            if_revision: Some(set.record.revision),
            propagation: Propagation::Background,
            grace: None,
        });
    }
}
