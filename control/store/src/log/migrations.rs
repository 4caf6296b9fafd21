//! The log of format 1, a redb database that builds before release 0.1.0 wrote. It is converted when it is first opened.

use std::io;
use std::path::Path;

use redb::{ReadableDatabase, ReadableTable, TableDefinition};
use seam::Disk;

use super::LogContents;
use crate::database::{self, redb_error};
use crate::format::{self, LOG_META};

/// Page cache while it is read, in bytes.
const CACHE_BYTES: usize = 4 << 20;

const ENTRIES: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("entries");
const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("meta");

/// Reads the complete log.
pub(super) fn read_format_1(disk: &Disk, path: &Path) -> io::Result<LogContents> {
    let database = database::open(disk, path, CACHE_BYTES)?;
    let transaction = database.begin_read().map_err(redb_error)?;
    let entries = transaction.open_table(ENTRIES).map_err(redb_error)?;
    let meta = transaction.open_table(META).map_err(redb_error)?;
    let mut contents = LogContents::default();
    for entry in entries.iter().map_err(redb_error)? {
        let (index, sealed) = entry.map_err(redb_error)?;
        contents.entries.insert(index.value(), sealed.value().to_vec().into());
    }
    if let Some(sealed) = meta.get("ballot").map_err(redb_error)? {
        contents.metadata.ballot = format::unseal(LOG_META, sealed.value())?;
    }
    if let Some(sealed) = meta.get("committed").map_err(redb_error)? {
        contents.metadata.committed = format::unseal(LOG_META, sealed.value())?;
    }
    if let Some(sealed) = meta.get("purged").map_err(redb_error)? {
        contents.metadata.purged = Some(format::unseal(LOG_META, sealed.value())?);
    }
    Ok(contents)
}
