//! `fermyon:spin/key-value@2.0.0`.

use wasmtime::component::{HasSelf, Resource, ResourceTableError};

use super::bindings::fermyon::spin2_0_0::key_value::{self, Error};
use super::bucket::Bucket;
use crate::ComponentState;
use crate::interfaces::HostInterface;
use crate::interfaces::storage::StorageError;

pub(super) const INTERFACE: HostInterface = HostInterface {
    names: &["fermyon:spin/key-value@2.0.0"],
    link: |linker| key_value::add_to_linker::<_, HasSelf<_>>(linker, |state| state),
};

impl From<StorageError> for Error {
    fn from(error: StorageError) -> Self {
        match error {
            StorageError::Denied(_) => Self::AccessDenied,
            StorageError::Backend(backends::Error::NotConfigured { .. }) => Self::NoSuchStore,
            StorageError::Handle(ResourceTableError::Full) => Self::StoreTableFull,
            error => Self::Other(error.to_string()),
        }
    }
}

impl From<ResourceTableError> for Error {
    fn from(error: ResourceTableError) -> Self {
        StorageError::from(error).into()
    }
}

impl key_value::Host for ComponentState {}

impl key_value::HostStore for ComponentState {
    async fn open(&mut self, label: String) -> Result<Resource<Bucket>, Error> {
        let bucket = Bucket::open(&self.host, &label).await?;
        Ok(self.table.push(bucket)?)
    }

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

    async fn get_keys(&mut self, handle: Resource<Bucket>) -> Result<Vec<String>, Error> {
        Ok(self.table.get(&handle)?.all_keys().await?)
    }

    async fn drop(&mut self, handle: Resource<Bucket>) -> wasmtime::Result<()> {
        self.table.delete(handle)?;
        Ok(())
    }
}
