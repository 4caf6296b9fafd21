//! Blob stores: objects in containers.

pub mod s3;

use std::ops::Range;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use serde::{Deserialize, Serialize};

use crate::Result;

/// Content of an object, in chunks.
pub type Content = BoxStream<'static, Result<Bytes>>;

/// Metadata of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectMetadata {
    /// Size in bytes.
    pub size: u64,
    /// Time of the latest write, in seconds since 1970.
    pub created_at: u64,
}

/// A blob store. A write is durable when it returns.
///
/// An operation in a container that does not exist fails with [`crate::Error::NotFound`].
#[async_trait]
pub trait BlobStore: Send + Sync {
    /// Creates a container, unless it exists.
    async fn create_container(&self, container: &str) -> Result<()>;

    /// Returns the time at which a container was created, in seconds since 1970; `None` if it does not exist.
    async fn container_created_at(&self, container: &str) -> Result<Option<u64>>;

    /// Deletes a container with its objects, if it exists.
    async fn delete_container(&self, container: &str) -> Result<()>;

    /// Returns the next names of objects after `after`, in ascending order; none at the end.
    async fn list(&self, container: &str, after: Option<&str>) -> Result<Vec<String>>;

    /// Returns the metadata of an object; `None` if it does not exist.
    async fn metadata(&self, container: &str, object: &str) -> Result<Option<ObjectMetadata>>;

    /// Returns the length and the content of a range of an object. The range is cut at the object's end.
    async fn read(&self, container: &str, object: &str, range: Range<u64>) -> Result<(u64, Content)>;

    /// Creates or replaces an object atomically. Nothing changes if `content` ends with an error.
    async fn write(&self, container: &str, object: &str, content: Content) -> Result<()>;

    /// Deletes an object, if it exists.
    async fn delete(&self, container: &str, object: &str) -> Result<()>;
}
