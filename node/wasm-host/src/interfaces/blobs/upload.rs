//! The buffer between a guest that writes an object and the backend that stores it.

use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use backends::blobs::Content;
use bytes::{Bytes, BytesMut};
use futures::stream::{self, StreamExt};
use parking_lot::{Mutex, MutexGuard};

use super::container::BACKEND_BUFFER;
use crate::interfaces::storage::{Reservation, Result, StorageError};

/// Maximum size in bytes of an object that the host holds whole.
pub(super) const MAX_BUFFERED_OBJECT: usize = 64 << 20;

/// Number of buffered bytes at which the guest waits for the backend.
const WINDOW: usize = 1 << 20;

/// Size of the chunks for the backend. Guests write as little as a byte at a time.
const CHUNK_SIZE: usize = 64 << 10;

/// The content of an object on its way to the backend.
#[derive(Clone, Debug)]
pub(super) struct Upload(Arc<Mutex<Pipe>>);

#[derive(Debug)]
struct Pipe {
    buffer: BytesMut,
    /// Number of bytes so far.
    written: usize,
    /// Whether a backend reads the buffer. Until then, it has to hold everything.
    has_reader: bool,
    /// Set when nothing more can be written: the content is complete, or the reason why it never will be.
    end: Option<std::result::Result<(), String>>,
    reader: Option<Waker>,
    writer: Option<Waker>,
    reservation: Reservation,
}

impl Upload {
    pub(super) fn new(reservation: Reservation) -> Self {
        let buffer = BytesMut::new();
        let pipe = Pipe { buffer, written: 0, has_reader: false, end: None, reader: None, writer: None, reservation };
        Self(Arc::new(Mutex::new(pipe)))
    }

    fn lock(&self) -> MutexGuard<'_, Pipe> {
        self.0.lock()
    }

    /// Returns the number of bytes that may be written now.
    pub(super) fn capacity(&self) -> Result<usize> {
        self.lock().capacity()
    }

    /// Waits until [`Self::capacity`] is positive or an error.
    pub(super) fn poll_capacity(&self, context: &Context<'_>) -> Poll<Result<usize>> {
        let mut pipe = self.lock();
        match pipe.capacity() {
            Ok(0) => {
                pipe.writer = Some(context.waker().clone());
                Poll::Pending
            }
            capacity => Poll::Ready(capacity),
        }
    }

    /// Appends bytes. An error fails the upload, so that no object with a gap is stored.
    pub(super) fn write(&self, bytes: &[u8]) -> Result<()> {
        let result = self.lock().append(bytes);
        result.inspect_err(|error| self.fail(error.to_string()))
    }

    /// Marks the content as complete, unless the upload has failed.
    pub(super) fn finish(&self) {
        self.lock().close(Ok(()));
    }

    /// Discards the content, unless it is complete.
    pub(super) fn fail(&self, reason: String) {
        self.lock().close(Err(reason));
    }

    /// Returns the content for the backend.
    pub(super) fn content(&self) -> Content {
        self.lock().has_reader = true;
        let upload = self.clone();
        stream::poll_fn(move |context| upload.lock().poll_chunk(context)).boxed()
    }
}

impl Pipe {
    fn capacity(&self) -> Result<usize> {
        match &self.end {
            None if self.has_reader => Ok(WINDOW.saturating_sub(self.buffer.len())),
            None => Ok(WINDOW),
            Some(Ok(())) => Err(StorageError::invalid("the object is already finished")),
            Some(Err(reason)) => Err(StorageError::invalid(reason)),
        }
    }

    fn append(&mut self, bytes: &[u8]) -> Result<()> {
        self.capacity()?;
        let buffered = self.buffer.len() + bytes.len();
        if buffered > MAX_BUFFERED_OBJECT {
            let limit = MAX_BUFFERED_OBJECT >> 20;
            return Err(StorageError::invalid(format!("call write-data before writing more than {limit} MiB")));
        }

        let passed_on = self.written - self.buffer.len();
        self.reservation.grow_to(buffered + passed_on.min(BACKEND_BUFFER))?;
        self.buffer.extend_from_slice(bytes);
        self.written += bytes.len();
        if buffered >= CHUNK_SIZE {
            wake(&mut self.reader);
        }
        Ok(())
    }

    fn close(&mut self, end: std::result::Result<(), String>) {
        self.end.get_or_insert(end);
        wake(&mut self.reader);
        wake(&mut self.writer);
    }

    fn poll_chunk(&mut self, context: &Context<'_>) -> Poll<Option<backends::Result<Bytes>>> {
        match &self.end {
            Some(Err(reason)) => Poll::Ready(Some(Err(backends::Error::InvalidArgument(reason.clone())))),
            Some(Ok(())) if self.buffer.is_empty() => Poll::Ready(None),
            None if self.buffer.len() < CHUNK_SIZE => {
                self.reader = Some(context.waker().clone());
                Poll::Pending
            }
            _ => {
                wake(&mut self.writer);
                Poll::Ready(Some(Ok(self.buffer.split_to(self.buffer.len().min(WINDOW)).freeze())))
            }
        }
    }
}

fn wake(waker: &mut Option<Waker>) {
    if let Some(waker) = waker.take() {
        waker.wake();
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;
    use crate::interfaces::storage::BufferBudget;

    fn upload() -> Upload {
        Upload::new(BufferBudget::default().reserve(0).unwrap())
    }

    #[test]
    fn the_guest_waits_only_for_a_backend_that_reads() {
        let upload = upload();
        upload.write(&vec![1; WINDOW]).unwrap();
        assert_eq!(upload.capacity().unwrap(), WINDOW);

        let mut content = upload.content();
        assert_eq!(upload.capacity().unwrap(), 0);
        assert_eq!(content.next().now_or_never().unwrap().unwrap().unwrap().len(), WINDOW);
        assert_eq!(upload.capacity().unwrap(), WINDOW);
    }

    #[test]
    fn content_with_a_failed_write_cannot_be_finished() {
        let upload = upload();
        upload.write(b"start").unwrap();
        assert!(upload.write(&vec![0; MAX_BUFFERED_OBJECT]).is_err());
        upload.finish();

        let error = upload.content().next().now_or_never().unwrap().unwrap().unwrap_err();
        assert_eq!(error.to_string(), "call write-data before writing more than 64 MiB");
    }
}
