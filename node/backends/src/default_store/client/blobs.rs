//! Blobs on the store's server. Their content is sent in chunks, each of which is acknowledged.

use std::ops::Range;

use async_trait::async_trait;
use futures::StreamExt;

use super::{Client, unexpected};
use crate::Result;
use crate::blobs::{BlobStore, Content, ObjectMetadata};
use crate::default_store::protocol::{BlobOperation, HandleOperation, Operation, Resource, StoreResult};

/// Maximum size of a chunk that is written.
const CHUNK: usize = 128 << 10;

impl Client {
    async fn call_blobs(&self, container: &str, operation: BlobOperation) -> Result<StoreResult> {
        self.call(Operation::Blobs { container: container.to_owned(), operation }).await
    }
}

#[async_trait]
impl BlobStore for Client {
    async fn create_container(&self, container: &str) -> Result<()> {
        self.call_blobs(container, BlobOperation::CreateContainer).await.map(drop)
    }

    async fn container_created_at(&self, container: &str) -> Result<Option<u64>> {
        let answer = self.call_blobs(container, BlobOperation::ContainerCreatedAt).await?;
        if let StoreResult::Time(time) = answer { Ok(time) } else { Err(unexpected()) }
    }

    async fn delete_container(&self, container: &str) -> Result<()> {
        self.call_blobs(container, BlobOperation::DeleteContainer).await.map(drop)
    }

    async fn list(&self, container: &str, after: Option<&str>) -> Result<Vec<String>> {
        let answer = self.call_blobs(container, BlobOperation::List { after: after.map(str::to_owned) }).await?;
        if let StoreResult::Names(names) = answer { Ok(names) } else { Err(unexpected()) }
    }

    async fn metadata(&self, container: &str, object: &str) -> Result<Option<ObjectMetadata>> {
        let answer = self.call_blobs(container, BlobOperation::Metadata(object.to_owned())).await?;
        if let StoreResult::Metadata(metadata) = answer { Ok(metadata) } else { Err(unexpected()) }
    }

    async fn read(&self, container: &str, object: &str, range: Range<u64>) -> Result<(u64, Content)> {
        let (container, object) = (container.to_owned(), object.to_owned());
        let download = Resource::Download { container, object, start: range.start, end: range.end };
        let (handle, StoreResult::Length(length)) = self.open(download).await? else { return Err(unexpected()) };

        let chunks = futures::stream::try_unfold(handle, |handle| async move {
            let answer = handle.call(HandleOperation::Read).await?;
            if let StoreResult::Chunk(chunk) = answer {
                Ok(chunk.map(|chunk| (chunk, handle)))
            } else {
                Err(unexpected())
            }
        });
        Ok((length, chunks.boxed()))
    }

    async fn write(&self, container: &str, object: &str, mut content: Content) -> Result<()> {
        let upload = Resource::Upload { container: container.to_owned(), object: object.to_owned() };
        let (handle, _) = self.open(upload).await?;

        while let Some(mut rest) = content.next().await.transpose()? {
            while !rest.is_empty() {
                handle.call(HandleOperation::Write(rest.split_to(rest.len().min(CHUNK)))).await?;
            }
        }
        handle.call(HandleOperation::Commit).await.map(drop)
    }

    async fn delete(&self, container: &str, object: &str) -> Result<()> {
        self.call_blobs(container, BlobOperation::Delete(object.to_owned())).await.map(drop)
    }
}
