//! Key-value stores in the catalog.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use rusqlite::{Connection, OptionalExtension};

use super::catalog::{Catalog, SMALL_VALUE, WriteKind};
use super::{OrFailed, check_length, now};
use crate::key_value::{Entry, KeyPage, KeyValueStore, MAX_KEY, MAX_VALUE, PAGE_SIZE, Precondition};
use crate::{Error, Result};

/// Maximum length of a value that is read on the runtime thread.
const MAX_INLINE_VALUE: u32 = 64 << 10;

/// One key-value store.
pub(super) struct Bucket {
    catalog: Arc<Catalog>,
    label: Arc<str>,
}

/// The version of an entry, and its value unless that is longer than was asked for.
type StoredValue = Option<(i64, Option<Vec<u8>>)>;

impl Bucket {
    pub(super) fn new(catalog: Arc<Catalog>, label: &str) -> Self {
        Self { catalog, label: label.into() }
    }

    async fn find(&self, key: &str, max_length: u32) -> Result<StoredValue> {
        check_length("key", key.len(), MAX_KEY)?;
        let inline_length = max_length.min(MAX_INLINE_VALUE);
        match self.catalog.read_inline(|connection| find(connection, &self.label, key, inline_length)) {
            Some(Some((_, None))) if inline_length < max_length => {}
            Some(found) => return Ok(found),
            None => {}
        }

        let (label, key) = (Arc::clone(&self.label), key.to_owned());
        self.catalog.read(move |connection| find(connection, &label, &key, max_length).or_failed()).await
    }

    /// Writes a value of at most `length` bytes with one statement. `change` gets the transaction, the label and the key.
    async fn change<T: Send + 'static>(
        &self,
        key: &str,
        length: usize,
        change: impl FnOnce(&Connection, &str, &str) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let (label, key) = (Arc::clone(&self.label), key.to_owned());
        let kind = if length <= SMALL_VALUE { WriteKind::SmallEntry } else { WriteKind::Insert };
        self.catalog.write(kind, move |transaction| change(transaction, &label, &key)).await
    }
}

#[async_trait]
impl KeyValueStore for Bucket {
    async fn get(&self, key: &str) -> Result<Option<Vec<u8>>> {
        Ok(self.find(key, u32::MAX).await?.and_then(|(_, value)| value))
    }

    async fn entry(&self, key: &str) -> Result<Option<Entry>> {
        let found = self.find(key, u32::MAX).await?;
        Ok(found.map(|(version, value)| Entry { value: value.unwrap_or_default(), version: version.to_string() }))
    }

    async fn set(&self, key: &str, value: Vec<u8>, ttl: Option<Duration>) -> Result<()> {
        self.change(key, value.len(), move |transaction, label, key| put(transaction, label, key, &value, ttl)).await
    }

    async fn set_if(&self, key: &str, value: Vec<u8>, ttl: Option<Duration>, condition: Precondition) -> Result<bool> {
        self.change(key, value.len(), move |transaction, label, key| {
            let current = find(transaction, label, key, 0).or_failed()?;
            if condition != current.map_or(Precondition::Absent, |found| Precondition::Version(found.0.to_string())) {
                return Ok(false);
            }
            put(transaction, label, key, &value, ttl).map(|()| true)
        })
        .await
    }

    async fn delete(&self, key: &str) -> Result<()> {
        self.delete_many(&[key.to_owned()]).await
    }

    async fn exists(&self, key: &str) -> Result<bool> {
        Ok(self.find(key, 0).await?.is_some())
    }

    async fn keys(&self, prefix: &str, cursor: Option<String>) -> Result<KeyPage> {
        let (label, prefix) = (Arc::clone(&self.label), prefix.to_owned());
        self.catalog.read(move |connection| page(connection, &label, &prefix, cursor.as_deref()).or_failed()).await
    }

    async fn increment(&self, key: &str, delta: i64) -> Result<i64> {
        self.change(key, SMALL_VALUE, move |transaction, label, key| {
            let invalid = |reason: &str| Error::InvalidArgument(format!("cannot increment {key:?}: {reason}"));
            let found = find(transaction, label, key, MAX_INLINE_VALUE).or_failed()?;
            let number = |value: Vec<u8>| String::from_utf8(value).ok()?.parse::<i64>().ok();
            let current = found.as_ref().map_or(Some(0), |(_, value)| value.clone().and_then(number));
            let current = current.ok_or_else(|| invalid("its value is not a decimal number"))?;
            let sum = current.checked_add(delta).ok_or_else(|| invalid("the sum does not fit into 64 bits"))?;

            let text = sum.to_string().into_bytes();
            if found.is_none() {
                return put(transaction, label, key, &text, None).map(|()| sum);
            }
            // The counter keeps its expiration.
            let sql = "UPDATE entries SET version = random(), value = ?3 WHERE label = ?1 AND key = ?2";
            transaction.prepare_cached(sql).or_failed()?.execute((label, key, text)).or_failed().map(|_| sum)
        })
        .await
    }

    async fn set_many(&self, entries: Vec<(String, Vec<u8>)>) -> Result<()> {
        let label = Arc::clone(&self.label);
        let change = move |transaction: &Connection| {
            entries.iter().try_for_each(|(key, value)| put(transaction, &label, key, value, None))
        };
        self.catalog.write(WriteKind::Insert, change).await
    }

    async fn delete_many(&self, keys: &[String]) -> Result<()> {
        let (label, keys) = (Arc::clone(&self.label), keys.to_vec());
        let change = move |transaction: &Connection| {
            let sql = "DELETE FROM entries WHERE label = ?1 AND key = ?2";
            let mut statement = transaction.prepare_cached(sql).or_failed()?;
            keys.iter().try_for_each(|key| statement.execute((&*label, key)).map(drop)).or_failed()
        };
        self.catalog.write(WriteKind::Delete, change).await
    }
}

pub(super) fn find(connection: &Connection, label: &str, key: &str, max_length: u32) -> rusqlite::Result<StoredValue> {
    let sql = "SELECT version, CASE WHEN length(value) <= ?4 THEN value END FROM entries
        WHERE label = ?1 AND key = ?2 AND (expires IS NULL OR expires > ?3)";
    let mut statement = connection.prepare_cached(sql)?;
    statement.query_row((label, key, now(), max_length), |row| Ok((row.get(0)?, row.get(1)?))).optional()
}

pub(super) fn put(transaction: &Connection, label: &str, key: &str, value: &[u8], ttl: Option<Duration>) -> Result<()> {
    check_length("key", key.len(), MAX_KEY)?;
    check_length("value", value.len(), MAX_VALUE)?;

    let expires = ttl.map(|ttl| now().saturating_add(i64::try_from(ttl.as_millis()).unwrap_or(i64::MAX)));
    let sql = "INSERT INTO entries VALUES (?1, ?2, random(), ?3, ?4) ON CONFLICT (label, key)
        DO UPDATE SET version = excluded.version, expires = excluded.expires, value = excluded.value";
    transaction.prepare_cached(sql).or_failed()?.execute((label, key, expires, value)).or_failed().map(drop)
}

/// Lists keys. The cursor is the first key of the page.
fn page(connection: &Connection, label: &str, prefix: &str, cursor: Option<&str>) -> rusqlite::Result<KeyPage> {
    let sql = "SELECT key FROM entries
        WHERE label = ?1 AND key >= ?2 AND (expires IS NULL OR expires > ?3) ORDER BY key";
    let mut statement = connection.prepare_cached(sql)?;
    let first = cursor.unwrap_or_default().max(prefix);

    let mut page = KeyPage::default();
    for key in statement.query_map((label, first, now()), |row| row.get::<_, String>(0))? {
        let key = key?;
        if !key.starts_with(prefix) {
            break;
        }
        if page.keys.len() == PAGE_SIZE {
            page.cursor = Some(key);
            break;
        }
        page.keys.push(key);
    }
    Ok(page)
}
