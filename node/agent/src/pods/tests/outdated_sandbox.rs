//! Pods whose sandbox another release has started.

use super::*;
use crate::fake::lock;

#[tokio::test]
async fn all_containers_restart_in_a_new_sandbox() {
    let node = Node::new(FakeRuntime::new()).await;
    let _listening = node.listen();
    let containers = json!([{ "name": "linux", "image": "r/linux" }, { "name": "wasm", "image": "r/wasm" }]);
    node.pods.apply(pod(json!({ "restartPolicy": "OnFailure", "containers": containers })));
    node.until("the pod is ready", ready).await;
    lock(&node.runtime.calls).clear();

    *lock(&node.runtime.outdated) = true;
    node.runtime.end("wasm", 1).await;

    let restarted = |status: &PodStatus| status.container_statuses.iter().flatten().all(|c| c.restart_count == 1);
    node.until("both have restarted", |status| ready(status) && restarted(status)).await;
    assert_eq!(node.calls()[..4], ["stop linux", "stop sandbox", "remove sandbox", "run sandbox"]);
}

#[tokio::test]
async fn a_job_that_is_initializing_does_not_fail() {
    let node = Node::new(FakeRuntime::new()).await;
    let _listening = node.listen();
    node.pods.apply(pod(json!({
        "restartPolicy": "Never",
        "initContainers": [{ "name": "init", "image": "r/linux" }],
        "containers": [{ "name": "wasm", "image": "r/wasm" }],
    })));
    let initializes = |status: &PodStatus, attempt: i32| {
        let mut init = status.init_container_statuses.iter().flatten();
        init.any(|init| init.restart_count == attempt && json!(init.state)["running"].is_object())
    };
    node.until("the init container runs", |status| initializes(status, 0)).await;

    *lock(&node.runtime.outdated) = true;
    node.runtime.end("init", 0).await;
    node.until("it runs in the new sandbox", |status| initializes(status, 1)).await;
    node.runtime.end("init", 0).await;
    node.until("the pod is ready", ready).await;
    node.runtime.end("wasm", 0).await;

    node.until("the pod has succeeded", |status| status.phase.as_deref() == Some("Succeeded")).await;
}
