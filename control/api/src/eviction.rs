//! Eviction: decides whether a pod may be evicted, given the PodDisruptionBudgets that protect it (`pods/eviction`).

use serde_json::{Value, json};

use crate::disruption::{self, DISRUPTION_ALLOWED, SYNC_FAILED};
use crate::meta::{Resource, Timestamp};
use crate::status::{Cause, Details, Status};
use crate::{json, time};

/// Most evicted pods in a budget's status. If there are more, the disruption controller does not keep the budget up to
/// date.
const DISRUPTED_MAX: usize = 2000;
/// Seconds after which to retry an eviction if the budget's status is older than its spec.
const STALE_STATUS_RETRY: u32 = 10;
/// Reason of the cause by which clients recognise that a budget refused.
const CAUSE_REASON: &str = "DisruptionBudget";

/// Change to a budget that an eviction requires.
#[derive(Clone, Debug, PartialEq)]
pub enum BudgetUpdate {
    /// No budget changes.
    NotNeeded,
    /// One disruption is used up: the budget at this index has to be stored as this object.
    Required(usize, Box<Value>),
}

/// Checks a pod's eviction against budgets of its namespace, which must include all that protect it.
///
/// # Errors
/// 429 if a budget allows no disruption or its status is older than its spec, 403 if its status is invalid, 500 if
/// several budgets apply.
pub fn check_budgets(pod: &Value, budgets: &[Value], now: Timestamp) -> Result<BudgetUpdate, Status> {
    let phase = json::text(pod, "/status/phase");
    let is_deleted = !pod["metadata"]["deletionTimestamp"].is_null();
    // Such a pod serves no requests, so its end disrupts nothing.
    if is_deleted || matches!(phase, "Succeeded" | "Failed" | "Pending" | "") {
        return Ok(BudgetUpdate::NotNeeded);
    }
    let labels = &pod["metadata"]["labels"];
    let protects = |budget: &Value| {
        !json::is_empty(labels)
            && disruption::pod_selector(budget).is_some_and(|selector| selector.matches_labels(labels))
    };
    let protecting: Vec<usize> = (0..budgets.len()).filter(|index| protects(&budgets[*index])).collect();
    match protecting.as_slice() {
        [] => Ok(BudgetUpdate::NotNeeded),
        [index] if !is_ready(pod) && allows_evicting_unready(&budgets[*index]) => Ok(BudgetUpdate::NotNeeded),
        [index] => Ok(BudgetUpdate::Required(
            *index,
            Box::new(use_disruption(&budgets[*index], json::text(pod, "/metadata/name"), now)?),
        )),
        _ => {
            let message =
                "This pod has more than one PodDisruptionBudget, which the eviction subresource does not support.";
            Err(Status::new(500, "", message))
        }
    }
}

/// Cause of a pod's end that has nothing to do with the pod itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disruption {
    /// A client evicts the pod.
    Eviction,
    /// The scheduler makes room for a more important pod.
    Preemption,
    /// The pod does not tolerate a taint of its node.
    Taint,
    /// The pod's node no longer exists.
    LostNode,
}

/// Sets the condition `DisruptionTarget` of a pod that is about to be deleted.
pub fn set_disruption_target(pod: &mut Value, cause: Disruption, now: Timestamp) {
    let (reason, message) = match cause {
        Disruption::Eviction => ("EvictionByEvictionAPI", "Eviction API: evicting"),
        Disruption::Preemption => {
            ("PreemptionByScheduler", "default-scheduler: preempting to accommodate a higher priority pod")
        }
        Disruption::Taint => ("DeletionByTaintManager", "Taint manager: deleting due to NoExecute taint"),
        Disruption::LostNode => ("DeletionByPodGC", "PodGC: node no longer exists"),
    };
    const TARGET: &str = "DisruptionTarget";
    let generation = json::integer(pod, "/metadata/generation");
    let conditions = json::items(pod, "/status/conditions");
    let since = disruption::find_condition(conditions, TARGET).filter(|existing| existing["status"] == "True");
    let since = since.map_or_else(|| time::format(now).into(), |existing| existing["lastTransitionTime"].clone());
    let mut condition = json!({
        "type": TARGET, "status": "True", "reason": reason, "message": message,
        "lastProbeTime": null, "lastTransitionTime": since,
    });
    if generation > 0 {
        condition["observedGeneration"] = generation.into();
    }
    let mut conditions: Vec<Value> = conditions.iter().filter(|existing| existing["type"] != TARGET).cloned().collect();
    conditions.push(condition);
    if let Some(status) = json::object_entry(pod, "status") {
        status.insert("conditions".into(), conditions.into());
    }
}

fn is_ready(pod: &Value) -> bool {
    disruption::find_condition(json::items(pod, "/status/conditions"), "Ready")
        .is_some_and(|condition| condition["status"] == "True")
}

/// Whether a pod that is not ready may be evicted without using up a disruption: always, or while enough other pods are
/// healthy.
fn allows_evicting_unready(budget: &Value) -> bool {
    let desired = json::integer(budget, "/status/desiredHealthy");
    json::text(budget, "/spec/unhealthyPodEvictionPolicy") == "AlwaysAllow"
        || (desired > 0 && json::integer(budget, "/status/currentHealthy") >= desired)
}

/// Returns the budget with one disruption less and the pod in `disruptedPods`.
fn use_disruption(budget: &Value, pod: &str, now: Timestamp) -> Result<Value, Status> {
    let name = json::text(budget, "/metadata/name");
    let observed = json::integer(budget, "/status/observedGeneration");
    if observed < json::integer(budget, "/metadata/generation") {
        let reason = format!("The disruption budget {name} is still being processed by the server.");
        return Err(too_many(STALE_STATUS_RETRY, reason));
    }
    let allowed = json::integer(budget, "/status/disruptionsAllowed");
    let prefix = format!("The disruption budget {name} does not allow evicting pods currently");
    if allowed < 0 {
        let reason = "pdb disruptions allowed is negative";
        return Err(forbidden(name, reason, format!("{prefix}: {reason}")));
    }
    if json::entries(budget, "/status/disruptedPods").count() > DISRUPTED_MAX {
        let reason = "DisruptedPods map too big - too many evictions not confirmed by PDB controller";
        let cause = format!("{prefix}: too many pending evictions not confirmed by PDB controller");
        return Err(forbidden(name, reason, cause));
    }
    if allowed == 0 {
        return Err(too_many(0, exhausted_message(budget, name, prefix)));
    }
    let mut next = budget.clone();
    next["status"]["disruptionsAllowed"] = (allowed - 1).into();
    if allowed == 1 {
        next["status"]["conditions"] = disruption::conditions_with_allowed(&budget["status"], 0, observed, now).into();
    }
    next["status"]["disruptedPods"][pod] = time::format(now).into();
    Ok(next)
}

/// Explains why a budget allows no disruption.
fn exhausted_message(budget: &Value, name: &str, prefix: String) -> String {
    let condition = disruption::find_condition(json::items(budget, "/status/conditions"), DISRUPTION_ALLOWED)
        .filter(|condition| condition["status"] == "False" && !json::text(condition, "/message").is_empty());
    let reason_and_message =
        |condition: &Value| (json::text(condition, "/reason").to_owned(), json::text(condition, "/message").to_owned());
    let (desired, current) =
        (json::integer(budget, "/status/desiredHealthy"), json::integer(budget, "/status/currentHealthy"));
    match condition.map(reason_and_message) {
        Some((reason, message)) if reason == SYNC_FAILED => format!("{prefix} because it failed sync: {message}"),
        _ if current <= desired => {
            format!("The disruption budget {name} needs {desired} healthy pods and has {current} currently")
        }
        Some((reason, message)) => format!("{prefix} ({reason}): {message}"),
        None => prefix,
    }
}

fn causes(message: String) -> Vec<Cause> {
    vec![Cause { reason: CAUSE_REASON.into(), message, field: String::new() }]
}

fn too_many(retry_after_seconds: u32, reason: String) -> Status {
    let message = "Cannot evict pod as it would violate the pod's disruption budget.";
    let mut status = Status::new(429, "TooManyRequests", message);
    status.details = Some(Box::new(Details { causes: causes(reason), retry_after_seconds, ..Details::default() }));
    status
}

fn forbidden(name: &str, reason: &str, cause: String) -> Status {
    let mut status = Status::forbidden(&Resource::new("policy", "poddisruptionbudget"), name, reason);
    if let Some(details) = &mut status.details {
        details.causes = causes(cause);
    }
    status
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::{Expect, expect};

    fn now() -> Timestamp {
        Timestamp::from_second(1_795_435_200).unwrap()
    }

    fn pod(ready: bool) -> Value {
        json!({
            "metadata": {"name": "web-1", "labels": {"app": "web"}, "generation": 1},
            "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": if ready { "True" } else { "False" }}]},
        })
    }

    fn budget(status: &Value) -> Value {
        json!({
            "metadata": {"name": "b", "generation": 1},
            "spec": {"minAvailable": 1, "selector": {"matchLabels": {"app": "web"}}}, "status": status,
        })
    }

    fn check(pod: &Value, budgets: &[Value], expected: &Expect) {
        let actual = match check_budgets(pod, budgets, now()) {
            Ok(BudgetUpdate::NotNeeded) => "free".to_owned(),
            Ok(BudgetUpdate::Required(at, next)) => format!("{at} {}", next["status"]),
            Err(status) => {
                let details = serde_json::to_string(&status.details).unwrap();
                format!("{} {} {}\n{details}", status.code, status.reason, status.message)
            }
        };
        expected.assert_eq(&actual);
    }

    #[test]
    fn an_eviction_uses_up_one_disruption_and_records_the_pod() {
        let two = budget(&json!({"observedGeneration": 1, "disruptionsAllowed": 2}));
        check(
            &pod(true),
            &[two],
            &expect![[
                r#"0 {"disruptedPods":{"web-1":"2026-11-23T12:00:00Z"},"disruptionsAllowed":1,"observedGeneration":1}"#
            ]],
        );
        let last = budget(&json!({"observedGeneration": 1, "disruptionsAllowed": 1}));
        check(
            &pod(true),
            &[last],
            &expect![[
                r#"0 {"conditions":[{"lastTransitionTime":"2026-11-23T12:00:00Z","message":"","observedGeneration":1,"reason":"InsufficientPods","status":"False","type":"DisruptionAllowed"}],"disruptedPods":{"web-1":"2026-11-23T12:00:00Z"},"disruptionsAllowed":0,"observedGeneration":1}"#
            ]],
        );
    }

    #[test]
    fn a_pod_that_serves_no_requests_needs_no_budget() {
        let exhausted = [budget(&json!({"observedGeneration": 1, "disruptionsAllowed": 0}))];
        for phase in ["Pending", "Succeeded", "Failed"] {
            let mut pod = pod(true);
            pod["status"]["phase"] = phase.into();
            check(&pod, &exhausted, &expect!["free"]);
        }
        let mut deleted = pod(true);
        deleted["metadata"]["deletionTimestamp"] = "2026-11-23T12:00:00Z".into();
        check(&deleted, &exhausted, &expect!["free"]);
        let mut other = pod(true);
        other["metadata"]["labels"] = json!({"app": "db"});
        check(&other, &exhausted, &expect!["free"]);
    }

    #[test]
    fn an_unready_pod_needs_no_budget_if_its_policy_says_so() {
        let healthy =
            json!({"observedGeneration": 1, "currentHealthy": 2, "desiredHealthy": 2, "disruptionsAllowed": 0});
        check(&pod(false), &[budget(&healthy)], &expect!["free"]);
        let unhealthy =
            json!({"observedGeneration": 1, "currentHealthy": 1, "desiredHealthy": 2, "disruptionsAllowed": 0});
        let mut unhealthy = budget(&unhealthy);
        check(
            &pod(false),
            &[unhealthy.clone()],
            &expect![[r#"
            429 TooManyRequests Cannot evict pod as it would violate the pod's disruption budget.
            {"causes":[{"reason":"DisruptionBudget","message":"The disruption budget b needs 2 healthy pods and has 1 currently"}]}"#]],
        );
        unhealthy["spec"]["unhealthyPodEvictionPolicy"] = "AlwaysAllow".into();
        check(&pod(false), &[unhealthy], &expect!["free"]);
    }

    #[test]
    fn a_refused_eviction_names_its_cause() {
        let mut behind = budget(&json!({"observedGeneration": 1, "disruptionsAllowed": 1}));
        behind["metadata"]["generation"] = 2.into();
        check(
            &pod(true),
            &[behind.clone()],
            &expect![[r#"
            429 TooManyRequests Cannot evict pod as it would violate the pod's disruption budget.
            {"causes":[{"reason":"DisruptionBudget","message":"The disruption budget b is still being processed by the server."}],"retryAfterSeconds":10}"#]],
        );
        check(
            &pod(true),
            &[behind.clone(), behind],
            &expect![[r#"
            500  This pod has more than one PodDisruptionBudget, which the eviction subresource does not support.
            null"#]],
        );
        let failed = json!({"type": "DisruptionAllowed", "status": "False", "reason": "SyncFailed", "message": "found no controllers for pod \"x\""});
        let failed = json!({"observedGeneration": 1, "disruptionsAllowed": 0, "conditions": [failed]});
        check(
            &pod(true),
            &[budget(&failed)],
            &expect![[r#"
            429 TooManyRequests Cannot evict pod as it would violate the pod's disruption budget.
            {"causes":[{"reason":"DisruptionBudget","message":"The disruption budget b does not allow evicting pods currently because it failed sync: found no controllers for pod \"x\""}]}"#]],
        );
        check(
            &pod(true),
            &[budget(&json!({"observedGeneration": 1, "disruptionsAllowed": -1}))],
            &expect![[r#"
            403 Forbidden poddisruptionbudget.policy "b" is forbidden: pdb disruptions allowed is negative
            {"name":"b","group":"policy","kind":"poddisruptionbudget","causes":[{"reason":"DisruptionBudget","message":"The disruption budget b does not allow evicting pods currently: pdb disruptions allowed is negative"}]}"#]],
        );
    }

    #[test]
    fn an_evicted_pod_gets_the_condition_disruption_target() {
        let mut evicted = pod(true);
        set_disruption_target(&mut evicted, Disruption::Eviction, now());
        let condition = evicted["status"]["conditions"][1].clone();
        assert_eq!(
            (&condition["type"], &condition["reason"], &condition["observedGeneration"]),
            (&json!("DisruptionTarget"), &json!("EvictionByEvictionAPI"), &json!(1))
        );
        let later = Timestamp::from_second(1_795_435_300).unwrap();
        set_disruption_target(&mut evicted, Disruption::Eviction, later);
        assert_eq!(evicted["status"]["conditions"][1], condition, "a second eviction changes nothing");
    }
}
