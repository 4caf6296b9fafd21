//! `wasi:keyvalue@0.2.0-draft`, which wasmCloud's components import.

use wasmtime::component::{HasSelf, Resource, ResourceTableError};

use super::bindings::wasi::keyvalue0_2_0_draft::store::{Error, KeyResponse};
use super::bindings::wasi::keyvalue0_2_0_draft::{atomics, batch, store};
use super::bucket::Bucket;
use crate::ComponentState;
use crate::interfaces::storage::StorageError;
use crate::interfaces::{BackendInterface, HostInterface};

pub(super) const INTERFACE: HostInterface = HostInterface {
    names: &["wasi:keyvalue/store@0.2.0-draft", "wasi:keyvalue/atomics@0.2.0-draft", "wasi:keyvalue/batch@0.2.0-draft"],
    link: |linker| {
        store::add_to_linker::<_, HasSelf<_>>(linker, |state| state)?;
        atomics::add_to_linker::<_, HasSelf<_>>(linker, |state| state)?;
        batch::add_to_linker::<_, HasSelf<_>>(linker, |state| state)
    },
};

pub(super) const STORE: BackendInterface = BackendInterface {
    name: "wasi:keyvalue/store@0.2.0-draft",
    define: |import| {
        store::add_to_linker_instance::<_, HasSelf<_>>(&mut import.instance, |state| state)?;
        import.blocking("open", |state, label, (identifier,): (String,)| {
            Box::pin(async move {
                let bucket = Bucket::open_for_import(&state.host, label, &identifier).await?;
                Ok::<_, Error>(state.table.push(PagedBucket { bucket, next_page: None })?)
            })
        })
    },
};

/// A bucket whose cursors are page numbers, because those of the backends do not fit in an integer.
#[allow(unreachable_pub, reason = "re-exported by the generated module")]
#[derive(Debug)]
pub struct PagedBucket {
    bucket: Bucket,
    /// Number and cursor of the page after the one that was listed last.
    next_page: Option<(u64, String)>,
}

impl PagedBucket {
    /// Returns a page. For any but the next one, it has to read those before it.
    async fn page(&mut self, wanted: u64) -> Result<KeyResponse, StorageError> {
        let resumed = self.next_page.take().filter(|(number, _)| *number <= wanted);
        let (mut number, mut cursor) = resumed.map_or((0, None), |(number, cursor)| (number, Some(cursor)));
        loop {
            let page = self.bucket.page("", cursor).await?;
            if number == wanted {
                self.next_page = page.cursor.map(|cursor| (number + 1, cursor));
                return Ok(KeyResponse { keys: page.keys, cursor: self.next_page.as_ref().map(|(number, _)| *number) });
            }
            if page.cursor.is_none() {
                return Ok(KeyResponse { keys: Vec::new(), cursor: None });
            }
            (number, cursor) = (number + 1, page.cursor);
        }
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
    async fn open(&mut self, label: String) -> Result<Resource<PagedBucket>, Error> {
        let bucket = Bucket::open_or_create(&self.host, &label).await?;
        Ok(self.table.push(PagedBucket { bucket, next_page: None })?)
    }
}

impl store::HostBucket for ComponentState {
    async fn get(&mut self, handle: Resource<PagedBucket>, key: String) -> Result<Option<Vec<u8>>, Error> {
        Ok(self.table.get(&handle)?.bucket.get(&key).await?)
    }

    async fn set(&mut self, handle: Resource<PagedBucket>, key: String, value: Vec<u8>) -> Result<(), Error> {
        Ok(self.table.get(&handle)?.bucket.set(&key, value, None).await?)
    }

    async fn delete(&mut self, handle: Resource<PagedBucket>, key: String) -> Result<(), Error> {
        Ok(self.table.get(&handle)?.bucket.delete(&key).await?)
    }

    async fn exists(&mut self, handle: Resource<PagedBucket>, key: String) -> Result<bool, Error> {
        Ok(self.table.get(&handle)?.bucket.exists(&key).await?)
    }

    async fn list_keys(&mut self, handle: Resource<PagedBucket>, cursor: Option<u64>) -> Result<KeyResponse, Error> {
        Ok(self.table.get_mut(&handle)?.page(cursor.unwrap_or(0)).await?)
    }

    async fn drop(&mut self, handle: Resource<PagedBucket>) -> wasmtime::Result<()> {
        self.table.delete(handle)?;
        Ok(())
    }
}

impl atomics::Host for ComponentState {
    async fn increment(&mut self, handle: Resource<PagedBucket>, key: String, delta: u64) -> Result<u64, Error> {
        let delta =
            i64::try_from(delta).map_err(|_| Error::Other(format!("the increment is larger than {}", i64::MAX)))?;
        let sum = self.table.get(&handle)?.bucket.increment(&key, delta).await?;
        u64::try_from(sum).map_err(|_| Error::Other(format!("the counter is now {sum}, which is negative")))
    }
}

impl batch::Host for ComponentState {
    async fn get_many(
        &mut self,
        handle: Resource<PagedBucket>,
        keys: Vec<String>,
    ) -> Result<Vec<Option<(String, Vec<u8>)>>, Error> {
        Ok(self.table.get(&handle)?.bucket.get_existing(keys).await?)
    }

    async fn set_many(&mut self, handle: Resource<PagedBucket>, entries: Vec<(String, Vec<u8>)>) -> Result<(), Error> {
        Ok(self.table.get(&handle)?.bucket.set_many(entries).await?)
    }

    async fn delete_many(&mut self, handle: Resource<PagedBucket>, keys: Vec<String>) -> Result<(), Error> {
        Ok(self.table.get(&handle)?.bucket.delete_many(&keys).await?)
    }
}
