//! Presents a [`Storage`] to `rustic_core`, in restic's layout.

use std::collections::{HashMap, HashSet, VecDeque};
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use rustic_core::{BytesList, ErrorKind, FileType, Id, ReadBackend, RusticError, RusticResult, WriteBackend};

use crate::cipher::hash;
use crate::lock::Lease;
use crate::{RepositoryError, Storage};

/// Size of the parts of packs that are read at once. Small files and directories lie side by side in a pack, and reading
/// each of them from S3 would take a request of its own.
const WINDOW_SIZE: u32 = 1 << 20;
/// Maximum number of windows in memory.
const WINDOWS_MAX: usize = 32;
/// Maximum number of files that are read at once.
const READERS_MAX: usize = 4;
/// Maximum number of times that a directory is listed because its files vanish before they are read.
pub(crate) const LISTINGS_MAX: usize = 5;

/// Changes to the list of index files that the library sees.
#[derive(Clone, Debug, Default)]
pub(crate) struct IndexOverlay {
    pub hidden: HashSet<Id>,
    /// An encrypted index file that exists only in memory.
    pub extra: Option<(Id, Bytes)>,
}

#[derive(Debug)]
pub(crate) struct Backend {
    pub storage: Arc<dyn Storage>,
    /// Writes and deletions are refused while this is not valid.
    pub lease: Arc<Lease>,
    /// The configuration, snapshots and index files that have been read, by name. They never change, and the parent of a
    /// running backup must stay readable when another process deletes it.
    files: Mutex<HashMap<String, Bytes>>,
    overlay: Mutex<IndexOverlay>,
    /// The latest windows by pack and position, the newest first.
    windows: Mutex<VecDeque<((Id, u32), Bytes)>>,
    /// The first failure of the storage. The library only logs some of them.
    failure: Mutex<Option<io::Error>>,
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

pub(crate) fn name(kind: FileType, id: &Id) -> String {
    let hex = id.to_hex();
    match kind {
        FileType::Config => kind.dirname().to_owned(),
        FileType::Pack => format!("{}/{}/{}", kind.dirname(), &hex.as_str()[..2], hex.as_str()),
        FileType::Index | FileType::Key | FileType::Snapshot => format!("{}/{}", kind.dirname(), hex.as_str()),
    }
}

/// Turns the error for a missing file into `None`.
pub(crate) fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// Applies a function that waits for the storage to each item, and returns the results in the same order.
pub(crate) fn in_parallel<T: Sync, R: Send>(
    items: &[T],
    work: impl Fn(&T) -> io::Result<R> + Sync,
) -> io::Result<Vec<R>> {
    let (work, share) = (&work, items.len().div_ceil(READERS_MAX).max(1));
    std::thread::scope(|scope| {
        let threads: Vec<_> = items
            .chunks(share)
            .map(|items| scope.spawn(move || items.iter().map(work).collect::<io::Result<Vec<R>>>()))
            .collect();

        let mut results = Vec::with_capacity(items.len());
        for thread in threads {
            results.extend(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?);
        }
        Ok(results)
    })
}

impl Backend {
    pub(crate) fn new(storage: Arc<dyn Storage>) -> Self {
        Self {
            storage,
            lease: Arc::default(),
            files: Mutex::default(),
            overlay: Mutex::default(),
            windows: Mutex::default(),
            failure: Mutex::default(),
        }
    }

    /// Lists the IDs and sizes of the files of one kind.
    pub(crate) fn sizes(&self, kind: FileType) -> io::Result<Vec<(Id, u32)>> {
        let identify = |(found, size): (String, u64)| {
            let id = found.rsplit('/').next()?.parse().ok()?;
            (found == name(kind, &id)).then_some((id, u32::try_from(size).ok()?))
        };
        let mut files: Vec<_> = self.storage.list(kind.dirname())?.into_iter().filter_map(identify).collect();
        files.sort_unstable();
        Ok(files)
    }

    /// Lists the IDs of the files of one kind, in order.
    pub(crate) fn ids(&self, kind: FileType) -> io::Result<Vec<Id>> {
        Ok(self.sizes(kind)?.into_iter().map(|(id, _)| id).collect())
    }

    /// Reads a whole file.
    pub(crate) fn read(&self, kind: FileType, id: &Id) -> io::Result<Bytes> {
        let name = name(kind, id);
        if let Some(content) = lock(&self.files).get(&name) {
            return Ok(content.clone());
        }

        let content = self.storage.read(&name, None)?;
        if matches!(kind, FileType::Config | FileType::Snapshot | FileType::Index) {
            lock(&self.files).insert(name, content.clone());
        }
        Ok(content)
    }

    /// Reads the configuration. A listing that is wrongly empty must not pass for the absence of a repository.
    pub(crate) fn config(&self) -> io::Result<Option<Bytes>> {
        if_present(self.read(FileType::Config, &Id::default()))
    }

    /// Reads all snapshots or index files into memory, and returns their IDs.
    pub(crate) fn fetch_all(&self, kind: FileType) -> io::Result<Vec<Id>> {
        let mut present = Vec::new();
        for _ in 0..LISTINGS_MAX {
            let listed = self.ids(kind)?;
            let read = in_parallel(&listed, |id| Ok(if_present(self.read(kind, id))?.map(|_| *id)))?;
            present = read.into_iter().flatten().collect();
            // A file that has vanished may have a replacement that the listing lacks.
            if present.len() == listed.len() {
                break;
            }
        }

        let names: HashSet<String> = present.iter().map(|id| name(kind, id)).collect();
        lock(&self.files).retain(|name, _| !name.starts_with(kind.dirname()) || names.contains(name));
        Ok(present)
    }

    /// Makes later reads ask the storage.
    pub(crate) fn clear_caches(&self) {
        lock(&self.files).clear();
        lock(&self.windows).clear();
    }

    /// Calls the library while it sees the index files through an overlay.
    pub(crate) fn with_overlay<T>(&self, overlay: IndexOverlay, call: impl FnOnce() -> T) -> T {
        *lock(&self.overlay) = overlay;
        let result = call();
        *lock(&self.overlay) = IndexOverlay::default();
        result
    }

    /// Writes a file under the hash of its content, and returns that ID.
    pub(crate) fn add(&self, kind: FileType, content: Bytes) -> io::Result<Id> {
        let id = hash(&content);
        self.locked_storage()?.write(&name(kind, &id), content).map(|()| id)
    }

    /// Deletes a file.
    pub(crate) fn delete(&self, kind: FileType, id: &Id) -> io::Result<()> {
        self.locked_storage()?.remove(&name(kind, id))
    }

    fn locked_storage(&self) -> io::Result<&dyn Storage> {
        let lost = || io::Error::other(RepositoryError::LockLost(self.storage.location()));
        self.lease.is_valid().then_some(&*self.storage).ok_or_else(lost)
    }

    /// Returns the first failure of the storage since the last call.
    pub(crate) fn take_failure(&self) -> io::Result<()> {
        lock(&self.failure).take().map_or(Ok(()), Err)
    }

    fn record<T>(&self, result: io::Result<T>) -> RusticResult<T> {
        result.map_err(|cause| {
            let error = RusticError::new(ErrorKind::Backend, cause.to_string());
            lock(&self.failure).get_or_insert(cause);
            error
        })
    }

    fn window(&self, pack: &Id, position: u32) -> io::Result<Bytes> {
        if let Some((_, content)) = lock(&self.windows).iter().find(|(key, _)| *key == (*pack, position)) {
            return Ok(content.clone());
        }

        let start = u64::from(position) * u64::from(WINDOW_SIZE);
        let content = self.storage.read(&name(FileType::Pack, pack), Some(start..start + u64::from(WINDOW_SIZE)))?;
        let mut windows = lock(&self.windows);
        windows.truncate(WINDOWS_MAX - 1);
        windows.push_front(((*pack, position), content.clone()));
        Ok(content)
    }

    fn read_range(&self, kind: FileType, id: &Id, offset: u32, length: u32) -> io::Result<Bytes> {
        let start = offset % WINDOW_SIZE;
        let content = if kind == FileType::Pack && length <= WINDOW_SIZE - start {
            let window = self.window(id, offset / WINDOW_SIZE)?;
            window.get(start as usize..(start + length) as usize).map(|part| window.slice_ref(part)).unwrap_or_default()
        } else {
            self.storage.read(&name(kind, id), Some(offset.into()..u64::from(offset) + u64::from(length)))?
        };

        if content.len() != length as usize {
            return Err(io::Error::other(format!("{} of the repository is truncated", name(kind, id))));
        }
        Ok(content)
    }
}

impl ReadBackend for Backend {
    fn location(&self) -> String {
        self.storage.location()
    }

    fn list_with_size(&self, kind: FileType) -> RusticResult<Vec<(Id, u32)>> {
        if kind == FileType::Config {
            return Ok(self.record(self.config())?.map(|_| (Id::default(), 0)).into_iter().collect());
        }

        let mut files = self.record(self.sizes(kind))?;
        if kind == FileType::Index {
            let overlay = lock(&self.overlay);
            files.retain(|(id, _)| !overlay.hidden.contains(id));
            files.extend(overlay.extra.as_ref().map(|(id, _)| (*id, 0)));
        }
        Ok(files)
    }

    fn read_full(&self, kind: FileType, id: &Id) -> RusticResult<Bytes> {
        let extra = lock(&self.overlay).extra.clone().filter(|(extra, _)| extra == id);
        extra.map_or_else(|| self.record(self.read(kind, id)), |(_, content)| Ok(content))
    }

    fn read_partial(&self, kind: FileType, id: &Id, _cacheable: bool, offset: u32, length: u32) -> RusticResult<Bytes> {
        self.record(self.read_range(kind, id, offset, length))
    }

    fn warmup_path(&self, kind: FileType, id: &Id) -> String {
        name(kind, id)
    }
}

impl WriteBackend for Backend {
    fn write_bytes(&self, kind: FileType, id: &Id, _cacheable: bool, content: BytesList) -> RusticResult<()> {
        let content = Bytes::from(content.into_vec().concat());
        self.record(self.locked_storage().and_then(|storage| storage.write(&name(kind, id), content)))
    }

    fn remove(&self, kind: FileType, id: &Id, _cacheable: bool) -> RusticResult<()> {
        self.record(self.delete(kind, id))
    }
}
