//! Key-value stores.

pub(crate) mod nats;
pub(crate) mod redis;

use std::time::Duration;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};

use crate::Result;

/// Maximum length of a key in bytes.
pub const MAX_KEY: usize = 4096;

/// Maximum length of a value in bytes.
pub const MAX_VALUE: usize = 16 << 20;

/// Approximate number of keys in a [`KeyPage`].
pub const PAGE_SIZE: usize = 1000;

/// A value with its version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The value.
    pub value: Vec<u8>,
    /// Opaque token that changes whenever the value does.
    pub version: String,
}

/// Condition for a write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Precondition {
    /// The key does not exist.
    Absent,
    /// The key exists with this [`Entry::version`].
    Version(String),
}

/// Part of a list of keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyPage {
    /// The keys. A page other than the last can be empty.
    pub keys: Vec<String>,
    /// Opaque position of the next page, if there is one.
    pub cursor: Option<String>,
}

/// A key-value store. A write is durable when it returns.
#[async_trait]
pub trait KeyValueStore: Send + Sync {
    /// Returns the value of a key.
    async fn get(&self, key: &str) -> Result<Option<Vec<u8>>>;

    /// Returns the value of a key with its version.
    async fn entry(&self, key: &str) -> Result<Option<Entry>>;

    /// Sets a key, which expires after `ttl`.
    async fn set(&self, key: &str, value: Vec<u8>, ttl: Option<Duration>) -> Result<()>;

    /// Sets a key atomically if the precondition holds, and returns whether it did.
    async fn set_if(&self, key: &str, value: Vec<u8>, ttl: Option<Duration>, condition: Precondition) -> Result<bool>;

    /// Deletes a key, if it exists.
    async fn delete(&self, key: &str) -> Result<()>;

    /// Whether a key exists.
    async fn exists(&self, key: &str) -> Result<bool>;

    /// Lists the keys that start with `prefix`, from the cursor of the previous page.
    async fn keys(&self, prefix: &str, cursor: Option<String>) -> Result<KeyPage>;

    /// Adds to a counter atomically, and returns the sum. A counter is a decimal number as text; a missing one is 0.
    async fn increment(&self, key: &str, delta: i64) -> Result<i64>;

    /// Returns the values of several keys, in their order.
    async fn get_many(&self, keys: &[String]) -> Result<Vec<Option<Vec<u8>>>> {
        let mut values = Vec::with_capacity(keys.len());
        for key in keys {
            values.push(self.get(key).await?);
        }
        Ok(values)
    }

    /// Sets several keys. After an error, some of them may be set.
    async fn set_many(&self, entries: Vec<(String, Vec<u8>)>) -> Result<()> {
        for (key, value) in entries {
            self.set(&key, value, None).await?;
        }
        Ok(())
    }

    /// Deletes several keys. After an error, some of them may be deleted.
    async fn delete_many(&self, keys: &[String]) -> Result<()> {
        for key in keys {
            self.delete(key).await?;
        }
        Ok(())
    }
}
