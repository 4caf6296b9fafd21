//! Services, with the progress of their tasks.

use api::json::integer;
use serde_json::{Value, json};

use super::task::{Task, TaskState, tasks};
use crate::names::SERVICE;
use crate::object::label;
use crate::record::{Rollout, Service};

/// The fields in which a Deployment, a DaemonSet and a Job have their number of pods.
const POD_COUNTS: [&str; 3] = ["/spec/replicas", "/status/desiredNumberScheduled", "/spec/completions"];

/// Describes a service. `workloads` and `pods` may include those of others.
pub(crate) fn describe(service: &Service, workloads: &[Value], pods: &[Value]) -> Value {
    let workloads = workloads.iter().filter(|workload| label(workload, SERVICE) == service.id);
    let total: i64 = workloads.flat_map(|workload| POD_COUNTS.map(|pointer| integer(workload, pointer))).sum();
    let total = usize::try_from(total).unwrap_or_default();

    let (tasks, is_job) = (tasks(service, pods), service.spec().mode().is_job());
    let running = tasks.iter().filter(|task| task.state == TaskState::Running && !task.is_finished).count();
    let completed =
        tasks.iter().filter(|task| is_job && task.is_up_to_date && task.state == TaskState::Complete).count();

    json!({
        "ID": service.id,
        "Version": {"Index": service.version},
        "CreatedAt": service.created,
        "UpdatedAt": service.updated,
        "Spec": service.spec(),
        "PreviousSpec": service.previous.as_ref().map(|previous| &previous.spec),
        "Endpoint": {"Spec": service.spec().endpoint_spec, "Ports": service.ports},
        "UpdateStatus": service.rollout.filter(|_| !is_job).map(|rollout| update_status(service, rollout, &tasks, total)),
        "JobStatus": is_job.then(|| json!({"JobIteration": {"Index": service.version}, "LastExecution": service.updated})),
        "ServiceStatus": {"RunningTasks": running, "DesiredTasks": total.saturating_sub(completed), "CompletedTasks": completed},
    })
}

/// Reports the progress of a rollout. One whose new tasks fail counts as paused, because it replaces no further task.
fn update_status(service: &Service, rollout: Rollout, tasks: &[Task<'_>], total: usize) -> Value {
    let (new, old): (Vec<_>, Vec<_>) = tasks.iter().partition(|task| task.is_up_to_date);
    let started = new.iter().filter(|task| matches!(task.state, TaskState::Running | TaskState::Complete)).count();
    let is_complete = started >= total && old.iter().all(|task| task.is_finished);
    let failure = new.iter().find_map(|task| task.state.failure());

    let (verb, [in_progress, paused, completed]) = match rollout {
        Rollout::Update => ("update", ["updating", "paused", "completed"]),
        Rollout::Rollback => ("rollback", ["rollback_started", "rollback_paused", "rollback_completed"]),
    };
    let (state, message) = match failure {
        _ if is_complete => (completed, format!("{verb} completed")),
        Some(reason) => (paused, format!("{verb} paused due to failure of a task: {reason}")),
        None => (in_progress, format!("{verb} in progress")),
    };
    json!({"State": state, "Message": message, "StartedAt": service.updated})
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::names::REVISION;
    use crate::translate::tests::service;

    fn pod(revision: &str, container: &Value) -> Value {
        json!({
            "metadata": {"labels": {SERVICE: "shop_web", REVISION: revision}},
            "spec": {"nodeName": "node"},
            "status": {"containerStatuses": [container], "conditions": [{"type": "Ready", "status": "True"}]},
        })
    }

    #[test]
    fn an_update_ends_when_only_new_tasks_run_and_pauses_when_one_fails() {
        let service = Service { revision: "new".to_owned(), rollout: Some(Rollout::Update), ..service(json!({})) };
        let workloads = [json!({"metadata": {"labels": {SERVICE: "shop_web"}}, "spec": {"replicas": 1}})];
        let state = |pods: &[Value]| describe(&service, &workloads, pods)["UpdateStatus"]["State"].take();
        let running = json!({"state": {"running": {}}});
        let crashing =
            json!({"state": {"waiting": {"reason": "CrashLoopBackOff"}}, "lastState": {"terminated": {"exitCode": 1}}});

        assert_eq!(state(&[]), "updating");
        assert_eq!(state(&[pod("old", &running), pod("new", &running)]), "updating");
        assert_eq!(state(&[pod("new", &running)]), "completed");
        assert_eq!(state(&[pod("old", &running), pod("new", &crashing)]), "paused");
    }
}
