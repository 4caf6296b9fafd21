//! Deployments: one ReplicaSet per template, and the rollout from the old ones to the new one.

mod history;
mod new_set;
mod rollout;
mod replica_sets;
mod status;

use api::meta::{Key, Resource, Timestamp};
use api::record::Record;
use api::view::{Event, View};
use k8s_openapi::api::apps::v1::Deployment;
use serde_json::{Map, Value, json};
use std_ext::CollectBTree;

use crate::adoption::{Adoption, selector};
use crate::decision::{Decision, DecodeError, EventTemplate};
use crate::objects::{controller_key, patch};
use replica_sets::{ReplicaSetInfo, ReplicaSets};

/// Annotation with the revision number of the template in the rollout history.
const REVISION: &str = "deployment.kubernetes.io/revision";
/// Annotation with the Deployment's replicas when it last scaled the ReplicaSet.
const DESIRED_REPLICAS: &str = "deployment.kubernetes.io/desired-replicas";
/// Annotation with the maximum number of replicas that the Deployment then allowed over all ReplicaSets.
const MAX_REPLICAS: &str = "deployment.kubernetes.io/max-replicas";
/// Label that distinguishes the pods of different templates.
const TEMPLATE_HASH: &str = "pod-template-hash";

/// A Deployment in stored and in decoded form.
pub(crate) struct DeploymentInfo<'a> {
    record: &'a Record,
    object: Deployment,
    replicas: i32,
}

impl DeploymentInfo<'_> {
    fn is_paused(&self) -> bool {
        self.object.spec.paused.unwrap_or(false)
    }

    fn is_terminating(&self) -> bool {
        self.record.header.deletion.is_some()
    }

    /// Its revision number; 0 if it has none yet.
    fn revision(&self) -> i64 {
        let annotations = self.object.metadata.annotations.as_ref();
        annotations.and_then(|annotations| annotations.get(REVISION)?.parse().ok()).unwrap_or(0)
    }
}

fn adoption() -> Adoption {
    let [owners, resource] = ["deployments", "replicasets"].map(|plural| Resource::new("apps", plural));
    Adoption { kind: ("apps/v1", "Deployment"), owners, resource, may_adopt: |_, _| true, finalizer: None }
}

pub(crate) fn due(view: &View, event: &Event) -> Vec<Key> {
    let adoption = adoption();
    let records = [&event.before, &event.after].into_iter().flatten();
    let mut keys: Vec<Key> = records
        .flat_map(|record| {
            if record.key.is_resource("apps", "deployments") {
                vec![record.key.clone()]
            } else if record.key.is_resource("apps", "replicasets") {
                adoption.due(view, event, record)
            } else if event.after.is_none() && record.key.is_resource("", "pods") {
                // `Recreate` waits until the last old pod is gone.
                let set = controller_key(record, "ReplicaSet", &adoption.resource).and_then(|set| view.get(&set));
                set.and_then(|set| controller_key(set, "Deployment", &adoption.owners)).into_iter().collect()
            } else {
                Vec::new()
            }
        })
        .collect();
    keys.dedup();
    keys
}

pub(crate) fn decide(view: &View, key: &Key, now: Timestamp) -> Result<Decision, DecodeError> {
    let Some(record) = view.get(key) else { return Ok(Decision::nothing()) };
    let object: Deployment = record.decode()?;
    let replicas = object.spec.replicas.unwrap_or(1);
    let deployment = DeploymentInfo { record, object, replicas };
    let mut decision = Decision::nothing();
    let Some(selector) = selector(&record.decode()?) else { return Ok(decision) };
    let adoption = adoption();
    let sets = adoption.claim_objects(view, record, &selector, &mut decision);
    if !decision.steps.is_empty() {
        // Adoptions and releases change the set of ReplicaSets. The next decision continues once they are visible.
        return Ok(decision);
    }
    let sets = ReplicaSets::of(view, &deployment, &sets)?;
    if !deployment.is_terminating() {
        let only_scales = deployment.is_paused() || rollout::is_rescaled(&deployment, &sets);
        if !only_scales && sets.new.is_none() && !rollout::waits_for_old_pods(&deployment, &sets) {
            // The status follows once it is known whether the ReplicaSet was accepted.
            new_set::create(view, &deployment, &sets, now, &mut decision);
            return Ok(decision);
        }
        new_set::sync(&deployment, &sets, &mut decision);
        let sizes = if only_scales { rollout::scaled_sizes } else { rollout::next_sizes };
        for (set, size) in sizes(&deployment, &sets) {
            scale(&deployment, set, size, &mut decision);
        }
        // A rollout that gets nowhere must not use up the revisions to go back to.
        if deployment.is_paused() || status::is_complete(&deployment, &sets) {
            history::delete_old_sets(&deployment, &sets, &mut decision);
        }
    }
    status::update(&deployment, &sets, now, &mut decision);
    Ok(decision)
}

fn size_annotations(deployment: &DeploymentInfo<'_>) -> [(String, Value); 2] {
    let max_replicas = rollout::max_replicas(deployment);
    [
        (DESIRED_REPLICAS.into(), json!(deployment.replicas.to_string())),
        (MAX_REPLICAS.into(), json!(max_replicas.to_string())),
    ]
}

fn scale(deployment: &DeploymentInfo<'_>, set: &ReplicaSetInfo, size: i32, decision: &mut Decision) {
    if size == set.replicas && set.desired.is_none_or(|desired| desired == deployment.replicas) {
        return;
    }
    let annotations: Map<_, _> = size_annotations(deployment).into_iter().collect_btree();
    let change =
        patch(&set.record, None, json!({"metadata": {"annotations": annotations}, "spec": {"replicas": size}}));
    decision.change_with_event(change, scaling_event(deployment, set.record.key.name(), set.replicas, size));
}

fn scaling_event(deployment: &DeploymentInfo<'_>, name: &str, from: i32, to: i32) -> EventTemplate {
    let direction = if to >= from { "up" } else { "down" };
    EventTemplate {
        about: deployment.record.key.clone(),
        uid: deployment.record.header.uid.clone(),
        on_success: (from != to)
            .then(|| ("ScalingReplicaSet", format!("Scaled {direction} replica set {name} from {from} to {to}"))),
        warning: false,
        on_failure: None,
    }
}

#[cfg(test)]
mod tests;
