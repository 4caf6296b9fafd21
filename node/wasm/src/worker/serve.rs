//! Guests that answer HTTP requests.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use http::{Method, Request, Response, Version};
use http_body_util::BodyExt;
use http_util::preface::WholePreface;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use wasm_host::memory_budget::Priority;
use wasm_host::output::Output;
use wasm_host::{ComponentState, StoreFactory};
use wasm_types::{WorkerExit, WorkerSpec};
use wasmtime::component::InstancePre;

use super::call::ExportCalls;
use super::code::{CompiledCode, LinkedProgram, start_error};
use super::command::report_unused_command;
use super::concurrency::{InstanceRoom, ServerLimits, memories};
use super::connection_limit::{ConnectionLimit, ConnectionPermit};
use super::filter::{FilterServer, is_filter};
use super::guest::{GuestContext, SharedResources, StopSource, store_factory};
use super::host_header::own_host;
use super::instance_pool::{ConnectionGuard, InstanceLimits, InstancePool};
use super::lame_duck::LameDuck;
use super::listen::bind_listeners;
use super::preloaded_engines::PreloadedEngines;
use super::request::{Incoming, OVERLOAD_LOG_INTERVAL, RequestHandler, ResponseBody};
use super::request_queue::{RequestQueue, StartGate};
use super::request_threads::{RequestExecutor, RequestThreads, thread_limit};
use super::request_timeout::RequestTimeout;
use super::subscriptions::{self, MessageSettings, Subscriber};
use super::tasks::GuestTasks;
use super::throttle::Throttle;
use super::unread_body::Discards;
use super::websocket::WebSocketRefusal;
use crate::engine::ACTIVE_REQUESTS;

/// Memory of a connection in the kernel, without its buffers.
const SOCKET_BYTES: usize = 6 << 10;

/// Concurrent streams of an HTTP/2 connection.
const MAX_STREAMS: u32 = 128;

/// Maximum size of a request's head, and number of its fields: the limits of the Ingress, and room for what it adds.
const HEAD_MAX: u32 = 96 << 10;
const HEADERS_MAX: usize = 576;

/// Longest wait for a request's head, so that silent clients do not hold their connections.
const HEAD_TIMEOUT: Duration = Duration::from_secs(30);

/// Pause before accepting again if the process or the system has no file descriptors left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Responds to the requests of a worker's connections.
pub(super) trait HttpServer: Send + Sync + 'static {
    /// State of one connection.
    type Connection: Send + Sync + 'static;

    /// Returns the tasks to which its connections belong.
    fn tasks(&self) -> &GuestTasks;

    /// Returns the stores that have the container's span exporter and access log.
    fn stores(&self) -> &StoreFactory;

    /// Returns the maximum number of open connections.
    fn max_connections(&self) -> usize;

    /// Returns how long requests in flight can take after the stop signal.
    fn drain_timeout(&self) -> Duration;

    /// Waits until no guest runs, which can be after the last response.
    fn wait_until_idle(&self) -> impl Future<Output = ()> + Send;

    /// Serves a new connection to its end if it has another protocol than HTTP, and otherwise returns it.
    fn serve_other_protocol(
        &self,
        stream: TcpStream,
        _permit: &ConnectionPermit,
        _lame_duck: &Arc<LameDuck>,
        _closing: &mut watch::Receiver<()>,
    ) -> impl Future<Output = Option<TcpStream>> + Send {
        std::future::ready(Some(stream))
    }

    fn open_connection(&self, client: SocketAddr) -> Self::Connection;

    fn response(
        self: Arc<Self>,
        connection: Arc<Self::Connection>,
        request: Request<Incoming>,
    ) -> impl Future<Output = Response<ResponseBody>> + Send + 'static;
}

impl HttpServer for RequestHandler {
    type Connection = ConnectionGuard;

    fn tasks(&self) -> &GuestTasks {
        &self.tasks
    }

    fn stores(&self) -> &StoreFactory {
        &self.instances.stores
    }

    fn max_connections(&self) -> usize {
        self.max_connections
    }

    fn drain_timeout(&self) -> Duration {
        self.timeout.duration()
    }

    async fn wait_until_idle(&self) {
        self.queue.wait_until_empty().await;
    }

    fn open_connection(&self, _client: SocketAddr) -> ConnectionGuard {
        self.instances.open_connection()
    }

    fn response(
        self: Arc<Self>,
        connection: Arc<ConnectionGuard>,
        request: Request<Incoming>,
    ) -> impl Future<Output = Response<ResponseBody>> + Send + 'static {
        self.handle(connection.id, request)
    }
}

/// Serves a component's `wasi:http/incoming-handler` until SIGTERM, then finishes the requests in flight.
pub(super) async fn serve(
    preloaded: &PreloadedEngines,
    spec: WorkerSpec,
    code: CompiledCode,
    context: GuestContext,
    on_ready: impl FnOnce(),
) -> WorkerExit {
    let Some(port) = spec.port else {
        let remedy = "it serves HTTP and needs a port: add one to the container's `ports`";
        return WorkerExit::not_started("run the component", remedy);
    };
    let GuestContext { output, export_calls, stop, shared, .. } = context;
    let (handler, subscriber) = match prepare(preloaded, &spec, port, code, output, export_calls, shared.as_ref()) {
        Ok((handler, subscriber)) => (Arc::new(handler), subscriber),
        Err(exit) => return exit,
    };
    let listeners = shared.map_or_else(|| bind_listeners(port, &spec.addresses), |shared| Ok(shared.listeners));
    let (subscribers, lame_duck) = (subscriber.into_iter().collect(), LameDuck::new(&spec));

    if handler.is_filter {
        let filter = Arc::new(FilterServer::new(handler, &spec));
        return Box::pin(serve_until_stopped(filter, subscribers, listeners, port, stop, lame_duck, on_ready)).await;
    }
    serve_until_stopped(handler, subscribers, listeners, port, stop, lame_duck, on_ready).await
}

/// Accepts connections and messages until the guest has to stop, then finishes the requests in flight.
pub(super) async fn serve_until_stopped(
    handler: Arc<impl HttpServer>,
    subscribers: Vec<Subscriber>,
    listeners: io::Result<Vec<std::net::TcpListener>>,
    port: u16,
    stop: StopSource,
    lame_duck: LameDuck,
    on_ready: impl FnOnce(),
) -> WorkerExit {
    let listeners =
        listeners.and_then(|sockets| sockets.into_iter().map(TcpListener::from_std).collect::<io::Result<Vec<_>>>());
    let listeners = match listeners {
        Ok(listeners) => listeners,
        Err(error) => return WorkerExit::not_started(&format!("listen on port {port}"), error),
    };
    let stopped = match stop.listen() {
        Ok(stopped) => stopped,
        Err(exit) => return exit,
    };

    let lame_duck = Arc::new(lame_duck);
    let (close, closing) = watch::channel(());
    let (stop, stopping) = watch::channel(());
    let connection_limit = ConnectionLimit::new(handler.max_connections());
    let (mut accepting, discards) = (JoinSet::new(), Discards::new());
    for listener in listeners {
        let shutdown =
            Shutdown { lame_duck: Arc::clone(&lame_duck), closing: closing.clone(), discards: discards.clone() };
        accepting.spawn(accept(listener, Arc::clone(&connection_limit), Arc::clone(&handler), shutdown));
    }
    for subscriber in subscribers {
        handler.tasks().spawn(subscriber.run_until_changed(stopping.clone()));
    }
    drop((stopping, closing));
    on_ready();

    stopped.await;
    stop.send_replace(());
    lame_duck.run().await;
    accepting.shutdown().await;
    drain(&close, &stop, &*handler).await;
    handler.stores().finish(WorkerExit::exited(0)).await
}

/// Links the component and creates its handler, and its subscriber if it also handles messages.
fn prepare(
    preloaded: &PreloadedEngines,
    spec: &WorkerSpec,
    port: u16,
    code: CompiledCode,
    output: Output,
    export_calls: ExportCalls,
    shared: Option<&SharedResources>,
) -> Result<(RequestHandler, Option<Subscriber>), WorkerExit> {
    let stores = Arc::new(store_factory(spec, &output, shared)?);
    let linked = code.component(preloaded)?;
    let memories = memories(linked.component());
    let limits =
        ServerLimits::new(spec, InstanceRoom { memories, instances_per_request: 1, is_shared: shared.is_some() })?;
    report_unused_command(&linked, "an HTTP handler", &output);

    let messages = MessageSettings::new(spec, &output, &export_calls.scheduler, &export_calls.tasks, shared);
    let subscriber = subscriptions::subscriber(&linked, &stores, messages)?;

    let shared_permits = shared.map(|shared| (Arc::clone(&shared.requests), memories));
    let queue = RequestQueue::new(limits.running, limits.admitted, shared_permits);
    let other_threads = if shared.is_some() { 0 } else { thread_limit(spec) };
    let factory = HandlerFactory {
        spec,
        port,
        output,
        export_calls: &export_calls,
        threads: RequestThreads::new(other_threads, &export_calls.scheduler, &stores.budget),
        is_shared: shared.is_some(),
        max_connections: limits.connections,
    };
    let handler = factory.handler(linked.clone(), Arc::clone(&stores), queue)?;
    export_calls.serve(LinkedProgram::Component(linked), stores);
    Ok((handler, subscriber))
}

/// Creates the request handlers of a container.
pub(super) struct HandlerFactory<'a> {
    pub(super) spec: &'a WorkerSpec,
    pub(super) port: u16,
    pub(super) output: Output,
    pub(super) export_calls: &'a ExportCalls,
    pub(super) threads: Arc<RequestThreads>,
    /// Whether other containers use the same process.
    pub(super) is_shared: bool,
    pub(super) max_connections: usize,
}

impl HandlerFactory<'_> {
    pub(super) fn handler(
        &self,
        linked: InstancePre<ComponentState>,
        stores: Arc<StoreFactory>,
        queue: RequestQueue,
    ) -> Result<RequestHandler, WorkerExit> {
        let Self { spec, port, output, export_calls, threads, is_shared, max_connections } = self;
        let (is_filter, gate) = (is_filter(&linked), StartGate::new(linked.component(), spec.memory_limit));
        let limits = InstanceLimits { total: queue.limit().max(ACTIVE_REQUESTS as usize), is_shared: *is_shared };
        let instances = InstancePool::new(linked, stores, spec.reuse, limits)
            .map_err(start_error("find wasi:http/incoming-handler"))?;
        Ok(RequestHandler {
            gate,
            instances,
            queue,
            max_connections: *max_connections,
            overload_log: Throttle::new(OVERLOAD_LOG_INTERVAL),
            is_filter,
            own_host: own_host(&spec.addresses, *port),
            websockets: WebSocketRefusal::default(),
            timeout: RequestTimeout::new(spec.request_timeout),
            finishes_requests: spec.finish_requests.unwrap_or_default(),
            output: output.clone(),
            executor: RequestExecutor::new(threads),
            tasks: export_calls.tasks.clone(),
        })
    }
}

/// The state with which the connections of a server end.
#[derive(Clone)]
struct Shutdown {
    lame_duck: Arc<LameDuck>,
    /// Changes when all connections have to close.
    closing: watch::Receiver<()>,
    discards: Discards,
}

/// Accepts connections, and serves those that get a permit.
async fn accept(listener: TcpListener, limit: Arc<ConnectionLimit>, handler: Arc<impl HttpServer>, shutdown: Shutdown) {
    loop {
        match listener.accept().await {
            Ok((stream, client)) => {
                let (server, shutdown) = (Arc::clone(&handler), shutdown.clone());
                if let Some(permit) = limit.try_acquire() {
                    handler.tasks().spawn(serve_connection(stream, client, permit, server, shutdown));
                    continue;
                }

                let (Some(surplus), limit) = (limit.acquire_surplus().await, Arc::clone(&limit)) else { return };
                handler.tasks().spawn(async move {
                    let admitted = limit.admit_surplus(&stream, |head| shutdown.lame_duck.is_probe_head(head));
                    let Some(permit) = Box::pin(admitted).await else { return };
                    drop(surplus);
                    Box::pin(serve_connection(stream, client, permit, server, shutdown)).await;
                });
            }
            // The client has disconnected, or there are no file descriptors: the server goes on.
            Err(error) => {
                tracing::debug!(%error, "cannot accept a connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// Serves HTTP/1.1, or HTTP/2 if the client begins with it.
async fn serve_connection<S: HttpServer>(
    stream: TcpStream,
    client: SocketAddr,
    permit: ConnectionPermit,
    handler: Arc<S>,
    Shutdown { lame_duck, mut closing, discards }: Shutdown,
) {
    if let Err(error) = stream.set_nodelay(true) {
        tracing::debug!(%error, "client disconnected before TCP_NODELAY was set");
        return;
    }
    let Some(stream) = handler.serve_other_protocol(stream, &permit, &lame_duck, &mut closing).await else { return };
    let mut builder = auto::Builder::new(handler.tasks().clone());
    builder.http1().timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT);
    builder.http1().max_buf_size(HEAD_MAX as usize).max_headers(HEADERS_MAX);
    builder.http2().timer(TokioTimer::new()).max_concurrent_streams(MAX_STREAMS).max_header_list_size(HEAD_MAX);
    let _socket = handler.stores().budget.charge(SOCKET_BYTES);
    let state = Arc::new(handler.open_connection(client));
    let service = service_fn(|mut request: Request<hyper::body::Incoming>| {
        permit.mark_used();
        // The guest may be composed with a filter, which trusts this header. The proxy does not send it over HTTP.
        request.headers_mut().remove(filter_protocol::SETTINGS);
        let (version, is_head) = (request.version(), request.method() == Method::HEAD);
        let is_probe = lame_duck.record_request(request.headers_mut());
        if is_probe {
            request.extensions_mut().insert(Priority::Probe);
        }
        let span = handler.stores().tracer().start_server_span(&mut request);
        let request = discards.watch(request).map(|body| body.map_err(wasmtime_wasi_http::Error::from).boxed_unsync());
        let (handler, state, lame_duck) = (Arc::clone(&handler), Arc::clone(&state), Arc::clone(&lame_duck));
        async move {
            let mut response = handler.response(state, request).await;
            // hyper leaves the body out only in HTTP/1.
            if is_head && version == Version::HTTP_2 {
                *response.body_mut() = ResponseBody::default();
            }
            lame_duck.announce_close(version, response.headers_mut());
            Ok::<_, Infallible>(span.end_after(response))
        }
    });

    let mut connection = pin!(builder.serve_connection(TokioIo::new(WholePreface::new(stream)), service));
    let closable = async {
        tokio::select! {
            _ = closing.changed() => false,
            () = permit.evicted() => true,
        }
    };
    let result = tokio::select! {
        is_evicted = closable => {
            // A graceful shutdown would wait for the rest of a request's head.
            if is_evicted && !permit.is_used() {
                return;
            }
            connection.as_mut().graceful_shutdown();
            connection.await
        }
        result = &mut connection => result,
    };
    if let Err(error) = result {
        tracing::debug!(error, "HTTP connection failed");
    }
}

/// Closes all connections after their current requests, and waits for them and for work after responses, at most for
/// the request timeout.
async fn drain(connections: &watch::Sender<()>, subscribers: &watch::Sender<()>, server: &impl HttpServer) {
    connections.send_replace(());
    let finished = async {
        connections.closed().await;
        subscribers.closed().await;
        server.wait_until_idle().await;
    };
    if tokio::time::timeout(server.drain_timeout(), finished).await.is_err() {
        tracing::warn!("drain timeout reached; dropping requests in flight");
    }
}
