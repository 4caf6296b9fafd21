//! The results of a backup schedule, and the problems that follow from them.
//!
//! They are kept in the data directory, where `bireme doctor` finds them even without an API server, and copied into a
//! `ConfigMap` for the dashboard.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use anyhow::Context;
use api::time::format_age;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std_ext::CollectBTree;

/// Directory of the schedule's state in the data directory, and the file with its [`ScheduleStatus`].
const STATE_DIRECTORY: &str = "backup-schedule";
pub(super) const FILE: &str = "status.json";
/// Version of the files in that directory.
const VERSION: u32 = 1;
/// Maximum length of the message of a failure, in characters. An Event has room for little more.
const MESSAGE_MAX: usize = 900;

/// A recurring part of a schedule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Task {
    Directory,
    S3,
    Volumes,
    Check,
}

impl Task {
    /// Returns its name in files and metrics.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Directory => "directory",
            Self::S3 => "s3",
            Self::Volumes => "volumes",
            Self::Check => "check",
        }
    }

    fn describe(self, location: &str) -> String {
        match self {
            Self::Directory | Self::S3 => format!("the scheduled backup to {location}"),
            Self::Volumes => format!("the scheduled backup of volumes to {location}"),
            Self::Check => format!("the scheduled check of {location}"),
        }
    }
}

/// The results of all tasks of one control-plane node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduleStatus {
    /// Name of the machine.
    pub(super) host: String,
    pub(super) tasks: BTreeMap<Task, TaskStatus>,
}

/// The results of one task. Times are in seconds since 1970.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct TaskStatus {
    pub(super) location: String,
    /// Time at which the task was first scheduled for this location.
    since: i64,
    interval_seconds: i64,
    /// Start of the newest run that has succeeded.
    pub(super) last_success: Option<i64>,
    /// The error of the last attempt, if that has failed.
    pub(super) failure: Option<String>,
}

impl TaskStatus {
    /// Returns the time at which it is overdue: a whole interval after it was due, so that a run has that long to finish.
    pub(super) fn overdue_at(&self) -> i64 {
        self.last_success.unwrap_or(self.since).saturating_add(self.interval_seconds.saturating_mul(2))
    }

    pub(super) fn fail(&mut self, error: &anyhow::Error) {
        let words: Vec<String> = format!("{error:#}").split_whitespace().map(str::to_owned).collect();
        self.failure = Some(words.join(" ").chars().take(MESSAGE_MAX).collect());
    }
}

/// A task that has failed or is overdue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    pub(super) task: Task,
    /// The reason of its Event.
    pub(super) reason: &'static str,
    /// The error of a task that has failed.
    pub(super) cause: Option<String>,
    /// A description of the problem for people.
    pub message: String,
}

impl ScheduleStatus {
    /// Reads the status of a data directory; `None` if it has no schedule.
    pub fn read(data: &Path) -> Result<Option<Self>, StateError> {
        read_state(&state_file(data, FILE))
    }

    pub(super) fn write(&self, data: &Path) -> anyhow::Result<()> {
        write_state(&state_file(data, FILE), self)
    }

    /// Returns the status for the configured tasks, each with its location and interval. It keeps the results of those
    /// whose location is the same, except for times in the future, which come from a wrong clock.
    pub(super) fn configure(mut self, host: &str, tasks: Vec<(Task, String, Duration)>, now: i64) -> Self {
        let configure = |(task, location, interval): (Task, String, Duration)| {
            let earlier = self.tasks.remove(&task).filter(|earlier| earlier.location == location);
            let status = TaskStatus {
                location,
                since: earlier.as_ref().map_or(now, |earlier| earlier.since.min(now)),
                interval_seconds: interval.as_secs().try_into().unwrap_or(i64::MAX),
                last_success: earlier.as_ref().and_then(|earlier| earlier.last_success).filter(|time| *time <= now),
                failure: earlier.and_then(|earlier| earlier.failure),
            };
            (task, status)
        };
        Self { host: host.to_owned(), tasks: tasks.into_iter().map(configure).collect_btree() }
    }

    /// Returns the tasks that have failed or are overdue. The dashboard's `backups.js` applies the same rule.
    pub fn problems(&self, now: i64) -> Vec<Problem> {
        let problem = |(&task, status): (&Task, &TaskStatus)| {
            let subject = task.describe(&status.location);
            let (reasons, message) = match (&status.failure, status.last_success) {
                (Some(failure), _) => (["BackupFailed", "BackupCheckFailed"], format!("{subject} failed: {failure}")),
                (None, _) if now <= status.overdue_at() => return None,
                (None, last) => {
                    let age = format_age(now - last.unwrap_or(status.since));
                    (
                        ["BackupOverdue", "BackupCheckOverdue"],
                        format!("{subject} is overdue: none has succeeded for {age}"),
                    )
                }
            };
            Some(Problem {
                task,
                reason: reasons[usize::from(task == Task::Check)],
                cause: status.failure.clone(),
                message,
            })
        };
        self.tasks.iter().filter_map(problem).collect()
    }
}

/// Content of a file, with the version of its format.
#[derive(Serialize, Deserialize)]
pub(super) struct Versioned<T> {
    version: u32,
    #[serde(flatten)]
    content: T,
}

impl<T> Versioned<T> {
    pub(super) fn new(content: T) -> Self {
        Self { version: VERSION, content }
    }
}

/// Failure to read a file of the schedule's state. The message includes the cause.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants and their fields")]
pub enum StateError {
    #[error("cannot read {}: {cause}", path.display())]
    Io { path: PathBuf, cause: io::Error },
    #[error("cannot read {}: {cause}", path.display())]
    Damaged { path: PathBuf, cause: serde_json::Error },
    #[error("{} has version {version}, and this release reads {VERSION}", path.display())]
    Version { path: PathBuf, version: u32 },
}

/// Returns the path of a file of the schedule's state.
pub(super) fn state_file(data: &Path, name: &str) -> PathBuf {
    data.join(STATE_DIRECTORY).join(name)
}

/// Reads a file of the schedule's state, if it exists.
pub(super) fn read_state<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, StateError> {
    let text = match fs::read(path) {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            return Ok(None);
        }
        text => text.map_err(|cause| StateError::Io { path: path.to_owned(), cause })?,
    };

    let Versioned { version, content } =
        serde_json::from_slice(&text).map_err(|cause| StateError::Damaged { path: path.to_owned(), cause })?;
    if version != VERSION {
        return Err(StateError::Version { path: path.to_owned(), version });
    }
    Ok(Some(content))
}

pub(super) fn write_state(path: &Path, content: &impl Serialize) -> anyhow::Result<()> {
    let cannot_write = || format!("cannot write {}", path.display());
    if let Some(directory) = path.parent().filter(|directory| !directory.is_dir()) {
        fs::create_dir_all(directory).and_then(|()| file_io::sync_parent(directory)).with_context(cannot_write)?;
    }
    let text = serde_json::to_vec(&Versioned::new(content))?;
    file_io::write_durably(path, &text, file_io::OWNER_ONLY).with_context(cannot_write)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn configure(earlier: ScheduleStatus, location: &str, now: i64) -> ScheduleStatus {
        let tasks = [Task::Volumes, Task::Check].map(|task| (task, location.to_owned(), Duration::from_secs(100)));
        earlier.configure("host", tasks.into(), now)
    }

    fn reasons(status: &ScheduleStatus, now: i64) -> Vec<&'static str> {
        status.problems(now).into_iter().map(|problem| problem.reason).collect()
    }

    #[test]
    fn restarts_hide_neither_a_failure_nor_a_task_that_never_ends() {
        let data = tempfile::tempdir().unwrap();
        let restart = |status: &ScheduleStatus, location: &str, now: i64| {
            status.write(data.path()).unwrap();
            configure(ScheduleStatus::read(data.path()).unwrap().unwrap(), location, now)
        };
        assert_eq!(ScheduleStatus::read(data.path()).unwrap(), None);

        let mut status = restart(&configure(ScheduleStatus::default(), "/a", 1000), "/a", 1150);
        assert!(reasons(&status, 1200).is_empty());
        assert_eq!(reasons(&status, 1201), ["BackupOverdue", "BackupCheckOverdue"]);

        status.tasks.get_mut(&Task::Volumes).unwrap().last_success = Some(1100);
        status.tasks.get_mut(&Task::Check).unwrap().fail(&anyhow::anyhow!("damaged:\n  a pack"));
        let problems = restart(&status, "/a", 1300).problems(1300);
        assert_eq!(
            problems.iter().map(|it| &it.message).collect::<Vec<_>>(),
            ["the scheduled check of /a failed: damaged: a pack"]
        );
        assert_eq!(reasons(&status, 1301), ["BackupOverdue", "BackupCheckFailed"]);

        assert!(reasons(&restart(&status, "/b", 1301), 1301).is_empty());
        assert_eq!(reasons(&restart(&status, "/a", 0), 201)[0], "BackupOverdue", "the clock was set back");
    }
}
