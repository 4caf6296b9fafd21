//! Creation and deletion of pods, with their times as a watch sees them.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::pin::Pin;
use std::time::{Duration, Instant};

use anyhow::Context;
use futures::{Stream, StreamExt};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, DeleteParams, PostParams};
use kube::runtime::watcher::{self, Event};
use kube::{Client, ResourceExt};
use serde_json::json;

/// Longest wait for a pod. One that takes longer hangs.
const LIMIT: Duration = Duration::from_secs(60);

/// A kind of container with an image for it.
#[derive(Clone, Debug)]
pub(crate) struct Kind {
    /// Name in labels and in names of pods.
    pub(crate) name: &'static str,
    container: serde_json::Value,
}

impl Kind {
    /// A Wasm component that serves HTTP.
    pub(crate) fn wasm(image: &str) -> Self {
        Self {
            name: "wasm",
            container: json!({ "name": "main", "image": image, "ports": [{ "containerPort": Self::WASM_PORT }] }),
        }
    }

    /// Port of [`Kind::wasm`].
    pub(crate) const WASM_PORT: u16 = 8080;

    /// A shell that waits for SIGTERM.
    pub(crate) fn linux(image: &str) -> Self {
        let script = "trap 'exit 0' TERM; sleep 100000 & wait";
        Self { name: "linux", container: json!({ "name": "main", "image": image, "args": ["sh", "-c", script] }) }
    }

    /// Returns a pod with one container, without probes: it is ready as soon as it runs.
    pub(crate) fn pod(&self, name: &str) -> serde_json::Value {
        json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": { "name": name },
            "spec": { "restartPolicy": "Never", "terminationGracePeriodSeconds": 5, "containers": [self.container] },
        })
    }

    /// Returns a pod with one container and annotations.
    pub(crate) fn annotated(&self, name: &str, annotations: &[(&str, &str)]) -> serde_json::Value {
        let mut pod = self.pod(name);
        pod["metadata"]["annotations"] =
            annotations.iter().map(|(key, value)| ((*key).to_owned(), json!(value))).collect();
        pod
    }
}

/// State of a pod to wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    /// Its phase is Running.
    Running,
    /// Its condition Ready is True.
    Ready,
}

impl State {
    fn holds(self, pod: &Pod) -> bool {
        let Some(status) = &pod.status else { return false };
        match self {
            Self::Running => status.phase.as_deref() == Some("Running"),
            Self::Ready => {
                let conditions = status.conditions.as_deref().unwrap_or_default();
                conditions.iter().any(|condition| condition.type_ == "Ready" && condition.status == "True")
            }
        }
    }
}

/// Pods of namespace `default`, with a watch.
pub(crate) struct Pods {
    api: Api<Pod>,
    events: Pin<Box<dyn Stream<Item = watcher::Result<Event<Pod>>>>>,
}

impl Pods {
    /// Starts the watch.
    pub(crate) async fn watch(client: &Client) -> anyhow::Result<Self> {
        let api: Api<Pod> = Api::namespaced(client.clone(), "default");
        let events = Box::pin(watcher::watcher(api.clone(), watcher::Config::default()));
        let mut pods = Self { api, events };
        pods.wait_until("the first list", |event| matches!(event, Event::InitDone)).await?;
        Ok(pods)
    }

    /// Creates a pod; returns the time from the request to the event with the state.
    pub(crate) async fn create(&mut self, pod: &serde_json::Value, state: State) -> anyhow::Result<Duration> {
        let pod: Pod = serde_json::from_value(pod.clone())?;
        let name = pod.name_any();
        let started = Instant::now();
        self.api.create(&PostParams::default(), &pod).await.with_context(|| format!("cannot create pod {name}"))?;
        let reached = |event: &Event<Pod>| {
            let (Event::Apply(pod) | Event::InitApply(pod)) = event else { return false };
            pod.name_any() == name && state.holds(pod)
        };
        self.wait_until(&format!("pod {name} is {state:?}"), reached).await?;
        Ok(started.elapsed())
    }

    /// Address of a running pod.
    pub(crate) async fn address(&self, name: &str) -> anyhow::Result<IpAddr> {
        let pod = self.api.get(name).await?;
        let address =
            pod.status.and_then(|status| status.pod_ip).with_context(|| format!("pod {name} has no address"))?;
        Ok(address.parse()?)
    }

    /// Deletes a pod with its default grace period, and waits until it is gone.
    pub(crate) async fn delete(&mut self, name: &str) -> anyhow::Result<()> {
        let deleted = self.api.delete(name, &DeleteParams::default()).await;
        deleted.with_context(|| format!("cannot delete pod {name}"))?;
        let gone = |event: &Event<Pod>| matches!(event, Event::Delete(pod) if pod.name_any() == name);
        self.wait_until(&format!("pod {name} is gone"), gone).await
    }

    /// Creates pods at once; returns the time from the first request to the event with the state of the last pod.
    pub(crate) async fn create_all(&mut self, pods: &[serde_json::Value], state: State) -> anyhow::Result<Duration> {
        let pods: Vec<Pod> = pods.iter().cloned().map(serde_json::from_value).collect::<Result<_, _>>()?;
        let mut left: BTreeSet<String> = pods.iter().map(ResourceExt::name_any).collect();
        let (api, parameters) = (self.api.clone(), PostParams::default());
        let started = Instant::now();
        futures::future::try_join_all(pods.iter().map(|pod| api.create(&parameters, pod)))
            .await
            .context("cannot create pods at once")?;
        let condition = format!("{} pods are {state:?}", pods.len());
        let last = |event: &Event<Pod>| {
            if let Event::Apply(pod) | Event::InitApply(pod) = event
                && state.holds(pod)
            {
                left.remove(&pod.name_any());
            }
            left.is_empty()
        };
        self.wait_until(&condition, last).await?;
        Ok(started.elapsed())
    }

    /// Deletes pods at once, and waits until all are gone.
    pub(crate) async fn delete_all(&mut self, names: &[String]) -> anyhow::Result<()> {
        let (api, parameters) = (self.api.clone(), DeleteParams::default());
        futures::future::try_join_all(names.iter().map(|name| api.delete(name, &parameters)))
            .await
            .context("cannot delete pods at once")?;
        let mut left: BTreeSet<&str> = names.iter().map(String::as_str).collect();
        let last = |event: &Event<Pod>| {
            if let Event::Delete(pod) = event {
                left.remove(pod.name_any().as_str());
            }
            left.is_empty()
        };
        self.wait_until("all pods are gone", last).await
    }

    async fn wait_until(
        &mut self,
        condition: &str,
        mut matches: impl FnMut(&Event<Pod>) -> bool,
    ) -> anyhow::Result<()> {
        let search = async {
            while let Some(event) = self.events.next().await {
                if matches(&event?) {
                    return Ok(());
                }
            }
            anyhow::bail!("the watch ended before: {condition}")
        };
        tokio::time::timeout(LIMIT, search).await.with_context(|| format!("not within {LIMIT:?}: {condition}"))?
    }
}
