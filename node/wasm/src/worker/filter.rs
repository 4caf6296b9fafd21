//! Components of the `wasi:http` middleware world, which the ingress proxy calls as HTTP filters.
//!
//! The guest runs like any other server. This module speaks [`http_channel`] around it.

mod callers;
mod exchange;

use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use http::header::CONTENT_LENGTH;
use http::request::Parts;
use http::{Method, Request, Response, StatusCode, Version};
use http_channel::{Connection, handshake};
use nix::sys::socket::{setsockopt, sockopt};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use wasm_host::memory_budget::Priority;
use wasm_host::outgoing::{NextCall, NextHandler};
use wasm_host::{ComponentState, StoreFactory};
use wasm_types::WorkerSpec;
use wasmtime::component::InstancePre;

use super::connection::{begins_with, during_handshake};
use super::connection_limit::ConnectionPermit;
use super::instance_pool::ConnectionGuard;
use super::lame_duck::LameDuck;
use super::request::{Incoming, RequestHandler, ResponseBody, error_response};
use super::request_threads::RequestThreads;
use super::serve::HttpServer;
use super::tasks::GuestTasks;
use callers::Callers;

/// Whether a component imports the next handler.
pub(super) fn is_filter(linked: &InstancePre<ComponentState>) -> bool {
    let component = linked.component().component_type();
    component.imports(linked.engine()).any(|(name, _)| name.starts_with(crate::inspect::NEXT_HANDLER))
}

/// The server of a filter.
pub(super) struct FilterServer {
    handler: Arc<RequestHandler>,
    callers: Callers,
}

/// A connection that does not come from the proxy.
pub(super) struct HttpConnection {
    guard: ConnectionGuard,
    peer: SocketAddr,
}

/// Prepares a request of the proxy for the guest, and returns the receiver of its calls.
fn attach_next_handler(head: &mut Parts) -> mpsc::Receiver<NextCall> {
    let (next, calls) = NextHandler::new();
    head.extensions.insert(next);
    // Like a request of HTTP/2, it has its host in the URI.
    head.version = Version::HTTP_2;
    calls
}

/// Whether a guest's request has a body. A guest's body never has a known length, and many servers refuse a chunked GET.
fn has_body(head: &Parts, client_sent_body: bool) -> bool {
    client_sent_body
        || head.headers.contains_key(CONTENT_LENGTH)
        || !(head.method.is_safe() || head.method == Method::DELETE)
}

impl FilterServer {
    pub(super) fn new(handler: Arc<RequestHandler>, spec: &WorkerSpec) -> Self {
        Self { callers: Callers::new(spec.filter_callers.as_ref(), handler.output.clone()), handler }
    }

    /// Serves the exchanges of a proxy until it closes the connection, which it is asked to do once that is `unwanted`.
    async fn serve_proxy(&self, stream: TcpStream, lame_duck: &Arc<LameDuck>, unwanted: impl Future<Output = ()>) {
        // Frees the connection of a node that has vanished.
        if let Err(error) = setsockopt(&stream, sockopt::KeepAlive, &true) {
            tracing::debug!(%error, "cannot turn on TCP keepalive for the proxy's connection");
        }
        let guard = self.handler.instances.open_connection();
        let (connection, mut driver) = Connection::of_filter();
        let mut running = pin!(driver.run(stream, |exchange| {
            let (handler, lame_duck) = (Arc::clone(&self.handler), Arc::clone(lame_duck));
            // Boxed, because each wrapper of a task would copy this large future.
            drop(self.handler.tasks.spawn(Box::pin(exchange::serve(handler, guard.id, lame_duck, exchange))));
        }));

        let outcome = tokio::select! {
            biased;
            outcome = &mut running => outcome,
            () = unwanted => {
                connection.retire();
                running.await
            }
        };
        if let Err(error) = outcome {
            tracing::debug!(%error, "the proxy's connection failed");
        }
    }
}

impl HttpServer for FilterServer {
    type Connection = HttpConnection;

    fn tasks(&self) -> &GuestTasks {
        self.handler.tasks()
    }

    fn stores(&self) -> &StoreFactory {
        self.handler.stores()
    }

    fn max_connections(&self) -> usize {
        self.handler.max_connections()
    }

    fn drain_timeout(&self) -> Duration {
        self.handler.drain_timeout()
    }

    async fn wait_until_idle(&self) {
        self.handler.wait_until_idle().await;
    }

    fn channel_threads(&self) -> Option<&Arc<RequestThreads>> {
        None
    }

    async fn serve_other_protocol(
        &self,
        mut stream: TcpStream,
        permit: &ConnectionPermit,
        lame_duck: &Arc<LameDuck>,
        mut unwanted: Pin<&mut (impl Future<Output = ()> + Send)>,
    ) -> Option<TcpStream> {
        let is_handshake = begins_with::<{ handshake::REQUEST.len() }>(&stream, handshake::REQUEST);
        if !during_handshake(is_handshake, unwanted.as_mut()).await? {
            return Some(stream);
        }

        if during_handshake(self.callers.admit(&mut stream), unwanted.as_mut()).await? {
            permit.mark_used();
            self.serve_proxy(stream, lame_duck, unwanted).await;
        }
        None
    }

    fn open_connection(&self, client: SocketAddr) -> HttpConnection {
        HttpConnection { guard: self.handler.open_connection(client), peer: client }
    }

    async fn response(
        self: Arc<Self>,
        connection: Arc<HttpConnection>,
        request: Request<Incoming>,
    ) -> Response<ResponseBody> {
        // A filter can answer probes itself. They have no next handler, so they never see a request of the guest.
        if request.extensions().get() != Some(&Priority::Probe) && !self.callers.admit_request(connection.peer) {
            return error_response(
                StatusCode::FORBIDDEN,
                "this is an HTTP filter, which only the Ingress proxy may call",
            );
        }
        Arc::clone(&self.handler).handle(connection.guard.id, request).await
    }
}
