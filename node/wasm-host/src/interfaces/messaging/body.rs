//! Bodies that guests write as streams. Brokers need them whole.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use backends::messaging::MAX_BODY;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use wasmtime::StoreContextMut;
use wasmtime::component::{Accessor, HasSelf, Source, StreamConsumer, StreamReader, StreamResult};

use crate::ComponentState;

/// A body, whose memory counts against its instance until it is dropped.
pub(super) struct Body {
    pub(super) bytes: Vec<u8>,
    reserved: OwnedSemaphorePermit,
}

/// Reason why a body was not read.
pub(super) enum BodyError {
    TooLarge,
    /// The instance's calls in progress use too much memory.
    TooManyCalls,
}

/// Reads a stream to its end. `other_bytes` is the size of the call's other arguments.
pub(super) async fn read_body<T>(
    store: &Accessor<T, HasSelf<ComponentState>>,
    mut stream: StreamReader<u8>,
    other_bytes: usize,
) -> wasmtime::Result<Result<Body, BodyError>> {
    let Some(reserved) = store.with(|mut store| store.get().messaging.reserve(other_bytes)) else {
        stream.close_with(store)?;
        return Ok(Err(BodyError::TooManyCalls));
    };

    let (sender, receiver) = oneshot::channel();
    let collector = Collector(Some((Body { bytes: Vec::new(), reserved }, sender)));
    store.with(|store| stream.pipe(store, collector))?;
    Ok(receiver.await?)
}

impl Body {
    fn append(&mut self, bytes: &[u8]) -> Result<(), BodyError> {
        let length = u32::try_from(bytes.len()).ok().filter(|_| self.bytes.len() + bytes.len() <= MAX_BODY);
        let reserved = Arc::clone(self.reserved.semaphore()).try_acquire_many_owned(length.ok_or(BodyError::TooLarge)?);
        self.reserved.merge(reserved.map_err(|_| BodyError::TooManyCalls)?);
        self.bytes.extend_from_slice(bytes);
        Ok(())
    }
}

/// Collects a body, and sends it when the engine drops the collector at the end of the stream.
struct Collector(Option<(Body, oneshot::Sender<Result<Body, BodyError>>)>);

impl Collector {
    fn finish(&mut self, outcome: Result<(), BodyError>) {
        if let Some((body, sender)) = self.0.take() {
            // The guest may have cancelled its call.
            drop(sender.send(outcome.map(|()| body)));
        }
    }
}

impl Drop for Collector {
    fn drop(&mut self) {
        self.finish(Ok(()));
    }
}

impl<T> StreamConsumer<T> for Collector {
    type Item = u8;

    fn poll_consume(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        store: StoreContextMut<'_, T>,
        source: Source<'_, u8>,
        _: bool,
    ) -> Poll<wasmtime::Result<StreamResult>> {
        let Some((body, _)) = &mut self.0 else { return Poll::Ready(Ok(StreamResult::Dropped)) };
        let mut source = source.as_direct(store);
        let length = source.remaining()?.len();
        if let Err(error) = body.append(source.remaining()?) {
            self.finish(Err(error));
            return Poll::Ready(Ok(StreamResult::Dropped));
        }
        source.mark_read(length);
        Poll::Ready(Ok(StreamResult::Completed))
    }
}
