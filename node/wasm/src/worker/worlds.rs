//! Worlds of components: those of WASI 0.2, and those of 0.3, which wasmtime calls experimental.
//!
//! The rest of the worker handles both alike. Only here it matters that a guest of 0.3 runs in its store's own event
//! loop, which has to go on until the last byte of a response is written and the guest's tasks have ended.
//!
//! A component that exports both versions runs as 0.3, as in wasmtime: Rust's standard library adds a 0.2 export to
//! programs whose real entry point is that of 0.3.

use std::future::poll_fn;

use bytes::Bytes;
use http::header::HOST;
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{Request, Response, Uri};
use http_body_util::BodyExt;
use tokio::sync::oneshot;
use wasm_host::ComponentState;
use wasmtime::component::{Instance, InstancePre};
use wasmtime::{Store, format_err};
use wasmtime_wasi::{p2, p3};
use wasmtime_wasi_http::p2::body::HyperOutgoingBody;
use wasmtime_wasi_http::{Error, WasiHttpView, p2 as http2, p3 as http3};

use super::buffered_server::{BufferedExports, BufferedServer};
use super::normalize::client_scheme;
use super::request::{GuestResponse, RequestBody};

/// Linked component that runs to its end.
pub(super) enum CommandPre {
    Preview2(p2::bindings::CommandPre<ComponentState>),
    Preview3(p3::bindings::CommandPre<ComponentState>),
}

/// Instance of a command.
pub(super) enum Command {
    Preview2(p2::bindings::Command),
    Preview3(p3::bindings::Command),
}

impl CommandPre {
    pub(super) fn new(linked: InstancePre<ComponentState>) -> wasmtime::Result<Self> {
        match p3::bindings::CommandPre::new(linked.clone()) {
            Ok(command) => Ok(Self::Preview3(command)),
            // If neither matches, the error names the entry point of 0.2.
            Err(_) => p2::bindings::CommandPre::new(linked).map(Self::Preview2),
        }
    }

    pub(super) async fn instantiate(&self, store: &mut Store<ComponentState>) -> wasmtime::Result<Command> {
        Ok(match self {
            Self::Preview2(command) => Command::Preview2(command.instantiate_async(store).await?),
            Self::Preview3(command) => Command::Preview3(command.instantiate_async(store).await?),
        })
    }
}

impl Command {
    /// Runs the command. The error is a trap, or an exit with its own code.
    pub(super) async fn run(&self, store: &mut Store<ComponentState>) -> wasmtime::Result<Result<(), ()>> {
        match self {
            Self::Preview2(command) => command.wasi_cli_run().call_run(store).await,
            Self::Preview3(command) => {
                store.run_concurrent(async |store| command.wasi_cli_run().call_run(store).await).await?
            }
        }
    }
}

/// The handler that a linked component exports.
pub(super) enum ServerExports {
    Preview2(http2::bindings::ProxyIndices),
    Preview3(http3::bindings::ServiceIndices),
    Buffered(BufferedExports),
}

/// Instance of a server.
pub(super) enum Server {
    Preview2(http2::bindings::Proxy),
    Preview3(http3::bindings::Service),
    Buffered(BufferedServer),
}

impl ServerExports {
    pub(super) fn find(linked: &InstancePre<ComponentState>) -> wasmtime::Result<Self> {
        if let Some(server) = BufferedExports::find(linked)? {
            return Ok(Self::Buffered(server));
        }
        match http3::bindings::ServiceIndices::new(linked) {
            Ok(service) => Ok(Self::Preview3(service)),
            Err(_) => http2::bindings::ProxyIndices::new(linked).map(Self::Preview2),
        }
    }

    pub(super) fn load(&self, store: &mut Store<ComponentState>, instance: &Instance) -> wasmtime::Result<Server> {
        Ok(match self {
            Self::Preview2(proxy) => Server::Preview2(proxy.load(store, instance)?),
            Self::Preview3(service) => Server::Preview3(service.load(store, instance)?),
            Self::Buffered(server) => Server::Buffered(server.load(store, instance)?),
        })
    }
}

impl Server {
    /// Handles a request. `has_open_body` is true while a response is incomplete and the store does not show it.
    pub(super) async fn handle(
        &self,
        store: &mut Store<ComponentState>,
        request: Request<RequestBody>,
        sender: oneshot::Sender<GuestResponse>,
        has_open_body: &mut bool,
    ) -> wasmtime::Result<()> {
        match self {
            Self::Preview2(proxy) => {
                use http2::bindings::http::types::Scheme::{Http, Https};
                let scheme = if client_scheme(request.headers()) == Scheme::HTTPS { Https } else { Http };
                let request = store.data_mut().http().new_incoming_request(scheme, request)?;
                let response_outparam = store.data_mut().http().new_response_outparam(sender)?;
                proxy.wasi_http_incoming_handler().call_handle(store, request, response_outparam).await
            }
            Self::Preview3(service) => {
                // The result of receiving the request's body does not matter here.
                let (request, _received) =
                    http3::Request::from_http(store.data_mut().http().hooks, with_absolute_uri(request)?);
                let handling = async |store: &wasmtime::component::Accessor<ComponentState>| {
                    let response = service.handle(store, request).await?;
                    let response = response.map_err(|code| format_err!("the guest responded with {code:?}"))?;
                    let response = store.with(|store| response.into_http(store, async { Ok(()) }))?;
                    let (response, body_sent) = track_body(response);
                    *has_open_body = true;
                    // If the client has disconnected, this drops the body, which ends the next wait.
                    drop(sender.send(Ok(response)));
                    drop(body_sent.await);
                    *has_open_body = false;

                    // A task may go on after it has returned its response.
                    poll_fn(|cx| store.poll_no_interesting_tasks(cx)).await;
                    Ok(())
                };
                store.run_concurrent(handling).await?
            }
            Self::Buffered(server) => {
                let response = Box::pin(server.handle(store, request)).await?;
                // The client may have disconnected.
                drop(sender.send(Ok(response)));
                Ok(())
            }
        }
    }
}

/// Adds the host to the URI, which HTTP/1.1 has in a header, and the scheme that the client used.
fn with_absolute_uri<B>(request: Request<B>) -> wasmtime::Result<Request<B>> {
    let (mut parts, body) = request.into_parts();
    let scheme = client_scheme(&parts.headers);
    if parts.uri.authority().is_none() || scheme == Scheme::HTTPS {
        let mut uri = parts.uri.into_parts();
        if uri.authority.is_none() {
            let host = parts.headers.get(HOST).ok_or_else(|| format_err!("the request names no host"))?;
            uri.authority = Some(Authority::try_from(host.as_bytes())?);
        }
        uri.scheme = Some(scheme);
        uri.path_and_query.get_or_insert_with(|| PathAndQuery::from_static("/"));
        parts.uri = Uri::from_parts(uri)?;
    }
    Ok(Request::from_parts(parts, body))
}

/// Returns the response, and a receiver that resolves once its body has been sent or dropped.
fn track_body(
    response: Response<impl http_body::Body<Data = Bytes, Error = Error> + Send + 'static>,
) -> (Response<HyperOutgoingBody>, oneshot::Receiver<()>) {
    let (sender, dropped) = oneshot::channel::<()>();
    let response = response.map(|body| {
        let body = body.map_frame(move |frame| {
            // Dropped with the body.
            let _sender = &sender;
            frame
        });
        body.boxed_unsync()
    });
    (response, dropped)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_uri_has_the_host_and_the_clients_scheme() {
        for (uri, forwarded, expected) in [
            ("/a?b", "http", "http://host/a?b"),
            ("/a?b", "https", "https://host/a?b"),
            ("http://other/a", "https", "https://other/a"),
            ("https://other/a", "", "https://other/a"),
        ] {
            let request = Request::get(uri).header(HOST, "host").header("x-forwarded-proto", forwarded);
            assert_eq!(with_absolute_uri(request.body(()).unwrap()).unwrap().uri(), expected);
        }
    }
}
