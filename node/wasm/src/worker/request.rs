//! Handling of one HTTP request.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use http::header::{HeaderValue, RETRY_AFTER};
use http::uri::PathAndQuery;
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};
use wasm_host::metrics::{Counters, RequestOutcome};
use wasm_host::outgoing::TraceContext;
use wasm_host::output::Output;
use wasmtime_wasi_http::p2::bindings::http::types::ErrorCode;
use wasmtime_wasi_http::p2::body::HyperOutgoingBody;

use super::host_header::ensure_host;
use super::instance_pool::{ConnectionId, Instance, InstancePool};
use super::normalize::join_cookies;
use super::request_threads::RequestExecutor;
use super::request_timeout::{Deadline, RequestTimeout, WatchedBody};
use super::response_body::ResponseState;
use super::tasks::GuestTasks;
use super::websocket::WebSocketRefusal;

/// Body of a request from a client, or from another component of a Spin application.
pub(super) type Incoming = wasmtime_wasi_http::WasiBody;

/// Most requests that wait. Further ones are refused at once, so that clients try another pod.
const MAX_WAITING: usize = 256;

/// `Retry-After` value of a refused request, in seconds.
const RETRY_AFTER_SECONDS: HeaderValue = HeaderValue::from_static("1");

/// Body of a response from the guest or the worker.
pub(super) type ResponseBody = HyperOutgoingBody;

/// Body of a request for the guest.
pub(super) type RequestBody = WatchedBody<Incoming>;

/// Handler of all requests of a worker.
pub(super) struct RequestHandler {
    pub(super) instances: Arc<InstancePool>,
    pub(super) queue: RequestQueue,
    /// Whether the component imports the next handler.
    pub(super) is_filter: bool,
    /// Host of requests that name none.
    pub(super) own_host: HeaderValue,
    pub(super) websockets: WebSocketRefusal,
    pub(super) timeout: RequestTimeout,
    /// Whether a guest goes on after its client has disconnected.
    pub(super) finishes_requests: bool,
    pub(super) output: Output,
    pub(super) executor: RequestExecutor,
    pub(super) tasks: GuestTasks,
}

/// Limits concurrent and waiting requests.
pub(super) struct RequestQueue {
    running: Arc<Semaphore>,
    /// Permits for waiting and running requests together.
    admitted: Arc<Semaphore>,
    limit: usize,
    /// Permits that all guests of a shared worker use.
    shared: Option<Arc<Semaphore>>,
}

/// Permit to run a request, until it is dropped.
struct RequestPermit {
    _running: OwnedSemaphorePermit,
    _admitted: OwnedSemaphorePermit,
    _shared: Option<OwnedSemaphorePermit>,
}

impl RequestQueue {
    pub(super) fn new(limit: usize, shared: Option<Arc<Semaphore>>) -> Self {
        let running = Arc::new(Semaphore::new(limit));
        let admitted = Arc::new(Semaphore::new(limit + MAX_WAITING));
        Self { running, admitted, limit, shared }
    }

    /// Waits for a permit until the deadline; `None` at the deadline, or at once if too many requests wait.
    async fn acquire(&self, deadline: Instant) -> Option<RequestPermit> {
        let admitted = Arc::clone(&self.admitted).try_acquire_owned().ok()?;
        let running = acquire_until(&self.running, deadline).await?;
        let shared = match &self.shared {
            Some(shared) => Some(acquire_until(shared, deadline).await?),
            None => None,
        };
        Some(RequestPermit { _running: running, _admitted: admitted, _shared: shared })
    }

    /// Waits until no request runs.
    pub(super) async fn wait_until_empty(&self) {
        drop(self.running.acquire_many(u32::try_from(self.limit).unwrap_or(u32::MAX)).await);
    }

    fn running(&self) -> usize {
        self.limit.saturating_sub(self.running.available_permits())
    }
}

/// Waits for a permit until the deadline. Most requests get one at once, and need no timer.
async fn acquire_until(semaphore: &Arc<Semaphore>, deadline: Instant) -> Option<OwnedSemaphorePermit> {
    match Arc::clone(semaphore).try_acquire_owned() {
        Ok(permit) => Some(permit),
        Err(_) => timeout_at(deadline, Arc::clone(semaphore).acquire_owned()).await.ok()?.ok(),
    }
}

/// Response of a guest, or its error code.
pub(super) type GuestResponse = Result<Response<HyperOutgoingBody>, ErrorCode>;

/// Outcome, and response for the client.
type ClientResponse = (RequestOutcome, Response<ResponseBody>);

/// End of a guest's run for one request. Its response is sent through a channel before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum GuestOutcome {
    /// It returned.
    Returned,
    /// It trapped or could not be instantiated, which was logged to standard error.
    Failed,
    /// It was stopped at the deadline.
    Late,
    /// It was stopped because the client disconnected.
    Abandoned,
}

/// Method and path of a request, for messages on standard error.
#[derive(Clone)]
struct RequestLine {
    method: Method,
    target: Option<PathAndQuery>,
}

impl fmt::Display for RequestLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.method, self.target.as_ref().map_or("", PathAndQuery::path))
    }
}

/// Request for the guest.
struct GuestRequest {
    connection: ConnectionId,
    request: Request<RequestBody>,
    description: RequestLine,
    response: Arc<ResponseState>,
}

/// The wait for a guest's response. If it is dropped while it has the task, the client has disconnected.
struct ResponseWait<'a> {
    task: Option<JoinHandle<Option<GuestOutcome>>>,
    handler: &'a RequestHandler,
    description: &'a RequestLine,
    response: &'a ResponseState,
}

impl Drop for ResponseWait<'_> {
    fn drop(&mut self) {
        let Some(task) = self.task.take().filter(|task| !task.is_finished()) else { return };
        if self.handler.finishes_requests {
            // The task keeps its permit and its deadline.
            self.response.mark_unwanted();
        } else {
            task.abort();
            self.handler.report_abandoned(self.description);
        }
    }
}

impl RequestHandler {
    /// Handles a request. The client gets a response whatever the guest does: 500 after a trap, 503 if too many
    /// requests wait, 504 at the deadline. The deadline includes the response's last byte and work after it; a response
    /// that has begun by then is aborted.
    ///
    /// An invalid request gets 400 and a WebSocket handshake 501 without a guest, so they do not count as the guest's.
    pub(super) async fn handle(
        self: Arc<Self>,
        connection: ConnectionId,
        mut request: Request<Incoming>,
    ) -> Response<ResponseBody> {
        if let Err(reason) = ensure_host(&mut request, &self.own_host) {
            return error_response(StatusCode::BAD_REQUEST, reason);
        }
        if !self.is_filter
            && let Some(refusal) = self.websockets.respond(&request, &self.output)
        {
            return refusal;
        }
        join_cookies(&mut request);
        let pending = self.counters().start_request();
        let (outcome, response) = Arc::clone(&self).respond(connection, request).await;
        pending.finish(outcome);
        response
    }

    fn counters(&self) -> &Counters {
        self.instances.counters()
    }

    async fn respond(self: Arc<Self>, connection: ConnectionId, request: Request<Incoming>) -> ClientResponse {
        let deadline = Deadline::start(self.timeout);
        let description =
            RequestLine { method: request.method().clone(), target: request.uri().path_and_query().cloned() };
        let Some(permit) = self.queue.acquire(deadline.at()).await else {
            self.output.write_message(&format!("{description}: all {} instances are busy", self.queue.limit));
            let mut response = error_response(StatusCode::SERVICE_UNAVAILABLE, "all instances are busy");
            response.headers_mut().insert(RETRY_AFTER, RETRY_AFTER_SECONDS);
            return (RequestOutcome::Refused, response);
        };
        let (sender, guest_response) = oneshot::channel();
        let response_state = Arc::new(ResponseState::default());
        let guest_request = GuestRequest {
            connection,
            request: request.map(|body| deadline.watch(body)),
            description: description.clone(),
            response: Arc::clone(&response_state),
        };
        // Boxed, because each of the wrappers below would copy this large future.
        let running = Box::pin(Arc::clone(&self).run_guest(guest_request, sender, permit, Arc::clone(&deadline)));
        let task = self.executor.spawn(&self.tasks, self.instances.is_resident(), running);

        let mut wait =
            ResponseWait { task: Some(task), handler: &self, description: &description, response: &response_state };
        let received = tokio::select! {
            biased;
            received = guest_response => received,
            () = deadline.expired() => {
                wait.task.take().iter().for_each(JoinHandle::abort);
                return self.timed_out(&description);
            }
        };
        let task = wait.task.take();

        match received {
            Ok(Ok(response)) => {
                // The guest may still be writing the body.
                drop(task);
                deadline.record_progress();
                let response = response.map(|body| deadline.watch(body));
                (RequestOutcome::Answered, response_state.start(&description.method, response))
            }
            Ok(Err(code)) => {
                task.iter().filter(|_| !self.finishes_requests).for_each(JoinHandle::abort);
                self.output.write_message(&format!("{description}: the guest responded with {code:?}"));
                guest_failed()
            }
            Err(_) => self.missing_response(task, &description).await,
        }
    }

    /// Runs the guest for one request, at most until the deadline.
    async fn run_guest(
        self: Arc<Self>,
        guest_request: GuestRequest,
        sender: oneshot::Sender<GuestResponse>,
        permit: RequestPermit,
        deadline: Arc<Deadline>,
    ) -> GuestOutcome {
        let GuestRequest { connection, request, description, response: response_state } = guest_request;
        // Outlives the call, so that a response can be aborted before its streams close.
        let mut instance = None;
        let outcome = tokio::select! {
            biased;
            outcome = self.call_guest(&mut instance, connection, request, sender) => match outcome {
                Ok(()) => GuestOutcome::Returned,
                Err(error) => {
                    self.counters().record_error(&error);
                    self.output.write_message(&format!("{description}: {error:?}"));
                    GuestOutcome::Failed
                }
            },
            () = deadline.expired() => GuestOutcome::Late,
            () = response_state.client_left(), if !self.finishes_requests => GuestOutcome::Abandoned,
        };

        if outcome == GuestOutcome::Late && (response_state.has_started() || response_state.is_unwanted()) {
            let problem = match self.timeout {
                _ if response_state.is_unwanted() => "the client disconnected, and the handler did not end within",
                _ if response_state.has_ended() => "the work after the response did not end within",
                RequestTimeout::Total(_) => "the response did not end within",
                RequestTimeout::Idle(_) => "the response made no progress for",
            };
            let limit = self.timeout.duration();
            self.output.write_message(&format!("{description}: {problem} {limit:?}; the instance was stopped"));
        }

        if let Some(mut instance) = instance {
            if outcome == GuestOutcome::Returned {
                self.instances.release(instance);
            } else if instance.has_unfinished_body() {
                response_state.abort();
            }
        }
        drop(permit);
        outcome
    }

    /// Calls the guest in an instance that is stored in `slot`.
    async fn call_guest(
        &self,
        slot: &mut Option<Instance>,
        connection: ConnectionId,
        mut request: Request<RequestBody>,
        sender: oneshot::Sender<GuestResponse>,
    ) -> wasmtime::Result<()> {
        let instance = slot.insert(self.instances.acquire(connection, self.queue.running()).await?);
        let outgoing = &mut instance.store.data_mut().outgoing;
        outgoing.set_trace(TraceContext::extract(request.headers()));
        outgoing.next = request.extensions_mut().remove();
        instance.server.handle(&mut instance.store, request, sender, &mut instance.has_open_body).await
    }

    /// The guest ended without a response: it trapped, returned too early, or was stopped.
    async fn missing_response(
        &self,
        task: Option<JoinHandle<Option<GuestOutcome>>>,
        description: &RequestLine,
    ) -> ClientResponse {
        let Some(task) = task else { return self.timed_out(description) };
        match task.await {
            Ok(Some(GuestOutcome::Late)) => return self.timed_out(description),
            Ok(Some(GuestOutcome::Failed | GuestOutcome::Abandoned) | None) => {}
            Ok(Some(GuestOutcome::Returned)) => {
                self.output.write_message(&format!("{description}: the guest ended without a response"));
            }
            Err(error) => self.output.write_message(&format!("{description}: {error}")),
        }
        guest_failed()
    }

    fn report_abandoned(&self, description: &RequestLine) {
        let remedy = "set finish-requests to let it finish";
        self.output
            .write_message(&format!("{description}: the connection closed, so the instance was stopped; {remedy}"));
    }

    fn timed_out(&self, description: &RequestLine) -> ClientResponse {
        let limit = self.timeout.duration();
        self.output.write_message(&format!("{description}: no response within {limit:?}; the instance was stopped"));
        (RequestOutcome::Late, error_response(StatusCode::GATEWAY_TIMEOUT, "the guest did not respond in time"))
    }
}

/// Response for a failed guest.
fn guest_failed() -> ClientResponse {
    (RequestOutcome::Failed, error_response(StatusCode::INTERNAL_SERVER_ERROR, "the guest failed"))
}

/// Creates a response of the worker.
pub(super) fn error_response(status: StatusCode, reason: &'static str) -> Response<ResponseBody> {
    let body = Full::new(Bytes::from_static(reason.as_bytes())).map_err(|never| match never {}).boxed_unsync();
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response
}
