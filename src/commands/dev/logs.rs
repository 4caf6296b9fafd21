//! Prints the logs and the problems of whatever runs the current version of a project.

use std::collections::BTreeSet;
use std::time::Duration;

use api::json::{items, text};
use api_client::empty_request;
use cli::arguments::Logs;
use cli::progress::Progress;
use cli::{Client, CommandError, output};
use futures::future::LocalBoxFuture;
use futures::stream::FuturesUnordered;
use futures::{AsyncReadExt, StreamExt};
use tokio::sync::watch;

use crate::commands::ci::pod_problems;

/// Interval between searches for new containers and log lines of a plugin.
const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// Maximum number of logs that are followed at once.
const FOLLOWED_MAX: usize = 50;

/// Something that runs a version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Subject {
    /// The containers of a namespace that have an image.
    Containers { namespace: String, image: String },
    /// A Plugin, by name.
    Plugin(String),
}

/// The state of following logs.
struct Follower<'a> {
    client: &'a Client,
    /// The IDs of containers whose logs have been opened, and the lines that have been printed once.
    seen: BTreeSet<String>,
    /// The part of `seen` that the current search has found again. Only that is kept.
    current: BTreeSet<String>,
    streams: Vec<LocalBoxFuture<'a, ()>>,
}

/// Follows the subjects until their sender is dropped.
pub(super) async fn follow(client: &Client, subjects: watch::Receiver<Vec<Subject>>) {
    let mut follower = Follower { client, seen: BTreeSet::new(), current: BTreeSet::new(), streams: Vec::new() };
    let (mut streams, mut ticks) = (FuturesUnordered::new(), tokio::time::interval(POLL_INTERVAL));
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

    while subjects.has_changed().is_ok() {
        tokio::select! {
            Some(()) = streams.next() => continue,
            _ = ticks.tick() => {}
        }

        let current = subjects.borrow().clone();
        follower.search(&current).await;
        let room = FOLLOWED_MAX.saturating_sub(streams.len());
        streams.extend(follower.streams.drain(..).take(room));
    }
}

impl Follower<'_> {
    async fn search(&mut self, subjects: &[Subject]) {
        for subject in subjects {
            let searched = match subject {
                Subject::Containers { namespace, image } => self.search_pods(namespace, image).await,
                Subject::Plugin(name) => self.search_plugin(name).await,
            };
            if let Err(error) = searched {
                self.current.extend(self.seen.iter().cloned());
                self.report(&format!("cannot read the logs: {error}"));
            }
        }
        self.seen = std::mem::take(&mut self.current);
    }

    /// Records something that a search has found, and returns whether it is new.
    fn is_new(&mut self, key: &str) -> bool {
        self.current.insert(key.to_owned()) && !self.seen.contains(key)
    }

    fn report(&mut self, line: &str) {
        if self.is_new(line) {
            Progress::new().print_line(line);
        }
    }

    async fn search_pods(&mut self, namespace: &str, image: &str) -> Result<(), CommandError> {
        let pods = self.client.get(&format!("/api/v1/namespaces/{namespace}/pods")).await?;
        for pod in items(&pods, "/items") {
            let name = text(pod, "/metadata/name");
            let own = items(pod, "/spec/containers").iter().filter(|container| container["image"] == image);
            for container in own.map(|container| text(container, "/name")) {
                pod_problems(pod)
                    .into_iter()
                    .filter(|it| !it.contains("ContainerCreating"))
                    .for_each(|it| self.report(&it));

                let status = items(pod, "/status/containerStatuses").iter().find(|status| status["name"] == container);
                let id = status.map_or("", |status| text(status, "/containerID"));
                if !id.is_empty() && self.is_new(id) {
                    self.open(namespace, name, container);
                }
            }
        }
        Ok(())
    }

    fn open(&mut self, namespace: &str, pod: &str, container: &str) {
        let mut client = self.client.clone();
        namespace.clone_into(&mut client.namespace);
        let log = Logs { pod: pod.to_owned(), container: Some(container.to_owned()), follow: true, ..Logs::default() };

        // The pod can be replaced at any moment, and its problems are reported from its status.
        self.streams
            .push(Box::pin(async move { cli::logs::copy_lines(&client, &log, true).await.unwrap_or_default() }));
    }

    async fn search_plugin(&mut self, name: &str) -> Result<(), CommandError> {
        let plugin = self.client.get(&format!("/apis/bireme.dev/v1/plugins/{name}")).await?;
        for condition in items(&plugin, "/status/conditions").iter().filter(|condition| condition["type"] == "Ready") {
            let [status, message] = ["/status", "/message"].map(|field| text(condition, field));
            let generation = &condition["observedGeneration"];
            self.report(&format!("plugin/{name}, generation {generation}: Ready={status} {message}"));
        }

        let request = empty_request(http::Method::GET, &format!("/bireme/plugins/{name}/log"), "*/*")?;
        let mut log = Vec::new();
        match self.client.stream(request).await {
            Ok(stream) => drop(Box::pin(stream).read_to_end(&mut log).await?),
            // The plugin has printed nothing.
            Err(error) if error.is_not_found() => {}
            Err(error) => return Err(error),
        }

        // Each line has its time, so a repeated message is new too.
        for line in String::from_utf8_lossy(&log).lines() {
            if self.is_new(line) {
                output::line(&format!("[plugin/{name}] {line}"))?;
            }
        }
        Ok(())
    }
}
