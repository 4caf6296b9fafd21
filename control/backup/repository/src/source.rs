//! Presents the files of a volume on a node to the library's archiver.
//!
//! The node sends the content of all changed files as one stream, because a request per file would take longer than the
//! rest of the backup. The archiver's threads open files in the same order, and each waits for its turn on the stream.

use std::io::{self, Read};
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use jiff::Timestamp;
use parking_lot::{Condvar, Mutex, MutexGuard};
use rustic_core::{ReadSource, ReadSourceEntry, RusticResult};
use volume_transfer::{Chunk, Entry, Session, TransferError};

use crate::holes::{Hole, Holes};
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
    /// The length by which holes are shortened, as often as leaves at least that length.
    hole_unit: u64,
}

#[derive(Default)]
struct StreamState {
    /// Number of files that have been read to their end.
    finished: usize,
    bytes: u64,
    is_broken: bool,
    error: Option<TransferError>,
    holes: Holes,
}

impl Stream {
    pub(crate) fn new(
        session: Session,
        is_strict: bool,
        progress: ProgressCallback,
        total: u64,
        hole_unit: u64,
    ) -> Self {
        Self { session, is_strict, state: Mutex::default(), advanced: Condvar::new(), progress, total, hole_unit }
    }

    fn state(&self) -> MutexGuard<'_, StreamState> {
        self.state.lock()
    }

    /// Returns the holes that were shortened, or the error that broke the stream. The archiver itself only logs that, and
    /// leaves the file out.
    pub(crate) fn finish(&self) -> volume_transfer::Result<Holes> {
        let mut state = self.state();
        state.error.take().map_or_else(|| Ok(std::mem::take(&mut state.holes)), Err)
    }
}

/// One file of a [`Stream`].
pub(crate) struct FileReader {
    stream: Arc<Stream>,
    /// Its position among the requested files.
    turn: usize,
    path: PathBuf,
    /// The part of its listed size that the node has not sent yet.
    remaining: u64,
    /// Number of bytes that have been read.
    offset: u64,
    /// The next bytes: either data, or a number of zeros.
    buffered: Bytes,
    zeros: u64,
    is_finished: bool,
}

impl FileReader {
    fn fill(&mut self) -> io::Result<()> {
        let stream = &*self.stream;
        let waiting = |state: &mut StreamState| state.finished != self.turn && !state.is_broken;
        let mut state = stream.state();
        stream.advanced.wait_while(&mut state, waiting);
        if state.is_broken {
            return Err(io::ErrorKind::BrokenPipe.into());
        }

        let length = match stream.session.next_chunk() {
            Ok(Chunk::Data(data)) if data.len() as u64 <= self.remaining => {
                self.buffered = data;
                self.buffered.len() as u64
            }
            Ok(Chunk::Hole(length)) if length <= self.remaining => {
                let omitted = (length / stream.hole_unit).saturating_sub(1) * stream.hole_unit;
                self.zeros = length - omitted;
                if omitted > 0 {
                    let hole = Hole { stored: self.offset..self.offset + self.zeros, omitted };
                    state.holes.entry(self.path.clone()).or_default().push(hole);
                }
                length
            }
            Ok(Chunk::End { is_intact }) if is_intact || !stream.is_strict => {
                state.finished += 1;
                self.is_finished = true;
                stream.advanced.notify_all();
                return Ok(());
            }
            other => {
                state.error = Some(match other {
                    Ok(Chunk::End { .. }) => TransferError::Changed(self.path.clone()),
                    Ok(_) => TransferError::Protocol("a file exceeds its listed size"),
                    Err(error) => error,
                });
                return Err(io::ErrorKind::BrokenPipe.into());
            }
        };

        self.remaining -= length;
        state.bytes += length;
        (stream.progress)(state.bytes, stream.total);
        Ok(())
    }
}

impl Read for FileReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.buffered.is_empty() && self.zeros == 0 && !self.is_finished {
            self.fill()?;
        }

        let length = if self.zeros > 0 {
            let length = buffer.len().min(usize::try_from(self.zeros).unwrap_or(usize::MAX));
            buffer[..length].fill(0);
            self.zeros -= length as u64;
            length
        } else {
            let part = self.buffered.split_to(buffer.len().min(self.buffered.len()));
            buffer[..part.len()].copy_from_slice(&part);
            part.len()
        };
        self.offset += length as u64;
        Ok(length)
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
        self.0.lock().take().unwrap_or_else(|| Box::new(std::iter::empty()))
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
            remaining: entry.size,
            offset: 0,
            buffered: Bytes::new(),
            zeros: 0,
            is_finished: false,
        });
        (entry, reader)
    })
}
