//! The checks of pods that no scheduler has seen, and of their volumes.

use std::fs;

use super::*;
use crate::fake::lock;
use crate::termination::Termination;

const IN_USE: &str = "volume uses the ReadWriteOncePod access mode and is already in use by another pod";

/// A pod whose name is also its uid, with a volume for each of these PVCs.
fn user(name: &str, claims: &[&str]) -> Pod {
    let volume = |claim: &&str| json!({ "name": claim, "persistentVolumeClaim": { "claimName": claim } });
    named(name, json!({ "volumes": Vec::from_iter(claims.iter().map(volume)) }), json!({}))
}

/// A pod whose name is also its uid, with these fields in its specification and in its container.
fn named(name: &str, mut spec: Value, mut container: Value) -> Pod {
    (container["name"], container["image"]) = ("c".into(), "r/linux".into());
    spec["containers"] = json!([container]);
    let mut pod = pod(spec);
    (pod.metadata.name, pod.metadata.uid) = (Some(name.to_owned()), Some(name.to_owned()));
    pod
}

impl Node {
    /// Adds a PVC and its PersistentVolume for the nodes of the zone `a`, and puts the node in that zone.
    fn add_volume(&self, name: &str, mode: &str) {
        let path = self.dir.path().join(name);
        fs::create_dir_all(&path).unwrap();
        let term = json!({ "matchExpressions": [{ "key": "zone", "operator": "In", "values": ["a"] }] });
        let spec = json!({ "accessModes": [mode], "local": { "path": path }, "claimRef": { "uid": name },
            "nodeAffinity": { "required": { "nodeSelectorTerms": [term] } } });
        let metadata = json!({ "name": name, "uid": name });
        lock(&self.cluster.volumes).insert(name.to_owned(), json!({ "metadata": metadata, "spec": spec }));
        let claim = json!({ "metadata": metadata, "spec": { "volumeName": name }, "status": { "phase": "Bound" } });
        lock(&self.cluster.claims).insert(name.to_owned(), claim);
        self.set_zone("a");
    }

    fn set_zone(&self, zone: &str) {
        lock(&self.cluster.node).metadata.labels = Some([("zone".to_owned(), zone.to_owned())].into());
    }

    /// Waits for a pod's event with this text.
    async fn wait_for_message(&self, pod: &str, text: &str) {
        let mut messages = self.cluster.messages.subscribe();
        let found = messages.wait_for(|all| all.iter().any(|it| it.starts_with(pod) && it.contains(text)));
        assert!(self.seam.timeout(PATIENCE, found).await.is_ok(), "{:?}", *self.cluster.messages.borrow());
    }

    pub(super) async fn wait_for_pod(&self, name: &str, holds: impl Fn(&PodStatus) -> bool) {
        let mut statuses = self.cluster.statuses.subscribe();
        let found = statuses.wait_for(|all| all.get(name).is_some_and(&holds));
        assert!(self.seam.timeout(PATIENCE, found).await.is_ok(), "{name}: {}", json!(*self.cluster.statuses.borrow()));
    }

    /// The pods for which a container has ever been created.
    fn started(&self) -> Vec<String> {
        lock(&self.runtime.configs).iter().map(|config| config.sandbox.0.to_string()).collect()
    }

    /// Starts another agent on the same machine, with the same objects in the API.
    pub(super) async fn restart(self) -> Self {
        self.pods.stop();
        let next = Self::on(self.runtime, self.dir).await;
        lock(&next.cluster.claims).clone_from(&lock(&self.cluster.claims));
        lock(&next.cluster.volumes).clone_from(&lock(&self.cluster.volumes));
        lock(&next.cluster.node).clone_from(&lock(&self.cluster.node));
        next
    }

    /// Delivers the API's first list of pods.
    pub(super) fn list_pods(&self, pods: &[&Pod]) -> Task {
        let client = scripted_client([list(&Vec::from_iter(pods.iter().map(|pod| json!(pod))))]);
        self.seam.spawn("watch", Arc::clone(&self.pods).watch_api(client))
    }

    fn delete(&self, name: &str) {
        self.pods.set_gone(&self.pods.handle(name).unwrap());
    }
}

fn is_rejected(reason: &str) -> impl Fn(&PodStatus) -> bool {
    move |status| status.reason.as_deref() == Some(reason)
}

#[tokio::test]
async fn a_volume_of_other_nodes_is_not_mounted_but_a_running_pod_keeps_it() {
    let node = Node::new(FakeRuntime::new()).await;
    node.add_volume("data", "ReadWriteOnce");
    let (running, new) = (user("running", &["data"]), user("new", &["data"]));
    node.pods.apply(running.clone());
    node.wait_for_pod("running", ready).await;

    node.set_zone("b");
    let node = node.restart().await;
    let _tasks = (node.listen(), node.list_pods(&[&new, &running]));
    node.wait_for_message("new", r#"NodeAffinity check failed for volume "data" : no matching NodeSelectorTerms"#)
        .await;
    node.runtime.end("c", 1).await;
    node.wait_for_pod("running", |status| container(status, "c").is_some_and(|c| c.ready && c.restart_count == 1))
        .await;
    assert_eq!(node.started(), ["running", "running"]);
}

#[tokio::test]
async fn pods_that_arrive_together_get_their_exclusive_volumes_in_turn() {
    let node = Node::new(FakeRuntime::new()).await;
    ["one", "two"].into_iter().for_each(|name| node.add_volume(name, "ReadWriteOncePod"));
    let mut waiting = vec!["p", "q", "r", "s"];
    for (name, claims) in waiting.iter().zip([["one", "two"], ["two", "one"]].iter().cycle()) {
        node.pods.apply(user(name, claims));
    }

    for turn in 1..=waiting.len() {
        let mut statuses = node.cluster.statuses.subscribe();
        let started = statuses.wait_for(|all| waiting.iter().any(|name| all.get(*name).is_some_and(ready)));
        assert!(node.seam.timeout(PATIENCE, started).await.is_ok(), "{waiting:?}");
        let holder = node.started().pop().unwrap();
        waiting.retain(|name| *name != holder);
        for name in &waiting {
            node.wait_for_message(name, IN_USE).await;
        }
        assert_eq!(node.started().len(), turn);
        node.delete(&holder);
    }

    let calls = node.calls().into_iter().filter(|call| ["create c#0", "stop c"].contains(&call.as_str()));
    assert!(calls.collect::<Vec<_>>().windows(2).all(|pair| pair[0] != pair[1]), "{:?}", node.calls());
}

#[tokio::test]
async fn a_running_pod_keeps_its_volume_and_its_host_port_across_an_upgrade() {
    let node = Node::new(FakeRuntime::new()).await;
    node.add_volume("data", "ReadWriteOncePod");
    let port = json!({ "ports": [{ "containerPort": 80, "hostPort": 18_094 }] });
    let (writer, server) = (user("writer", &["data"]), named("server", json!({}), port.clone()));
    for pod in [&writer, &server] {
        node.pods.apply(pod.clone());
        node.wait_for_pod(pod::name(pod), ready).await;
    }

    let node = node.restart().await;
    let _watching =
        node.list_pods(&[&user("a-writer", &["data"]), &named("a-server", json!({}), port), &server, &writer]);
    node.wait_for_pod("a-server", is_rejected("NodePorts")).await;
    node.wait_for_message("a-writer", IN_USE).await;
    assert_eq!(node.started(), ["writer", "server"]);

    node.delete("writer");
    node.wait_for_pod("a-writer", ready).await;
}

#[tokio::test]
async fn a_pod_that_fails_before_it_starts_releases_its_volume() {
    let node = Node::new(FakeRuntime::new()).await;
    node.add_volume("data", "ReadWriteOncePod");
    let mut stuck = user("stuck", &["data"]);
    let missing = serde_json::from_value(json!({ "name": "settings", "configMap": { "name": "missing" } })).unwrap();
    stuck.spec.as_mut().unwrap().volumes.as_mut().unwrap().push(missing);
    node.pods.apply(stuck);
    node.wait_for_message("stuck", "not found").await;
    node.pods.apply(user("next", &["data"]));
    node.wait_for_message("next", IN_USE).await;

    node.pods.handle("stuck").unwrap().send(PodSignal::Terminate(Termination::preempted()));
    node.wait_for_pod("next", ready).await;
}

#[tokio::test]
async fn a_claim_must_have_the_right_owner_and_volume_mode() {
    let node = Node::new(FakeRuntime::new()).await;
    for (pod, owner) in [("own", "own"), ("thief", "another")] {
        let claim = format!("{pod}-v");
        node.add_volume(&claim, "ReadWriteOnce");
        let owner = json!({ "apiVersion": "v1", "kind": "Pod", "name": pod, "uid": owner, "controller": true });
        lock(&node.cluster.claims).get_mut(&claim).unwrap()["metadata"]["ownerReferences"] = json!([owner]);
        node.pods.apply(named(pod, json!({ "volumes": [{ "name": "v", "ephemeral": {} }] }), json!({})));
    }
    let volumes = json!({ "volumes": [{ "name": "v", "persistentVolumeClaim": { "claimName": "own-v" } }] });
    node.pods.apply(named("raw", volumes, json!({ "volumeDevices": [{ "name": "v", "devicePath": "/dev/v" }] })));

    node.wait_for_pod("own", ready).await;
    node.wait_for_message("thief", "PVC default/thief-v was not created for pod default/thief (pod is not owner)")
        .await;
    node.wait_for_message("raw", "volume v has volumeMode Filesystem, but is specified in volumeDevices").await;
    assert_eq!(node.started(), ["own"]);
}

#[tokio::test]
async fn a_bound_pod_is_checked_against_the_node_as_soon_as_that_can_be_read() {
    let node = Node::new(FakeRuntime::new()).await;
    let stored = json!({ "spec": { "taints": [{ "key": "repair", "effect": "NoExecute" }] },
        "status": { "capacity": { "example.com/dongle": "1" } } });
    *lock(&node.cluster.node) = serde_json::from_value(stored).unwrap();
    *lock(&node.cluster.hides_node) = true;
    node.pods.context().node_state.send_modify(|state| state.has_no_execute_taint = true);

    let mut bound = named("bound", json!({}), json!({}));
    let scheduled = json!([{ "type": "PodScheduled", "status": "True" }]);
    bound.status.as_mut().unwrap().conditions = serde_json::from_value(scheduled).unwrap();
    node.pods.apply(bound);
    let dongles = json!({ "resources": { "requests": { "example.com/dongle": "2" } } });
    node.pods.apply(named("greedy", json!({ "tolerations": [{ "operator": "Exists" }] }), dongles));
    tokio::task::yield_now().await;

    *lock(&node.cluster.hides_node) = false;
    node.wait_for_pod("bound", is_rejected("TaintToleration")).await;
    node.wait_for_pod("greedy", is_rejected("OutOfexample.com/dongle")).await;
}

#[tokio::test]
async fn the_missing_image_of_a_volume_backs_off() {
    let node = Node::new(FakeRuntime::new()).await;
    let volume = json!({ "name": "v", "image": { "reference": "r/missing" } });
    node.pods.apply(named("web", json!({ "volumes": [volume] }), json!({})));

    node.wait_for_pod("web", |status| waits(status, "c", "ImagePullBackOff")).await;
    node.wait_for_message("web", r#"Back-off pulling image "r/missing""#).await;
}
