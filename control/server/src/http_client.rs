//! The HTTP/1.1 client for all outgoing requests: to nodes, pods, webhooks, aggregated APIs and token issuers.
//!
//! Nothing here is generic. With one stream type and one body type, the TLS and HTTP clients are compiled only once.

use std::io;
use std::sync::Arc;

use axum::body::Body;
use bytes::Bytes;
use http::{Request, Response, Uri};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use seam::Seam;
use seam::socket::Stream;
use std_ext::error_chain;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::remote_tls::HandshakeError;

/// The sending half of an HTTP connection.
pub(crate) type Sender = http1::SendRequest<Body>;

/// A failed connection or request. Each message includes its causes, because it becomes part of a `Status`.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HttpError {
    /// The host name does not resolve, or the TCP connection fails.
    #[error("dial tcp {address}: {}", describe_dial_error(.source))]
    Dial { address: String, source: io::Error },
    /// The TLS handshake fails.
    #[error(transparent)]
    Tls(#[from] HandshakeError),
    /// The path or a header of the request is invalid.
    #[error("invalid request: {0}")]
    InvalidRequest(#[from] http::Error),
    /// The connection breaks, or the server violates the protocol.
    #[error("{}", error_chain(.0))]
    Protocol(#[from] hyper::Error),
    /// The response body breaks off.
    #[error("{}", error_chain(&**.0))]
    Body(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The response body exceeds this number of bytes.
    #[error("the response is larger than the limit of {0} bytes")]
    BodyTooLarge(usize),
}

/// The wording of Kubernetes for the common reasons why a TCP connection fails.
fn describe_dial_error(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::ConnectionRefused => "connect: connection refused".to_owned(),
        io::ErrorKind::NetworkUnreachable => "connect: network is unreachable".to_owned(),
        io::ErrorKind::HostUnreachable => "connect: no route to host".to_owned(),
        _ => error.to_string(),
    }
}

/// Formats `HOST:PORT`, with brackets around an IPv6 address.
pub(crate) fn join_host_port(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Opens a TCP connection to `HOST:PORT`.
pub(crate) async fn dial(address: &str) -> Result<Stream, HttpError> {
    let failed = |source| HttpError::Dial { address: address.to_owned(), source };
    let stream = TcpStream::connect(address).await.map_err(failed)?;
    seam::socket::configure_tcp(&stream).map_err(failed)?;
    Ok(Box::new(stream))
}

/// Starts TLS on a connection. The certificate of the server is verified for `name`.
pub(crate) async fn start_tls(stream: Stream, config: &Arc<ClientConfig>, name: &str) -> Result<Stream, HttpError> {
    let name = ServerName::try_from(name.to_owned()).map_err(HandshakeError::InvalidName)?;
    // Boxed: the state of a handshake is large, and would be part of the future of every caller.
    let handshake = Box::pin(TlsConnector::from(Arc::clone(config)).connect(name, stream));
    Ok(Box::new(handshake.await.map_err(HandshakeError::from)?))
}

/// Connects to the server of a URL, with TLS if there is a configuration for it.
pub(crate) async fn connect(url: &Uri, tls: Option<&Arc<ClientConfig>>) -> Result<Stream, HttpError> {
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    let port = url.port_u16().unwrap_or(if tls.is_some() { 443 } else { 80 });
    let stream = dial(&join_host_port(host, port)).await?;
    match tls {
        Some(config) => start_tls(stream, config, host).await,
        None => Ok(stream),
    }
}

/// Starts HTTP on a connection. A task with the name `purpose` drives it until it is closed or upgraded.
pub(crate) async fn handshake(seam: &Seam, purpose: &'static str, stream: Stream) -> Result<Sender, HttpError> {
    let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    seam.spawn(purpose, async move {
        if let Err(error) = connection.with_upgrades().await {
            tracing::debug!(purpose, %error, "outgoing connection closed with an error");
        }
    });
    Ok(sender)
}

/// Sends the only request of a connection. Returns the response whatever its status code.
pub(crate) async fn send(
    seam: &Seam,
    purpose: &'static str,
    stream: Stream,
    request: Request<Body>,
) -> Result<Response<Incoming>, HttpError> {
    let mut sender = handshake(seam, purpose, stream).await?;
    Ok(sender.send_request(request).await?)
}

/// Reads a response body of at most `limit` bytes.
pub(crate) async fn read_body(body: Incoming, limit: usize) -> Result<Bytes, HttpError> {
    match Limited::new(body, limit).collect().await {
        Ok(body) => Ok(body.to_bytes()),
        Err(error) if error.is::<LengthLimitError>() => Err(HttpError::BodyTooLarge(limit)),
        Err(error) => Err(HttpError::Body(error)),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpSocket;

    use super::*;
    use crate::remote_tls::{Trust, client_config};

    /// A loopback address that refuses connections for as long as the socket exists: it is bound, but does not listen.
    pub(crate) fn refusing_address() -> (TcpSocket, String) {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let address = socket.local_addr().unwrap().to_string();
        (socket, address)
    }

    /// An in-memory connection to a server that waits for the client, sends `response` and closes.
    pub(crate) fn mock_server(seam: &Seam, response: &'static str) -> Stream {
        let (client, mut server) = tokio::io::duplex(1 << 16);
        seam.spawn("mock server", async move {
            server.read_u8().await.unwrap();
            server.write_all(response.as_bytes()).await.unwrap();
        });
        Box::new(client)
    }

    async fn get(response: &'static str, limit: usize) -> Result<Bytes, HttpError> {
        let seam = Seam::real();
        let response = send(&seam, "test", mock_server(&seam, response), Request::new(Body::empty())).await?;
        read_body(response.into_body(), limit).await
    }

    #[tokio::test]
    async fn a_refused_connection_keeps_its_cause() {
        let (_socket, address) = refusing_address();
        let Err(error) = dial(&address).await else { panic!("connected") };
        assert_eq!(error.to_string(), format!("dial tcp {address}: connect: connection refused"));
        assert!(matches!(error, HttpError::Dial { source, .. } if source.kind() == io::ErrorKind::ConnectionRefused));
    }

    #[tokio::test]
    async fn a_failed_handshake_is_a_tls_error() {
        let (seam, config) = (Seam::real(), Arc::new(client_config(Trust::Anyone, None).unwrap()));
        let plain = start_tls(mock_server(&seam, "HTTP/1.1 400 Bad Request\r\n\r\n"), &config, "a.example").await;
        assert!(matches!(plain, Err(HttpError::Tls(HandshakeError::Failed(_)))));
        let unnamed = start_tls(Box::new(tokio::io::duplex(1).0), &config, "not a name").await;
        assert!(matches!(unnamed, Err(HttpError::Tls(HandshakeError::InvalidName(_)))));
    }

    #[tokio::test]
    async fn bad_responses_are_told_apart() {
        let hello = "HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\nhello";
        assert_eq!(get(hello, 5).await.unwrap(), "hello");
        assert!(matches!(get(hello, 4).await, Err(HttpError::BodyTooLarge(4))));
        assert!(matches!(get("SSH-2.0\r\n", 5).await, Err(HttpError::Protocol(error)) if error.is_parse()));

        let truncated = get("HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\nhe", 5).await.unwrap_err();
        let HttpError::Body(cause) = &truncated else { panic!("{truncated:?}") };
        assert!(truncated.to_string().ends_with(&cause.source().unwrap().to_string()), "{truncated}");
    }
}
