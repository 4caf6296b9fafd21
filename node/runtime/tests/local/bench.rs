//! Measures how long a container takes from its creation to its exit event.

use std::time::Instant;

use runtime_contract::{ContainerConfig, Runtime};

use crate::node::{Node, default_config};

/// Runs of each container.
const RUNS: usize = 100;

pub(crate) async fn start_run_and_exit() {
    let mut node = Node::start().await;
    for (name, label) in
        [("busybox", "Linux, static `true`"), ("hello-module", "Wasm module"), ("hello-cli", "Wasm component")]
    {
        let image = node.pull(name).await;
        let mut creates = Vec::new();
        let mut starts = Vec::new();
        let mut exits = Vec::new();
        let mut totals = Vec::new();
        node.run_sandbox(name).await;
        for attempt in 0..RUNS {
            let attempt = u32::try_from(attempt).unwrap();
            let started = Instant::now();
            let id = node
                .runtime
                .create_container(ContainerConfig { attempt, ..default_config(name, &image) })
                .await
                .unwrap();
            creates.push(started.elapsed());
            let created = Instant::now();
            node.runtime.start_container(&id).await.unwrap();
            starts.push(created.elapsed());
            let exit = node.wait_for_exit(&id).await;
            assert!(exit.started_at > 0, "{}", exit.message);
            exits.push(created.elapsed());
            totals.push(started.elapsed());
            node.runtime.remove_container(&id).await.unwrap();
        }
        let line = |name: &str, times: &mut Vec<std::time::Duration>| {
            times.sort();
            println!("{label}: {name}: min {:?} p50 {:?} p90 {:?}", times[0], times[RUNS / 2], times[RUNS * 9 / 10]);
        };
        line("create", &mut creates);
        line("start", &mut starts);
        line("start+run+exit", &mut exits);
        line("create+start+run+exit", &mut totals);
    }
}
