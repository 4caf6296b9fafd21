//! Takes scheduled backups.
//!
//! The parent does this as a client of its own server. The server therefore needs no access to the directory or the
//! passphrase, and a compromised server cannot read or delete earlier backups.
//!
//! The directory, the bucket and the volumes each have a thread, so that one that fails or hangs does not stop the others.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use anyhow::Context;
use api::meta::Timestamp;
use api_client::empty_request;
use cli::Client;
use cli::progress::Progress;
use http::Method;
use seam::Seam;

use super::encryption::Passphrase;
use super::in_memory::InMemoryBackup;
use super::metrics::{self, BackupStatus};
use super::retention::{BackupNames, time_until_due};
use super::s3::{S3Client, S3Settings, Upload};
use super::settings::BackupSchedule;
use super::volumes::VolumeBackup;
use super::{IDLE_TIMEOUT, PARTIAL, volume_schedule};
use crate::roles::instance::Instance;
use crate::roles::process_setup::single_threaded_runtime;

/// Delay after a failure, unless the interval is shorter.
const RETRY_DELAY: Duration = Duration::from_mins(5);
/// The same for volumes. It is longer, because each attempt freezes the containers of all other volumes again.
const VOLUMES_RETRY_DELAY: Duration = Duration::from_hours(1);
/// Time after the start at which the first backup of volumes is due at the earliest, so that the nodes are back.
const VOLUMES_START_DELAY: Duration = Duration::from_mins(1);
/// Time for which the bucket waits for an overdue backup of the directory.
const DIRECTORY_TIMEOUT: Duration = Duration::from_mins(5);
/// Longest sleep between two looks at the clock: clocks are adjusted, and machines are suspended.
const SLEEP_MAX: Duration = Duration::from_mins(1);
/// Values of the metrics' label `destination`.
const DIRECTORY: &str = "directory";
const S3: &str = "s3";
const VOLUMES: &str = "volumes";

/// Takes the backups of one server.
pub(crate) struct BackupRunner {
    schedule: BackupSchedule,
    names: BackupNames,
    /// The administrator's kubeconfig. It is read for each backup, because its certificate is renewed.
    kubeconfig: PathBuf,
    server_dir: PathBuf,
    status: Mutex<BackupStatus>,
    progress: Progress,
}

impl BackupRunner {
    /// Runs the schedule until the process exits. It has its own threads, so that a slow disk does not delay signals.
    pub(crate) fn spawn(schedule: &BackupSchedule, instance: &Instance, kubeconfig: &Path) -> anyhow::Result<()> {
        let runner = Arc::new(Self {
            schedule: schedule.clone(),
            names: BackupNames::new(&instance.id),
            kubeconfig: std::path::absolute(kubeconfig)?,
            server_dir: instance.server_dir(),
            status: Mutex::default(),
            progress: Progress::new(),
        });

        let bucket = schedule.s3.clone().map(|settings| Arc::clone(&runner).spawn_for_bucket(settings)).transpose()?;
        if let Some(backup) = schedule.volume_backup(&instance.id) {
            Arc::clone(&runner).spawn_for_volumes(backup, instance.data.join(volume_schedule::STATE_FILE))?;
        }
        runner.spawn_for_directory(bucket)
    }

    fn spawn_for_volumes(self: Arc<Self>, backup: VolumeBackup, state_file: PathBuf) -> anyhow::Result<()> {
        let run = move || {
            let newest = volume_schedule::last_success(&state_file, &backup).filter(|time| *time <= Seam::real().now());
            self.record_newest(VOLUMES, newest.unwrap_or_default());
            self.record(VOLUMES, Ok(()));

            let interval = self.schedule.interval;
            let mut delay = newest.map_or(Duration::ZERO, |it| self.due_in(it)).max(VOLUMES_START_DELAY.min(interval));
            loop {
                sleep(delay);
                let newest = self.record(VOLUMES, self.save_volumes(&backup, &state_file));
                delay = newest.map_or(VOLUMES_RETRY_DELAY.min(interval), |newest| self.due_in(newest));
            }
        };
        thread::Builder::new()
            .name("backups-volumes".into())
            .spawn(run)
            .context("cannot start the backups of volumes")?;
        Ok(())
    }

    /// Takes a backup with volumes, and returns the time of its start.
    fn save_volumes(&self, backup: &VolumeBackup, state_file: &Path) -> anyhow::Result<Timestamp> {
        let started = Seam::real().now();
        single_threaded_runtime()?.block_on(self.connect())?;
        self.progress.print_line(&volume_schedule::run_in_child(backup, &self.kubeconfig)?);

        self.record_newest(VOLUMES, started);
        volume_schedule::record_success(state_file, backup, started).map(|()| started)
    }

    fn spawn_for_directory(self: Arc<Self>, bucket: Option<Thread>) -> anyhow::Result<()> {
        let runtime = single_threaded_runtime()?;
        let run = move || {
            loop {
                let newest = self.record(DIRECTORY, runtime.block_on(self.update_directory()));
                if let Some(bucket) = &bucket {
                    bucket.unpark();
                }
                sleep(newest.map_or(self.retry_delay(), |newest| self.due_in(newest)));
            }
        };
        thread::Builder::new().name("backups".into()).spawn(run).context("cannot start the backup schedule")?;
        Ok(())
    }

    /// Starts a thread that updates the bucket when it is unparked, or when that is overdue.
    fn spawn_for_bucket(self: Arc<Self>, settings: S3Settings) -> anyhow::Result<Thread> {
        let runtime = single_threaded_runtime()?;
        let run = move || {
            let mut timeout = DIRECTORY_TIMEOUT;
            loop {
                thread::park_timeout(timeout);
                let newest = self.record(S3, runtime.block_on(self.update_bucket(&settings)));
                timeout = newest.map_or(self.retry_delay(), |newest| self.due_in(newest) + DIRECTORY_TIMEOUT);
            }
        };
        let spawned = thread::Builder::new().name("backups-s3".into()).spawn(run);
        Ok(spawned.context("cannot start the uploads of backups")?.thread().clone())
    }

    fn retry_delay(&self) -> Duration {
        RETRY_DELAY.min(self.schedule.interval)
    }

    fn due_in(&self, newest: Timestamp) -> Duration {
        time_until_due(Some(newest), self.schedule.interval, Seam::real().now())
    }

    fn status(&self) -> MutexGuard<'_, BackupStatus> {
        self.status.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Logs and counts a failure, and updates the metrics.
    fn record<T>(&self, destination: &str, result: anyhow::Result<T>) -> Option<T> {
        if let Err(error) = &result {
            self.status().entry(destination.to_owned()).or_default().failures += 1;
            self.progress.print_line(&format!("the scheduled backup failed; trying again later: {error:#}"));
        }
        if let Err(error) = metrics::publish(&self.server_dir, &self.status()) {
            self.progress.print_line(&format!("cannot update the metrics of backups: {error}"));
        }
        result.ok()
    }

    fn record_newest(&self, destination: &str, time: Timestamp) {
        self.status().entry(destination.to_owned()).or_default().last_success = time.as_second();
    }

    /// Takes a backup if one is due, and then deletes expired ones. Returns the time of the newest backup.
    async fn update_directory(&self) -> anyhow::Result<Timestamp> {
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

    /// Uploads a backup if the bucket needs one, and then deletes expired ones. Returns the time of the newest there.
    async fn update_bucket(&self, settings: &S3Settings) -> anyhow::Result<Timestamp> {
        let bucket = S3Client::new(settings)?;
        let mut objects = bucket.list(self.names.prefix()).await?;
        let uploaded = self.names.times(&objects, Seam::real().now()).first().copied();
        if let Some(uploaded) = uploaded {
            self.record_newest(S3, uploaded);
        }

        let newest = match (self.local_backup_after(uploaded).await, uploaded) {
            (Some((time, file)), _) => self.upload(&bucket, time, &file).await?,
            (None, Some(uploaded)) if !self.due_in(uploaded).is_zero() => uploaded,
            (None, _) => self.upload_from_memory(&bucket).await?,
        };

        let name = self.names.name(newest);
        if !objects.contains(&name) {
            objects.push(name);
        }
        for expired in self.names.expired(&objects, newest, self.schedule.retention) {
            bucket.delete(&expired).await?;
        }
        Ok(newest)
    }

    /// Returns the newest backup of the directory, if it is readable and newer than `uploaded`.
    async fn local_backup_after(&self, uploaded: Option<Timestamp>) -> Option<(Timestamp, Upload)> {
        let seconds = self.status().get(DIRECTORY)?.last_success;
        let time = Timestamp::from_second(seconds).ok()?;
        if time <= uploaded.unwrap_or(Timestamp::UNIX_EPOCH) || time > Seam::real().now() {
            return None;
        }

        let file = Upload::prepare(self.schedule.directory.join(self.names.name(time))).await;
        Some((time, self.record(DIRECTORY, file)?))
    }

    /// Takes a backup for the bucket alone, and returns its time.
    async fn upload_from_memory(&self, bucket: &S3Client) -> anyhow::Result<Timestamp> {
        let now = Timestamp::from_second(Seam::real().now().as_second())?;
        let backup = InMemoryBackup::download(&self.connect().await?, self.passphrase()?.as_ref()).await?;
        self.upload(bucket, now, &Upload::prepare(backup.path()).await?).await
    }

    /// Uploads the backup that was taken at `time`, and returns that time.
    async fn upload(&self, bucket: &S3Client, time: Timestamp, file: &Upload) -> anyhow::Result<Timestamp> {
        let name = self.names.name(time);
        bucket.upload(&name, file).await?;
        self.progress.print_line(&format!("backup {}: uploaded", bucket.url(&name)));
        self.record_newest(S3, time);
        Ok(time)
    }

    async fn save(&self, path: &Path) -> anyhow::Result<()> {
        let manifest = super::save(&self.connect().await?, path, self.passphrase()?.as_ref()).await?;
        self.progress.print_line(&format!("backup {}: {}", path.display(), super::describe(&manifest)));
        Ok(())
    }

    fn passphrase(&self) -> anyhow::Result<Option<Passphrase>> {
        self.schedule.passphrase_file.as_deref().map(Passphrase::read).transpose()
    }

    /// Returns a client of this node's server, once that has the current state.
    async fn connect(&self) -> anyhow::Result<Client> {
        let kubeconfig = fs::read_to_string(&self.kubeconfig);
        let kubeconfig = kubeconfig.with_context(|| format!("cannot read {}", self.kubeconfig.display()))?;
        let client = Client::from_kubeconfig(&kubeconfig).await?.without_proxy()?;

        // A member that is cut off would back up the same stale state again and again, and report success. This read
        // needs a quorum, and brings the member up to date.
        let read = client.json(empty_request(Method::GET, "/api/v1/namespaces/kube-system", "application/json")?);
        let not_current = "cannot confirm that this control-plane node has the current state";
        tokio::time::timeout(IDLE_TIMEOUT, read).await.context(not_current)?.context(not_current)?;
        Ok(client)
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
        thread::sleep(left.min(SLEEP_MAX));
    }
}
