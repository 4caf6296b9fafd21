//! Pods as tasks.

use api::json::{integer, text};
use docker::orchestrator::UP_TO_DATE;
use serde_json::{Value, json};

use super::with_metadata;
use crate::names::{self, REVISION, SERVICE};
use crate::object::{self, condition, is_deleted, label};
use crate::record::{Node, Service};
use crate::translate::placement;

/// Reasons for which a container waits that need no intervention.
const ORDINARY_WAITS: [&str; 3] = ["", "ContainerCreating", "PodInitializing"];

/// The state of a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum TaskState {
    /// It has no node, for this reason.
    Pending(String),
    Preparing,
    /// Its container runs, and has not passed its health check yet.
    Starting,
    Running,
    Complete,
    /// It has ended, for this reason.
    Failed(String),
    /// It cannot start, for this reason.
    Rejected(String),
}

impl TaskState {
    fn of(pod: &Value) -> Self {
        let container = &pod["status"]["containerStatuses"][0];
        let (state, waiting) = (&container["state"], text(container, "/state/waiting/reason"));
        let exit =
            if waiting == "CrashLoopBackOff" { &container["lastState"]["terminated"] } else { &state["terminated"] };

        match exit["exitCode"].as_i64() {
            Some(0) => Self::Complete,
            Some(code) => {
                Self::Failed(format!("task: non-zero exit ({code}) {}", text(exit, "/message")).trim_end().to_owned())
            }
            None if pod["status"]["phase"] == "Failed" => Self::Rejected(text(pod, "/status/message").to_owned()),
            None if pod["spec"]["nodeName"].is_null() => {
                Self::Pending(text(condition(pod, "PodScheduled"), "/message").to_owned())
            }
            None if !ORDINARY_WAITS.contains(&waiting) => {
                Self::Rejected(format!("{waiting}: {}", text(state, "/waiting/message")))
            }
            None if state["running"].is_null() => Self::Preparing,
            None if condition(pod, "Ready")["status"] == "True" => Self::Running,
            None => Self::Starting,
        }
    }

    fn name(&self) -> &'static str {
        match self {
            Self::Pending(_) => "pending",
            Self::Preparing => "preparing",
            Self::Starting => "starting",
            Self::Running => "running",
            Self::Complete => "complete",
            Self::Failed(_) => "failed",
            Self::Rejected(_) => "rejected",
        }
    }

    /// Returns the reason why it has failed or cannot start.
    pub(crate) fn failure(&self) -> Option<&str> {
        match self {
            Self::Failed(reason) | Self::Rejected(reason) => Some(reason),
            _ => None,
        }
    }
}

/// A pod of a service.
#[derive(Debug)]
pub(crate) struct Task<'a> {
    pod: &'a Value,
    pub(crate) state: TaskState,
    /// Whether it has the current template of its service.
    pub(crate) is_up_to_date: bool,
    /// Whether it is being deleted or has ended for good.
    pub(crate) is_finished: bool,
}

/// Lists the tasks of a service: first those that are to run, each group from the oldest to the newest.
pub(crate) fn tasks<'a>(service: &Service, pods: &'a [Value]) -> Vec<Task<'a>> {
    let task = |pod| Task {
        pod,
        state: TaskState::of(pod),
        is_up_to_date: label(pod, REVISION) == service.revision,
        is_finished: is_deleted(pod) || matches!(text(pod, "/status/phase"), "Succeeded" | "Failed"),
    };
    let mut tasks: Vec<Task<'_>> = pods.iter().filter(|pod| label(pod, SERVICE) == service.id).map(task).collect();
    tasks.sort_by_key(|task| (task.is_finished, text(task.pod, "/metadata/creationTimestamp"), object::name(task.pod)));
    tasks
}

/// Describes the tasks of a service. Pods have no slots, so a task's slot is its position.
pub(crate) fn describe_all(service: &Service, pods: &[Value], nodes: &[Node]) -> Vec<Value> {
    tasks(service, pods).iter().zip(1..).map(|(task, slot)| describe(task, slot, service, nodes)).collect()
}

fn describe(task: &Task<'_>, slot: u64, service: &Service, nodes: &[Node]) -> Value {
    let (pod, mode, id) = (task.pod, service.spec().mode(), names::id_of(task.pod));
    // A global task has its node from the start. Docker's client waits only for the nodes that it has seen first.
    let pinned = placement::pinned_node(pod).filter(|_| mode.is_global());
    let node_name = pod["spec"]["nodeName"].as_str().or(pinned);
    let node = nodes.iter().find(|node| node_name == Some(node.name.as_str())).map_or("", |node| &node.id);
    let definition = service.previous.as_ref().filter(|_| !task.is_up_to_date).unwrap_or(&service.current);
    let desired_state = match (mode.is_job(), task.is_finished) {
        (true, _) if !is_deleted(pod) && task.is_up_to_date => "complete",
        (false, false) => "running",
        _ => "shutdown",
    };

    let container = &pod["status"]["containerStatuses"][0];
    let times = ["/state/running/startedAt", "/state/terminated/finishedAt", "/lastState/terminated/finishedAt"];
    let time =
        times.iter().find_map(|pointer| container.pointer(pointer)).unwrap_or(&pod["metadata"]["creationTimestamp"]);
    let error = if let TaskState::Pending(reason) = &task.state { Some(reason.as_str()) } else { task.state.failure() };
    let host_ports: Vec<_> = service.ports.iter().filter(|port| !port.is_ingress()).collect();

    let position = if mode.is_global() { node.to_owned() } else { slot.to_string() };
    let description = json!({
        "Name": format!("{}.{position}.{id}", service.spec().name),
        "Labels": service.spec().labels,
        "Spec": definition.spec.task_template,
        "ServiceID": service.id,
        "Slot": if mode.is_global() { 0 } else { slot - u64::from(mode.is_job()) },
        "NodeID": node,
        "DesiredState": desired_state,
        "JobIteration": mode.is_job().then(|| json!({"Index": if task.is_up_to_date { service.version } else { 0 }})),
        "Status": {
            "Timestamp": time,
            "State": task.state.name(),
            "Message": format!("pod {}", object::name(pod)),
            "Err": error,
            "ContainerStatus": {"ContainerID": "", "PID": 0, "ExitCode": integer(container, "/state/terminated/exitCode")},
            "PortStatus": {"Ports": host_ports},
        },
        UP_TO_DATE: task.is_up_to_date,
    });
    with_metadata(&id, pod, description)
}
