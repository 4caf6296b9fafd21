//! HTTP/1.1 to one S3 server, over connections that are kept. No error includes a signed URL, which is a credential.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http::{HeaderName, Method, StatusCode, header};
use http_body_util::{BodyExt, Full};
use http_util::s3::protocol::{CONTENT_MD5, RetryPolicy};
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

/// Maximum size in bytes of a response that is not an object.
const MAX_RESPONSE: usize = 8 << 20;

/// Retries are short, because a guest is waiting.
const RETRIES: RetryPolicy = RetryPolicy {
    delays: &[Duration::from_millis(100), Duration::from_millis(500)],
    max_retry_after: Duration::from_secs(2),
};

type Connection = SendRequest<Full<Bytes>>;

/// A signed request. It must be safe to repeat.
pub(super) struct Request {
    pub(super) method: Method,
    pub(super) url: Url,
    pub(super) range: Option<String>,
    pub(super) content_md5: Option<String>,
    pub(super) body: Bytes,
    /// Maximum wait for the response, and for each chunk of its body.
    pub(super) timeout: Duration,
}

impl Request {
    pub(super) fn new(method: Method, url: Url) -> Self {
        Self::with_body(method, url, Bytes::new())
    }

    pub(super) fn with_body(method: Method, url: Url, body: Bytes) -> Self {
        let timeout = OPERATION_TIMEOUT + Duration::from_secs(body.len() as u64 / MIN_UPLOAD_RATE);
        Self { method, url, range: None, content_md5: None, body, timeout }
    }

    fn to_http(&self) -> Result<http::Request<Full<Bytes>>> {
        let mut request = http::Request::builder()
            .method(&self.method)
            .uri(&self.url[Position::BeforePath..])
            .header(header::HOST, &self.url[Position::BeforeHost..Position::AfterPort]);
        if let Some(range) = &self.range {
            request = request.header(header::RANGE, range);
        }
        if let Some(checksum) = &self.content_md5 {
            request = request.header(CONTENT_MD5, checksum);
        }
        if matches!(self.method, Method::PUT | Method::POST) {
            request = request.header(header::CONTENT_LENGTH, self.body.len());
        }
        request.body(Full::new(self.body.clone())).map_err(|error| Error::failed("create a request to S3", error))
    }
}

/// The connections to one server.
pub(super) struct Client {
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

impl Client {
    pub(super) fn new(url: &Url, network: Arc<dyn Network>) -> Self {
        let host = url.host_str().unwrap_or_default();
        let port = url.port_or_known_default().unwrap_or_default();
        Self {
            network,
            host: host.trim_matches(['[', ']']).to_owned(),
            port,
            is_tls: url.scheme() == "https",
            server: format!("S3 at {host}:{port}"),
            permits: Arc::new(Semaphore::new(MAX_CONNECTIONS)),
            idle: Mutex::default(),
        }
    }

    /// Returns the body of a successful response.
    pub(super) async fn text(self: &Arc<Self>, attempt: &str, request: &Request) -> Result<String> {
        self.send(request).await?.successful(attempt).await?.text().await
    }

    /// Returns the response to a request, whatever its status.
    pub(super) async fn send(self: &Arc<Self>, request: &Request) -> Result<Response> {
        let mut retries = 0;
        loop {
            let response = self.send_once(request).await?;
            let delay = RETRIES.delay(retries, response.status(), response.inner.headers(), SystemTime::now());
            let Some(delay) = delay else { return Ok(response) };

            response.discard().await;
            tokio::time::sleep(delay).await;
            retries += 1;
        }
    }

    async fn send_once(self: &Arc<Self>, request: &Request) -> Result<Response> {
        let exchange = async {
            let permit = Arc::clone(&self.permits).acquire_owned().await.map_err(|error| self.unavailable(error))?;
            loop {
                let (mut connection, is_reused) = match self.take_idle() {
                    Some(connection) => (connection, true),
                    None => (Box::pin(with_timeout(&self.server, self.connect())).await?, false),
                };
                let message = request.to_http()?;
                let response = async {
                    connection.ready().await?;
                    connection.send_request(message).await
                };
                match response.await {
                    Ok(inner) => {
                        let (client, connection) = (Arc::clone(self), Some(connection));
                        return Ok(Response { inner, client, connection, timeout: request.timeout, _permit: permit });
                    }
                    // The server may have closed it while it was idle.
                    Err(_) if is_reused => {}
                    Err(error) => return Err(self.unavailable(error)),
                }
            }
        };
        tokio::time::timeout(request.timeout, exchange).await.map_err(|_| Error::Timeout(self.server.clone()))?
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

/// A response. Its connection is kept if its body is read to the end.
pub(super) struct Response {
    inner: http::Response<Incoming>,
    client: Arc<Client>,
    connection: Option<Connection>,
    timeout: Duration,
    _permit: OwnedSemaphorePermit,
}

impl Response {
    pub(super) fn status(&self) -> StatusCode {
        self.inner.status()
    }

    pub(super) fn header(&self, name: &HeaderName) -> Option<&str> {
        self.inner.headers().get(name)?.to_str().ok()
    }

    pub(super) fn length(&self) -> Result<u64> {
        let length = self.header(&header::CONTENT_LENGTH).and_then(|length| length.parse().ok());
        length.ok_or_else(|| Error::failed("read an object from S3", "the response has no Content-Length"))
    }

    /// Converts a status that is not a success to an error.
    pub(super) async fn successful(self, attempt: &str) -> Result<Self> {
        let status = self.status();
        if status.is_success() {
            return Ok(self);
        }

        let server = self.client.server.clone();
        let text = self.text().await.unwrap_or_default();
        let cause =
            error_code(&text).map_or_else(|| format!("status {status}"), |code| format!("status {status}: {code}"));
        let is_temporary = status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS;
        Err(if is_temporary { Error::unavailable(server, cause) } else { Error::failed(attempt, cause) })
    }

    /// Returns the next chunk of the body.
    pub(super) async fn chunk(&mut self) -> Result<Option<Bytes>> {
        let frame = tokio::time::timeout(self.timeout, self.inner.body_mut().frame()).await;
        let Some(frame) = frame.map_err(|_| Error::Timeout(self.client.server.clone()))? else {
            if let Some(connection) = self.connection.take() {
                self.client.keep(connection);
            }
            return Ok(None);
        };
        Ok(Some(frame.map_err(|error| self.client.unavailable(error))?.into_data().unwrap_or_default()))
    }

    /// Reads the body, so that the connection can be kept.
    pub(super) async fn discard(self) {
        drop(self.text().await);
    }

    async fn text(mut self) -> Result<String> {
        let mut body = Vec::new();
        while let Some(chunk) = self.chunk().await? {
            if body.len() + chunk.len() > MAX_RESPONSE {
                return Err(Error::failed("read a response of S3", format!("it is larger than {MAX_RESPONSE} bytes")));
            }
            body.extend_from_slice(&chunk);
        }
        Ok(String::from_utf8_lossy(&body).into_owned())
    }
}

/// Returns the code of an error response. Its other elements may repeat the signed request.
pub(super) fn error_code(body: &str) -> Option<&str> {
    Some(body.split_once("<Code>")?.1.split_once('<')?.0)
}
