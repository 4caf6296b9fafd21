//! Termination of all pods before the machine shuts down: group after group by priority, each with its own time
//! (KEP-2712).

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use node_client::events::{EventType, NewEvent};
use node_client::pod;
use volumes::kubelet_dir::{KUBELET_DIR, PLUGIN_REGISTRY};

use crate::context::Context;
use crate::pod_handle::{PodHandle, PodSignal};
use crate::pods::Pods;
use crate::protection::{SLACK, ShutdownGroup};
use crate::termination::Termination;

/// Time that CSI drivers get to unmount the volumes of ended pods before they are stopped themselves.
pub(crate) const UNMOUNT_WAIT: Duration = Duration::from_secs(10);
/// Interval of checks whether a group has ended.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The group of a pod: the one with the highest priority that is not above the pod's, or else the lowest group.
fn group_of(groups: &[ShutdownGroup], pod: &Pod) -> usize {
    let priority = pod::priority(pod);
    groups.iter().rposition(|group| group.priority <= priority).unwrap_or(0)
}

/// Terminates all pods and rejects new ones. Returns when the last group has ended or its time is over.
pub(crate) async fn end_all_pods(context: &Context, pods: &Pods, groups: &[ShutdownGroup]) {
    let message = "Shutdown manager detected shutdown event".to_owned();
    context.events.record(NewEvent::for_node(&context.facts.name, EventType::Normal, "NodeShutdown", message));
    context.node_state.send_modify(|state| state.shutting_down = true);
    let (drivers, others): (Vec<_>, Vec<_>) = pods.all().into_iter().partition(|handle| is_plugin(&handle.pod()));
    end_groups(context, &others, groups).await;

    // Volumes are unmounted by their drivers.
    let started = context.seam.moment();
    while !context.storage.csi.pods().is_empty() && context.seam.moment().since(started) < UNMOUNT_WAIT {
        context.seam.sleep(CHECK_INTERVAL).await;
    }
    end_groups(context, &drivers, groups).await;
}

/// Whether a pod can register a CSI driver.
fn is_plugin(pod: &Pod) -> bool {
    let registry = Path::new(KUBELET_DIR).join(PLUGIN_REGISTRY);
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let mut paths = volumes.filter_map(|volume| Some(Path::new(&volume.host_path.as_ref()?.path)));
    paths.any(|path| path == registry || path == Path::new(KUBELET_DIR))
}

async fn end_groups(context: &Context, pods: &[Arc<PodHandle>], groups: &[ShutdownGroup]) {
    for (index, group) in groups.iter().enumerate() {
        let running = pods.iter().filter(|handle| !handle.has_ended());
        let terminating: Vec<_> = running.filter(|handle| group_of(groups, &handle.pod()) == index).collect();
        terminating.iter().for_each(|handle| handle.send(PodSignal::Terminate(Termination::shutdown(group.grace))));
        let started = context.seam.moment();
        while terminating.iter().any(|handle| !handle.has_ended()) {
            if context.seam.moment().since(started) > group.grace + SLACK {
                tracing::warn!(
                    priority = group.priority,
                    "not all pods of a group have ended in time; continuing the shutdown"
                );
                break;
            }
            context.seam.sleep(CHECK_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn check(priorities: &[i32], pod: i32, expected: usize) {
        let group = |&priority| ShutdownGroup { priority, grace: Duration::from_secs(1) };
        let groups: Vec<ShutdownGroup> = priorities.iter().map(group).collect();
        let pod = serde_json::from_value(json!({ "spec": { "priority": pod, "containers": [] } })).unwrap();
        assert_eq!(group_of(&groups, &pod), expected, "{priorities:?}");
    }

    #[test]
    fn a_pod_belongs_to_the_group_below_its_priority() {
        check(&[0, 1000, 2_000_000_000], 0, 0);
        check(&[0, 1000, 2_000_000_000], 999, 0);
        check(&[0, 1000, 2_000_000_000], 1000, 1);
        check(&[0, 1000, 2_000_000_000], 2_000_001_000, 2);
        check(&[100, 1000], 5, 0);
    }
}
