//! Presents a [`Storage`] to `rustic_core`, in restic's layout.

use std::collections::VecDeque;
use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use rustic_core::{BytesList, ErrorKind, FileType, Id, ReadBackend, RusticError, RusticResult, WriteBackend};

use crate::Storage;

/// Size of the parts of packs that are read at once. Small files and directories lie side by side in a pack, and reading
/// each of them from S3 would take a request of its own.
const WINDOW_SIZE: u32 = 1 << 20;
/// Maximum number of windows in memory.
const WINDOWS_MAX: usize = 32;

#[derive(Debug)]
pub(crate) struct Backend {
    pub storage: Box<dyn Storage>,
    /// The latest windows by pack and position, the newest first.
    windows: Mutex<VecDeque<((Id, u32), Bytes)>>,
    /// The first failure of the storage. The library only logs some of them.
    failure: Mutex<Option<io::Error>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn name(kind: FileType, id: &Id) -> String {
    let hex = id.to_hex();
    match kind {
        FileType::Config => kind.dirname().to_owned(),
        FileType::Pack => format!("{}/{}/{}", kind.dirname(), &hex.as_str()[..2], hex.as_str()),
        FileType::Index | FileType::Key | FileType::Snapshot => format!("{}/{}", kind.dirname(), hex.as_str()),
    }
}

impl Backend {
    pub(crate) fn new(storage: Box<dyn Storage>) -> Self {
        Self { storage, windows: Mutex::default(), failure: Mutex::default() }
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
        let identify = |(found, size): (String, u64)| {
            let id = if kind == FileType::Config { Id::default() } else { found.rsplit('/').next()?.parse().ok()? };
            (found == name(kind, &id)).then_some((id, u32::try_from(size).ok()?))
        };
        Ok(self.record(self.storage.list(kind.dirname()))?.into_iter().filter_map(identify).collect())
    }

    fn read_full(&self, kind: FileType, id: &Id) -> RusticResult<Bytes> {
        self.record(self.storage.read(&name(kind, id), None))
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
        self.record(self.storage.write(&name(kind, id), content))
    }

    fn remove(&self, kind: FileType, id: &Id, _cacheable: bool) -> RusticResult<()> {
        self.record(self.storage.remove(&name(kind, id)))
    }
}
