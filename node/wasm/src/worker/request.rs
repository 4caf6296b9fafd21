//! Handling of one HTTP request.

use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::header::{CONNECTION, HeaderValue, RETRY_AFTER};
use http::uri::PathAndQuery;
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use tokio::sync::oneshot;
use tokio::task::{JoinError, JoinHandle};
use wasm_host::memory_budget::{MemoryAccount, MemoryError, Priority};
use wasm_host::metrics::{Counters, RequestOutcome};
use wasm_host::outgoing::TraceContext;
use wasm_host::output::Output;
use wasmtime_wasi_http::p2::bindings::http::types::ErrorCode;
use wasmtime_wasi_http::p2::body::HyperOutgoingBody;

use super::early_run::{EarlyRun, NoResponse};
use super::host_header::ensure_host;
use super::instance_pool::{Checkout, ConnectionId, Instance, InstancePool, MEMORY_REFUSED};
use super::normalize::join_cookies;
use super::request_queue::{RequestPermit, RequestQueue, StartGate, StartPermit};
use super::request_threads::RequestExecutor;
use super::request_timeout::{Deadline, RequestTimeout, WatchedBody};
use super::response_body::ResponseState;
use super::tasks::GuestTasks;
use super::throttle::Throttle;
use super::upload;
use super::websocket::WebSocketRefusal;

/// Body of a request from a client, or from another component of a Spin application.
pub(super) type Incoming = wasmtime_wasi_http::WasiBody;

/// Minimum time between two log messages about refused requests.
pub(super) const OVERLOAD_LOG_INTERVAL: Duration = Duration::from_secs(1);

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
    pub(super) gate: StartGate,
    pub(super) max_connections: usize,
    pub(super) overload_log: Throttle,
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

/// Response of a guest, or its error code.
pub(super) type GuestResponse = Result<Response<HyperOutgoingBody>, ErrorCode>;

/// Outcome, and response for the client.
type ClientResponse = (RequestOutcome, Response<ResponseBody>);

/// End of a guest's run for one request. Its response is sent through a channel before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GuestOutcome {
    /// It returned.
    Returned,
    /// It trapped or could not be instantiated, which was logged to standard error.
    Failed,
    /// It was stopped at the deadline.
    Late,
    /// It was stopped because the client disconnected.
    Abandoned,
    /// It was stopped because other requests need its memory.
    Evicted,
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
    checkout: Checkout,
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
    /// Handles a request. The client gets a response whatever the guest does: 500 after a trap, 503 if the
    /// server is overloaded, 504 at the deadline. The deadline includes the response's last byte and work after it; a response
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
        let (mut pending, state) = (self.counters().start_request(), Arc::new(ResponseState::default()));
        let (outcome, response) = self.respond(connection, request, &state).await;
        pending.respond(outcome);
        if outcome == RequestOutcome::Answered {
            state.count_at_end(pending);
        }
        response
    }

    fn counters(&self) -> &Arc<Counters> {
        self.instances.counters()
    }

    async fn respond(
        self: &Arc<Self>,
        connection: ConnectionId,
        request: Request<Incoming>,
        response_state: &Arc<ResponseState>,
    ) -> ClientResponse {
        let deadline = Deadline::start(self.timeout);
        let description =
            RequestLine { method: request.method().clone(), target: request.uri().path_and_query().cloned() };
        let priority = request.extensions().get().copied().unwrap_or(Priority::Normal);
        let Some((request, permit, start)) = self.admit(request, priority, &deadline).await else {
            return self.refused(&description);
        };
        deadline.record_progress();

        let checkout = self.instances.check_out(connection, self.queue.running(), priority);
        let account = Arc::clone(&checkout.account);
        let (sender, mut guest_response) = oneshot::channel();
        let guest_request = GuestRequest {
            connection,
            checkout,
            request: request.map(|body| deadline.watch(body)),
            description: description.clone(),
            response: Arc::clone(response_state),
        };
        // Boxed, because each of the wrappers below would copy this large future.
        let running = Box::pin(Arc::clone(self).run_guest(guest_request, sender, permit, Arc::clone(&deadline)));
        let mut guest = self.executor.prepare(self.instances.is_resident(), start, running);

        let start_response = |response: Response<ResponseBody>| {
            deadline.record_progress();
            response_state.start(&description.method, response.map(|body| deadline.watch(body)))
        };
        // A task, timers and wake-ups cost more than a short request. A nested one is part of its caller's turn.
        let mut early = EarlyRun::default();
        if priority != Priority::Nested {
            // A filter can return a body of the proxy, which must stay unread.
            early.run(&mut guest, &mut guest_response, &description.method, !self.is_filter, start_response);
        }
        let task = early.outcome.is_none().then(|| guest.spawn(&self.tasks));

        let mut wait = ResponseWait { task, handler: self, description: &description, response: response_state };
        let received = match early.response {
            Some(response) => response.map(|response| response.map(|body| body.boxed_unsync())),
            None => tokio::select! {
                biased;
                received = guest_response => NoResponse::check(received.ok()).map(start_response),
                () = deadline.expired() => {
                    wait.task.take().iter().for_each(JoinHandle::abort);
                    return self.timed_out(&description, &account);
                }
            },
        };
        // The guest may still be writing the body.
        let task = wait.task.take().inspect(|_| account.mark_responded());

        match received {
            Ok(response) => (RequestOutcome::Answered, response),
            Err(NoResponse::Error(error)) => {
                task.iter().filter(|_| !self.finishes_requests).for_each(JoinHandle::abort);
                if early.outcome.is_none_or(|outcome| outcome == GuestOutcome::Returned) {
                    self.output.write_message(&format!("{description}: {error}"));
                }
                if early.outcome == Some(GuestOutcome::Evicted) { evicted() } else { guest_failed() }
            }
            Err(NoResponse::Ended) => {
                let outcome = match task {
                    Some(task) => task.await,
                    None => Ok(early.outcome),
                };
                self.missing_response(outcome, &description, &account)
            }
        }
    }

    /// Waits until a request may start; `None` if it is refused.
    async fn admit(
        &self,
        request: Request<Incoming>,
        priority: Priority,
        deadline: &Deadline,
    ) -> Option<(Request<Incoming>, RequestPermit, Option<StartPermit>)> {
        let admission = self.queue.admit(priority)?;
        let request = upload::wait_for_room(request, priority, &self.instances.stores.budget, deadline.at()).await?;
        let (permit, start) = self.queue.acquire(admission, &self.gate, deadline.at()).await?;
        Some((request, permit, start))
    }

    /// Runs the guest for one request, at most until the deadline.
    async fn run_guest(
        self: Arc<Self>,
        guest_request: GuestRequest,
        sender: oneshot::Sender<GuestResponse>,
        permit: RequestPermit,
        deadline: Arc<Deadline>,
    ) -> GuestOutcome {
        let GuestRequest { connection, checkout, request, description, response: response_state } = guest_request;
        // The instance outlives the call, so that a response can be aborted before its streams close.
        let Checkout { account, mut instance } = checkout;
        let call =
            async { account.run(pin!(self.call_guest(&mut instance, &account, connection, request, sender))).await };
        let outcome = tokio::select! {
            biased;
            result = call => self.outcome(result, &description),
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
            if instance.store.data_mut().limiter.take_refused() {
                self.output.write_message(&format!("{description}: {MEMORY_REFUSED}"));
            }
            if outcome == GuestOutcome::Returned {
                self.instances.release(instance).await;
            } else if instance.has_unfinished_body() {
                response_state.abort();
            }
        }
        drop(permit);
        outcome
    }

    /// Returns the outcome of a call that has ended, and logs a failure.
    fn outcome(&self, result: Result<wasmtime::Result<()>, MemoryError>, description: &RequestLine) -> GuestOutcome {
        match result {
            Ok(Ok(())) => GuestOutcome::Returned,
            Ok(Err(error)) => {
                self.counters().record_error(&error);
                let explanation = super::explain_limit(&error).map_or_default(|text| text + ": ");
                self.output.write_message(&format!("{description}: {explanation}{error:?}"));
                GuestOutcome::Failed
            }
            Err(error @ MemoryError::Exceeded) => {
                self.output.write_message(&format!("{description}: {error}"));
                GuestOutcome::Failed
            }
            Err(error @ MemoryError::Evicted) => {
                self.log_overload(|| format!("{description}: {error}"));
                GuestOutcome::Evicted
            }
        }
    }

    /// Calls the guest in the instance that is in `slot`, or else in a new one that is stored there.
    async fn call_guest(
        &self,
        slot: &mut Option<Instance>,
        account: &Arc<MemoryAccount>,
        connection: ConnectionId,
        mut request: Request<RequestBody>,
        sender: oneshot::Sender<GuestResponse>,
    ) -> wasmtime::Result<()> {
        let instance = match slot {
            Some(instance) => instance,
            None => slot.insert(self.instances.instantiate(connection, account).await?),
        };
        assert!(instance.store.is_protected(), "the pool has returned an instance whose memories do not trap");
        let outgoing = &mut instance.store.data_mut().outgoing;
        outgoing.set_trace(TraceContext::extract(request.headers()));
        outgoing.next = request.extensions_mut().remove();
        instance.server.handle(&mut instance.store, request, sender, &mut instance.has_open_body).await
    }

    /// The guest ended without a response: it trapped, returned too early, or was stopped.
    fn missing_response(
        &self,
        outcome: Result<Option<GuestOutcome>, JoinError>,
        description: &RequestLine,
        account: &MemoryAccount,
    ) -> ClientResponse {
        match outcome {
            Ok(Some(GuestOutcome::Late)) => return self.timed_out(description, account),
            Ok(Some(GuestOutcome::Evicted)) => return evicted(),
            Ok(Some(GuestOutcome::Failed | GuestOutcome::Abandoned) | None) => {}
            Ok(Some(GuestOutcome::Returned)) => {
                self.output.write_message(&format!("{description}: the guest ended without a response"));
            }
            Err(error) => self.output.write_message(&format!("{description}: {error}")),
        }
        guest_failed()
    }

    fn report_abandoned(&self, description: &RequestLine) {
        let problem = "the connection closed and finish-requests is false, so the instance was stopped";
        self.output.write_message(&format!("{description}: {problem}"));
    }

    /// Logs why a request gets status 503, unless another one just has.
    fn log_overload(&self, message: impl FnOnce() -> String) {
        if self.overload_log.is_due(Instant::now()) {
            self.output.write_message(&message());
        }
    }

    /// The queue is full, or the request has waited in it until its deadline.
    fn refused(&self, description: &RequestLine) -> ClientResponse {
        self.log_overload(|| {
            let (running, limit) = (self.instances.stores.budget.instances().0, self.queue.limit());
            let remedy = "add replicas, or raise the concurrency or the container's limits";
            format!("{description}: all instances are busy ({running} of at most {limit}); {remedy}")
        });
        (RequestOutcome::Refused, overloaded("all instances are busy"))
    }

    fn timed_out(&self, description: &RequestLine, account: &MemoryAccount) -> ClientResponse {
        let limit = self.timeout.duration();
        if account.is_waiting() {
            let remedy = "raise resources.limits.memory or add replicas";
            self.log_overload(|| format!("{description}: no memory became free within {limit:?}; {remedy}"));
            return (RequestOutcome::Refused, out_of_memory());
        }

        self.output.write_message(&format!("{description}: no response within {limit:?}; the instance was stopped"));
        (RequestOutcome::Late, error_response(StatusCode::GATEWAY_TIMEOUT, "the guest did not respond in time"))
    }
}

/// Response for a guest that was stopped because other requests need its memory.
fn evicted() -> ClientResponse {
    (RequestOutcome::Refused, out_of_memory())
}

/// Response for a failed guest.
fn guest_failed() -> ClientResponse {
    (RequestOutcome::Failed, error_response(StatusCode::INTERNAL_SERVER_ERROR, "the guest failed"))
}

/// Creates the response to a request that may succeed later or on another pod.
fn overloaded(reason: &'static str) -> Response<ResponseBody> {
    let mut response = error_response(StatusCode::SERVICE_UNAVAILABLE, reason);
    response.headers_mut().insert(RETRY_AFTER, RETRY_AFTER_SECONDS);
    response
}

/// Creates the response to a request for which others have left no memory. It frees that of the connection, too.
pub(super) fn out_of_memory() -> Response<ResponseBody> {
    let mut response = overloaded("the container's memory is in use");
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    response
}

/// Creates a response of the worker.
pub(super) fn error_response(status: StatusCode, reason: &'static str) -> Response<ResponseBody> {
    let body = Full::new(Bytes::from_static(reason.as_bytes())).map_err(|never| match never {}).boxed_unsync();
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response
}
