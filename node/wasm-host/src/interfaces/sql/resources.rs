//! Resources that an instance holds in the host's memory: connections, and rows that it has not read yet.

use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::sync::OwnedSemaphorePermit;
use wasmtime::StoreContextMut;
use wasmtime::component::{
    Accessor, Destination, FutureReader, HasSelf, Lift, Lower, Resource, ResourceTable, StreamProducer, StreamReader,
    StreamResult, VecBuffer,
};

use crate::ComponentState;

/// Access to an instance from an asynchronous function.
pub(super) type Instance<T> = Accessor<T, HasSelf<ComponentState>>;

/// The columns of a result, its rows, and its final outcome.
pub(super) type Streamed<C, R, E> = (Vec<C>, StreamReader<R>, FutureReader<Result<(), E>>);

/// Minimum size in bytes with which an unread result counts.
const MIN_RESULT_SIZE: usize = 1 << 10;

/// An instance has reached its limit for one kind of resource.
#[derive(Debug, thiserror::Error)]
#[error("this instance already has {limit} open {noun}: close those that it no longer uses")]
pub(super) struct TooMany {
    noun: &'static str,
    limit: usize,
}

/// A resource of which an instance may have only a few.
pub(super) trait Limited: Send + Sized + 'static {
    /// Plural noun for errors.
    const NOUN: &'static str;
    /// Maximum number in one instance.
    const LIMIT: usize;

    /// Adds the resource to an instance's table.
    fn add_to(self, table: &mut ResourceTable) -> wasmtime::Result<Result<Resource<Self>, TooMany>> {
        if table.iter_mut().filter(|(_, resource)| resource.entry().is::<Self>()).count() >= Self::LIMIT {
            return Ok(Err(TooMany { noun: Self::NOUN, limit: Self::LIMIT }));
        }
        Ok(Ok(table.push(self)?))
    }
}

/// Returns a complete result of `size` bytes as a stream, or an error if the container has too many unread results.
pub(super) fn stream<T, C, R, E>(
    instance: &Instance<T>,
    columns: Vec<C>,
    rows: Vec<R>,
    size: usize,
) -> wasmtime::Result<backends::Result<Streamed<C, R, E>>>
where
    R: Lift + Lower + Unpin + Send + Sync + 'static,
    E: Lift + Lower + Send + Sync + 'static,
{
    instance.with(|mut access| {
        let permit = match access.get().host.backends.sql_limits().unread_result(size.max(MIN_RESULT_SIZE)) {
            Ok(permit) => permit,
            Err(error) => return Ok(Err(error)),
        };
        let rows = StreamReader::new(&mut access, UnreadRows { rows: rows.into_iter(), _permit: permit })?;
        let outcome =
            FutureReader::new(&mut access, std::future::ready(wasmtime::Result::<Result<(), E>>::Ok(Ok(()))))?;
        Ok(Ok((columns, rows, outcome)))
    })
}

struct UnreadRows<R> {
    rows: std::vec::IntoIter<R>,
    _permit: OwnedSemaphorePermit,
}

impl<D, R: Unpin + Send + Sync + 'static> StreamProducer<D> for UnreadRows<R> {
    type Item = R;
    type Buffer = VecBuffer<R>;

    fn poll_produce<'a>(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        store: StoreContextMut<'a, D>,
        mut destination: Destination<'a, R, VecBuffer<R>>,
        _finish: bool,
    ) -> Poll<wasmtime::Result<StreamResult>> {
        // Rows beyond those that the guest asks for would stay in a buffer that the permit does not cover.
        let wanted = destination.remaining(store)?.unwrap_or(1);
        destination.set_buffer(self.rows.by_ref().take(wanted).collect::<Vec<_>>().into());
        Poll::Ready(Ok(if self.rows.as_slice().is_empty() { StreamResult::Dropped } else { StreamResult::Completed }))
    }
}
