//! The log as openraft uses it: read from memory, written by one worker.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{EntryPayload, LogState, OptionalSend, RaftLogReader};
use parking_lot::RwLock;
use seam::{Seam, Worker};
use tokio::sync::oneshot;

use super::{Log, LogChange, LogContents};
use crate::format::Position;
use crate::raft::{Entry, LogId, Types, Vote, decode_entry, encode_entry};

/// Maximum number of queued changes; beyond it openraft's core waits, and with it all proposals. Enough for one batch
/// of all proposals in flight.
const QUEUE_MAX: usize = 1_024;

/// Approximate size of the entries in one replication message, in bytes.
const MESSAGE_BYTES: usize = 1 << 20;

/// Called when changes are durable, or can't be written.
type DurableCallback = Box<dyn FnOnce(io::Result<()>) + Send>;

struct PendingWrite {
    changes: Vec<LogChange>,
    on_durable: DurableCallback,
}

/// The content of the log, in memory. Purges keep it short, see [`crate::compaction`].
#[derive(Debug, Default)]
struct Cache {
    entries: BTreeMap<u64, Entry>,
    bytes: u64,
    vote: Option<Vote>,
    purged: Option<LogId>,
}

/// Read access to the log.
#[derive(Clone, Debug, Default)]
pub(crate) struct LogReader {
    cache: Arc<RwLock<Cache>>,
}

/// The log of one member.
pub(crate) struct LogStore {
    reader: LogReader,
    worker: Worker<PendingWrite>,
    committed: Option<LogId>,
    /// A newer committed position, written with the next append.
    hint: Option<Option<Position>>,
}

impl LogStore {
    /// Starts the worker that writes the log. `contents` is the current content.
    pub(crate) fn start<L: Log>(seam: &Seam, mut log: L, contents: &LogContents) -> io::Result<Self> {
        let mut cache = Cache { vote: contents.metadata.ballot.map(Vote::from), ..Cache::default() };
        cache.purged = contents.metadata.purged.map(LogId::from);
        for sealed in contents.entries.values() {
            cache.push(decode_entry(sealed)?);
        }
        let mut failure: Option<String> = None;
        let worker =
            seam.worker("log", QUEUE_MAX, move |batch: Vec<PendingWrite>| write_batch(&mut log, &mut failure, batch))?;
        let committed = contents.metadata.committed.map(LogId::from);
        Ok(Self { reader: LogReader { cache: Arc::new(RwLock::new(cache)) }, worker, committed, hint: None })
    }

    /// Read access that outlives this handle and doesn't keep the worker alive.
    pub(crate) fn reader(&self) -> LogReader {
        self.reader.clone()
    }

    /// Waits for the worker's end.
    pub(crate) fn writer_ended(&self) -> impl Future<Output = ()> + Send + 'static {
        self.worker.ended()
    }

    async fn queue(&self, changes: Vec<LogChange>, on_durable: DurableCallback) -> io::Result<()> {
        self.worker.send(PendingWrite { changes, on_durable }).await.map_err(io::Error::other)
    }

    /// Queues changes and waits until they are durable.
    async fn write(&self, changes: Vec<LogChange>) -> io::Result<()> {
        let (durable, wait) = oneshot::channel();
        let on_durable: DurableCallback = Box::new(move |result| {
            if durable.send(result).is_err() {
                tracing::debug!("log change finished; the requester is gone");
            }
        });
        self.queue(changes, on_durable).await?;
        wait.await.map_err(io::Error::other)?
    }
}

/// Writes a batch with one sync. After the first error nothing is written any more, since the state of the disk is
/// unknown.
fn write_batch<L: Log>(log: &mut L, failure: &mut Option<String>, batch: Vec<PendingWrite>) {
    let (changes, callbacks): (Vec<_>, Vec<_>) = batch.into_iter().map(|work| (work.changes, work.on_durable)).unzip();
    if failure.is_none()
        && let Err(error) = log.write(&changes.concat())
    {
        tracing::error!(%error, "cannot write the log; stopping this member");
        *failure = Some(error.to_string());
    }
    for callback in callbacks {
        callback(match failure {
            None => Ok(()),
            Some(reason) => Err(io::Error::other(reason.clone())),
        });
    }
}

impl Cache {
    fn push(&mut self, entry: Entry) {
        self.bytes += size(&entry) as u64;
        self.entries.insert(entry.log_id.index, entry);
    }
}

impl LogReader {
    fn read<T>(&self, read: impl FnOnce(&Cache) -> T) -> T {
        read(&self.cache.read())
    }

    fn change<T>(&self, change: impl FnOnce(&mut Cache) -> T) -> T {
        change(&mut self.cache.write())
    }

    /// Size in bytes and number of the entries.
    pub(crate) fn size(&self) -> (u64, usize) {
        self.read(|cache| (cache.bytes, cache.entries.len()))
    }

    /// All entries, oldest first.
    pub(crate) fn entries(&self) -> Vec<Entry> {
        self.read(|cache| cache.entries.values().cloned().collect())
    }

    /// Number of voters according to the newest membership entry, if there is one.
    pub(crate) fn voters(&self) -> Option<usize> {
        self.read(|cache| {
            cache.entries.values().rev().find_map(|entry| match &entry.payload {
                EntryPayload::Membership(members) => Some(members.voter_ids().count()),
                EntryPayload::Blank | EntryPayload::Normal(_) => None,
            })
        })
    }

    /// The last entry that can be purged if about `bytes` of the newest entries are kept.
    pub(crate) fn last_purgeable(&self, mut bytes: u64) -> Option<u64> {
        self.read(|cache| {
            let mut newest = cache.entries.iter().rev();
            newest.find_map(|(index, entry)| {
                let purgeable = bytes == 0;
                bytes = bytes.saturating_sub(size(entry) as u64);
                purgeable.then_some(*index)
            })
        })
    }
}

impl RaftLogReader<Types> for LogReader {
    async fn try_get_log_entries<R>(&mut self, range: R) -> io::Result<Vec<Entry>>
    where
        R: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let start = range.start_bound().cloned();
        let end = range.end_bound().cloned();
        let empty = matches!((start, end), (Bound::Included(start), Bound::Excluded(end)) if start >= end);
        if empty {
            return Ok(Vec::new());
        }
        Ok(self.read(|cache| cache.entries.range((start, end)).map(|(_, entry)| entry.clone()).collect()))
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.read(|cache| cache.vote))
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        // The first entry is returned whatever its size: an empty result would mean that there is none.
        let mut bytes = 0;
        let fits = |entry: &&Entry| {
            let has_space = bytes < MESSAGE_BYTES;
            bytes += size(entry);
            has_space
        };
        Ok(self
            .read(|cache| cache.entries.range(start..end).map(|(_, entry)| entry).take_while(fits).cloned().collect()))
    }
}

fn size(entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(proposal) => proposal.encoded.len(),
        EntryPayload::Blank | EntryPayload::Membership(_) => 64,
    }
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<R>(&mut self, range: R) -> io::Result<Vec<Entry>>
    where
        R: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        self.reader.try_get_log_entries(range).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        self.reader.read_vote().await
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = LogReader;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        Ok(self.reader.read(|cache| {
            let last = cache.entries.values().next_back().map(|entry| entry.log_id);
            LogState { last_purged_log_id: cache.purged, last_log_id: last.or(cache.purged) }
        }))
    }

    async fn get_log_reader(&mut self) -> LogReader {
        self.reader.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.reader.change(|cache| cache.vote = Some(*vote));
        self.write(vec![LogChange::Vote(vote.into())]).await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.hint = Some(committed.map(Position::from));
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut changes = Vec::new();
        changes.extend(self.hint.take().map(LogChange::Committed));
        for entry in entries {
            let index = entry.log_id.index;
            let sealed = encode_entry(&entry)?;
            self.reader.change(|cache| cache.push(entry));
            changes.push(LogChange::Append { index, sealed });
        }
        self.queue(changes, Box::new(|result| callback.io_completed(result))).await
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let from = last.map_or(0, |last| last.index + 1);
        self.reader.change(|cache| {
            let cut = cache.entries.split_off(&from);
            cache.bytes -= cut.values().map(|entry| size(entry) as u64).sum::<u64>();
        });
        self.write(vec![LogChange::Truncate { from }]).await
    }

    async fn purge(&mut self, up_to: LogId) -> io::Result<()> {
        self.reader.change(|cache| {
            cache.purged = Some(up_to);
            cache.entries = cache.entries.split_off(&(up_to.index + 1));
            cache.bytes = cache.entries.values().map(|entry| size(entry) as u64).sum();
        });
        self.write(vec![LogChange::Purge { up_to: up_to.into() }]).await
    }
}
