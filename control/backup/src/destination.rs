//! Records of the places in which a schedule has stored backups.
//!
//! They are in the data directory, so that a disk that is not mounted does not pass for a new, empty destination.
//! Each attempt reads them again, so that deleting one starts anew without a restart.

pub(super) mod migrations;

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::Context;
use serde::{Deserialize, Serialize};

use super::location::RepositoryLocation;
use super::retention::BackupNames;
use super::status::{read_state, state_file, write_state};

/// Name of the record of the repository.
const REPOSITORY_FILE: &str = "repository.json";

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Destination {
    location: String,
    identity: Option<DirectoryIdentity>,
}

/// The properties that tell a directory from another one at its path. Device numbers can change with each boot.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct DirectoryIdentity {
    inode: u64,
    created: Option<SystemTime>,
    /// The root of its file system.
    mount_point: PathBuf,
}

impl DirectoryIdentity {
    fn of(path: &Path) -> io::Result<Self> {
        let (metadata, path) = (fs::metadata(path)?, path.canonicalize()?);
        let is_on_same_disk = |ancestor: &&Path| fs::metadata(ancestor).is_ok_and(|it| it.dev() == metadata.dev());
        let mount_point = path.ancestors().take_while(is_on_same_disk).last().unwrap_or(&path).to_owned();
        Ok(Self { inode: metadata.ino(), created: metadata.created().ok(), mount_point })
    }

    /// Whether this directory is on the file system on which that of `earlier` was mounted.
    fn is_below(&self, earlier: &Self) -> bool {
        earlier.mount_point != self.mount_point && earlier.mount_point.starts_with(&self.mount_point)
    }
}

/// The record of one destination.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct DestinationRecord {
    file: PathBuf,
    location: String,
}

impl DestinationRecord {
    pub(super) fn of_repository(data: &Path, location: &RepositoryLocation) -> Self {
        Self { file: state_file(data, REPOSITORY_FILE), location: location.argument() }
    }

    /// Returns the record that a check has found damage in this repository.
    pub(super) fn damage(&self) -> Self {
        Self { file: self.file.with_file_name("damaged-repository.json"), location: self.location.clone() }
    }

    /// Creates or deletes the record.
    pub(super) fn set(&self, exists: bool) -> anyhow::Result<()> {
        match (exists, self.exists()?) {
            (true, false) => self.write(None),
            (false, true) => {
                fs::remove_file(&self.file).with_context(|| format!("cannot delete {}", self.file.display()))
            }
            _ => Ok(()),
        }
    }

    /// Returns the record, unless the schedule has not yet stored anything at the present location.
    fn read(&self) -> anyhow::Result<Option<Destination>> {
        let hint =
            || format!("check that {} has the earlier backups, and delete {}", self.location, self.file.display());
        Ok(read_state::<Destination>(&self.file).with_context(hint)?.filter(|it| it.location == self.location))
    }

    fn write(&self, identity: Option<DirectoryIdentity>) -> anyhow::Result<()> {
        let destination = Destination { location: self.location.clone(), identity };
        if self.read()?.as_ref() == Some(&destination) { Ok(()) } else { write_state(&self.file, &destination) }
    }

    pub(super) fn exists(&self) -> anyhow::Result<bool> {
        Ok(self.read()?.is_some())
    }

    /// Records that the repository exists, or fails if it does not and once did.
    pub(super) fn confirm_repository(&self, exists: bool) -> anyhow::Result<()> {
        match (exists, self.exists()?) {
            (true, _) => self.write(None),
            (false, true) => Err(lost(&self.location, "repository", &[&self.file])),
            (false, false) => Ok(()),
        }
    }
}

fn lost(location: &str, content: &str, records: &[&Path]) -> anyhow::Error {
    let records: Vec<String> = records.iter().map(|file| file.display().to_string()).collect();
    anyhow::anyhow!(
        "{location} no longer has the {content} that this schedule stored there: mount its disk, or delete {} to start anew",
        records.join(" and "),
    )
}

/// The directory of a schedule.
pub(super) struct BackupDirectory {
    path: PathBuf,
    names: BackupNames,
    record: DestinationRecord,
    /// Whether it lies directly in the data directory, where it cannot vanish with another disk.
    is_in_data: bool,
}

impl BackupDirectory {
    pub(super) fn new(path: &Path, names: &BackupNames, data: &Path) -> Self {
        Self {
            path: path.to_owned(),
            names: names.clone(),
            record: DestinationRecord {
                file: state_file(data, "directory.json"),
                location: path.display().to_string(),
            },
            is_in_data: path.parent() == Some(data),
        }
    }

    /// Returns the names of its files. A new directory is created for its owner alone.
    ///
    /// One that has held backups must still have one, or be the very same directory: a script may move them elsewhere.
    pub(super) fn open(&self) -> anyhow::Result<Vec<String>> {
        let cannot_use = || format!("cannot use the directory {}", self.path.display());
        let is_missing = fs::metadata(&self.path).is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
        let recorded = self.record.read()?;
        if is_missing && recorded.is_some() && !self.is_in_data {
            return Err(self.lost());
        }

        DirBuilder::new().recursive(true).mode(0o700).create(&self.path).with_context(cannot_use)?;
        let name = |entry: io::Result<fs::DirEntry>| Ok(entry?.file_name().to_string_lossy().into_owned());
        let files = fs::read_dir(&self.path).and_then(|entries| entries.map(name).collect::<io::Result<Vec<_>>>());
        let (files, identity) = (files.with_context(cannot_use)?, DirectoryIdentity::of(&self.path));
        let identity = identity.with_context(cannot_use)?;

        // The disk below may have backups too, which release 0.2.0 wrote there.
        let earlier = recorded.as_ref().and_then(|recorded| recorded.identity.as_ref());
        let is_unmounted = !self.is_in_data && earlier.is_some_and(|earlier| identity.is_below(earlier));
        let is_used = files.iter().any(|file| self.names.is_own(file)) || (is_missing && recorded.is_some());
        if is_used && !is_unmounted {
            self.record.write(Some(identity))?;
        } else if recorded.is_some() && earlier != Some(&identity) {
            return Err(self.lost());
        }
        Ok(files)
    }

    /// Returns the error for a lost directory. A new start must also forget the repository in it.
    fn lost(&self) -> anyhow::Error {
        let file = self.record.file.with_file_name(REPOSITORY_FILE);
        let repository = read_state::<Destination>(&file).ok().flatten();
        let inside = repository.filter(|it| Path::new(&it.location).starts_with(&self.path)).map(|_| file.as_path());
        let records: Vec<&Path> = [self.record.file.as_path()].into_iter().chain(inside).collect();
        lost(&self.record.location, "backups", &records)
    }
}

#[cfg(test)]
mod tests {
    use api::meta::Timestamp;

    use super::*;

    /// Returns a data directory that also holds `disk/backups`, and that directory.
    pub(super) fn directory() -> (tempfile::TempDir, BackupDirectory) {
        let data = tempfile::tempdir().unwrap();
        let directory =
            BackupDirectory::new(&data.path().join("disk/backups"), &BackupNames::new("bcdfgh"), data.path());
        (data, directory)
    }

    #[track_caller]
    pub(super) fn assert_lost<T: std::fmt::Debug>(result: anyhow::Result<T>) {
        assert!(result.unwrap_err().to_string().contains("mount its disk, or delete"));
    }

    #[test]
    fn a_directory_that_has_held_backups_is_not_replaced_by_another_one() {
        let (data, directory) = directory();
        let (path, away) = (&directory.path, data.path().join("away"));
        let backup = path.join(directory.names.name(Timestamp::UNIX_EPOCH));
        directory.open().unwrap();
        fs::write(&backup, "").unwrap();
        directory.open().unwrap();

        fs::rename(path, &away).unwrap();
        assert_lost(directory.open());
        assert!(!path.exists());
        fs::create_dir(path).unwrap();
        assert_lost(directory.open());

        fs::rename(&away, path).unwrap();
        fs::remove_file(&backup).unwrap();
        assert!(directory.open().unwrap().is_empty(), "its backups may be moved elsewhere");

        fs::remove_dir(path).unwrap();
        fs::write(&directory.record.file, "damaged").unwrap();
        assert!(directory.open().is_err());
        fs::remove_file(&directory.record.file).unwrap();
        directory.open().unwrap();
    }
}
