//! Events about pods and the node, as `kubectl describe` shows them.
//!
//! A repeated event raises the count of the first one. Events that differ only in their message are combined, and an
//! object with too many events is silenced, as in the kubelet's own recorder, so that a broken pod cannot fill the
//! store: see [`correlator`].

mod correlator;

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Event, EventSource, ObjectReference, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use seam::{Seam, Timestamp};
use serde_json::Value;
use tokio::sync::mpsc;

use crate::cluster::{Cluster, ClusterError};
use crate::events::correlator::EventCorrelator;
use crate::pod;
use crate::time::to_api_time;

/// Events that wait to be written. Further ones are dropped: events are best effort by their contract.
const QUEUE_MAX: usize = 1024;
/// Attempts to write an event to a busy or unreachable server, and the time between two. The kubelet's recorder makes
/// twelve too.
const TRIES: u32 = 12;
const RETRY_WAIT: Duration = Duration::from_secs(1);
/// Time for which normal events are collected before they are written. A pod usually starts within it, so the writes of
/// its events compete neither with its start for the CPU, nor with its status for the control plane's log.
const NORMAL_DELAY: Duration = Duration::from_millis(50);

/// `Event.type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EventType {
    /// Information.
    Normal,
    /// A problem.
    Warning,
}

/// An event to record.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NewEvent {
    /// Namespace of the event.
    pub namespace: String,
    /// Kind of the object.
    pub kind: &'static str,
    /// Name of the object.
    pub name: String,
    /// Its uid.
    pub uid: String,
    /// Part of the object, such as `spec.containers{web}`.
    pub field_path: Option<String>,
    /// Type of the event.
    pub event_type: EventType,
    /// Reason, one word.
    pub reason: Cow<'static, str>,
    /// Message.
    pub message: String,
}

/// Records warnings about the node, for the parts of it that run beside the agent.
#[derive(Clone, Debug)]
pub struct NodeWarnings {
    events: EventRecorder,
    node: String,
}

impl NodeWarnings {
    /// Records warnings about the Node of this name.
    pub fn new(events: EventRecorder, node: String) -> Self {
        Self { events, node }
    }

    /// Logs a warning, and records it as an event of the Node.
    pub fn record(&self, reason: &'static str, message: String) {
        tracing::warn!("{message}");
        self.events.record(NewEvent::for_node(&self.node, EventType::Warning, reason, message));
    }

    /// Logs that the cause of a warning is gone, and records that as an event of the Node.
    pub fn record_recovery(&self, reason: &'static str, message: String) {
        tracing::info!("{message}");
        self.events.record(NewEvent::for_node(&self.node, EventType::Normal, reason, message));
    }
}

impl NewEvent {
    /// An event about a pod, or one of its containers.
    pub fn for_pod(
        pod: &Pod,
        container: Option<&str>,
        event_type: EventType,
        reason: impl Into<Cow<'static, str>>,
        message: String,
    ) -> Self {
        let list =
            |name: &str| pod.spec.as_ref().and_then(|spec| Some(pod::find_container(spec, name)?.0.spec_field()));
        let field_path = container.map(|name| format!("spec.{}{{{name}}}", list(name).unwrap_or("containers")));
        Self {
            namespace: pod::namespace(pod).to_owned(),
            kind: "Pod",
            name: pod::name(pod).to_owned(),
            uid: pod::uid(pod).to_owned(),
            field_path,
            event_type,
            reason: reason.into(),
            message,
        }
    }
}

impl NewEvent {
    /// An event about a PersistentVolume of the node.
    pub fn for_volume(
        volume: &serde_json::Value,
        event_type: EventType,
        reason: impl Into<Cow<'static, str>>,
        message: String,
    ) -> Self {
        Self {
            namespace: "default".to_owned(),
            kind: "PersistentVolume",
            name: api::json::text(volume, "/metadata/name").to_owned(),
            uid: api::json::text(volume, "/metadata/uid").to_owned(),
            field_path: None,
            event_type,
            reason: reason.into(),
            message,
        }
    }

    /// An event about an Ingress.
    pub fn for_ingress(ingress: &Value, event_type: EventType, reason: &'static str, message: String) -> Self {
        let field = |name: &str| ingress["metadata"][name].as_str().unwrap_or_default().to_owned();
        Self {
            namespace: field("namespace"),
            kind: "Ingress",
            name: field("name"),
            uid: field("uid"),
            field_path: None,
            event_type,
            reason: reason.into(),
            message,
        }
    }

    /// An event about the node itself. Its uid is the node's name, as in the kubelet's events.
    pub fn for_node(node: &str, event_type: EventType, reason: &'static str, message: String) -> Self {
        Self {
            namespace: "default".to_owned(),
            kind: "Node",
            name: node.to_owned(),
            uid: node.to_owned(),
            field_path: None,
            event_type,
            reason: reason.into(),
            message,
        }
    }
}

/// Queues events, which a task of its own writes.
#[derive(Clone, Debug)]
pub struct EventRecorder(mpsc::Sender<NewEvent>);

impl EventRecorder {
    /// Starts the writing task.
    pub fn start(seam: &Seam, cluster: Arc<dyn Cluster>, node: String) -> (Self, seam::Task) {
        let (sender, mut events) = mpsc::channel::<NewEvent>(QUEUE_MAX);
        let own_seam = seam.clone();
        let task = seam.spawn("events", async move {
            let mut correlator = EventCorrelator::new(node);
            while let Some(first) = events.recv().await {
                if first.event_type == EventType::Normal {
                    own_seam.sleep(NORMAL_DELAY).await;
                }

                let mut next = Some(first);
                while let Some(new_event) = next {
                    let suffix = own_seam.uuid().simple().to_string();
                    if let Some((event, is_repeated)) = correlator.correlate(new_event, own_seam.now(), &suffix) {
                        write_with_retries(&own_seam, &*cluster, &event, is_repeated).await;
                    }
                    next = events.try_recv().ok();
                }
            }
        });
        (Self(sender), task)
    }

    /// Queues an event.
    pub fn record(&self, event: NewEvent) {
        if let Err(error) = self.0.try_send(event) {
            tracing::debug!(%error, "event dropped");
        }
    }
}

/// Writes an event, with retries while the server is busy or unreachable.
async fn write_with_retries(seam: &Seam, cluster: &dyn Cluster, event: &Event, is_repeated: bool) {
    for _ in 1..TRIES {
        match cluster.write_event(event, is_repeated).await {
            Err(error) if error.is_retryable() => {
                tracing::debug!(%error, reason = event.reason, "cannot write an event; retrying");
                seam.sleep(RETRY_WAIT).await;
            }
            outcome => return log_failure(outcome, event),
        }
    }
    log_failure(cluster.write_event(event, is_repeated).await, event);
}

fn log_failure(outcome: Result<(), ClusterError>, event: &Event) {
    let Err(error) = outcome else { return };
    let object = &event.involved_object.name;
    if error.is_retryable() {
        tracing::warn!(%error, reason = event.reason, object, "event dropped");
    } else {
        // For example, an event in a namespace that is being deleted.
        tracing::debug!(%error, reason = event.reason, object, "the API server refused an event");
    }
}

fn to_api_event(new_event: &NewEvent, node: &str, now: Timestamp, suffix: &str) -> Event {
    Event {
        metadata: ObjectMeta {
            name: Some(format!("{}.{}", new_event.name, suffix.get(..16).unwrap_or(suffix))),
            namespace: Some(new_event.namespace.clone()),
            ..ObjectMeta::default()
        },
        involved_object: ObjectReference {
            api_version: Some(if new_event.kind == "Ingress" { "networking.k8s.io/v1" } else { "v1" }.to_owned()),
            kind: Some(new_event.kind.to_owned()),
            name: Some(new_event.name.clone()),
            // Objects without a namespace have their events in `default`.
            namespace: (!matches!(new_event.kind, "Node" | "PersistentVolume")).then(|| new_event.namespace.clone()),
            uid: Some(new_event.uid.clone()),
            field_path: new_event.field_path.clone(),
            resource_version: None,
        },
        type_: Some(if new_event.event_type == EventType::Normal { "Normal" } else { "Warning" }.to_owned()),
        reason: Some(new_event.reason.clone().into_owned()),
        message: Some(new_event.message.clone()),
        count: Some(1),
        first_timestamp: Some(to_api_time(now)),
        last_timestamp: Some(to_api_time(now)),
        source: Some(EventSource { component: Some("kubelet".to_owned()), host: Some(node.to_owned()) }),
        reporting_component: Some("kubelet".to_owned()),
        reporting_instance: Some(node.to_owned()),
        ..Event::default()
    }
}
