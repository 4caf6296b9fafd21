//! A blob container: the grant and the limits that all interfaces share.

use std::fmt;
use std::sync::Arc;

use backends::blobs::{BlobStore, Content, ObjectMetadata};
use futures::StreamExt;
use wasm_types::AccessKind;

use crate::interfaces::HostContext;
use crate::interfaces::storage::{
    BufferBudget, MAX_LIST, Reservation, Result, StorageError, check_batch, check_length, list_size,
};

/// Maximum length of a container's name in bytes.
const MAX_CONTAINER_NAME: usize = 255;

/// Maximum length of an object's name in bytes.
const MAX_OBJECT_NAME: usize = 1024;

/// Maximum number of bytes that a backend buffers for one write.
pub(super) const BACKEND_BUFFER: usize = backends::blobs::s3::PART_SIZE;

/// A granted container, which may or may not exist.
#[allow(unreachable_pub, reason = "re-exported by the generated module")]
#[derive(Clone)]
pub struct Container {
    pub(super) name: String,
    store: Arc<dyn BlobStore>,
    pub(super) buffers: BufferBudget,
}

impl fmt::Debug for Container {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Container").field("name", &self.name).finish_non_exhaustive()
    }
}

impl Container {
    /// Checks the grant of a container, and opens the store with this label.
    pub(super) async fn granted(host: &HostContext, label: &str, name: String) -> Result<Self> {
        check_name("the container's name", &name, MAX_CONTAINER_NAME)?;
        let is_granted = host.grants.blob_containers.iter().any(|granted| granted == "*" || *granted == name);
        host.access.check(AccessKind::Blobs, &name, is_granted)?;

        let store = Box::pin(host.backends.blobs(label)).await?;
        Ok(Self { name, store, buffers: host.buffers.clone() })
    }

    pub(super) async fn create(&self) -> Result<()> {
        Ok(self.store.create_container(&self.name).await?)
    }

    pub(super) async fn exists(&self) -> Result<bool> {
        Ok(self.store.container_created_at(&self.name).await?.is_some())
    }

    /// Returns the time of creation in seconds since 1970, or an error if the container does not exist.
    pub(super) async fn created_at(&self) -> Result<u64> {
        self.store.container_created_at(&self.name).await?.ok_or_else(|| self.missing())
    }

    /// Deletes the container with its objects.
    pub(super) async fn delete(&self) -> Result<()> {
        Ok(self.store.delete_container(&self.name).await?)
    }

    pub(super) async fn has_object(&self, object: &str) -> Result<bool> {
        Ok(self.find(object).await?.is_some())
    }

    pub(super) async fn metadata(&self, object: &str) -> Result<ObjectMetadata> {
        self.find(object).await?.ok_or_else(|| StorageError::NoSuchObject(object.to_owned()))
    }

    async fn find(&self, object: &str) -> Result<Option<ObjectMetadata>> {
        check_object_name(object)?;
        self.store.metadata(&self.name, object).await.map_err(|error| self.convert(error))
    }

    /// Returns the length and the content of an object from `first` up to and including `last`.
    pub(super) async fn read(&self, object: &str, first: u64, last: u64) -> Result<(u64, Content)> {
        check_object_name(object)?;
        let reservation = self.buffers.reserve(0)?;

        match self.store.read(&self.name, object, first..last.saturating_add(1).max(first)).await {
            Ok((length, content)) => {
                let content = content.inspect(move |_| {
                    let _held_by_the_stream = &reservation;
                });
                Ok((length, content.boxed()))
            }
            Err(backends::Error::NotFound(_)) => {
                self.created_at().await?;
                Err(StorageError::NoSuchObject(object.to_owned()))
            }
            Err(error) => Err(error.into()),
        }
    }

    pub(super) async fn write(&self, object: &str, content: Content) -> Result<()> {
        check_object_name(object)?;
        self.store.write(&self.name, object, content).await.map_err(|error| self.convert(error))
    }

    pub(super) async fn delete_objects(&self, objects: &[String]) -> Result<()> {
        check_batch(objects.len())?;
        objects.iter().try_for_each(|object| check_object_name(object))?;

        let _reservation = self.buffers.reserve(list_size(objects))?;
        for object in objects {
            self.store.delete(&self.name, object).await.map_err(|error| self.convert(error))?;
        }
        Ok(())
    }

    /// Deletes all objects.
    pub(super) async fn clear(&self) -> Result<()> {
        let mut listing = self.list().await?;
        while !listing.is_finished() {
            self.delete_objects(&listing.take_page().await?).await?;
        }
        Ok(())
    }

    pub(super) async fn copy(&self, object: &str, target: &Self, target_object: &str) -> Result<()> {
        let (length, content) = self.read(object, 0, u64::MAX).await?;
        let _reservation = self.buffers.reserve(usize::try_from(length).unwrap_or(usize::MAX).min(BACKEND_BUFFER))?;
        target.write(target_object, content).await
    }

    /// Copies an object, and then deletes the original.
    pub(super) async fn rename(&self, object: String, target: &Self, target_object: &str) -> Result<()> {
        if self.name == target.name && object == target_object {
            return self.metadata(&object).await.map(drop);
        }
        self.copy(&object, target, target_object).await?;
        self.delete_objects(&[object]).await
    }

    pub(super) async fn list(&self) -> Result<Listing> {
        let mut listing = Listing { container: self.clone(), page: Vec::new(), reservation: self.buffers.reserve(0)? };
        listing.load(None).await?;
        Ok(listing)
    }

    fn missing(&self) -> StorageError {
        StorageError::NoSuchContainer(self.name.clone())
    }

    /// Converts the error of an operation that needs no existing object.
    fn convert(&self, error: backends::Error) -> StorageError {
        if matches!(error, backends::Error::NotFound(_)) { self.missing() } else { error.into() }
    }
}

/// A listing of objects in progress.
#[allow(unreachable_pub, reason = "re-exported by the generated module")]
#[derive(Debug)]
pub struct Listing {
    container: Container,
    /// The next names. It is empty only at the end.
    page: Vec<String>,
    reservation: Reservation,
}

impl Listing {
    pub(super) fn is_finished(&self) -> bool {
        self.page.is_empty()
    }

    /// Returns the names that have been loaded.
    pub(super) async fn take_page(&mut self) -> Result<Vec<String>> {
        self.take_loaded(u64::MAX).await
    }

    /// Returns the next `count` names, or as many as exist or fit in one list.
    pub(super) async fn take(&mut self, count: u64) -> Result<Vec<String>> {
        let (mut names, mut size) = (Vec::new(), 0);
        while (names.len() as u64) < count && size < MAX_LIST && !self.is_finished() {
            let more = self.take_loaded(count - names.len() as u64).await?;
            size += list_size(&more);
            names.extend(more);
        }
        Ok(names)
    }

    async fn take_loaded(&mut self, count: u64) -> Result<Vec<String>> {
        if let Some(count) = usize::try_from(count).ok().filter(|count| *count < self.page.len()) {
            return Ok(self.page.drain(..count).collect());
        }
        match self.page.last().cloned() {
            Some(last) => self.load(Some(&last)).await,
            None => Ok(Vec::new()),
        }
    }

    /// Loads the names after `after`, and returns the previous ones.
    async fn load(&mut self, after: Option<&str>) -> Result<Vec<String>> {
        let container = &self.container;
        let page = container.store.list(&container.name, after).await.map_err(|error| container.convert(error))?;
        self.reservation.grow_to(list_size(&page))?;
        Ok(std::mem::replace(&mut self.page, page))
    }
}

pub(super) fn check_object_name(name: &str) -> Result<()> {
    check_name("the object's name", name, MAX_OBJECT_NAME)
}

fn check_name(what: &str, name: &str, limit: usize) -> Result<()> {
    if name.is_empty() {
        return Err(StorageError::invalid(format!("{what} is empty")));
    }
    check_length(what, name.len(), limit)
}
