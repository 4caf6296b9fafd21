//! Reports one pod to the API: its latest status, however long the server is away, and finally the end of its deletion.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Container, ContainerStatus, Pod, PodStatus};
use node_client::cluster::{Cluster, ClusterError};
use node_client::pod;
use seam::Seam;
use tokio::sync::watch;
use tracing::Instrument;

/// Wait after the first failed write; it doubles up to the longest.
const RETRY_FIRST: Duration = Duration::from_millis(100);
const RETRY_LONGEST: Duration = Duration::from_secs(5);

/// Time for which the status of a starting pod is withheld. Most pods run before it is over, even if many start at once,
/// and each write that this saves is a commit of the control plane for which the status "Running" would have waited.
const STARTUP_DELAY: Duration = Duration::from_millis(500);

/// Time for which a status is withheld that shows a container between its old and its new image. The kubelet reports
/// nothing until it has started the new container, and clients such as the conformance tests rely on that.
const NEW_IMAGE_DELAY: Duration = Duration::from_secs(1);

/// The state that the API should have.
#[derive(Clone, Debug, Default)]
struct PendingReport {
    pod: Arc<Pod>,
    status: Option<Arc<PodStatus>>,
    /// Version of the pod whose status another writer has changed, and which this report corrects.
    corrects: Option<String>,
    deleted: bool,
}

impl PendingReport {
    /// Whether the report can wait for a moment: the pod is starting, and nothing has gone wrong.
    fn can_wait(&self) -> bool {
        let Some(status) = self.status.as_ref().filter(|_| !self.deleted) else { return false };
        let are_starting = |list: &Option<Vec<ContainerStatus>>| list.iter().flatten().all(is_starting);
        status.phase.as_deref() == Some("Pending")
            && are_starting(&status.container_statuses)
            && are_starting(&status.init_container_statuses)
    }

    /// Whether a container that runs by the written status is being created with another image, and nothing has gone wrong.
    fn awaits_new_image(&self, written: Option<&PodStatus>) -> bool {
        let (Some(spec), Some(status), Some(written)) = (&self.pod.spec, &self.status, written) else { return false };
        let is_replaced = |container: &Container| {
            let name = &container.name;
            find_status(written, name)
                .is_some_and(|old| is_running(old) && container.image.as_ref() != Some(&old.image))
                && find_status(status, name).is_some_and(|new| is_starting(new) && !is_running(new))
        };
        !self.deleted && pod::init_containers(spec).iter().chain(&spec.containers).any(is_replaced)
    }
}

fn find_status<'a>(status: &'a PodStatus, name: &str) -> Option<&'a ContainerStatus> {
    status.init_container_statuses.iter().chain(&status.container_statuses).flatten().find(|status| status.name == name)
}

fn is_running(status: &ContainerStatus) -> bool {
    status.state.as_ref().is_some_and(|state| state.running.is_some())
}

fn is_starting(status: &ContainerStatus) -> bool {
    let waiting = status.state.as_ref().and_then(|state| state.waiting.as_ref());
    let reason = waiting.and_then(|waiting| waiting.reason.as_deref());
    let is_creating = matches!(reason, Some("ContainerCreating" | "PodInitializing"));
    is_running(status) || (is_creating && waiting.is_some_and(|waiting| waiting.message.is_none()))
}

/// Writer of one pod's status. Only the latest status is kept, so a slow server never holds up the pod. When this is
/// dropped, the writer ends after its running request: cancelling that would cost a connection.
#[derive(Debug)]
pub(crate) struct StatusReporter {
    pending: watch::Sender<PendingReport>,
}

impl StatusReporter {
    /// Starts the writer.
    pub(crate) fn start(seam: &Seam, cluster: Arc<dyn Cluster>) -> Self {
        let (pending, changes) = watch::channel(PendingReport::default());
        drop(seam.spawn("pod status", write_reports(seam.clone(), cluster, changes).in_current_span()));
        Self { pending }
    }

    /// Reports this status. It is written again if it corrects a version of the pod.
    pub(crate) fn set_status(&self, pod: &Arc<Pod>, status: Arc<PodStatus>, corrects: Option<String>) {
        self.pending.send_if_modified(|report| {
            let is_other_pod = report.pod.metadata.uid != pod.metadata.uid;
            let is_correction = corrects.is_some() && report.corrects != corrects;
            let is_changed = is_other_pod || is_correction || report.status.as_ref() != Some(&status);
            if is_correction {
                report.corrects = corrects;
            }
            report.pod = Arc::clone(pod);
            report.status = Some(status);
            is_changed
        });
    }

    /// Replaces an older version of the same pod, so that only one version stays in memory.
    pub(crate) fn update_pod(&self, pod: &Arc<Pod>) {
        self.pending.send_if_modified(|report| {
            if report.pod.metadata.uid == pod.metadata.uid {
                report.pod = Arc::clone(pod);
            }
            false
        });
    }

    /// Confirms the pod's deletion, after its last status was written.
    pub(crate) fn confirm_deletion(&self, pod: &Arc<Pod>) {
        self.pending.send_modify(|report| {
            report.pod = Arc::clone(pod);
            report.deleted = true;
        });
    }
}

async fn write_reports(seam: Seam, cluster: Arc<dyn Cluster>, mut changes: watch::Receiver<PendingReport>) {
    let mut written: Option<Arc<PodStatus>> = None;
    let mut corrected: Option<String> = None;
    let mut uid: Option<String> = None;
    let mut wait = RETRY_FIRST;
    let started = seam.moment();
    let mut awaits_image_since = None;
    loop {
        let report = changes.borrow_and_update().clone();
        if uid.is_none() || uid != report.pod.metadata.uid {
            written = report.pod.status.clone().map(Arc::new);
            uid.clone_from(&report.pod.metadata.uid);
        }
        if corrected != report.corrects {
            corrected.clone_from(&report.corrects);
            written = None;
        }
        let now = seam.moment();
        awaits_image_since = report.awaits_new_image(written.as_deref()).then(|| awaits_image_since.unwrap_or(now));
        let remaining = match awaits_image_since {
            Some(since) => NEW_IMAGE_DELAY.saturating_sub(now.since(since)),
            None if report.can_wait() => STARTUP_DELAY.saturating_sub(now.since(started)),
            None => Duration::ZERO,
        };
        if !remaining.is_zero() {
            tokio::select! {
                changed = changes.changed() => match changed {
                    Ok(()) => continue,
                    Err(_) => return,
                },
                () = seam.sleep(remaining) => {}
            }
        }

        let is_deleted = report.deleted;
        match send_report(cluster.as_ref(), report, &mut written).await {
            // The deletion is confirmed: nothing is left to report.
            Ok(()) if is_deleted => return,
            Ok(()) => {
                wait = RETRY_FIRST;
                if changes.changed().await.is_err() {
                    return;
                }
            }
            Err(ClusterError::Gone { .. }) if !is_deleted => {
                // The watch will report the deletion too; until then there is nothing to write to.
                if changes.changed().await.is_err() {
                    return;
                }
            }
            Err(ClusterError::Gone { .. }) => return,
            // The worker has ended: nobody needs this report.
            Err(ClusterError::Failed { .. }) if changes.has_changed().is_err() => return,
            Err(error @ ClusterError::Failed { .. }) => {
                tracing::warn!(%error, ?wait, "cannot report the pod's status; retrying");
                seam.sleep(wait).await;
                wait = (wait * 2).min(RETRY_LONGEST);
            }
        }
    }
}

async fn send_report(
    cluster: &dyn Cluster,
    report: PendingReport,
    written: &mut Option<Arc<PodStatus>>,
) -> Result<(), ClusterError> {
    if let Some(status) = report.status.as_ref().filter(|status| written.as_ref() != Some(status)) {
        cluster.update_status(&report.pod, status).await?;
        *written = Some(Arc::clone(status));
    }
    if report.deleted { cluster.confirm_deletion(&report.pod).await } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use node_client::test_support::FakeCluster;
    use seam::sim::Simulation;
    use serde_json::json;

    use super::*;
    use crate::fake::lock;

    /// The phases that reach the API for a pod in these states, so many milliseconds apart.
    fn reported_phases(states: &[(u64, &str, &str)]) -> Vec<String> {
        reported_phases_of(&Arc::default(), states)
    }

    fn reported_phases_of(pod: &Arc<Pod>, states: &[(u64, &str, &str)]) -> Vec<String> {
        let world = Simulation::new(1);
        let seam = world.seam();
        let cluster = Arc::new(FakeCluster::default());
        let reports = async {
            let reporter = StatusReporter::start(&seam, Arc::clone(&cluster) as _);
            for (after, phase, reason) in states {
                seam.sleep(Duration::from_millis(*after)).await;
                let state =
                    if reason.is_empty() { json!({"running": {}}) } else { json!({"waiting": {"reason": reason}}) };
                let container =
                    json!({"name": "c", "image": "", "imageID": "", "ready": false, "restartCount": 0, "state": state});
                let status = json!({"phase": phase, "containerStatuses": [container]});
                reporter.set_status(pod, Arc::new(serde_json::from_value(status).unwrap()), None);
            }
            seam.sleep(Duration::from_secs(1)).await;
        };
        world.run(reports).unwrap();
        lock(&cluster.phases).clone()
    }

    #[test]
    fn a_pod_that_starts_fast_is_reported_once() {
        assert_eq!(reported_phases(&[(0, "Pending", "ContainerCreating"), (40, "Running", "")]), ["Running"]);
    }

    #[test]
    fn a_pod_that_starts_slowly_is_reported_as_pending() {
        assert_eq!(
            reported_phases(&[(0, "Pending", "ContainerCreating"), (600, "Running", "")]),
            ["Pending", "Running"]
        );
    }

    #[test]
    fn a_status_that_another_writer_changed_is_written_again() {
        let world = Simulation::new(1);
        let seam = world.seam();
        let cluster = Arc::new(FakeCluster::default());
        let status = PodStatus { phase: Some("Running".to_owned()), ..PodStatus::default() };
        let reports = async {
            let reporter = StatusReporter::start(&seam, Arc::clone(&cluster) as _);
            for corrects in [None, None, Some("7"), Some("7"), None, Some("9")] {
                reporter.set_status(&Arc::default(), Arc::new(status.clone()), corrects.map(str::to_owned));
                seam.sleep(Duration::from_secs(1)).await;
            }
        };
        world.run(reports).unwrap();
        assert_eq!(lock(&cluster.phases).len(), 3);
    }

    #[test]
    fn a_quick_change_of_an_image_is_reported_when_the_new_container_runs() {
        let pod = json!({"metadata": {"uid": "u"}, "spec": {"containers": [{"name": "c", "image": "new"}]}});
        let pod = Arc::new(serde_json::from_value(pod).unwrap());
        // The phases only label the reports.
        let reports =
            |reason, after| reported_phases_of(&pod, &[(0, "old", ""), (5, "gap", reason), (after, "new", "")]);

        assert_eq!(reports("ContainerCreating", 100), ["old", "new"]);
        assert_eq!(reports("ContainerCreating", 1500), ["old", "gap", "new"]);
        assert_eq!(reports("ErrImagePull", 100), ["old", "gap", "new"]);
    }

    #[test]
    fn a_failure_is_reported_at_once() {
        let states = [(0, "Pending", "ContainerCreating"), (1, "Pending", "ErrImagePull"), (1, "Running", "")];
        assert_eq!(reported_phases(&states), ["Pending", "Running"]);
    }
}
