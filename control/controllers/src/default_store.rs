//! The default store of Wasm containers: one pod per namespace, created when a node reports that a pod needs it.
//!
//! Only missing objects are created. Users can edit existing ones: the only changes to them are annotations of the Secret,
//! by which nodes notice that the store's PVC was replaced, or that its volume was emptied.

use std::collections::BTreeSet;
use std::ops::Range;

use api::change::Change;
use api::json;
use api::meta::{Key, Resource, Timestamp};
use api::record::Record;
use api::storage::{Claim, STORE_CLAIM, STORE_NAME as NAME, STORE_STARTED_ANNOTATION, STORE_VOLUME_ANNOTATION};
use api::view::{Event, View};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::decision::{Decision, DecodeError, EventTemplate};
use crate::objects::{patch, pods_resource};

/// Label of all objects of a store. Its value is [`NAME`].
const LABEL: &str = "app.kubernetes.io/name";

/// Condition by which a node says that a pod needs the store.
pub(crate) const CONDITION: &str = "bireme.dev/UsesDefaultStore";

/// Name of the store's pod.
const POD: &str = "bireme-store-0";

/// `type` of the Secret. The API server adds the key.
const SECRET_TYPE: &str = "bireme.dev/store-key";

/// The image that is built into every node.
const IMAGE: &str = "builtin.invalid/bireme/store:1";

/// Port of the Service.
const SERVICE_PORT: u16 = 7420;

/// Ports of the stores' pods, above Linux's ephemeral ports. They differ because the pods of a Wasm-only node share the
/// host's network.
const POD_PORTS: Range<u16> = 61_000..65_000;

/// User and group of the pod.
const USER: u32 = 65_532;

/// Groups and resources of a store's objects, in the order of their creation.
const RESOURCES: [(&str, &str); 3] = [("", "secrets"), ("", "services"), ("apps", "statefulsets")];

pub(crate) fn due(_view: &View, event: &Event) -> Vec<Key> {
    let Some(key) = event.key() else { return Vec::new() };
    let is_due = match (&event.before, &event.after) {
        _ if [NAME, POD, STORE_CLAIM].contains(&key.name()) => true,
        (Some(before), Some(pod)) => is_active(before) && mentions_condition(pod),
        _ => false,
    };
    is_due.then(|| Key::new(&Resource::new("", "namespaces"), "", key.namespace()).ok()).flatten().into_iter().collect()
}

/// Whether an object is a pod that its node may still start.
fn is_active(record: &Record) -> bool {
    let facts = record.header.facts.pod();
    record.header.deletion.is_none() && facts.is_some_and(|facts| facts.node.is_some() && !facts.phase.is_terminal())
}

/// Whether a pod may have the condition. It spares other pods the decoding.
fn mentions_condition(pod: &Record) -> bool {
    let parts: [_; 2] = pod.body.split_at_revision().into();
    parts.iter().any(|part| std::str::from_utf8(part).is_ok_and(|text| text.contains(CONDITION)))
}

pub(crate) fn decide(view: &View, key: &Key, _now: Timestamp) -> Result<Decision, DecodeError> {
    let mut decision = Decision::nothing();
    let Some(namespace) = view.get(key).filter(|namespace| namespace.header.deletion.is_none()) else {
        return Ok(decision);
    };
    let existing = RESOURCES.map(|(group, plural)| view.find(group, plural, key.name(), NAME));
    let is_foreign = existing[0].is_some_and(|secret| secret.field("type") != Some(SECRET_TYPE));
    if let Some(secret) = existing[0].filter(|_| !is_foreign) {
        record_volume(view, secret, &mut decision)?;
    }
    if !is_foreign && existing.iter().all(Option::is_some) {
        return Ok(decision);
    }
    let Some(user) = first_user(view, key.name())? else { return Ok(decision) };

    let (about, uid) = (&user.key, &user.header.uid);
    if is_foreign {
        let message = format!("Cannot create the default store: Secret {NAME} is not of type {SECRET_TYPE}; rename it");
        let (about, uid) = (about.clone(), uid.clone());
        decision.change(Change::Event { about, uid, warning: true, reason: "FailedCreateStore", message });
        return Ok(decision);
    }

    let objects = [json!({"type": SECRET_TYPE}), service(), stateful_set(free_port(view, namespace)?)];
    for (((group, plural), mut object), found) in RESOURCES.into_iter().zip(objects).zip(existing) {
        if found.is_some() {
            continue;
        }
        object["metadata"] = json!({"name": NAME, "namespace": key.name(), "labels": {LABEL: NAME}});
        let event = EventTemplate {
            about: about.clone(),
            uid: uid.clone(),
            on_success: (group == "apps")
                .then(|| ("CreatedStore", format!("Created StatefulSet {NAME}, the default store"))),
            warning: false,
            on_failure: Some(("FailedCreateStore", "Error creating the default store".into())),
        };
        decision.change_with_event(Change::Create { resource: Resource::new(group, plural), object }, event);
    }
    Ok(decision)
}

/// Records the store's volume in its Secret, unless that already names one, and then that the store has run on it.
fn record_volume(view: &View, secret: &Record, decision: &mut Decision) -> Result<(), DecodeError> {
    let claim = view.find("", "persistentvolumeclaims", secret.key.namespace(), STORE_CLAIM);
    let Some(claim) = claim.filter(|claim| claim.header.deletion.is_none()) else { return Ok(()) };
    let (claim, object): (_, Value) = (Claim::of(&claim.decode()?), secret.decode()?);

    let pod = view.find("", "pods", secret.key.namespace(), POD).filter(|pod| is_active(pod));
    let is_running = pod.and_then(|pod| pod.header.facts.pod()).is_some_and(|facts| facts.ready);

    let annotations = &object["metadata"]["annotations"];
    let due = match annotations[STORE_VOLUME_ANNOTATION].as_str() {
        _ if claim.phase != "Bound" => return Ok(()),
        None => STORE_VOLUME_ANNOTATION,
        Some(volume) if is_running && claim.volume == volume && annotations[STORE_STARTED_ANNOTATION] != volume => {
            STORE_STARTED_ANNOTATION
        }
        Some(_) => return Ok(()),
    };
    decision.change(patch(secret, None, json!({"metadata": {"annotations": {due: claim.volume}}})));
    Ok(())
}

/// Returns a pod of the namespace that needs the store.
fn first_user<'a>(view: &'a View, namespace: &str) -> Result<Option<&'a Record>, DecodeError> {
    for pod in view.list(&pods_resource(), Some(namespace)).filter(|pod| is_active(pod) && mentions_condition(pod)) {
        if json::items(&pod.decode()?, "/status/conditions").iter().any(|condition| condition["type"] == CONDITION) {
            return Ok(Some(pod));
        }
    }
    Ok(None)
}

/// Returns a port that no other store has, if there is one. The search begins at a hash, because other clusters can run
/// on the same host.
fn free_port(view: &View, namespace: &Record) -> Result<u16, DecodeError> {
    let mut used = BTreeSet::new();
    for set in view.list(&Resource::new("apps", "statefulsets"), None).filter(|set| set.key.name() == NAME) {
        used.insert(json::integer(&set.decode()?, "/spec/template/spec/containers/0/ports/0/containerPort"));
    }

    let hash = Sha256::digest(namespace.header.uid.as_str());
    let first = POD_PORTS.start + u16::from_be_bytes([hash[0], hash[1]]) % (POD_PORTS.end - POD_PORTS.start);
    let mut ports = (first..POD_PORTS.end).chain(POD_PORTS.start..first);
    Ok(ports.find(|port| !used.contains(&i64::from(*port))).unwrap_or(first))
}

fn service() -> Value {
    let port = json!({"name": "store", "port": SERVICE_PORT, "targetPort": "store"});
    json!({"spec": {"selector": {LABEL: NAME}, "ports": [port]}})
}

/// Returns the StatefulSet. Its pod meets the Pod Security Standard `restricted`.
fn stateful_set(port: u16) -> Value {
    let container = json!({
        "name": "store",
        "image": IMAGE,
        "ports": [{"name": "store", "containerPort": port}],
        "volumeMounts": [
            {"name": "data", "mountPath": "/data"},
            {"name": "key", "mountPath": "/secret", "readOnly": true},
        ],
        "resources": {"requests": {"cpu": "10m", "memory": "32Mi"}, "limits": {"cpu": "1", "memory": "512Mi"}},
        "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}},
    });
    let pod = json!({
        "automountServiceAccountToken": false,
        "enableServiceLinks": false,
        "securityContext": {
            "runAsNonRoot": true, "runAsUser": USER, "fsGroup": USER, "seccompProfile": {"type": "RuntimeDefault"},
        },
        "containers": [container],
        "volumes": [{"name": "key", "secret": {"secretName": NAME}}],
    });
    let claim = json!({
        "metadata": {"name": "data"},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "5Gi"}}},
    });
    json!({"spec": {
        "serviceName": NAME,
        "selector": {"matchLabels": {LABEL: NAME}},
        "template": {"metadata": {"labels": {LABEL: NAME}}, "spec": pod},
        "volumeClaimTemplates": [claim],
    }})
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_support::{NOW, at, key, lines, view};

    fn decide_with(condition: &str, others: Vec<Value>) -> Vec<String> {
        let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}});
        let pod = json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": "p", "namespace": "shop", "annotations": {"note": CONDITION}},
            "spec": {"nodeName": "n", "containers": [{"name": "c", "image": "i"}]},
            "status": {"conditions": [{"type": condition, "status": "True"}]},
        });
        let view = view([vec![namespace, pod], others].concat());
        lines(&decide(&view, &key("", "namespaces", "", "shop"), at(NOW)).unwrap())
    }

    fn secret(kind: &str) -> Value {
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": NAME, "namespace": "shop"}, "type": kind})
    }

    #[test]
    fn only_missing_objects_are_created_and_only_for_a_pod_that_needs_them() {
        assert_eq!(decide_with("Ready", Vec::new()).len(), 0);
        assert_eq!(decide_with(CONDITION, Vec::new()).len(), 3);

        let changes = decide_with(CONDITION, vec![secret(SECRET_TYPE)]);
        assert!(matches!(&changes[..], [first, _] if first.starts_with("create services")), "{changes:?}");
    }

    #[test]
    fn another_secret_of_that_name_is_not_used() {
        let changes = decide_with(CONDITION, vec![secret("Opaque")]);
        assert!(matches!(&changes[..], [event] if event.starts_with("event FailedCreateStore")), "{changes:?}");
    }
}
