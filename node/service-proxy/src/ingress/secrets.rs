//! Watches the Secrets and ConfigMaps that served Ingresses and Gateways refer to. A node may read no others, so each
//! has a watch of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use api::gateway::{DataKind, DataRef, NamespacedName};
use futures::StreamExt;
use futures::stream::BoxStream;
use ingress::Credentials;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::Client;
use node_client::api_watch::ApiWatch;
use node_client::raw_object::RawApi;
use parking_lot::Mutex;
use seam::{Seam, Task};
use std_ext::CollectBTree;

use super::watch::ObjectCaches;

/// The keys and values of a Secret or ConfigMap.
type Data = BTreeMap<String, Vec<u8>>;

/// The watched Secrets and ConfigMaps.
pub(super) struct Secrets {
    client: Client,
    seam: Seam,
    /// Notified about changes.
    caches: ObjectCaches,
    tasks: BTreeMap<DataRef, Task>,
    contents: Arc<(Mutex<BTreeMap<DataRef, Credentials>>, AtomicU64)>,
}

impl Secrets {
    pub(super) fn new(client: Client, seam: Seam, caches: ObjectCaches) -> Self {
        Self { client, seam, caches, tasks: BTreeMap::new(), contents: Arc::default() }
    }

    /// Watches exactly these objects from now on.
    pub(super) fn watch(&mut self, wanted: &BTreeSet<DataRef>) {
        let contents = &self.contents;
        self.tasks.retain(|key, task| {
            let stays = wanted.contains(key);
            if !stays {
                task.abort();
                contents.0.lock().remove(key);
            }
            stays
        });
        for key in wanted {
            if !self.tasks.contains_key(key) {
                let task = self.start(key.clone());
                self.tasks.insert(key.clone(), task);
            }
        }
    }

    /// Contents of the objects of one kind that exist.
    pub(super) fn all(&self, kind: DataKind) -> BTreeMap<NamespacedName, Credentials> {
        let contents = self.contents.0.lock();
        let of_kind = contents.iter().filter(|(key, _)| key.0 == kind);
        of_kind.map(|((_, name), content)| (name.clone(), content.clone())).collect_btree()
    }

    /// A number that grows with each change.
    pub(super) fn version(&self) -> u64 {
        self.contents.1.load(Ordering::Relaxed)
    }

    fn start(&self, key: DataRef) -> Task {
        let mut versions = self.versions(&key);
        let (caches, contents) = (self.caches.clone(), Arc::clone(&self.contents));

        self.seam.spawn("watch a secret of an ingress", async move {
            while let Some(data) = versions.next().await {
                let credentials = data.as_ref().map(Credentials::of_secret);

                let mut all = contents.0.lock();
                match credentials {
                    Some(credentials) => drop(all.insert(key.clone(), credentials)),
                    None => drop(all.remove(&key)),
                }
                drop(all);
                contents.1.fetch_add(1, Ordering::Relaxed);
                caches.notify();
            }
        })
    }

    /// The data of each version of an object; `None` while it does not exist.
    fn versions(&self, (kind, (namespace, name)): &DataRef) -> BoxStream<'static, Option<Data>> {
        match kind {
            DataKind::Secret => {
                let watch = ApiWatch::<Secret>::new(RawApi::namespaced::<Secret>(&self.client, namespace));
                let batches = watch.named(name).start(&self.seam);
                batches.map(|mut batch| Some(binary_data(batch.pop()?.object?.data))).boxed()
            }
            DataKind::ConfigMap => {
                let watch = ApiWatch::<ConfigMap>::new(RawApi::namespaced::<ConfigMap>(&self.client, namespace));
                let batches = watch.named(name).start(&self.seam);
                batches.map(|mut batch| Some(config_map_data(*batch.pop()?.object?))).boxed()
            }
        }
    }
}

fn binary_data(data: Option<BTreeMap<String, ByteString>>) -> Data {
    data.into_iter().flatten().map(|(name, value)| (name, value.0)).collect_btree()
}

fn config_map_data(map: ConfigMap) -> Data {
    let mut data = binary_data(map.binary_data);
    data.extend(map.data.into_iter().flatten().map(|(name, text)| (name, text.into_bytes())));
    data
}
