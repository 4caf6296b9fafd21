//! Deployments: one ReplicaSet per template, and the rollout from the old ones to the new one.

mod history;
mod rollout;
mod replica_sets;
mod status;

use api::change::Change;
use api::meta::{Key, Resource, Timestamp};
use api::record::Record;
use api::view::{Event, View};
use k8s_openapi::api::apps::v1::Deployment;
use serde_json::{Value, json};

use crate::adoption::{Adoption, selector};
use crate::decision::{Decision, DecodeError, EventTemplate};
use crate::objects::{controller_key, controller_reference, decode, name_with_suffix, patch};
use replica_sets::{ReplicaSets, annotations};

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
    let Some(record) = view.get(key).filter(|record| record.header.deletion.is_none()) else {
        return Ok(Decision::nothing());
    };
    let object: Deployment = decode(record)?;
    let replicas = object.spec.replicas.unwrap_or(1);
    let deployment = DeploymentInfo { record, object, replicas };
    let mut decision = Decision::nothing();
    let Some(selector) = selector(&decode(record)?) else { return Ok(decision) };
    let adoption = adoption();
    let sets = adoption.claim_objects(view, record, &selector, &mut decision);
    if !decision.steps.is_empty() {
        // Adoptions and releases change the set of ReplicaSets. The next decision continues once they are visible.
        return Ok(decision);
    }
    let sets = ReplicaSets::of(view, &deployment, &sets)?;
    let paused = deployment.object.spec.paused.unwrap_or(false);
    let mut created = None;
    if sets.new.is_none() && !paused {
        let name = create_set(&deployment, &sets, &mut decision);
        created = Some(name);
    } else {
        sync_annotations(&deployment, &sets, &mut decision);
        for (set, size) in rollout::sizes(&deployment, &sets, paused) {
            scale(&deployment, set, size, &mut decision);
        }
        history::delete_old_sets(&deployment, &sets, &mut decision);
    }
    status::update(&deployment, &sets, created.as_deref(), paused, now, &mut decision);
    Ok(decision)
}

/// Creates the ReplicaSet of the current template; returns its name.
fn create_set(deployment: &DeploymentInfo<'_>, sets: &ReplicaSets, decision: &mut Decision) -> String {
    let mut template = sets.template.clone();
    let collisions = deployment.object.status.as_ref().and_then(|status| status.collision_count).unwrap_or(0);
    let hash = crate::objects::hash(&[&template.to_string(), &collisions.to_string()], 10);
    let name = name_with_suffix(deployment.record.key.name(), &hash);
    let replicas = rollout::initial_size(deployment, sets);
    let spec = &deployment.object.spec;
    add_template_hash(&mut template, "/metadata", &hash);
    let mut selector = serde_json::to_value(&spec.selector).unwrap_or_default();
    selector["matchLabels"][TEMPLATE_HASH] = json!(hash);
    let mut annotations = inherited_annotations(deployment);
    annotations.insert(REVISION.into(), json!(sets.next_revision().to_string()));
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
        "spec": {
            "replicas": replicas,
            "selector": selector,
            "template": template,
        },
    });
    if let Some(seconds) = spec.min_ready_seconds.filter(|seconds| *seconds > 0) {
        object["spec"]["minReadySeconds"] = seconds.into();
    }
    let change = Change::Create { resource: Resource::new("apps", "replicasets"), object };
    let on_failure = Some(("ReplicaSetCreateError", "Failed to create new replica set".into()));
    decision.change_with_event(change, EventTemplate { on_failure, ..scaling_event(deployment, &name, 0, replicas) });
    sync_revision(deployment, sets.next_revision(), decision);
    name
}

fn add_template_hash(object: &mut Value, metadata: &str, hash: &str) {
    if let Some(metadata) = object.pointer_mut(metadata) {
        metadata["labels"][TEMPLATE_HASH] = json!(hash);
    }
}

/// Annotations of the Deployment that are copied to its ReplicaSets.
fn inherited_annotations(deployment: &DeploymentInfo<'_>) -> serde_json::Map<String, Value> {
    const OWN: [&str; 4] =
        [REVISION, DESIRED_REPLICAS, MAX_REPLICAS, "kubectl.kubernetes.io/last-applied-configuration"];
    let annotations = annotations(&deployment.object.metadata).into_iter();
    annotations.filter(|(name, _)| !OWN.contains(&name.as_str())).map(|(name, value)| (name, json!(value))).collect()
}

fn size_annotations(deployment: &DeploymentInfo<'_>) -> [(String, Value); 2] {
    let max_replicas = deployment.replicas + rollout::max_surge(deployment);
    [
        (DESIRED_REPLICAS.into(), json!(deployment.replicas.to_string())),
        (MAX_REPLICAS.into(), json!(max_replicas.to_string())),
    ]
}

/// Copies the Deployment's annotations, such as the change cause, to the current ReplicaSet. If its template is an
/// older one again (`rollout undo`), it gets the newest revision number, and so does the Deployment.
fn sync_annotations(deployment: &DeploymentInfo<'_>, sets: &ReplicaSets, decision: &mut Decision) {
    let Some(new) = &sets.new else { return };
    let revision = sets.old.iter().map(|set| set.revision).max().unwrap_or(0) + 1;
    let mut annotations = inherited_annotations(deployment);
    if new.revision < revision {
        annotations.insert(REVISION.into(), json!(revision.to_string()));
    }
    annotations.retain(|name, value| new.annotation(name) != value.as_str());
    if !annotations.is_empty() {
        decision.change(patch(&new.record, None, json!({"metadata": {"annotations": annotations}})));
    }
    sync_revision(deployment, revision.max(new.revision), decision);
}

fn sync_revision(deployment: &DeploymentInfo<'_>, revision: i64, decision: &mut Decision) {
    let text = revision.to_string();
    if annotations(&deployment.object.metadata).get(REVISION) != Some(&text) {
        decision.change(patch(deployment.record, None, json!({"metadata": {"annotations": {REVISION: text}}})));
    }
}

fn scale(deployment: &DeploymentInfo<'_>, set: &replica_sets::ReplicaSetInfo, size: i32, decision: &mut Decision) {
    if size == set.replicas && set.desired.is_none_or(|desired| desired == deployment.replicas) {
        return;
    }
    let annotations: serde_json::Map<_, _> = size_annotations(deployment).into_iter().collect();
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
