//! HTTP/1.1 to one S3 server, over connections that are kept. No error includes a signed URL, which is a credential.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt, stream};
use http::{StatusCode, header};
use http_body_util::BodyExt;
use http_util::s3::{Request, RequestBody, RequestError, Response, Transport};
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use parking_lot::{Mutex, MutexGuard};
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use tokio_rustls::TlsConnector;
use url::{Position, Url};

use crate::{Error, Network, OPERATION_TIMEOUT, Result, with_timeout};

/// Maximum number of connections in use. Further requests wait.
const MAX_CONNECTIONS: usize = 128;

/// Maximum number of idle connections.
const MAX_IDLE_CONNECTIONS: usize = 32;

/// Time after which an idle connection is not used again, because a gateway may have forgotten it.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Slowest upload that is not given up, in bytes per second.
const MIN_UPLOAD_RATE: u64 = 200_000;

/// Time that a server may take to join the parts of an upload.
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(120);

type Connection = SendRequest<RequestBody>;

/// A transport that connects only through the network of a container.
pub(super) struct NetworkTransport(Arc<Pool>);

#[async_trait]
impl Transport for NetworkTransport {
    async fn send(&self, request: &Request) -> std::result::Result<Response, RequestError> {
        let next = |mut body: Body| async { Ok(body.chunk().await.map_err(permanent)?.map(|chunk| (chunk, body))) };
        Ok(self.0.send(request).await.map_err(permanent)?.map(|body| stream::try_unfold(body, next).boxed()))
    }
}

/// Wraps a failure of a connection. It is not retried, because a guest is waiting. [`to_error`] unwraps it.
fn permanent(error: Error) -> RequestError {
    RequestError::Permanent(Box::new(error))
}

/// Converts the failure of a request to the error that a guest gets.
pub(super) fn to_error(server: &str, attempt: &str, mut error: RequestError) -> Error {
    match error {
        RequestError::Status { status, ref mut message, .. } => {
            // The server's explanation may name the account, which a guest need not know.
            message.clear();
            let is_temporary = status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS;
            if is_temporary { Error::unavailable(server, error) } else { Error::failed(attempt, error) }
        }
        RequestError::Permanent(cause) => {
            cause.downcast().map_or_else(|cause| Error::failed(attempt, cause), |own| *own)
        }
        _ => Error::failed(attempt, error),
    }
}

/// Returns the description of a server in errors.
pub(super) fn describe_server(url: &Url) -> String {
    format!("S3 at {}:{}", url.host_str().unwrap_or_default(), url.port_or_known_default().unwrap_or_default())
}

/// Returns the maximum wait for the response to a request, and for each chunk of its body.
fn timeout_of(request: &Request) -> Duration {
    if request.is_slow {
        COMPLETION_TIMEOUT
    } else {
        OPERATION_TIMEOUT + Duration::from_secs(request.length() / MIN_UPLOAD_RATE)
    }
}

fn to_http(request: &Request) -> Result<http::Request<RequestBody>> {
    const ATTEMPT: &str = "create a request to S3";
    let builder = http::Request::builder()
        .method(&request.method)
        .uri(&request.url[Position::BeforePath..])
        .header(header::HOST, &request.url[Position::BeforeHost..Position::AfterPort]);
    let builder = request.headers.iter().fold(builder, |builder, (name, value)| builder.header(*name, value));
    let body = request.body().map_err(|error| Error::failed(ATTEMPT, error))?;
    builder.body(body.unwrap_or_default()).map_err(|error| Error::failed(ATTEMPT, error))
}

/// The connections to one server.
struct Pool {
    network: Arc<dyn Network>,
    host: String,
    port: u16,
    is_tls: bool,
    /// Description of the server in errors.
    server: String,
    permits: Arc<Semaphore>,
    /// Idle connections with the time of their last use, the latest last.
    idle: Mutex<Vec<(Connection, Instant)>>,
}

impl NetworkTransport {
    pub(super) fn new(url: &Url, network: Arc<dyn Network>) -> Self {
        Self(Arc::new(Pool {
            network,
            host: url.host_str().unwrap_or_default().trim_matches(['[', ']']).to_owned(),
            port: url.port_or_known_default().unwrap_or_default(),
            is_tls: url.scheme() == "https",
            server: describe_server(url),
            permits: Arc::new(Semaphore::new(MAX_CONNECTIONS)),
            idle: Mutex::default(),
        }))
    }
}

impl Pool {
    async fn send(self: &Arc<Self>, request: &Request) -> Result<http::Response<Body>> {
        let timeout = timeout_of(request);
        let exchange = async {
            let permit = Arc::clone(&self.permits).acquire_owned().await.map_err(|error| self.unavailable(error))?;
            loop {
                let (mut connection, is_reused) = match self.take_idle() {
                    Some(connection) => (connection, true),
                    None => (Box::pin(with_timeout(&self.server, self.connect())).await?, false),
                };
                let message = to_http(request)?;
                let response = async {
                    connection.ready().await?;
                    connection.send_request(message).await
                };
                match response.await {
                    Ok(response) => {
                        let (pool, connection) = (Arc::clone(self), Some(connection));
                        return Ok(response.map(|inner| Body { inner, pool, connection, timeout, _permit: permit }));
                    }
                    // The server may have closed it while it was idle.
                    Err(_) if is_reused => {}
                    Err(error) => return Err(self.unavailable(error)),
                }
            }
        };
        tokio::time::timeout(timeout, exchange).await.map_err(|_| Error::Timeout(self.server.clone()))?
    }

    fn idle(&self) -> MutexGuard<'_, Vec<(Connection, Instant)>> {
        self.idle.lock()
    }

    fn take_idle(&self) -> Option<Connection> {
        let mut idle = self.idle();
        idle.retain(|(connection, since)| !connection.is_closed() && since.elapsed() < IDLE_TIMEOUT);
        idle.pop().map(|(connection, _)| connection)
    }

    fn keep(&self, connection: Connection) {
        let mut idle = self.idle();
        if idle.len() < MAX_IDLE_CONNECTIONS {
            idle.push((connection, Instant::now()));
        }
    }

    async fn connect(&self) -> Result<Connection> {
        let stream = self.network.connect(&self.host, self.port).await.map_err(|error| self.unavailable(error))?;
        if !self.is_tls {
            return self.handshake(stream).await;
        }

        let name = ServerName::try_from(self.host.clone()).map_err(|error| self.unavailable(error))?;
        let connector = TlsConnector::from(self.network.tls().await.map_err(|error| self.unavailable(error))?);
        self.handshake(connector.connect(name, stream).await.map_err(|error| self.unavailable(error))?).await
    }

    async fn handshake(&self, stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) -> Result<Connection> {
        let (connection, driver) =
            http1::handshake(TokioIo::new(stream)).await.map_err(|error| self.unavailable(error))?;
        // The task ends when the connection is dropped or closed.
        tokio::spawn(driver);
        Ok(connection)
    }

    fn unavailable(&self, cause: impl std::error::Error + Send + Sync + 'static) -> Error {
        Error::unavailable(&self.server, cause)
    }
}

/// The body of a response. Its connection is kept if it is read to the end.
struct Body {
    inner: Incoming,
    pool: Arc<Pool>,
    connection: Option<Connection>,
    timeout: Duration,
    _permit: OwnedSemaphorePermit,
}

impl Body {
    /// Returns the next chunk of the body.
    async fn chunk(&mut self) -> Result<Option<Bytes>> {
        let frame = tokio::time::timeout(self.timeout, self.inner.frame()).await;
        let Some(frame) = frame.map_err(|_| Error::Timeout(self.pool.server.clone()))? else {
            if let Some(connection) = self.connection.take() {
                self.pool.keep(connection);
            }
            return Ok(None);
        };
        Ok(Some(frame.map_err(|error| self.pool.unavailable(error))?.into_data().unwrap_or_default()))
    }
}
