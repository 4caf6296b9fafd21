//! Loads a checkpoint into memory.

use std::io;
use std::path::Path;
use std::sync::Arc;

use ::redb::{ReadTransaction, ReadableDatabase, ReadableTable};
use api::meta::{Key, Revision};
use api::view::View;
use seam::Disk;
use serde::de::DeserializeOwned;

use super::{CACHE_BYTES, Checkpoint, FORMER_CLUSTER, HISTORY, LOG_END, META, OBJECTS, REQUESTS, SUMMARY, row_key};
use crate::command::RequestId;
use crate::database::{self, redb_error};
use crate::format::{self, StoredFormat, StoredPast, StoredRecord, StoredRequest, Summary};
use crate::full_state::FullState;
use crate::log::DurableEnd;
use crate::requests::AppliedRequests;

impl Checkpoint {
    /// Opens the file and reads it completely.
    ///
    /// # Errors
    /// Any I/O error; `InvalidData` if the file is damaged.
    pub(crate) fn open(disk: &Disk, path: &Path) -> io::Result<(Self, FullState)> {
        let database = database::open(disk, path, CACHE_BYTES)?;
        let transaction = database.begin_read().map_err(redb_error)?;
        let summary = read_summary(&transaction)?;
        let view = read_objects(&transaction)?;
        let requests = read_requests(&transaction, &summary)?;
        let full_state = FullState::assemble(&summary, view, read_history(&transaction)?, requests)?;
        let requests_next = full_state.state.requests.next();
        let log_end = DurableEnd::new(read_meta(&transaction, LOG_END, format::LOG_END)?.unwrap_or_default());
        let former_cluster = read_meta(&transaction, FORMER_CLUSTER, format::FORMER_CLUSTER)?;
        Ok((Self { database, summary, requests_next, log_end, former_cluster }, full_state))
    }
}

fn read_summary(transaction: &ReadTransaction) -> io::Result<Summary> {
    let missing = || io::Error::new(io::ErrorKind::InvalidData, "a checkpoint without its summary");
    read_meta(transaction, SUMMARY, format::SUMMARY)?.ok_or_else(missing)
}

fn read_meta<T: DeserializeOwned>(
    transaction: &ReadTransaction,
    key: &str,
    stored: StoredFormat,
) -> io::Result<Option<T>> {
    let meta = transaction.open_table(META).map_err(redb_error)?;
    let sealed = meta.get(key).map_err(redb_error)?;
    Ok(sealed.map(|sealed| format::unseal(stored, sealed.value())).transpose()?)
}

fn read_objects(transaction: &ReadTransaction) -> io::Result<View> {
    let mut view = View::new();
    for row in transaction.open_table(OBJECTS).map_err(redb_error)?.iter().map_err(redb_error)? {
        let (key, sealed) = row.map_err(redb_error)?;
        let record: StoredRecord = format::unseal_at(format::RECORD, key.value().as_bytes(), sealed.value())?;
        let key = Key::parse(key.value()).map_err(invalid)?;
        view.put(Arc::new(record.into_record(key)?));
    }
    Ok(view)
}

/// The rows of the history, newest first.
fn read_history(transaction: &ReadTransaction) -> io::Result<impl Iterator<Item = io::Result<(Revision, StoredPast)>>> {
    let rows = transaction.open_table(HISTORY).map_err(redb_error)?.range_owned(..).map_err(redb_error)?.rev();
    Ok(rows.map(|row| {
        let (row, sealed) = row.map_err(redb_error)?;
        let past = format::unseal_at(format::PAST, &row_key(row.value()), sealed.value())?;
        Ok((Revision(row.value().0), past))
    }))
}

fn read_requests(transaction: &ReadTransaction, summary: &Summary) -> io::Result<AppliedRequests> {
    let mut requests = AppliedRequests::new(summary.requests_max, summary.requests_forgotten);
    for row in transaction.open_table(REQUESTS).map_err(redb_error)?.iter().map_err(redb_error)? {
        let (_, sealed) = row.map_err(redb_error)?;
        let StoredRequest { request, revision } = format::unseal(format::REQUEST, sealed.value())?;
        requests.push(RequestId(request), revision);
    }
    Ok(requests)
}

fn invalid(error: impl std::error::Error + Send + Sync + 'static) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}
