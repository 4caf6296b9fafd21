//! `wasi:blobstore/types@0.2.0-draft`: the content of objects as streams of WASI 0.2.
//!
//! Guests call `write-data` before, while or after they write the body. It names the object and starts the upload, and
//! `finish` completes it.

use std::fmt;
use std::future::poll_fn;

use async_trait::async_trait;
use backends::blobs::Content;
use bytes::Bytes;
use futures::{FutureExt, StreamExt};
use tokio::task::JoinHandle;
use wasmtime::component::Resource;
use wasmtime_wasi::p2::{
    DynInputStream, DynOutputStream, InputStream, OutputStream, Pollable, StreamError, StreamResult,
};

use super::bindings::wasi::blobstore::types;
use super::container::{Container, check_object_name};
use super::upload::{MAX_BUFFERED_OBJECT, Upload};
use crate::ComponentState;
use crate::interfaces::storage::{BufferBudget, StorageError};

/// Content that a guest writes. Dropping it before it is finished leaves the object unchanged.
#[allow(unreachable_pub, reason = "re-exported by the generated module")]
#[derive(Debug)]
pub struct OutgoingValue {
    /// `None` if there was no memory for it. The function that creates a value cannot return an error.
    upload: Option<Upload>,
    has_body: bool,
    /// The task that stores the object. It ends with the content.
    write: Option<JoinHandle<Result<(), StorageError>>>,
}

impl OutgoingValue {
    /// Starts to store the content as an object.
    pub(super) fn write_to(&mut self, container: Container, object: String) -> Result<(), StorageError> {
        check_object_name(&object)?;
        if self.write.is_some() {
            return Err(StorageError::invalid("write-data has already been called with this outgoing-value"));
        }

        let upload = self.upload.clone().ok_or(StorageError::BuffersFull)?;
        let content = upload.content();
        self.write = Some(tokio::spawn(async move {
            container.write(&object, content).await.inspect_err(|error| upload.fail(error.to_string()))
        }));
        Ok(())
    }

    async fn finish(mut self) -> Result<(), String> {
        self.upload.as_ref().ok_or(StorageError::BuffersFull)?.finish();
        let write = self.write.take().ok_or("nothing was stored: call write-data before finish")?;
        Ok(write.await.map_err(|error| error.to_string())??)
    }
}

impl Drop for OutgoingValue {
    fn drop(&mut self) {
        if let Some(upload) = &self.upload {
            upload.fail("the outgoing-value was dropped before it was finished".to_owned());
        }
    }
}

#[async_trait]
impl Pollable for Upload {
    async fn ready(&mut self) {
        poll_fn(|context| self.poll_capacity(context).map(drop)).await;
    }
}

impl OutputStream for Upload {
    fn write(&mut self, bytes: Bytes) -> StreamResult<()> {
        Upload::write(self, &bytes).map_err(stream_error)
    }

    fn flush(&mut self) -> StreamResult<()> {
        self.check_write().map(drop)
    }

    fn check_write(&mut self) -> StreamResult<usize> {
        self.capacity().map_err(stream_error)
    }
}

/// Content that a guest reads.
#[allow(unreachable_pub, reason = "re-exported by the generated module")]
pub struct IncomingValue {
    size: u64,
    /// `None` after the end or an error.
    content: Option<Content>,
    chunk: Bytes,
    error: Option<backends::Error>,
}

impl fmt::Debug for IncomingValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IncomingValue").field("size", &self.size).finish_non_exhaustive()
    }
}

impl IncomingValue {
    pub(super) fn new(size: u64, content: Content) -> Self {
        Self { size, content: Some(content), chunk: Bytes::new(), error: None }
    }

    async fn collect(mut self, buffers: &BufferBudget) -> Result<Vec<u8>, StorageError> {
        let size = usize::try_from(self.size).ok().filter(|size| *size <= MAX_BUFFERED_OBJECT).ok_or_else(|| {
            let limit = MAX_BUFFERED_OBJECT >> 20;
            StorageError::invalid(format!("read more than {limit} MiB in ranges or with incoming-value-consume-async"))
        })?;
        let _reservation = buffers.reserve(size)?;

        let mut bytes = Vec::with_capacity(size);
        while self.content.is_some() {
            self.ready().await;
            bytes.extend_from_slice(&std::mem::take(&mut self.chunk));
        }
        self.error.map_or(Ok(bytes), |error| Err(error.into()))
    }
}

#[async_trait]
impl Pollable for IncomingValue {
    async fn ready(&mut self) {
        while let Some(content) = self.content.as_mut().filter(|_| self.chunk.is_empty()) {
            match content.next().await {
                Some(Ok(chunk)) => self.chunk = chunk,
                end => (self.content, self.error) = (None, end.and_then(Result::err)),
            }
        }
    }
}

impl InputStream for IncomingValue {
    fn read(&mut self, size: usize) -> StreamResult<Bytes> {
        // A guest may read repeatedly without ever waiting.
        self.ready().now_or_never();
        if self.content.is_none() {
            return Err(self.error.take().map_or(StreamError::Closed, stream_error));
        }
        Ok(self.chunk.split_to(size.min(self.chunk.len())))
    }
}

fn stream_error(error: impl std::error::Error + Send + Sync + 'static) -> StreamError {
    StreamError::LastOperationFailed(wasmtime::Error::new(error))
}

impl types::Host for ComponentState {}

impl types::HostOutgoingValue for ComponentState {
    async fn new_outgoing_value(&mut self) -> wasmtime::Result<Resource<OutgoingValue>> {
        let upload = self.host.buffers.reserve(0).ok().map(Upload::new);
        Ok(self.table.push(OutgoingValue { upload, has_body: false, write: None })?)
    }

    async fn outgoing_value_write_body(
        &mut self,
        handle: Resource<OutgoingValue>,
    ) -> wasmtime::Result<Result<Resource<DynOutputStream>, ()>> {
        let value = self.table.get_mut(&handle)?;
        let Some(upload) = value.upload.clone().filter(|_| !value.has_body) else { return Ok(Err(())) };
        value.has_body = true;
        Ok(Ok(self.table.push(Box::new(upload) as DynOutputStream)?))
    }

    async fn finish(&mut self, handle: Resource<OutgoingValue>) -> wasmtime::Result<Result<(), String>> {
        Ok(self.table.delete(handle)?.finish().await)
    }

    async fn drop(&mut self, handle: Resource<OutgoingValue>) -> wasmtime::Result<()> {
        self.table.delete(handle)?;
        Ok(())
    }
}

impl types::HostIncomingValue for ComponentState {
    async fn incoming_value_consume_sync(
        &mut self,
        handle: Resource<IncomingValue>,
    ) -> wasmtime::Result<Result<Vec<u8>, String>> {
        Ok(self.table.delete(handle)?.collect(&self.host.buffers).await.map_err(String::from))
    }

    async fn incoming_value_consume_async(
        &mut self,
        handle: Resource<IncomingValue>,
    ) -> wasmtime::Result<Result<Resource<DynInputStream>, String>> {
        let value = self.table.delete(handle)?;
        Ok(Ok(self.table.push(Box::new(value) as DynInputStream)?))
    }

    async fn size(&mut self, handle: Resource<IncomingValue>) -> wasmtime::Result<u64> {
        Ok(self.table.get(&handle)?.size)
    }

    async fn drop(&mut self, handle: Resource<IncomingValue>) -> wasmtime::Result<()> {
        self.table.delete(handle)?;
        Ok(())
    }
}
