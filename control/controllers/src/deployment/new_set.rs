//! The ReplicaSet of the current template: creates it, and keeps it in line with the Deployment.

use api::change::Change;
use api::meta::{Resource, Timestamp};
use api::view::View;
use serde_json::{Map, Value, json};
use std_ext::CollectBTree;

use super::replica_sets::{ReplicaSetInfo, ReplicaSets};
use super::{DESIRED_REPLICAS, DeploymentInfo, MAX_REPLICAS, REVISION, TEMPLATE_HASH};
use super::{rollout, scaling_event, size_annotations, status};
use crate::decision::{Decision, EventTemplate, Step};
use crate::objects::{controller_reference, hash, patch};

/// Annotation with the revision numbers that a ReplicaSet had before rollbacks, the oldest first.
const REVISION_HISTORY: &str = "deployment.kubernetes.io/revision-history";
/// Most numbers in it.
const REVISION_HISTORY_MAX: usize = 400;
/// Annotations of a Deployment that its ReplicaSets do not get.
const NOT_INHERITED: [&str; 5] =
    [REVISION, REVISION_HISTORY, DESIRED_REPLICAS, MAX_REPLICAS, "kubectl.kubernetes.io/last-applied-configuration"];
/// Length of the hash of a template.
const HASH_LENGTH: usize = 10;
/// Characters of the Deployment's name that leave room for the hash, and for the dash in the `generateName` of pods.
const BASE_NAME_MAX: usize = 253 - HASH_LENGTH - 2;
/// Most ReplicaSets that are created in a row for one template. A webhook that changes their templates would cause
/// new ones without end otherwise.
const ATTEMPTS_MAX: i32 = 3;

/// Name and hash of the ReplicaSet for the current template, after so many collisions.
fn name_and_hash(deployment: &DeploymentInfo<'_>, sets: &ReplicaSets, collisions: i32) -> (String, String) {
    let hash = hash(&[&sets.template.to_string(), &collisions.to_string()], HASH_LENGTH);
    let base: String = deployment.record.key.name().chars().take(BASE_NAME_MAX).collect();
    (format!("{}-{hash}", base.trim_end_matches('.')), hash)
}

/// Creates the ReplicaSet. If another one has its name, counts that collision first, which changes the name.
pub(super) fn create(
    view: &View,
    deployment: &DeploymentInfo<'_>,
    sets: &ReplicaSets,
    now: Timestamp,
    decision: &mut Decision,
) {
    let collisions = deployment.object.status.as_ref().and_then(|status| status.collision_count).unwrap_or(0);
    let (name, hash) = name_and_hash(deployment, sets, collisions);
    if view.find("apps", "replicasets", deployment.record.key.namespace(), &name).is_some() {
        let was_changed = |earlier: i32| {
            let (name, _) = name_and_hash(deployment, sets, collisions - earlier);
            sets.old.iter().any(|set| set.record.key.name() == name)
        };
        if (0..ATTEMPTS_MAX).all(was_changed) {
            status::update(deployment, sets, now, decision);
        } else {
            let counted = json!({"status": {"collisionCount": collisions.saturating_add(1)}});
            decision.change(patch(deployment.record, Some("status"), counted));
        }
        return;
    }
    let replicas = rollout::initial_size(deployment, sets);
    let object = replica_set(deployment, sets, (&name, &hash), replicas);
    let attempt = format!("{} \"{name}\"", status::CREATE_FAILED);
    let failure = status::creation_failure(deployment, sets, &attempt, now, decision);
    let on_failure = Some((status::CREATE_ERROR, attempt.into()));
    decision.steps.push(Step {
        change: Change::Create { resource: Resource::new("apps", "replicasets"), object },
        event: Some(EventTemplate { on_failure, ..scaling_event(deployment, &name, 0, replicas) }),
        failure,
    });
}

fn replica_set(deployment: &DeploymentInfo<'_>, sets: &ReplicaSets, (name, hash): (&str, &str), size: i32) -> Value {
    let spec = &deployment.object.spec;
    let mut template = sets.template.clone();
    template["metadata"]["labels"][TEMPLATE_HASH] = json!(hash);
    let mut selector = serde_json::to_value(&spec.selector).unwrap_or_default();
    selector["matchLabels"][TEMPLATE_HASH] = json!(hash);
    let mut annotations = inherited_annotations(deployment);
    annotations.insert(REVISION.into(), json!(sets.current_revision().to_string()));
    annotations.extend(size_annotations(deployment));
    let mut object = json!({
        "apiVersion": "apps/v1",
        "kind": "ReplicaSet",
        "metadata": {
            "name": name,
            "namespace": deployment.record.key.namespace(),
            "labels": template["metadata"]["labels"],
            "annotations": annotations,
            "ownerReferences": [controller_reference(deployment.record, "apps/v1", "Deployment")],
        },
        "spec": {"replicas": size, "selector": selector, "template": template},
    });
    if let Some(seconds) = spec.min_ready_seconds.filter(|seconds| *seconds > 0) {
        object["spec"]["minReadySeconds"] = seconds.into();
    }
    object
}

/// Annotations of the Deployment that are copied to its ReplicaSets.
fn inherited_annotations(deployment: &DeploymentInfo<'_>) -> Map<String, Value> {
    let annotations = deployment.object.metadata.annotations.iter().flatten();
    let inherited = annotations.filter(|(name, _)| !NOT_INHERITED.contains(&name.as_str()));
    inherited.map(|(name, value)| (name.clone(), json!(value))).collect_btree()
}

/// Copies `minReadySeconds` and the Deployment's annotations, such as the change cause, to the ReplicaSet. If its
/// template is an older one again (`rollout undo`), it gets the newest revision number.
pub(super) fn sync(deployment: &DeploymentInfo<'_>, sets: &ReplicaSets, decision: &mut Decision) {
    let Some(new) = &sets.new else { return };
    let mut annotations = inherited_annotations(deployment);
    if new.revision < sets.current_revision() {
        annotations.insert(REVISION.into(), json!(sets.current_revision().to_string()));
        annotations.extend(revision_history(new).map(|numbers| (REVISION_HISTORY.into(), numbers.into())));
    }
    annotations.retain(|name, value| new.annotation(name) != value.as_str());
    let mut changes = Map::new();
    if !annotations.is_empty() {
        changes.insert("metadata".into(), json!({"annotations": annotations}));
    }
    let seconds = deployment.object.spec.min_ready_seconds.filter(|seconds| *seconds > 0);
    if new.min_ready_seconds != i64::from(seconds.unwrap_or(0)) {
        changes.insert("spec".into(), json!({"minReadySeconds": seconds}));
    }
    if !changes.is_empty() {
        decision.change(patch(&new.record, None, changes.into()));
    }
}

/// The revision numbers that a set has had, with its present one; `None` if it never had one.
fn revision_history(set: &ReplicaSetInfo) -> Option<String> {
    let earlier = set.annotation(REVISION_HISTORY).into_iter().flat_map(|numbers| numbers.split_terminator(','));
    let numbers: Vec<&str> = earlier.chain([set.annotation(REVISION)?]).collect();
    Some(numbers[numbers.len().saturating_sub(REVISION_HISTORY_MAX)..].join(","))
}
