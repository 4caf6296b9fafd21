//! Reads a volume that is in use, so that the result is its state at one moment.
//!
//! A scan lists the volume, and the client copies the files that are not volatile while the containers run. A capture then
//! lists it again while they are frozen. A file with unchanged timestamps still has the content that the client copied.
//! All others go to a [`Spool`], from which the client reads them after the containers have resumed.

use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;

use rustix::fs::{self, Mode, OFlags};

use crate::error::failed;
use crate::spool::{Spool, next_data};
use crate::{CHUNK_SIZE, Chunk, Connection, Entry, Kind, Reply, Result, Time, TransferError, walk};

/// Age in seconds below which a file is volatile. It exceeds the coarsest resolution of timestamps, which is one second.
const SETTLING_SECONDS: i64 = 2;

/// The state of a volume's writers during a capture.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Writers {
    /// Nothing writes, so a file that changes is an error.
    Stopped,
    /// Some keep running at their owner's request, and files are copied as they are.
    Running,
}

/// A listing, with copies of its volatile files.
#[derive(Debug, Default)]
pub struct Capture {
    entries: Vec<Entry>,
    spool: Option<Spool>,
    /// Offsets in the spool, by position in the listing.
    offsets: HashMap<usize, u64>,
}

/// A volume that is open for reading.
#[derive(Debug)]
pub struct Source {
    root: OwnedFd,
    spool_directory: PathBuf,
    current: Capture,
    /// Paths of which the client got something else than the listed version.
    misread: HashSet<Vec<u8>>,
}

impl Source {
    /// Opens a volume. `spool_directory` is outside of it, but preferably on the same file system.
    ///
    /// # Errors
    /// If the directory cannot be opened.
    pub fn open(path: &Path, spool_directory: &Path) -> Result<Self> {
        let flags = walk::DIRECTORY.difference(OFlags::NOFOLLOW);
        let root = fs::open(path, flags, Mode::empty()).map_err(failed("open", path))?;
        Ok(Self {
            root,
            spool_directory: spool_directory.to_owned(),
            current: Capture::default(),
            misread: HashSet::new(),
        })
    }

    /// Lists the volume while it is in use.
    ///
    /// # Errors
    /// If it cannot be read, or exceeds a limit.
    pub fn scan(&mut self, now: Time) -> Result<()> {
        // A write through a memory mapping updates the timestamps only if the page has been written back since the last.
        fs::syncfs(&self.root).map_err(failed("sync", Path::new("")))?;

        let settled = Time { seconds: now.seconds - SETTLING_SECONDS, ..now };
        let mut entries = walk::list(self.root.as_fd(), &HashMap::new(), &AtomicBool::new(false))?;
        for entry in entries.iter_mut().filter(|entry| entry.kind == Kind::File) {
            entry.is_volatile = entry.changed >= settled || self.misread.contains(&entry.path);
        }
        self.current = Capture { entries, ..Capture::default() };
        Ok(())
    }

    /// Lists the volume, and copies the files that may differ from the last scan. [`Source::adopt`] applies the result.
    ///
    /// # Errors
    /// [`TransferError::Changed`] if something writes to the volume unexpectedly, or if it cannot be read or copied.
    pub fn capture(&self, writers: Writers, is_cancelled: &AtomicBool) -> Result<Capture> {
        let is_trusted = |entry: &&Entry| !entry.is_volatile && !self.misread.contains(&entry.path);
        let scanned: walk::KnownFiles<'_> =
            self.current.entries.iter().filter(is_trusted).map(|entry| (&*entry.path, entry)).collect();

        let mut capture = Capture::default();
        for mut entry in walk::list(self.root.as_fd(), &scanned, is_cancelled)? {
            entry.is_volatile =
                entry.kind == Kind::File && !scanned.get(&*entry.path).is_some_and(|old| old.is_same_version(&entry));
            if !entry.is_volatile || self.copy(&entry, &mut capture, writers, is_cancelled)? {
                capture.entries.push(entry);
            }
        }
        Ok(capture)
    }

    /// Copies the file that becomes the next entry of a capture. Returns false if it no longer exists.
    fn copy(&self, entry: &Entry, capture: &mut Capture, writers: Writers, is_cancelled: &AtomicBool) -> Result<bool> {
        let path = entry.path();
        let file = walk::open_file(self.root.as_fd(), path).map_err(failed("open", path))?;

        let mut is_unchanged = false;
        if let Some(file) = &file {
            let mut spool = capture.spool.take().map_or_else(|| Spool::new(&self.spool_directory), Ok)?;
            capture.offsets.insert(capture.entries.len(), spool.append(file, entry.size, path, is_cancelled)?);
            capture.spool = Some(spool);
            is_unchanged = walk::describe(file.as_fd()).map_err(failed("inspect", path))?.is_same_version(entry);
        }

        if writers == Writers::Stopped && !is_unchanged {
            return Err(TransferError::Changed(path.to_owned()));
        }
        Ok(file.is_some())
    }

    /// Makes a capture the current listing. Returns whether it differs from the settled files of the last scan.
    pub fn adopt(&mut self, capture: Capture) -> bool {
        let settled = self.current.entries.iter().filter(|entry| !entry.is_volatile);
        let has_changes = !settled.eq(&capture.entries);
        self.current = capture;
        has_changes
    }

    /// Sends the current listing.
    ///
    /// # Errors
    /// If the connection is broken.
    pub fn send_listing(&self, connection: &mut Connection) -> Result<()> {
        self.current.entries.iter().try_for_each(|entry| connection.send(&Reply::Entry(entry.clone())))?;
        connection.send(&Reply::Done)
    }

    /// Sends the files at these positions of the current listing.
    ///
    /// # Errors
    /// If a file cannot be read, or the connection is broken.
    pub fn send_files(&mut self, positions: &[u32], connection: &mut Connection) -> Result<()> {
        for position in positions.iter().map(|position| *position as usize) {
            let entry = self.current.entries.get(position).filter(|entry| entry.kind == Kind::File);
            let entry = entry.ok_or(TransferError::Protocol("the listing has no such file"))?;

            let is_intact = match self.current.spool.as_ref().zip(self.current.offsets.get(&position)) {
                Some((spool, offset)) => send_content(spool.file(), *offset, entry, connection)?,
                None => self.send_live_file(entry, connection)?,
            };
            if !is_intact {
                self.misread.insert(entry.path.clone());
            }
            connection.send(&Reply::Chunk(Chunk::End { is_intact }))?;
        }
        Ok(())
    }

    /// Sends a file from the volume itself. Returns whether it was the listed version.
    fn send_live_file(&self, entry: &Entry, connection: &mut Connection) -> Result<bool> {
        let path = entry.path();
        let Some(file) = walk::open_file(self.root.as_fd(), path).map_err(failed("open", path))? else {
            return Ok(false);
        };

        let is_complete = send_content(&file, 0, entry, connection)?;
        Ok(is_complete && walk::describe(file.as_fd()).map_err(failed("inspect", path))?.is_same_version(entry))
    }
}

/// Sends as many bytes as the entry has, from the offset `start` of a file. Returns false if its data ends earlier.
fn send_content(file: &File, start: u64, entry: &Entry, connection: &mut Connection) -> Result<bool> {
    let failed = failed("read", entry.path());
    let (mut position, end) = (start, start + entry.size);

    while position < end {
        let (data_start, data_end) = next_data(file, position, end).map_err(&failed)?.unwrap_or((end, end));
        if data_start > position {
            connection.send(&Reply::Chunk(Chunk::Hole(data_start - position)))?;
            position = data_start;
        }

        while position < data_end {
            let mut chunk = vec![0; usize::try_from(data_end - position).map_or(CHUNK_SIZE, |it| it.min(CHUNK_SIZE))];
            let length = file.read_at(&mut chunk, position).map_err(&failed)?;
            if length == 0 {
                return Ok(false);
            }

            chunk.truncate(length);
            position += length as u64;
            connection.send(&Reply::Chunk(Chunk::Data(chunk.into())))?;
        }
    }
    Ok(true)
}
