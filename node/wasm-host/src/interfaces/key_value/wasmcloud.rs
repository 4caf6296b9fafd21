//! `wasmcloud:keyvalue@0.2.0`, which is asynchronous.

use std::sync::Arc;
use std::time::Duration;

use backends::key_value::{Entry, KeyPage, Precondition};
use wasmtime::component::{Accessor, HasSelf, Resource, ResourceTableError};

use super::bindings::wasmcloud::keyvalue::cas::{CasOptions, CasResult};
use super::bindings::wasmcloud::keyvalue::types::{Error, KeyResponse, SetOptions};
use super::bindings::wasmcloud::keyvalue::{atomics, batch, cas, store, types};
use super::bucket::{Bucket, entries_size};
use crate::ComponentState;
use crate::interfaces::storage::{StorageError, list_size};
use crate::interfaces::{BackendInterface, HostInterface};

/// Longest time to live: a century. Longer ones are shortened, so that no backend's clock overflows.
const MAX_TTL: Duration = Duration::from_hours(100 * 365 * 24);

pub(super) const INTERFACE: HostInterface = HostInterface {
    names: &[
        "wasmcloud:keyvalue/types@0.2.0",
        "wasmcloud:keyvalue/store@0.2.0",
        "wasmcloud:keyvalue/atomics@0.2.0",
        "wasmcloud:keyvalue/cas@0.2.0",
        "wasmcloud:keyvalue/batch@0.2.0",
    ],
    link: |linker| {
        types::add_to_linker::<_, HasSelf<_>>(linker, |state| state)?;
        store::add_to_linker::<_, HasSelf<_>>(linker, |state| state)?;
        atomics::add_to_linker::<_, HasSelf<_>>(linker, |state| state)?;
        cas::add_to_linker::<_, HasSelf<_>>(linker, |state| state)?;
        batch::add_to_linker::<_, HasSelf<_>>(linker, |state| state)
    },
};

pub(super) const STORE: BackendInterface = BackendInterface {
    name: "wasmcloud:keyvalue/store@0.2.0",
    define: |import| {
        store::add_to_linker_instance::<_, HasSelf<_>>(&mut import.instance, |state| state)?;
        import.concurrent("open", |accessor, label, (identifier,): (String,)| {
            Box::pin(async move {
                let host = accessor.with(|mut access| Arc::clone(&access.get().host));
                let bucket = Bucket::open_for_import(&host, label, &identifier).await.map_err(Error::from);
                Ok(bucket.and_then(|bucket| Ok(accessor.with(|mut access| access.get().table.push(bucket))?)))
            })
        })
    },
};

impl From<StorageError> for Error {
    fn from(error: StorageError) -> Self {
        match error {
            StorageError::Denied(_) => Self::AccessDenied,
            StorageError::Backend(backends::Error::NotConfigured { .. }) => Self::NoSuchStore,
            StorageError::Backend(backends::Error::InvalidArgument(_)) => Self::InvalidArgument,
            StorageError::Backend(backends::Error::Timeout(_)) => Self::Timeout,
            StorageError::Backend(backends::Error::Unavailable { .. }) => Self::StoreUnavailable,
            StorageError::Backend(backends::Error::QuotaExceeded) => Self::QuotaExceeded,
            error => Self::Other(error.to_string()),
        }
    }
}

impl From<ResourceTableError> for Error {
    fn from(error: ResourceTableError) -> Self {
        StorageError::from(error).into()
    }
}

impl From<Entry> for cas::Entry {
    fn from(Entry { value, version }: Entry) -> Self {
        Self { value, version }
    }
}

impl types::Host for ComponentState {}
impl store::Host for ComponentState {}
impl atomics::Host for ComponentState {}
impl cas::Host for ComponentState {}
impl batch::Host for ComponentState {}

impl types::HostBucket for ComponentState {
    async fn drop(&mut self, handle: Resource<Bucket>) -> wasmtime::Result<()> {
        self.table.delete(handle)?;
        Ok(())
    }
}

impl store::HostWithStore<ComponentState> for HasSelf<ComponentState> {
    async fn open(accessor: &Accessor<ComponentState>, label: String) -> Result<Resource<Bucket>, Error> {
        let host = accessor.with(|mut access| Arc::clone(&access.get().host));
        let bucket = Bucket::open_or_create(&host, &label).await?;
        Ok(accessor.with(|mut access| access.get().table.push(bucket))?)
    }
}

impl types::HostBucketWithStore<ComponentState> for HasSelf<ComponentState> {
    async fn get(
        accessor: &Accessor<ComponentState>,
        handle: Resource<Bucket>,
        key: String,
    ) -> Result<Option<Vec<u8>>, Error> {
        let (bucket, _reservation) = Bucket::for_call(accessor, &handle, 0)?;
        Ok(bucket.get(&key).await?)
    }

    async fn set(
        accessor: &Accessor<ComponentState>,
        handle: Resource<Bucket>,
        key: String,
        value: Vec<u8>,
        options: Option<SetOptions>,
    ) -> Result<(), Error> {
        let (bucket, _reservation) = Bucket::for_call(accessor, &handle, value.len())?;
        let SetOptions { ttl_ms, if_not_exists } = options.unwrap_or(SetOptions { ttl_ms: None, if_not_exists: false });
        if ttl_ms == Some(0) {
            return Err(Error::InvalidArgument);
        }

        let ttl = ttl_ms.map(|ttl| Duration::from_millis(ttl).min(MAX_TTL));
        if if_not_exists {
            let is_set = bucket.set_if(&key, value, ttl, Precondition::Absent).await?;
            return is_set.then_some(()).ok_or(Error::PreconditionFailed);
        }
        Ok(bucket.set(&key, value, ttl).await?)
    }

    async fn delete(accessor: &Accessor<ComponentState>, handle: Resource<Bucket>, key: String) -> Result<(), Error> {
        let (bucket, _reservation) = Bucket::for_call(accessor, &handle, 0)?;
        Ok(bucket.delete(&key).await?)
    }

    async fn exists(accessor: &Accessor<ComponentState>, handle: Resource<Bucket>, key: String) -> Result<bool, Error> {
        let (bucket, _reservation) = Bucket::for_call(accessor, &handle, 0)?;
        Ok(bucket.exists(&key).await?)
    }

    async fn list_keys(
        accessor: &Accessor<ComponentState>,
        handle: Resource<Bucket>,
        prefix: Option<String>,
        cursor: Option<String>,
    ) -> Result<KeyResponse, Error> {
        let (bucket, _reservation) = Bucket::for_call(accessor, &handle, cursor.as_ref().map_or(0, String::len))?;
        let KeyPage { keys, cursor } = bucket.page(&prefix.unwrap_or_default(), cursor).await?;
        Ok(KeyResponse { keys, cursor })
    }
}

impl atomics::HostWithStore<ComponentState> for HasSelf<ComponentState> {
    async fn increment(
        accessor: &Accessor<ComponentState>,
        handle: Resource<Bucket>,
        key: String,
        delta: i64,
    ) -> Result<i64, Error> {
        let (bucket, _reservation) = Bucket::for_call(accessor, &handle, 0)?;
        Ok(bucket.increment(&key, delta).await?)
    }
}

impl cas::HostWithStore<ComponentState> for HasSelf<ComponentState> {
    async fn current(
        accessor: &Accessor<ComponentState>,
        handle: Resource<Bucket>,
        key: String,
    ) -> Result<Option<cas::Entry>, Error> {
        let (bucket, _reservation) = Bucket::for_call(accessor, &handle, 0)?;
        Ok(bucket.entry(&key).await?.map(Into::into))
    }

    async fn swap(
        accessor: &Accessor<ComponentState>,
        handle: Resource<Bucket>,
        key: String,
        value: Vec<u8>,
        options: CasOptions,
    ) -> Result<CasResult, Error> {
        let CasOptions { require_version, require_value } = options;
        if require_version.is_none() && require_value.is_none() {
            return Err(Error::InvalidArgument);
        }
        let conditions = require_version.as_ref().map_or(0, String::len) + require_value.as_ref().map_or(0, Vec::len);
        let (bucket, _reservation) = Bucket::for_call(accessor, &handle, value.len() + conditions)?;

        let matches = |entry: &Entry| {
            require_version.as_ref().is_none_or(|version| *version == entry.version)
                && require_value.as_ref().is_none_or(|value| *value == entry.value)
        };
        let version = match bucket.entry(&key).await? {
            Some(entry) if matches(&entry) => entry.version,
            current => return Ok(CasResult::Stale(current.map(Into::into))),
        };

        if bucket.set_if(&key, value, None, Precondition::Version(version)).await? {
            return Ok(CasResult::Swapped);
        }
        Ok(CasResult::Stale(bucket.entry(&key).await?.map(Into::into)))
    }
}

impl batch::HostWithStore<ComponentState> for HasSelf<ComponentState> {
    async fn get_many(
        accessor: &Accessor<ComponentState>,
        handle: Resource<Bucket>,
        keys: Vec<String>,
    ) -> Result<Vec<Option<(String, Vec<u8>)>>, Error> {
        let (bucket, _reservation) = Bucket::for_call(accessor, &handle, list_size(&keys))?;
        Ok(bucket.get_existing(keys).await?)
    }

    async fn set_many(
        accessor: &Accessor<ComponentState>,
        handle: Resource<Bucket>,
        entries: Vec<(String, Vec<u8>)>,
    ) -> Result<(), Error> {
        let (bucket, _reservation) = Bucket::for_call(accessor, &handle, entries_size(&entries))?;
        Ok(bucket.set_many(entries).await?)
    }

    async fn delete_many(
        accessor: &Accessor<ComponentState>,
        handle: Resource<Bucket>,
        keys: Vec<String>,
    ) -> Result<(), Error> {
        let (bucket, _reservation) = Bucket::for_call(accessor, &handle, list_size(&keys))?;
        Ok(bucket.delete_many(&keys).await?)
    }
}
