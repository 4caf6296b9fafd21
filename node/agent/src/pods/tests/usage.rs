//! Pods in the node's resource metrics.

use super::*;
use crate::fake::lock;
use crate::usage::LatestUsage;

#[tokio::test]
async fn an_idle_pod_stays_in_the_summary_and_is_measured_again_once_it_has_run() {
    let node = Node::new(FakeRuntime::new()).await;
    let usages = LatestUsage::default();
    let start = async |name: &str, count: usize| {
        node.pods.apply(named(name, json!({ "name": "c", "image": "r/linux" })));
        let mut statuses = node.cluster.statuses.subscribe();
        let all_ready = statuses.wait_for(|all| all.values().filter(|status| ready(status)).count() == count);
        drop(node.seam.timeout(PATIENCE, all_ready).await.unwrap().unwrap());
    };
    let working_sets = async |memory: u64, cpu_nanos: u64| {
        (*lock(&node.runtime.memory), *lock(&node.runtime.cpu_nanos)) = (memory, cpu_nanos);
        usages.measure(&node.pods.context, &node.pods).await;
        let summary = usages.summary();
        let pods = summary["pods"].as_array().unwrap().iter();
        pods.map(|pod| pod["memory"]["workingSetBytes"].as_u64().unwrap()).collect::<Vec<_>>()
    };

    start("a", 1).await;
    assert_eq!(working_sets(100, 1).await, [100]);
    assert_eq!(working_sets(200, 1).await, [100], "an idle pod was read again");

    start("b", 2).await;
    assert_eq!(working_sets(200, 1).await, [100, 200]);
    assert_eq!(working_sets(300, 2).await, [300, 300]);

    let first = node.runtime.list_pod_sandboxes().await.unwrap().remove(0).config.id;
    node.runtime.stop_pod_sandbox(&first).await.unwrap();
    assert_eq!(working_sets(300, 2).await, [300]);
}
