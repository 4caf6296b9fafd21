//! Guests that answer HTTP requests.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use wasmtime::component::Component;

use super::call::ExportCalls;
use super::code::{CompiledCode, LinkedProgram, start_error};
use super::connection_limit::{ConnectionLimit, ConnectionPermit};
use super::guest::{GuestContext, SharedResources};
use super::host_header::own_host;
use super::instance_pool::InstancePool;
use super::listen::bind_listeners;
use super::output::Output;
use super::preloaded_engines::PreloadedEngines;
use super::request::{RequestHandler, RequestQueue};
use super::state::StoreFactory;
use super::worlds::ServerPre;
use super::{WorkerExit, WorkerSpec};
use crate::engine::{MAX_CONCURRENT_REQUESTS, instances_in_pool};

/// Most open connections. For a further one, an idle connection is closed, or else it waits. Keeps idle clients from
/// using up file descriptors.
const MAX_CONNECTIONS: usize = 1024;

/// Concurrent streams of an HTTP/2 connection.
const MAX_STREAMS: u32 = 128;

/// Longest wait for a request's head, so that silent clients do not hold their connections.
const HEAD_TIMEOUT: Duration = Duration::from_secs(30);

/// Concurrent requests, and idle instances, of one guest in a shared worker.
const SHARED_WORKER_REQUESTS_MAX: usize = 64;
const SHARED_WORKER_IDLE_MAX: usize = 4;

/// Pause before accepting again if the process or the system has no file descriptors left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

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
    let handler = match prepare(preloaded, &spec, port, code, output, export_calls, shared.as_ref()) {
        Ok(handler) => Arc::new(handler),
        Err(exit) => return exit,
    };
    let listeners = shared.map_or_else(|| bind_listeners(port, &spec.addresses), |shared| Ok(shared.listeners));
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
    let (stop, stopping) = watch::channel(());
    let connection_limit = ConnectionLimit::new(MAX_CONNECTIONS);
    let mut accepting = JoinSet::new();
    for listener in listeners {
        accepting.spawn(accept(listener, Arc::clone(&connection_limit), Arc::clone(&handler), stopping.clone()));
    }
    drop(stopping);
    on_ready();
    stopped.await;
    accepting.shutdown().await;
    drain(&stop, handler.timeout).await;
    handler.instances.stores.finish(WorkerExit::exited(0)).await
}

/// Links the component and creates its handler.
fn prepare(
    preloaded: &PreloadedEngines,
    spec: &WorkerSpec,
    port: u16,
    code: CompiledCode,
    output: Output,
    export_calls: ExportCalls,
    shared: Option<&SharedResources>,
) -> Result<RequestHandler, WorkerExit> {
    let stores = Arc::new(StoreFactory::new(spec, &output, shared)?);
    let (linked, capacity, idle_limit) = match shared {
        None => {
            let linked = code.component(&preloaded.pooled_engine, &preloaded.server_linker)?;
            let capacity = pool_capacity(linked.component())?;
            (linked, capacity, capacity)
        }
        // The pool is too small for many guests.
        Some(_) => (
            code.component(&preloaded.single_engine, &preloaded.command_linker)?,
            SHARED_WORKER_REQUESTS_MAX,
            SHARED_WORKER_IDLE_MAX,
        ),
    };
    let scheduler = export_calls.scheduler.clone();
    let tasks = export_calls.tasks.clone();
    export_calls.serve(LinkedProgram::Component(linked.clone()), Arc::clone(&stores));
    let component = ServerPre::new(linked).map_err(start_error("find wasi:http/incoming-handler"))?;
    let concurrency = spec.concurrency.and_then(|concurrency| usize::try_from(concurrency.get()).ok());
    let request_limit = concurrency.map_or(capacity, |concurrency| concurrency.min(capacity));
    Ok(RequestHandler {
        instances: InstancePool::new(component, stores, spec.reuse, idle_limit),
        queue: RequestQueue::new(request_limit, shared.map(|shared| Arc::clone(&shared.requests))),
        own_host: own_host(&spec.addresses, port),
        timeout: spec.request_timeout.unwrap_or(WorkerSpec::DEFAULT_REQUEST_TIMEOUT),
        output,
        scheduler,
        tasks,
    })
}

/// Returns how many instances of this component fit into the pool: fewer if it consists of many modules.
fn pool_capacity(component: &Component) -> Result<usize, WorkerExit> {
    let limit = match component.resources_required() {
        Some(required) => instances_in_pool(required.num_memories, required.num_tables),
        // Imported modules are not counted; if the pool is too small, the request fails with the pool's message.
        None => MAX_CONCURRENT_REQUESTS,
    };
    match usize::try_from(limit) {
        Ok(limit) if limit > 0 => Ok(limit),
        Ok(_) | Err(_) => {
            Err(WorkerExit::not_started("run the component", "it has more memories or tables than the pool"))
        }
    }
}

/// Accepts connections, and serves each once it has a permit.
async fn accept(
    listener: TcpListener,
    limit: Arc<ConnectionLimit>,
    handler: Arc<RequestHandler>,
    stopping: watch::Receiver<()>,
) {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => {
                let Some(permit) = limit.acquire().await else { return };
                let connection = serve_connection(stream, permit, Arc::clone(&handler), stopping.clone());
                handler.tasks.spawn(connection);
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
async fn serve_connection(
    stream: TcpStream,
    permit: ConnectionPermit,
    handler: Arc<RequestHandler>,
    mut stopping: watch::Receiver<()>,
) {
    if let Err(error) = stream.set_nodelay(true) {
        tracing::debug!(%error, "client disconnected before TCP_NODELAY was set");
        return;
    }
    let mut builder = auto::Builder::new(handler.tasks.clone());
    builder.http1().timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT);
    builder.http2().timer(TokioTimer::new()).max_concurrent_streams(MAX_STREAMS);
    let guard = handler.instances.open_connection();
    let id = guard.id;
    let service = service_fn(|mut request| {
        permit.mark_active();
        let span = handler.instances.stores.tracer().start_server_span(&mut request);
        let handler = Arc::clone(&handler);
        async move { Ok::<_, Infallible>(span.end_after(handler.handle(id, request).await)) }
    });
    let connection = builder.serve_connection(TokioIo::new(stream), service);
    tokio::pin!(connection);
    let mut shutting_down = false;
    let result = loop {
        tokio::select! {
            result = &mut connection => break result,
            () = permit.wait_for_eviction() => return,
            _ = stopping.changed(), if !shutting_down => {
                shutting_down = true;
                connection.as_mut().graceful_shutdown();
            }
        }
    };
    if let Err(error) = result {
        tracing::debug!(error, "HTTP connection failed");
    }
}

/// Closes all connections after their current requests, and waits for them as long as one request may take.
async fn drain(stop: &watch::Sender<()>, timeout: Duration) {
    stop.send_replace(());
    if tokio::time::timeout(timeout, stop.closed()).await.is_err() {
        tracing::warn!("drain timeout reached; dropping requests in flight");
    }
}
