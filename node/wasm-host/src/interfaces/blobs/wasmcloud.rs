//! `wasmcloud:blobstore@0.1.0`, which is asynchronous.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use backends::blobs::ObjectMetadata;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, StreamExt};
use wasmtime::StoreContextMut;
use wasmtime::component::{
    Accessor, HasSelf, Lift, Lower, Resource, Source, StreamConsumer, StreamReader, StreamResult,
};

use super::bindings::wasmcloud::blobstore::types::{ContainerMetadata, Error, ObjectId};
use super::bindings::wasmcloud::blobstore::{container, types};
use super::container::Container;
use super::upload::Upload;
use crate::ComponentState;
use crate::interfaces::named_imports::Import;
use crate::interfaces::storage::{ChunkProducer, StorageError};
use crate::interfaces::{BackendInterface, HostInterface};

const NANOSECONDS_PER_SECOND: u64 = 1_000_000_000;

pub(super) const INTERFACE: HostInterface = HostInterface {
    names: &["wasmcloud:blobstore/types@0.1.0", "wasmcloud:blobstore/container@0.1.0", BLOBSTORE.name],
    link: |linker| {
        types::add_to_linker::<_, HasSelf<_>>(linker, |state| state)?;
        container::add_to_linker::<_, HasSelf<_>>(linker, |state| state)?;
        BLOBSTORE.link(linker)
    },
};

pub(super) const BLOBSTORE: BackendInterface = BackendInterface { name: "wasmcloud:blobstore/blobstore@0.1.0", define };

impl From<StorageError> for Error {
    fn from(error: StorageError) -> Self {
        match error {
            StorageError::NoSuchContainer(_) => Self::NoSuchContainer,
            StorageError::NoSuchObject(_) => Self::NoSuchObject,
            StorageError::Denied(_) => Self::AccessDenied,
            StorageError::Backend(backends::Error::Timeout(_)) => Self::Timeout,
            StorageError::Backend(backends::Error::Unavailable { .. }) => Self::StoreUnavailable,
            StorageError::Backend(backends::Error::QuotaExceeded) => Self::QuotaExceeded,
            error => Self::Other(error.to_string()),
        }
    }
}

async fn granted(accessor: &Accessor<ComponentState>, label: &str, name: String) -> Result<Container, StorageError> {
    let host = accessor.with(|mut access| Arc::clone(&access.get().host));
    Container::granted(&host, label, name).await
}

fn get(accessor: &Accessor<ComponentState>, handle: &Resource<Container>) -> Result<Container, StorageError> {
    accessor.with(|mut access| Ok(access.get().table.get(handle)?.clone()))
}

fn push(accessor: &Accessor<ComponentState>, container: Container) -> Result<Resource<Container>, Error> {
    accessor.with(|mut access| access.get().table.push(container)).map_err(|error| Error::Other(error.to_string()))
}

fn new_stream<T: Lower + Lift + Send + Sync + 'static>(
    accessor: &Accessor<ComponentState>,
    chunks: BoxStream<'static, Result<Vec<T>, StorageError>>,
) -> Result<StreamReader<T>, Error> {
    let stream = accessor.with(|access| StreamReader::new(access, ChunkProducer(chunks)));
    stream.map_err(|error| Error::Other(error.to_string()))
}

impl types::Host for ComponentState {}
impl container::Host for ComponentState {}

/// Converts a call whose errors are all for the guest.
fn infallible<'a, T>(
    call: impl Future<Output = Result<T, Error>> + Send + 'a,
) -> BoxFuture<'a, wasmtime::Result<Result<T, Error>>> {
    Box::pin(async { Ok(call.await) })
}

fn define(import: &mut Import<'_>) -> wasmtime::Result<()> {
    import.concurrent("create-container", |accessor, label, (name,)| {
        infallible(async move {
            let container = granted(accessor, label, name).await?;
            if container.exists().await? {
                return Err(Error::ContainerAlreadyExists);
            }
            container.create().await?;
            push(accessor, container)
        })
    })?;
    import.concurrent("get-container", |accessor, label, (name,)| {
        infallible(async move {
            let container = granted(accessor, label, name).await?;
            container.created_at().await?;
            push(accessor, container)
        })
    })?;
    import.concurrent("delete-container", |accessor, label, (name,)| {
        infallible(async move { Ok(granted(accessor, label, name).await?.delete().await?) })
    })?;
    import.concurrent("container-exists", |accessor, label, (name,)| {
        infallible(async move { Ok(granted(accessor, label, name).await?.exists().await?) })
    })?;
    import.concurrent("copy-object", |accessor, label, (from, to): (ObjectId, ObjectId)| {
        infallible(async move {
            let source = granted(accessor, label, from.container).await?;
            Ok(source.copy(&from.object, &granted(accessor, label, to.container).await?, &to.object).await?)
        })
    })?;
    import.concurrent("move-object", |accessor, label, (from, to): (ObjectId, ObjectId)| {
        infallible(async move {
            let source = granted(accessor, label, from.container).await?;
            Ok(source.rename(from.object, &granted(accessor, label, to.container).await?, &to.object).await?)
        })
    })
}

impl container::HostContainer for ComponentState {
    async fn drop(&mut self, handle: Resource<Container>) -> wasmtime::Result<()> {
        self.table.delete(handle)?;
        Ok(())
    }
}

impl container::HostContainerWithStore<ComponentState> for HasSelf<ComponentState> {
    async fn name(accessor: &Accessor<ComponentState>, handle: Resource<Container>) -> Result<String, Error> {
        Ok(get(accessor, &handle)?.name)
    }

    async fn info(
        accessor: &Accessor<ComponentState>,
        handle: Resource<Container>,
    ) -> Result<ContainerMetadata, Error> {
        let container = get(accessor, &handle)?;
        let created_at = container.created_at().await?.saturating_mul(NANOSECONDS_PER_SECOND);
        Ok(ContainerMetadata { name: container.name, created_at })
    }

    async fn get_data(
        accessor: &Accessor<ComponentState>,
        handle: Resource<Container>,
        name: String,
        start: u64,
        end: u64,
    ) -> Result<StreamReader<u8>, Error> {
        let (_, content) = get(accessor, &handle)?.read(&name, start, end).await?;
        new_stream(accessor, content.map(|chunk| Ok(Vec::from(chunk?))).boxed())
    }

    async fn write_data(
        accessor: &Accessor<ComponentState>,
        handle: Resource<Container>,
        name: String,
        data: StreamReader<u8>,
    ) -> Result<(), Error> {
        // After an error, the guard closes the stream, whose writer would otherwise wait forever.
        let data = data.guard(accessor);
        let container = get(accessor, &handle)?;
        let upload = Upload::new(container.buffers.reserve(0)?);
        let (content, _guard) = (upload.content(), FailOnDrop(upload.clone()));

        let data = StreamReader::from(data);
        accessor
            .with(|access| data.pipe(access, UploadConsumer(upload)))
            .map_err(|error| Error::Other(error.to_string()))?;
        // This must not be a task of its own. A trap drops the consumer too, and the task would store a partial object.
        Ok(container.write(&name, content).await?)
    }

    async fn list_objects(
        accessor: &Accessor<ComponentState>,
        handle: Resource<Container>,
    ) -> Result<StreamReader<String>, Error> {
        let listing = get(accessor, &handle)?.list().await?;
        let pages = stream::try_unfold(listing, async |mut listing| {
            let page = listing.take_page().await?;
            Ok((!page.is_empty()).then_some((page, listing)))
        });
        new_stream(accessor, pages.boxed())
    }

    async fn delete_object(
        accessor: &Accessor<ComponentState>,
        handle: Resource<Container>,
        name: String,
    ) -> Result<(), Error> {
        Ok(get(accessor, &handle)?.delete_objects(&[name]).await?)
    }

    async fn delete_objects(
        accessor: &Accessor<ComponentState>,
        handle: Resource<Container>,
        names: Vec<String>,
    ) -> Result<(), Error> {
        Ok(get(accessor, &handle)?.delete_objects(&names).await?)
    }

    async fn has_object(
        accessor: &Accessor<ComponentState>,
        handle: Resource<Container>,
        name: String,
    ) -> Result<bool, Error> {
        Ok(get(accessor, &handle)?.has_object(&name).await?)
    }

    async fn object_info(
        accessor: &Accessor<ComponentState>,
        handle: Resource<Container>,
        name: String,
    ) -> Result<types::ObjectMetadata, Error> {
        let container = get(accessor, &handle)?;
        let ObjectMetadata { size, created_at } = container.metadata(&name).await?;
        let created_at = created_at.saturating_mul(NANOSECONDS_PER_SECOND);
        Ok(types::ObjectMetadata { name, container: container.name, created_at, size })
    }

    async fn clear(accessor: &Accessor<ComponentState>, handle: Resource<Container>) -> Result<(), Error> {
        Ok(get(accessor, &handle)?.clear().await?)
    }
}

/// Releases the writer of an upload when the call fails or is cancelled.
struct FailOnDrop(Upload);

impl Drop for FailOnDrop {
    fn drop(&mut self) {
        self.0.fail("write-data has returned".to_owned());
    }
}

/// Passes a guest's stream to an upload. It is dropped when the stream ends.
struct UploadConsumer(Upload);

impl<D> StreamConsumer<D> for UploadConsumer {
    type Item = u8;

    fn poll_consume(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        store: StoreContextMut<'_, D>,
        source: Source<'_, u8>,
        is_cancelled: bool,
    ) -> Poll<wasmtime::Result<StreamResult>> {
        let capacity = match self.0.poll_capacity(context) {
            Poll::Pending if is_cancelled => return Poll::Ready(Ok(StreamResult::Cancelled)),
            Poll::Pending => return Poll::Pending,
            Poll::Ready(Err(_)) => return Poll::Ready(Ok(StreamResult::Dropped)),
            Poll::Ready(Ok(capacity)) => capacity,
        };

        let mut source = source.as_direct(store);
        let bytes = source.remaining()?;
        let length = bytes.len().min(capacity);
        if self.0.write(&bytes[..length]).is_err() {
            return Poll::Ready(Ok(StreamResult::Dropped));
        }
        source.mark_read(length);
        Poll::Ready(Ok(StreamResult::Completed))
    }
}

impl Drop for UploadConsumer {
    fn drop(&mut self) {
        self.0.finish();
    }
}
