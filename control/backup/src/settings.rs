//! Section `backup` of the configuration file, and the settings that a full backup carries.

use std::num::{NonZeroU64, NonZeroUsize};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use serde::{Deserialize, Serialize};

use super::encryption::Passphrase;
use super::inventory::check_pattern;
use super::location::RepositoryLocation;
use super::retention::BackupNames;
use super::s3::S3Settings;
use super::volumes::VolumeBackup;

/// Default directory, in the data directory. It is outside `server`, which some repairs delete.
const DIRECTORY: &str = "backups";
/// Default time between two backups, and the minimum: names of files have a resolution of a second.
const INTERVAL: Duration = Duration::from_hours(12);
const INTERVAL_MIN: Duration = Duration::from_secs(1);
/// Default number of backups that are kept.
const RETENTION: usize = 10;
/// Default time between two checks of the repository.
const CHECK_INTERVAL: Duration = Duration::from_hours(7 * 24);

/// The section as it is written. Without it, no backups are scheduled.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct BackupSettings {
    interval: Option<String>,
    retention: Option<NonZeroUsize>,
    directory: Option<PathBuf>,
    passphrase_file: Option<PathBuf>,
    s3: Option<S3Settings>,
    #[serde(default)]
    volumes: bool,
    #[serde(default)]
    exclude_volumes: Vec<String>,
    check: Option<CheckSettings>,
}

/// Section `backup.check`. Without it, the repository is not checked.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct CheckSettings {
    interval: Option<String>,
    #[serde(default)]
    read_data_percent: u8,
}

/// A validated schedule of checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CheckSchedule {
    pub(super) interval: Duration,
    /// Share of the data that each check reads; with zero, it checks only the structure.
    pub(super) data_percent: u8,
}

impl CheckSettings {
    fn resolve(&self) -> anyhow::Result<CheckSchedule> {
        anyhow::ensure!(self.read_data_percent <= 100, "readDataPercent: expected a number from 0 to 100");
        let interval = parse_interval(self.interval.as_deref(), CHECK_INTERVAL)?;
        Ok(CheckSchedule { interval, data_percent: self.read_data_percent })
    }
}

fn parse_interval(text: Option<&str>, default: Duration) -> anyhow::Result<Duration> {
    let Some(text) = text else { return Ok(default) };
    let interval = api::duration::parse(text).ok().and_then(|interval| Duration::try_from(interval).ok());
    let interval = interval.filter(|interval| *interval >= INTERVAL_MIN);
    interval.with_context(|| format!("interval: {text:?} is not a duration of at least 1s: use one such as 12h"))
}

/// A validated schedule. Its paths are absolute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupSchedule {
    pub(super) interval: Duration,
    /// Number of backups that are kept.
    pub(super) retention: usize,
    pub(super) directory: PathBuf,
    /// With a passphrase, backups are full ones.
    pub(super) passphrase_file: Option<PathBuf>,
    /// Storage that gets a copy of each backup.
    pub(super) s3: Option<S3Settings>,
    /// If volumes are backed up too, the patterns of those that are left out.
    excluded_volumes: Option<Vec<String>>,
    pub(super) check: Option<CheckSchedule>,
}

impl BackupSchedule {
    /// Returns the settings of the backups with volumes, if there are any. Each instance has its own repository.
    pub(super) fn volume_backup(&self, names: &BackupNames) -> Option<VolumeBackup> {
        let name = names.repository();
        let location = match &self.s3 {
            Some(bucket) => RepositoryLocation::Bucket(bucket.directory(name)),
            None => RepositoryLocation::Directory(self.directory.join(name)),
        };
        Some(VolumeBackup {
            location,
            passphrase_file: self.passphrase_file.clone()?,
            excluded: self.excluded_volumes.clone()?,
            retention: NonZeroUsize::new(self.retention),
        })
    }
}

impl BackupSettings {
    /// Validates the section, and applies its defaults.
    pub fn resolve(&self, data_dir: &Path) -> anyhow::Result<BackupSchedule> {
        let interval = parse_interval(self.interval.as_deref(), INTERVAL)?;
        let passphrase = self.passphrase_file.as_deref().map(Passphrase::read).transpose().context("passphraseFile")?;
        if self.volumes {
            passphrase
                .context("volumes: set passphraseFile, because they are encrypted")?
                .text()
                .context("passphraseFile")?;
        }
        anyhow::ensure!(self.volumes || self.exclude_volumes.is_empty(), "excludeVolumes: set volumes to true");
        anyhow::ensure!(
            self.volumes || self.check.is_none(),
            "check: set volumes to true, because only they are in a repository"
        );
        self.exclude_volumes.iter().try_for_each(|pattern| check_pattern(pattern)).context("excludeVolumes")?;

        let directory = self.directory.clone().unwrap_or_else(|| data_dir.join(DIRECTORY));
        Ok(BackupSchedule {
            interval,
            retention: self.retention.map_or(RETENTION, NonZeroUsize::get),
            directory: std::path::absolute(directory).context("directory")?,
            passphrase_file: self.passphrase_file.as_deref().map(std::path::absolute).transpose()?,
            s3: self.s3.as_ref().map(S3Settings::resolve).transpose().context("s3")?,
            excluded_volumes: self.volumes.then(|| self.exclude_volumes.clone()),
            check: self.check.as_ref().map(CheckSettings::resolve).transpose().context("check")?,
        })
    }
}

/// Settings of a server that a full backup includes, beside the address ranges.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SavedSettings {
    /// Text of the configuration file.
    pub config_file: Option<String>,
    /// A restore needs this before the configuration file is read, because it is fixed when a store is created.
    pub watch_history_events: Option<NonZeroU64>,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolve(text: &str) -> anyhow::Result<BackupSchedule> {
        api_wire::yaml::read_config::<BackupSettings>(text.as_bytes())?.resolve(Path::new("/data"))
    }

    #[test]
    fn a_schedule_has_defaults_and_errors_name_the_key() {
        let schedule = resolve("{}").unwrap();
        assert_eq!((schedule.interval, schedule.retention), (INTERVAL, RETENTION));
        assert_eq!(schedule.directory, Path::new("/data/backups"));

        for (text, expected) in [
            ("interval: 0s", "interval: \"0s\" is not a duration of at least 1s"),
            ("interval: 1d", "use one such as 12h"),
            ("retention: 0", "nonzero"),
            ("volumes: true", "volumes: set passphraseFile"),
            ("excludeVolumes: [pvc/a/b]", "excludeVolumes: set volumes to true"),
            ("check: {}", "check: set volumes to true"),
            ("passphraseFile: missing", "passphraseFile: cannot read missing"),
            ("s3: {endpoint: 'localhost:9000', bucket: a}", "s3: endpoint: expected a URL"),
        ] {
            let error = format!("{:#}", resolve(text).unwrap_err());
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn a_check_reads_no_data_by_default_and_at_most_all() {
        let check = |text: &str| api_wire::yaml::read_config::<CheckSettings>(text.as_bytes()).unwrap().resolve();
        assert_eq!(check("{}").unwrap(), CheckSchedule { interval: CHECK_INTERVAL, data_percent: 0 });
        assert!(check("readDataPercent: 101").is_err() && check("interval: 7d").is_err());
    }
}
