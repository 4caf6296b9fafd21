//! Connections for hyper's client: plain or TLS, direct or through a proxy, in the container's network.

use std::io::{self, IoSlice};
use std::os::fd::AsRawFd;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::task::{Context, Poll};
use std::time::Duration;

use backends::Network;
use futures::future::BoxFuture;
use http::Uri;
use http_util::connection::Stream;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::TokioIo;
use nix::errno::Errno;
use nix::sys::socket::{MsgFlags, recv, setsockopt, sockopt};
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use std_ext::error_chain;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use wasmtime_wasi_http::Error;

use super::container_network::ContainerNetwork;
use super::failure::{ConnectError, tls_error_code};
use super::proxy::Proxy;
use super::target::{Target, without_brackets};

/// Maximum duration of a connection attempt, whatever timeout the guest sets. An attempt goes on in the background if
/// another connection becomes idle first.
const MAX_CONNECT_TIME: Duration = Duration::from_secs(120);

/// Time after which an HTTP/2 connection with unacknowledged data is closed, in milliseconds. All requests to a server
/// share it, so they would otherwise fail for many minutes after the server's node has gone.
const HTTP2_UNACKNOWLEDGED_MS: u32 = 20_000;

/// Bytes that [`Socket`] reads without an event: enough for a TLS alert or a GOAWAY frame.
const DIRECT_READ_SIZE: usize = 256;

const ALPN_HTTP2: &[u8] = b"h2";
const ALPN_HTTP1: &[u8] = b"http/1.1";

/// Opens connections to one server.
#[derive(Clone)]
pub(super) struct Connector {
    pub(super) target: Target,
    /// Whether plain connections use HTTP/2.
    pub(super) is_h2c: bool,
    pub(super) proxy: Option<Proxy>,
    pub(super) network: Arc<ContainerNetwork>,
    /// Permits for the connections of the container.
    pub(super) permits: Arc<Semaphore>,
}

impl tower_service::Service<Uri> for Connector {
    type Response = HttpConnection;
    type Error = ConnectError;
    type Future = BoxFuture<'static, Result<HttpConnection, ConnectError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), ConnectError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let connector = self.clone();
        Box::pin(async move {
            let result = timeout(MAX_CONNECT_TIME, connector.connect()).await;
            result.map_err(|elapsed| ConnectError::Tcp(elapsed.into()))?
        })
    }
}

/// Whether a proxy has to pass the bytes of a connection through. It forwards only plain HTTP/1.1 requests itself.
pub(super) fn needs_tunnel(target: &Target, is_h2c: bool) -> bool {
    target.tls || is_h2c
}

impl Connector {
    async fn connect(&self) -> Result<HttpConnection, ConnectError> {
        let permit = Arc::clone(&self.permits).try_acquire_owned().map_err(|_| ConnectError::Limit)?;
        let tls =
            if self.target.tls { Some(self.network.tls().await.map_err(ConnectError::TrustStore)?) } else { None };

        let mut local_port = None;
        let (stream, negotiated_http2) = match &self.proxy {
            None => {
                let socket = self.open_socket(&self.target).await?;
                let is_plain = !needs_tunnel(&self.target, self.is_h2c);
                local_port = socket.0.local_addr().ok().filter(|_| is_plain).map(|address| address.port());
                self.connect_directly(socket, tls.as_deref()).await?
            }
            Some(proxy) => Box::pin(self.connect_through(proxy, tls.as_deref())).await?,
        };
        Ok(HttpConnection {
            stream: TokioIo::new(stream),
            negotiated_http2,
            is_forwarded: self.proxy.is_some() && !needs_tunnel(&self.target, self.is_h2c),
            info: Arc::new(ConnectionInfo { is_used: AtomicBool::new(false), local_port }),
            _permit: permit,
        })
    }

    /// Returns a stream to the server, and whether TLS has negotiated HTTP/2.
    async fn connect_directly(
        &self,
        socket: Socket,
        tls: Option<&ClientConfig>,
    ) -> Result<(Stream, bool), ConnectError> {
        let Some(config) = tls else {
            if self.is_h2c {
                socket.detect_lost_peer();
            }
            return Ok((Box::new(socket), false));
        };

        let (stream, is_http2) = self.handshake(config, &self.target, &[ALPN_HTTP2, ALPN_HTTP1], socket).await?;
        if is_http2 {
            stream.get_ref().0.detect_lost_peer();
        }
        Ok((Box::new(stream), is_http2))
    }

    /// Returns the same through a proxy.
    async fn connect_through(&self, proxy: &Proxy, tls: Option<&ClientConfig>) -> Result<(Stream, bool), ConnectError> {
        let target = &self.target;
        let notice = format!("outgoing HTTP uses {proxy} of HTTP_PROXY or HTTPS_PROXY; list exceptions in NO_PROXY");
        self.network.report_once(&proxy.to_string(), &notice);

        let stream = self.connect_to_proxy(proxy).await.inspect_err(|error| {
            let message = format!("cannot reach {target} through {proxy}: {}", error_chain(error));
            self.network.report_once(&format!("{target} through {proxy}"), &message);
        })?;
        let Some(config) = tls else { return Ok((stream, false)) };
        let (stream, is_http2) = self.handshake(config, target, &[ALPN_HTTP2, ALPN_HTTP1], stream).await?;
        Ok((Box::new(stream), is_http2))
    }

    /// Connects to a proxy, and opens a tunnel if the target needs one.
    async fn connect_to_proxy(&self, proxy: &Proxy) -> Result<Stream, ConnectError> {
        let mut stream: Stream = Box::new(self.open_socket(&proxy.address).await?);
        if proxy.address.tls {
            let config = self.network.tls().await.map_err(ConnectError::TrustStore)?;
            stream = Box::new(self.handshake(&config, &proxy.address, &[ALPN_HTTP1], stream).await?.0);
        }
        if needs_tunnel(&self.target, self.is_h2c) {
            stream = proxy.tunnel(stream, &self.target).await.map_err(ConnectError::Tunnel)?;
        }
        Ok(stream)
    }

    async fn open_socket(&self, server: &Target) -> Result<Socket, ConnectError> {
        self.network.connect(&server.host, server.port).await.map(Socket).map_err(ConnectError::Tcp)
    }

    /// Starts TLS, and returns whether the server has chosen HTTP/2.
    async fn handshake<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        config: &ClientConfig,
        server: &Target,
        protocols: &[&[u8]],
        stream: S,
    ) -> Result<(TlsStream<S>, bool), ConnectError> {
        let name = ServerName::try_from(without_brackets(&server.host).to_owned());
        let name = name.map_err(|_| ConnectError::ServerName)?;
        let mut config = config.clone();
        config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();

        let result = TlsConnector::from(Arc::new(config)).connect(name, stream).await;
        let stream =
            result.inspect_err(|error| self.report_certificate_error(server, error)).map_err(ConnectError::Tls)?;
        let is_http2 = stream.get_ref().1.alpn_protocol() == Some(ALPN_HTTP2);
        Ok((stream, is_http2))
    }

    fn report_certificate_error(&self, server: &Target, error: &io::Error) {
        if matches!(tls_error_code(error), Some(Error::TlsCertificateError)) {
            let remedy = "if a private CA signed it, mount the CA's certificate and name it in SSL_CERT_FILE";
            let message = format!("the TLS certificate of {server} is not trusted ({error}): {remedy}");
            self.network.report_once(&server.to_string(), &message);
        }
    }
}

/// Facts about a connection. Responses and errors of hyper's client have them as an extension.
#[derive(Debug)]
pub(super) struct ConnectionInfo {
    /// Whether it has carried a response.
    pub(super) is_used: AtomicBool,
    /// Its own port, if it has plain HTTP/1 and no proxy.
    pub(super) local_port: Option<u16>,
}

/// An open connection to a server.
pub(super) struct HttpConnection {
    stream: TokioIo<Stream>,
    negotiated_http2: bool,
    /// Whether the peer is a proxy, which needs whole URLs.
    is_forwarded: bool,
    info: Arc<ConnectionInfo>,
    _permit: OwnedSemaphorePermit,
}

impl Connection for HttpConnection {
    fn connected(&self) -> Connected {
        let connected = Connected::new().proxy(self.is_forwarded).extra(Arc::clone(&self.info));
        if self.negotiated_http2 { connected.negotiated_h2() } else { connected }
    }
}

impl Read for HttpConnection {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: ReadBufCursor<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl Write for HttpConnection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// A TCP socket that asks the kernel on every read.
///
/// hyper reads from an idle connection before it sends a request, and takes another one if the server has closed it.
/// tokio answers from the events that it has seen, which are old after a guest has kept the only thread busy.
struct Socket(TcpStream);

impl Socket {
    fn detect_lost_peer(&self) {
        if let Err(error) = setsockopt(&self.0, sockopt::TcpUserTimeout, &HTTP2_UNACKNOWLEDGED_MS) {
            tracing::debug!(%error, "cannot set TCP_USER_TIMEOUT");
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if let Poll::Ready(result) = Pin::new(&mut self.0).poll_read(cx, buffer) {
            return Poll::Ready(result);
        }
        // tokio also returns `Pending` to make a busy task yield.
        if !tokio::task::coop::has_budget_remaining() {
            return Poll::Pending;
        }

        let length = buffer.remaining().min(DIRECT_READ_SIZE);
        match recv(self.0.as_raw_fd(), buffer.initialize_unfilled_to(length), MsgFlags::MSG_DONTWAIT) {
            Ok(length) => {
                buffer.advance(length);
                Poll::Ready(Ok(()))
            }
            Err(Errno::EAGAIN | Errno::EINTR) => Poll::Pending,
            Err(errno) => Poll::Ready(Err(errno.into())),
        }
    }
}

impl AsyncWrite for Socket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
