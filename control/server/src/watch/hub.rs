//! Distributes events to watches.
//!
//! One task reads the events of the store. For each batch it looks up the groups of watchers that may match (by kind,
//! namespace, name or node), encodes each event once for each format, and sends the bytes to the groups. Watches
//! without matching events cost nothing.
//!
//! Each group has a short ring buffer. A watcher that falls out of it reads the store's history at its own pace,
//! without delaying others; see `watcher`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use api::meta::{Revision, Timestamp};
use api::view::Event;
use parking_lot::{Mutex, MutexGuard};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use seam::{Metrics, Seam};
use store::Store;
use tokio::sync::broadcast;
use tokio_util::sync::CancellationToken;

use super::encode::EventFormat;
use super::groups::{EventBatch, WatchGroups};
use crate::selection::Selection;

/// Distributes events to watches.
#[derive(Debug)]
pub(crate) struct Hub {
    groups: Mutex<WatchGroups>,
    /// All groups have received the events up to this revision. Changed only while `groups` is locked.
    position: AtomicU64,
    /// Events sent from ring buffers, by group, version and plural of their kind.
    sent: Family<[(&'static str, Arc<str>); 3], Counter>,
}

/// A watcher's subscription to its group.
#[derive(Debug)]
pub(super) struct Subscription {
    hub: Arc<Hub>,
    group: u64,
    pub(super) batches: broadcast::Receiver<EventBatch>,
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.hub.lock().unsubscribe(self.group);
    }
}

impl Hub {
    /// Starts at the current revision of the store.
    pub(crate) fn new(store: &Store, metrics: &Metrics) -> Arc<Self> {
        let position = AtomicU64::new(store.view().revision().0);
        let sent = Family::default();
        let help = "Events sent to watches, by resource";
        metrics.register("apiserver_watch_events", help, sent.clone());
        Arc::new(Self { groups: Mutex::default(), position, sent })
    }

    /// All events up to this revision have been sent, or are in the ring buffers.
    pub(super) fn position(&self) -> Revision {
        Revision(self.position.load(Ordering::Acquire))
    }

    /// Subscribes to the events of a selection. Also returns the revision after which they start.
    pub(super) fn subscribe(self: &Arc<Self>, selection: &Selection, format: EventFormat) -> (Subscription, Revision) {
        let mut groups = self.lock();
        let (group, batches) = groups.subscribe(selection, format, || self.counter(selection));
        (Subscription { hub: Arc::clone(self), group, batches }, self.position())
    }

    /// Reads events of the store until the server stops, then ends all watches.
    pub(crate) async fn run(self: Arc<Self>, store: Store, seam: Seam, stop: CancellationToken) {
        loop {
            let events = tokio::select! {
                () = stop.cancelled() => break,
                events = store.events(self.position()) => events,
            };
            match events {
                // The store returns no events only if it is closed.
                Ok(events) if events.is_empty() => break,
                Ok(events) => self.publish(&events, seam.now()),
                Err(expired) => {
                    // Events were lost, so no watch may continue as if it had seen them.
                    tracing::warn!(%expired, "watch history expired; disconnecting all watches");
                    let mut groups = self.lock();
                    groups.disconnect_all();
                    self.position.store(store.view().revision().0, Ordering::Release);
                }
            }
        }

        self.lock().close();
    }

    /// Sends the next events to all matching groups.
    fn publish(&self, events: &[Event], now: Timestamp) {
        let Some(through) = events.last().map(|event| event.revision) else { return };
        let mut groups = self.lock();
        groups.publish(events, self.position(), through, now);
        self.position.store(through.0, Ordering::Release);
    }

    fn counter(&self, selection: &Selection) -> Counter {
        let kind = &selection.kind;
        let labels = [("group", &kind.group), ("version", &kind.version), ("resource", &kind.plural)];
        self.sent.get_or_create_owned(&labels.map(|(name, value)| (name, Arc::clone(value))))
    }

    fn lock(&self) -> MutexGuard<'_, WatchGroups> {
        self.groups.lock()
    }
}
