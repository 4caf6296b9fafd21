//! The durable checkpoint: the state after one log entry, in one file, written outside the apply path.
//!
//! It holds the newest version of every object, the watch history as previous versions, the applied requests, and a
//! summary. It may lag behind the log by a second; the log is only purged up to it.

mod load;

use std::collections::BTreeMap;
use std::io;
use std::ops::Bound;
use std::path::Path;
use std::sync::Arc;

use ::redb::{Database, TableDefinition, WriteTransaction};
use api::meta::Key;
use api::record::Record;
use api::view::Event;
use seam::Disk;
use std_ext::CollectBTree;
use tokio::sync::oneshot;

use crate::database::{self, redb_error};
use crate::format::{self, FormerCluster, LogEnd, Members, Position, StoredPast, StoredRecord, StoredRequest, Summary};
use crate::log::DurableEnd;
use crate::shared_state::{CheckpointDelta, DeltaContents, SharedState};

/// Cache for pages of the file, in bytes. It holds the inner nodes of redb's trees; the objects are in our own memory
/// anyway.
const CACHE_BYTES: usize = 4 << 20;

const OBJECTS: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("objects");
const HISTORY: TableDefinition<'_, (u64, u32), &[u8]> = TableDefinition::new("history");
const REQUESTS: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("requests");
const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("meta");
const SUMMARY: &str = "summary";
const LOG_END: &str = "log end";
const FORMER_CLUSTER: &str = "former cluster";

/// The open checkpoint file.
#[derive(Debug)]
pub(crate) struct Checkpoint {
    database: Database,
    summary: Summary,
    /// Number of the next request to write.
    requests_next: u64,
    /// The end of the log, which every checkpoint records so that a truncated or stale log is detected.
    log_end: DurableEnd,
    former_cluster: Option<FormerCluster>,
}

/// The point in the log that a checkpoint covers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CheckpointPosition {
    /// The last log entry that is included.
    pub(crate) applied: Option<Position>,
    /// The members as of that entry.
    pub(crate) members: Members,
}

/// A request for a checkpoint of everything applied so far; answered once it is durable.
pub(crate) type CheckpointRequest = oneshot::Sender<io::Result<CheckpointPosition>>;

impl Checkpoint {
    /// Creates the file with an empty state.
    pub(crate) fn create(disk: &Disk, path: &Path, summary: &Summary) -> io::Result<()> {
        database::create(disk, path, |database| {
            let transaction = database.begin_write().map_err(redb_error)?;
            write_summary(&transaction, summary)?;
            drop(transaction.open_table(OBJECTS).map_err(redb_error)?);
            drop(transaction.open_table(HISTORY).map_err(redb_error)?);
            drop(transaction.open_table(REQUESTS).map_err(redb_error)?);
            transaction.commit().map_err(redb_error)
        })
    }

    /// The metadata beside the tables.
    pub(crate) fn summary(&self) -> &Summary {
        &self.summary
    }

    /// The end of the log when the checkpoint was written, or since [`Self::follow_log`] its current one.
    pub(crate) fn log_end(&self) -> LogEnd {
        self.log_end.get()
    }

    /// Makes later checkpoints record the end of this log.
    pub(crate) fn follow_log(&mut self, end: DurableEnd) {
        self.log_end = end;
    }

    /// The cluster before the last reset, if there was one.
    pub(crate) fn former_cluster(&self) -> Option<&FormerCluster> {
        self.former_cluster.as_ref()
    }

    /// Sets the former cluster that the next checkpoint records.
    pub(crate) fn set_former_cluster(&mut self, former: Option<FormerCluster>) {
        self.former_cluster = former;
    }

    /// Writes one checkpoint for all requests. An error is final: it is recorded in the shared state, and no retry
    /// follows.
    pub(crate) fn handle_requests(&mut self, shared: &SharedState, requests: Vec<CheckpointRequest>) {
        let result = match shared.failure() {
            Some(reason) => Err(reason),
            None => self.write(shared).map_err(|error| {
                let reason = format!("cannot write the checkpoint: {error}");
                tracing::error!(%error, "cannot write the checkpoint; stopping this member");
                shared.fail(reason.clone());
                reason
            }),
        };
        for request in requests {
            let position = CheckpointPosition { applied: self.summary.applied, members: self.summary.members.clone() };
            let response = result.clone().map(|()| position).map_err(io::Error::other);
            if request.send(response).is_err() {
                tracing::debug!("checkpoint written; the requester is gone");
            }
        }
    }

    /// Writes the changes since the last checkpoint.
    pub(crate) fn write(&mut self, shared: &SharedState) -> io::Result<()> {
        match shared.take_delta(self.requests_next) {
            Some(delta) => self.commit(delta),
            None => Ok(()),
        }
    }

    fn commit(&mut self, delta: CheckpointDelta) -> io::Result<()> {
        let floor_moved = delta.history_floor != self.summary.history_floor;
        self.summary = Summary {
            applied: delta.applied,
            members: delta.members,
            revision: delta.revision,
            epoch: delta.epoch,
            history_floor: delta.history_floor,
            requests_forgotten: delta.requests_forgotten,
            ..self.summary.clone()
        };
        let transaction = self.begin()?;
        match &delta.contents {
            DeltaContents::Events(events) => {
                write_objects(&transaction, events)?;
                self.write_history(&transaction, events)?;
            }
            DeltaContents::Everything(view, events) => {
                clear(&transaction)?;
                let mut objects = transaction.open_table(OBJECTS).map_err(redb_error)?;
                for record in view.iter() {
                    put_object(&mut objects, record)?;
                }
                drop(objects);
                self.write_history(&transaction, events)?;
            }
        }
        if floor_moved {
            let mut history = transaction.open_table(HISTORY).map_err(redb_error)?;
            history.retain_in(..=(self.summary.history_floor.0, u32::MAX), |_, _| false).map_err(redb_error)?;
        }
        {
            let mut table = transaction.open_table(REQUESTS).map_err(redb_error)?;
            for (number, request, revision) in &delta.requests {
                let stored = StoredRequest { request: request.0, revision: *revision };
                table.insert(number, &*format::seal(format::REQUEST, &stored)?).map_err(redb_error)?;
                self.requests_next = self.requests_next.max(number + 1);
            }
            table.retain_in(..self.summary.requests_forgotten, |_, _| false).map_err(redb_error)?;
        }
        write_summary(&transaction, &self.summary)?;
        self.write_local_metadata(&transaction)?;
        transaction.commit().map_err(redb_error)
    }

    /// Writes the metadata that is not replicated.
    fn write_local_metadata(&self, transaction: &WriteTransaction) -> io::Result<()> {
        let mut meta = transaction.open_table(META).map_err(redb_error)?;
        meta.insert(LOG_END, &*format::seal(format::LOG_END, &self.log_end())?).map_err(redb_error)?;
        if let Some(former) = &self.former_cluster {
            meta.insert(FORMER_CLUSTER, &*format::seal(format::FORMER_CLUSTER, former)?).map_err(redb_error)?;
        }
        Ok(())
    }

    /// Begins a transaction after which the file opens quickly even after a power cut.
    fn begin(&self) -> io::Result<WriteTransaction> {
        let mut transaction = self.database.begin_write().map_err(redb_error)?;
        transaction.set_quick_repair(true);
        Ok(transaction)
    }

    fn write_history(&self, transaction: &WriteTransaction, events: &[Event]) -> io::Result<()> {
        let mut history = transaction.open_table(HISTORY).map_err(redb_error)?;
        // Revisions only grow, and appending through a cursor needs no search for each row.
        let mut end = history.upper_bound_mut(Bound::<(u64, u32)>::Unbounded).map_err(redb_error)?;
        let mut nth = 0;
        let mut revision = None;
        for event in events.iter().filter(|event| event.revision > self.summary.history_floor) {
            nth = if revision == Some(event.revision) { nth + 1 } else { 0 };
            revision = Some(event.revision);
            let Some(key) = event.key() else { continue };
            let before = event.before.as_deref().map(StoredRecord::new);
            let past = StoredPast { key: key.clone(), before };
            let row = (event.revision.0, nth);
            end.insert_before(row, &*format::seal_at(format::PAST, &row_key(row), &past)?).map_err(redb_error)?;
        }
        end.close().map_err(redb_error)
    }
}

/// Key of a history row, as its checksum covers it.
fn row_key((revision, nth): (u64, u32)) -> Vec<u8> {
    [&revision.to_le_bytes()[..], &nth.to_le_bytes()].concat()
}

fn write_summary(transaction: &WriteTransaction, summary: &Summary) -> io::Result<()> {
    let mut meta = transaction.open_table(META).map_err(redb_error)?;
    meta.insert(SUMMARY, &*format::seal(format::SUMMARY, summary)?).map_err(redb_error)?;
    Ok(())
}

fn clear(transaction: &WriteTransaction) -> io::Result<()> {
    transaction.open_table(OBJECTS).map_err(redb_error)?.retain(|_, _| false).map_err(redb_error)?;
    transaction.open_table(HISTORY).map_err(redb_error)?.retain(|_, _| false).map_err(redb_error)?;
    transaction.open_table(REQUESTS).map_err(redb_error)?.retain(|_, _| false).map_err(redb_error)
}

/// Writes the last version of every object that the events touch, in key order.
fn write_objects(transaction: &WriteTransaction, events: &[Event]) -> io::Result<()> {
    let last: BTreeMap<&Key, Option<&Arc<Record>>> =
        events.iter().filter_map(|event| Some((event.key()?, event.after.as_ref()))).collect_btree();
    let mut objects = transaction.open_table(OBJECTS).map_err(redb_error)?;
    for (key, record) in last {
        match record {
            Some(record) => put_object(&mut objects, record)?,
            None => drop(objects.remove(key.as_str()).map_err(redb_error)?),
        }
    }
    Ok(())
}

fn put_object(objects: &mut ::redb::Table<'_, &str, &[u8]>, record: &Record) -> io::Result<()> {
    let sealed = format::seal_at(format::RECORD, record.key.as_str().as_bytes(), &StoredRecord::new(record))?;
    objects.insert(record.key.as_str(), &*sealed).map_err(redb_error)?;
    Ok(())
}

#[cfg(test)]
mod tests;
