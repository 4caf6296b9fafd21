//! `wasi:keyvalue@0.2.0-draft2`, which Spin's components import.

use backends::key_value::{KeyPage, Precondition};
use wasmtime::component::{HasSelf, Resource, ResourceTableError};

use super::bindings::wasi::keyvalue0_2_0_draft2::atomics::CasError;
use super::bindings::wasi::keyvalue0_2_0_draft2::store::{Error, KeyResponse};
use super::bindings::wasi::keyvalue0_2_0_draft2::{atomics, batch, store};
use super::bucket::Bucket;
use crate::ComponentState;
use crate::interfaces::storage::StorageError;
use crate::interfaces::{BackendInterface, HostInterface};

pub(super) const INTERFACE: HostInterface = HostInterface {
    names: &[
        "wasi:keyvalue/store@0.2.0-draft2",
        "wasi:keyvalue/atomics@0.2.0-draft2",
        "wasi:keyvalue/batch@0.2.0-draft2",
    ],
    link: |linker| {
        store::add_to_linker::<_, HasSelf<_>>(linker, |state| state)?;
        atomics::add_to_linker::<_, HasSelf<_>>(linker, |state| state)?;
        batch::add_to_linker::<_, HasSelf<_>>(linker, |state| state)
    },
};

pub(super) const STORE: BackendInterface = BackendInterface {
    name: "wasi:keyvalue/store@0.2.0-draft2",
    define: |import| {
        store::add_to_linker_instance::<_, HasSelf<_>>(&mut import.instance, |state| state)?;
        import.blocking("open", |state, label, (identifier,): (String,)| {
            Box::pin(async move {
                let bucket = Bucket::open_for_import(&state.host, label, &identifier).await?;
                Ok::<_, Error>(state.table.push(bucket)?)
            })
        })
    },
};

/// A key, with the condition that it is still as it was last read.
#[allow(unreachable_pub, reason = "re-exported by the generated module")]
#[derive(Debug)]
pub struct CompareAndSwap {
    bucket: Bucket,
    key: String,
    unchanged: Precondition,
}

impl CompareAndSwap {
    async fn read(&mut self) -> Result<Option<Vec<u8>>, StorageError> {
        let (value, version) = self.bucket.entry(&self.key).await?.map(|entry| (entry.value, entry.version)).unzip();
        self.unchanged = version.map_or(Precondition::Absent, Precondition::Version);
        Ok(value)
    }
}

impl From<StorageError> for Error {
    fn from(error: StorageError) -> Self {
        match error {
            StorageError::Denied(_) => Self::AccessDenied,
            StorageError::Backend(backends::Error::NotConfigured { .. }) => Self::NoSuchStore,
            error => Self::Other(error.to_string()),
        }
    }
}

impl From<ResourceTableError> for Error {
    fn from(error: ResourceTableError) -> Self {
        StorageError::from(error).into()
    }
}

impl store::Host for ComponentState {
    async fn open(&mut self, label: String) -> Result<Resource<Bucket>, Error> {
        let bucket = Bucket::open(&self.host, &label).await?;
        Ok(self.table.push(bucket)?)
    }
}

impl store::HostBucket for ComponentState {
    async fn get(&mut self, handle: Resource<Bucket>, key: String) -> Result<Option<Vec<u8>>, Error> {
        Ok(self.table.get(&handle)?.get(&key).await?)
    }

    async fn set(&mut self, handle: Resource<Bucket>, key: String, value: Vec<u8>) -> Result<(), Error> {
        Ok(self.table.get(&handle)?.set(&key, value, None).await?)
    }

    async fn delete(&mut self, handle: Resource<Bucket>, key: String) -> Result<(), Error> {
        Ok(self.table.get(&handle)?.delete(&key).await?)
    }

    async fn exists(&mut self, handle: Resource<Bucket>, key: String) -> Result<bool, Error> {
        Ok(self.table.get(&handle)?.exists(&key).await?)
    }

    async fn list_keys(&mut self, handle: Resource<Bucket>, cursor: Option<String>) -> Result<KeyResponse, Error> {
        // Spin returns all keys at once, so its components may ignore the cursor.
        let KeyPage { keys, cursor } = self.table.get(&handle)?.pages(cursor).await?;
        Ok(KeyResponse { keys, cursor })
    }

    async fn drop(&mut self, handle: Resource<Bucket>) -> wasmtime::Result<()> {
        self.table.delete(handle)?;
        Ok(())
    }
}

impl atomics::Host for ComponentState {
    async fn increment(&mut self, handle: Resource<Bucket>, key: String, delta: i64) -> Result<i64, Error> {
        Ok(self.table.get(&handle)?.increment(&key, delta).await?)
    }

    async fn swap(&mut self, handle: Resource<CompareAndSwap>, value: Vec<u8>) -> Result<(), CasError> {
        let retry = async {
            let mut swap = self.table.delete(handle)?;
            if swap.bucket.set_if(&swap.key, value, None, swap.unchanged.clone()).await? {
                return Ok(None);
            }
            swap.read().await?;
            Ok::<_, Error>(Some(self.table.push(swap)?))
        };
        retry.await.map_err(CasError::StoreError)?.map_or(Ok(()), |retry| Err(CasError::CasFailed(retry)))
    }
}

impl atomics::HostCas for ComponentState {
    async fn new(&mut self, handle: Resource<Bucket>, key: String) -> Result<Resource<CompareAndSwap>, Error> {
        let bucket = self.table.get(&handle)?.clone();
        let mut swap = CompareAndSwap { bucket, key, unchanged: Precondition::Absent };
        swap.read().await?;
        Ok(self.table.push(swap)?)
    }

    async fn current(&mut self, handle: Resource<CompareAndSwap>) -> Result<Option<Vec<u8>>, Error> {
        Ok(self.table.get_mut(&handle)?.read().await?)
    }

    async fn drop(&mut self, handle: Resource<CompareAndSwap>) -> wasmtime::Result<()> {
        self.table.delete(handle)?;
        Ok(())
    }
}

impl batch::Host for ComponentState {
    async fn get_many(
        &mut self,
        handle: Resource<Bucket>,
        keys: Vec<String>,
    ) -> Result<Vec<(String, Option<Vec<u8>>)>, Error> {
        Ok(self.table.get(&handle)?.get_many(keys).await?)
    }

    async fn set_many(&mut self, handle: Resource<Bucket>, entries: Vec<(String, Vec<u8>)>) -> Result<(), Error> {
        Ok(self.table.get(&handle)?.set_many(entries).await?)
    }

    async fn delete_many(&mut self, handle: Resource<Bucket>, keys: Vec<String>) -> Result<(), Error> {
        Ok(self.table.get(&handle)?.delete_many(&keys).await?)
    }
}
