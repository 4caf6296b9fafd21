//! Detects changes in the runtime. Events only trigger a full relist.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::v1::{ContainerFilter, GetEventsRequest, ListContainersRequest, PodSandboxState};
use runtime_contract::{ContainerId, ContainerState, RuntimeEvent, SandboxId};
use std_ext::CollectBTree;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tonic::{Code, Status};

use super::client::{REQUEST_TIMEOUT, call_with_timeout, error_text};
use super::state::to_container_id;
use super::{Inner, containers, metadata, sandboxes};

/// Relist interval, as with the kubelet. Runtimes before containerd 1.7 send no events.
const RELIST_INTERVAL: Duration = Duration::from_secs(1);
/// Relist interval while the runtime sends events, in case one is lost.
const RELIST_INTERVAL_WITH_EVENTS: Duration = Duration::from_secs(30);

/// Signals that the runtime has sent an event.
#[derive(Debug, Default)]
struct ChangeSignal {
    changed: Notify,
    /// Whether the runtime sends events.
    events_work: AtomicBool,
}

/// Relists periodically and after each event, forever.
pub(super) async fn watch(inner: Arc<Inner>) {
    let signal = ChangeSignal::default();
    tokio::join!(receive_events(&inner, &signal), relist_loop(&inner, &signal));
}

async fn relist_loop(inner: &Arc<Inner>, signal: &ChangeSignal) {
    let mut unreachable = false;
    loop {
        match relist(inner).await {
            Ok(()) if unreachable => {
                tracing::info!(runtime = inner.info.name, "container runtime is reachable again");
                unreachable = false;
            }
            Err(status) if !unreachable => {
                let error = error_text(&status);
                tracing::warn!(
                    error,
                    runtime = inner.info.name,
                    "container runtime is unreachable; its containers keep running"
                );
                unreachable = true;
            }
            Ok(()) | Err(_) => {}
        }
        let pause =
            if signal.events_work.load(Ordering::Relaxed) { RELIST_INTERVAL_WITH_EVENTS } else { RELIST_INTERVAL };
        // Timeout or event: relist in both cases.
        timeout(pause, signal.changed.notified()).await.unwrap_or_default();
    }
}

/// Receives events for as long as the runtime sends them.
async fn receive_events(inner: &Inner, signal: &ChangeSignal) {
    loop {
        // The response begins with the first event, however long that takes.
        match inner.client.runtime().get_container_events(GetEventsRequest {}).await {
            Ok(events) => {
                let mut events = events.into_inner();
                while let Ok(Some(_)) = events.message().await {
                    signal.events_work.store(true, Ordering::Relaxed);
                    signal.changed.notify_one();
                }
                signal.events_work.store(false, Ordering::Relaxed);
            }
            Err(status) if status.code() == Code::Unimplemented => return,
            Err(_) => {}
        }
        sleep(RELIST_INTERVAL).await;
    }
}

/// Known sandboxes and containers, for comparison.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Snapshot {
    /// Ready sandboxes, by the runtime's ids.
    sandboxes: BTreeMap<String, SandboxId>,
    /// Containers that have not exited, and whether they run.
    containers: BTreeMap<ContainerId, bool>,
}

/// Differences to the runtime's lists.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Changes {
    lost: Vec<SandboxId>,
    changed: Vec<ContainerId>,
}

/// Compares the known state with the ready sandboxes and with the containers, by whether they run. Ones that were
/// created in the meantime are not known yet and are ignored.
fn compare(known: &Snapshot, ready_sandboxes: &[String], running: &BTreeMap<ContainerId, bool>) -> Changes {
    let lost = known.sandboxes.iter().filter(|(cri_id, _)| !ready_sandboxes.contains(cri_id)).map(|(_, id)| id.clone());
    let changed = known.containers.iter().filter(|(id, runs)| running.get(*id) != Some(runs));
    Changes { lost: lost.collect(), changed: changed.map(|(id, _)| id.clone()).collect() }
}

/// Lists all our sandboxes and containers, and reports those that have ended to the agent.
pub(super) async fn relist(inner: &Arc<Inner>) -> Result<(), Status> {
    let known = snapshot(inner);
    let labels = metadata::node_selector(inner.layout.cgroup_root());
    let filter = ContainerFilter { label_selector: labels.clone(), ..ContainerFilter::default() };
    let request = ListContainersRequest { filter: Some(filter) };
    let containers =
        call_with_timeout(REQUEST_TIMEOUT, inner.client.runtime().list_containers(request)).await?.containers;
    let sandboxes = sandboxes::list(inner, labels).await?;
    let ready_sandboxes = sandboxes.into_iter().filter(|item| item.state() == PodSandboxState::SandboxReady);
    let ready_sandboxes: Vec<String> = ready_sandboxes.map(|item| item.id).collect();
    let running = containers.into_iter().filter_map(|item| match item.state() {
        crate::v1::ContainerState::ContainerCreated => Some((to_container_id(&inner.info.name, &item.id), false)),
        crate::v1::ContainerState::ContainerRunning => Some((to_container_id(&inner.info.name, &item.id), true)),
        crate::v1::ContainerState::ContainerExited | crate::v1::ContainerState::ContainerUnknown => None,
    });
    let Changes { lost, changed } = compare(&known, &ready_sandboxes, &running.collect_btree());
    for id in changed {
        let exited = containers::refresh(inner, &id).await?;
        containers::report_exit(inner, exited).await;
    }
    for id in lost {
        let expected = inner.state().pods.get_mut(&id).is_none_or(|pod| {
            pod.ready = false;
            pod.stopping
        });
        if !expected && inner.events.send(RuntimeEvent::SandboxLost(id)).await.is_err() {
            tracing::debug!("sandbox event dropped: the agent no longer receives events");
        }
    }
    Ok(())
}

fn snapshot(inner: &Inner) -> Snapshot {
    let state = inner.state();
    let ready_pods = state.pods.values().filter(|pod| pod.ready);
    let containers = state.pods.values().flat_map(|pod| pod.containers.values()).map(|tracked| &tracked.container);
    let not_exited = containers.filter_map(|container| match container.state {
        ContainerState::Created => Some((container.id.clone(), false)),
        ContainerState::Running { .. } => Some((container.id.clone(), true)),
        ContainerState::Exited(_) => None,
    });
    Snapshot {
        sandboxes: ready_pods.map(|pod| (pod.sandbox_id.clone(), pod.config.id.clone())).collect_btree(),
        containers: not_exited.collect_btree(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changed_pods_and_containers_are_reported() {
        let container = |id: &str| ContainerId(id.into());
        let known = Snapshot {
            sandboxes: [("s1".to_owned(), SandboxId("a".into())), ("s2".to_owned(), SandboxId("b".into()))].into(),
            containers: [("runs", true), ("ended", true), ("started", false), ("removed", true)]
                .map(|(id, runs)| (container(id), runs))
                .into(),
        };
        let running = [("runs", true), ("started", true), ("new", true)].map(|(id, runs)| (container(id), runs));
        let changes = compare(&known, &["s1".to_owned(), "s3".to_owned()], &running.into());
        let changed = ["ended", "removed", "started"].map(container).to_vec();
        assert_eq!(changes, Changes { lost: vec![SandboxId("b".into())], changed });
    }
}
