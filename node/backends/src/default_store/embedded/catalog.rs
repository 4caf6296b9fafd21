//! The store's own SQLite file. Concurrent writes share one transaction, and therefore one sync.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rusqlite::Connection;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, oneshot};

use super::integrity::{self, OpenFiles};
use super::quota::{Part, Quota};
use super::{OrFailed, blocking, layout, lock, now};
use crate::{Error, Result};

/// Maximum number of writes that wait for a transaction.
const MAX_QUEUED_WRITES: usize = 256;

/// Maximum number of expired entries that one transaction removes.
const MAX_EXPIRED: u32 = 1000;

/// Maximum length of the value of a [`WriteKind::SmallEntry`], and more bytes than such a write can add to the file.
pub(super) const SMALL_VALUE: usize = 16 << 10;
const SMALL_GROWTH: u64 = 256 << 10;

/// Whether a write is subject to the quota.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WriteKind {
    Insert,
    /// An insertion of one small entry with a single statement, which SQLite undoes by itself if it fails.
    SmallEntry,
    Delete,
}

/// A write. It gets the transaction, or the reason why there is none.
type Write = Box<dyn FnOnce(std::result::Result<&mut Batch<'_>, &Error>) -> Reply + Send>;

/// Answers the caller of a write.
struct Reply {
    caller: Handle,
    send: SendReply,
}

/// Gets the error of the commit, if there was one.
type SendReply = Box<dyn FnOnce(Option<&Error>) + Send>;

/// The transaction that several writes share.
struct Batch<'a> {
    open: &'a Connection,
    quota: &'a Quota,
    /// Bytes by which the file can grow without reaching the quota, or fewer.
    room: u64,
}

#[derive(Default)]
struct Queue {
    writes: Vec<Write>,
    has_thread: bool,
}

/// The store's own SQLite file.
pub(super) struct Catalog {
    pub(super) quota: Quota,
    files: OpenFiles,
    /// Connection of the runtime thread, which never waits for a lock.
    inline_reader: Mutex<Connection>,
    reader: Arc<tokio::sync::Mutex<Connection>>,
    writer: Mutex<Connection>,
    queue: Mutex<Queue>,
    queue_slots: Arc<Semaphore>,
}

impl Catalog {
    pub(super) fn open(file: &Path, quota: Quota) -> Result<Self> {
        integrity::check_log(file)?;
        let writer = layout::connect(file)?;
        writer.execute_batch("SELECT 1 FROM entries LIMIT 1").map_err(|error| layout::damaged(file, error))?;
        quota.record(Part::Catalog, layout::size(&writer)?);

        let inline_reader = layout::connect(file)?;
        inline_reader.busy_timeout(Duration::ZERO).or_failed()?;
        Ok(Self {
            quota,
            files: OpenFiles::of(file).map_err(|error| layout::damaged(file, error))?,
            inline_reader: Mutex::new(inline_reader),
            reader: Arc::new(tokio::sync::Mutex::new(layout::connect(file)?)),
            writer: Mutex::new(writer),
            queue: Mutex::default(),
            queue_slots: Arc::new(Semaphore::new(MAX_QUEUED_WRITES)),
        })
    }

    /// Checks that the file is still in place.
    pub(super) fn check(&self) -> Result<()> {
        self.files.check().map_err(|error| layout::damaged(&self.files.path, error))
    }

    /// Runs a query that reads a few pages on the calling thread. After `None`, use [`Self::read`].
    pub(super) fn read_inline<T>(&self, query: impl FnOnce(&Connection) -> rusqlite::Result<T>) -> Option<T> {
        query(&*self.inline_reader.try_lock()?).ok()
    }

    /// Runs a query on another thread.
    pub(super) async fn read<T: Send + 'static>(
        &self,
        query: impl FnOnce(&Connection) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let connection = Arc::clone(&self.reader).lock_owned().await;
        blocking(move || query(&connection)).await
    }

    /// Makes a change atomically, and returns when it is durable.
    pub(super) async fn write<T: Send + 'static>(
        self: &Arc<Self>,
        kind: WriteKind,
        change: impl FnOnce(&Connection) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let (sender, receiver) = oneshot::channel();
        let slot = Arc::clone(&self.queue_slots).acquire_owned().await.map_err(write_failed)?;
        let caller = Handle::current();
        let write: Write = Box::new(move |batch| {
            let result = batch.map_err(write_failed).and_then(|batch| batch.apply(kind, change));
            let send = Box::new(move |error: Option<&Error>| {
                drop(sender.send(error.map_or(result, |error| Err(write_failed(error)))));
                drop(slot);
            });
            Reply { caller, send }
        });

        let has_thread = {
            let mut queue = lock(&self.queue);
            queue.writes.push(write);
            std::mem::replace(&mut queue.has_thread, true)
        };
        if !has_thread {
            let catalog = Arc::clone(self);
            tokio::task::spawn_blocking(move || catalog.drain());
        }
        receiver.await.map_err(write_failed)?
    }

    /// Runs a transaction on the calling thread, which it blocks.
    pub(super) fn transaction<T>(&self, change: impl FnOnce(&Connection) -> Result<T>) -> Result<T> {
        let mut connection = lock(&self.writer);
        let transaction = connection.transaction_with_behavior(rusqlite::TransactionBehavior::Immediate).or_failed()?;
        let value = change(&transaction)?;
        transaction.commit().or_failed()?;
        self.check()?;

        self.quota.record(Part::Catalog, layout::size(&connection)?);
        Ok(value)
    }

    /// Commits queued writes until there are none.
    fn drain(&self) {
        loop {
            let mut writes = {
                let mut queue = lock(&self.queue);
                queue.has_thread = !queue.writes.is_empty();
                std::mem::take(&mut queue.writes).into_iter()
            };
            if writes.len() == 0 {
                return;
            }

            let mut replies = Vec::new();
            let committed = self.transaction(|transaction| {
                remove_expired(transaction)?;
                let mut batch = Batch { open: transaction, quota: &self.quota, room: self.quota.room() };
                for write in writes.by_ref() {
                    replies.push(write(Ok(&mut batch)));
                    // After some errors SQLite rolls back the whole transaction.
                    if transaction.is_autocommit() {
                        return Err(write_failed("the volume is full or has failed, or memory is exhausted"));
                    }
                }
                Ok(())
            });

            if let Err(error) = &committed {
                replies.extend(writes.map(|write| write(Err(error))));
            }
            send_replies(replies, committed.err());
        }
    }
}

/// Answers the callers from a task of their own runtime, which then sends their responses together.
fn send_replies(mut replies: Vec<Reply>, error: Option<Error>) {
    let error = error.map(Arc::new);
    while let Some(caller) = replies.first().map(|reply| reply.caller.clone()) {
        let own: Vec<Reply> = replies.extract_if(.., |reply| reply.caller.id() == caller.id()).collect();
        let error = error.clone();
        caller.spawn(async move { own.into_iter().for_each(|reply| (reply.send)(error.as_deref())) });
    }
}

impl Batch<'_> {
    /// Makes one change, and undoes it if it fails or exceeds the quota.
    fn apply<T>(&mut self, kind: WriteKind, change: impl FnOnce(&Connection) -> Result<T>) -> Result<T> {
        let open = self.open;
        // Measuring the file and opening a savepoint cost more than such a write.
        if kind == WriteKind::SmallEntry && self.room >= SMALL_GROWTH {
            self.room -= SMALL_GROWTH;
            return change(open);
        }

        self.room = 0;
        let before = used(open)?;
        execute(open, "SAVEPOINT change")?;

        let result = change(open).and_then(|value| {
            let after = used(open)?;
            let exceeds = after > before && after > self.quota.available_to(&Part::Catalog);
            if exceeds && kind != WriteKind::Delete { Err(Error::QuotaExceeded) } else { Ok(value) }
        });

        let undone = if result.is_ok() { Ok(()) } else { execute(open, "ROLLBACK TO change") };
        let ended = undone.and_then(|()| execute(open, "RELEASE change"));
        result.and_then(|value| ended.map(|()| value))
    }
}

/// Runs a statement without parameters, which is compiled only once.
fn execute(connection: &Connection, sql: &str) -> Result<()> {
    connection.prepare_cached(sql).or_failed()?.execute([]).or_failed().map(drop)
}

/// Returns the size that the file will have after the commit.
fn used(transaction: &Connection) -> Result<u64> {
    let mut statement = transaction.prepare_cached("PRAGMA freelist_count").or_failed()?;
    let free: u32 = statement.query_row([], |row| row.get(0)).or_failed()?;
    Ok(layout::size(transaction)?.saturating_sub(u64::from(free) * layout::PAGE))
}

fn remove_expired(transaction: &Connection) -> Result<()> {
    let sql = "DELETE FROM entries WHERE rowid IN (SELECT rowid FROM entries WHERE expires <= ?1 LIMIT ?2)";
    transaction.prepare_cached(sql).or_failed()?.execute((now(), MAX_EXPIRED)).or_failed().map(drop)
}

fn write_failed(cause: impl std::fmt::Display) -> Error {
    Error::failed("commit a write", cause.to_string())
}
