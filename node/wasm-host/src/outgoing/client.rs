//! The HTTP client of a container, which keeps connections for all its instances.

mod channel;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use http::header::{CONTENT_LENGTH, CONTENT_TYPE, HOST};
use http::{Extensions, HeaderMap, HeaderValue, Method, Request, Response, Version};
use http_body_util::BodyExt;
use http_channel::handshake;
use hyper_util::client::legacy::connect::capture_connection;
use hyper_util::client::legacy::{self, Client};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use wasmtime_wasi_http::{Error, RequestOptions, WasiBody};

use super::body::{ReplayBody, TimeoutBody};
use super::connector::{ConnectionInfo, Connector, needs_tunnel};
use super::container_network::ContainerNetwork;
use super::failure::{Failure, Retry};
use super::proxy::Proxy;
use super::target::{Target, without_brackets};
use channel::ServerChannel;

/// Default connect timeout: longer than any working network takes.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Default timeout for the response's head, and between parts of its body.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// Time after which an idle connection is no longer used: less than the 60 s after which many load balancers drop it.
/// hyper's timer stops with the last idle connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Time for which the connections to a server get new requests, without and with TLS. A Service balances connections, so
/// its new replicas get requests only through new ones.
const PLAIN_LIFETIME: Duration = Duration::from_secs(3);
const TLS_LIFETIME: Duration = Duration::from_secs(30);

/// Maximum number of servers to which connections are kept.
const MAX_SERVERS: usize = 16;

/// Maximum number of idle connections to one server: one for each concurrent request of a container.
const MAX_IDLE_PER_SERVER: usize = 64;

/// Maximum number of open connections of a container. Idle ones can take only half of them.
const MAX_CONNECTIONS: usize = 2 * MAX_SERVERS * MAX_IDLE_PER_SERVER;

/// Maximum number of header fields of an HTTP/1 response, and size of those of an HTTP/2 response.
const HEADERS_MAX: usize = 576;
const HEADER_BYTES_MAX: u32 = 96 << 10;

/// Maximum number of times that a request is sent.
const MAX_ATTEMPTS: u32 = 3;

/// HTTP/2 receive windows in bytes. That of a connection holds many streams, so that responses which a guest has not
/// read yet do not block the others.
const STREAM_WINDOW: u32 = 256 << 10;
const CONNECTION_WINDOW: u32 = 256 * STREAM_WINDOW;

/// HTTP client of one container. It checks no grants.
pub(crate) struct HttpClient {
    network: Arc<ContainerNetwork>,
    permits: Arc<Semaphore>,
    /// The most recently used one is first.
    pools: Mutex<VecDeque<Arc<ServerPool>>>,
}

/// Connections to one server. hyper limits idle connections only per server, so each has a client of its own.
struct ServerPool {
    target: Target,
    is_h2c: bool,
    client: Client<Connector, ReplayBody>,
    channel: ServerChannel,
    /// Time from which it gets no requests.
    expires_at: Option<Instant>,
}

impl HttpClient {
    pub(crate) fn new(network: Arc<ContainerNetwork>) -> Self {
        Self { network, permits: Arc::new(Semaphore::new(MAX_CONNECTIONS)), pools: Mutex::default() }
    }

    /// Sends a request, and returns the response when its head has arrived.
    pub(crate) async fn send(
        &self,
        request: Request<WasiBody>,
        target: &Target,
        options: RequestOptions,
    ) -> Result<Response<WasiBody>, Error> {
        let (mut head, body) = request.into_parts();
        let is_h2c = !target.tls && is_grpc(&head.headers);
        let is_idempotent = head.method.is_idempotent() || head.headers.contains_key("idempotency-key");
        // The connection decides the version.
        head.version = Version::HTTP_11;
        // Some servers refuse an HTTP/2 request with both `:authority` and `Host`. hyper adds `Host` for HTTP/1.1.
        let authority = head.uri.authority().map_or("", |authority| authority.as_str());
        if (target.tls || is_h2c) && head.headers.get(HOST).is_some_and(|host| host == authority) {
            head.headers.remove(HOST);
        }

        // Without it, some servers answer with status 411.
        if http_body::Body::is_end_stream(&body) && [Method::POST, Method::PUT, Method::PATCH].contains(&head.method) {
            head.headers.entry(CONTENT_LENGTH).or_insert(HeaderValue::from_static("0"));
        }

        let proxy = self.network.proxies.select(&head.uri, target).map_err(|error| {
            self.network.report_once("proxy", &error.to_string());
            Error::ConfigurationError
        })?;
        if let Some(proxy) = proxy.as_ref().filter(|_| !needs_tunnel(target, is_h2c)) {
            proxy.prepare(&mut head, target)?;
        }

        let body = ReplayBody::new(body);
        let mut last_error = Error::ConnectionTerminated;
        for _ in 0..MAX_ATTEMPTS {
            let Some(copy) = body.replay() else { break };
            let pool = self.pool(target, is_h2c, proxy.as_ref());
            let failure = match pool.send(Request::from_parts(head.clone(), copy), options).await {
                Ok(response) => return Ok(response),
                Err(failure) => failure,
            };

            if let Some(error) = body.take_error() {
                return Err(error);
            }
            if failure.retry != Retry::Never {
                // The server has probably closed its other connections as well.
                self.pools().retain(|other| !Arc::ptr_eq(other, &pool));
            }
            last_error = failure.error;
            match failure.retry {
                Retry::Always => {}
                Retry::IfIdempotent if is_idempotent => {}
                Retry::IfIdempotent | Retry::Never => break,
            }
        }
        Err(last_error)
    }

    /// Returns the pool for a server. A new one displaces the least recently used. A server always has the same proxy.
    fn pool(&self, target: &Target, is_h2c: bool, proxy: Option<&Proxy>) -> Arc<ServerPool> {
        let mut pools = self.pools();
        let position = pools.iter().position(|pool| pool.target == *target && pool.is_h2c == is_h2c);
        let pool = position.and_then(|position| pools.remove(position));
        let pool = pool.filter(|pool| pool.expires_at.is_none_or(|at| Instant::now() < at)).unwrap_or_else(|| {
            let (network, permits) = (Arc::clone(&self.network), Arc::clone(&self.permits));
            Arc::new(ServerPool::new(Connector {
                target: target.clone(),
                is_h2c,
                proxy: proxy.cloned(),
                network,
                permits,
            }))
        });

        pools.push_front(Arc::clone(&pool));
        pools.truncate(MAX_SERVERS);
        pool
    }

    fn pools(&self) -> MutexGuard<'_, VecDeque<Arc<ServerPool>>> {
        self.pools.lock()
    }
}

impl ServerPool {
    fn new(connector: Connector) -> Self {
        let mut builder = Client::builder(TokioExecutor::new());
        builder
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .pool_max_idle_per_host(MAX_IDLE_PER_SERVER);
        builder
            .http1_max_headers(HEADERS_MAX)
            .http2_max_header_list_size(HEADER_BYTES_MAX)
            .http2_only(connector.is_h2c);
        builder.http2_initial_stream_window_size(STREAM_WINDOW).http2_initial_connection_window_size(CONNECTION_WINDOW);
        let expires_at = lifetime(&connector.target).map(|lifetime| Instant::now() + lifetime);
        Self {
            target: connector.target.clone(),
            is_h2c: connector.is_h2c,
            expires_at,
            channel: ServerChannel::new(connector.clone(), expires_at.is_some()),
            client: builder.build(connector),
        }
    }

    async fn send(
        &self,
        mut request: Request<ReplayBody>,
        options: RequestOptions,
    ) -> Result<Response<WasiBody>, Failure> {
        let first_byte = options.first_byte_timeout.unwrap_or(RESPONSE_TIMEOUT);
        let between_bytes = options.between_bytes_timeout.unwrap_or(RESPONSE_TIMEOUT);
        if let Some(exchange) = self.channel.begin(&request).await {
            return self.channel.send(exchange, request, first_byte, between_bytes).await;
        }

        let sent_at = Instant::now();
        let mut connection = capture_connection(&mut request);
        let mut response = self.client.request(request);

        let connecting = timeout(options.connect_timeout.unwrap_or(CONNECT_TIMEOUT), async {
            tokio::select! {
                biased;
                result = &mut response => Some(result),
                () = async { drop(connection.wait_for_connection_metadata().await) } => None,
            }
        });
        let result = match connecting.await.map_err(|_| Error::ConnectionTimeout)? {
            Some(result) => result,
            None => timeout(first_byte, response).await.map_err(|_| Error::ConnectionReadTimeout)?,
        };

        let mut response = result.map_err(|error| Failure::of(&error, was_reused(&error)))?;
        let connection = response.extensions().get::<Arc<ConnectionInfo>>();
        let local_port =
            connection.inspect(|it| it.is_used.store(true, Ordering::Relaxed)).and_then(|it| it.local_port);
        if handshake::take_offer(response.headers_mut(), || local_port) {
            self.channel.open(sent_at.elapsed());
        }
        Ok(response.map(|body| TimeoutBody::new(body.map_err(Error::from), between_bytes).boxed_unsync()))
    }
}

/// Returns the time for which connections to a server are used; `None` for one in the same pod, which has no replicas.
fn lifetime(target: &Target) -> Option<Duration> {
    let is_local =
        target.host == "localhost" || without_brackets(&target.host).parse().is_ok_and(|it: IpAddr| it.is_loopback());
    (!is_local).then_some(if target.tls { TLS_LIFETIME } else { PLAIN_LIFETIME })
}

/// Whether a request failed on a connection that had carried a response before.
fn was_reused(error: &legacy::Error) -> bool {
    let mut extensions = Extensions::new();
    if let Some(connected) = error.connect_info() {
        connected.get_extras(&mut extensions);
    }
    extensions.get::<Arc<ConnectionInfo>>().is_some_and(|connection| connection.is_used.load(Ordering::Relaxed))
}

/// Whether a request is one of gRPC, which needs HTTP/2. gRPC-Web does not.
fn is_grpc(headers: &HeaderMap) -> bool {
    let content_type = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    content_type.split(['+', ';']).next().is_some_and(|name| name.trim().eq_ignore_ascii_case("application/grpc"))
}
