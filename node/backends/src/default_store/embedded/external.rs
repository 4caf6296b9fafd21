//! An SQLite file of a container, outside any store.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use rusqlite::{Connection, OpenFlags};
use tokio::sync::Semaphore;

use super::integrity::{self, FileId, OpenFiles};
use super::sqlite::{GuestConnection, MAX_CONNECTIONS, Owner, acquire_slot};
use super::temporary::TemporarySpace;
use super::{blocking, layout, lock, sys};
use crate::default_store::ContainerFiles;
use crate::sql::SqliteConnection;
use crate::{Error, Result};

/// The open directories of this process, by identity and by whether they are read-only. Dense pods share a descriptor,
/// because SQLite keeps using the path of a file's first connection until its last one is closed.
static DIRECTORIES: Mutex<BTreeMap<(FileId, bool), Weak<File>>> = Mutex::new(BTreeMap::new());

/// An SQLite file of a container. No path leads out of the container: the directory is open, and SQLite follows no link
/// in it.
pub(in crate::default_store) struct ExternalDatabase {
    /// Path in the container.
    path: PathBuf,
    directory: Arc<File>,
    read_only: bool,
    slots: Arc<Semaphore>,
    /// Space beside the file, if its directory is writable.
    pub(super) temporary: Option<Arc<TemporarySpace>>,
}

/// The condition for turning a missing or empty file into a new database.
#[derive(Clone, Copy, Debug)]
pub(in crate::default_store) enum Create {
    Never,
    OnWritableVolume,
    Always,
}

impl ExternalDatabase {
    /// Finds or creates a file; `None` if it remains missing or empty. It blocks.
    pub(in crate::default_store) fn find(
        files: &dyn ContainerFiles,
        path: &Path,
        create: Create,
    ) -> io::Result<Option<Self>> {
        let found = Self::locate(files, path, !matches!(create, Create::Never));
        match (create, found.as_ref().map_err(io::Error::kind)) {
            (Create::OnWritableVolume, Err(ErrorKind::NotFound | ErrorKind::ReadOnlyFilesystem)) => Ok(None),
            _ => found,
        }
    }

    fn locate(files: &dyn ContainerFiles, path: &Path, create: bool) -> io::Result<Option<Self>> {
        let (directory, read_only) = match open_parent(files, path, create) {
            Err(error) if error.kind() == ErrorKind::NotFound && !create => return Ok(None),
            opened => opened?,
        };
        let (directory, slots) = (share(directory, read_only)?, Arc::new(Semaphore::new(MAX_CONNECTIONS)));
        let temporary = Some(TemporarySpace::new(entry(&directory, Path::new(""))));
        let temporary = temporary.filter(|space| !read_only && space.is_writable());
        let database = Self { path: path.to_owned(), directory, read_only, slots, temporary };

        match fs::symlink_metadata(database.file()) {
            Ok(metadata) if !metadata.is_file() => return Err(io::Error::other("it is not a regular file")),
            Ok(metadata) if metadata.len() > 0 => return Ok(Some(database)),
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ if !create => return Ok(None),
            _ if read_only => return Err(ErrorKind::ReadOnlyFilesystem.into()),
            _ => {}
        }

        // SQLite would use mode 0644, which overrides the default ACL that lets later containers write to the file.
        match File::create_new(database.file()) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }

        // An empty transaction writes the first page, which tells a new file from a truncated one.
        let connection = database.open();
        connection
            .and_then(|connection| connection.execute_batch("BEGIN IMMEDIATE; COMMIT"))
            .map_err(io::Error::other)?;
        Ok(Some(database))
    }

    /// Opens a connection with the restrictions of a guest.
    pub(in crate::default_store) async fn connect(self: Arc<Self>) -> Result<Box<dyn SqliteConnection>> {
        let slot = acquire_slot(&self.slots).await?;
        let connection = blocking(move || {
            integrity::database_id(&self.file()).map_err(|error| self.failed(error))?;
            let connection = self.open().map_err(|error| self.failed(io::Error::other(error)))?;
            let files = OpenFiles::of(&self.file()).map_err(|error| self.failed(error))?;
            GuestConnection::new(connection, files, Owner::Volume(self), slot)
        });
        Ok(Box::new(connection.await?))
    }

    pub(super) fn failed(&self, cause: io::Error) -> Error {
        Error::failed(format!("use {}", self.path.display()), cause)
    }

    fn open(&self) -> rusqlite::Result<Connection> {
        let access = if self.read_only { OpenFlags::SQLITE_OPEN_READ_ONLY } else { OpenFlags::SQLITE_OPEN_READ_WRITE };
        let flags = access | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        let connection =
            layout::configure(Connection::open_with_flags_and_vfs(self.file(), flags, sys::verbatim_vfs())?)?;
        // With a rollback journal, a commit is durable only once the directory is synced.
        connection.execute_batch("PRAGMA synchronous = EXTRA").map(|()| connection)
    }

    fn file(&self) -> PathBuf {
        entry(&self.directory, &self.path)
    }
}

/// Returns the worker's path of the last component of `path`, whose parent is open.
fn entry(parent: &File, path: &Path) -> PathBuf {
    Path::new("/proc/self/fd").join(parent.as_raw_fd().to_string()).join(path.file_name().unwrap_or_default())
}

/// Opens the directory that contains `path`. With `create`, missing directories are created.
fn open_parent(files: &dyn ContainerFiles, path: &Path, create: bool) -> io::Result<(File, bool)> {
    let parent = path.parent().ok_or_else(|| io::Error::new(ErrorKind::NotFound, "it is not on a volume"))?;
    match files.open_directory(parent) {
        Err(error) if error.kind() == ErrorKind::NotFound && create => {}
        opened => return opened,
    }

    let (ancestor, read_only) = open_parent(files, parent, create)?;
    if read_only {
        return Err(ErrorKind::ReadOnlyFilesystem.into());
    }
    fs::create_dir_all(entry(&ancestor, parent))?;
    ancestor.sync_all()?;
    files.open_directory(parent)
}

fn share(directory: File, read_only: bool) -> io::Result<Arc<File>> {
    let metadata = directory.metadata()?;
    let mut directories = lock(&DIRECTORIES);
    directories.retain(|_, directory| directory.strong_count() > 0);

    let known = directories.entry(((metadata.dev(), metadata.ino()), read_only)).or_default();
    let shared = known.upgrade().unwrap_or_else(|| Arc::new(directory));
    *known = Arc::downgrade(&shared);
    Ok(shared)
}
