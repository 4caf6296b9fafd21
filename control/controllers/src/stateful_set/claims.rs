//! The PersistentVolumeClaims of a StatefulSet's pods. They outlive their pods, and the StatefulSet too unless its
//! `persistentVolumeClaimRetentionPolicy` says otherwise: then an owner reference lets the garbage collector delete
//! them.

use std::sync::Arc;

use api::change::Change;
use api::meta::{Key, Resource};
use api::record::Record;
use api::view::View;
use serde_json::{Value, json};

use super::{StatefulPod, StatefulSetInfo, identity, stateful_sets};
use crate::decision::{Decision, EventTemplate};
use crate::objects::{controller_reference, owner_references, patch};

const CLAIMS: &str = "persistentvolumeclaims";

/// Whether a pod can be created now, as far as its claims are concerned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ClaimState {
    /// All exist.
    Ready,
    /// Some are being created, or belong to an earlier pod and go with it.
    Waiting,
    /// This one is being deleted.
    Terminating(String),
}

pub(super) fn claim_name(set: &StatefulSetInfo<'_>, template: &Value, ordinal: i64) -> String {
    let template = template["metadata"]["name"].as_str().unwrap_or_default();
    format!("{template}-{}", identity::pod_name(set, ordinal))
}

/// StatefulSets that a claim may belong to, by its name.
pub(super) fn owners(view: &View, claim: &Key) -> Vec<Key> {
    let is_owner = |set: &&Arc<Record>| {
        let pod = claim.name().match_indices('-').map(|(at, _)| &claim.name()[at + 1..]);
        pod.into_iter().any(|pod| identity::ordinal(set.key.name(), pod).is_some())
    };
    view.list(&stateful_sets(), Some(claim.namespace())).filter(is_owner).map(|set| set.key.clone()).collect()
}

fn find<'a>(set: &StatefulSetInfo<'a>, template: &Value, ordinal: i64) -> Option<&'a Arc<Record>> {
    set.view.find("", CLAIMS, set.record.key.namespace(), &claim_name(set, template, ordinal))
}

/// Creates the missing claims of a pod.
pub(super) fn create_missing(set: &StatefulSetInfo<'_>, ordinal: i64, decision: &mut Decision) -> ClaimState {
    let mut state = ClaimState::Ready;
    let pod = identity::pod_name(set, ordinal);
    for template in &set.claims {
        let name = claim_name(set, template, ordinal);
        match find(set, template, ordinal) {
            Some(claim) if is_stale(claim, &pod, set.pods.get(&ordinal)) && deletes_when_scaled(set) => {}
            Some(claim) if claim.header.deletion.is_some() => return ClaimState::Terminating(name),
            Some(_) => continue,
            None => create(set, template, &name, &pod, decision),
        }
        state = ClaimState::Waiting;
    }
    state
}

fn create(set: &StatefulSetInfo<'_>, template: &Value, name: &str, pod: &str, decision: &mut Decision) {
    let mut metadata = template["metadata"].clone();
    metadata["name"] = json!(name);
    metadata["namespace"] = json!(set.record.key.namespace());
    for (label, value) in set.spec.selector.match_labels.iter().flatten() {
        metadata["labels"][label] = json!(value);
    }
    let object = json!({"metadata": metadata, "spec": template["spec"]});
    let set_name = set.record.key.name();
    let event = EventTemplate {
        about: set.record.key.clone(),
        uid: set.record.header.uid.clone(),
        on_success: Some((
            "SuccessfulCreate",
            format!("create Claim {name} Pod {pod} in StatefulSet {set_name} success"),
        )),
        warning: false,
        on_failure: Some((
            "FailedCreate",
            format!("create Claim {name} for Pod {pod} in StatefulSet {set_name} failed error").into(),
        )),
    };
    decision.change_with_event(Change::Create { resource: Resource::new("", CLAIMS), object }, event);
}

/// Warns of the claims of a pod that the retention policy would delete, if somebody else did not control them.
pub(super) fn report_conflicts(set: &StatefulSetInfo<'_>, ordinal: i64, decision: &mut Decision) {
    if !deletes_when_scaled(set) && !deletes_when_deleted(set) {
        return;
    }
    let is_foreign = |claim: &&Arc<Record>| claim.controller().is_some_and(|owner| owner.uid != set.record.header.uid);
    for claim in set.claims.iter().filter_map(|template| find(set, template, ordinal)).filter(is_foreign) {
        // Spelled as in Kubernetes.
        let message = format!(
            "PersistentVolumeClaim {} has a conflicting OwnerReference that acts as a manging controller, \
             the retention policy is ignored for this claim",
            claim.key.name()
        );
        let (about, uid) = (set.record.key.clone(), set.record.header.uid.clone());
        decision.change(Change::Event { about, uid, warning: true, reason: "ConflictingController", message });
    }
}

fn deletes_when_scaled(set: &StatefulSetInfo<'_>) -> bool {
    let policy = set.spec.persistent_volume_claim_retention_policy.as_ref();
    policy.and_then(|policy| policy.when_scaled.as_deref()) == Some("Delete")
}

fn deletes_when_deleted(set: &StatefulSetInfo<'_>) -> bool {
    let policy = set.spec.persistent_volume_claim_retention_policy.as_ref();
    policy.and_then(|policy| policy.when_deleted.as_deref()) == Some("Delete")
}

/// Whether a claim is owned by another pod with the name of this one.
fn is_stale(claim: &Record, name: &str, pod: Option<&StatefulPod<'_>>) -> bool {
    let uid = pod.map(|pod| &pod.record.header.uid);
    claim.header.owners.iter().any(|owner| &*owner.kind == "Pod" && &*owner.name == name && Some(&owner.uid) != uid)
}

/// Makes the owners of a pod's claims follow the retention policy: the set if they go with it, or a surplus pod if they
/// go with that.
pub(super) fn sync_owners(set: &StatefulSetInfo<'_>, pod: &StatefulPod<'_>, decision: &mut Decision) {
    let wanted = if deletes_when_scaled(set) && !set.ordinals().contains(&pod.ordinal) {
        Some((&**pod.record, "v1", "Pod"))
    } else if deletes_when_deleted(set) {
        Some((set.record, "apps/v1", "StatefulSet"))
    } else {
        None
    };
    let uids = [&set.record.header.uid, &pod.record.header.uid];
    for claim in set.claims.iter().filter_map(|template| find(set, template, pod.ordinal)) {
        let (ours, others): (Vec<_>, Vec<_>) = claim.header.owners.iter().partition(|owner| uids.contains(&&owner.uid));
        let is_previous = others.iter().any(|owner| match &*owner.kind {
            "Pod" => &*owner.name == pod.record.key.name(),
            "StatefulSet" => &*owner.name == set.record.key.name(),
            _ => false,
        });
        // Somebody else's claim gets no second controller.
        let wanted = wanted.filter(|_| !others.iter().any(|owner| owner.controller));
        let is_right = match (ours.as_slice(), wanted) {
            ([], None) => true,
            ([owner], Some((wanted, _, _))) => owner.uid == wanted.header.uid && owner.controller,
            _ => false,
        };
        if is_previous || is_right || claim.header.deletion.is_some() {
            continue;
        }
        let mut owners = owner_references(others.into_iter());
        if let (Some(owners), Some((owner, api_version, kind))) = (owners.as_array_mut(), wanted) {
            owners.push(controller_reference(owner, api_version, kind));
        }
        decision.change(patch(claim, None, json!({"metadata": {"ownerReferences": owners}})));
    }
}
