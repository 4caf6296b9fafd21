//! Publishes the results of a schedule: in the data directory, as metrics, in a `ConfigMap`, and as Events.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::Context;
use api::json::{items, text};
use api::meta::Timestamp;
use api_client::json_request;
use cli::Client;
use http::Method;
use parking_lot::{Condvar, Mutex, MutexGuard};
use seam::Seam;
use serde_json::{Value, json};
use std_ext::CollectBTree;

use super::ServerInstance;
use super::announcements::{Announcements, REPEAT_INTERVAL};
use super::cluster::single_threaded_runtime;
use super::file::IDLE_TIMEOUT;
use super::metrics::{self, DestinationStatus};
use super::status::{self, Problem, ScheduleStatus, Task, TaskStatus, Versioned};

const NAMESPACE: &str = "kube-system";
/// Label of the `ConfigMap`s, by which the dashboard lists them.
const LABEL: &str = "backup.bireme.dev/status";
const COMPONENT: &str = "bireme-backup";
/// Longest time between two looks at the status, which is also the delay after a failed request.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// The results of this node's schedule.
pub(super) struct Reporter {
    data: PathBuf,
    server_dir: PathBuf,
    results: Mutex<Results>,
    changed: Condvar,
}

struct Results {
    status: ScheduleStatus,
    /// Numbers of failed attempts since the start.
    failures: BTreeMap<Task, u64>,
}

impl Reporter {
    /// Starts a thread that keeps the API up to date. It runs no task, so it also reports one that hangs.
    pub(super) fn spawn(
        status: ScheduleStatus,
        instance: &ServerInstance,
        kubeconfig: &Path,
    ) -> anyhow::Result<Arc<Self>> {
        let reporter = Arc::new(Self {
            data: instance.data.clone(),
            server_dir: instance.server_dir.clone(),
            results: Mutex::new(Results { status, failures: BTreeMap::new() }),
            changed: Condvar::new(),
        });
        reporter.store(&reporter.results());

        let (shared, runtime) = (Arc::clone(&reporter), single_threaded_runtime()?);
        let mut publisher = Publisher::new(instance, kubeconfig);
        let run = move || {
            let mut has_failed = false;
            loop {
                let status = shared.results().status.clone();
                let published = runtime.block_on(with_timeout(publisher.publish(&status)));
                if let Some(error) = published.as_ref().err().filter(|_| !has_failed) {
                    log(&format!("cannot publish the status of backups; trying again later: {error:#}"));
                }
                has_failed = published.is_err();
                shared.wait_for_change(&status);
            }
        };
        thread::Builder::new().name("backups-status".into()).spawn(run).context("cannot start the backup schedule")?;
        Ok(reporter)
    }

    fn results(&self) -> MutexGuard<'_, Results> {
        self.results.lock()
    }

    /// Waits until the status differs from `seen`, or a task may have become overdue.
    fn wait_for_change(&self, seen: &ScheduleStatus) {
        let now = Seam::real().now().as_second();
        let seconds_left = seen.tasks.values().filter_map(|task| u64::try_from(task.overdue_at() - now).ok()).min();
        let timeout = seconds_left.map_or(WAIT_MAX, |seconds| Duration::from_secs(seconds + 1).min(WAIT_MAX));
        self.changed.wait_while_for(&mut self.results(), |results| results.status == *seen, timeout);
    }

    /// Returns the start of the newest run of a task that has succeeded.
    pub(super) fn last_success(&self, task: Task) -> Option<Timestamp> {
        Timestamp::from_second(self.results().status.tasks.get(&task)?.last_success?).ok()
    }

    /// Whether the last attempt of a task has failed.
    pub(super) fn has_failed(&self, task: Task) -> bool {
        self.results().status.tasks.get(&task).is_some_and(|status| status.failure.is_some())
    }

    /// Records the time of the newest backup, while the attempt goes on.
    pub(super) fn record_newest(&self, task: Task, time: Timestamp) {
        self.update(task, |status, _| status.last_success = Some(time.as_second()));
    }

    /// Records the end of an attempt, which has found or taken a backup of the given time unless it has failed.
    pub(super) fn record(&self, task: Task, result: anyhow::Result<Timestamp>) -> Option<Timestamp> {
        self.update(task, |status, failures| match &result {
            Ok(time) => (status.last_success, status.failure) = (Some(time.as_second()), None),
            Err(error) => {
                let name = if task == Task::Check { "check of the backups" } else { "backup" };
                log(&format!("the scheduled {name} failed; trying again later: {error:#}"));
                status.fail(error);
                *failures += 1;
            }
        });
        result.ok()
    }

    fn update(&self, task: Task, change: impl FnOnce(&mut TaskStatus, &mut u64)) {
        let results = &mut *self.results();
        let Some(status) = results.status.tasks.get_mut(&task) else { return };
        let failures = results.failures.entry(task).or_default();
        let before = (status.clone(), *failures);

        change(status, failures);
        if *status != before.0 || *failures != before.1 {
            self.store(results);
            self.changed.notify_all();
        }
    }

    fn store(&self, results: &Results) {
        if let Err(error) = results.status.write(&self.data) {
            log(&format!("cannot save the status of backups: {error:#}"));
        }

        let values = results.status.tasks.iter().map(|(task, status)| {
            let failures = results.failures.get(task).copied().unwrap_or_default();
            (task.name().to_owned(), DestinationStatus { last_success: status.last_success.unwrap_or(0), failures })
        });
        if let Err(error) = metrics::publish(&self.server_dir, &values.collect_btree()) {
            log(&format!("cannot update the metrics of backups: {error}"));
        }
    }
}

/// Removes the status of a schedule that is no longer configured, so that it does not become overdue.
pub fn withdraw_status(instance: &ServerInstance, kubeconfig: &Path) -> anyhow::Result<()> {
    let file = status::state_file(&instance.data, status::FILE);
    if !file.exists() {
        return Ok(());
    }

    let (publisher, runtime) = (Publisher::new(instance, kubeconfig), single_threaded_runtime()?);
    let withdraw = move || {
        let delete = async || delete(&connect(&publisher.kubeconfig).await?, &publisher.name).await;
        while runtime.block_on(with_timeout(delete())).is_err() {
            thread::sleep(WAIT_MAX);
        }
        fs::remove_file(&file).unwrap_or_else(|error| log(&format!("cannot delete {}: {error}", file.display())));
    };
    thread::Builder::new().name("backups-status".into()).spawn(withdraw).context("cannot start a thread")?;
    Ok(())
}

/// Returns a client of this node's server. The kubeconfig is read each time, because its certificate is renewed.
pub(super) async fn connect(kubeconfig: &Path) -> anyhow::Result<Client> {
    let text = fs::read_to_string(kubeconfig).with_context(|| format!("cannot read {}", kubeconfig.display()))?;
    Ok(Client::from_kubeconfig(&text).await?.without_proxy()?)
}

async fn with_timeout(requests: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
    tokio::time::timeout(IDLE_TIMEOUT, requests).await.context("the API server did not answer")?
}

fn log(line: &str) {
    cli::output::long_note(line);
}

/// The writer of this node's `ConfigMap` and Events.
struct Publisher {
    name: String,
    kubeconfig: PathBuf,
    /// The content of the `ConfigMap`, and the time at which it was written.
    published: Option<(ScheduleStatus, Instant)>,
    announced: Announcements,
}

impl Publisher {
    fn new(instance: &ServerInstance, kubeconfig: &Path) -> Self {
        let name = format!("{COMPONENT}-{}", instance.id);
        Self { name, kubeconfig: kubeconfig.to_owned(), published: None, announced: Announcements::default() }
    }

    /// Sends requests only if the API lacks something.
    async fn publish(&mut self, status: &ScheduleStatus) -> anyhow::Result<()> {
        let is_recent = |time: &Instant| time.elapsed() < REPEAT_INTERVAL;
        let problems = self.announced.due(status.problems(Seam::real().now().as_second()), Instant::now());
        if problems.is_empty() && self.published.as_ref().is_some_and(|(old, time)| old == status && is_recent(time)) {
            return Ok(());
        }

        let client = connect(&self.kubeconfig).await?;
        let map = self.apply(&client, status).await?;
        for problem in problems {
            let path = format!("/api/v1/namespaces/{NAMESPACE}/events");
            let event = self.event(&problem, &status.host, text(&map, "/metadata/uid"));
            client.json(json_request(Method::POST, &path, "application/json", &event)?).await?;
            self.announced.record(problem, Instant::now());
        }

        if self.published.is_none() {
            self.delete_orphans(&client).await?;
        }
        self.published = Some((status.clone(), Instant::now()));
        Ok(())
    }

    async fn apply(&self, client: &Client, status: &ScheduleStatus) -> anyhow::Result<Value> {
        let map = json!({
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {"name": self.name, "namespace": NAMESPACE, "labels": {LABEL: "true"}},
            "data": {(status::FILE): serde_json::to_string_pretty(&Versioned::new(status))?},
        });
        let path = format!("{}/{}?fieldManager={COMPONENT}&force=true", config_maps(), self.name);
        Ok(client.json(json_request(Method::PATCH, &path, "application/apply-patch+yaml", &map)?).await?)
    }

    fn event(&self, problem: &Problem, host: &str, uid: &str) -> Value {
        let now = api::time::format(Seam::real().now());
        json!({
            "apiVersion": "v1",
            "kind": "Event",
            "metadata": {"generateName": format!("{}.", self.name) + problem.task.name() + "-"},
            "involvedObject": {"apiVersion": "v1", "kind": "ConfigMap", "namespace": NAMESPACE, "name": self.name, "uid": uid},
            "type": "Warning",
            "reason": problem.reason,
            "message": format!("On {host}, {}", problem.message),
            "count": 1,
            "firstTimestamp": now,
            "lastTimestamp": now,
            "source": {"component": COMPONENT, "host": host},
        })
    }

    /// If this is the only control-plane node, deletes the `ConfigMap`s of others. A restored cluster has those of the lost ones.
    async fn delete_orphans(&self, client: &Client) -> anyhow::Result<()> {
        let maps = client.get(&format!("{}?labelSelector={LABEL}", config_maps())).await?;
        let names = items(&maps, "/items").iter().map(|map| text(map, "/metadata/name"));
        let others: Vec<&str> = names.filter(|name| *name != self.name).collect();
        if others.is_empty() || client.get(server::membership::PATH).await?.as_array().map(Vec::len) != Some(1) {
            return Ok(());
        }

        for name in others {
            delete(client, name).await?;
        }
        Ok(())
    }
}

fn config_maps() -> String {
    format!("/api/v1/namespaces/{NAMESPACE}/configmaps")
}

async fn delete(client: &Client, name: &str) -> anyhow::Result<()> {
    let path = format!("{}/{name}", config_maps());
    match client.json(json_request(Method::DELETE, &path, "application/json", &json!({}))?).await {
        Err(error) if !error.is_not_found() => Err(error.into()),
        _ => Ok(()),
    }
}
