//! The ServiceCIDR `kubernetes` with the configured ranges. It is recreated if somebody deletes it, and gets a second
//! IP family if the configuration adds one. Other differences are reported and left to the administrator.

use std::sync::Arc;
use std::time::Duration;

use api::meta::Timestamp;
use api::record::Record;
use api::requester::Requester;
use api::service_cidr::{DEFAULT_NAME, GROUP, PLURAL, READY, ready_condition};
use api::status::Status;
use api::time;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use super::object::{self, BootstrapObject};
use crate::core::{Core, Part, WriteRequest, decode_record, set_revision, stored_kind};
use crate::options::WriteOptions;
use crate::verbs::event::NewEvent;
use crate::verbs::field_managers;
use crate::verbs::modify::NewState;

/// Interval of checks; as kube-apiserver.
const INTERVAL: Duration = Duration::from_secs(10);
/// Source of the events, as in Kubernetes.
const EVENT_SOURCE: &str = "kubernetes-service-cidr-controller";

/// The ServiceCIDR for the configured ranges, if there are any.
pub(super) fn default_range(core: &Core) -> Result<Option<BootstrapObject>, Status> {
    let ranges = configured_ranges(core);
    if ranges.is_empty() {
        return Ok(None);
    }
    let object = json!({"metadata": {"name": DEFAULT_NAME}, "spec": {"cidrs": ranges}});
    BootstrapObject::of(GROUP, PLURAL, object, json!({"conditions": [new_ready_condition(core.seam.now())]})).map(Some)
}

fn configured_ranges(core: &Core) -> Vec<String> {
    core.service_cidrs.iter().map(ToString::to_string).collect()
}

fn new_ready_condition(now: Timestamp) -> Value {
    json!({"type": READY, "status": "True", "reason": "", "message": "Kubernetes default Service CIDR is ready",
        "lastTransitionTime": time::format(now)})
}

/// Maintains the object until the server stops.
pub(crate) async fn run(core: Arc<Core>, stop: CancellationToken) {
    let mut reported = None;
    loop {
        match reconcile(&core, reported.as_ref()).await {
            Ok(problem) => reported = problem,
            // Usually there is no leader; the next check tries again.
            Err(status) => tracing::debug!(%status, "cannot update the default ServiceCIDR; trying again"),
        }
        if stop.run_until_cancelled(core.seam.sleep(INTERVAL)).await.is_none() {
            return;
        }
    }
}

/// The next step for the object.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Step {
    Nothing,
    /// The object has only the first of two configured ranges: add the second.
    AddSecondRange,
    /// The condition `Ready` is missing.
    SetReady,
    Warn(Warning),
}

/// A problem that is reported as an event.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Warning {
    reason: String,
    message: String,
}

/// Decides on the next step.
fn decide(stored: &Value, configured: &[String]) -> Step {
    let ranges: Vec<&str> =
        stored["spec"]["cidrs"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
    if let ([only], [first, _]) = (ranges.as_slice(), configured)
        && only == first
    {
        return Step::AddSecondRange;
    }
    if !stored["metadata"]["deletionTimestamp"].is_null() {
        return Step::Nothing;
    }
    if ranges != configured {
        let message = format!(
            "The default ServiceCIDR [{}] does not match the controller flag configurations [{}]",
            ranges.join(" "),
            configured.join(" ")
        );
        return Step::Warn(Warning { reason: "KubernetesDefaultServiceCIDRInconsistent".to_owned(), message });
    }
    let Some(condition) = ready_condition(stored) else { return Step::SetReady };
    let text = |name: &str| condition[name].as_str().unwrap_or_default().to_owned();
    match text("status").as_str() {
        "True" => Step::Nothing,
        "False" => {
            let message = format!("Configuration matches, but {}", text("message"));
            Step::Warn(Warning { reason: text("reason"), message })
        }
        _ => Step::SetReady,
    }
}

/// Checks the object once. Returns the problem that has been reported.
async fn reconcile(core: &Core, reported: Option<&Warning>) -> Result<Option<Warning>, Status> {
    let view = core.store.view();
    let Some(record) = view.find(GROUP, PLURAL, "", DEFAULT_NAME) else {
        object::create_missing(core, default_range(core)?.as_slice()).await?;
        return Ok(None);
    };
    let ranges = configured_ranges(core);
    match decide(&decode_record(record)?, &ranges) {
        Step::Nothing => Ok(None),
        Step::SetReady => {
            let status = json!([new_ready_condition(core.seam.now())]);
            set_field(core, record, Part::Status, "/status", &json!({"conditions": status})).await.map(|()| None)
        }
        Step::AddSecondRange => match set_field(core, record, Part::Whole, "/spec/cidrs", &json!(ranges)).await {
            Ok(()) => Ok(None),
            Err(status) if status.code == 409 => Err(status),
            Err(status) => {
                let first = ranges.first().map_or("", String::as_str);
                let all = ranges.join(" ");
                let message = format!(
                    "The default ServiceCIDR can not be upgraded from {first} to dual stack [{all}] : {status}"
                );
                let reason = "KubernetesDefaultServiceCIDRError".to_owned();
                warn(core, record, Warning { reason, message }, reported).await
            }
        },
        Step::Warn(warning) => warn(core, record, warning, reported).await,
    }
}

/// Sets one field of the object, unless it has changed since it was seen.
async fn set_field(core: &Core, seen: &Record, part: Part, pointer: &str, value: &Value) -> Result<(), Status> {
    let kind = stored_kind(GROUP, PLURAL).ok_or_else(|| Status::internal(format!("{PLURAL} are not served")))?;
    let requester = Requester::component("bootstrap");
    let request = WriteRequest {
        requester: &requester,
        epoch: None,
        kind,
        namespace: "",
        name: DEFAULT_NAME,
        manager: field_managers::of_component(&requester),
        options: WriteOptions::default(),
    };
    let change = |old: &Value| {
        let mut next = old.clone();
        if let Some(field) = next.pointer_mut(pointer) {
            *field = value.clone();
        }
        set_revision(&mut next, seen.revision);
        Ok(NewState::from_old_state(next, old))
    };
    core.modify(&request, part, change).await.map(drop)
}

/// Logs a problem and writes an event, unless it has been reported before.
async fn warn(
    core: &Core,
    record: &Record,
    warning: Warning,
    reported: Option<&Warning>,
) -> Result<Option<Warning>, Status> {
    if reported != Some(&warning) {
        tracing::warn!(reason = warning.reason, "{}", warning.message);
        let event = NewEvent {
            about: &record.key,
            uid: &record.header.uid,
            warning: true,
            reason: &warning.reason,
            message: &warning.message,
        };
        core.record_event(&Requester::component(EVENT_SOURCE), None, &event).await?;
    }
    Ok(Some(warning))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(object: &Value, configured: &[&str], expected: &Step) {
        let configured: Vec<String> = configured.iter().map(|&range| range.to_owned()).collect();
        assert_eq!(decide(object, &configured), *expected, "{object} {configured:?}");
    }

    fn service_cidr(ranges: &[&str], status: &str) -> Value {
        let condition = json!({"type": "Ready", "status": status, "reason": "Why", "message": "so"});
        json!({"metadata": {"name": DEFAULT_NAME}, "spec": {"cidrs": ranges}, "status": {"conditions": [condition]}})
    }

    fn warning(reason: &str, message: &str) -> Step {
        Step::Warn(Warning { reason: reason.into(), message: message.into() })
    }

    #[test]
    fn a_second_ip_family_is_added_and_other_differences_are_reported() {
        let ipv4 = "10.96.0.0/16";
        let ipv6 = "fd96::/112";
        check(&service_cidr(&[ipv4], "True"), &[ipv4], &Step::Nothing);
        check(&service_cidr(&[ipv4], "True"), &[ipv4, ipv6], &Step::AddSecondRange);
        let message = "The default ServiceCIDR [10.96.0.0/16 fd96::/112] does not match the controller flag configurations \
                    [fd96::/112]";
        check(
            &service_cidr(&[ipv4, ipv6], "True"),
            &[ipv6],
            &warning("KubernetesDefaultServiceCIDRInconsistent", message),
        );
        check(&service_cidr(&[ipv4], "Unknown"), &[ipv4], &Step::SetReady);
        check(&json!({"spec": {"cidrs": [ipv4]}}), &[ipv4], &Step::SetReady);
        check(&service_cidr(&[ipv4], "False"), &[ipv4], &warning("Why", "Configuration matches, but so"));
        let mut terminating = service_cidr(&[ipv6], "False");
        terminating["metadata"]["deletionTimestamp"] = "t".into();
        check(&terminating, &[ipv4], &Step::Nothing);
    }
}
