//! Decisions about Deployments, from plain objects.

use serde_json::{Value, json};

use crate::test_support::{NOW, at, key, lines, time, view};

fn deployment(spec: Value, status: Value) -> Value {
    let mut object = json!({
        "apiVersion": "apps/v1", "kind": "Deployment",
        "metadata": {
            "name": "web", "namespace": "default", "generation": 1,
            "annotations": {"deployment.kubernetes.io/revision": "2"},
        },
        "spec": {
            "replicas": 4,
            "selector": {"matchLabels": {"app": "web"}},
            "template": template("v2"),
        },
        "status": status,
    });
    for (name, value) in spec.as_object().unwrap() {
        object["spec"][name] = value.clone();
    }
    object
}

fn template(image: &str) -> Value {
    json!({"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "c", "image": image}]}})
}

/// A ReplicaSet of `web` with its image, desired replicas and available replicas.
fn set(name: &str, image: &str, replicas: i32, available: i32) -> Value {
    let mut template = template(image);
    template["metadata"]["labels"]["pod-template-hash"] = json!(name);
    json!({
        "apiVersion": "apps/v1", "kind": "ReplicaSet",
        "metadata": {
            "name": format!("web-{name}"), "namespace": "default", "generation": 1,
            "labels": {"app": "web", "pod-template-hash": name},
            "annotations": {"deployment.kubernetes.io/revision": name.trim_start_matches('r')},
            "creationTimestamp": time(NOW - 100 + name.trim_start_matches('r').parse::<i64>().unwrap()),
            "ownerReferences": [{"apiVersion": "apps/v1", "kind": "Deployment", "name": "web", "uid": "uid-web", "controller": true}],
        },
        "spec": {
            "replicas": replicas,
            "selector": {"matchLabels": {"app": "web", "pod-template-hash": name}},
            "template": template,
        },
        "status": {"replicas": replicas, "readyReplicas": available, "availableReplicas": available, "observedGeneration": 1},
    })
}

fn decide(objects: Vec<Value>) -> crate::Decision {
    super::decide(&view(objects), &key("apps", "deployments", "default", "web"), at(NOW)).unwrap()
}

/// Compares the scaling events and deletions of a decision.
fn check(objects: Vec<Value>, expected: &[&str]) {
    let decision = decide(objects);
    let events: Vec<String> =
        decision.steps.iter().filter_map(|step| Some(step.event.as_ref()?.on_success.as_ref()?.1.clone())).collect();
    let deleted = lines(&decision).into_iter().filter(|line| line.starts_with("delete"));
    assert_eq!(events.into_iter().chain(deleted).collect::<Vec<_>>(), expected);
}

#[test]
fn a_new_deployment_gets_a_replica_set_of_full_size() {
    let objects = vec![deployment(json!({}), json!({}))];
    let decision = decide(objects);
    let created = lines(&decision);
    assert_eq!(created[0], "create replicasets.apps web");
    let api::change::Change::Create { object, .. } = &decision.steps[0].change else { panic!("{created:?}") };
    assert_eq!(object["spec"]["replicas"], json!(4));
    let hash = object["metadata"]["labels"]["pod-template-hash"].as_str().unwrap();
    assert_eq!(object["metadata"]["name"], json!(format!("web-{hash}")));
    assert_eq!(object["spec"]["selector"]["matchLabels"]["pod-template-hash"], json!(hash));
    assert_eq!(object["spec"]["template"]["metadata"]["labels"]["pod-template-hash"], json!(hash));
}

#[test]
fn a_rollout_scales_the_old_set_down_as_the_new_one_becomes_available() {
    let web = || deployment(json!({}), json!({}));
    // 25 % of 4: one pod more, one less.
    check(vec![web(), set("r1", "v1", 4, 4), set("r2", "v2", 0, 0)], &["Scaled up replica set web-r2 from 0 to 1"]);
    check(vec![web(), set("r1", "v1", 4, 4), set("r2", "v2", 1, 0)], &["Scaled down replica set web-r1 from 4 to 3"]);
    check(vec![web(), set("r1", "v1", 3, 3), set("r2", "v2", 1, 0)], &["Scaled up replica set web-r2 from 1 to 2"]);
    check(vec![web(), set("r1", "v1", 3, 3), set("r2", "v2", 2, 0)], &[]);
    check(vec![web(), set("r1", "v1", 3, 3), set("r2", "v2", 2, 2)], &["Scaled down replica set web-r1 from 3 to 1"]);
    check(vec![web(), set("r1", "v1", 1, 1), set("r2", "v2", 4, 4)], &["Scaled down replica set web-r1 from 1 to 0"]);
    check(vec![web(), set("r1", "v1", 0, 0), set("r2", "v2", 4, 4)], &[]);
}

#[test]
fn unhealthy_old_pods_are_removed_first() {
    let web = deployment(json!({}), json!({}));
    check(vec![web, set("r1", "v1", 4, 1), set("r2", "v2", 1, 0)], &["Scaled down replica set web-r1 from 4 to 3"]);
}

#[test]
fn recreate_waits_for_the_last_old_pod() {
    let recreate = || deployment(json!({"strategy": {"type": "Recreate"}}), json!({}));
    check(
        vec![recreate(), set("r1", "v1", 4, 4), set("r2", "v2", 0, 0)],
        &["Scaled down replica set web-r1 from 4 to 0"],
    );
    let terminating = json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": "old", "namespace": "default", "deletionTimestamp": time(NOW), "deletionGracePeriodSeconds": 30,
            "ownerReferences": [{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web-r1", "uid": "uid-web-r1", "controller": true}]},
        "spec": {"containers": [{"name": "c", "image": "v1"}]},
    });
    check(vec![recreate(), set("r1", "v1", 0, 0), set("r2", "v2", 0, 0), terminating], &[]);
    check(
        vec![recreate(), set("r1", "v1", 0, 0), set("r2", "v2", 0, 0)],
        &["Scaled up replica set web-r2 from 0 to 4"],
    );
}

#[test]
fn a_paused_deployment_only_scales() {
    let paused = deployment(json!({"paused": true, "replicas": 6}), json!({}));
    check(vec![paused, set("r1", "v1", 4, 4)], &["Scaled up replica set web-r1 from 4 to 6"]);
}

#[test]
fn the_oldest_sets_beyond_the_history_limit_are_deleted() {
    let web = deployment(json!({"revisionHistoryLimit": 1}), json!({}));
    check(
        vec![web, set("r1", "v0", 0, 0), set("r2", "v1", 0, 0), set("r3", "v2", 4, 4)],
        &["delete replicasets web-r1 Background"],
    );
}

/// The patch of the ReplicaSet `web-r2`, if there is one.
fn patch_of_set(objects: Vec<Value>) -> Option<Value> {
    let decision = decide(objects);
    decision.steps.into_iter().find_map(|step| match step.change {
        api::change::Change::Patch { key, patch, .. } if key.name() == "web-r2" => Some(patch),
        _ => None,
    })
}

#[test]
fn the_current_set_gets_the_deployments_annotations() {
    let mut web = deployment(json!({}), json!({}));
    web["metadata"]["annotations"]["kubernetes.io/change-cause"] = json!("second");
    let mut current = set("r2", "v2", 4, 4);
    let expected = json!({"metadata": {"annotations": {"kubernetes.io/change-cause": "second"}}});
    assert_eq!(patch_of_set(vec![web.clone(), current.clone()]), Some(expected));
    current["metadata"]["annotations"]["kubernetes.io/change-cause"] = json!("second");
    assert_eq!(patch_of_set(vec![web, current]), None);
}

#[test]
fn an_orphaned_set_is_adopted_before_another_is_created() {
    let mut orphan = set("r2", "v2", 4, 4);
    orphan["metadata"].as_object_mut().unwrap().remove("ownerReferences");
    let objects = || vec![deployment(json!({}), json!({})), orphan.clone()];
    let adopted = patch_of_set(objects()).unwrap();
    assert_eq!(adopted["metadata"]["ownerReferences"][0]["uid"], json!("uid-web"));
    check(objects(), &[]);
}

#[test]
fn creating_an_empty_set_creates_no_event() {
    check(vec![deployment(json!({"replicas": 0}), json!({}))], &[]);
}

fn conditions(objects: Vec<Value>, now: i64) -> Vec<Value> {
    let decision = super::decide(&view(objects), &key("apps", "deployments", "default", "web"), at(now)).unwrap();
    let status = decision.steps.iter().find_map(|step| match &step.change {
        api::change::Change::Patch { subresource: Some("status"), patch, .. } => Some(patch["status"].clone()),
        _ => None,
    });
    status.unwrap()["conditions"].as_array().unwrap().clone()
}

fn condition(objects: Vec<Value>, kind: &str, now: i64) -> (String, String) {
    let condition = conditions(objects, now).into_iter().find(|condition| condition["type"] == kind).unwrap();
    let text = |name: &str| condition[name].as_str().unwrap().to_owned();
    (text("status"), text("reason"))
}

#[test]
fn a_deployment_shows_why_pods_cannot_be_created() {
    let mut blocked = set("r2", "v2", 1, 1);
    let failure = json!({"type": "ReplicaFailure", "status": "True", "reason": "FailedCreate", "message": "quota"});
    blocked["status"]["conditions"] = json!([failure]);
    let objects = vec![deployment(json!({}), json!({"conditions": []})), blocked];
    assert_eq!(condition(objects, "ReplicaFailure", NOW), ("True".into(), "FailedCreate".into()));
}

#[test]
fn conditions_show_progress_completion_and_a_missed_deadline() {
    let web = |status: Value| deployment(json!({"progressDeadlineSeconds": 60}), status);
    let progressing = || vec![web(json!({})), set("r1", "v1", 3, 3), set("r2", "v2", 2, 1)];
    assert_eq!(condition(progressing(), "Progressing", NOW), ("True".into(), "ReplicaSetUpdated".into()));
    assert_eq!(condition(progressing(), "Available", NOW), ("True".into(), "MinimumReplicasAvailable".into()));
    // As in Kubernetes, the condition that changed last is the last one.
    let known = ["Progressing", "Available"].map(|kind| json!({"type": kind, "status": "True", "reason": "Old"}));
    let complete = vec![web(json!({"conditions": known})), set("r2", "v2", 4, 4)];
    assert_eq!(condition(complete.clone(), "Progressing", NOW), ("True".into(), "NewReplicaSetAvailable".into()));
    assert_eq!(conditions(complete, NOW).last().unwrap()["type"], "Progressing");
    let stalled = json!({
        "replicas": 4, "updatedReplicas": 4, "unavailableReplicas": 4, "observedGeneration": 1,
        "conditions": [{"type": "Progressing", "status": "True", "reason": "ReplicaSetUpdated", "lastUpdateTime": time(NOW - 60)}],
    });
    let objects = vec![web(stalled.clone()), set("r2", "v2", 4, 0)];
    let exceeded = ("False".to_owned(), "ProgressDeadlineExceeded".to_owned());
    assert_eq!(condition(objects, "Progressing", NOW), exceeded);
    let mut late = stalled;
    late["unavailableReplicas"] = 3.into();
    late["conditions"][0] = json!({"type": "Progressing", "status": "False", "reason": "ProgressDeadlineExceeded",
        "lastUpdateTime": time(NOW)});
    let objects = |ready| vec![web(late.clone()), set("r2", "v2", 4, ready)];
    assert_eq!(condition(objects(0), "Progressing", NOW + 1), exceeded, "a missed deadline is not reset");
    let updated = ("True".to_owned(), "ReplicaSetUpdated".to_owned());
    assert_eq!(condition(objects(1), "Progressing", NOW + 1), updated);
}

#[test]
fn a_deployment_that_lost_a_pod_long_after_its_rollout_has_no_deadline() {
    let status = json!({
        "replicas": 4, "updatedReplicas": 4, "readyReplicas": 4, "availableReplicas": 4, "observedGeneration": 1,
        "conditions": [{"type": "Progressing", "status": "True", "reason": "NewReplicaSetAvailable",
            "lastUpdateTime": time(NOW - 10_000)}],
    });
    let view = view(vec![deployment(json!({}), status), set("r2", "v2", 4, 3)]);
    let decision = super::decide(&view, &key("apps", "deployments", "default", "web"), at(NOW)).unwrap();
    assert_eq!(decision.requeue_at, None, "it would be checked without a pause");
}

/// A set that was last scaled when the Deployment had so many replicas, and allowed so many.
fn scaled_at(mut set: Value, desired: i32, allowed: i32) -> Value {
    set["metadata"]["annotations"][super::DESIRED_REPLICAS] = json!(desired.to_string());
    set["metadata"]["annotations"][super::MAX_REPLICAS] = json!(allowed.to_string());
    set
}

#[test]
fn of_equal_sets_the_newer_grows_and_the_older_shrinks() {
    let objects = |replicas: i32| {
        let web = deployment(json!({"replicas": replicas, "strategy": {"rollingUpdate": {"maxSurge": 2}}}), json!({}));
        vec![web, scaled_at(set("r1", "v1", 3, 3), 4, 6), scaled_at(set("r2", "v2", 3, 0), 4, 6)]
    };
    check(objects(5), &["Scaled up replica set web-r2 from 3 to 4"]);
    check(objects(3), &["Scaled down replica set web-r1 from 3 to 2"]);
}

#[test]
fn scaling_comes_before_a_rollout() {
    let objects = vec![deployment(json!({}), json!({})), scaled_at(set("r1", "v1", 2, 2), 2, 3)];
    check(objects, &["Scaled up replica set web-r1 from 2 to 4"]);
}

#[test]
fn a_deployment_that_is_being_deleted_only_counts_its_pods() {
    let mut web = deployment(json!({}), json!({}));
    web["metadata"]["deletionTimestamp"] = json!(time(NOW));
    let changes = lines(&decide(vec![web, set("r1", "v1", 2, 2)]));
    assert!(changes.len() == 1 && changes[0].contains(r#""readyReplicas":2"#), "{changes:?}");
}

#[test]
fn a_hash_label_in_the_template_makes_no_difference() {
    let mut web = deployment(json!({}), json!({}));
    web["spec"]["template"]["metadata"]["labels"]["pod-template-hash"] = json!("copied");
    check(vec![web, set("r2", "v2", 4, 4)], &[]);
}

#[test]
fn sets_whose_template_is_always_changed_are_not_created_without_end() {
    let (mut collisions, mut sets) = (0, Vec::new());
    for turn in 1..20 {
        let web = deployment(json!({"replicas": 0}), json!({"collisionCount": collisions}));
        match &decide([vec![web], sets.clone()].concat()).steps[0].change {
            api::change::Change::Create { object, .. } => {
                let mut changed = set(&format!("r{turn}"), "other", 0, 0);
                changed["metadata"]["name"] = object["metadata"]["name"].clone();
                sets.push(changed);
            }
            api::change::Change::Patch { patch, .. } => {
                collisions = patch["status"]["collisionCount"].as_i64().unwrap_or(collisions);
            }
            other => panic!("{other:?}"),
        }
    }
    assert_eq!((sets.len(), collisions), (3, 2));
}

#[test]
fn the_name_of_a_set_begins_with_the_whole_name_of_its_deployment() {
    let name = "w".repeat(63);
    let mut web = deployment(json!({}), json!({}));
    web["metadata"]["name"] = json!(name);
    let decision = super::decide(&view(vec![web]), &key("apps", "deployments", "default", &name), at(NOW)).unwrap();
    assert_eq!(lines(&decision), [format!("create replicasets.apps {name}")]);
}
