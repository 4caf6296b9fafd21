//! The HTTP server: connections, and the handlers of their requests.

mod request;
mod response;
mod hijack;
mod routes;

mod containers;
mod inspect;
mod streams;
mod logs;
mod stats;
mod archive;
mod images;
mod build;
mod registry;
mod networks;
mod volumes;
mod swarm;
mod system;

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::LocalBoxFuture;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, UnixListener};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_rustls::TlsAcceptor;

use crate::engine::Engine;
use crate::error::Error;
use request::Request;

/// Maximum number of connections of each listener. Further clients wait.
const CONNECTIONS_MAX: usize = 4096;
/// Maximum number of bytes in the head of a request.
const HEAD_SIZE_MAX: usize = 1 << 20;
/// Longest TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause after a failure to accept, such as a lack of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The sockets on which an engine serves.
#[derive(Debug)]
pub struct Listeners {
    /// The Unix socket, whose permissions are its access control.
    pub unix: UnixListener,
    /// A TCP socket, with a TLS configuration that requires client certificates.
    pub tls: Option<(TcpListener, Arc<rustls::ServerConfig>)>,
}

/// A serving engine. Dropping it closes all connections, and leaves the containers running.
#[derive(Debug)]
pub struct Server(Arc<Engine>);

impl Server {
    /// Returns the access to the engine's volumes.
    #[must_use]
    pub fn volumes(&self) -> crate::EngineVolumes {
        crate::EngineVolumes(Arc::clone(&self.0))
    }

    /// Stops all containers, because the machine shuts down.
    pub fn stop_containers(&self) -> LocalBoxFuture<'_, ()> {
        Box::pin(self.0.stop_all())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.0.stopped.cancel();
        // The next start replaces a socket that is left.
        std::fs::remove_file(&self.0.config.socket).unwrap_or_default();
    }
}

impl Engine {
    /// Begins to serve the API.
    #[must_use]
    pub fn serve(self: Arc<Self>, Listeners { unix, tls }: Listeners) -> Server {
        let engine = Arc::clone(&self);
        self.spawn(async move {
            let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
            while let Some(((stream, _), slot)) = accept(&slots, || unix.accept()).await {
                engine.spawn(serve_connection(Arc::clone(&engine), stream, slot));
            }
        });

        if let Some((listener, config)) = tls {
            self.spawn(serve_tls(Arc::clone(&self), listener, config.into()));
        }
        Server(self)
    }
}

async fn serve_tls(engine: Arc<Engine>, listener: TcpListener, acceptor: TlsAcceptor) {
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    while let Some(((stream, peer), slot)) = accept(&slots, || listener.accept()).await {
        // Without it, the connection is only slower.
        stream.set_nodelay(true).unwrap_or_default();
        let (shared, handshake) =
            (Arc::clone(&engine), tokio::time::timeout(HANDSHAKE_TIMEOUT, acceptor.accept(stream)));
        engine.spawn(async move {
            match handshake.await.unwrap_or_else(|elapsed| Err(elapsed.into())) {
                Ok(stream) => serve_connection(shared, stream, slot).await,
                Err(error) => tracing::debug!(%peer, %error, "refused a Docker client"),
            }
        });
    }
}

/// Waits for a free slot, and then for a connection.
async fn accept<T, F>(slots: &Arc<Semaphore>, accept: impl Fn() -> F) -> Option<(T, OwnedSemaphorePermit)>
where
    F: Future<Output = io::Result<T>>,
{
    let slot = Arc::clone(slots).acquire_owned().await.ok()?;
    loop {
        match accept().await {
            Ok(connection) => return Some((connection, slot)),
            Err(error) => tracing::warn!(%error, "cannot accept a Docker client"),
        }
        tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
    }
}

// Not `http_util::connection`, because `hijack` needs the Unix socket back from hyper, and so its type.
async fn serve_connection<S>(engine: Arc<Engine>, stream: S, slot: OwnedSemaphorePermit)
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let slot = Arc::new(slot);
    let service = service_fn(move |request| handle(Arc::clone(&engine), request, Arc::clone(&slot)));
    let mut builder = hyper::server::conn::http1::Builder::new();
    let connection =
        builder.title_case_headers(true).max_buf_size(HEAD_SIZE_MAX).serve_connection(TokioIo::new(stream), service);
    if let Err(error) = connection.with_upgrades().await {
        tracing::debug!(%error, "the connection of a Docker client has failed");
    }
}

async fn handle(
    engine: Arc<Engine>,
    request: http::Request<Incoming>,
    slot: Arc<OwnedSemaphorePermit>,
) -> Result<response::Response, Infallible> {
    // In a task of its own, an operation runs to its end even if the client leaves.
    let operation = tokio::spawn(async move { Box::pin(routes::route(&engine, Request::new(request, slot)?)).await });
    let result = operation.await.map_err(Error::system("handle the request")).and_then(|result| result);
    Ok(response::with_identity(result.unwrap_or_else(|error| response::failure(&error))))
}
