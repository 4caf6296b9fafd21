//! A key-value store in a Redis database. Keys and values are stored unchanged, as Spin stores them.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use redis::{Cmd, cmd};
use sha2::{Digest, Sha256};

use super::{Entry, KeyPage, KeyValueStore, PAGE_SIZE, Precondition};
use crate::messaging::escape_glob;
use crate::redis::RedisClient;
use crate::{Error, Result};

/// Script that runs `SET` with its further arguments if the key has the value of its first argument.
const SET_IF_EQUAL: &str =
    "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('SET', KEYS[1], unpack(ARGV, 2)) end";

/// A key-value store in a Redis database.
pub(crate) struct RedisStore(pub(crate) Arc<RedisClient>);

#[async_trait]
impl KeyValueStore for RedisStore {
    async fn get(&self, key: &str) -> Result<Option<Vec<u8>>> {
        self.0.query(cmd("GET").arg(key)).await
    }

    async fn entry(&self, key: &str) -> Result<Option<Entry>> {
        Ok(self.get(key).await?.map(|value| Entry { version: version(&value), value }))
    }

    async fn set(&self, key: &str, value: Vec<u8>, ttl: Option<Duration>) -> Result<()> {
        self.0.query(expire(cmd("SET").arg(key).arg(value), ttl)).await
    }

    async fn set_if(&self, key: &str, value: Vec<u8>, ttl: Option<Duration>, condition: Precondition) -> Result<bool> {
        let mut command = Cmd::new();
        match condition {
            Precondition::Absent => command.arg("SET").arg(key).arg(value).arg("NX"),
            Precondition::Version(expected) => {
                let current = self.get(key).await?.filter(|current| version(current) == expected);
                let Some(current) = current else { return Ok(false) };
                command.arg("EVAL").arg(SET_IF_EQUAL).arg(1).arg(key).arg(current).arg(value)
            }
        };
        let status: Option<String> = self.0.query(expire(&mut command, ttl)).await?;
        Ok(status.is_some())
    }

    async fn delete(&self, key: &str) -> Result<()> {
        self.0.query(cmd("DEL").arg(key)).await
    }

    async fn exists(&self, key: &str) -> Result<bool> {
        self.0.query(cmd("EXISTS").arg(key)).await
    }

    async fn keys(&self, prefix: &str, cursor: Option<String>) -> Result<KeyPage> {
        let cursor = cursor.map_or(Ok(0), |cursor| cursor.parse::<u64>());
        let cursor = cursor.map_err(|_| Error::InvalidArgument("the cursor is invalid".to_owned()))?;
        let pattern = escape_glob(prefix) + "*";
        let mut scan = cmd("SCAN");
        scan.arg(cursor).arg("MATCH").arg(pattern).arg("COUNT").arg(PAGE_SIZE);

        let (next, keys): (u64, Vec<Vec<u8>>) = self.0.query(&scan).await?;
        // Other clients can store keys that are not text, which no guest can name.
        let keys = keys.into_iter().filter_map(|key| String::from_utf8(key).ok()).collect();
        Ok(KeyPage { keys, cursor: (next != 0).then(|| next.to_string()) })
    }

    async fn increment(&self, key: &str, delta: i64) -> Result<i64> {
        self.0.query(cmd("INCRBY").arg(key).arg(delta)).await
    }

    async fn get_many(&self, keys: &[String]) -> Result<Vec<Option<Vec<u8>>>> {
        if keys.is_empty() { Ok(Vec::new()) } else { self.0.query(cmd("MGET").arg(keys)).await }
    }

    async fn set_many(&self, entries: Vec<(String, Vec<u8>)>) -> Result<()> {
        if entries.is_empty() { Ok(()) } else { self.0.query(cmd("MSET").arg(entries)).await }
    }

    async fn delete_many(&self, keys: &[String]) -> Result<()> {
        if keys.is_empty() { Ok(()) } else { self.0.query(cmd("DEL").arg(keys)).await }
    }
}

/// Returns the version of a value. Redis keeps none, so it is a digest.
fn version(value: &[u8]) -> String {
    hex::encode(Sha256::digest(value))
}

/// Adds the option of `SET` for a TTL.
fn expire(command: &mut Cmd, ttl: Option<Duration>) -> &mut Cmd {
    match ttl {
        Some(ttl) => command.arg("PX").arg(ttl.as_millis().max(1).to_string()),
        None => command,
    }
}
