//! The replicated log on disk.

mod batch;
mod recover;
mod migrations;
mod segments;
mod store;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use seam::Disk;
use serde::{Deserialize, Serialize};

use crate::dir::StoreDir;
use crate::format::{Ballot, LogEnd, Position, Summary};

pub(crate) use segments::SegmentLog;
pub(crate) use store::{LogReader, LogStore};

/// One change of the log. Changes, votes included, become durable in the given order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum LogChange {
    /// Appends a sealed entry.
    Append { index: u64, sealed: Bytes },
    /// Removes entries from this index on.
    Truncate { from: u64 },
    /// Removes entries up to and including this one.
    Purge { up_to: Position },
    /// Stores a vote.
    Vote(Ballot),
    /// Stores how far the cluster has committed. A hint: losing it only costs time.
    Committed(Option<Position>),
}

impl LogChange {
    /// Approximate size in bytes.
    fn size(&self) -> usize {
        match self {
            Self::Append { sealed, .. } => sealed.len(),
            Self::Truncate { .. } | Self::Purge { .. } | Self::Vote(_) | Self::Committed(_) => size_of::<Self>(),
        }
    }
}

/// Everything the log holds besides entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LogMetadata {
    pub(crate) ballot: Option<Ballot>,
    pub(crate) committed: Option<Position>,
    pub(crate) purged: Option<Position>,
}

impl LogMetadata {
    fn update(&mut self, change: &LogChange) {
        match change {
            LogChange::Append { .. } | LogChange::Truncate { .. } => {}
            LogChange::Purge { up_to } => self.purged = Some(*up_to),
            LogChange::Vote(ballot) => self.ballot = Some(*ballot),
            LogChange::Committed(position) => self.committed = *position,
        }
    }

    /// Index of the first entry after the purged ones.
    fn first_index(&self) -> u64 {
        self.purged.map_or(0, |up_to| up_to.index + 1)
    }
}

/// The complete content of the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LogContents {
    pub(crate) entries: BTreeMap<u64, Bytes>,
    pub(crate) metadata: LogMetadata,
}

impl LogContents {
    /// Applies changes in order.
    fn replay(&mut self, changes: impl IntoIterator<Item = LogChange>) {
        for change in changes {
            self.metadata.update(&change);
            match change {
                LogChange::Append { index, sealed } => drop(self.entries.insert(index, sealed)),
                LogChange::Truncate { from } => drop(self.entries.split_off(&from)),
                LogChange::Purge { .. } => self.entries = self.entries.split_off(&self.metadata.first_index()),
                LogChange::Vote(_) | LogChange::Committed(_) => {}
            }
        }
    }
}

/// The end of the durable part of a log. Clones are the same value.
#[derive(Clone, Debug)]
pub(crate) struct DurableEnd(Arc<Mutex<LogEnd>>);

impl DurableEnd {
    pub(crate) fn new(end: LogEnd) -> Self {
        Self(Arc::new(Mutex::new(end)))
    }

    pub(crate) fn get(&self) -> LogEnd {
        *self.0.lock()
    }

    fn set(&self, end: LogEnd) {
        *self.0.lock() = end;
    }
}

/// A log on disk. It blocks, and runs on a worker.
pub(crate) trait Log: Send + 'static {
    /// Makes all changes durable together before it returns.
    ///
    /// # Errors
    /// Any I/O error. After an error the log must not be written again, since its state on disk is unknown.
    fn write(&mut self, changes: &[LogChange]) -> io::Result<()>;
}

/// Opens a member's log, created if missing. A log of format 1 is converted once: it is authoritative until the
/// directory has the newest format.
pub(crate) fn open(disk: &Disk, dir: &StoreDir, member: &Summary, bytes: u64) -> io::Result<(SegmentLog, LogContents)> {
    let path = dir.file(crate::dir::LOG);
    let old = dir.file(crate::dir::OLD_LOG);
    let owner = member.cluster ^ u128::from(member.member);
    let old_exists = disk.exists(&old)?;
    if dir.is_old() {
        if old_exists {
            SegmentLog::replace(disk, &path, owner, &migrations::read_format_1(disk, &old)?)?;
        }
        dir.mark_current_format(disk)?;
    }
    if old_exists {
        disk.remove(&old)?;
    }
    SegmentLog::open(disk, &path, owner, bytes)
}

/// Path of the nth file of the log, counted from 0.
pub(crate) fn segment_path(path: &Path, nth: usize) -> PathBuf {
    path.with_extension((nth + 1).to_string())
}

/// Name of the nth file, for messages.
fn segment_name(nth: usize) -> String {
    segment_path(Path::new(crate::dir::LOG), nth).display().to_string()
}

/// Whether a file belongs to a log of any format.
pub(crate) fn is_log_file(path: &Path) -> bool {
    path.file_stem().is_some_and(|stem| stem == crate::dir::LOG) || path.ends_with(crate::dir::OLD_LOG)
}

/// Paths of the existing files of the log.
pub(crate) fn segment_paths(disk: &Disk, path: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    while disk.exists(&segment_path(path, files.len()))? {
        files.push(segment_path(path, files.len()));
    }
    Ok(files)
}

/// Size in bytes of a file, or of all files of the log.
pub(crate) fn total_length(disk: &Disk, path: &Path) -> io::Result<u64> {
    let files = if disk.exists(path)? { vec![path.to_owned()] } else { segment_paths(disk, path)? };
    files.iter().map(|file| disk.length(file)).sum()
}

#[cfg(test)]
mod tests;
