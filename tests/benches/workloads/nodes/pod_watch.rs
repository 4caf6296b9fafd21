//! The watch of all pods, and what the nodes report about them.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context;
use api::meta::Timestamp;
use http::{Method, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use serde::Deserialize;
use serde_json::json;
use tokio::sync::{mpsc, watch};

use super::PodCounts;
use crate::common::load::{exchange, send};
use crate::common::table::progress;
use crate::common::target::{Http1Connection, Request, Target, request};
use crate::workloads::pods::{PODS, VERSION, delete};

/// Connections over which the nodes report.
const REPORTERS: usize = 32;
/// Reports that wait for a connection; at most one of each pod.
const REPORTS_MAX: usize = 1 << 20;

/// Watches in a row that may end without an event.
const WATCHES_MAX: usize = 30;
/// Wait before the next attempt after one that failed.
const PAUSE: Duration = Duration::from_secs(1);

/// An event of the watch, with the few fields that matter.
#[derive(Deserialize)]
#[serde(tag = "type", content = "object", rename_all = "UPPERCASE")]
enum WatchEvent {
    Added(Pod),
    Modified(Pod),
    Deleted(Pod),
    Error { code: u16, message: String },
}

#[derive(Deserialize)]
struct PodList {
    metadata: ListMetadata,
    items: Vec<Pod>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ListMetadata {
    resource_version: String,
}

#[derive(Deserialize)]
struct Pod {
    metadata: Metadata,
    #[serde(default)]
    spec: Spec,
    #[serde(default)]
    status: Status,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    name: String,
    uid: String,
    resource_version: String,
    #[serde(default)]
    labels: HashMap<String, String>,
    deletion_timestamp: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Spec {
    node_name: Option<String>,
}

#[derive(Default, Deserialize)]
struct Status {
    phase: Option<String>,
}

/// Progress of a pod.
#[derive(Clone, Copy, Debug, Default)]
struct PodState {
    is_bound: bool,
    is_ready: bool,
    is_updated: bool,
    /// Whether its node has reported that it runs.
    is_started: bool,
    /// Whether its node has reported that it is gone.
    is_ended: bool,
}

/// The watch of all pods.
pub(super) struct PodWatch {
    target: Target,
    /// Revision of the last event.
    revision: String,
    pods: HashMap<String, PodState>,
    counts: watch::Sender<PodCounts>,
    starts_pods: Arc<AtomicBool>,
    reports: Vec<mpsc::Sender<Request>>,
    /// The connection that gets the next report.
    next: usize,
}

impl PodWatch {
    /// Opens it. There must be no pods yet.
    pub(super) async fn open(
        target: &Target,
        starts_pods: Arc<AtomicBool>,
    ) -> anyhow::Result<(Self, watch::Receiver<PodCounts>)> {
        let mut reports = Vec::with_capacity(REPORTERS);
        for _ in 0..REPORTERS {
            let (sender, receiver) = mpsc::channel(REPORTS_MAX / REPORTERS);
            tokio::spawn(report(target.clone(), receiver));
            reports.push(sender);
        }
        let (counts, receiver) = watch::channel(PodCounts::default());
        let (target, revision) = (target.clone(), "0".to_owned());
        let watch = Self { target, revision, pods: HashMap::new(), counts, starts_pods, reports, next: 0 };
        Ok((watch, receiver))
    }

    /// Follows the pods. A server may end the watch of a client that is too slow for it, who then continues where it was.
    pub(super) async fn follow(mut self) -> anyhow::Result<()> {
        let mut failures = 0;
        loop {
            let before = self.revision.clone();
            let body = self.request_events().await?;
            let ended = self.read_events(body).await;
            if self.revision != before {
                failures = 0;
                progress("the server has ended the watch of pods, and a new one continues");
                continue;
            }
            failures += 1;
            if failures == WATCHES_MAX {
                ended?;
                anyhow::bail!("the server ended it {failures} times without an event after revision {before}");
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn request_events(&self) -> anyhow::Result<Incoming> {
        let mut connection = self.target.connect_http1().await?;
        let path = format!("{PODS}?watch=1&resourceVersion={}&timeoutSeconds=7200", self.revision);
        let watch = connection.send_request(request(Method::GET, &path, "application/json", String::new())?);
        let response = watch.await.context("cannot watch pods")?;
        anyhow::ensure!(response.status().is_success(), "the response to the watch of pods was {}", response.status());
        Ok(response.into_body())
    }

    async fn read_events(&mut self, mut body: Incoming) -> anyhow::Result<()> {
        let mut text: Vec<u8> = Vec::new();
        while let Some(frame) = body.frame().await {
            let Ok(data) = frame?.into_data() else { continue };
            text.extend_from_slice(&data);
            let whole_lines = text.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1);
            for line in std::str::from_utf8(&text[..whole_lines])?.lines() {
                match serde_json::from_str(line).with_context(|| line.to_owned())? {
                    WatchEvent::Added(pod) | WatchEvent::Modified(pod) => self.update(pod)?,
                    WatchEvent::Deleted(Pod { metadata, .. }) => {
                        self.replace(&metadata.name, None);
                        self.revision = metadata.resource_version;
                    }
                    WatchEvent::Error { code, .. } if code == StatusCode::GONE => return self.relist().await,
                    WatchEvent::Error { message, .. } => anyhow::bail!("the watch of pods failed: {message}"),
                }
            }
            text.drain(..whole_lines);
        }
        Ok(())
    }

    /// Catches up with a list, when the server no longer has the events since the last one.
    async fn relist(&mut self) -> anyhow::Result<()> {
        progress("the watch of pods has expired, so they are listed again");
        let mut connection = self.target.connect_http1().await?;
        let list = request(Method::GET, PODS, "application/json", String::new())?;
        let (_, body) = send(&mut connection, list).await?;
        let PodList { metadata, items } = serde_json::from_slice(&body).context("cannot parse the list of pods")?;

        let listed: HashSet<_> = items.iter().map(|pod| &pod.metadata.name).collect();
        let deleted: Vec<_> = self.pods.keys().filter(|name| !listed.contains(name)).cloned().collect();
        for pod in items {
            self.update(pod)?;
        }
        for name in deleted {
            self.replace(&name, None);
        }
        self.revision = metadata.resource_version;
        Ok(())
    }

    /// Records the current state of a pod, and lets its node start or end it.
    fn update(&mut self, Pod { metadata, spec, status }: Pod) -> anyhow::Result<()> {
        let mut pod = PodState {
            is_bound: spec.node_name.is_some(),
            is_ready: status.phase.as_deref() == Some("Running") && metadata.deletion_timestamp.is_none(),
            is_updated: metadata.labels.get(VERSION).is_some_and(|version| version == "2"),
            ..self.pods.get(&metadata.name).copied().unwrap_or_default()
        };

        if pod.is_bound && metadata.deletion_timestamp.is_some() {
            if !std::mem::replace(&mut pod.is_ended, true) {
                self.report(delete(&format!("{PODS}/{}", metadata.name))?)?;
            }
        } else if pod.is_bound && !pod.is_started && self.starts_pods.load(Ordering::Relaxed) {
            pod.is_started = true;
            self.report(running(&metadata)?)?;
        }

        self.replace(&metadata.name, Some(pod));
        self.revision = metadata.resource_version;
        Ok(())
    }

    /// Replaces or removes the state of a pod, and updates the counts.
    fn replace(&mut self, name: &str, after: Option<PodState>) {
        let before = match after {
            Some(pod) => self.pods.insert(name.to_owned(), pod),
            None => self.pods.remove(name),
        };
        self.counts.send_modify(|counts| {
            before.iter().for_each(|pod| pod.count(counts, |number| *number -= 1));
            after.iter().for_each(|pod| pod.count(counts, |number| *number += 1));
        });
    }

    fn report(&mut self, request: Request) -> anyhow::Result<()> {
        self.next = (self.next + 1) % self.reports.len();
        self.reports[self.next].try_send(request).context("a node cannot report")
    }
}

impl PodState {
    /// Changes the counts to which the pod contributes.
    fn count(self, counts: &mut PodCounts, change: impl Fn(&mut usize)) {
        change(&mut counts.existing);
        let PodCounts { bound, ready, updated, .. } = counts;
        let states = [(self.is_bound, bound), (self.is_ready, ready), (self.is_ready && self.is_updated, updated)];
        states.into_iter().filter(|(counts, _)| *counts).for_each(|(_, number)| change(number));
    }
}

/// Sends reports until the watch ends. A server closes connections that are idle for long, so there may be several.
async fn report(target: Target, mut reports: mpsc::Receiver<Request>) {
    let mut open: Option<Http1Connection> = None;
    while let Some(report) = reports.recv().await {
        if let Err(error) = send_report(&target, &mut open, report).await {
            eprintln!("a node cannot report: {error:#}");
            return;
        }
    }
}

async fn send_report(target: &Target, open: &mut Option<Http1Connection>, report: Request) -> anyhow::Result<()> {
    let mut connection = match open.take().filter(|connection| !connection.is_closed()) {
        Some(connection) => connection,
        None => target.connect_http1().await?,
    };
    let (status, _, body) = exchange(&mut connection, report).await?;
    // 404 and 409: the pod has changed or is gone, and the watch says so.
    if !status.is_success() && ![404, 409].contains(&status.as_u16()) {
        eprintln!("a report of a node was refused: {status} {}", String::from_utf8_lossy(&body));
    }
    *open = Some(connection);
    Ok(())
}

/// The report that a pod runs and is ready.
fn running(Metadata { name, uid, .. }: &Metadata) -> anyhow::Result<Request> {
    let now = api::time::format(Timestamp::now());
    let conditions: Vec<_> = ["PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady"]
        .map(|kind| json!({"type": kind, "status": "True", "lastTransitionTime": now}))
        .into();
    let container = json!({
        "name": "main", "image": "registry.example/team/service:1.2.3", "imageID": "", "restartCount": 0, "ready": true,
        "started": true, "state": {"running": {"startedAt": now}},
    });
    let status = json!({
        "phase": "Running", "startTime": now, "hostIP": "192.0.2.1", "podIP": "198.51.100.1",
        "podIPs": [{"ip": "198.51.100.1"}], "conditions": conditions, "containerStatuses": [container],
    });
    let patch = json!({"metadata": {"uid": uid}, "status": status});
    request(
        Method::PATCH,
        &format!("{PODS}/{name}/status"),
        "application/strategic-merge-patch+json",
        patch.to_string(),
    )
}
