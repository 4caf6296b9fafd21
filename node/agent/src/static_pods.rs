//! Static pods, which the node runs because a file or a URL names them, with or without a control plane. The API shows
//! each as a mirror pod.

mod folder;
mod manifest;
mod mirror;
mod url;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use node_client::cluster::Cluster;
use node_client::events::{EventRecorder, EventType, NewEvent};
use node_client::pod;
use seam::{Seam, Task};
use std_ext::CollectBTree;

pub(crate) use self::mirror::MirrorPods;
use crate::pods::Pods;

/// Interval at which the folder is read. Unchanged files cost only a look at names, times and lengths.
const FOLDER_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which the URL is read, as in the kubelet.
const URL_INTERVAL: Duration = Duration::from_secs(20);
/// Wait before a mirror pod that could not be created or deleted is tried again.
const RETRY: Duration = Duration::from_secs(1);
/// Reason of the events about manifests that are refused.
const INVALID_MANIFEST: &str = "InvalidStaticPod";

/// Sources of static pods.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StaticPods {
    /// A folder of manifests, one pod per file; hidden files are skipped.
    pub folder: Option<PathBuf>,
    /// A URL that returns a pod or a list of pods, in YAML or JSON.
    pub url: Option<String>,
}

/// A source that is read at intervals.
struct PolledSource<R> {
    reader: R,
    period: Duration,
    /// The pods of the last successful read; `None` before the first one.
    pods: Option<Vec<Pod>>,
}

/// Reads the sources at intervals, and runs the pods that they name.
pub(crate) struct StaticPodManager {
    pods: Arc<Pods>,
    folder: Option<PolledSource<folder::ManifestFolder>>,
    url: Option<PolledSource<url::ManifestUrl>>,
    /// Pods that wait until another pod of their name has ended.
    waiting: BTreeMap<String, Pod>,
    node: String,
    events: EventRecorder,
}

impl StaticPodManager {
    /// Reads the folder once, so that no pod of it counts as an orphan. A URL may be unreachable for long; its running
    /// pods stay until it answers.
    pub(crate) async fn new(sources: StaticPods, pods: Arc<Pods>, node: &str, events: EventRecorder) -> Self {
        let folder = sources.folder.map(|path| folder::ManifestFolder::new(path, node));
        let url = sources.url.map(|address| url::ManifestUrl::new(address, node));
        let mut keeper = Self {
            pods,
            folder: folder.map(|read| PolledSource { reader: read, period: FOLDER_INTERVAL, pods: None }),
            url: url.map(|read| PolledSource { reader: read, period: URL_INTERVAL, pods: None }),
            waiting: BTreeMap::new(),
            node: node.to_owned(),
            events,
        };
        keeper.read_folder().await;
        keeper
    }

    /// Starts reading the sources, and updating the mirror pods.
    pub(crate) fn start(mut self, seam: &Seam, cluster: Arc<dyn Cluster>) -> Vec<Task> {
        let own_seam = seam.clone();
        let pods = Arc::clone(&self.pods);
        let reading = seam.spawn("static pods", async move {
            let mut last_request = own_seam.moment();
            loop {
                own_seam.sleep(FOLDER_INTERVAL).await;
                if self.url.as_ref().is_some_and(|url| own_seam.moment().since(last_request) >= url.period) {
                    self.read_url().await;
                    last_request = own_seam.moment();
                }
                if self.folder.is_some() || !self.waiting.is_empty() {
                    self.read_folder().await;
                }
            }
        });
        let own_seam = seam.clone();
        let syncing = seam.spawn("mirror pods", async move { sync_mirrors(&own_seam, &pods, cluster.as_ref()).await });
        vec![reading, syncing]
    }
}

impl StaticPodManager {
    async fn read_folder(&mut self) {
        if let Some(folder) = &mut self.folder {
            folder.pods = Some(folder.reader.read_pods());
            let refusals = folder.reader.take_refusals();
            self.report(refusals);
        }
        if self.url.as_ref().is_some_and(|url| url.pods.is_none()) {
            self.read_url().await;
        }
        self.apply_sources();
    }

    async fn read_url(&mut self) {
        if let Some(url) = &mut self.url {
            if let Some(pods) = url.reader.fetch_pods(self.pods.seam()).await {
                url.pods = Some(pods);
            }
            let refusals = url.reader.take_refusals();
            self.report(refusals);
        }
        self.apply_sources();
    }

    /// Reports refused manifests in events of the node, because a pod that never was has none.
    fn report(&self, refusals: Vec<String>) {
        for refusal in refusals {
            let message = format!("Cannot use the manifest {refusal}");
            self.events.record(NewEvent::for_node(&self.node, EventType::Warning, INVALID_MANIFEST, message));
        }
    }

    /// Runs exactly the static pods that the sources name.
    fn apply_sources(&mut self) {
        let folder = self.folder.as_ref().map(|folder| folder.pods.as_deref());
        let url = self.url.as_ref().map(|url| url.pods.as_deref());
        let all_read = folder.is_none_or(|pods| pods.is_some()) && url.is_none_or(|pods| pods.is_some());
        let pods = [folder, url].into_iter().flatten().flatten().flatten();
        self.waiting = pods.map(|pod| (pod::uid(pod).to_owned(), pod.clone())).collect_btree();
        self.pods.set_static_pods(&mut self.waiting, all_read);
    }
}

/// Keeps the mirror pods in line with the static pods.
async fn sync_mirrors(seam: &Seam, pods: &Pods, cluster: &dyn Cluster) {
    loop {
        let mirrors = pods.mirrors();
        let changed = mirrors.changed();
        let mut all_done = true;
        for step in mirrors.plan(&pods.static_pods()) {
            if let Err(error) = step.send(cluster).await {
                tracing::debug!(%error, "cannot update a mirror pod; retrying");
                all_done = false;
            }
        }
        if all_done {
            changed.await;
        } else {
            seam.sleep(RETRY).await;
        }
    }
}
