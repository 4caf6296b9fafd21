//! Code that the key-value and blob interfaces share: errors, a limit on buffers, and streams of WASI 0.3.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use futures::StreamExt;
use futures::stream::BoxStream;
use wasmtime::StoreContextMut;
use wasmtime::component::{Destination, ResourceTableError, StreamProducer, StreamResult, VecBuffer};

use super::access_log::AccessDenied;

/// Maximum number of keys or names in one call.
const MAX_BATCH: usize = 10_000;

/// Size in bytes after which a list of keys or names is not extended.
pub(super) const MAX_LIST: usize = 16 << 20;

/// Maximum number of bytes that a component's unfinished operations hold in the host's memory.
const MAX_BUFFERS: usize = 256 << 20;

/// Bytes that each unfinished operation counts as, which limits their number.
const OPERATION_COST: usize = 128 << 10;

/// Result of an operation on a key-value or blob store.
pub(super) type Result<T> = std::result::Result<T, StorageError>;

/// Reason why an operation on a key-value or blob store failed. Each interface converts it to its own error.
#[derive(Debug, thiserror::Error)]
pub(super) enum StorageError {
    #[error(transparent)]
    Denied(#[from] AccessDenied),
    #[error(transparent)]
    Backend(#[from] backends::Error),
    #[error("the container {0:?} does not exist")]
    NoSuchContainer(String),
    #[error("the object {0:?} does not exist")]
    NoSuchObject(String),
    #[error(transparent)]
    Handle(#[from] ResourceTableError),
    #[error("unfinished key-value and blob operations have reached their limit of {} MiB", MAX_BUFFERS >> 20)]
    BuffersFull,
}

impl StorageError {
    pub(super) fn invalid(message: impl Into<String>) -> Self {
        backends::Error::InvalidArgument(message.into()).into()
    }
}

impl From<StorageError> for String {
    fn from(error: StorageError) -> Self {
        error.to_string()
    }
}

/// Checks that something of `length` bytes is within its limit.
pub(super) fn check_length(what: &str, length: usize, limit: usize) -> Result<()> {
    if length > limit {
        return Err(StorageError::invalid(format!("{what} is larger than the limit of {limit} bytes")));
    }
    Ok(())
}

/// Checks the number of items in one call.
pub(super) fn check_batch(items: usize) -> Result<()> {
    if items > MAX_BATCH {
        return Err(StorageError::invalid(format!("the batch has {items} items, but the limit is {MAX_BATCH}")));
    }
    Ok(())
}

/// Returns the memory that strings occupy, in bytes.
pub(super) fn list_size(strings: &[String]) -> usize {
    size_of_val(strings) + strings.iter().map(String::len).sum::<usize>()
}

/// The host's memory for a component's streams and asynchronous calls, of which a guest can start any number.
#[derive(Clone, Debug, Default)]
pub(super) struct BufferBudget(Arc<AtomicUsize>);

impl BufferBudget {
    /// Reserves memory for one operation that holds `bytes`.
    pub(super) fn reserve(&self, bytes: usize) -> Result<Reservation> {
        let mut reservation = Reservation { budget: self.clone(), bytes: 0 };
        reservation.grow_to(bytes)?;
        Ok(reservation)
    }
}

/// Part of a [`BufferBudget`], which is released when dropped.
#[derive(Debug)]
pub(super) struct Reservation {
    budget: BufferBudget,
    bytes: usize,
}

impl Reservation {
    /// Extends the reservation if the operation now holds more.
    pub(super) fn grow_to(&mut self, bytes: usize) -> Result<()> {
        let more = bytes.saturating_add(OPERATION_COST).saturating_sub(self.bytes);
        let add = |used: usize| used.checked_add(more).filter(|total| *total <= MAX_BUFFERS);
        self.budget.0.try_update(Ordering::Relaxed, Ordering::Relaxed, add).map_err(|_| StorageError::BuffersFull)?;
        self.bytes += more;
        Ok(())
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.budget.0.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// Source of a `stream` that a guest reads. Such a stream cannot carry an error, so an error traps: otherwise the guest
/// would take a part for the whole.
pub(super) struct ChunkProducer<T>(pub(super) BoxStream<'static, Result<Vec<T>>>);

impl<D, T: Send + Sync + 'static> StreamProducer<D> for ChunkProducer<T> {
    type Item = T;
    type Buffer = VecBuffer<T>;

    fn poll_produce<'a>(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        _: StoreContextMut<'a, D>,
        mut destination: Destination<'a, T, VecBuffer<T>>,
        is_cancelled: bool,
    ) -> Poll<wasmtime::Result<StreamResult>> {
        loop {
            return Poll::Ready(match self.0.poll_next_unpin(context) {
                Poll::Pending if is_cancelled => Ok(StreamResult::Cancelled),
                Poll::Pending => return Poll::Pending,
                Poll::Ready(None) => Ok(StreamResult::Dropped),
                Poll::Ready(Some(Err(error))) => Err(wasmtime::format_err!("{error}")),
                Poll::Ready(Some(Ok(chunk))) if chunk.is_empty() => continue,
                Poll::Ready(Some(Ok(chunk))) => {
                    destination.set_buffer(chunk.into());
                    Ok(StreamResult::Completed)
                }
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reservations_share_the_budget_until_they_are_dropped() {
        let budget = BufferBudget::default();
        let mut large = budget.reserve(MAX_BUFFERS - 2 * OPERATION_COST).unwrap();
        let small = budget.reserve(0).unwrap();
        assert!(matches!(budget.reserve(0), Err(StorageError::BuffersFull)));
        assert!(large.grow_to(usize::MAX).is_err());
        assert!(large.grow_to(1).is_ok());

        drop((large, small));
        assert_eq!(budget.0.load(Ordering::Relaxed), 0);
    }
}
