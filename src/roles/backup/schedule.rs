//! Takes scheduled backups.
//!
//! The parent does this as a client of its own server. The server therefore needs no access to the directory or the
//! passphrase, and a compromised server cannot read or delete earlier backups.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Context;
use api::meta::Timestamp;
use api_client::empty_request;
use cli::Client;
use cli::progress::Progress;
use http::Method;
use seam::Seam;

use super::encryption::Passphrase;
use super::metrics::{self, BackupStatus};
use super::retention::{BackupNames, time_until_due};
use super::s3::{S3Client, S3Settings};
use super::settings::BackupSchedule;
use super::{IDLE_TIMEOUT, PARTIAL};
use crate::roles::instance::Instance;
use crate::roles::process_setup::single_threaded_runtime;

/// Delay after a failure, unless the interval is shorter.
const RETRY_DELAY: Duration = Duration::from_mins(5);
/// Longest sleep between two looks at the clock: clocks are adjusted, and machines are suspended.
const SLEEP_MAX: Duration = Duration::from_mins(1);
/// Values of the metrics' label `destination`.
const DIRECTORY: &str = "directory";
const S3: &str = "s3";

/// Takes the backups of one server.
pub(crate) struct BackupRunner {
    schedule: BackupSchedule,
    names: BackupNames,
    /// The administrator's kubeconfig. It is read for each backup, because its certificate is renewed.
    kubeconfig: PathBuf,
    server_dir: PathBuf,
    status: BackupStatus,
    progress: Progress,
}

impl BackupRunner {
    /// Runs the schedule until the process exits. It has its own thread, so that a slow disk does not delay signals.
    pub(crate) fn spawn(schedule: &BackupSchedule, instance: &Instance, kubeconfig: &Path) -> anyhow::Result<()> {
        let mut runner = Self {
            schedule: schedule.clone(),
            names: BackupNames::new(&instance.id),
            kubeconfig: std::path::absolute(kubeconfig)?,
            server_dir: instance.server_dir(),
            status: BackupStatus::new(),
            progress: Progress::new(),
        };
        let runtime = single_threaded_runtime()?;
        let run = move || {
            loop {
                sleep(runtime.block_on(runner.run_once()));
            }
        };
        std::thread::Builder::new().name("backups".into()).spawn(run).context("cannot start the backup schedule")?;
        Ok(())
    }

    /// Does what is due, and returns the time until the next round.
    async fn run_once(&mut self) -> Duration {
        let result = self.update_directory().await;
        let newest = self.record(DIRECTORY, result);
        let mut is_uploaded = true;
        if let (Some(newest), Some(settings)) = (newest, self.schedule.s3.clone()) {
            let result = self.update_bucket(&settings, newest).await;
            is_uploaded = self.record(S3, result).is_some();
        }

        let retry_delay = RETRY_DELAY.min(self.schedule.interval);
        match newest.map(|newest| time_until_due(Some(newest), self.schedule.interval, Seam::real().now())) {
            Some(due_in) if is_uploaded => due_in,
            Some(due_in) => due_in.min(retry_delay),
            None => retry_delay,
        }
    }

    /// Logs and counts a failure, and updates the metrics.
    fn record<T>(&mut self, destination: &str, result: anyhow::Result<T>) -> Option<T> {
        if let Err(error) = &result {
            self.status.entry(destination.to_owned()).or_default().failures += 1;
            self.progress.print_line(&format!("the scheduled backup failed; trying again later: {error:#}"));
        }
        if let Err(error) = metrics::publish(&self.server_dir, &self.status) {
            self.progress.print_line(&format!("cannot update the metrics of backups: {error}"));
        }
        result.ok()
    }

    fn record_newest(&mut self, destination: &str, time: Timestamp) {
        self.status.entry(destination.to_owned()).or_default().last_success = time.as_second();
    }

    /// Takes a backup if one is due, and then deletes expired ones. Returns the time of the newest backup.
    async fn update_directory(&mut self) -> anyhow::Result<Timestamp> {
        let directory = self.schedule.directory.clone();
        let now = Timestamp::from_second(Seam::real().now().as_second())?;
        let mut files =
            list(&directory).with_context(|| format!("cannot use the directory {}", directory.display()))?;
        if let Some(&newest) = self.names.times(&files, now).first() {
            self.record_newest(DIRECTORY, newest);
            if !time_until_due(Some(newest), self.schedule.interval, now).is_zero() {
                return Ok(newest);
            }
        }

        // A process that exits during a backup leaves its file behind.
        let is_abandoned =
            |file: &&String| file.strip_suffix(PARTIAL).is_some_and(|name| self.names.time(name).is_some());
        files.iter().filter(is_abandoned).try_for_each(|file| remove(&directory.join(file)))?;

        let name = self.names.name(now);
        self.save(&directory.join(&name)).await?;
        self.record_newest(DIRECTORY, now);

        files.push(name);
        for expired in self.names.expired(&files, now, self.schedule.retention) {
            remove(&directory.join(expired))?;
        }
        Ok(now)
    }

    /// Uploads the newest backup of the directory if the bucket lacks it, and then deletes expired ones there.
    async fn update_bucket(&mut self, settings: &S3Settings, newest: Timestamp) -> anyhow::Result<()> {
        let client = S3Client::new(settings)?;
        let mut objects = client.list(self.names.prefix()).await?;
        if let Some(&uploaded) = self.names.times(&objects, newest).first() {
            self.record_newest(S3, uploaded);
        }

        let name = self.names.name(newest);
        if !objects.contains(&name) {
            client.upload(&name, &self.schedule.directory.join(&name)).await?;
            self.progress.print_line(&format!("backup {}: uploaded", client.url(&name)));
            self.record_newest(S3, newest);
            objects.push(name);
        }

        for expired in self.names.expired(&objects, newest, self.schedule.retention) {
            client.delete(&expired).await?;
        }
        Ok(())
    }

    async fn save(&self, path: &Path) -> anyhow::Result<()> {
        let passphrase = self.schedule.passphrase_file.as_deref().map(Passphrase::read).transpose()?;
        let kubeconfig = fs::read_to_string(&self.kubeconfig);
        let kubeconfig = kubeconfig.with_context(|| format!("cannot read {}", self.kubeconfig.display()))?;
        let client = Client::from_kubeconfig(&kubeconfig).await?.without_proxy()?;

        // A member that is cut off would back up the same stale state again and again, and report success. This read
        // needs a quorum, and brings the member up to date.
        let read = client.json(empty_request(Method::GET, "/api/v1/namespaces/kube-system", "application/json")?);
        let not_current = "cannot confirm that this control-plane node has the current state";
        tokio::time::timeout(IDLE_TIMEOUT, read).await.context(not_current)?.context(not_current)?;

        let manifest = super::save(&client, path, passphrase.as_ref()).await?;
        self.progress.print_line(&format!("backup {}: {}", path.display(), super::describe(&manifest)));
        Ok(())
    }
}

/// Returns the names of the files in a directory. A missing one is created for its owner alone.
fn list(directory: &Path) -> std::io::Result<Vec<String>> {
    DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}

fn remove(file: &Path) -> anyhow::Result<()> {
    fs::remove_file(file).with_context(|| format!("cannot delete {}", file.display()))
}

/// Sleeps until the duration has passed on the wall clock or on the monotonic one.
fn sleep(duration: Duration) {
    let (started_at, started) = (Seam::real().now(), Instant::now());
    loop {
        let left = time_until_due(Some(started_at), duration, Seam::real().now());
        let left = left.min(duration.saturating_sub(started.elapsed()));
        if left.is_zero() {
            return;
        }
        std::thread::sleep(left.min(SLEEP_MAX));
    }
}
