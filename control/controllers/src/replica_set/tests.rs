//! Decisions about ReplicaSets, from plain objects.

use serde_json::{Value, json};

use crate::test_support::{NOW, at, key, lines, time, view};

fn set(replicas: i32) -> Value {
    json!({
        "apiVersion": "apps/v1", "kind": "ReplicaSet",
        "metadata": {"name": "web", "namespace": "default", "generation": 1},
        "spec": {
            "replicas": replicas,
            "selector": {"matchLabels": {"app": "web"}},
            "template": {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}},
        },
        "status": {"replicas": 0, "observedGeneration": 1},
    })
}

/// A pod of the set. `ready`: for how many seconds it has been ready.
fn pod(name: &str, node: Option<&str>, ready: Option<i64>) -> Value {
    let mut pod = json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {
            "name": name, "namespace": "default", "labels": {"app": "web"},
            "ownerReferences": [
                {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": "uid-web", "controller": true},
            ],
        },
        "spec": {"containers": [{"name": "c", "image": "i"}]},
        "status": {"phase": if ready.is_some() { "Running" } else { "Pending" }},
    });
    if let Some(node) = node {
        pod["spec"]["nodeName"] = json!(node);
    }
    if let Some(seconds) = ready {
        pod["status"]["conditions"] =
            json!([{"type": "Ready", "status": "True", "lastTransitionTime": time(NOW - seconds)}]);
    }
    pod
}

fn check(objects: Vec<Value>, expected: &[&str]) {
    let decision =
        super::decide(super::REPLICA_SET, &view(objects), &key("apps", "replicasets", "default", "web"), at(NOW))
            .unwrap();
    let changes: Vec<String> = lines(&decision).into_iter().filter(|line| !line.contains("/status")).collect();
    assert_eq!(changes, expected);
}

#[test]
fn missing_pods_are_created_with_reproducible_names() {
    check(vec![set(2)], &["create pods web", "create pods web"]);
    check(vec![set(2), pod("web-a", None, None)], &["create pods web"]);
    let changes = || {
        let decision = super::decide(
            super::REPLICA_SET,
            &view(vec![set(2)]),
            &key("apps", "replicasets", "default", "web"),
            at(NOW),
        )
        .unwrap();
        decision.steps.iter().map(|step| format!("{:?}", step.change)).collect::<Vec<_>>()
    };
    assert_eq!(changes(), changes());
    let names: Vec<String> = changes();
    assert_ne!(names[0], names[1]);
}

#[test]
fn surplus_pods_are_deleted_in_the_order_of_kubernetes() {
    let all =
        || vec![pod("a-ready", Some("n"), Some(50)), pod("b-waits", Some("n"), None), pod("c-unbound", None, None)];
    let with = |replicas: i32| std::iter::once(set(replicas)).chain(all()).collect::<Vec<_>>();
    check(with(2), &["delete pods c-unbound Background"]);
    check(with(1), &["delete pods c-unbound Background", "delete pods b-waits Background"]);
    // Of equal pods, the one that became ready last.
    check(
        vec![set(1), pod("old", Some("n"), Some(50)), pod("young", Some("n"), Some(5))],
        &["delete pods young Background"],
    );
    let restarted = |name: &str, count: i32| {
        let mut pod = pod(name, Some("n"), None);
        pod["status"] = json!({"phase": "Running", "containerStatuses": [{"name": "c", "restartCount": count}]});
        pod
    };
    check(vec![set(1), restarted("a-once", 1), restarted("b-often", 9)], &["delete pods b-often Background"]);
}

#[test]
fn finished_and_terminating_pods_do_not_count() {
    let mut failed = pod("failed", Some("n"), None);
    failed["status"]["phase"] = json!("Failed");
    let mut terminating = pod("ending", Some("n"), Some(5));
    terminating["metadata"]["deletionTimestamp"] = json!(time(NOW));
    check(vec![set(1), failed, terminating], &["create pods web"]);
}

#[test]
fn matching_orphans_are_adopted_and_other_pods_released() {
    let mut orphan = pod("orphan", Some("n"), Some(5));
    orphan["metadata"].as_object_mut().unwrap().remove("ownerReferences");
    check(
        vec![set(1), orphan],
        &[
            r#"patch pods orphan {"metadata":{"ownerReferences":[{"apiVersion":"apps/v1","blockOwnerDeletion":true,"controller":true,"kind":"ReplicaSet","name":"web","uid":"uid-web"}]}}"#,
        ],
    );
    let mut unmatched = pod("stranger", Some("n"), Some(5));
    unmatched["metadata"]["labels"]["app"] = json!("other");
    check(vec![set(1), unmatched], &[r#"patch pods stranger {"metadata":{"ownerReferences":[]}}"#]);
}

#[test]
fn a_set_that_is_being_deleted_creates_no_pods() {
    let mut terminating = set(3);
    terminating["metadata"]["deletionTimestamp"] = json!(time(NOW));
    check(vec![terminating], &[]);
}

#[test]
fn the_status_counts_available_pods_after_min_ready_seconds() {
    let mut with_min_ready = set(3);
    with_min_ready["spec"]["minReadySeconds"] = json!(30);
    let objects =
        vec![with_min_ready, pod("a", Some("n"), Some(50)), pod("b", Some("n"), Some(10)), pod("c", Some("n"), None)];
    let decision =
        super::decide(super::REPLICA_SET, &view(objects), &key("apps", "replicasets", "default", "web"), at(NOW))
            .unwrap();
    let status = lines(&decision);
    assert_eq!(
        status,
        [
            r#"patch replicasets/status web {"status":{"availableReplicas":1,"fullyLabeledReplicas":3,"observedGeneration":1,"readyReplicas":2,"replicas":3,"terminatingReplicas":0}}"#
        ]
    );
    assert_eq!(decision.requeue_at, Some(at(NOW + 20)));
}

#[test]
fn pods_of_low_deletion_cost_go_first() {
    let mut cheap = pod("cheap", Some("n"), Some(50));
    cheap["metadata"]["annotations"] = json!({"controller.kubernetes.io/pod-deletion-cost": "-5"});
    check(vec![set(1), pod("young", Some("n"), Some(5)), cheap], &["delete pods cheap Background"]);
}

#[test]
fn a_replication_controller_creates_pods_and_adopts_others() {
    let mut controller = set(2);
    controller["apiVersion"] = json!("v1");
    controller["kind"] = json!("ReplicationController");
    controller["spec"]["selector"] = json!({"app": "web"});
    let decide = |objects| {
        let key = key("", "replicationcontrollers", "default", "web");
        super::decide(super::REPLICATION_CONTROLLER, &view(objects), &key, at(NOW)).unwrap()
    };
    let decision = decide(vec![controller.clone()]);
    assert_eq!(lines(&decision), ["create pods web", "create pods web"]);
    let api::change::Change::Create { object, .. } = &decision.steps[0].change else { panic!("{decision:?}") };
    assert_eq!(object["metadata"]["ownerReferences"][0]["kind"], json!("ReplicationController"));
    let mut orphan = pod("orphan", Some("n"), Some(5));
    orphan["metadata"].as_object_mut().unwrap().remove("ownerReferences");
    let changes = lines(&decide(vec![controller, orphan]));
    assert!(changes[0].starts_with("patch pods orphan") && changes.len() == 1, "{changes:?}");
}

#[test]
fn a_rejected_pod_becomes_a_condition_until_all_pods_exist() {
    let decide = |objects: Vec<Value>| {
        super::decide(super::REPLICA_SET, &view(objects), &key("apps", "replicasets", "default", "web"), at(NOW))
            .unwrap()
    };
    let failures = |set: Value| decide(vec![set]).steps.into_iter().filter_map(|step| step.failure).collect::<Vec<_>>();
    let mut failed = set(2);
    let expected = json!({"type": "ReplicaFailure", "status": "True", "reason": "FailedCreate",
        "lastTransitionTime": time(NOW)});
    assert_eq!(failures(failed.clone()).iter().map(|failure| &failure.condition).collect::<Vec<_>>(), [&expected]);
    failed["status"]["conditions"] = json!([expected]);
    assert_eq!(failures(failed.clone()), []);
    let pods = ["web-a", "web-b"].map(|name| pod(name, None, None));
    let changes = lines(&decide([vec![failed], pods.to_vec()].concat()));
    assert!(changes.len() == 1 && changes[0].contains(r#""conditions":null"#), "{changes:?}");
}

#[test]
fn pods_that_are_being_deleted_are_counted_until_they_have_ended() {
    let deleted = |name: &str, phase: &str| {
        let mut pod = pod(name, Some("n"), None);
        pod["metadata"]["deletionTimestamp"] = time(NOW).into();
        pod["status"]["phase"] = phase.into();
        pod
    };
    let objects = vec![set(1), pod("a", Some("n"), Some(5)), deleted("b", "Running"), deleted("c", "Failed")];
    let key = key("apps", "replicasets", "default", "web");
    let lines = lines(&super::decide(super::REPLICA_SET, &view(objects), &key, at(NOW)).unwrap());
    assert!(lines[0].ends_with(r#""replicas":1,"terminatingReplicas":1}}"#), "{lines:?}");
}

#[test]
fn only_sets_with_an_owner_thin_out_crowded_nodes() {
    let pods = [pod("a", Some("full"), Some(50)), pod("b", Some("full"), Some(40)), pod("young", Some("n"), Some(5))];
    let mut web = set(2);
    check([&[web.clone()][..], &pods].concat(), &["delete pods young Background"]);
    web["metadata"]["ownerReferences"] =
        json!([{"apiVersion": "apps/v1", "kind": "Deployment", "name": "all", "uid": "uid-all", "controller": true}]);
    check([&[web][..], &pods].concat(), &["delete pods b Background"]);
}

#[test]
fn a_pod_is_available_although_the_clock_of_its_node_is_ahead() {
    let view = view(vec![set(1), pod("a", Some("n"), Some(-60))]);
    let decision = super::decide(super::REPLICA_SET, &view, &key("apps", "replicasets", "default", "web"), at(NOW));
    let changes = lines(&decision.unwrap());
    assert!(changes[0].contains(r#""availableReplicas":1"#), "{changes:?}");
}

#[test]
fn an_adopted_pod_names_its_owner_once() {
    let mut orphan = pod("orphan", Some("n"), Some(5));
    orphan["metadata"]["ownerReferences"][0]["controller"] = json!(false);
    let view = view(vec![set(1), orphan]);
    let decision = super::decide(super::REPLICA_SET, &view, &key("apps", "replicasets", "default", "web"), at(NOW));
    assert_eq!(lines(&decision.unwrap())[0].matches("uid-web").count(), 1);
}

#[test]
fn pods_that_keep_failing_at_once_are_replaced_with_a_growing_delay() {
    // The failed pods were created `age` seconds ago. Returns the number of new pods, and the time of the next check.
    let outcome = |replicas: i32, failed: usize, age: i64| {
        let rejected = (0..failed).map(|nth| {
            let mut pod = pod(&format!("web-{nth}"), Some("n"), None);
            pod["metadata"]["creationTimestamp"] = time(NOW - age).into();
            pod["status"] = json!({"phase": "Failed", "reason": "OutOfcpu"});
            pod
        });
        let view = view(rejected.chain([set(replicas)]).collect());
        let decision =
            super::decide(super::REPLICA_SET, &view, &key("apps", "replicasets", "default", "web"), at(NOW)).unwrap();
        let created = lines(&decision).iter().filter(|line| line.starts_with("create")).count();
        (created, decision.requeue_at.map(|time| time.as_second() - NOW))
    };

    assert_eq!(outcome(1, 2, 0), (1, None));
    assert_eq!(outcome(1, 3, 0), (0, Some(1)));
    assert_eq!(outcome(1, 12, 4), (0, Some(6)));
    assert_eq!(outcome(1, 12, 10), (1, None));
    assert_eq!(outcome(1, 50, 0), (0, Some(30)));
    assert_eq!(outcome(20, 40, 0), (20, None), "all pods of a large set may fail together");
    assert_eq!(outcome(1, 50, -3600), (1, None), "the clock was set back");
}
