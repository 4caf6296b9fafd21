//! Pods name resources change while they run.

use super::*;

const MEGA: u64 = 1 << 20;

/// A pod of one container at this generation, with these requests.
fn requesting(name: &str, generation: i64, cpu: &str, extra: Value) -> Pod {
    let mut container = json!({ "name": "c", "image": "r/linux",
        "resources": { "requests": { "cpu": cpu, "memory": "10Mi" }, "limits": { "memory": "100Mi" } } });
    container.as_object_mut().unwrap().extend(extra.as_object().cloned().unwrap());
    let mut pod = pod(json!({ "containers": [container] }));
    pod.metadata.name = Some(name.to_owned());
    pod.metadata.uid = Some(name.to_owned());
    pod.metadata.generation = Some(generation);
    pod
}

/// Reason, message and generation of a condition.
fn condition(status: &PodStatus, kind: &str) -> Option<(String, String, i64)> {
    let condition = status.conditions.iter().flatten().find(|condition| condition.type_ == kind)?;
    let text = |text: &Option<String>| text.clone().unwrap_or_default();
    Some((text(&condition.reason), text(&condition.message), condition.observed_generation.unwrap_or_default()))
}

fn cpu(status: &PodStatus) -> [String; 2] {
    let container = container(status, "c").unwrap();
    let requests = container.resources.as_ref().and_then(|resources| resources.requests.clone());
    [requests, container.allocated_resources.clone()].map(|amounts| amounts.unwrap_or_default()["cpu"].0.clone())
}

#[tokio::test]
async fn a_resize_is_applied_and_reported() {
    let node = Node::new(FakeRuntime::new()).await;
    node.pods.apply(requesting("one", 1, "100m", json!({})));
    node.until("the pod runs", ready).await;
    node.pods.apply(requesting("one", 2, "300m", json!({})));
    let status = node.until("the new resources are applied", |s| cpu(s) == ["300m", "300m"]).await;
    assert_eq!((condition(&status, "PodResizePending"), container(&status, "c").unwrap().restart_count), (None, 0));
    node.wait_for_event("ResizeStarted").await;
    node.wait_for_event("ResizeCompleted").await;
    node.until("no resize is in progress", |s| condition(s, "PodResizeInProgress").is_none()).await;
}

#[tokio::test]
async fn a_resize_beyond_the_capacity_is_infeasible() {
    let node = Node::new(FakeRuntime::new()).await;
    node.pods.apply(requesting("one", 1, "100m", json!({})));
    node.until("the pod runs", ready).await;
    node.pods.apply(requesting("one", 2, "3", json!({})));
    let status = node.until("the condition is reported", |s| condition(s, "PodResizePending").is_some()).await;
    let message = "Node didn't have enough capacity: cpu, requested: 3000, capacity: 2000".to_owned();
    assert_eq!(condition(&status, "PodResizePending"), Some(("Infeasible".to_owned(), message, 2)));
    assert_eq!(cpu(&status), ["100m", "100m"]);
    node.wait_for_event("ResizeInfeasible").await;
    assert!(!node.calls().iter().any(|call| call.starts_with("update")), "{:?}", node.calls());
}

#[tokio::test]
async fn a_deferred_resize_succeeds_once_another_pod_has_ended() {
    let node = Node::new(FakeRuntime::new()).await;
    let mut other = requesting("other", 1, "1500m", json!({}));
    node.pods.apply(other.clone());
    node.until("the other pod runs", ready).await;
    node.pods.apply(requesting("one", 1, "100m", json!({})));
    node.until("the pod runs", |s| ready(s) && cpu(s) == ["100m", "100m"]).await;
    node.pods.apply(requesting("one", 2, "1", json!({})));
    let status = node.until("the pod waits", |s| condition(s, "PodResizePending").is_some()).await;
    let message = "Node didn't have enough resource: cpu, requested: 1000, used: 1500, capacity: 2000".to_owned();
    assert_eq!(condition(&status, "PodResizePending"), Some(("Deferred".to_owned(), message, 2)));
    node.wait_for_event("ResizeDeferred").await;
    other.metadata.deletion_timestamp = Some(node_client::time::to_api_time(node.seam.now()));
    node.pods.apply(other);
    let status = node.until("the new resources are applied", |s| ready(s) && cpu(s) == ["1", "1"]).await;
    assert_eq!(condition(&status, "PodResizePending"), None);
}

#[tokio::test]
async fn a_memory_limit_below_the_usage_is_refused_and_reported() {
    let runtime = FakeRuntime::new();
    *runtime.memory.lock() = 60 * MEGA;
    let node = Node::new(runtime).await;
    let with = |limit: &str| json!({ "resources": { "requests": { "cpu": "1m" }, "limits": { "memory": limit } } });
    node.pods.apply(requesting("one", 1, "", with("100Mi")));
    node.until("the pod runs", ready).await;
    node.pods.apply(requesting("one", 2, "", with("50Mi")));
    let failed = |s: &PodStatus| condition(s, "PodResizeInProgress").is_some_and(|(reason, ..)| reason == "Error");
    let status = node.until("the condition is reported", failed).await;
    let (_, message, generation) = condition(&status, "PodResizeInProgress").unwrap();
    let part = |name: &str| {
        format!("attempting to set {name} memory limit ({}) below current usage ({})", 50 * MEGA, 60 * MEGA)
    };
    assert_eq!(message, format!("cannot decrease memory limits: [{}, {}]", part("pod"), part("container \"c\"")));
    assert_eq!(generation, 2);
    node.wait_for_event("ResizeError").await;
    *node.runtime.memory.lock() = 10 * MEGA;
    node.until("the resize is retried", |s| condition(s, "PodResizeInProgress").is_none()).await;
}

#[tokio::test]
async fn an_allocation_survives_a_restart_of_the_agent() {
    let runtime = FakeRuntime::new();
    let first = Node::new(Arc::clone(&runtime)).await;
    first.pods.apply(requesting("one", 1, "100m", json!({})));
    first.until("the pod runs", ready).await;
    first.pods.apply(requesting("one", 2, "200m", json!({})));
    first.until("the new resources are applied", |s| cpu(s) == ["200m", "200m"]).await;
    first.pods.stop();

    // The specification changes while no agent runs.
    let second = Node::on(runtime, first.dir).await;
    second.pods.apply(requesting("one", 3, "9", json!({})));
    let status = second.until("the condition is reported", |s| condition(s, "PodResizePending").is_some()).await;
    assert_eq!(cpu(&status), ["200m", "200m"], "the allocation is restored");
    assert_eq!(container(&status, "c").unwrap().restart_count, 0);
}

#[tokio::test]
async fn a_running_init_container_is_resized() {
    let initializing = |generation: i64, cpu: &str| {
        let mut pod = requesting("one", generation, "100m", json!({}));
        let init = requesting("one", generation, cpu, json!({"name": "init"})).spec.unwrap().containers;
        pod.spec.as_mut().unwrap().init_containers = Some(init);
        pod
    };
    let runs_with = |status: &PodStatus, cpu: &str| {
        let init = &json!(status.init_container_statuses)[0];
        init["state"]["running"].is_object() && init["resources"]["requests"]["cpu"] == cpu && init["restartCount"] == 0
    };
    let node = Node::new(FakeRuntime::new()).await;

    node.pods.apply(initializing(1, "100m"));
    node.until("the init container runs", |status| runs_with(status, "100m")).await;
    node.pods.apply(initializing(2, "300m"));
    node.until("it has the new resources", |status| runs_with(status, "300m")).await;
    node.wait_for_event("ResizeCompleted").await;
}

#[tokio::test]
async fn pod_level_resources_that_a_pending_resize_adds_are_not_applied() {
    let node = Node::new(FakeRuntime::new()).await;
    node.pods.apply(requesting("one", 1, "100m", json!({})));
    node.until("the pod runs", ready).await;

    let mut resized = requesting("one", 2, "100m", json!({}));
    let resources = json!({ "requests": { "cpu": "3" }, "limits": { "cpu": "3" } });
    resized.spec.as_mut().unwrap().resources = serde_json::from_value(resources).unwrap();
    node.pods.apply(resized);

    let status = node.until("the condition is reported", |s| condition(s, "PodResizePending").is_some()).await;
    assert_eq!((status.allocated_resources, status.resources), (None, None));
}

#[tokio::test]
async fn a_deferred_resize_stays_deferred_after_a_restart_and_after_the_loss_of_all_pods() {
    let is_deferred = |status: &PodStatus| {
        let message = condition(status, "PodResizePending").unwrap_or_default().1;
        ready(status) && message.contains("used: 1500") && cpu(status) == ["100m", "100m"]
    };
    let (mut first, second) = (requesting("first", 2, "1500m", json!({})), requesting("second", 1, "1500m", json!({})));
    let node = Node::new(FakeRuntime::new()).await;
    for pod in [requesting("first", 1, "100m", json!({})), second.clone()] {
        node.pods.apply(pod.clone());
        node.wait_for_pod(pod::name(&pod), ready).await;
    }
    node.pods.apply(first.clone());
    let status = node.until("the resize is deferred", is_deferred).await;

    let node = node.restart().await;
    let _watching = node.list_pods(&[&first, &second]);
    node.wait_for_pod("first", is_deferred).await;

    first.status = Some(status);
    for pods in [[&first, &second], [&second, &first]] {
        let node = Node::new(FakeRuntime::new()).await;
        let _watching = node.list_pods(&pods);
        node.wait_for_pod("first", is_deferred).await;
        node.wait_for_pod("second", ready).await;
    }
}

#[tokio::test]
async fn a_container_that_an_earlier_agent_has_stopped_for_a_resize_starts_again() {
    let job = |generation, cpu| {
        let restarts = json!({
            "resizePolicy": [{ "resourceName": "cpu", "restartPolicy": "RestartContainer" }],
            "lifecycle": { "preStop": { "exec": { "command": ["hang"] } } },
        });
        let mut pod = requesting("one", generation, cpu, restarts);
        pod.spec.as_mut().unwrap().restart_policy = Some("OnFailure".to_owned());
        pod
    };
    let node = Node::new(FakeRuntime::new()).await;
    node.pods.apply(job(1, "100m"));
    node.until("the pod runs", ready).await;
    node.pods.apply(job(2, "200m"));
    node.wait_for_event("Killing").await;

    node.pods.stop();
    node.runtime.end("c", 0).await;
    let node = node.restart().await;
    node.pods.apply(job(2, "200m"));
    let status =
        node.until("the container runs again", |status| ready(status) && cpu(status) == ["200m", "200m"]).await;
    assert_eq!(container(&status, "c").unwrap().restart_count, 1);
}
