//! Guests that answer HTTP requests.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use http::{Request, Response};
use http_util::unread_body::Discards;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use wasm_host::output::Output;
use wasm_host::{ComponentState, StoreFactory};
use wasm_types::{WorkerExit, WorkerSpec};
use wasmtime::component::InstancePre;

use super::call::ExportCalls;
use super::code::{CompiledCode, LinkedProgram, start_error};
use super::command::report_unused_command;
use super::concurrency::{InstanceRoom, ServerLimits, memories};
use super::connection::{self, Shutdown};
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
use super::websocket::WebSocketRefusal;
use crate::engine::ACTIVE_REQUESTS;

/// Maximum number of unread uploads that a server discards at a time.
const DISCARDS_MAX: usize = 64;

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

    /// Returns the threads for its channels; `None` if it serves none.
    fn channel_threads(&self) -> Option<&Arc<RequestThreads>>;

    /// Serves a new connection to its end if it has a protocol of this server alone, and otherwise returns it.
    fn serve_other_protocol(
        &self,
        stream: TcpStream,
        _permit: &ConnectionPermit,
        _lame_duck: &Arc<LameDuck>,
        _unwanted: Pin<&mut (impl Future<Output = ()> + Send)>,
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

    fn channel_threads(&self) -> Option<&Arc<RequestThreads>> {
        // A channel has the requests of many clients, also at the same time.
        (!self.instances.is_per_connection()).then(|| self.executor.threads())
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
    let (mut accepting, discards) = (JoinSet::new(), Discards::new(DISCARDS_MAX));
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
            finishes_requests: spec.finish_requests.unwrap_or(true),
            output: output.clone(),
            executor: RequestExecutor::new(threads),
            tasks: export_calls.tasks.clone(),
        })
    }
}

/// Accepts connections, and serves those that get a permit.
async fn accept(listener: TcpListener, limit: Arc<ConnectionLimit>, handler: Arc<impl HttpServer>, shutdown: Shutdown) {
    loop {
        match listener.accept().await {
            Ok((stream, client)) => {
                let (server, shutdown) = (Arc::clone(&handler), shutdown.clone());
                if let Some(permit) = limit.try_acquire() {
                    handler.tasks().spawn(connection::serve(stream, client, permit, server, shutdown));
                    continue;
                }

                let (Some(surplus), limit) = (limit.acquire_surplus().await, Arc::clone(&limit)) else { return };
                handler.tasks().spawn(async move {
                    let admitted = limit.admit_surplus(&stream, |head| shutdown.lame_duck.is_probe_head(head));
                    let Some(permit) = Box::pin(admitted).await else { return };
                    drop(surplus);
                    Box::pin(connection::serve(stream, client, permit, server, shutdown)).await;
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
