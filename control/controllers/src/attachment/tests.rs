//! Tests of the attachment and detachment of CSI volumes.

use super::*;
use crate::test_support::{NOW, at, key, view};

const UNIQUE_NAME: &str = "kubernetes.io/csi/disk^h";

fn claim_and_volume(name: &str, mode: &str) -> [Value; 2] {
    let reference = json!({"namespace": "default", "name": name, "uid": format!("uid-{name}")});
    [
        json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name, "namespace": "default"},
            "spec": {"volumeName": name}}),
        json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name},
            "spec": {"accessModes": [mode], "claimRef": reference, "csi": {"driver": "disk", "volumeHandle": "h"}}}),
    ]
}

fn node(name: &str, is_attached: bool, is_in_use: bool) -> Value {
    let attached = Vec::from_iter(is_attached.then(|| json!({"name": UNIQUE_NAME, "devicePath": ""})));
    json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name},
        "status": {"volumesAttached": attached, "volumesInUse": Vec::from_iter(is_in_use.then_some(UNIQUE_NAME))}})
}

fn pod(node: &str, claim: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": format!("on-{node}"), "namespace": "default"},
        "spec": {"nodeName": node, "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": claim}}]}})
}

fn attachment(node: &str) -> Value {
    let name = format!("csi-{}", api::storage::sha256_hex(&["h", "disk", node]));
    json!({"apiVersion": "storage.k8s.io/v1", "kind": "VolumeAttachment", "metadata": {"name": name},
        "spec": {"attacher": "disk", "nodeName": node, "source": {"persistentVolumeName": "data"}},
        "status": {"attached": true}})
}

/// Summarizes the decision about a volume, in a cluster that has the volume `data` and these objects.
fn decided(volume: &str, mode: &str, objects: &[Value]) -> Vec<String> {
    let view = view([&claim_and_volume("data", mode), objects].concat());
    let decision = decide(&view, &key("", VOLUMES, "", volume), at(NOW)).unwrap();
    let summary = |line: String, change: &Change| match change {
        Change::Create { object, .. } => format!("attach to {}", text(object, "/spec/nodeName")),
        Change::Patch { patch, if_revision: Some(_), .. } => {
            format!("list {}", items(patch, "/status/volumesAttached").len())
        }
        Change::Delete { .. } => "detach".to_owned(),
        Change::Event { reason, .. } => (*reason).to_owned(),
        _ => line,
    };
    decision.steps.iter().map(|planned| summary(format!("{planned:?}"), &planned.change)).collect()
}

fn single_node(objects: &[Value]) -> Vec<String> {
    decided("data", "ReadWriteOnce", objects)
}

#[test]
fn only_a_shared_volume_is_attached_to_two_nodes() {
    let objects = [node("a", false, false), node("b", false, false), pod("a", "data"), pod("b", "data")];
    assert_eq!(decided("data", "ReadWriteMany", &objects), ["attach to a", "attach to b"]);
    assert_eq!(single_node(&objects), ["attach to a", "FailedAttachVolume"]);
}

#[test]
fn a_driver_can_do_without_attachments() {
    let driver = json!({"apiVersion": "storage.k8s.io/v1", "kind": "CSIDriver", "metadata": {"name": "disk"},
        "spec": {"attachRequired": false}});
    assert!(single_node(&[driver, node("a", false, false), pod("a", "data")]).is_empty());
}

#[test]
fn a_volume_stays_attached_until_its_node_has_unmounted_it() {
    assert_eq!(single_node(&[node("a", false, true), attachment("a"), pod("a", "data")]), ["list 1"]);

    let moved = |old_node| single_node(&[old_node, attachment("a"), node("b", false, false), pod("b", "data")]);
    assert_eq!(moved(node("a", true, true)), ["FailedAttachVolume"]);
    assert_eq!(moved(node("a", true, false)), ["list 0", "FailedAttachVolume"]);
    assert_eq!(moved(node("a", false, false)), ["detach", "FailedAttachVolume"]);
}

#[test]
fn a_volume_in_use_leaves_a_node_that_is_out_of_service_or_deleted() {
    let mut lost = node("a", false, true);
    lost["spec"] = json!({"taints": [{"key": OUT_OF_SERVICE, "effect": "NoExecute"}]});
    assert_eq!(single_node(&[lost, attachment("a")]), ["detach"]);
    assert_eq!(single_node(&[attachment("a"), pod("a", "data")]), ["detach"]);
}

#[test]
fn volumes_with_the_same_handle_share_their_attachment() {
    let [claim, volume] = claim_and_volume("alias", "ReadWriteOnce");
    let cluster =
        |pod| [claim.clone(), volume.clone(), node("a", true, false), node("b", false, false), attachment("a"), pod];
    assert!(single_node(&cluster(pod("a", "alias"))).is_empty());
    assert_eq!(decided("alias", "ReadWriteOnce", &cluster(pod("b", "alias"))), ["FailedAttachVolume"]);
}
