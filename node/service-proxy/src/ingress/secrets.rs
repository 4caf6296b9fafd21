//! Watches the Secrets and ConfigMaps that served Ingresses and Gateways refer to. A node may read no others, so each
//! has a watch of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use api::gateway::{DataKind, DataRef};
use futures::StreamExt;
use futures::stream::BoxStream;
use ingress::SecretData;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::Client;
use node_client::api_watch::ApiWatch;
use node_client::raw_object::{RawApi, RawObject};
use parking_lot::Mutex;
use seam::{Seam, Task};
use std_ext::CollectBTree;

use super::watch::ObjectCaches;

/// Wait for the first list of a watch, before the API is asked whether it refuses the object.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);

/// The watched Secrets and ConfigMaps.
pub(super) struct Secrets {
    client: Client,
    seam: Seam,
    /// Notified about changes.
    caches: ObjectCaches,
    tasks: BTreeMap<DataRef, Task>,
    contents: Arc<Mutex<Contents>>,
}

#[derive(Default)]
struct Contents {
    /// The objects for which the API has answered; `None` if one does not exist.
    objects: BTreeMap<DataRef, Option<Arc<SecretData>>>,
    version: u64,
}

/// The watched objects at one moment.
pub(super) struct Snapshot {
    /// The objects that are known to exist.
    pub data: BTreeMap<DataRef, Arc<SecretData>>,
    /// A number that grows with each change.
    pub version: u64,
    /// Whether the API has answered for all objects. An object that was not read yet is not a missing one.
    pub is_complete: bool,
}

impl Drop for Secrets {
    fn drop(&mut self) {
        self.tasks.values().for_each(Task::abort);
    }
}

impl Secrets {
    pub(super) fn new(client: Client, seam: Seam, caches: ObjectCaches) -> Self {
        Self { client, seam, caches, tasks: BTreeMap::new(), contents: Arc::default() }
    }

    /// Watches exactly these objects from now on.
    pub(super) fn watch(&mut self, wanted: &BTreeSet<DataRef>) {
        self.tasks.retain(|key, task| {
            let stays = wanted.contains(key);
            if !stays {
                task.abort();
            }
            stays
        });
        // An aborted task may still have stored its object after the last call.
        self.contents.lock().objects.retain(|key, _| self.tasks.contains_key(key));

        // An object with another name cannot exist, and the API would refuse its watch forever.
        for key in wanted.iter().filter(|(_, (_, name))| is_object_name(name)) {
            if !self.tasks.contains_key(key) {
                let task = self.start(key.clone());
                self.tasks.insert(key.clone(), task);
            }
        }
    }

    pub(super) fn snapshot(&self) -> Snapshot {
        let contents = self.contents.lock();
        let existing =
            contents.objects.iter().filter_map(|(key, data)| Some((key.clone(), Arc::clone(data.as_ref()?))));
        let is_complete = self.tasks.keys().all(|key| contents.objects.contains_key(key));
        Snapshot { data: existing.collect_btree(), version: contents.version, is_complete }
    }

    fn start(&self, key: DataRef) -> Task {
        let (kind, (namespace, name)) = &key;
        let api = || match kind {
            DataKind::Secret => RawApi::namespaced::<Secret>(&self.client, namespace),
            DataKind::ConfigMap => RawApi::namespaced::<ConfigMap>(&self.client, namespace),
        };
        let (mut versions, refusal) =
            (self.versions(*kind, api(), name), refusal(self.seam.clone(), api(), name.clone()));
        let (caches, contents) = (self.caches.clone(), Arc::clone(&self.contents));
        self.seam.spawn("watch a secret of an ingress", async move {
            let mut next = tokio::select! {
                first = versions.next() => first,
                () = refusal => Some(None),
            };
            while let Some(data) = next {
                {
                    let mut contents = contents.lock();
                    contents.objects.insert(key.clone(), data.map(Arc::new));
                    contents.version += 1;
                }
                caches.notify();
                next = versions.next().await;
            }
        })
    }

    /// The data of each version of an object; `None` while it does not exist.
    fn versions(&self, kind: DataKind, api: RawApi, name: &str) -> BoxStream<'static, Option<SecretData>> {
        match kind {
            DataKind::Secret => {
                let batches = ApiWatch::<Secret>::new(api).named(name).start(&self.seam);
                batches.map(|mut batch| Some(batch.pop()?.object?.data.unwrap_or_default())).boxed()
            }
            DataKind::ConfigMap => {
                let batches = ApiWatch::<ConfigMap>::new(api).named(name).start(&self.seam);
                batches.map(|mut batch| Some(config_map_data(*batch.pop()?.object?))).boxed()
            }
        }
    }
}

/// Waits until the API refuses an object to this node. It then counts as missing, or it would hold up all other routes.
async fn refusal(seam: Seam, api: RawApi, name: String) {
    loop {
        seam.sleep(PROBE_INTERVAL).await;
        if let Err(kube::Error::Api(status)) = api.get::<RawObject>(&name).await
            && status.code == http::StatusCode::FORBIDDEN
        {
            tracing::warn!(name, reason = status.message, "cannot read an object that an Ingress or Gateway refers to");
            return;
        }
    }
}

fn is_object_name(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.'))
}

fn config_map_data(map: ConfigMap) -> SecretData {
    let mut data = map.binary_data.unwrap_or_default();
    data.extend(map.data.into_iter().flatten().map(|(name, text)| (name, ByteString(text.into_bytes()))));
    data
}
