//! A key-value store in an SQLite file with Spin's table. The table has no versions, so that of an entry is a hash.

use std::time::Duration;

use async_trait::async_trait;
use sha2::{Digest, Sha256};

use crate::default_store::embedded::check_length;
use crate::key_value::{Entry, KeyPage, KeyValueStore, MAX_KEY, MAX_VALUE, PAGE_SIZE, Precondition};
use crate::sql::{SqliteConnection, SqliteResult, SqliteValue};
use crate::{Error, Result};

const SCHEMA: &str = "CREATE TABLE IF NOT EXISTS spin_key_value (
    store TEXT NOT NULL, key TEXT NOT NULL, value BLOB NOT NULL, PRIMARY KEY (store, key))";

/// Maximum number of attempts to increment a key that others change at the same time.
const MAX_ATTEMPTS: usize = 1000;

/// One key-value store of a file.
pub(super) struct FileBucket {
    connection: Box<dyn SqliteConnection>,
    label: String,
    /// Keeps the instances of one container from making each other retry.
    increments: tokio::sync::Mutex<()>,
}

impl FileBucket {
    pub(super) async fn open(connection: Box<dyn SqliteConnection>, label: &str) -> Result<Self> {
        connection.execute(SCHEMA.to_owned(), Vec::new()).await?;
        Ok(Self { connection, label: label.to_owned(), increments: tokio::sync::Mutex::default() })
    }

    /// Runs a statement whose parameters are the label, the key and the values.
    async fn run(&self, sql: &str, key: &str, values: Vec<Vec<u8>>) -> Result<SqliteResult> {
        check_length("key", key.len(), MAX_KEY)?;
        values.iter().try_for_each(|value| check_length("value", value.len(), MAX_VALUE))?;

        let names = [self.label.clone(), key.to_owned()].map(SqliteValue::Text);
        let parameters = names.into_iter().chain(values.into_iter().map(SqliteValue::Blob)).collect();
        self.connection.execute(sql.to_owned(), parameters).await
    }

    /// Sets a key if it still has the value `old`, and returns whether it did.
    async fn swap(&self, key: &str, old: Option<Vec<u8>>, new: Vec<u8>) -> Result<bool> {
        let sql = match old {
            None => "INSERT OR IGNORE INTO spin_key_value VALUES (?1, ?2, ?3)",
            Some(_) => {
                "UPDATE spin_key_value SET value = ?3 WHERE store = ?1 AND key = ?2 AND CAST(value AS BLOB) = ?4"
            }
        };
        Ok(self.run(sql, key, [new].into_iter().chain(old).collect()).await?.changes > 0)
    }
}

#[async_trait]
impl KeyValueStore for FileBucket {
    async fn get(&self, key: &str) -> Result<Option<Vec<u8>>> {
        let sql = "SELECT CAST(value AS BLOB) FROM spin_key_value WHERE store = ?1 AND key = ?2";
        match self.run(sql, key, Vec::new()).await?.rows.into_iter().flatten().next() {
            Some(SqliteValue::Blob(value)) => Ok(Some(value)),
            _ => Ok(None),
        }
    }

    async fn entry(&self, key: &str) -> Result<Option<Entry>> {
        Ok(self.get(key).await?.map(|value| Entry { version: hex::encode(Sha256::digest(&value)), value }))
    }

    async fn set(&self, key: &str, value: Vec<u8>, ttl: Option<Duration>) -> Result<()> {
        refuse_expiration(ttl)?;
        self.run("INSERT OR REPLACE INTO spin_key_value VALUES (?1, ?2, ?3)", key, vec![value]).await.map(drop)
    }

    async fn set_if(&self, key: &str, value: Vec<u8>, ttl: Option<Duration>, condition: Precondition) -> Result<bool> {
        refuse_expiration(ttl)?;
        let Precondition::Version(version) = condition else { return self.swap(key, None, value).await };
        match self.entry(key).await? {
            Some(entry) if entry.version == version => self.swap(key, Some(entry.value), value).await,
            _ => Ok(false),
        }
    }

    async fn delete(&self, key: &str) -> Result<()> {
        self.run("DELETE FROM spin_key_value WHERE store = ?1 AND key = ?2", key, Vec::new()).await.map(drop)
    }

    async fn exists(&self, key: &str) -> Result<bool> {
        let sql = "SELECT 1 FROM spin_key_value WHERE store = ?1 AND key = ?2";
        Ok(!self.run(sql, key, Vec::new()).await?.rows.is_empty())
    }

    async fn keys(&self, prefix: &str, cursor: Option<String>) -> Result<KeyPage> {
        // The cursor is the first key of the next page.
        let sql =
            format!("SELECT key FROM spin_key_value WHERE store = ?1 AND key >= ?2 ORDER BY key LIMIT {PAGE_SIZE} + 1");
        let rows = self.run(&sql, cursor.as_deref().unwrap_or_default().max(prefix), Vec::new()).await?.rows;

        let mut keys = rows.into_iter().flatten().filter_map(|key| match key {
            SqliteValue::Text(key) if key.starts_with(prefix) => Some(key),
            _ => None,
        });
        Ok(KeyPage { keys: keys.by_ref().take(PAGE_SIZE).collect(), cursor: keys.next() })
    }

    async fn increment(&self, key: &str, delta: i64) -> Result<i64> {
        let invalid = |reason: &str| Error::InvalidArgument(format!("cannot increment {key:?}: {reason}"));
        let _turn = self.increments.lock().await;
        for _ in 0..MAX_ATTEMPTS {
            let old = self.get(key).await?;
            let current = old.as_deref().map_or(Some(0_i64), |value| str::from_utf8(value).ok()?.parse().ok());
            let current = current.ok_or_else(|| invalid("its value is not a decimal number"))?;
            let sum = current.checked_add(delta).ok_or_else(|| invalid("the sum does not fit into 64 bits"))?;
            if self.swap(key, old, sum.to_string().into_bytes()).await? {
                return Ok(sum);
            }
        }
        Err(Error::failed(format!("increment {key:?}"), "others keep changing it; try again"))
    }
}

fn refuse_expiration(ttl: Option<Duration>) -> Result<()> {
    let message = "keys in a file cannot expire: use the default store or Redis";
    ttl.map_or(Ok(()), |_| Err(Error::InvalidArgument(message.to_owned())))
}
