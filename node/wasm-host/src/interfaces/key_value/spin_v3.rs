//! `spin:key-value/key-value@3.0.0`, which is asynchronous.

use std::sync::Arc;

use futures::channel::oneshot;
use futures::stream::{self, StreamExt};
use wasmtime::component::{Accessor, FutureReader, HasSelf, Resource, ResourceTableError, StreamReader};

use super::bindings::spin::key_value::key_value::{self, Error};
use super::bucket::Bucket;
use crate::ComponentState;
use crate::interfaces::HostInterface;
use crate::interfaces::storage::{ChunkProducer, Reservation, StorageError};

pub(super) const INTERFACE: HostInterface = HostInterface {
    names: &["spin:key-value/key-value@3.0.0"],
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
    async fn drop(&mut self, handle: Resource<Bucket>) -> wasmtime::Result<()> {
        self.table.delete(handle)?;
        Ok(())
    }
}

impl key_value::HostStoreWithStore<ComponentState> for HasSelf<ComponentState> {
    async fn open(accessor: &Accessor<ComponentState>, label: String) -> Result<Resource<Bucket>, Error> {
        let host = accessor.with(|mut access| Arc::clone(&access.get().host));
        let bucket = Bucket::open(&host, &label).await?;
        Ok(accessor.with(|mut access| access.get().table.push(bucket))?)
    }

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
    ) -> Result<(), Error> {
        let (bucket, _reservation) = Bucket::for_call(accessor, &handle, value.len())?;
        Ok(bucket.set(&key, value, None).await?)
    }

    async fn delete(accessor: &Accessor<ComponentState>, handle: Resource<Bucket>, key: String) -> Result<(), Error> {
        let (bucket, _reservation) = Bucket::for_call(accessor, &handle, 0)?;
        Ok(bucket.delete(&key).await?)
    }

    async fn exists(accessor: &Accessor<ComponentState>, handle: Resource<Bucket>, key: String) -> Result<bool, Error> {
        let (bucket, _reservation) = Bucket::for_call(accessor, &handle, 0)?;
        Ok(bucket.exists(&key).await?)
    }

    async fn get_keys(
        accessor: &Accessor<ComponentState>,
        handle: Resource<Bucket>,
    ) -> wasmtime::Result<(StreamReader<String>, FutureReader<Result<(), Error>>)> {
        let (failure, failed) = oneshot::channel();
        let pages = match Bucket::for_call(accessor, &handle, 0) {
            Ok((bucket, reservation)) => {
                let listing = Listing { bucket, cursor: None, failure, _reservation: reservation };
                stream::unfold(Some(listing), async |listing| listing?.next_page().await).map(Ok).boxed()
            }
            Err(error) => {
                drop(failure.send(error));
                stream::empty().boxed()
            }
        };

        let outcome = async { wasmtime::error::Ok(failed.await.map_or(Ok(()), |error| Err(Error::from(error)))) };
        accessor.with(|mut access| {
            Ok((StreamReader::new(&mut access, ChunkProducer(pages))?, FutureReader::new(&mut access, outcome)?))
        })
    }
}

/// A listing of keys in progress.
struct Listing {
    bucket: Bucket,
    cursor: Option<String>,
    /// Receives the error that ends the listing. Dropping it reports success.
    failure: oneshot::Sender<StorageError>,
    _reservation: Reservation,
}

impl Listing {
    /// Returns the next keys and the rest of the listing; `None` after an error.
    async fn next_page(mut self) -> Option<(Vec<String>, Option<Self>)> {
        match self.bucket.page("", self.cursor.take()).await {
            Ok(page) => Some((page.keys, page.cursor.map(|cursor| Self { cursor: Some(cursor), ..self }))),
            Err(error) => {
                drop(self.failure.send(error));
                None
            }
        }
    }
}
