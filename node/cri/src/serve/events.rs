//! Events of pods and containers.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use crate::v1::{ContainerEventResponse, ContainerEventType};
use futures::StreamExt;
use futures::stream::BoxStream;
use runtime_contract::{ContainerState, Runtime};
use std_ext::CollectBTree;
use tokio::sync::watch;
use tonic::Status;

use super::error::to_status;
use super::inventory::{Inventory, PodContainer};
use super::{CriService, stats, to_cri};

/// Lifecycle stage of a pod or container.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Absent,
    Created,
    Started,
    Stopped,
}

/// Returns the events between two stages, in order.
fn events_between(before: Stage, after: Stage) -> Vec<ContainerEventType> {
    if after == Stage::Absent {
        let stopped = (before == Stage::Started).then_some(ContainerEventType::ContainerStoppedEvent);
        return stopped.into_iter().chain([ContainerEventType::ContainerDeletedEvent]).collect();
    }
    let steps = [
        (Stage::Created, ContainerEventType::ContainerCreatedEvent),
        (Stage::Started, ContainerEventType::ContainerStartedEvent),
        (Stage::Stopped, ContainerEventType::ContainerStoppedEvent),
    ];
    steps.into_iter().filter(|(stage, _)| before < *stage && *stage <= after).map(|(_, event)| event).collect()
}

/// Stages by the ids of pod and container; a pod's own id stands for its sandbox.
type Stages = BTreeMap<(String, String), Stage>;

fn stages(inventory: &Inventory) -> Stages {
    let pods = inventory.pods.iter().map(|pod| {
        let id = pod.config.id.0.to_string();
        ((id.clone(), id), if pod.ready { Stage::Started } else { Stage::Stopped })
    });
    let containers = inventory.containers().map(|container| {
        let stage = match container.details.container.state {
            ContainerState::Created => Stage::Created,
            ContainerState::Running { .. } => Stage::Started,
            ContainerState::Exited(_) => Stage::Stopped,
        };
        ((container.pod.config.id.0.to_string(), container.details.container.id.0.to_string()), stage)
    });
    pods.chain(containers).collect_btree()
}

/// A client that receives events.
struct EventSubscriber {
    runtime: Arc<dyn Runtime>,
    changes: watch::Receiver<u64>,
    stages: Stages,
    pending: VecDeque<ContainerEventResponse>,
}

impl EventSubscriber {
    /// Returns the next event; `None` when the runtime ends.
    async fn next(&mut self) -> Option<Result<ContainerEventResponse, Status>> {
        loop {
            if let Some(event) = self.pending.pop_front() {
                return Some(Ok(event));
            }
            self.changes.changed().await.ok()?;
            match Inventory::load(&*self.runtime).await {
                Ok(inventory) => self.queue_changes(&inventory),
                Err(error) => return Some(Err(error)),
            }
        }
    }

    fn queue_changes(&mut self, inventory: &Inventory) {
        let old_stages = std::mem::replace(&mut self.stages, stages(inventory));
        let removed = old_stages.keys().filter(|key| !self.stages.contains_key(*key));
        let keys = self.stages.keys().chain(removed);
        for key @ (pod, container) in keys {
            let stage = |stages: &Stages| stages.get(key).copied().unwrap_or(Stage::Absent);
            let old_stage = stage(&old_stages);
            let new_stage = stage(&self.stages);
            if old_stage == new_stage {
                continue;
            }
            let current_pod = inventory.pods.iter().find(|candidate| *candidate.config.id.0 == **pod);
            let statuses = current_pod
                .into_iter()
                .flat_map(|pod| inventory.containers_of(&pod.config.id))
                .map(PodContainer::status);
            let event = ContainerEventResponse {
                container_id: container.clone(),
                container_event_type: 0,
                created_at: stats::now(),
                pod_sandbox_status: current_pod.map(to_cri::pod_status),
                containers_statuses: statuses.collect(),
            };
            let types = events_between(old_stage, new_stage).into_iter();
            self.pending.extend(
                types.map(|event_type| ContainerEventResponse {
                    container_event_type: event_type.into(),
                    ..event.clone()
                }),
            );
        }
    }
}

impl CriService {
    /// Streams all events from now on.
    pub(super) async fn events(&self) -> Result<BoxStream<'static, Result<ContainerEventResponse, Status>>, Status> {
        // In this order, so that changes during the listing are reported.
        let changes = self.runtime.changes().map_err(to_status)?;
        let stages = stages(&self.inventory().await?);
        let subscriber =
            EventSubscriber { runtime: Arc::clone(&self.runtime), changes, stages, pending: VecDeque::new() };
        Ok(futures::stream::unfold(subscriber, async |mut subscriber| Some((subscriber.next().await?, subscriber)))
            .boxed())
    }
}

#[cfg(test)]
mod tests {
    use ContainerEventType::{
        ContainerCreatedEvent as CREATED, ContainerDeletedEvent as DELETED, ContainerStartedEvent as STARTED,
        ContainerStoppedEvent as STOPPED,
    };

    use super::*;

    #[test]
    fn skipped_stages_still_have_their_events() {
        assert_eq!(events_between(Stage::Absent, Stage::Stopped), [CREATED, STARTED, STOPPED]);
        assert_eq!(events_between(Stage::Created, Stage::Started), [STARTED]);
        assert_eq!(events_between(Stage::Started, Stage::Absent), [STOPPED, DELETED]);
        assert_eq!(events_between(Stage::Stopped, Stage::Absent), [DELETED]);
    }
}
