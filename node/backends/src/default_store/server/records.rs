//! The proof that a store has been used: the file `.stores/NAME.dir` of the volume, with the name of its directory.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use tokio::fs;

use crate::default_store::credential::is_valid_name;
use crate::default_store::embedded::{blocking, damaged};
use crate::{Error, Result};

const DIRECTORY: &str = ".stores";
const SUFFIX: &str = ".dir";
/// File beside that directory. It says that the records have been lost, and that only some stores have one again.
const INCOMPLETE: &str = ".stores-lost";

/// The records of a volume.
pub(super) struct Records(PathBuf);

impl Records {
    pub(super) fn new(volume: &Path) -> Self {
        Self(volume.join(DIRECTORY))
    }

    /// Creates the directory of the records, unless it exists.
    pub(super) async fn create(&self) -> Result<()> {
        let directory = self.0.clone();
        blocking(move || {
            std::fs::create_dir_all(&directory).and_then(|()| file_io::sync_parent(&directory)).map_err(failed)
        })
        .await
    }

    /// Checks that the directory of the records exists.
    pub(super) async fn check(&self) -> Result<()> {
        fs::metadata(&self.0).await.map(drop).map_err(|error| self.lost(format!("{error}; the volume is lost or full")))
    }

    /// Checks that each store that has been used has a record. Otherwise, a lost store looks like a new one.
    pub(super) async fn check_complete(&self) -> Result<()> {
        self.check().await?;
        if fs::try_exists(self.0.with_file_name(INCOMPLETE)).await.map_err(failed)? {
            return Err(self.lost("the volume was emptied, and this store has not been restored since".to_owned()));
        }
        Ok(())
    }

    fn lost(&self, cause: String) -> Error {
        let remedy = "run `bireme volume accept-loss data-bireme-store-0` in this namespace".to_owned();
        Error::Damaged { file: self.0.clone(), cause, remedy }
    }

    /// Creates the directory again after its loss. Stores without a record stay lost until [`Self::set_complete`].
    pub(super) async fn create_incomplete(&self) -> Result<()> {
        let marker = self.0.with_file_name(INCOMPLETE);
        blocking(move || file_io::write_durably(&marker, b"", file_io::OWNER_ONLY).map_err(failed)).await?;
        self.create().await
    }

    /// Declares that all stores without a record are new.
    pub(super) async fn set_complete(&self) -> Result<()> {
        self.create().await?;
        let marker = self.0.with_file_name(INCOMPLETE);
        blocking(move || match std::fs::remove_file(&marker) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(failed(error)),
            _ => file_io::sync_parent(&marker).map_err(failed),
        })
        .await
    }

    /// Returns the directory of a store that has been used.
    pub(super) async fn get(&self, name: &str) -> Result<Option<String>> {
        match fs::read_to_string(self.file(name)).await {
            Ok(text) => match text.strip_suffix('\n').filter(|directory| is_valid_name(directory)) {
                Some(directory) => Ok(Some(directory.to_owned())),
                None => Err(damaged(&self.file(name), "it does not name a directory")),
            },
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(damaged(&self.file(name), error)),
        }
    }

    pub(super) async fn set(&self, name: &str, directory: &str) -> Result<()> {
        let (file, line) = (self.file(name), format!("{directory}\n"));
        blocking(move || file_io::write_durably(&file, line.as_bytes(), file_io::OWNER_ONLY).map_err(failed)).await
    }

    pub(super) async fn remove(&self, name: &str) -> Result<()> {
        match fs::remove_file(self.file(name)).await {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(failed(error)),
            _ => Ok(()),
        }
    }

    /// Returns the names of all stores that have been used.
    pub(super) async fn names(&self) -> Result<BTreeSet<String>> {
        Ok(list(&self.0).await?.iter().filter_map(|file| file.strip_suffix(SUFFIX)).map(str::to_owned).collect())
    }

    fn file(&self, name: &str) -> PathBuf {
        self.0.join(format!("{name}{SUFFIX}"))
    }
}

/// Whether an error is about the records of the whole volume, and not about one store.
pub(super) fn is_volume_lost(error: &Error) -> bool {
    matches!(error, Error::Damaged { file, .. } if file.ends_with(DIRECTORY))
}

/// Returns the names in a directory.
pub(super) async fn list(directory: &Path) -> Result<BTreeSet<String>> {
    let mut entries = fs::read_dir(directory).await.map_err(failed)?;
    let mut names = BTreeSet::new();
    while let Some(entry) = entries.next_entry().await.map_err(failed)? {
        names.extend(entry.file_name().into_string());
    }
    Ok(names)
}

fn failed(error: io::Error) -> Error {
    Error::failed("use the list of stores", error)
}
