//! Key-value stores on the store's server.

use std::time::Duration;

use async_trait::async_trait;

use super::{Client, unexpected};
use crate::Result;
use crate::default_store::protocol::{KeyValueOperation, Operation, StoreResult};
use crate::key_value::{Entry, KeyPage, KeyValueStore, Precondition};

/// Maximum number of keys in one request.
const BATCH_KEYS: usize = 1000;

/// Maximum size of the keys and values in a request that has several.
const BATCH_BYTES: usize = 4 << 20;

/// Number of keys that are read at once.
const PARALLEL_READS: usize = 8;

/// One key-value store.
pub(super) struct Bucket {
    pub(super) client: Client,
    pub(super) label: String,
}

impl Bucket {
    async fn call(&self, operation: KeyValueOperation) -> Result<StoreResult> {
        self.client.call(Operation::KeyValue { label: self.label.clone(), operation }).await
    }
}

#[async_trait]
impl KeyValueStore for Bucket {
    async fn get(&self, key: &str) -> Result<Option<Vec<u8>>> {
        Ok(self.entry(key).await?.map(|entry| entry.value))
    }

    async fn entry(&self, key: &str) -> Result<Option<Entry>> {
        let StoreResult::Entry(entry) = self.call(KeyValueOperation::Entry(key.to_owned())).await? else {
            return Err(unexpected());
        };
        Ok(entry.map(|(value, version)| Entry { value: value.into(), version }))
    }

    async fn set(&self, key: &str, value: Vec<u8>, ttl: Option<Duration>) -> Result<()> {
        self.call(KeyValueOperation::Set { key: key.to_owned(), value: value.into(), ttl, condition: None }).await?;
        Ok(())
    }

    async fn set_if(&self, key: &str, value: Vec<u8>, ttl: Option<Duration>, condition: Precondition) -> Result<bool> {
        let set = KeyValueOperation::Set { key: key.to_owned(), value: value.into(), ttl, condition: Some(condition) };
        if let StoreResult::Bool(was_set) = self.call(set).await? { Ok(was_set) } else { Err(unexpected()) }
    }

    async fn delete(&self, key: &str) -> Result<()> {
        self.delete_many(&[key.to_owned()]).await
    }

    async fn exists(&self, key: &str) -> Result<bool> {
        let answer = self.call(KeyValueOperation::Exists(key.to_owned())).await?;
        if let StoreResult::Bool(exists) = answer { Ok(exists) } else { Err(unexpected()) }
    }

    async fn keys(&self, prefix: &str, cursor: Option<String>) -> Result<KeyPage> {
        let answer = self.call(KeyValueOperation::Keys { prefix: prefix.to_owned(), cursor }).await?;
        if let StoreResult::Keys(page) = answer { Ok(page) } else { Err(unexpected()) }
    }

    async fn increment(&self, key: &str, delta: i64) -> Result<i64> {
        let answer = self.call(KeyValueOperation::Increment(key.to_owned(), delta)).await?;
        if let StoreResult::Counter(sum) = answer { Ok(sum) } else { Err(unexpected()) }
    }

    async fn get_many(&self, keys: &[String]) -> Result<Vec<Option<Vec<u8>>>> {
        let mut values = Vec::with_capacity(keys.len());
        for keys in keys.chunks(PARALLEL_READS) {
            let reads: Vec<_> = keys.iter().map(|key| self.get(key)).collect();
            values.extend(futures::future::try_join_all(reads).await?);
        }
        Ok(values)
    }

    async fn set_many(&self, entries: Vec<(String, Vec<u8>)>) -> Result<()> {
        let (mut batch, mut size) = (Vec::new(), 0);
        for (key, value) in entries {
            let length = key.len() + value.len();
            if batch.len() == BATCH_KEYS || (!batch.is_empty() && size + length > BATCH_BYTES) {
                self.call(KeyValueOperation::SetMany(std::mem::take(&mut batch))).await?;
                size = 0;
            }
            size += length;
            batch.push((key, value.into()));
        }
        self.call(KeyValueOperation::SetMany(batch)).await.map(drop)
    }

    async fn delete_many(&self, keys: &[String]) -> Result<()> {
        for keys in keys.chunks(BATCH_KEYS) {
            self.call(KeyValueOperation::DeleteMany(keys.to_vec())).await?;
        }
        Ok(())
    }
}
