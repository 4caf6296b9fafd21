//! Presents the files of a volume on a node to the library's archiver.
//!
//! The node sends the content of all changed files as one stream, because a request per file would take longer than the
//! rest of the backup. The archiver's threads open files in the same order, and each waits for its turn on the stream.

use std::io::{self, Read};
use std::path::PathBuf;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use jiff::Timestamp;
use rustic_core::{ReadSource, ReadSourceEntry, RusticResult};
use volume_transfer::{Chunk, Entry, Session, TransferError};

use crate::{ProgressCallback, node};

/// The stream of requested files.
pub(crate) struct Stream {
    session: Session,
    /// Whether a file that changes while it is read is an error.
    is_strict: bool,
    state: Mutex<StreamState>,
    advanced: Condvar,
    progress: ProgressCallback,
    total: u64,
}

#[derive(Default)]
struct StreamState {
    /// Number of files that have been read to their end.
    finished: usize,
    bytes: u64,
    is_broken: bool,
    error: Option<TransferError>,
}

impl Stream {
    pub(crate) fn new(session: Session, is_strict: bool, progress: ProgressCallback, total: u64) -> Self {
        Self { session, is_strict, state: Mutex::default(), advanced: Condvar::new(), progress, total }
    }

    fn state(&self) -> MutexGuard<'_, StreamState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the error that broke the stream. The archiver itself only logs it, and leaves the file out.
    pub(crate) fn take_error(&self) -> volume_transfer::Result<()> {
        self.state().error.take().map_or(Ok(()), Err)
    }
}

/// One file of a [`Stream`].
pub(crate) struct FileReader {
    stream: Arc<Stream>,
    /// Its position among the requested files.
    turn: usize,
    path: PathBuf,
    buffered: Bytes,
    is_finished: bool,
}

impl FileReader {
    fn fill(&mut self) -> io::Result<()> {
        let stream = &*self.stream;
        let waiting = |state: &mut StreamState| state.finished != self.turn && !state.is_broken;
        let mut state = stream.advanced.wait_while(stream.state(), waiting).unwrap_or_else(PoisonError::into_inner);
        if state.is_broken {
            return Err(io::ErrorKind::BrokenPipe.into());
        }

        match stream.session.next_chunk() {
            Ok(Chunk::Data(data)) => {
                state.bytes += data.len() as u64;
                (stream.progress)(state.bytes, stream.total);
                self.buffered = data;
            }
            Ok(Chunk::End { is_intact }) if is_intact || !stream.is_strict => {
                state.finished += 1;
                self.is_finished = true;
                stream.advanced.notify_all();
            }
            other => {
                state.error = Some(other.err().unwrap_or_else(|| TransferError::Changed(self.path.clone())));
                return Err(io::ErrorKind::BrokenPipe.into());
            }
        }
        Ok(())
    }
}

impl Read for FileReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.buffered.is_empty() && !self.is_finished {
            self.fill()?;
        }
        let part = self.buffered.split_to(buffer.len().min(self.buffered.len()));
        buffer[..part.len()].copy_from_slice(&part);
        Ok(part.len())
    }
}

impl Drop for FileReader {
    /// The files after an abandoned one would wait forever.
    fn drop(&mut self) {
        if !self.is_finished {
            self.stream.state().is_broken = true;
            self.stream.advanced.notify_all();
        }
    }
}

/// Entries that the archiver reads once.
pub(crate) struct Entries<R>(Mutex<Option<EntryIterator<R>>>);

type EntryIterator<R> = Box<dyn Iterator<Item = RusticResult<ReadSourceEntry<R>>> + Send>;

impl<R: Read + Send + 'static> Entries<R> {
    /// Places entries below a path. Each comes with its content, unless it has none or the parent snapshot has it.
    pub(crate) fn new(
        root: PathBuf,
        entries: impl Iterator<Item = (Entry, Option<R>)> + Send + 'static,
        now: Timestamp,
    ) -> Self {
        let convert = move |(entry, open): (Entry, Option<R>)| {
            let path = if entry.path.is_empty() { root.clone() } else { root.join(entry.path()) };
            let node = node::from_entry(path.file_name().unwrap_or_default(), &entry, now);
            Ok(ReadSourceEntry { path, node, open })
        };
        Self(Mutex::new(Some(Box::new(entries.map(convert)))))
    }
}

impl<R: Read + Send + 'static> ReadSource for Entries<R> {
    type Open = R;
    type Iter = EntryIterator<R>;

    fn size(&self) -> RusticResult<Option<u64>> {
        Ok(None)
    }

    fn entries(&self) -> Self::Iter {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take().unwrap_or_else(|| Box::new(std::iter::empty()))
    }
}

/// Pairs entries with their part of a stream. The flag of each says whether it was requested.
pub(crate) fn with_readers(
    entries: Vec<(bool, Entry)>,
    stream: Arc<Stream>,
) -> impl Iterator<Item = (Entry, Option<FileReader>)> + Send {
    let mut turns = 0..;
    entries.into_iter().map(move |(is_requested, entry)| {
        let turn = if is_requested { turns.next() } else { None };
        let reader = turn.map(|turn| FileReader {
            stream: Arc::clone(&stream),
            turn,
            path: entry.path().to_owned(),
            buffered: Bytes::new(),
            is_finished: false,
        });
        (entry, reader)
    })
}
