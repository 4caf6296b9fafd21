//! HTTP connections with one type of stream, body and handler.
//!
//! hyper is compiled again for each combination of these types, which adds more than 100 kB to the binary each time.
//! Only the servers for which one allocation per request matters call hyper directly.

use std::convert::Infallible;
use std::error::Error;
use std::fmt;

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use http::{Request, Response};
use http_body_util::BodyExt;
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::Incoming;
use hyper::{client, server};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
pub use seam::socket::Stream;

use crate::preface::WholePreface;

/// An error of any type.
pub type BoxError = Box<dyn Error + Send + Sync>;

/// The body of an outgoing request or response. The default is empty.
pub type Body = UnsyncBoxBody<Bytes, BoxError>;

/// The sending half of an HTTP/1.1 client connection.
pub type Sender = client::conn::http1::SendRequest<Body>;

/// The I/O of a client connection. It must be polled, and ends when the connection is closed or upgraded.
pub type Driver = BoxFuture<'static, hyper::Result<()>>;

type ResponseFuture = BoxFuture<'static, Result<Response<Body>, Infallible>>;

/// Converts any body.
pub fn box_body(body: impl http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static) -> Body {
    body.map_err(Into::into).boxed_unsync()
}

/// The function that answers the requests of a connection.
pub struct Handler(Box<dyn Fn(Request<Incoming>) -> ResponseFuture + Send>);

impl Handler {
    /// Wraps a function.
    pub fn new<F, B>(respond: impl Fn(Request<Incoming>) -> F + Send + 'static) -> Self
    where
        F: Future<Output = Response<B>> + Send + 'static,
        B: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        Self(Box::new(move |request| respond(request).map(|response| Ok(response.map(box_body))).boxed()))
    }
}

impl fmt::Debug for Handler {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Handler")
    }
}

impl hyper::service::Service<Request<Incoming>> for Handler {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = ResponseFuture;

    fn call(&self, request: Request<Incoming>) -> ResponseFuture {
        self.0(request)
    }
}

/// Serves HTTP/1.1 until the connection is closed or upgraded.
pub fn serve_http1(
    settings: &server::conn::http1::Builder,
    stream: Stream,
    handler: Handler,
) -> BoxFuture<'static, hyper::Result<()>> {
    Box::pin(settings.serve_connection(TokioIo::new(stream), handler).with_upgrades())
}

/// Serves HTTP/1.1, or HTTP/2 if the client begins with it, until the connection is closed or upgraded.
pub fn serve(
    settings: &auto::Builder<TokioExecutor>,
    stream: Stream,
    handler: Handler,
) -> BoxFuture<'_, Result<(), BoxError>> {
    Box::pin(settings.serve_connection_with_upgrades(TokioIo::new(WholePreface::new(stream)), handler))
}

/// Starts an HTTP/1.1 client on a stream.
pub fn handshake(stream: Stream) -> BoxFuture<'static, hyper::Result<(Sender, Driver)>> {
    Box::pin(async {
        let (sender, connection) = client::conn::http1::handshake(TokioIo::new(stream)).await?;
        Ok((sender, connection.with_upgrades().boxed()))
    })
}

#[cfg(test)]
mod tests {
    use http_body_util::Full;

    use super::*;

    #[tokio::test]
    async fn bodies_pass_in_both_directions_and_keep_their_length() {
        let (near, far) = tokio::io::duplex(64);
        let echo = Handler::new(|request: Request<Incoming>| async { Response::new(request.into_body()) });
        tokio::spawn(serve_http1(&server::conn::http1::Builder::new(), Box::new(far), echo));
        let (mut sender, driver) = handshake(Box::new(near)).await.unwrap();
        tokio::spawn(driver);

        let response = sender.send_request(Request::new(box_body(Full::from("hello")))).await.unwrap();

        assert_eq!(response.headers()["content-length"], "5");
        assert_eq!(response.into_body().collect().await.unwrap().to_bytes(), "hello");
    }
}
