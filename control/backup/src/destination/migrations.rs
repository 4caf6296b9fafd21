//! Imports what release 0.2.0 has recorded about scheduled backups.

use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use anyhow::Context;
use serde::Deserialize;

use super::{BackupDirectory, DestinationRecord};
use crate::location::RepositoryLocation;
use crate::metrics;
use crate::status::Task;

/// The file in which release 0.2.0 recorded the last backup with volumes.
const LEGACY_FILE: &str = "last-volume-backup.json";
/// Maximum size in bytes of the file of metrics that it has left.
const LEGACY_METRICS_MAX: u64 = 4096;

#[derive(Deserialize)]
struct LegacyVolumeBackup {
    location: RepositoryLocation,
    started: i64,
}

/// Creates the records from the files of that release. Returns the location and start of its last backup with volumes.
pub(crate) fn import_legacy_state(
    data: &Path,
    server_dir: &Path,
    directory: &BackupDirectory,
) -> anyhow::Result<Option<(String, i64)>> {
    // The metrics do not name the directory, so the configured one is assumed. The default one needs no record yet.
    if had_backup_in_directory(server_dir) && !directory.is_in_data && !directory.record.exists()? {
        directory.record.write(None)?;
    }

    let file = data.join(LEGACY_FILE);
    let Ok(text) = fs::read(&file) else { return Ok(None) };
    let last = serde_json::from_slice::<LegacyVolumeBackup>(&text).ok();
    if let Some(LegacyVolumeBackup { location, .. }) = &last {
        DestinationRecord::of_repository(data, location).write(None)?;
        if matches!(location, RepositoryLocation::Directory(path) if path.parent() == Some(&directory.path)) {
            directory.record.write(None)?;
        }
    }

    fs::remove_file(&file).with_context(|| format!("cannot delete {}", file.display()))?;
    Ok(last.map(|last| (last.location.argument(), last.started)))
}

fn had_backup_in_directory(server_dir: &Path) -> bool {
    // The directory belongs to the server's user, who could have put a link or a pipe there.
    let flags = libc::O_NOFOLLOW | libc::O_NONBLOCK;
    let file = File::options().read(true).custom_flags(flags).open(server_dir.join(metrics::FILE)).ok();
    let status: Option<metrics::BackupStatus> =
        file.and_then(|file| serde_json::from_reader(file.take(LEGACY_METRICS_MAX)).ok());
    status.is_some_and(|status| status.get(Task::Directory.name()).is_some_and(|it| it.last_success > 0))
}

#[cfg(test)]
mod tests {
    use super::super::tests::{assert_lost, directory};
    use super::*;

    #[test]
    fn the_destinations_of_release_0_2_0_are_remembered() {
        let (data, plain) = directory();
        fs::write(data.path().join(metrics::FILE), r#"{"directory":{"last_success":7,"failures":0}}"#).unwrap();
        assert_eq!(import_legacy_state(data.path(), data.path(), &plain).unwrap(), None);
        assert_lost(plain.open());

        let (data, with_volumes) = directory();
        let repository = with_volumes.path.join("bireme-bcdfgh");
        let last = serde_json::json!({"location": {"Directory": repository}, "started": 7});
        fs::write(data.path().join(LEGACY_FILE), last.to_string()).unwrap();
        let imported = import_legacy_state(data.path(), data.path(), &with_volumes).unwrap();
        assert_eq!(imported, Some((repository.display().to_string(), 7)));
        assert!(with_volumes.open().unwrap_err().to_string().ends_with("/repository.json to start anew"));

        let record = |path| DestinationRecord::of_repository(data.path(), &RepositoryLocation::Directory(path));
        assert_lost(record(repository).confirm_repository(false));
        record(data.path().join("another")).confirm_repository(false).unwrap();
    }
}
