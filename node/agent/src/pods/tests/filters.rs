//! The callers that HTTP filters accept.

use api::filter_key::{FilterKey, KeyPair};
use runtime_contract::FilterCallers;

use super::*;

/// Starts a filter and an ordinary Wasm container.
fn start(node: &Node) {
    let containers = json!([{ "name": "plain", "image": "r/wasm" }, { "name": "filter", "image": "r/wasm-filter" }]);
    node.pods.apply(pod(json!({ "containers": containers })));
}

/// The callers of each container that was created with this name.
fn callers(node: &Node, name: &str) -> Vec<Option<FilterCallers>> {
    let configs = node.runtime.configs.lock();
    configs.iter().filter(|config| config.name == name).map(|config| config.wasm.filter_callers.clone()).collect()
}

#[tokio::test]
async fn a_filter_waits_for_the_key_and_restarts_with_it_while_the_api_is_away() {
    let node = Node::new(FakeRuntime::new()).await;
    let _listening = node.listen();
    start(&node);
    let status = node.until("the filter waits", |status| waits(status, "filter", "CreateContainerConfigError")).await;
    assert!(json!(status).to_string().contains("cannot start without the key of the Ingress proxy"));
    assert_eq!(callers(&node, "filter"), []);

    *node.cluster.filter_key.lock() =
        Some(FilterKey { current: KeyPair { seed: [1; 32], public_key: [2; 32] }, alternative: None });
    node.until("the pod is ready", ready).await;
    *node.cluster.filter_key.lock() = None;
    node.runtime.end("filter", 1).await;
    let has_restarted = |status: &PodStatus| container(status, "filter").is_some_and(|it| it.restart_count == 1);
    node.until("the filter has restarted", |status| has_restarted(status) && ready(status)).await;

    let expected = FilterCallers { public_key: [2; 32], namespace: "default".to_owned() };
    assert_eq!(callers(&node, "filter"), [Some(expected.clone()), Some(expected)]);
    assert_eq!(callers(&node, "plain"), [None]);
}
