//! A key-value store in a bucket of NATS JetStream.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_nats::jetstream;
use async_nats::jetstream::context::KeyValueErrorKind;
use async_nats::jetstream::kv::{self, UpdateErrorKind};
use async_nats::jetstream::stream::{self, LastRawMessageErrorKind};
use async_trait::async_trait;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use futures::TryStreamExt;
use futures::future::BoxFuture;

use super::{Entry, KeyPage, KeyValueStore, PAGE_SIZE, Precondition};
use crate::connection_slot::{Connected, ConnectionSlot};
use crate::nats::{NatsConnection, NatsServer};
use crate::{Error, OPERATION_TIMEOUT, Result, with_timeout};

/// Maximum length of a key in bytes. By default, NATS closes a connection that sends a line of more than 4 KiB.
const MAX_KEY: usize = 2048;

/// Prefix of stored keys that are encoded in Base64, because NATS does not allow their characters.
const ENCODED: &str = "==";

/// Maximum number of attempts to change a key that others change at the same time.
const MAX_ATTEMPTS: usize = 1000;

/// Number of locks among which the keys are distributed.
const LOCKS: usize = 16;

/// A key-value store in a bucket, which is created if it does not exist when the container first uses it.
pub(crate) struct NatsStore {
    server: NatsServer,
    name: String,
    bucket: ConnectionSlot<Bucket>,
    was_opened: AtomicBool,
    /// Keep the instances of one container from making each other retry.
    locks: [tokio::sync::Mutex<()>; LOCKS],
}

struct Bucket {
    connection: NatsConnection,
    store: kv::Store,
}

impl Connected for Bucket {
    fn is_lost(&self) -> bool {
        self.connection.is_lost()
    }
}

/// The last operation on a key.
struct Revision {
    /// Its sequence number, or 0 if there was none.
    number: u64,
    value: Option<Vec<u8>>,
}

impl NatsStore {
    pub(crate) fn new(server: NatsServer, name: &str) -> Self {
        Self {
            server,
            name: name.to_owned(),
            bucket: ConnectionSlot::default(),
            was_opened: AtomicBool::new(false),
            locks: Default::default(),
        }
    }

    async fn open(&self) -> Result<Bucket> {
        let connection = self.server.connect().await?;
        let mut context = jetstream::new(connection.client.clone());
        // Later than the timeout of the whole operation.
        context.set_timeout(2 * OPERATION_TIMEOUT);

        let store = match context.get_key_value(&self.name).await {
            Ok(store) => store,
            Err(error) if error.kind() == KeyValueErrorKind::InvalidStoreName => return Err(self.failed("open", error)),
            Err(error) if self.was_opened.load(Ordering::Relaxed) => {
                let advice =
                    "if the server has lost it, restore it, or restart the container to start with an empty one";
                return Err(Error::failed(
                    format!("open the bucket {} again", self.name),
                    format!("{error}; {advice}"),
                ));
            }
            // Creating a stream never changes an existing one.
            Err(_) => {
                context.create_stream(self.stream_config()).await.map_err(|error| self.failed("create", error))?;
                context.get_key_value(&self.name).await.map_err(|error| self.failed("open", error))?
            }
        };
        self.was_opened.store(true, Ordering::Relaxed);
        Ok(Bucket { connection, store })
    }

    /// Returns the stream behind a bucket without history. The library can create it too, but not before NATS 2.10.
    fn stream_config(&self) -> stream::Config {
        stream::Config {
            name: format!("KV_{}", self.name),
            subjects: vec![format!("$KV.{}.>", self.name)],
            max_messages_per_subject: 1,
            discard: stream::DiscardPolicy::New,
            num_replicas: 1,
            allow_direct: true,
            allow_rollup: true,
            deny_delete: true,
            ..stream::Config::default()
        }
    }

    /// Runs an operation on the bucket.
    async fn run<'a, T>(&self, operation: impl FnOnce(Arc<Bucket>) -> BoxFuture<'a, Result<T>>) -> Result<T> {
        let run = async {
            let bucket = self.bucket.get(|| Box::pin(self.open())).await?;
            bucket.connection.run(operation(Arc::clone(&bucket))).await
        };
        with_timeout(self.server.name(), run).await
    }

    /// Reads a key from the leader. The library's own read can ask a replica, which may not have the last write.
    async fn read(&self, store: &kv::Store, key: &str) -> Result<Revision> {
        match store.stream.get_last_raw_message_by_subject(&format!("{}{key}", store.prefix)).await {
            Ok(message) => {
                let operation = message.headers.get("KV-Operation").map(|operation| operation.as_str());
                let is_deleted =
                    matches!(operation, Some("DEL" | "PURGE")) || message.headers.get("Nats-Marker-Reason").is_some();
                Ok(Revision { number: message.sequence, value: (!is_deleted).then(|| message.payload.to_vec()) })
            }
            Err(error) if error.kind() == LastRawMessageErrorKind::NoMessageFound => {
                Ok(Revision { number: 0, value: None })
            }
            Err(error) => Err(self.failed("read", error)),
        }
    }

    /// Atomically replaces a value with the one that `change` returns, if any, and returns the result of `change`.
    async fn modify<T: Send>(
        &self,
        key: &str,
        change: impl Fn(Revision) -> Result<(Option<Vec<u8>>, T)> + Send + Sync,
    ) -> Result<T> {
        let key = encode(key)?;
        let lock = &self.locks[key.bytes().map(usize::from).sum::<usize>() % LOCKS];
        let modify = |bucket: Arc<Bucket>| async move {
            let _lock = lock.lock().await;
            for _ in 0..MAX_ATTEMPTS {
                let revision = self.read(&bucket.store, &key).await?;
                let number = revision.number;
                let (value, result) = change(revision)?;
                let Some(value) = value else { return Ok(result) };
                match bucket.store.update(&key, value.into(), number).await {
                    Ok(_) => return Ok(result),
                    Err(error) if error.kind() == UpdateErrorKind::WrongLastRevision => {}
                    Err(error) => return Err(self.failed("write", error)),
                }
            }
            Err(self.failed("write", "others keep changing the key"))
        };
        self.run(|bucket| Box::pin(modify(bucket))).await
    }

    fn failed(&self, verb: &str, cause: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Error {
        Error::failed(format!("{verb} the bucket {} of {}", self.name, self.server.name()), cause)
    }
}

#[async_trait]
impl KeyValueStore for NatsStore {
    async fn get(&self, key: &str) -> Result<Option<Vec<u8>>> {
        Ok(self.entry(key).await?.map(|entry| entry.value))
    }

    async fn entry(&self, key: &str) -> Result<Option<Entry>> {
        let key = encode(key)?;
        let read = |bucket: Arc<Bucket>| async move { self.read(&bucket.store, &key).await };
        let Revision { number, value } = self.run(|bucket| Box::pin(read(bucket))).await?;
        Ok(value.map(|value| Entry { value, version: number.to_string() }))
    }

    async fn set(&self, key: &str, value: Vec<u8>, ttl: Option<Duration>) -> Result<()> {
        refuse_ttl(ttl)?;
        let key = encode(key)?;
        let put = |bucket: Arc<Bucket>| async move {
            bucket.store.put(key, value.into()).await.map(drop).map_err(|error| self.failed("write", error))
        };
        self.run(|bucket| Box::pin(put(bucket))).await
    }

    async fn set_if(&self, key: &str, value: Vec<u8>, ttl: Option<Duration>, condition: Precondition) -> Result<bool> {
        refuse_ttl(ttl)?;
        self.modify(key, |current| {
            let holds = match &condition {
                Precondition::Absent => current.value.is_none(),
                Precondition::Version(version) => current.value.is_some() && current.number.to_string() == *version,
            };
            Ok((holds.then(|| value.clone()), holds))
        })
        .await
    }

    async fn delete(&self, key: &str) -> Result<()> {
        let key = encode(key)?;
        let delete = |bucket: Arc<Bucket>| async move {
            bucket.store.delete(key).await.map_err(|error| self.failed("write", error))
        };
        self.run(|bucket| Box::pin(delete(bucket))).await
    }

    async fn exists(&self, key: &str) -> Result<bool> {
        Ok(self.entry(key).await?.is_some())
    }

    /// NATS lists keys in the order of their last change, so each page reads all, and keeps the next ones by name.
    async fn keys(&self, prefix: &str, cursor: Option<String>) -> Result<KeyPage> {
        let list = |bucket: Arc<Bucket>| async move {
            let mut stored = bucket.store.keys().await.map_err(|error| self.failed("list", error))?;
            let mut page = BTreeSet::new();
            let mut has_more = false;
            while let Some(key) = stored.try_next().await.map_err(|error| self.failed("list", error))? {
                let is_wanted = |key: &String| key.starts_with(prefix) && cursor.as_ref().is_none_or(|last| key > last);
                page.extend(decode(key).filter(is_wanted));
                if page.len() > PAGE_SIZE {
                    page.pop_last();
                    has_more = true;
                }
            }
            let cursor = page.last().filter(|_| has_more).cloned();
            Ok(KeyPage { keys: page.into_iter().collect(), cursor })
        };
        self.run(|bucket| Box::pin(list(bucket))).await
    }

    async fn increment(&self, key: &str, delta: i64) -> Result<i64> {
        self.modify(key, |current| {
            let count = current.value.map_or(Some(0), |value| String::from_utf8(value).ok()?.parse::<i64>().ok());
            let invalid =
                || Error::InvalidArgument("the value is not a decimal integer, or the sum overflows".to_owned());
            let sum = count.and_then(|count| count.checked_add(delta)).ok_or_else(invalid)?;
            Ok((Some(sum.to_string().into_bytes()), sum))
        })
        .await
    }
}

fn refuse_ttl(ttl: Option<Duration>) -> Result<()> {
    match ttl {
        Some(_) => {
            Err(Error::InvalidArgument("keys in NATS cannot have a TTL: use Redis or the default store".to_owned()))
        }
        None => Ok(()),
    }
}

/// Returns the stored form of a key. Keys that NATS allows stay as they are, so that other clients can share them.
fn encode(key: &str) -> Result<String> {
    if key.len() > MAX_KEY {
        return Err(Error::InvalidArgument(format!("a key in NATS has at most {MAX_KEY} bytes")));
    }

    let is_token =
        |token: &str| !token.is_empty() && token.bytes().all(|b| b.is_ascii_alphanumeric() || b"-/_=".contains(&b));
    if key.split('.').all(is_token) && !key.starts_with(ENCODED) {
        Ok(key.to_owned())
    } else {
        Ok(format!("{ENCODED}{}", URL_SAFE_NO_PAD.encode(key)))
    }
}

/// Returns the key for a stored form; `None` if no key has it.
fn decode(stored: String) -> Option<String> {
    match stored.strip_prefix(ENCODED) {
        Some(encoded) => String::from_utf8(URL_SAFE_NO_PAD.decode(encoded).ok()?).ok(),
        None => Some(stored),
    }
}
