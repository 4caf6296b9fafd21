//! Merges the logs of a service's pods.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use api::docker_swarm::NAMESPACE;
use api::json::text;
use docker::error::{Error, Result};
use docker::orchestrator::{LogSelection, TaskLine};
use futures::stream::{BoxStream, SelectAll};
use futures::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, StreamExt};
use serde_json::Value;
use std_ext::CollectBTree;
use tokio::time::{Instant, sleep_until};

use super::Manager;
use crate::client::Client;
use crate::names::{self, SERVICE};
use crate::object::{self, NODES, PODS};

/// Maximum number of logs that one request reads at once.
const LOGS_MAX: usize = 256;
/// Maximum number of bytes in a line. A longer one is split.
const LINE_LENGTH_MAX: u64 = 1 << 16;
/// Pause between two searches for new containers while logs are followed.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(1);

type Lines = BoxStream<'static, io::Result<TaskLine>>;

/// The open logs of one request.
struct MergedLogs {
    client: Client,
    service: String,
    task: Option<String>,
    selection: LogSelection,
    logs: SelectAll<Lines>,
    /// The existing containers whose logs were opened.
    containers: BTreeSet<String>,
    next_discovery: Instant,
}

impl Manager<'_> {
    pub(super) async fn logs(&self, service: &str, task: Option<&str>, selection: LogSelection) -> Result<Lines> {
        let mut merged = MergedLogs {
            client: self.client.clone(),
            service: service.to_owned(),
            task: task.map(str::to_owned),
            selection,
            logs: SelectAll::new(),
            containers: BTreeSet::new(),
            next_discovery: Instant::now(),
        };
        merged.discover().await?;
        // Containers that start later are shown whole.
        merged.selection.tail = None;
        Ok(futures::stream::unfold(merged, async |mut merged| Some((merged.next_line().await?, merged))).boxed())
    }
}

impl MergedLogs {
    async fn next_line(&mut self) -> Option<io::Result<TaskLine>> {
        while self.selection.follows {
            tokio::select! {
                Some(line) = self.logs.next() => return Some(line),
                () = sleep_until(self.next_discovery) => {}
            }
            if let Err(error) = self.discover().await {
                return Some(Err(io::Error::other(error)));
            }
        }
        self.logs.next().await
    }

    /// Opens the logs of the containers that are new.
    async fn discover(&mut self) -> Result<()> {
        let selector = format!("{SERVICE}={}", self.service);
        let mut pods = self.client.list(PODS, &selector).await?;
        pods.retain(|pod| {
            !container_of(pod).is_empty() && self.task.as_ref().is_none_or(|task| *task == names::id_of(pod))
        });
        if pods.len() > LOGS_MAX {
            return Err(Error::Invalid(format!(
                "cannot read the logs of more than {LOGS_MAX} tasks at once: name a task"
            )));
        }

        self.containers.retain(|container| pods.iter().any(|pod| container_of(pod) == container));
        pods.retain(|pod| !self.containers.contains(container_of(pod)));
        let nodes = if pods.is_empty() { Vec::new() } else { self.client.list(NODES, "").await? };
        let nodes: BTreeMap<&str, String> =
            nodes.iter().map(|node| (object::name(node), names::id_of(node))).collect_btree();

        for pod in &pods {
            let Some(node) = nodes.get(text(pod, "/spec/nodeName")) else { continue };
            match self.client.stream(&self.path(pod)).await {
                Ok(log) => {
                    self.logs.push(lines(
                        log,
                        TaskLine { task: names::id_of(pod), node: node.clone(), ..TaskLine::default() },
                    ));
                    self.containers.insert(container_of(pod).to_owned());
                }
                // The container is gone, or between two runs.
                Err(Error::NotFound(_) | Error::Invalid(_)) => {}
                Err(error) => return Err(error),
            }
        }
        self.next_discovery = Instant::now() + DISCOVERY_INTERVAL;
        Ok(())
    }

    fn path(&self, pod: &Value) -> String {
        let LogSelection { since, tail, follows } = self.selection;
        let since = since.and_then(|since| jiff::Timestamp::from_nanosecond(since.into()).ok());
        let since = since.map(|time| format!("&sinceTime={time}")).unwrap_or_default();
        let tail = tail.map(|lines| format!("&tailLines={lines}")).unwrap_or_default();
        format!("{}/{}/log?timestamps=true&follow={follows}{since}{tail}", PODS.path(NAMESPACE), object::name(pod))
    }
}

/// Returns the id of a pod's last container, which is empty if it has had none.
fn container_of(pod: &Value) -> &str {
    text(&pod["status"]["containerStatuses"][0], "/containerID")
}

/// Splits a log whose lines begin with their times. `origin` has the fields that all lines share.
fn lines(log: impl AsyncBufRead + Send + 'static, origin: TaskLine) -> Lines {
    let read = futures::stream::try_unfold((Box::pin(log), origin, true), async |(mut log, mut origin, has_time)| {
        let mut text = Vec::new();
        if (&mut log).take(LINE_LENGTH_MAX).read_until(b'\n', &mut text).await? == 0 {
            return Ok(None);
        }

        if let Some(space) = text.iter().position(|byte| *byte == b' ').filter(|_| has_time) {
            origin.time = String::from_utf8_lossy(&text[..space]).into_owned();
            text.drain(..=space);
        }
        let is_whole = text.ends_with(b"\n");
        text.extend((!is_whole).then_some(b'\n'));
        Ok(Some((TaskLine { text, ..origin.clone() }, (log, origin, is_whole))))
    });
    read.boxed()
}
