//! Watches `ConfigMap`s and Secrets that volumes show, with one watch per object however many pods show it. Changes are
//! signalled to the pods' workers, which then refresh their volumes. All ClusterTrustBundles share one watch.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use futures::StreamExt;
use k8s_openapi::api::certificates::v1::ClusterTrustBundle;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::Client;
use node_client::api_watch::{ApiWatch, Changes};
use node_client::pod;
use node_client::raw_object::RawApi;
use parking_lot::{Mutex, MutexGuard};
use seam::{Seam, Task};
use serde::Deserialize;
use tokio::sync::watch;

use crate::pod_handle::{PodHandle, PodSignal};
use crate::spec::references::References;

/// Time for which volumes wait until their watches have started. Without a server the objects could not be read either,
/// which then is reported.
const START_TIMEOUT: Duration = Duration::from_secs(2);

/// A watched object.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ObjectKey {
    kind: ObjectKind,
    namespace: String,
    name: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ObjectKind {
    ConfigMap,
    Secret,
    /// All ClusterTrustBundles, because pods select them by labels too.
    TrustBundles,
}

/// Handles of pods, by uid.
type Subscribers = BTreeMap<String, Weak<PodHandle>>;

/// A watch of one object, with its subscribers.
#[derive(Debug)]
struct ObjectWatch {
    subscribers: Arc<Mutex<Subscribers>>,
    started: watch::Receiver<bool>,
    task: Task,
}

/// Watches of all objects that volumes show.
#[derive(Default)]
pub(crate) struct ObjectWatches {
    client: OnceLock<Client>,
    watches: Mutex<BTreeMap<ObjectKey, ObjectWatch>>,
}

impl Debug for ObjectWatches {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Watched").field("watches", &self.watches).finish_non_exhaustive()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

impl ObjectWatches {
    /// Watches through this client.
    pub(crate) fn new(client: Client) -> Self {
        Self { client: OnceLock::from(client), watches: Mutex::default() }
    }

    /// Signals changes of these objects to a pod. Returns when no later change can be missed.
    pub(crate) async fn subscribe(&self, seam: &Seam, handle: &Arc<PodHandle>, references: &References) {
        let Some(client) = self.client.get() else { return };
        let pod = handle.pod();
        let object =
            |kind, name: &String| ObjectKey { kind, namespace: pod::namespace(&pod).to_owned(), name: name.clone() };
        let config_maps = references.config_maps.iter().map(|name| object(ObjectKind::ConfigMap, name));
        let objects = config_maps.chain(references.secrets.iter().map(|name| object(ObjectKind::Secret, name)));
        let bundles = ObjectKey { kind: ObjectKind::TrustBundles, namespace: String::new(), name: String::new() };
        let objects = objects.chain(references.has_trust_bundles.then_some(bundles));
        let mut starts = Vec::new();
        {
            let mut watches = lock(&self.watches);
            for object in objects {
                let watch = watches.entry(object.clone()).or_insert_with(|| ObjectWatch::begin(seam, client, &object));
                lock(&watch.subscribers).insert(pod::uid(&pod).to_owned(), Arc::downgrade(handle));
                starts.push(watch.started.clone());
            }
        }
        let all_started = async {
            for started in &mut starts {
                // Fails if the watch was stopped because nobody needs it any more.
                drop(started.wait_for(|started| *started).await);
            }
        };
        if seam.timeout(START_TIMEOUT, all_started).await.is_err() {
            tracing::debug!("watches of the pod's volumes have not started in time");
        }
    }

    /// Stops the signals to a pod, and watches without subscribers.
    pub(crate) fn unsubscribe(&self, uid: &str) {
        lock(&self.watches).retain(|_, watch| {
            let mut subscribers = lock(&watch.subscribers);
            subscribers.remove(uid);
            if subscribers.is_empty() {
                watch.task.abort();
            }
            !subscribers.is_empty()
        });
    }
}

impl ObjectWatch {
    fn begin(seam: &Seam, client: &Client, object: &ObjectKey) -> Self {
        let named = |api| ApiWatch::new(api).named(&object.name);
        let watch = match object.kind {
            ObjectKind::ConfigMap => named(RawApi::namespaced::<ConfigMap>(client, &object.namespace)),
            ObjectKind::Secret => named(RawApi::namespaced::<Secret>(client, &object.namespace)),
            ObjectKind::TrustBundles => ApiWatch::new(RawApi::all::<ClusterTrustBundle>(client)),
        };
        let changes = watch.start(seam);

        let (sender, started) = watch::channel(false);
        let subscribers: Arc<Mutex<Subscribers>> = Arc::default();
        let task = seam
            .spawn("watch of a volume's source", watch_object(object.kind, changes, sender, Arc::clone(&subscribers)));
        Self { subscribers, started, task }
    }
}

/// The fields of a ConfigMap or Secret that its watch needs.
#[derive(Deserialize)]
struct WatchedFields {
    metadata: WatchedMetadata,
    immutable: Option<bool>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct WatchedMetadata {
    resource_version: Option<String>,
}

/// Watches one object until it becomes immutable.
async fn watch_object(
    kind: ObjectKind,
    mut changes: Changes<WatchedFields>,
    started: watch::Sender<bool>,
    subscribers: Arc<Mutex<Subscribers>>,
) {
    let mut signalled = None;
    while let Some(mut batch) = changes.next().await {
        let object = batch.pop().and_then(|latest| latest.object);
        let is_immutable = object.as_ref().is_some_and(|object| object.immutable == Some(true));
        let version = object.and_then(|object| object.metadata.resource_version);

        // Subscribers read the object after the initial list, and a relist may bring the same version again.
        let is_first = !started.send_replace(true);
        if !is_first && (signalled != version || kind == ObjectKind::TrustBundles) {
            lock(&subscribers)
                .values()
                .filter_map(Weak::upgrade)
                .for_each(|handle| handle.send(PodSignal::VolumeSourceChanged));
        }
        signalled = version;

        if is_immutable {
            return;
        }
    }
}
