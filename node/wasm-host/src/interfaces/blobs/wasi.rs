//! `wasi:blobstore@0.2.0-draft`.

use backends::blobs::ObjectMetadata;
use wasmtime::component::{HasSelf, Resource, ResourceTable};

use super::bindings::wasi::blobstore::types::{ContainerMetadata, ObjectId};
use super::bindings::wasi::blobstore::{container, types};
use super::container::{Container, Listing};
use super::wasi_values::{IncomingValue, OutgoingValue};
use crate::ComponentState;
use crate::interfaces::named_imports::Import;
use crate::interfaces::storage::StorageError;
use crate::interfaces::{BackendInterface, HostInterface};

pub(super) const INTERFACE: HostInterface = HostInterface {
    names: &["wasi:blobstore/types@0.2.0-draft", "wasi:blobstore/container@0.2.0-draft", BLOBSTORE.name],
    link: |linker| {
        types::add_to_linker::<_, HasSelf<_>>(linker, |state| state)?;
        container::add_to_linker::<_, HasSelf<_>>(linker, |state| state)?;
        BLOBSTORE.link(linker)
    },
};

pub(super) const BLOBSTORE: BackendInterface =
    BackendInterface { name: "wasi:blobstore/blobstore@0.2.0-draft", define };

fn get<'a, T: 'static>(table: &'a mut ResourceTable, handle: &Resource<T>) -> Result<&'a mut T, StorageError> {
    Ok(table.get_mut(handle)?)
}

fn push<T: Send + 'static>(table: &mut ResourceTable, resource: T) -> Result<Resource<T>, String> {
    table.push(resource).map_err(|error| error.to_string())
}

fn define(import: &mut Import<'_>) -> wasmtime::Result<()> {
    // An existing container is no error, because replicas race to create it.
    import.blocking("create-container", |state, label, (name,)| {
        Box::pin(async move {
            let container = Container::granted(&state.host, label, name).await?;
            container.create().await?;
            push(&mut state.table, container)
        })
    })?;
    import.blocking("get-container", |state, label, (name,)| {
        Box::pin(async move {
            let container = Container::granted(&state.host, label, name).await?;
            container.created_at().await?;
            push(&mut state.table, container)
        })
    })?;
    import.blocking::<_, Result<_, String>>("delete-container", |state, label, (name,)| {
        Box::pin(async move { Ok(Container::granted(&state.host, label, name).await?.delete().await?) })
    })?;
    import.blocking::<_, Result<_, String>>("container-exists", |state, label, (name,)| {
        Box::pin(async move { Ok(Container::granted(&state.host, label, name).await?.exists().await?) })
    })?;
    import.blocking::<_, Result<_, String>>("copy-object", |state, label, (from, to): (ObjectId, ObjectId)| {
        Box::pin(async move {
            let source = Container::granted(&state.host, label, from.container).await?;
            let target = Container::granted(&state.host, label, to.container).await?;
            Ok(source.copy(&from.object, &target, &to.object).await?)
        })
    })?;
    import.blocking::<_, Result<_, String>>("move-object", |state, label, (from, to): (ObjectId, ObjectId)| {
        Box::pin(async move {
            let source = Container::granted(&state.host, label, from.container).await?;
            let target = Container::granted(&state.host, label, to.container).await?;
            Ok(source.rename(from.object, &target, &to.object).await?)
        })
    })
}

impl container::Host for ComponentState {}

impl container::HostContainer for ComponentState {
    async fn name(&mut self, handle: Resource<Container>) -> Result<String, String> {
        Ok(get(&mut self.table, &handle)?.name.clone())
    }

    async fn info(&mut self, handle: Resource<Container>) -> Result<ContainerMetadata, String> {
        let container = get(&mut self.table, &handle)?;
        Ok(ContainerMetadata { created_at: container.created_at().await?, name: container.name.clone() })
    }

    async fn get_data(
        &mut self,
        handle: Resource<Container>,
        name: String,
        start: u64,
        end: u64,
    ) -> Result<Resource<IncomingValue>, String> {
        let (size, content) = get(&mut self.table, &handle)?.read(&name, start, end).await?;
        push(&mut self.table, IncomingValue::new(size, content))
    }

    async fn write_data(
        &mut self,
        handle: Resource<Container>,
        name: String,
        data: Resource<OutgoingValue>,
    ) -> Result<(), String> {
        // Many guests ignore the result of `finish`, so this call reports a missing container or an unreachable store.
        let container = get(&mut self.table, &handle)?.clone();
        container.created_at().await?;
        Ok(get(&mut self.table, &data)?.write_to(container, name)?)
    }

    async fn list_objects(&mut self, handle: Resource<Container>) -> Result<Resource<Listing>, String> {
        let listing = get(&mut self.table, &handle)?.list().await?;
        push(&mut self.table, listing)
    }

    async fn delete_object(&mut self, handle: Resource<Container>, name: String) -> Result<(), String> {
        Ok(get(&mut self.table, &handle)?.delete_objects(&[name]).await?)
    }

    async fn delete_objects(&mut self, handle: Resource<Container>, names: Vec<String>) -> Result<(), String> {
        Ok(get(&mut self.table, &handle)?.delete_objects(&names).await?)
    }

    async fn has_object(&mut self, handle: Resource<Container>, name: String) -> Result<bool, String> {
        Ok(get(&mut self.table, &handle)?.has_object(&name).await?)
    }

    async fn object_info(
        &mut self,
        handle: Resource<Container>,
        name: String,
    ) -> Result<types::ObjectMetadata, String> {
        let container = get(&mut self.table, &handle)?;
        let ObjectMetadata { size, created_at } = container.metadata(&name).await?;
        Ok(types::ObjectMetadata { name, container: container.name.clone(), created_at, size })
    }

    async fn clear(&mut self, handle: Resource<Container>) -> Result<(), String> {
        Ok(get(&mut self.table, &handle)?.clear().await?)
    }

    async fn drop(&mut self, handle: Resource<Container>) -> wasmtime::Result<()> {
        self.table.delete(handle)?;
        Ok(())
    }
}

impl container::HostStreamObjectNames for ComponentState {
    async fn read_stream_object_names(
        &mut self,
        handle: Resource<Listing>,
        count: u64,
    ) -> Result<(Vec<String>, bool), String> {
        let listing = get(&mut self.table, &handle)?;
        Ok((listing.take(count).await?, listing.is_finished()))
    }

    async fn skip_stream_object_names(&mut self, handle: Resource<Listing>, count: u64) -> Result<(u64, bool), String> {
        let listing = get(&mut self.table, &handle)?;
        Ok((listing.take(count).await?.len() as u64, listing.is_finished()))
    }

    async fn drop(&mut self, handle: Resource<Listing>) -> wasmtime::Result<()> {
        self.table.delete(handle)?;
        Ok(())
    }
}
