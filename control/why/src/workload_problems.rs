//! The problems of a workload itself, as opposed to those of its pods. Pure.

use api::json::{integer, items, text};
use cli::workload::{display, is_ready};
use serde_json::Value;

use super::problem::{Cause, Problem, condition, failed_conditions, is_refusal, reason_and_message};

/// Conditions that report a problem, each with the status in which it does.
const BAD_CONDITIONS: [(&str, &str); 3] = [("ReplicaFailure", "True"), ("Progressing", "False"), ("Failed", "True")];

/// Returns the state of a workload in a line.
pub(super) fn summary(object: &Value, pods: &[Value]) -> String {
    let (name, ready) = (display(object), pods.iter().filter(|pod| is_ready(pod)).count());
    let count = |field: &str| integer(&object["status"], field);
    match (text(object, "/kind"), desired_pods(object)) {
        (_, Some(desired)) => format!("{name} has {ready} of {desired} pods ready."),
        ("Job", _) if condition(object, "Complete")["status"] == "True" => format!("{name} has completed."),
        ("Job", _) => {
            format!(
                "{name} has {} active, {} succeeded and {} failed pods.",
                count("/active"),
                count("/succeeded"),
                count("/failed")
            )
        }
        ("CronJob", _) => match text(object, "/status/lastScheduleTime") {
            "" => format!("{name} has not been scheduled yet."),
            time => format!("{name} was last scheduled at {time}."),
        },
        _ if pods.is_empty() => format!("{name} has a selector that matches no pod."),
        _ => format!("{name} selects {} pods, of which {ready} are ready.", pods.len()),
    }
}

fn desired_pods(object: &Value) -> Option<i64> {
    object["spec"]["replicas"].as_i64().or_else(|| object["status"]["desiredNumberScheduled"].as_i64())
}

/// Finds the problems of a workload. `warnings` are its events, the newest first.
pub(super) fn find(object: &Value, warnings: &[Value]) -> Vec<Problem> {
    let mut problems = Vec::new();
    for field in ["paused", "suspend"].into_iter().filter(|field| object["spec"][*field] == true) {
        problems.push(Problem::new(Cause::Stopped, format!("{} has spec.{field}: true", display(object))));
    }

    let bad = BAD_CONDITIONS.into_iter().map(|(name, status)| (condition(object, name), status));
    let mut reports: Vec<&Value> =
        bad.filter(|(found, status)| found["status"] == *status).map(|(found, _)| found).collect();
    // Other kinds than Deployments and ReplicaSets report a failure to create pods only in events, which outlive it.
    if reports.is_empty() && lacks_pods(object) {
        reports.extend(warnings.first());
    }
    problems.extend(
        reports.into_iter().map(reason_and_message).map(|message| {
            Problem::new(if is_refusal(&message) { Cause::Admission } else { Cause::Controller }, message)
        }),
    );

    problems
        .extend(api::wasm_annotations::warnings(object).into_iter().map(|warning| Problem::new(Cause::Grant, warning)));
    problems
}

/// Finds the problems in the status of an object that has no pods, such as a Plugin or a Gateway with its listeners.
pub(super) fn in_conditions(object: &Value) -> Vec<Problem> {
    let of_listeners = items(object, "/status/listeners").iter().flat_map(|listener| {
        failed_conditions(listener).map(move |failure| format!("listener {}: {failure}", text(listener, "/name")))
    });
    let failures = failed_conditions(&object["status"]).chain(of_listeners);
    failures.map(|failure| Problem::new(Cause::Controller, format!("{}: {failure}", display(object)))).collect()
}

/// Whether the controller of a workload has not created all pods, or no Job.
fn lacks_pods(object: &Value) -> bool {
    let status = &object["status"];
    match (text(object, "/kind"), desired_pods(object)) {
        (_, Some(desired)) => integer(status, "/replicas").max(integer(status, "/currentNumberScheduled")) < desired,
        ("Job", _) => integer(status, "/active") == 0 && condition(object, "Complete")["status"] != "True",
        ("CronJob", _) => items(status, "/active").is_empty() && status["lastSuccessfulTime"].is_null(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_refusal_counts_only_while_pods_are_missing() {
        let events = [json!({"reason": "FailedCreate", "message": "plugin \"labels\" denied the request: no owner"})];
        let causes = |created: u8| {
            let set = json!({"kind": "StatefulSet", "spec": {"replicas": 2}, "status": {"replicas": created}});
            find(&set, &events).iter().map(|problem| problem.cause).collect::<Vec<_>>()
        };
        assert_eq!((causes(1), causes(2)), (vec![Cause::Admission], Vec::new()));
    }
}
