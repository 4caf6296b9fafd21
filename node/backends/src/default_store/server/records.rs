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

    /// Checks that the directory of the records exists. Without it, a lost store looks like a new one.
    pub(super) async fn check(&self) -> Result<()> {
        fs::metadata(&self.0).await.map(drop).map_err(|error| {
            let advice =
                "the volume is lost or full: restore it or free space, and only then delete pod bireme-store-0";
            Error::failed(format!("read {}", self.0.display()), format!("{error}; {advice}"))
        })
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
