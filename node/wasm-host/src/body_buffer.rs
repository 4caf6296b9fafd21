//! HTTP bodies for interfaces that have no streams.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::HeaderMap;
use http::header::CONTENT_LENGTH;
use http_body_util::BodyExt;
use wasmtime_wasi_http::{DEFAULT_FORBIDDEN_HEADERS, WasiBody};

use crate::ComponentState;
use crate::memory_budget::MemoryBudget;

/// Maximum size of a body in bytes. It also applies to a container without a memory limit.
const MAX_BODY: usize = 128 << 20;

/// Reason why a body cannot be held in memory.
#[derive(Debug, thiserror::Error)]
pub enum BodyError {
    /// It exceeds a limit.
    #[error("the body exceeds {} MiB or the container's memory limit: raise the limit, or stream it with wasi:http", MAX_BODY >> 20)]
    TooLarge,
    /// It would fit into the memory limit without other requests.
    #[error("the container's memory is in use by other requests")]
    OutOfMemory,
    /// It was not received completely.
    #[error("cannot read the body: {0}")]
    Read(#[from] wasmtime_wasi_http::Error),
}

/// A whole body. It counts against the container's memory limit until it is dropped, which can be after its instance.
pub struct BodyBuffer {
    bytes: Vec<u8>,
    budget: Arc<MemoryBudget>,
}

impl BodyBuffer {
    /// Creates an empty buffer.
    pub fn new(state: &ComponentState) -> Self {
        Self { bytes: Vec::new(), budget: Arc::clone(&state.limiter.budget) }
    }

    /// Reads a body to its end.
    pub fn read(mut self, mut body: WasiBody) -> BoxFuture<'static, Result<Self, BodyError>> {
        Box::pin(async move {
            if http_body::Body::size_hint(&body).lower() > MAX_BODY.min(self.budget.limit) as u64 {
                return Err(BodyError::TooLarge);
            }
            while let Some(frame) = body.frame().await {
                self.push(&frame?.into_data().unwrap_or_default())?;
            }
            Ok(self)
        })
    }

    pub(crate) fn push(&mut self, bytes: &[u8]) -> Result<(), BodyError> {
        if bytes.len() > MAX_BODY.min(self.budget.limit) - self.bytes.len() {
            return Err(BodyError::TooLarge);
        }
        if !self.budget.reserve(bytes.len()) {
            return Err(BodyError::OutOfMemory);
        }
        self.bytes.extend_from_slice(bytes);
        Ok(())
    }

    /// Takes the content, which still counts against the limit.
    pub(crate) fn freeze(&mut self) -> Bytes {
        Bytes::from_owner(Self { bytes: std::mem::take(&mut self.bytes), budget: Arc::clone(&self.budget) })
    }

    /// Returns the content for a guest, whose own copy counts instead.
    pub(crate) fn into_vec(mut self) -> Vec<u8> {
        self.budget.release(self.bytes.len());
        std::mem::take(&mut self.bytes)
    }
}

impl AsRef<[u8]> for BodyBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for BodyBuffer {
    fn drop(&mut self) {
        self.budget.release(self.bytes.len());
    }
}

/// Removes the headers that `wasi:http` does not let guests set, and corrects `Content-Length`, unless `length` is `None`.
pub fn sanitize_headers(headers: &mut HeaderMap, length: Option<usize>) {
    for name in DEFAULT_FORBIDDEN_HEADERS {
        headers.remove(name);
    }
    if let Some(length) = length
        && headers.remove(CONTENT_LENGTH).is_some()
    {
        headers.insert(CONTENT_LENGTH, length.into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_counts_against_the_memory_limit_until_it_is_sent() {
        let budget = MemoryBudget::new(Some(10));
        let mut buffer = BodyBuffer { bytes: Vec::new(), budget: Arc::clone(&budget) };
        buffer.push(b"123456").unwrap();
        let response = buffer.freeze();
        assert!(matches!(buffer.push(b"12345"), Err(BodyError::OutOfMemory)));
        assert!(matches!(buffer.push(b"12345678901"), Err(BodyError::TooLarge)));

        drop(response);
        buffer.push(b"12345").unwrap();
        assert_eq!((buffer.into_vec().len(), budget.used()), (5, 0));
    }
}
