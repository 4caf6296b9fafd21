//! Chooses between the default store and the file that Spin's `path` or `state_dir` names for a label.
//!
//! Release 0.1.2 ignored these settings, so either place can have the data. Once one has, the choice is recorded in the
//! default store: a lost file must not lead to the empty store, nor an emptied store to an old file. If neither has data,
//! the file is created, as in Spin, unless it would be lost sooner than the default store.

mod key_value;

use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio::sync::Mutex;

use super::DefaultStore;
use super::embedded::{ANY_TABLE, Create, ExternalDatabase, blocking, check_length};
use crate::key_value::{KeyValueStore, Precondition};
use crate::sql::SqliteConnection;
use crate::{Error, Result};
use key_value::FileBucket;

/// Environment variable that overrides the choice: `use` or `ignore`.
pub const FILES_VARIABLE: &str = "BIREME_STORE_FILES";

/// Label of the key-value store with the recorded choices.
const CHOICES: &str = "bireme.dev/files";

/// Recorded choice of the file.
const FILE: &[u8] = b"file";

/// Recorded choice of the default store.
const STORE: &[u8] = b"store";

/// Maximum length of a path in bytes.
const MAX_PATH: usize = 1024;

/// The files and the log of a container.
pub trait ContainerFiles: Send + Sync {
    /// Opens a directory by its path in the container. Returns it, and whether it is read-only.
    ///
    /// # Errors
    /// The container has no such directory.
    fn open_directory(&self, path: &Path) -> io::Result<(File, bool)>;

    /// Returns the command that sets an environment variable, without the `NAME=VALUE` at its end.
    fn set_variable_command(&self) -> String;

    /// Whether the default store is removed with the container, so that a volume is the safer place for new data.
    fn has_temporary_store(&self) -> bool;

    /// Returns a name for the volume of a path, if that volume outlives the container's pod. Replicas that each have
    /// their own volume get different names.
    fn durable_volume(&self, path: &Path) -> Option<String>;

    /// Writes to the container's log.
    fn warn(&self, message: &str);
}

/// The files of a container's key-value stores and databases.
pub(crate) struct StoreFiles {
    container: Arc<dyn ContainerFiles>,
    /// The file of each opened label; `None` if the label is in the default store.
    chosen: Mutex<HashMap<String, Option<Arc<ExternalDatabase>>>>,
}

/// A key-value store or a database, by its label.
#[derive(Clone, Copy)]
enum Section<'a> {
    KeyValue(&'a str),
    Sqlite(&'a str),
}

impl Section<'_> {
    fn name(self) -> String {
        match self {
            Self::KeyValue(label) => format!("key_value_store.{label}"),
            Self::Sqlite(label) => format!("sqlite_database.{label}"),
        }
    }

    async fn has_data_in_store(self, store: &dyn DefaultStore) -> Result<bool> {
        match self {
            Self::KeyValue(label) => Ok(!store.key_value(label).await?.keys("", None).await?.keys.is_empty()),
            Self::Sqlite(label) => {
                Ok(!store.sqlite(label).await?.execute(ANY_TABLE.to_owned(), Vec::new()).await?.rows.is_empty())
            }
        }
    }
}

impl StoreFiles {
    pub(crate) fn new(container: Arc<dyn ContainerFiles>) -> Self {
        Self { container, chosen: Mutex::default() }
    }

    /// Opens a key-value store in a file; `None` if it is in `store`. Without a store, a missing file is created.
    pub(crate) async fn key_value(
        &self,
        label: &str,
        path: &Path,
        store: Option<&dyn DefaultStore>,
    ) -> Result<Option<Arc<dyn KeyValueStore>>> {
        let Some(file) = self.file(Section::KeyValue(label), path, store).await? else { return Ok(None) };
        Ok(Some(Arc::new(FileBucket::open(file.connect().await?, label).await?)))
    }

    /// Connects to a database in a file; `None` if it is in `store`. Without a store, a missing file is created.
    pub(crate) async fn sqlite(
        &self,
        label: &str,
        path: &Path,
        store: Option<&dyn DefaultStore>,
    ) -> Result<Option<Box<dyn SqliteConnection>>> {
        let Some(file) = self.file(Section::Sqlite(label), path, store).await? else { return Ok(None) };
        file.connect().await.map(Some)
    }

    async fn file(
        &self,
        section: Section<'_>,
        path: &Path,
        store: Option<&dyn DefaultStore>,
    ) -> Result<Option<Arc<ExternalDatabase>>> {
        if let Some(file) = self.chosen.lock().await.get(&section.name()) {
            return Ok(file.clone());
        }

        let file = match store {
            Some(store) => self.choose(section, path, store).await?,
            None => self.find(path.to_owned(), Create::Always).await?,
        };
        Ok(self.chosen.lock().await.entry(section.name()).or_insert(file.map(Arc::new)).clone())
    }

    async fn choose(
        &self,
        section: Section<'_>,
        path: &Path,
        store: &dyn DefaultStore,
    ) -> Result<Option<ExternalDatabase>> {
        let (name, choices) = (section.name(), store.key_value(CHOICES).await?);
        let store_has_data = section.has_data_in_store(store).await?;

        // A file that is created here is recorded for its volume alone, so that other replicas do not miss theirs.
        let on_volume = self.container.durable_volume(path).map(|volume| format!("{name}@{volume}"));
        let mut choice = match &on_volume {
            Some(key) if choices.exists(key).await? => Some(FILE.to_vec()),
            _ => choices.get(&name).await?,
        };

        let mut file = self.find(path.to_owned(), Create::Never).await;
        if choice.is_none() && !store_has_data && matches!(file, Ok(None)) {
            if self.container.has_temporary_store() {
                file = self.find(path.to_owned(), Create::OnWritableVolume).await;
            } else if let Some(key) = &on_volume
                // The default store is a safe place too, if the container may not write to the volume.
                && let Ok(Some(created)) = self.find(path.to_owned(), Create::OnWritableVolume).await
            {
                choices.set(key, FILE.to_vec(), None).await?;
                (file, choice) = (Ok(Some(created)), Some(FILE.to_vec()));
            }
        }
        // A file that cannot be read may have data.
        let file_has_data = !matches!(file, Ok(None));

        if choice.is_none() && (store_has_data || matches!(file, Ok(Some(_)))) {
            let first = if store_has_data { STORE } else { FILE };
            choice = match choices.set_if(&name, first.to_vec(), None, Precondition::Absent).await {
                Ok(_) => choices.get(&name).await?,
                // A full store stays readable.
                Err(_) if store_has_data => Some(STORE.to_vec()),
                Err(error) => return Err(error),
            };
        }
        let uses_file = choice.map_or(file_has_data, |choice| choice == FILE);

        let (path, command) = (path.display(), self.container.set_variable_command());
        let advice = format!(
            "`{command} {FILES_VARIABLE}=use` chooses the file and creates it if necessary; \
             `{FILES_VARIABLE}=ignore` chooses the default store"
        );
        if uses_file && !file_has_data {
            let cause = format!(
                "it had the data of [{name}], but is missing or empty. Restore it, or accept the loss: {advice}"
            );
            return Err(Error::failed(format!("use {path}"), cause));
        }

        if !file_has_data {
            self.container
                .warn(&format!("[{name}] uses the default store, because {path} is missing or empty. {advice}"));
        } else if store_has_data || !uses_file {
            let used = if uses_file { "the file" } else { "the default store" };
            self.container
                .warn(&format!("both {path} and the default store have data for [{name}]; using {used}. {advice}"));
        }
        if uses_file { file } else { Ok(None) }
    }

    async fn find(&self, path: PathBuf, create: Create) -> Result<Option<ExternalDatabase>> {
        check_length("path", path.as_os_str().len(), MAX_PATH)?;
        let container = Arc::clone(&self.container);
        blocking(move || {
            let found = ExternalDatabase::find(&*container, &path, create);
            found.map_err(|error| Error::failed(format!("use {}", path.display()), error))
        })
        .await
    }
}
