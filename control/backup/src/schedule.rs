//! Takes scheduled backups.
//!
//! The parent does this as a client of its own server. The server therefore needs no access to the directory or the
//! passphrase, and a compromised server cannot read or delete earlier backups.
//!
//! The directory, the bucket and the volumes each have a thread, so that one that fails or hangs does not stop the others.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use anyhow::Context;
use api::meta::Timestamp;
use cli::Client;
use cli::progress::Progress;
use seam::Seam;

use super::ServerInstance;
use super::cluster::single_threaded_runtime;
use super::destination::migrations::import_legacy_state;
use super::destination::{BackupDirectory, DestinationRecord};
use super::encryption::Passphrase;
use super::file::{self, IDLE_TIMEOUT, PARTIAL};
use super::in_memory::InMemoryBackup;
use super::location::RepositoryLocation;
use super::reporter::{self, Reporter};
use super::retention::{BackupNames, time_until_due};
use super::s3::{S3Client, S3Settings, Upload, prepare_upload};
use super::settings::BackupSchedule;
use super::status::{ScheduleStatus, Task};
use super::volume_schedule::Job;

/// Delay after a failure, unless the interval is shorter.
const RETRY_DELAY: Duration = Duration::from_mins(5);
/// The same for volumes. It is longer, because each attempt freezes the containers of all other volumes again.
const VOLUMES_RETRY_DELAY: Duration = Duration::from_hours(1);
/// The same for checks. One that has found damage will find it again, and reading the data may cost money.
const CHECK_RETRY_DELAY: Duration = Duration::from_hours(24);
/// Time after the start at which the first backup of volumes is due at the earliest, so that the nodes are back.
const VOLUMES_START_DELAY: Duration = Duration::from_mins(1);
/// Time for which the bucket waits for an overdue backup of the directory.
const DIRECTORY_TIMEOUT: Duration = Duration::from_mins(5);
/// Longest sleep between two looks at the clock: clocks are adjusted, and machines are suspended.
const SLEEP_MAX: Duration = Duration::from_mins(1);

/// Runs the schedule until the process exits. It has its own threads, so that a slow disk does not delay signals.
pub fn spawn(schedule: &BackupSchedule, instance: &ServerInstance, kubeconfig: &Path) -> anyhow::Result<()> {
    BackupRunner::spawn(schedule, instance, kubeconfig)
}

/// Takes the backups of one server.
struct BackupRunner {
    schedule: BackupSchedule,
    names: BackupNames,
    directory: BackupDirectory,
    /// The administrator's kubeconfig.
    kubeconfig: PathBuf,
    reporter: Arc<Reporter>,
    progress: Progress,
}

impl BackupRunner {
    fn spawn(schedule: &BackupSchedule, instance: &ServerInstance, kubeconfig: &Path) -> anyhow::Result<()> {
        let (names, kubeconfig) = (BackupNames::new(&instance.id), std::path::absolute(kubeconfig)?);
        let data = std::path::absolute(&instance.data)?;
        let directory = BackupDirectory::new(&schedule.directory, &names, &data);
        let job = schedule.volume_backup(&names).map(|backup| {
            let record = DestinationRecord::of_repository(&data, &backup.location);
            Job { backup, kubeconfig: kubeconfig.clone(), record, check: None }
        });

        let status = initial_status(schedule, job.as_ref().map(|job| &job.backup.location), instance, &directory);
        let reporter = Reporter::spawn(status, instance, &kubeconfig)?;
        let (schedule, progress) = (schedule.clone(), Progress::new());
        let runner = Arc::new(Self { schedule, names, directory, kubeconfig, reporter, progress });

        let bucket = runner.schedule.s3.clone().map(|settings| Arc::clone(&runner).spawn_for_bucket(settings));
        if let Some(job) = job {
            Arc::clone(&runner).spawn_for_volumes(job)?;
        }
        runner.spawn_for_directory(bucket.transpose()?)
    }

    /// Starts a thread for the repository. Its backups and checks take turns, so that they do not wait for each other's locks.
    fn spawn_for_volumes(self: Arc<Self>, backup: Job) -> anyhow::Result<()> {
        let interval = self.schedule.interval;
        let check = self.schedule.check.map(|check| {
            let job = Job { check: Some(check.data_percent), ..backup.clone() };
            self.recurring(Task::Check, job, check.interval, CHECK_RETRY_DELAY.min(check.interval))
        });
        let backup = self.recurring(Task::Volumes, backup, interval, VOLUMES_RETRY_DELAY.min(interval));
        let mut jobs: Vec<RecurringJob> = [backup].into_iter().chain(check).collect();

        let run = move || {
            loop {
                sleep(jobs.iter().map(|job| job.timer.left()).min().unwrap_or(SLEEP_MAX));
                for due in jobs.iter_mut().filter(|job| job.timer.left().is_zero()) {
                    let started = self.reporter.record(due.task, self.run_job(&due.job));
                    let until_due = |started| time_until_due(Some(started), due.interval, Seam::real().now());
                    due.timer = Timer::start(started.map_or(due.retry_delay, until_due));
                }
            }
        };
        thread::Builder::new()
            .name("backups-volumes".into())
            .spawn(run)
            .context("cannot start the backups of volumes")?;
        Ok(())
    }

    /// Schedules the first run of a job. One that has failed is due, so that a restart after a repair confirms it.
    fn recurring(&self, task: Task, job: Job, interval: Duration, retry_delay: Duration) -> RecurringJob {
        let newest = self.reporter.last_success(task).filter(|_| !self.reporter.has_failed(task));
        let delay = time_until_due(newest, interval, Seam::real().now());
        let timer = Timer::start(delay.max(VOLUMES_START_DELAY.min(self.schedule.interval)));
        RecurringJob { task, job, interval, retry_delay, timer }
    }

    /// Takes a backup with volumes or checks the repository, and returns the time of the start.
    fn run_job(&self, job: &Job) -> anyhow::Result<Timestamp> {
        let started = Seam::real().now();
        if matches!(job.backup.location, RepositoryLocation::Directory(_)) {
            // The first backup with volumes must not create its repository below a disk that is not mounted either.
            self.directory.open()?;
        }
        if job.check.is_none() {
            single_threaded_runtime()?.block_on(self.connect())?;
        }
        job.run_in_child(&self.progress).map(|()| started)
    }

    fn spawn_for_directory(self: Arc<Self>, bucket: Option<Thread>) -> anyhow::Result<()> {
        let runtime = single_threaded_runtime()?;
        let run = move || {
            loop {
                let newest = self.reporter.record(Task::Directory, runtime.block_on(self.update_directory()));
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
                let newest = self.reporter.record(Task::S3, runtime.block_on(self.update_bucket(&settings)));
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

    /// Takes a backup if one is due, and then deletes expired ones. Returns the time of the newest backup.
    async fn update_directory(&self) -> anyhow::Result<Timestamp> {
        let directory = self.schedule.directory.clone();
        let now = Timestamp::from_second(Seam::real().now().as_second())?;
        let files = self.directory.open()?;
        if let Some(&newest) = self.names.times(&files, now).first() {
            self.reporter.record_newest(Task::Directory, newest);
            if !time_until_due(Some(newest), self.schedule.interval, now).is_zero() {
                return Ok(newest);
            }
        }

        // A process that exits during a backup leaves its file behind.
        let is_abandoned =
            |file: &&String| file.strip_suffix(PARTIAL).is_some_and(|name| self.names.time(name).is_some());
        files.iter().filter(is_abandoned).try_for_each(|file| remove(&directory.join(file)))?;

        self.save(&directory.join(self.names.name(now))).await?;
        // This records the directory, and notices if its disk was unmounted just before the backup.
        let files = self.directory.open()?;
        self.reporter.record_newest(Task::Directory, now);

        for expired in self.names.expired(&files, now, self.schedule.retention) {
            remove(&directory.join(expired))?;
        }
        Ok(now)
    }

    /// Uploads a backup if the bucket needs one, and then deletes expired ones. Returns the time of the newest there.
    async fn update_bucket(&self, settings: &S3Settings) -> anyhow::Result<Timestamp> {
        let bucket = S3Client::open(settings, &[self.names.prefix()]).await?;
        let mut objects = bucket.list(self.names.prefix()).await?;
        let uploaded = self.names.times(&objects, Seam::real().now()).first().copied();
        if let Some(uploaded) = uploaded {
            self.reporter.record_newest(Task::S3, uploaded);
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
        let time = self.reporter.last_success(Task::Directory)?;
        if time <= uploaded.unwrap_or(Timestamp::UNIX_EPOCH) || time > Seam::real().now() {
            return None;
        }

        let file = prepare_upload(self.schedule.directory.join(self.names.name(time))).await;
        match file {
            Ok(file) => Some((time, file)),
            // The directory's own error says more.
            Err(_) if self.reporter.has_failed(Task::Directory) => None,
            Err(error) => {
                self.reporter.record(Task::Directory, Err(error));
                None
            }
        }
    }

    /// Takes a backup for the bucket alone, and returns its time.
    async fn upload_from_memory(&self, bucket: &S3Client) -> anyhow::Result<Timestamp> {
        let now = Timestamp::from_second(Seam::real().now().as_second())?;
        let backup = InMemoryBackup::download(&self.connect().await?, self.passphrase()?.as_ref()).await?;
        self.upload(bucket, now, &prepare_upload(backup.path()).await?).await
    }

    /// Uploads the backup that was taken at `time`, and returns that time.
    async fn upload(&self, bucket: &S3Client, time: Timestamp, file: &Upload) -> anyhow::Result<Timestamp> {
        let name = self.names.name(time);
        bucket.upload(&name, file).await?;
        self.progress.print_line(&format!("backup {}: uploaded", bucket.url(&name)));
        self.reporter.record_newest(Task::S3, time);
        Ok(time)
    }

    async fn save(&self, path: &Path) -> anyhow::Result<()> {
        let manifest = file::save(&self.connect().await?, path, self.passphrase()?.as_ref()).await?;
        self.progress.print_line(&format!("backup {}: {}", path.display(), file::describe(&manifest)));
        Ok(())
    }

    fn passphrase(&self) -> anyhow::Result<Option<Passphrase>> {
        self.schedule.passphrase_file.as_deref().map(Passphrase::read).transpose()
    }

    /// Returns a client of this node's server, once that has the current state.
    async fn connect(&self) -> anyhow::Result<Client> {
        let client = reporter::connect(&self.kubeconfig).await?;

        // A member that is cut off would back up the same stale state again and again, and report success. This read
        // needs a quorum, and brings the member up to date.
        let read = client.get("/api/v1/namespaces/kube-system");
        let not_current = "cannot confirm that this control-plane node has the current state";
        tokio::time::timeout(IDLE_TIMEOUT, read).await.context(not_current)?.context(not_current)?;
        Ok(client)
    }
}

/// Returns the status with which a schedule starts. A cluster runs even if the earlier one cannot be read.
fn initial_status(
    schedule: &BackupSchedule,
    repository: Option<&RepositoryLocation>,
    instance: &ServerInstance,
    directory: &BackupDirectory,
) -> ScheduleStatus {
    let warn = |error: &anyhow::Error| {
        Progress::new().print_line(&format!("the earlier results of scheduled backups are unknown: {error:#}"));
    };
    let earlier = ScheduleStatus::read(&instance.data).map_err(anyhow::Error::from).inspect_err(warn);
    let is_first = matches!(earlier, Ok(None));
    let legacy = is_first.then(|| import_legacy_state(&instance.data, &instance.server_dir, directory));
    let legacy = legacy.and_then(|legacy| legacy.inspect_err(warn).ok()?);

    let (interval, repository) = (schedule.interval, repository.map(RepositoryLocation::argument));
    let mut tasks = vec![(Task::Directory, schedule.directory.display().to_string(), interval)];
    tasks.extend(schedule.s3.as_ref().map(|bucket| (Task::S3, bucket.url(), interval)));
    tasks.extend(repository.clone().map(|location| (Task::Volumes, location, interval)));
    tasks.extend(repository.zip(schedule.check).map(|(location, check)| (Task::Check, location, check.interval)));

    let (host, now) = (nix::unistd::gethostname().unwrap_or_default(), Seam::real().now().as_second());
    let mut status = earlier.ok().flatten().unwrap_or_default().configure(&host.to_string_lossy(), tasks, now);
    if let Some((volumes, (location, started))) = status.tasks.get_mut(&Task::Volumes).zip(legacy) {
        volumes.last_success = (volumes.location == location && started <= now).then_some(started);
    }
    status
}

fn remove(file: &Path) -> anyhow::Result<()> {
    fs::remove_file(file).with_context(|| format!("cannot delete {}", file.display()))
}

/// A job, and the time of its next run.
struct RecurringJob {
    task: Task,
    job: Job,
    interval: Duration,
    retry_delay: Duration,
    timer: Timer,
}

/// A duration that ends when it has passed on the wall clock or on the monotonic one.
struct Timer {
    started_at: Timestamp,
    started: Instant,
    duration: Duration,
}

impl Timer {
    fn start(duration: Duration) -> Self {
        Self { started_at: Seam::real().now(), started: Instant::now(), duration }
    }

    fn left(&self) -> Duration {
        let left = time_until_due(Some(self.started_at), self.duration, Seam::real().now());
        left.min(self.duration.saturating_sub(self.started.elapsed()))
    }
}

fn sleep(duration: Duration) {
    let timer = Timer::start(duration);
    while !timer.left().is_zero() {
        thread::sleep(timer.left().min(SLEEP_MAX));
    }
}
