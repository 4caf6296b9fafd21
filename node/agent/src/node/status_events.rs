//! Events about changes of a node's status, as a pure decision.

use k8s_openapi::api::core::v1::{NodeCondition, NodeStatus};
use node_client::events::{EventType, NewEvent};

use crate::node_state::Pressure;

/// Events of every start of the agent.
pub(super) fn startup_events(name: &str) -> [NewEvent; 2] {
    let event = |reason, message: &str| NewEvent::for_node(name, EventType::Normal, reason, message.to_owned());
    [
        event("Starting", "Starting kubelet."),
        event("NodeAllocatableEnforced", "Updated Node Allocatable limit across pods"),
    ]
}

/// Events for the difference between two statuses. `previous` is the API's status; `None` for a new node.
pub(super) fn change_events(name: &str, previous: Option<&NodeStatus>, now: &NodeStatus) -> Vec<NewEvent> {
    let old_conditions = previous.and_then(|status| status.conditions.as_deref()).unwrap_or_default();
    let events = now.conditions.iter().flatten().filter_map(|condition| {
        let event = condition_event(old_conditions, condition)?;
        Some(NewEvent::for_node(name, EventType::Normal, event, format!("Node {name} status is now: {event}")))
    });
    reboot_event(name, previous, now).into_iter().chain(events).collect()
}

/// Event of a changed condition. A new node reports each sufficient resource; readiness is reported only when it
/// changes.
fn condition_event(old_conditions: &[NodeCondition], condition: &NodeCondition) -> Option<&'static str> {
    let previous = old_conditions.iter().find(|previous| previous.type_ == condition.type_);
    if previous.is_some_and(|previous| previous.status == condition.status) {
        return None;
    }
    let holds = condition.status == "True";
    match Pressure::ALL.into_iter().find(|pressure| pressure.name() == condition.type_) {
        Some(pressure) => Some(pressure.condition_texts(holds).event),
        None if previous.is_none() => None,
        None if holds => Some("NodeReady"),
        None => Some("NodeNotReady"),
    }
}

/// Event of a reboot since the last report.
fn reboot_event(name: &str, previous: Option<&NodeStatus>, now: &NodeStatus) -> Option<NewEvent> {
    let boot = |status: &NodeStatus| status.node_info.as_ref().map(|info| info.boot_id.clone()).unwrap_or_default();
    let old_boot = previous.map(boot).unwrap_or_default();
    let new_boot = boot(now);
    (!old_boot.is_empty() && old_boot != new_boot).then(|| {
        let message = format!("Node {name} has been rebooted, boot id: {new_boot}");
        NewEvent::for_node(name, EventType::Warning, "Rebooted", message)
    })
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::NodeSystemInfo;

    use super::*;

    fn status(boot: &str, conditions: &[(&str, &str)]) -> NodeStatus {
        let condition = |(kind, status): &(&str, &str)| NodeCondition {
            type_: (*kind).to_owned(),
            status: (*status).to_owned(),
            ..NodeCondition::default()
        };
        NodeStatus {
            conditions: Some(conditions.iter().map(condition).collect()),
            node_info: Some(NodeSystemInfo { boot_id: boot.to_owned(), ..NodeSystemInfo::default() }),
            ..NodeStatus::default()
        }
    }

    fn check(before: Option<&NodeStatus>, now: &NodeStatus, expected: &[&str]) {
        let messages: Vec<String> = change_events("n", before, now).into_iter().map(|event| event.message).collect();
        assert_eq!(messages, expected);
    }

    #[test]
    fn a_new_node_reports_its_sufficient_resources() {
        let now = status("a", &[("MemoryPressure", "False"), ("DiskPressure", "False"), ("Ready", "True")]);
        let enough = ["Node n status is now: NodeHasSufficientMemory", "Node n status is now: NodeHasNoDiskPressure"];
        check(None, &now, &enough);
        check(Some(&now), &now, &[]);
    }

    #[test]
    fn changed_conditions_become_events() {
        let was = status("a", &[("MemoryPressure", "False"), ("Ready", "False")]);
        let now = status("a", &[("MemoryPressure", "True"), ("Ready", "True")]);
        let expected = ["Node n status is now: NodeHasInsufficientMemory", "Node n status is now: NodeReady"];
        check(Some(&was), &now, &expected);
        check(
            Some(&now),
            &was,
            &["Node n status is now: NodeHasSufficientMemory", "Node n status is now: NodeNotReady"],
        );
    }

    #[test]
    fn a_reboot_becomes_an_event() {
        let was = status("a", &[]);
        let now = status("b", &[]);
        check(Some(&was), &now, &["Node n has been rebooted, boot id: b"]);
        assert_eq!(change_events("n", Some(&was), &now)[0].event_type, EventType::Warning);
        check(Some(&NodeStatus::default()), &now, &[]);
    }
}
