//! The buffers of a request's body. They fill outside of the guest's turns, so the ledger has to make room in advance.
//!
//! An upload that waits holds what its client may send unasked. One that flows also holds what the guest has not read yet,
//! and what its response cannot send yet. No upload pauses once its guest runs, because the ledger could then not tell that
//! all instances wait for each other.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::Request;
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt;
use http_util::client_socket::SocketOptions;
use tokio::time::{Instant, sleep};
use wasm_host::memory_budget::{MemoryBudget, MemoryCharge, Priority, UploadCharge, UploadPhase};
use wasmtime_wasi_http::Error;

use super::request::Incoming;

/// Bytes of a body that need no charge.
const SMALL_BYTES: u64 = 16 << 10;

/// Charge of an upload that waits, if it is that long, and the further one of an upload that flows.
const WAITING_BYTES: u64 = 192 << 10;
const FLOWING_BYTES: usize = 512 << 10;

/// Size of a socket's receive buffer while several uploads are in progress. The kernel doubles it.
const RECEIVE_BUFFER_BYTES: usize = 96 << 10;

/// Interval in which an upload checks whether memory has become free.
const RECHECK_INTERVAL: Duration = Duration::from_millis(20);

fn is_small(body: &Incoming) -> bool {
    body.size_hint().upper().is_some_and(|length| length <= SMALL_BYTES)
}

/// Charges a request of an HTTP client for the body that it has declared; `None` if there is no room for that.
pub(super) fn admit(
    request: Request<Incoming>,
    budget: &Arc<MemoryBudget>,
    socket: &SocketOptions,
) -> Option<Request<Incoming>> {
    if is_small(request.body()) || !budget.is_limited() {
        return Some(request);
    }
    // With cgroup v2, the kernel's buffers count against the limit, and each would grow to megabytes.
    if budget.has_uploads()
        && let Err(error) = socket.limit_received(RECEIVE_BUFFER_BYTES)
    {
        tracing::debug!(%error, "cannot limit the receive buffer of an upload");
    }

    // A body without a length is often a stream with little to send.
    let Some(length) = request.body().size_hint().exact() else { return Some(request) };
    let charge = budget.charge_upload(UploadPhase::Waiting, usize::try_from(length.min(WAITING_BYTES)).ok()?)?;
    Some(request.map(|body| ChargedBody::wrap(body, budget, Some(charge))))
}

/// Waits until there is room for a request's body to flow, if it has declared a large one; `None` at the deadline.
pub(super) async fn wait_for_room(
    request: Request<Incoming>,
    priority: Priority,
    budget: &Arc<MemoryBudget>,
    deadline: Instant,
) -> Option<Request<Incoming>> {
    // The caller of a nested request holds the memory that it would wait for.
    if is_small(request.body()) || priority == Priority::Nested || !budget.is_limited() {
        return Some(request);
    }

    let mut charge = None;
    while request.body().size_hint().exact().is_some() {
        charge = budget.charge_upload(UploadPhase::Flowing, FLOWING_BYTES);
        if charge.is_some() {
            break;
        }
        (Instant::now() < deadline).then_some(())?;
        Box::pin(sleep(RECHECK_INTERVAL)).await;
    }
    Some(request.map(|body| ChargedBody::wrap(body, budget, charge)))
}

/// A body that holds its charge until it ends. Without one, it is charged once it turns out to be large, and instances
/// then wait or are evicted as for any other memory.
struct ChargedBody {
    body: Incoming,
    budget: Arc<MemoryBudget>,
    received: u64,
    granted: Option<UploadCharge>,
    forced: Option<MemoryCharge>,
}

impl ChargedBody {
    fn wrap(body: Incoming, budget: &Arc<MemoryBudget>, granted: Option<UploadCharge>) -> Incoming {
        Self { body, budget: Arc::clone(budget), received: 0, granted, forced: None }.boxed_unsync()
    }
}

impl Body for ChargedBody {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        if let Some(Ok(frame)) = &frame {
            self.received += frame.data_ref().map_or(0, |data| data.len() as u64);
            if self.received > SMALL_BYTES && self.granted.is_none() && self.forced.is_none() {
                self.forced = Some(self.budget.charge(FLOWING_BYTES));
            }
        } else {
            (self.granted, self.forced) = (None, None);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
