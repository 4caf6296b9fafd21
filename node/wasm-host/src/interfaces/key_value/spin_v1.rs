//! `fermyon:spin/key-value` without a version, whose handles are plain numbers.

use wasmtime::component::{HasSelf, Resource, ResourceTable, ResourceTableError};

use super::bindings::fermyon::spin::key_value::{self, Error};
use super::bucket::Bucket;
use crate::ComponentState;
use crate::interfaces::HostInterface;
use crate::interfaces::storage::StorageError;

pub(super) const INTERFACE: HostInterface = HostInterface {
    names: &["fermyon:spin/key-value"],
    link: |linker| key_value::add_to_linker::<_, HasSelf<_>>(linker, |state| state),
};

/// A bucket with a type of its own, so that an arbitrary number cannot name the resource of another interface.
struct NumberedBucket(Bucket);

fn bucket(table: &ResourceTable, handle: u32) -> Result<&Bucket, Error> {
    table.get(&Resource::<NumberedBucket>::new_borrow(handle)).map(|entry| &entry.0).map_err(|_| Error::InvalidStore)
}

impl From<StorageError> for Error {
    fn from(error: StorageError) -> Self {
        match error {
            StorageError::Denied(_) => Self::AccessDenied,
            StorageError::Backend(backends::Error::NotConfigured { .. }) => Self::NoSuchStore,
            StorageError::Handle(ResourceTableError::Full) => Self::StoreTableFull,
            error => Self::Io(error.to_string()),
        }
    }
}

impl From<ResourceTableError> for Error {
    fn from(error: ResourceTableError) -> Self {
        StorageError::from(error).into()
    }
}

impl key_value::Host for ComponentState {
    async fn open(&mut self, label: String) -> Result<u32, Error> {
        let bucket = Bucket::open(&self.host, &label).await?;
        Ok(self.table.push(NumberedBucket(bucket))?.rep())
    }

    async fn get(&mut self, handle: u32, key: String) -> Result<Vec<u8>, Error> {
        bucket(&self.table, handle)?.get(&key).await?.ok_or(Error::NoSuchKey)
    }

    async fn set(&mut self, handle: u32, key: String, value: Vec<u8>) -> Result<(), Error> {
        Ok(bucket(&self.table, handle)?.set(&key, value, None).await?)
    }

    async fn delete(&mut self, handle: u32, key: String) -> Result<(), Error> {
        Ok(bucket(&self.table, handle)?.delete(&key).await?)
    }

    async fn exists(&mut self, handle: u32, key: String) -> Result<bool, Error> {
        Ok(bucket(&self.table, handle)?.exists(&key).await?)
    }

    async fn get_keys(&mut self, handle: u32) -> Result<Vec<String>, Error> {
        Ok(bucket(&self.table, handle)?.all_keys().await?)
    }

    async fn close(&mut self, handle: u32) {
        // The table removes an entry before it checks its type.
        if bucket(&self.table, handle).is_ok() {
            drop(self.table.delete(Resource::<NumberedBucket>::new_own(handle)));
        }
    }
}
