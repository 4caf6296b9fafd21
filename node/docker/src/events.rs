//! The events of `docker events`.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::broadcast;

use crate::filters::Filters;
use crate::model::Labels;
use crate::time;

/// Number of events that are kept for replays, and that may wait for a slow client.
const EVENTS_MAX: usize = 1024;
/// The filters of events.
pub(crate) const FILTERS: [&str; 9] =
    ["type", "event", "label", "container", "image", "network", "volume", "scope", "daemon"];

/// Something that has happened to an object.
#[derive(Debug)]
pub(crate) struct Event {
    /// `container`, `image`, `network` or `volume`.
    kind: &'static str,
    action: String,
    id: String,
    attributes: Labels,
    pub(crate) time: i64,
}

/// The recent events, and the clients that wait for more.
#[derive(Debug)]
pub(crate) struct EventLog {
    recent: Mutex<VecDeque<Arc<Event>>>,
    live: broadcast::Sender<Arc<Event>>,
}

impl EventLog {
    pub(crate) fn new() -> Self {
        Self { recent: Mutex::default(), live: broadcast::Sender::new(EVENTS_MAX) }
    }

    /// Publishes an event. `details` are added to the labels of its object.
    pub(crate) fn publish(
        &self,
        kind: &'static str,
        action: &str,
        id: &str,
        mut attributes: Labels,
        details: &[(&str, &str)],
    ) {
        attributes.extend(details.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));

        // Locked while it is sent, so that a new client gets each event exactly once.
        let mut recent = self.recent.lock();
        let event =
            Arc::new(Event { kind, action: action.to_owned(), id: id.to_owned(), attributes, time: time::now() });
        if recent.len() == EVENTS_MAX {
            recent.pop_front();
        }
        recent.push_back(Arc::clone(&event));
        // An error means that no client listens.
        self.live.send(event).unwrap_or_default();
    }

    /// Returns the recent events, and a receiver of all later ones.
    pub(crate) fn subscribe(&self) -> (Vec<Arc<Event>>, broadcast::Receiver<Arc<Event>>) {
        let recent = self.recent.lock();
        (recent.iter().cloned().collect(), self.live.subscribe())
    }
}

impl Event {
    pub(crate) fn matches(&self, filters: &Filters) -> bool {
        let attribute = |name: &str| self.attributes.get(name).map_or("", String::as_str);
        let is_object = |value: &str| self.id.starts_with(value) || attribute("name") == value;
        let is_image = |value: &str| {
            let image = attribute(if self.kind == "image" { "name" } else { "image" });
            self.id == value || image == value || image.rsplit_once(':').is_some_and(|(name, _)| name == value)
        };
        // Actions such as `exec_start: ls` match by their first part, too.
        let verb = self.action.split(':').next().unwrap_or_default();

        filters.allows("type", self.kind)
            && filters.allows("scope", "local")
            && filters.any("event", |value| value == self.action || value == verb)
            && filters.any("image", is_image)
            && ["container", "network", "volume", "daemon"].iter().all(|kind| filters.any(kind, is_object))
            && filters.allows_labels(&self.attributes)
    }

    pub(crate) fn to_json(&self) -> Value {
        json!({
            "Type": self.kind,
            "Action": self.action,
            "Actor": {"ID": self.id, "Attributes": self.attributes},
            "scope": "local",
            "time": self.time / time::SECOND,
            "timeNano": self.time,
            // For clients of API versions before 1.52.
            "status": self.action,
            "id": self.id,
            "from": self.attributes.get("image"),
        })
    }
}
