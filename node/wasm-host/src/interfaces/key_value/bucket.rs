//! An open key-value store: the grant and the limits that all interfaces share.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use backends::config::DEFAULT_LABEL;
use backends::key_value::{Entry, KeyPage, KeyValueStore, MAX_KEY, MAX_VALUE, Precondition};
use wasm_types::AccessKind;
use wasmtime::component::{Accessor, Resource};

use crate::ComponentState;
use crate::interfaces::HostContext;
use crate::interfaces::storage::{MAX_LIST, Reservation, Result, StorageError, check_batch, check_length, list_size};

/// Maximum size of the values of one batch in bytes.
const MAX_BATCH_SIZE: usize = 64 << 20;

/// Number of values that are requested at once. Their size is known only when they are in memory.
const VALUES_PER_REQUEST: usize = 8;

/// An open key-value store.
#[allow(unreachable_pub, reason = "re-exported by the generated module")]
#[derive(Clone)]
pub struct Bucket(Arc<dyn KeyValueStore>);

impl fmt::Debug for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Bucket").finish_non_exhaustive()
    }
}

impl Bucket {
    /// Opens a store as Spin does: a label other than the default one must be configured.
    pub(super) async fn open(host: &HostContext, label: &str) -> Result<Self> {
        Ok(Self(Box::pin(host.backends.key_value(granted_label(host, label)?)).await?))
    }

    /// Opens a store for wasmCloud's components, which expect every name to work without configuration.
    pub(super) async fn open_or_create(host: &HostContext, label: &str) -> Result<Self> {
        Ok(Self(Box::pin(host.backends.key_value_or_default(granted_label(host, label)?)).await?))
    }

    /// Opens a store for a named import. Each import has stores of its own, whose labels begin with its name.
    pub(super) async fn open_for_import(host: &HostContext, import: &str, identifier: &str) -> Result<Self> {
        match identifier {
            "" | DEFAULT_LABEL => Self::open_or_create(host, import).await,
            _ => Self::open_or_create(host, &format!("{import}.{identifier}")).await,
        }
    }

    /// Returns the bucket of an asynchronous call, and reserves memory for `bytes` of arguments.
    pub(super) fn for_call(
        accessor: &Accessor<ComponentState>,
        handle: &Resource<Self>,
        bytes: usize,
    ) -> Result<(Self, Reservation)> {
        accessor.with(|mut access| {
            let state = access.get();
            Ok((state.table.get(handle)?.clone(), state.host.buffers.reserve(bytes)?))
        })
    }

    pub(super) async fn get(&self, key: &str) -> Result<Option<Vec<u8>>> {
        check_key(key)?;
        Ok(self.0.get(key).await?)
    }

    pub(super) async fn entry(&self, key: &str) -> Result<Option<Entry>> {
        check_key(key)?;
        Ok(self.0.entry(key).await?)
    }

    pub(super) async fn set(&self, key: &str, value: Vec<u8>, ttl: Option<Duration>) -> Result<()> {
        check_entry(key, &value)?;
        Ok(self.0.set(key, value, ttl).await?)
    }

    /// Sets a key if the condition holds, and returns whether it did.
    pub(super) async fn set_if(
        &self,
        key: &str,
        value: Vec<u8>,
        ttl: Option<Duration>,
        condition: Precondition,
    ) -> Result<bool> {
        check_entry(key, &value)?;
        Ok(self.0.set_if(key, value, ttl, condition).await?)
    }

    pub(super) async fn delete(&self, key: &str) -> Result<()> {
        check_key(key)?;
        Ok(self.0.delete(key).await?)
    }

    pub(super) async fn exists(&self, key: &str) -> Result<bool> {
        check_key(key)?;
        Ok(self.0.exists(key).await?)
    }

    pub(super) async fn increment(&self, key: &str, delta: i64) -> Result<i64> {
        check_key(key)?;
        Ok(self.0.increment(key, delta).await?)
    }

    /// Returns one page of keys.
    pub(super) async fn page(&self, prefix: &str, cursor: Option<String>) -> Result<KeyPage> {
        check_key(prefix)?;
        Ok(self.0.keys(prefix, cursor).await?)
    }

    /// Returns as many pages as fit in one list.
    pub(super) async fn pages(&self, cursor: Option<String>) -> Result<KeyPage> {
        let mut all = self.page("", cursor).await?;
        let mut size = list_size(&all.keys);
        while all.cursor.is_some() && size < MAX_LIST {
            let page = self.page("", all.cursor.take()).await?;
            size += list_size(&page.keys);
            all.keys.extend(page.keys);
            all.cursor = page.cursor;
        }
        Ok(all)
    }

    /// Returns all keys, or an error if they do not fit in one list.
    pub(super) async fn all_keys(&self) -> Result<Vec<String>> {
        let KeyPage { keys, cursor } = self.pages(None).await?;
        if cursor.is_some() {
            return Err(StorageError::invalid(format!(
                "the list of keys is larger than the limit of {MAX_LIST} bytes"
            )));
        }
        Ok(keys)
    }

    /// Returns each key with its value.
    pub(super) async fn get_many(&self, keys: Vec<String>) -> Result<Vec<(String, Option<Vec<u8>>)>> {
        check_keys(&keys)?;

        let mut values = Vec::with_capacity(keys.len());
        let mut size = 0;
        for keys in keys.chunks(VALUES_PER_REQUEST) {
            let found = self.0.get_many(keys).await?;
            size += found.iter().flatten().map(Vec::len).sum::<usize>();
            check_length("the batch", size, MAX_BATCH_SIZE)?;
            values.extend(found);
        }
        Ok(keys.into_iter().zip(values).collect())
    }

    /// Like [`Self::get_many`], with `None` instead of a key that does not exist.
    pub(super) async fn get_existing(&self, keys: Vec<String>) -> Result<Vec<Option<(String, Vec<u8>)>>> {
        Ok(self.get_many(keys).await?.into_iter().map(|(key, value)| Some((key, value?))).collect())
    }

    pub(super) async fn set_many(&self, entries: Vec<(String, Vec<u8>)>) -> Result<()> {
        check_batch(entries.len())?;
        check_length("the batch", entries_size(&entries), MAX_BATCH_SIZE)?;
        entries.iter().try_for_each(|(key, value)| check_entry(key, value))?;
        if !entries.is_empty() {
            self.0.set_many(entries).await?;
        }
        Ok(())
    }

    pub(super) async fn delete_many(&self, keys: &[String]) -> Result<()> {
        check_keys(keys)?;
        if !keys.is_empty() {
            self.0.delete_many(keys).await?;
        }
        Ok(())
    }
}

/// Returns the size of keys and values in bytes.
pub(super) fn entries_size(entries: &[(String, Vec<u8>)]) -> usize {
    entries.iter().map(|(key, value)| key.len() + value.len()).sum()
}

/// Checks the grant of a label. The empty one, which many of wasmCloud's components open, means the default label.
fn granted_label<'a>(host: &HostContext, label: &'a str) -> Result<&'a str> {
    let label = if label.is_empty() { DEFAULT_LABEL } else { label };
    host.check_label(AccessKind::KeyValue, &host.grants.key_value_stores, label)?;
    Ok(label)
}

fn check_key(key: &str) -> Result<()> {
    check_length("the key", key.len(), MAX_KEY)
}

fn check_keys(keys: &[String]) -> Result<()> {
    check_batch(keys.len())?;
    keys.iter().try_for_each(|key| check_key(key))
}

fn check_entry(key: &str, value: &[u8]) -> Result<()> {
    check_key(key)?;
    check_length("the value", value.len(), MAX_VALUE)
}
