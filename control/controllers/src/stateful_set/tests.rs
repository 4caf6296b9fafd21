//! StatefulSets in a small cluster. The events are those of Kubernetes 1.34 for the same changes.

use serde_json::{Value, json};

use crate::test_support::{ModelCluster, key};

fn cluster(spec: &Value) -> ModelCluster {
    let mut object = json!({
        "apiVersion": "apps/v1", "kind": "StatefulSet",
        "metadata": {"name": "web", "namespace": "default", "generation": 1},
        "spec": {"serviceName": "all", "selector": {"matchLabels": {"app": "web"}}, "template": template("v1")},
    });
    crate::test_support::merge(&mut object["spec"], spec);
    ModelCluster::new(super::decide, key("apps", "statefulsets", "default", "web"), object)
}

fn template(image: &str) -> Value {
    json!({"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "c", "image": image}]}})
}

fn with_image(image: &str) -> Value {
    json!({"spec": {"template": template(image)}})
}

fn claims() -> Value {
    let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    json!([{"metadata": {"name": "data"}, "spec": spec}])
}

/// Compares events about pods, such as `create web-0`.
fn check(cluster: &mut ModelCluster, expected: &[&str]) {
    let events: Vec<String> = cluster.run(600);
    let short = |event: &String| event.replace(" Pod web", " web").replace(" in StatefulSet web successful", "");
    assert_eq!(events.iter().map(short).collect::<Vec<_>>(), expected);
}

fn images(cluster: &ModelCluster) -> Vec<&str> {
    let pods = cluster.names("pods");
    pods.into_iter().filter_map(|pod| cluster.pod(pod)["spec"]["containers"][0]["image"].as_str()).collect()
}

#[test]
fn pods_start_in_order_with_their_identity_and_claims() {
    let mut web = cluster(&json!({"replicas": 2, "ordinals": {"start": 5}, "volumeClaimTemplates": claims()}));
    let events = [
        "create Claim data-web-5 Pod web-5 in StatefulSet web success",
        "create Pod web-5 in StatefulSet web successful",
        "create Claim data-web-6 Pod web-6 in StatefulSet web success",
        "create Pod web-6 in StatefulSet web successful",
    ];
    assert_eq!(web.run(600), events);
    let pod = web.pod("web-6");
    let revision = &web.status()["updateRevision"];
    let labels = json!({"app": "web", "apps.kubernetes.io/pod-index": "6", "controller-revision-hash": revision,
        "statefulset.kubernetes.io/pod-name": "web-6"});
    assert_eq!(pod["metadata"]["labels"], labels);
    assert_eq!([&pod["spec"]["hostname"], &pod["spec"]["subdomain"]], ["web-6", "all"]);
    let volume = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "data-web-6"}}]);
    assert_eq!(pod["spec"]["volumes"], volume);
    let claim = web.get(&key("", "persistentvolumeclaims", "default", "data-web-6"));
    assert_eq!(claim["metadata"]["labels"], json!({"app": "web"}));
    assert_eq!(claim["metadata"].get("ownerReferences"), None);
    let status = json!({"replicas": 2, "readyReplicas": 2, "availableReplicas": 2, "currentReplicas": 2,
        "updatedReplicas": 2, "observedGeneration": 1, "collisionCount": 0, "currentRevision": revision,
        "updateRevision": revision});
    assert_eq!(*web.status(), status);
}

#[test]
fn a_pod_without_service_has_no_subdomain() {
    let mut web = cluster(&json!({"replicas": 1, "serviceName": ""}));
    web.run(600);
    assert_eq!(web.pod("web-0")["spec"].get("subdomain"), None);
}

#[test]
fn the_next_pod_waits_for_the_previous_one() {
    let mut web = cluster(&json!({"replicas": 3, "template": template("broken")}));
    check(&mut web, &["create web-0"]);
    assert_eq!(web.status()["replicas"], 1);
    let mut web = cluster(&json!({"replicas": 3, "podManagementPolicy": "Parallel", "template": template("broken")}));
    check(&mut web, &["create web-0", "create web-1", "create web-2"]);
    let mut web = cluster(&json!({"replicas": 2, "minReadySeconds": 30}));
    web.run(20);
    assert_eq!(web.names("pods"), ["web-0"]);
    web.run(40);
    assert_eq!(web.names("pods"), ["web-0", "web-1"]);
}

#[test]
fn the_highest_ordinals_go_first() {
    let mut web = cluster(&json!({"replicas": 3}));
    web.run(600);
    web.edit(&json!({"spec": {"replicas": 1}}));
    check(&mut web, &["delete web-2", "delete web-1"]);
    web.edit(&json!({"spec": {"ordinals": {"start": 1}}}));
    check(&mut web, &["create web-1", "delete web-0"]);
}

#[test]
fn an_update_replaces_one_pod_after_the_other_down_to_the_partition() {
    let mut web = cluster(&json!({"replicas": 3, "updateStrategy": {"rollingUpdate": {"partition": 1}}}));
    web.run(600);
    let first = web.status()["currentRevision"].clone();
    web.edit(&with_image("v2"));
    check(&mut web, &["delete web-2", "create web-2", "delete web-1", "create web-1"]);
    assert_eq!(images(&web), ["v1", "v2", "v2"]);
    assert_eq!([&web.status()["currentReplicas"], &web.status()["updatedReplicas"]], [&json!(1), &json!(2)]);
    assert_eq!(web.status()["currentRevision"], first);
    // A pod below the partition comes back with the old template.
    web.patch(&key("", "pods", "default", "web-0"), &json!({"status": {"phase": "Failed"}}));
    check(&mut web, &["delete web-0", "create web-0"]);
    assert_eq!(images(&web), ["v1", "v2", "v2"]);
    web.edit(&json!({"spec": {"updateStrategy": {"rollingUpdate": {"partition": 0}}}}));
    check(&mut web, &["delete web-0", "create web-0"]);
    assert_eq!(web.status()["currentRevision"], web.status()["updateRevision"]);
}

#[test]
fn several_pods_may_be_unavailable() {
    let rolling = json!({"rollingUpdate": {"maxUnavailable": "50%"}});
    let mut web = cluster(&json!({"replicas": 5, "podManagementPolicy": "Parallel", "updateStrategy": rolling}));
    web.run(600);
    web.edit(&with_image("v2"));
    let expected = ["delete web-4", "delete web-3", "create web-3", "create web-4", "delete web-2", "delete web-1"];
    let events = web.run(600);
    let verbs: Vec<String> = events.iter().map(|event| event.replace(" Pod", "")).collect();
    assert!(verbs.iter().zip(expected).all(|(event, start)| event.starts_with(start)), "{verbs:?}");
    // A pod that never becomes ready does not stop the update that repairs it.
    let mut web = cluster(&json!({"replicas": 3, "podManagementPolicy": "Parallel", "template": template("broken")}));
    web.run(600);
    web.edit(&with_image("v2"));
    web.run(600);
    assert_eq!(images(&web), ["v2"; 3]);
}

#[test]
fn pods_are_replaced_only_when_they_are_deleted() {
    let mut web = cluster(&json!({"replicas": 2, "updateStrategy": {"type": "OnDelete"}}));
    web.run(600);
    web.edit(&with_image("v2"));
    check(&mut web, &[]);
    web.patch(
        &key("", "pods", "default", "web-0"),
        &json!({"metadata": {"deletionTimestamp": "2026-11-23T12:00:00Z"}}),
    );
    check(&mut web, &["create web-0"]);
    assert_eq!(images(&web), ["v2", "v1"]);
}

#[test]
fn a_rollback_makes_an_old_revision_the_newest() {
    let mut web = cluster(&json!({"replicas": 1, "revisionHistoryLimit": 1}));
    web.run(600);
    for image in ["v2", "v1"] {
        web.edit(&with_image(image));
        web.run(600);
    }
    let numbers = |web: &ModelCluster| {
        let names = web.names("controllerrevisions").into_iter();
        let revisions = names.map(|name| web.get(&key("apps", "controllerrevisions", "default", name)));
        let mut numbers: Vec<(i64, String)> = revisions
            .map(|revision| {
                let image = &revision["data"]["spec"]["template"]["spec"]["containers"][0]["image"];
                (revision["revision"].as_i64().unwrap(), image.as_str().unwrap().to_owned())
            })
            .collect();
        numbers.sort();
        numbers
    };
    assert_eq!(numbers(&web), [(2, "v2".into()), (3, "v1".into())]);
    web.edit(&with_image("v3"));
    web.run(600);
    assert_eq!(numbers(&web), [(3, "v1".into()), (4, "v3".into())]);
}

#[test]
fn claims_go_with_surplus_pods_if_the_policy_says_so() {
    let policy = json!({"whenScaled": "Delete", "whenDeleted": "Delete"});
    let spec = json!({"replicas": 2, "volumeClaimTemplates": claims(), "persistentVolumeClaimRetentionPolicy": policy});
    let mut web = cluster(&spec);
    web.run(600);
    let claim = key("", "persistentvolumeclaims", "default", "data-web-0");
    let owner = &web.get(&claim)["metadata"]["ownerReferences"][0];
    assert_eq!([&owner["kind"], &owner["name"]], ["StatefulSet", "web"]);
    web.edit(&json!({"spec": {"replicas": 1}}));
    web.run(600);
    assert_eq!(web.names("persistentvolumeclaims"), ["data-web-0"]);
    web.edit(&json!({"spec": {"persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Retain"}}}));
    web.run(600);
    assert_eq!(web.get(&claim)["metadata"]["ownerReferences"], json!([]));
}

#[test]
fn only_pods_with_a_fitting_name_are_adopted() {
    let mut web = cluster(&json!({"replicas": 1}));
    for name in ["web-0", "web-00", "other"] {
        let pod = json!({"apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": name, "namespace": "default", "labels": {"app": "web"}},
            "spec": {"containers": [{"name": "c", "image": "v1"}]}});
        web.put(key("", "pods", "default", name), pod);
    }
    web.run(600);
    let owners = |name: &str| api::json::items(web.pod(name), "/metadata/ownerReferences").len();
    assert_eq!([owners("web-0"), owners("web-00"), owners("other")], [1, 0, 0]);
    assert_eq!(web.pod("web-0")["metadata"]["labels"]["statefulset.kubernetes.io/pod-name"], "web-0");
}

#[test]
fn a_pod_that_fails_at_once_is_replaced_after_a_moment() {
    let mut web = cluster(&json!({}));
    web.run(0);
    web.patch(&key("", "pods", "default", "web-0"), &json!({"status": {"phase": "Failed"}}));
    assert_eq!(web.run(1), [] as [&str; 0]);
    check(&mut web, &["delete web-0", "create web-0"]);
}
