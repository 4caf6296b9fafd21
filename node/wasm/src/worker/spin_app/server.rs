//! Routes the requests of an application to its components.

use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_TYPE, HOST, HeaderMap, HeaderName, HeaderValue};
use http::uri::{Authority, PathAndQuery};
use http::{Request, Response, StatusCode, Uri};
use http_body_util::{BodyExt, Full};
use spin::{HttpTarget, InternalTarget, RouteMatch, Router, StaticResponse};
use wasm_host::StoreFactory;
use wasm_host::memory_budget::Priority;
use wasm_types::{WorkerExit, WorkerSpec};
use wasmtime_wasi_http::Error;

use super::Settings;
use crate::worker::host_header::{ensure_host, own_host};
use crate::worker::instance_pool::ConnectionGuard;
use crate::worker::normalize::client_scheme;
use crate::worker::request::{Incoming, RequestHandler, ResponseBody, error_response};
use crate::worker::request_threads::RequestThreads;
use crate::worker::serve::HttpServer;
use crate::worker::tasks::GuestTasks;

/// Prefix of the paths that no component receives from clients.
const WELL_KNOWN: &str = "/.well-known/spin/";

/// Prefix of the headers for a route's `:name` segments.
const PATH_MATCH: &str = "spin-path-match-";

/// Client address of requests within the application.
const INTERNAL_CLIENT: SocketAddr = SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 0));

/// The HTTP server of an application.
pub(super) struct SpinServer {
    router: Router,
    /// By the index of their triggers.
    targets: Vec<Target>,
    /// IDs of the components with HTTP triggers.
    ids: Vec<String>,
    /// For each depth of nested requests, a handler for each of `ids`.
    levels: Vec<Vec<Arc<RequestHandler>>>,
    max_connections: usize,
    info: Response<Bytes>,
    own_host: HeaderValue,
    timeout: Duration,
    container: StoreFactory,
    tasks: GuestTasks,
}

enum Target {
    /// An index of [`SpinServer::ids`], and the arguments of a WAGI command.
    Component(usize, Option<spin::wagi::Arguments>),
    Static(Box<Response<Bytes>>),
}

/// A client's connection.
pub(super) struct Connection {
    client: SocketAddr,
    /// One for each component.
    guards: Vec<ConnectionGuard>,
}

impl HttpServer for SpinServer {
    type Connection = Connection;

    fn tasks(&self) -> &GuestTasks {
        &self.tasks
    }

    fn stores(&self) -> &StoreFactory {
        &self.container
    }

    fn max_connections(&self) -> usize {
        self.max_connections
    }

    fn drain_timeout(&self) -> Duration {
        self.timeout
    }

    async fn wait_until_idle(&self) {
        for handler in self.levels.iter().flatten() {
            handler.queue.wait_until_empty().await;
        }
    }

    fn channel_threads(&self) -> Option<&Arc<RequestThreads>> {
        self.levels.first()?.first()?.channel_threads()
    }

    fn open_connection(&self, client: SocketAddr) -> Connection {
        let handlers = self.levels.iter().take(1).flatten();
        Connection { client, guards: handlers.map(|handler| handler.instances.open_connection()).collect() }
    }

    async fn response(
        self: Arc<Self>,
        connection: Arc<Connection>,
        mut request: Request<Incoming>,
    ) -> Response<ResponseBody> {
        if let Err(reason) = ensure_host(&mut request, &self.own_host) {
            return error_response(StatusCode::BAD_REQUEST, reason);
        }
        // Components trust such a host to mean that another component calls them.
        if claims_internal_host(&request) {
            self.set_own_host(&mut request);
        }
        self.route(Some(&connection), 0, request).await
    }
}

impl SpinServer {
    pub(super) fn new(
        settings: &Settings,
        ids: Vec<String>,
        levels: Vec<Vec<Arc<RequestHandler>>>,
        max_connections: usize,
        container: StoreFactory,
        tasks: GuestTasks,
    ) -> Result<Self, WorkerExit> {
        const ATTEMPT: &str = "read the application's routes";
        let application = &settings.application;
        let router = Router::new(&application.http).map_err(|error| WorkerExit::not_started(ATTEMPT, error))?;
        let targets = application.http.iter().map(|trigger| match &trigger.target {
            HttpTarget::Component(id) => {
                let index = ids.iter().position(|known| known == id);
                let target = index.map(|index| Target::Component(index, trigger.wagi.clone()));
                target.ok_or_else(|| WorkerExit::not_started(ATTEMPT, format!("{id} is missing")))
            }
            HttpTarget::Static(response) => match static_response(response) {
                Ok(response) => Ok(Target::Static(Box::new(response))),
                Err(error) => Err(WorkerExit::not_started("create a static_response", error)),
            },
        });
        let targets = targets.collect::<Result<_, _>>()?;

        let mut info = serde_json::json!({"name": application.name});
        if let Some(version) = &application.version {
            info["version"] = version.as_str().into();
        }
        let mut info = Response::new(Bytes::from(info.to_string()));
        info.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));

        let own_host = own_host(&settings.spec.addresses, settings.port);
        let timeout = settings.spec.request_timeout.unwrap_or(WorkerSpec::DEFAULT_REQUEST_TIMEOUT);
        Ok(Self { router, targets, ids, levels, max_connections, info, own_host, timeout, container, tasks })
    }

    /// Drops an idle instance of any component, or else trims the heap. Returns whether it did either.
    pub(super) fn free_memory(&self) -> bool {
        let pools = || self.levels.iter().flatten().map(|handler| &handler.instances);
        pools().any(|pool| pool.drop_oldest()) || pools().next().is_some_and(|pool| pool.trim_heap())
    }

    /// Handles a component's request for `host`, which is one of the application's own.
    pub(super) async fn respond_internally(
        &self,
        host: &str,
        depth: usize,
        mut request: Request<Incoming>,
    ) -> Result<Response<ResponseBody>, Error> {
        if depth >= self.levels.len() {
            return Err(Error::LoopDetected);
        }
        request.extensions_mut().insert(Priority::Nested);
        let Some(InternalTarget::Component(id)) = InternalTarget::of(host) else {
            self.set_own_host(&mut request);
            return Ok(self.route(None, depth, request).await);
        };

        let component = self.ids.iter().position(|known| known.eq_ignore_ascii_case(id));
        let component = component.ok_or(Error::DestinationNotFound)?;
        let uri = request.uri().clone();
        Ok(self.call(component, &catch_all_route(uri.path()), None, depth, request).await)
    }

    async fn route(
        &self,
        connection: Option<&Connection>,
        depth: usize,
        mut request: Request<Incoming>,
    ) -> Response<ResponseBody> {
        let uri = request.uri().clone();
        match uri.path().strip_prefix(WELL_KNOWN) {
            Some("health") => return error_response(StatusCode::OK, "OK"),
            Some("info") => return copy(&self.info),
            Some(_) => return not_found(),
            None => {}
        }

        let Some(route) = self.router.route(uri.path()) else { return not_found() };
        match &self.targets[route.trigger] {
            Target::Static(response) => copy(response),
            Target::Component(component, wagi) => {
                if let Some(arguments) = wagi {
                    request.extensions_mut().insert(arguments.clone());
                }
                self.call(*component, &route, connection, depth, request).await
            }
        }
    }

    async fn call(
        &self,
        component: usize,
        route: &RouteMatch<'_>,
        connection: Option<&Connection>,
        depth: usize,
        mut request: Request<Incoming>,
    ) -> Response<ResponseBody> {
        let client = connection.map_or(INTERNAL_CLIENT, |connection| connection.client);
        let url = full_url(&request);
        if set_route_headers(request.headers_mut(), route, &url, client).is_err() {
            return error_response(StatusCode::BAD_REQUEST, "the request's URL is invalid");
        }

        let handler = Arc::clone(&self.levels[depth][component]);
        let id = connection.map_or_else(|| handler.instances.open_connection().id, |it| it.guards[component].id);
        handler.handle(id, request).await
    }

    /// Makes a request one for the server's own address.
    fn set_own_host(&self, request: &mut Request<Incoming>) {
        let path = request.uri().path_and_query().cloned();
        *request.uri_mut() = path.map_or_else(Uri::default, Uri::from);
        request.headers_mut().insert(HOST, self.own_host.clone());
    }
}

/// Sets the route of a request for a component without an application. The SDKs of Spin 1 fail without one.
pub(in crate::worker) fn set_catch_all_route<B>(request: &mut Request<B>) -> http::Result<()> {
    let (uri, url) = (request.uri().clone(), full_url(request));
    set_route_headers(request.headers_mut(), &catch_all_route(uri.path()), &url, INTERNAL_CLIENT)
}

fn catch_all_route(path: &str) -> RouteMatch<'_> {
    RouteMatch { trigger: 0, declared: "/...", normalized: "/...", path_info: path, parameters: Vec::new() }
}

fn full_url<B>(request: &Request<B>) -> String {
    let path = request.uri().path_and_query().map_or("/", PathAndQuery::as_str);
    format!("{}://{}{path}", client_scheme(request.headers()), authority(request))
}

/// Returns the host and port that a request is for.
fn authority<B>(request: &Request<B>) -> &str {
    let header = || request.headers().get(HOST)?.to_str().ok();
    request.uri().authority().map(Authority::as_str).or_else(header).unwrap_or_default()
}

fn claims_internal_host<B>(request: &Request<B>) -> bool {
    let header = request.headers().get(HOST).and_then(|host| Authority::try_from(host.as_bytes()).ok());
    let mut hosts = header.iter().chain(request.uri().authority());
    hosts.any(|authority| InternalTarget::of(authority.host().trim_end_matches('.')).is_some())
}

/// Sets the headers from which Spin's SDKs learn the route. Those that the sender set are replaced.
fn set_route_headers(
    headers: &mut HeaderMap,
    route: &RouteMatch<'_>,
    url: &str,
    client: SocketAddr,
) -> http::Result<()> {
    let forged: Vec<HeaderName> =
        headers.keys().filter(|name| name.as_str().starts_with(PATH_MATCH)).cloned().collect();
    for name in forged {
        headers.remove(name);
    }

    for (name, value) in [
        (const { HeaderName::from_static("spin-full-url") }, url),
        (const { HeaderName::from_static("spin-path-info") }, route.path_info),
        (const { HeaderName::from_static("spin-matched-route") }, route.normalized),
        (const { HeaderName::from_static("spin-raw-component-route") }, route.declared),
        (const { HeaderName::from_static("spin-component-route") }, route.declared.trim_end_matches("/...")),
        (const { HeaderName::from_static("spin-base-path") }, "/"),
        (const { HeaderName::from_static("spin-client-addr") }, &client.to_string()),
    ] {
        headers.try_insert(name, HeaderValue::from_str(value)?)?;
    }
    for (name, value) in &route.parameters {
        let name = HeaderName::try_from(format!("{PATH_MATCH}{}", name.replace('_', "-")))?;
        headers.try_insert(name, HeaderValue::from_str(value)?)?;
    }
    Ok(())
}

fn static_response(config: &StaticResponse) -> http::Result<Response<Bytes>> {
    let response = Response::builder().status(config.status_code.unwrap_or(200));
    let response = config.headers.iter().fold(response, |response, (name, value)| response.header(name, value));
    response.body(config.body.clone().unwrap_or_default().into())
}

fn copy(response: &Response<Bytes>) -> Response<ResponseBody> {
    response.clone().map(|body| Full::new(body).map_err(|never| match never {}).boxed_unsync())
}

fn not_found() -> Response<ResponseBody> {
    error_response(StatusCode::NOT_FOUND, "")
}
