//! Serves the connections of clients: TLS, HTTP, and the way of a request through the proxy.

use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::request::Parts;
use http::uri::PathAndQuery;
use http::{HeaderValue, Request, Response, StatusCode};
use http_util::client_socket::{ClientSocket, SocketOptions};
use http_util::connection::Stream;
use http_util::unread_body::{DiscardedBody, Discards};
use hyper::service::service_fn;
use hyper_util::rt::TokioTimer;
use hyper_util::server::conn::auto;
use rustls::ServerConfig;
use rustls::server::{Acceptor, ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

use crate::access_log::{self, AccessLog};
use crate::activity::Activity;
use crate::body::{ActiveRequest, RequestBody, ResponseBody};
use crate::connection::{ClientBody, ClientConnection, QuotaExceeded};
use crate::cors::CorsHeaders;
use crate::credentials;
use crate::deadline::Deadline;
use crate::decision::{Decision, OwnResponse, decide};
use crate::drain::Drain;
use crate::filter;
use crate::forward::Forwarding;
use crate::frontend_tls::{TlsSession, server_config};
use crate::headers::{self, Client};
use crate::listener::Socket;
use crate::proxy_protocol::{self, HEADER_TIME, ProxiedClient};
use crate::quota::{Quota, Slot, client_network};
use crate::rate_limit::RateLimiter;
use crate::rewrite;
use crate::rule::Rule;
use crate::stall::StreamExecutor;
use crate::table::{Tables, TlsServer};
use crate::upstream::Upstreams;

/// Time for a client to send the head of a request, and to send the next one.
const HEAD_TIME: Duration = Duration::from_secs(60);
/// Time for a TLS handshake.
const HANDSHAKE_TIME: Duration = Duration::from_secs(15);
/// Most bytes of a request's head.
const HEAD_MAX: usize = 64 << 10;
/// Maximum number of header fields of an HTTP/1 request. hyper reserves 64 bytes for each while it parses a request.
const HEADERS_MAX: usize = 500;
/// Streams of one HTTP/2 connection at one time.
const STREAMS_MAX: u32 = 250;
/// Bytes of an HTTP/2 request body that wait for the endpoint.
const STREAM_WINDOW: u32 = 256 << 10;
/// The same for all requests of a connection, so that some uploads that endpoints do not read leave room for others.
const CONNECTION_WINDOW: u32 = 32 * STREAM_WINDOW;
/// Bytes of an HTTP/2 response that may wait for the client before no more are taken from the endpoint.
const SEND_BUFFER_MAX: usize = 64 << 10;
/// Maximum number of unread uploads that a thread discards at a time, so that their clients get their responses.
pub(crate) const DISCARDS_MAX: usize = 1024;
/// Time for the first pod of a Service to start.
pub(crate) const START_TIME: Duration = Duration::from_secs(60);

/// The port at which a client has arrived.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Port {
    pub number: u16,
    pub is_https: bool,
    /// The address that stands for both ends of every connection, if the socket is on the host of a rootless node.
    pub node: Option<std::net::IpAddr>,
}

/// The state of a worker's thread.
pub(crate) struct Server {
    pub tables: Arc<ArcSwap<Tables>>,
    pub upstreams: Arc<Upstreams>,
    pub http: auto::Builder<StreamExecutor>,
    pub stall_time: Duration,
    pub quota: Arc<Quota<IpAddr>>,
    pub limiter: Arc<RateLimiter>,
    /// The TLS configuration of Ingresses.
    pub tls: Arc<ServerConfig>,
    pub https_port: u16,
    pub changes: watch::Receiver<()>,
    pub activity: Activity,
    pub access_log: Arc<OnceLock<AccessLog>>,
    pub drain: Arc<Drain>,
    pub discards: Discards,
}

pub(crate) fn http_config(stall_time: Duration) -> auto::Builder<StreamExecutor> {
    let mut http = auto::Builder::new(StreamExecutor { limit: stall_time });
    http.http1()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIME)
        .max_buf_size(HEAD_MAX)
        .max_headers(HEADERS_MAX);
    // Copying a part of a body behind the head costs less than the way of `writev` through the kernel's file layer.
    http.http1().writev(false);
    http.http2()
        .timer(TokioTimer::new())
        .keep_alive_interval(HEAD_TIME)
        .max_concurrent_streams(STREAMS_MAX)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_send_buf_size(SEND_BUFFER_MAX)
        .max_header_list_size(u32::try_from(HEAD_MAX).unwrap_or(u32::MAX));
    http
}

pub(crate) fn tls_config(tables: &Arc<ArcSwap<Tables>>) -> Result<ServerConfig, rustls::Error> {
    let certificates = Certificates { tables: Arc::clone(tables), fallback: credentials::self_signed() };
    server_config(Arc::new(certificates), None)
}

/// Finds certificates in the routing tables.
#[derive(Debug)]
struct Certificates {
    tables: Arc<ArcSwap<Tables>>,
    /// For hosts without a certificate.
    fallback: Option<Arc<CertifiedKey>>,
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let host = hello.server_name().unwrap_or_default().to_ascii_lowercase();
        self.tables.load().certificates.choose(&host).or(self.fallback.as_ref()).cloned()
    }
}

impl Server {
    /// Serves a connection until it ends.
    pub(crate) async fn serve(
        self: &Arc<Self>,
        stream: std::net::TcpStream,
        address: SocketAddr,
        port: Port,
        mut slot: Slot<IpAddr>,
    ) {
        let address = port.node.map_or(address, |node| SocketAddr::new(node, address.port()));
        let local = port.node.or_else(|| Some(stream.local_addr().ok()?.ip().to_canonical()));
        let mut socket = Socket { port: port.number, address: local, tls: None };
        let public_port = self.tables.load().service_port(port.number).unwrap_or(port.number);
        let client = |socket, proxied: Option<ProxiedClient>| {
            let peer = Client::at(socket, address, port.is_https, public_port);
            Arc::new(proxied.map(|proxied| peer.with_proxied(proxied)).unwrap_or(peer))
        };

        let served = async {
            let mut stream = TcpStream::from_std(stream)?;
            let has_header = self.tables.load().trusted_proxies.proxy_protocol.contains(address.ip());
            let proxied =
                if has_header { Box::pin(self.proxied_client(&mut stream, address, &mut slot)).await? } else { None };
            let (stream, options) = ClientSocket::new(stream);
            if !port.is_https {
                return self.serve_http(Box::new(stream), options, client(socket, proxied), slot).await;
            }
            // Boxed, because connections without TLS would have its kilobytes, too.
            Box::pin(async {
                let stream = tokio::time::timeout(HANDSHAKE_TIME, self.handshake(stream, &mut socket)).await??;
                self.serve_http(Box::new(stream), options, client(socket, proxied), slot).await
            })
            .await
        };
        if let Err(error) = served.await {
            tracing::debug!(%error, client = %address, "connection to an Ingress ended");
        }
    }

    /// Reads the PROXY header of a connection, and gives its slot to the client that it names.
    async fn proxied_client(
        &self,
        stream: &mut TcpStream,
        peer: SocketAddr,
        slot: &mut Slot<IpAddr>,
    ) -> Result<Option<ProxiedClient>, Box<dyn std::error::Error + Send + Sync>> {
        let client = proxy_protocol::read_client(stream, peer, HEADER_TIME.min(self.stall_time)).await?;
        // That client may be a CDN, whose requests name the visitors.
        if let Some(address) = client.map(|client| client.address.ip())
            && !self.tables.load().trusted_proxies.forwarded_headers.contains(address)
            && !slot.transfer(client_network(address))
        {
            return Err(QuotaExceeded.into());
        }
        Ok(client)
    }

    /// Runs the TLS handshake with the configuration of the server name's owner, and records the session in `socket`.
    async fn handshake(&self, stream: ClientSocket, socket: &mut Socket) -> std::io::Result<TlsStream<ClientSocket>> {
        let start = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
        let name = start.client_hello().server_name().unwrap_or_default().trim_end_matches('.').to_ascii_lowercase();

        let server = self.tables.load().tls_server(socket, &name);
        let (config, check) = match server {
            TlsServer::Ingress => (Some(Arc::clone(&self.tls)), None),
            TlsServer::Listener(listener) => (listener.tls.clone(), listener.client_check.clone()),
        };
        let config = config.ok_or_else(|| std::io::Error::other(format!("the listener for {name:?} is not valid")))?;

        let stream = start.into_stream(config).await?;
        socket.tls = Some(TlsSession::new(name, stream.get_ref().1, check.as_ref()));
        Ok(stream)
    }

    async fn serve_http(
        self: &Arc<Self>,
        stream: Stream,
        options: SocketOptions,
        client: Arc<Client>,
        slot: Slot<IpAddr>,
    ) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        let connection = ClientConnection::new(client.address.ip(), &self.quota, slot);
        let service = service_fn(|request| {
            let client = self.tables.load().trusted_proxies.visitor(&client, &request);
            let begun = connection.begin(&request, client.address.ip());
            options.prepare_response(request.version());
            let (server, request) = (Arc::clone(self), self.discards.watch(request));
            async move {
                let version = request.version();
                let entry = server.access_log.get().map(|log| log.begin(&client, &request));
                let mut response = match &begun {
                    Ok(_) => access_log::scope(entry.clone(), server.respond(&client, request)).await,
                    Err(error) => own_response(OwnResponse::new(StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n"))),
                };
                server.drain.close_after(version, &mut response);
                entry.iter().for_each(|entry| entry.set_status(response.status()));
                Ok::<_, Infallible>(response.map(|body| ClientBody { body, _stream: begun.ok().flatten(), entry }))
            }
        });
        connection.serve(&self.http, stream, service, self.stall_time, &self.drain).await
    }

    /// Holds a request until its Service has a pod; `None` if that takes too long.
    pub(crate) async fn wait_for_pods(
        &self,
        service: &(String, String),
        request: &Parts,
        host: &str,
        client: &Client,
        deadline: Deadline,
    ) -> Option<Forward> {
        let _waiting = self.activity.wait(service)?;
        let mut changes = self.changes.clone();
        let pods = async {
            loop {
                changes.borrow_and_update();
                match decide(&self.tables.load(), request, host, client, self.https_port) {
                    Decision::Forward { rule, path } if rule.sleeping_service().is_none() => return Some((rule, path)),
                    Decision::Forward { .. } => {}
                    Decision::Answer(_) => return None,
                }
                changes.changed().await.ok()?;
            }
        };
        tokio::time::timeout_at(deadline.end_of(Instant::now(), START_TIME).into(), pods).await.ok().flatten()
    }

    async fn respond(&self, client: &Client, request: Request<DiscardedBody>) -> Response<ResponseBody> {
        let (mut parts, body) = request.into_parts();
        // First, so that authentication servers, filters and the backend all get the same path.
        if rewrite::resolve_dots(&mut parts.uri).is_none() {
            return own_response(OwnResponse::invalid_path());
        }
        let host = match headers::host(&parts) {
            Ok(host) => host,
            Err(text) => return own_response(OwnResponse::new(StatusCode::BAD_REQUEST, format!("{text}\n"))),
        };
        let decision = decide(&self.tables.load(), &parts, &host, client, self.https_port);
        let (rule, path) = match decision {
            Decision::Answer(answer) => return own_response(answer),
            Decision::Forward { rule, path } => (rule, path),
        };
        access_log::set_rule(&rule);
        let begin = Instant::now();
        let deadline = Deadline::default().within(begin, rule.request_timeout);

        // Before the password is checked, so that the limits also slow down guessing.
        let permit = match self.limiter.admit(rule.limits.as_ref(), client.address.ip(), begin) {
            Ok(permit) => permit,
            Err(error) => {
                let mut answer = OwnResponse::new(StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n"));
                CorsHeaders::of(&rule, &parts.headers).add_to(&mut answer.headers);
                return own_response(OwnResponse { rule: Some(rule), ..answer });
            }
        };
        let mut approval = match self.authenticate(&rule, &parts, client, None).await {
            Ok(approval) => approval,
            Err(answer) => return own_response(*answer),
        };

        let awake = match rule.sleeping_service() {
            Some(service) => Box::pin(self.wait_for_pods(service, &parts, &host, client, deadline)).await,
            None => None,
        };
        if deadline.has_passed() {
            let answer = OwnResponse::new(StatusCode::GATEWAY_TIMEOUT, "no pod has started in time\n");
            return own_response(OwnResponse { rule: Some(rule), ..answer });
        }
        // The rule may have changed during the wait.
        if let Some((rule, _)) = &awake {
            approval = match self.authenticate(rule, &parts, client, approval).await {
                Ok(approval) => approval,
                Err(answer) => return own_response(*answer),
            };
        }

        let (rule, path) = awake.unwrap_or((rule, path));
        rule.on_demand().for_each(|backend| self.activity.serve(&backend.service));
        let cors = CorsHeaders::of(&rule, &parts.headers);
        let forwarding =
            Forwarding { rule: &rule, upstreams: &self.upstreams, client, deadline, approval: approval.as_deref() };
        let active = ActiveRequest::new(Arc::clone(&rule), begin, permit);
        let body = RequestBody::of_client(body, &rule);
        let outcome = if rule.filters.is_empty() {
            forwarding.run(parts, body, path, active).await
        } else {
            filter::run(&forwarding, parts, body, path, active).await
        };
        let mut response = outcome.unwrap_or_else(|(status, text)| own_response(OwnResponse::new(status, text)));
        cors.add_to(response.headers_mut());
        approval.iter().for_each(|approval| approval.add_cookies(response.status(), response.headers_mut()));
        rule.snippet_headers.apply(response.status(), response.headers_mut());
        response
    }
}

/// A rule, and the path for its backend if it changes.
type Forward = (Arc<Rule>, Option<PathAndQuery>);

/// The answer to a client whose credentials are missing or wrong.
pub(crate) async fn unauthorized(rule: &Arc<Rule>, request: &Parts, client: &Client) -> Option<OwnResponse> {
    let (passwords, challenge) = rule.access.passwords_for(client.address.ip())?;
    let authorization = request.headers.get(AUTHORIZATION);
    let is_correct = match (passwords.remembered(authorization), authorization) {
        (Some(known), _) => known,
        (None, None) => false,
        (None, Some(authorization)) => {
            let (passwords, authorization) = (Arc::clone(passwords), authorization.clone());
            tokio::task::spawn_blocking(move || passwords.check(&authorization)).await.unwrap_or(false)
        }
    };
    (!is_correct).then(|| {
        let mut answer = OwnResponse::unauthorized(rule, challenge);
        CorsHeaders::of(rule, &request.headers).add_to(&mut answer.headers);
        answer
    })
}

/// A response of the proxy itself.
pub(crate) fn own_response(answer: OwnResponse) -> Response<ResponseBody> {
    let OwnResponse { status, headers, text, rule } = answer;
    let has_text = !text.is_empty();
    let mut response = Response::new(ResponseBody::Own(has_text.then(|| Bytes::from(text))));
    *response.status_mut() = status;
    *response.headers_mut() = headers;
    if has_text {
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    }
    if let Some(rule) = rule {
        rule.snippet_headers.apply(status, response.headers_mut());
        let mut request = ActiveRequest::new(rule, Instant::now(), None);
        request.status = status;
    }
    response
}
