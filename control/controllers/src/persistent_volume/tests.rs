//! Decisions about PersistentVolumes and claims, from plain objects.

use api::storage::{
    BIND_COMPLETED, BOUND_BY_CONTROLLER, DIRECTORY_FINALIZER, DIRECTORY_PROVISIONER, PROVISIONED_BY,
    RECYCLED_ANNOTATION, SELECTED_NODE, VOLUMES_DIRECTORY_ANNOTATION,
};
use expect_test::{Expect, expect};
use serde_json::{Value, json};

use super::*;
use crate::test_support::{NOW, at, damage, key, lines, time, unindexed, view};

fn merged(mut object: Value, change: Value) -> Value {
    merge(&mut object, change);
    object
}

fn merge(into: &mut Value, change: Value) {
    match (into, change) {
        (Value::Object(into), Value::Object(change)) => {
            change.into_iter().for_each(|(name, value)| merge(into.entry(name).or_insert(Value::Null), value));
        }
        (into, change) => *into = change,
    }
}

/// The claim `default/c` for 2Gi.
fn claim(change: Value) -> Value {
    let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "2Gi"}}, "storageClassName": ""});
    let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "c", "namespace": "default"},
        "spec": spec, "status": {"phase": "Pending"}});
    merged(claim, change)
}

/// An available volume.
fn volume(name: &str, size: &str, change: Value) -> Value {
    let spec = json!({"accessModes": ["ReadWriteOnce", "ReadOnlyMany"], "capacity": {"storage": size},
        "hostPath": {"path": format!("/data/{name}")}});
    let volume = json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": spec,
        "status": {"phase": "Available"}});
    merged(volume, change)
}

fn class(provisioner: &str, mode: &str, annotations: Value) -> Value {
    json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "provisioner": provisioner, "volumeBindingMode": mode,
        "metadata": {"name": "std", "annotations": annotations}})
}

fn node() -> Value {
    json!({"apiVersion": "v1", "kind": "Node", "spec": {},
        "metadata": {"name": "n1", "labels": {"kubernetes.io/hostname": "n1"}, "annotations": {VOLUMES_DIRECTORY_ANNOTATION: "/var/v"}},
        "status": {"conditions": [{"type": "Ready", "status": "True"}]}})
}

fn check(plural: &str, name: &str, objects: Vec<Value>, expected: &Expect) {
    let namespace = if plural == CLAIMS { "default" } else { "" };
    let decision = decide(&view(objects), &key("", plural, namespace, name), at(NOW)).unwrap();
    expected.assert_eq(&lines(&decision).join("\n"));
}

fn check_claim(objects: Vec<Value>, expected: &Expect) {
    check(CLAIMS, "c", objects, expected);
}

fn check_volume(objects: Vec<Value>, expected: &Expect) {
    check(VOLUMES, "v", objects, expected);
}

fn claimed_by(uid: &str) -> Value {
    json!({"spec": {"claimRef": {"namespace": "default", "name": "c", "uid": uid}}})
}

#[test]
fn a_claim_gets_the_smallest_matching_volume() {
    let others = || {
        vec![
            volume("large", "9Gi", json!({})),
            volume("fits", "3Gi", json!({"metadata": {"labels": {"disk": "fast"}}})),
            volume("small", "1Gi", json!({})),
            volume("taken", "2Gi", claimed_by("another")),
            volume("released", "2Gi", json!({"status": {"phase": "Released"}})),
            volume("classed", "2Gi", json!({"spec": {"storageClassName": "std"}})),
            volume("device", "2Gi", json!({"spec": {"volumeMode": "Block"}})),
            volume("read-only", "2Gi", json!({"spec": {"accessModes": ["ReadOnlyMany"]}})),
        ]
    };
    check_claim(
        [vec![claim(json!({}))], others()].concat(),
        &expect![[
            r#"patch persistentvolumes fits {"metadata":{"annotations":{"pv.kubernetes.io/bound-by-controller":"yes"}},"spec":{"claimRef":{"apiVersion":"v1","kind":"PersistentVolumeClaim","name":"c","namespace":"default","resourceVersion":"1","uid":"uid-c"}}}"#
        ]],
    );
    let selector = json!({"spec": {"selector": {"matchLabels": {"disk": "slow"}}}});
    check_claim(
        [vec![claim(selector)], others()].concat(),
        &expect!["event FailedBinding no persistent volumes available for this claim and no storage class is set"],
    );
    let reserved = json!({"spec": {"claimRef": {"namespace": "default", "name": "c"}}});
    check_claim(
        [vec![claim(json!({})), volume("kept", "5Gi", reserved)], others()].concat(),
        &expect![[
            r#"patch persistentvolumes kept {"spec":{"claimRef":{"apiVersion":"v1","kind":"PersistentVolumeClaim","name":"c","namespace":"default","resourceVersion":"1","uid":"uid-c"}}}"#
        ]],
    );
}

#[test]
fn a_binding_updates_the_volume_before_the_claim() {
    check_claim(
        vec![claim(json!({})), volume("v", "3Gi", claimed_by("uid-c"))],
        &expect![[r#"
        patch persistentvolumeclaims c {"metadata":{"annotations":{"pv.kubernetes.io/bind-completed":"yes","pv.kubernetes.io/bound-by-controller":"yes"}},"spec":{"volumeName":"v"}}
        patch persistentvolumeclaims/status c {"status":{"accessModes":["ReadOnlyMany","ReadWriteOnce"],"capacity":{"storage":"3Gi"},"phase":"Bound"}}"#]],
    );
    let bound = json!({"metadata": {"annotations": {BIND_COMPLETED: "yes"}}, "spec": {"volumeName": "v"},
        "status": {"phase": "Bound", "capacity": {"storage": "3Gi"}}});
    check_volume(
        vec![claim(bound.clone()), volume("v", "3Gi", claimed_by("uid-c"))],
        &expect![[
            r#"patch persistentvolumes/status v {"status":{"lastPhaseTransitionTime":"2026-11-23T12:00:00Z","message":"","phase":"Bound"}}"#
        ]],
    );
    let bound_volume = merged(volume("v", "3Gi", claimed_by("uid-c")), json!({"status": {"phase": "Bound"}}));
    check_claim(vec![claim(bound.clone()), bound_volume.clone()], &expect![""]);
    check_volume(vec![claim(bound.clone()), bound_volume], &expect![""]);
    check_claim(
        vec![claim(bound.clone())],
        &expect![[r#"
        patch persistentvolumeclaims/status c {"status":{"accessModes":null,"capacity":null,"phase":"Lost"}}
        event ClaimLost Bound claim has lost its PersistentVolume. Data on the volume is lost!"#]],
    );
    check_claim(
        vec![claim(bound), volume("v", "3Gi", claimed_by("another"))],
        &expect![[r#"
        patch persistentvolumeclaims/status c {"status":{"accessModes":null,"capacity":null,"phase":"Lost"}}
        event ClaimMisbound Two claims are bound to the same volume, this one is bound incorrectly"#]],
    );
}

#[test]
fn a_claim_that_names_its_volume_gets_it_or_an_event() {
    let named = || claim(json!({"spec": {"volumeName": "v"}}));
    check_claim(
        vec![named(), volume("v", "3Gi", json!({}))],
        &expect![[
            r#"patch persistentvolumes v {"metadata":{"annotations":{"pv.kubernetes.io/bound-by-controller":"yes"}},"spec":{"claimRef":{"apiVersion":"v1","kind":"PersistentVolumeClaim","name":"c","namespace":"default","resourceVersion":"1","uid":"uid-c"}}}"#
        ]],
    );
    check_claim(
        vec![named(), volume("v", "1Gi", json!({}))],
        &expect![[r#"event VolumeMismatch Cannot bind to requested volume "v": requested PV is too small"#]],
    );
    check_claim(
        vec![named(), volume("v", "3Gi", claimed_by("another"))],
        &expect![[r#"event FailedBinding volume "v" already bound to a different claim."#]],
    );
    check_claim(vec![named()], &expect![""]);
}

#[test]
fn an_unbound_claim_gets_an_event_with_the_reason() {
    let claim_of_class = |class: &str| claim(json!({"spec": {"storageClassName": class}}));
    check_claim(
        vec![claim(json!({}))],
        &expect!["event FailedBinding no persistent volumes available for this claim and no storage class is set"],
    );
    check_claim(
        vec![claim_of_class("gone")],
        &expect![[r#"event ProvisioningFailed storageclass.storage.k8s.io "gone" not found"#]],
    );
    check_claim(
        vec![claim_of_class("std"), class(DIRECTORY_PROVISIONER, "WaitForFirstConsumer", json!({}))],
        &expect!["event WaitForFirstConsumer waiting for first consumer to be created before binding"],
    );
    check_claim(
        vec![claim_of_class("std"), class("kubernetes.io/no-provisioner", "Immediate", json!({}))],
        &expect!["event ProvisioningFailed no volume plugin matched name: kubernetes.io/no-provisioner"],
    );
    check_claim(
        vec![claim_of_class("std"), class("example.com/nfs", "Immediate", json!({}))],
        &expect![[r#"
        patch persistentvolumeclaims c {"metadata":{"annotations":{"volume.beta.kubernetes.io/storage-provisioner":"example.com/nfs","volume.kubernetes.io/storage-provisioner":"example.com/nfs"}}}
        event ExternalProvisioning Waiting for a volume to be created either by the external provisioner 'example.com/nfs' or manually by the system administrator. If volume creation is delayed, please verify that the provisioner is running and correctly registered."#]],
    );
    let default = class("example.com/nfs", "Immediate", json!({api::storage::DEFAULT_CLASS_ANNOTATIONS[0]: "true"}));
    check_claim(
        vec![claim(json!({"spec": {"storageClassName": null}})), default],
        &expect![[r#"patch persistentvolumeclaims c {"spec":{"storageClassName":"std"}}"#]],
    );
}

#[test]
fn a_directory_volume_is_created_on_the_node_of_the_first_pod() {
    let waiting = class(DIRECTORY_PROVISIONER, "WaitForFirstConsumer", json!({}));
    let chosen = |node: &str, more: Value| {
        let claim =
            claim(json!({"metadata": {"annotations": {SELECTED_NODE: node}}, "spec": {"storageClassName": "std"}}));
        merged(claim, more)
    };
    let view = view(vec![chosen("n1", json!({})), waiting.clone(), node()]);
    let decision = decide(&view, &key("", CLAIMS, "default", "c"), at(NOW)).unwrap();
    let Some(api::change::Change::Create { object, .. }) = decision.steps.first().map(|step| &step.change) else {
        panic!("{decision:?}")
    };
    expect![[r#"{"metadata":{"annotations":{"pv.kubernetes.io/provisioned-by":"bireme.dev/directories","used.bireme.dev/n1":"never"},"finalizers":["bireme.dev/directory"],"labels":{"bireme.dev/node":"n1"},"name":"pvc-uid-c"},"spec":{"accessModes":["ReadWriteOnce"],"capacity":{"storage":"2Gi"},"claimRef":{"apiVersion":"v1","kind":"PersistentVolumeClaim","name":"c","namespace":"default","resourceVersion":"1","uid":"uid-c"},"local":{"path":"/var/v/pvc-uid-c"},"nodeAffinity":{"required":{"nodeSelectorTerms":[{"matchExpressions":[{"key":"kubernetes.io/hostname","operator":"In","values":["n1"]}]}]}},"persistentVolumeReclaimPolicy":"Delete","storageClassName":"std"}}"#]]
    .assert_eq(&object.to_string());
    check_claim(
        vec![chosen("gone", json!({})), waiting.clone(), node()],
        &expect![[r#"
        event ProvisioningFailed Failed to provision volume with StorageClass "std": node "gone" does not exist or lacks the annotation bireme.dev/volumes
        patch persistentvolumeclaims c {"metadata":{"annotations":{"volume.kubernetes.io/selected-node":null}}}"#]],
    );
    check_claim(
        vec![chosen("n1", json!({"spec": {"volumeMode": "Block"}})), waiting, node()],
        &expect![[
            r#"event ProvisioningFailed Failed to provision volume with StorageClass "std": a volume backed by a node directory cannot be a block device"#
        ]],
    );
}

#[test]
fn a_claim_for_several_nodes_is_warned_that_its_volume_is_on_one() {
    let shared = claim(json!({"spec": {"storageClassName": "std", "accessModes": ["ReadWriteMany"]}}));
    check_claim(
        vec![shared, class(DIRECTORY_PROVISIONER, "Immediate", json!({})), node()],
        &expect![[r#"
        create persistentvolumes pvc-uid
        event SingleNodeVolume The access mode is ReadWriteMany, but StorageClass "std" provides a directory on node n1. All pods that use this PVC run on that node, and cannot start while it is unavailable."#]],
    );
}

#[test]
fn only_claims_on_directory_volumes_are_expanded() {
    let bound = json!({"metadata": {"annotations": {BIND_COMPLETED: "yes"}}, "spec": {"volumeName": "v"},
        "status": {"phase": "Bound", "capacity": {"storage": "1Gi"}}});
    let directory = json!({"metadata": {"annotations": {PROVISIONED_BY: DIRECTORY_PROVISIONER}}});
    let volume = |size: &str, more: Value| merged(volume("v", size, claimed_by("uid-c")), more);
    check_claim(
        vec![claim(bound.clone()), volume("1Gi", directory.clone())],
        &expect![[r#"patch persistentvolumes v {"spec":{"capacity":{"storage":"2Gi"}}}"#]],
    );
    check_claim(
        vec![claim(bound.clone()), volume("2Gi", directory)],
        &expect![[r#"patch persistentvolumeclaims/status c {"status":{"capacity":{"storage":"2Gi"}}}"#]],
    );
    check_claim(
        vec![claim(bound), volume("1Gi", json!({}))],
        &expect![
            "event ExternalExpanding didn't find a plugin capable of expanding the volume; waiting for an external controller to process this PVC"
        ],
    );
}

/// A volume whose claim was deleted.
fn released(policy: &str, more: Value) -> Value {
    let volume = volume("v", "3Gi", merged(claimed_by("gone"), json!({"status": {"phase": "Bound"}})));
    merged(volume, merged(json!({"spec": {"persistentVolumeReclaimPolicy": policy}}), more))
}

#[test]
fn a_released_volume_is_reclaimed_by_its_policy() {
    check_volume(
        vec![released("Retain", json!({}))],
        &expect![[
            r#"patch persistentvolumes/status v {"status":{"lastPhaseTransitionTime":"2026-11-23T12:00:00Z","message":"","phase":"Released"}}"#
        ]],
    );
    check_volume(
        vec![released("Delete", json!({}))],
        &expect![[r#"
        patch persistentvolumes/status v {"status":{"lastPhaseTransitionTime":"2026-11-23T12:00:00Z","message":"","phase":"Released"}}
        patch persistentvolumes/status v {"status":{"lastPhaseTransitionTime":"2026-11-23T12:00:00Z","message":"host_path deleter only supports /tmp/.+ but received provided /data/v","phase":"Failed"}}
        event VolumeFailedDelete host_path deleter only supports /tmp/.+ but received provided /data/v"#]],
    );
    let temporary = json!({"spec": {"hostPath": {"path": "/tmp/v"}}});
    check_volume(
        vec![released("Delete", temporary.clone()), node()],
        &expect![[r#"
        patch persistentvolumes/status v {"status":{"lastPhaseTransitionTime":"2026-11-23T12:00:00Z","message":"","phase":"Released"}}
        patch persistentvolumes v {"metadata":{"finalizers":["bireme.dev/directory"],"labels":{"bireme.dev/node":"n1"}}}"#]],
    );
    let assigned = json!({"metadata": {"finalizers": [DIRECTORY_FINALIZER], "labels": {NODE_LABEL: "n1"}}});
    check_volume(
        vec![released("Delete", merged(temporary, assigned.clone())), node()],
        &expect![[r#"
        patch persistentvolumes/status v {"status":{"lastPhaseTransitionTime":"2026-11-23T12:00:00Z","message":"","phase":"Released"}}
        delete persistentvolumes v Background"#]],
    );
    let deleting = merged(assigned, json!({"metadata": {"deletionTimestamp": time(NOW)}}));
    check_volume(
        vec![released("Delete", deleting)],
        &expect![[r#"
        patch persistentvolumes v {"metadata":{"finalizers":[]}}
        patch persistentvolumes/status v {"status":{"lastPhaseTransitionTime":"2026-11-23T12:00:00Z","message":"","phase":"Released"}}
        patch persistentvolumes/status v {"status":{"lastPhaseTransitionTime":"2026-11-23T12:00:00Z","message":"host_path deleter only supports /tmp/.+ but received provided /data/v","phase":"Failed"}}
        event VolumeFailedDelete host_path deleter only supports /tmp/.+ but received provided /data/v"#]],
    );
    let foreign = json!({"metadata": {"annotations": {PROVISIONED_BY: "example.com/nfs"}}});
    check_volume(
        vec![released("Delete", foreign)],
        &expect![[
            r#"patch persistentvolumes/status v {"status":{"lastPhaseTransitionTime":"2026-11-23T12:00:00Z","message":"","phase":"Released"}}"#
        ]],
    );
}

#[test]
fn a_recycled_volume_is_emptied_before_it_is_available() {
    check_volume(
        vec![released("Recycle", json!({})), node()],
        &expect![[r#"
        patch persistentvolumes/status v {"status":{"lastPhaseTransitionTime":"2026-11-23T12:00:00Z","message":"","phase":"Released"}}
        patch persistentvolumes v {"metadata":{"labels":{"bireme.dev/node":"n1"}}}"#]],
    );
    let emptied = json!({"metadata": {"annotations": {RECYCLED_ANNOTATION: "gone", BOUND_BY_CONTROLLER: "yes"}, "labels": {NODE_LABEL: "n1"}}});
    check_volume(
        vec![released("Recycle", emptied), node()],
        &expect![[r#"
        patch persistentvolumes/status v {"status":{"lastPhaseTransitionTime":"2026-11-23T12:00:00Z","message":"","phase":"Released"}}
        event VolumeRecycled Volume recycled
        patch persistentvolumes v {"metadata":{"annotations":{"bireme.dev/recycled":null,"pv.kubernetes.io/bound-by-controller":null}},"spec":{"claimRef":null}}"#]],
    );
    let local = json!({"spec": {"hostPath": null, "local": {"path": "/mnt/v"}}});
    check_volume(
        vec![released("Recycle", local)],
        &expect![[r#"
        patch persistentvolumes/status v {"status":{"lastPhaseTransitionTime":"2026-11-23T12:00:00Z","message":"","phase":"Released"}}
        patch persistentvolumes/status v {"status":{"lastPhaseTransitionTime":"2026-11-23T12:00:00Z","message":"No recycler plugin found for the volume!","phase":"Failed"}}
        event VolumeFailedRecycle No recycler plugin found for the volume!"#]],
    );
}

#[test]
fn changes_affect_volumes_and_their_claims() {
    let objects = vec![claim(json!({})), volume("v", "3Gi", claimed_by("uid-c")), volume("free", "3Gi", json!({}))];
    let view = view(objects);
    let due_after = |group: &str, plural: &str, namespace: &str, name: &str, deleted: bool| {
        let record = view.get(&key(group, plural, namespace, name)).unwrap();
        let (before, after) = if deleted { (Some(record.clone()), None) } else { (None, Some(record.clone())) };
        let event = Event { revision: record.revision, before, after };
        due(&view, &event).iter().map(|key| key.name().to_owned()).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(due_after("", VOLUMES, "", "v", false), "v c");
    assert_eq!(due_after("", VOLUMES, "", "free", false), "free c");
    assert_eq!(due_after("", CLAIMS, "default", "c", true), "v");
}

#[test]
fn a_free_volume_concerns_only_the_claims_that_can_have_it() {
    let named = |name: &str, spec: Value| claim(json!({"metadata": {"name": name}, "spec": spec}));
    let view = view(vec![
        named("fits", json!({})),
        named("large", json!({"resources": {"requests": {"storage": "9Gi"}}})),
        named("classed", json!({"storageClassName": "std"})),
        named("requests-it", json!({"storageClassName": "std", "volumeName": "v"})),
        volume("v", "3Gi", json!({})),
    ]);

    for view in [unindexed(&view), view] {
        let volume = view.get(&key("", VOLUMES, "", "v")).cloned();
        let names = |before, after| {
            let keys = due(&view, &Event { revision: view.revision(), before, after });
            keys.iter().map(Key::name).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(names(None, volume.clone()), "v fits requests-it");
        assert_eq!(names(volume, None), "fits requests-it");
    }
}

#[test]
fn volumes_of_an_earlier_release_are_chosen_in_the_same_order() {
    let reserved = json!({"spec": {"claimRef": {"namespace": "default", "name": "c"}}});
    let claim = api::storage::Claim::of(&claim(json!({})));
    let view = view(vec![
        volume("a-large", "10Gi", json!({})),
        volume("b-fits", "3072Mi", json!({})),
        volume("c-fits", "3Gi", json!({})),
        volume("d-small", "2G", json!({})),
        volume("e-reserved", "20Gi", merged(reserved, json!({"spec": {"storageClassName": "std"}}))),
        volume("f-taken", "2Gi", claimed_by("another")),
    ]);

    for view in [unindexed(&view), view] {
        let volumes = api::storage::matching_volumes(&view, &claim).unwrap().map(|volume| volume.unwrap().1.name);
        assert_eq!(volumes.collect::<Vec<_>>(), ["e-reserved", "b-fits", "c-fits", "a-large"]);
    }
}

#[test]
fn an_immediate_volume_is_created_on_a_node_that_stores_volumes() {
    let kubelet = merged(node(), json!({"metadata": {"name": "a-kubelet", "annotations": null}}));
    let immediate = class(DIRECTORY_PROVISIONER, "Immediate", json!({}));
    let objects = vec![claim(json!({"spec": {"storageClassName": "std"}})), immediate, kubelet, node()];
    check_claim(objects, &expect!["create persistentvolumes pvc-uid"]);
}

#[test]
fn the_error_about_a_damaged_volume_names_it_and_not_the_claim() {
    let mut view = view(vec![claim(json!({})), volume("v", "2Gi", json!({}))]);
    let volume = key("", VOLUMES, "", "v");
    damage(&mut view, &volume);

    assert_eq!(decide(&view, &key("", CLAIMS, "default", "c"), at(NOW)).unwrap_err().key, volume);
}

#[test]
fn a_claim_starts_with_the_attributes_class_of_its_volume() {
    let gold = || json!({"spec": {"volumeAttributesClassName": "gold"}});
    let objects = vec![claim(gold()), merged(volume("v", "3Gi", claimed_by("uid-c")), gold())];
    let decision = decide(&view(objects), &key("", CLAIMS, "default", "c"), at(NOW)).unwrap();
    let status = lines(&decision).pop().unwrap();
    assert!(status.contains(r#""currentVolumeAttributesClassName":"gold""#), "{status}");
}
