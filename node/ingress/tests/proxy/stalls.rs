//! Clients and endpoints that stop reading, and clients that take all connections.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, stream};
use http::{Request, Response};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::client::conn::http2::{self, SendRequest};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use ingress::ClientLimits;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::support::{Bench, annotate, assert_response, read_until};

/// Longest wait of a test: far above the limits that the tests set, and below the default of a minute.
const LIMIT: Duration = Duration::from_secs(50);
/// The stall time of tests that wait for it. It also limits the time for a first request.
const STALL_TIME: Duration = Duration::from_millis(500);

type TestBody = BoxBody<Bytes, Infallible>;

fn endless() -> TestBody {
    BodyExt::boxed(StreamBody::new(stream::repeat_with(|| Ok(Frame::data(Bytes::from_static(&[0; 16384]))))))
}

/// A body that has nothing more to send after a text.
fn idle(text: &'static str) -> TestBody {
    BodyExt::boxed(StreamBody::new(stream::iter([Ok(Frame::data(Bytes::from(text)))]).chain(stream::pending())))
}

/// A proxy before an endpoint that allows two HTTP/2 streams on a connection, and never reads a request body.
struct Stage {
    bench: Bench,
    /// Has an item for each connection to the endpoint that was closed.
    closed: mpsc::UnboundedReceiver<()>,
}

impl Stage {
    async fn start(protocol: &str, limits: ClientLimits) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let bench = Bench::with_limits(&[], limits).await;
        bench.serve(&[listener.local_addr().unwrap()], |ingress, _| annotate(ingress, "backend-protocol", protocol));
        let (sender, closed) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let sender = sender.clone();
                tokio::spawn(async move {
                    let mut http = auto::Builder::new(TokioExecutor::new());
                    http.http2().max_concurrent_streams(2);
                    http.serve_connection(TokioIo::new(stream), service_fn(respond)).await.ok();
                    sender.send(()).ok();
                });
            }
        });
        Self { bench, closed }
    }

    /// An HTTP/1 client that stops reading after the status line of an endless response.
    async fn stalled_client(&self) -> TcpStream {
        let mut status = [0; 12];
        // On a very busy machine the stall time may pass before the request.
        loop {
            let mut stream = TcpStream::connect(self.bench.http).await.unwrap();
            stream.write_all(b"GET /endless HTTP/1.1\r\nhost: h\r\n\r\n").await.ok();
            if stream.read_exact(&mut status).await.is_ok() {
                assert_eq!(&status, b"HTTP/1.1 200");
                return stream;
            }
        }
    }

    /// An HTTP/2 client that has had a response, and the task of its connection.
    async fn http2_client(&self) -> (SendRequest<TestBody>, Response<Incoming>, JoinHandle<hyper::Result<()>>) {
        loop {
            let stream = TokioIo::new(TcpStream::connect(self.bench.http).await.unwrap());
            let mut http = http2::Builder::new(TokioExecutor::new());
            let Ok((mut client, connection)) = http.initial_stream_window_size(1000).handshake(stream).await else {
                continue;
            };
            let task = tokio::spawn(connection);
            if let Ok(response) = client.send_request(request("/idle", TestBody::default())).await {
                return (client, response, task);
            }
        }
    }
}

async fn respond(request: Request<Incoming>) -> Result<Response<TestBody>, Infallible> {
    let body = match request.uri().path() {
        "/endless" => endless(),
        "/idle" => idle("first"),
        _ => return Ok(Response::new("done".to_owned().boxed())),
    };
    // The request lives as long as the response, so that its body is neither read nor refused.
    let body = body.map_frame(move |frame| (frame, &request).0);
    Ok(Response::new(body.boxed()))
}

fn request(path: &str, body: TestBody) -> Request<TestBody> {
    Request::post(format!("http://h{path}")).body(body).unwrap()
}

pub(crate) async fn within_limit(test: impl Future<Output = ()>) {
    tokio::time::timeout(LIMIT, Box::pin(test)).await.unwrap();
}

fn impatient() -> ClientLimits {
    ClientLimits { stall_time: STALL_TIME, ..ClientLimits::default() }
}

#[tokio::test]
async fn stalled_downloads_and_uploads_do_not_hold_up_others_at_an_http2_endpoint() {
    within_limit(async {
        let stage = Stage::start("GRPC", ClientLimits::default()).await;
        let (mut client, _idle, _) = stage.http2_client().await;
        let mut stalled = Vec::new();
        for _ in 0..3 {
            let upload = client.send_request(request("/idle", endless())).await.unwrap();
            stalled.push((upload, stage.stalled_client().await));
        }

        assert_response(&stage.bench.request("GET /", &[]).await, 200, &["done"]);
        let response = client.send_request(request("/", "hi".to_owned().boxed())).await.unwrap();
        assert_eq!(response.collect().await.unwrap().to_bytes(), "done");
    })
    .await;
}

#[tokio::test]
async fn an_http1_client_that_does_not_read_loses_its_connection_and_the_endpoints() {
    for protocol in ["HTTP", "GRPC"] {
        within_limit(async {
            let mut stage = Stage::start(protocol, impatient()).await;
            let mut client = stage.stalled_client().await;
            stage.closed.recv().await.unwrap();
            // The response would never end.
            tokio::io::copy(&mut client, &mut tokio::io::sink()).await.ok();
        })
        .await;
    }
}

#[tokio::test]
async fn a_stream_without_a_window_is_reset_and_an_idle_one_is_not() {
    within_limit(async {
        let mut stage = Stage::start("GRPC", impatient()).await;
        let (mut client, mut idle, connection) = stage.http2_client().await;
        assert_eq!(idle.frame().await.unwrap().unwrap().into_data().unwrap(), "first");

        // The endpoint does not read the upload either, which must not keep its connection open.
        let stalled = client.send_request(request("/endless", endless())).await.unwrap();
        stage.closed.recv().await.unwrap();
        assert!(stalled.collect().await.is_err());
        assert!(tokio::time::timeout(STALL_TIME * 2, idle.frame()).await.is_err(), "the idle stream has ended");

        // Without streams, the proxy closes the connection.
        drop(idle);
        connection.await.unwrap().ok();
        assert!(client.is_closed());
    })
    .await;
}

#[tokio::test]
async fn connections_without_a_request_are_closed() {
    within_limit(async {
        let stage = Stage::start("HTTP", impatient()).await;
        assert_eq!(stage.bench.exchange("").await, "");
    })
    .await;
}

#[tokio::test]
async fn http2_connections_to_endpoints_are_used_again() {
    within_limit(async {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let bench = Bench::start().await;
        bench.serve(&[listener.local_addr().unwrap()], |ingress, _| annotate(ingress, "backend-protocol", "GRPC"));
        // Only one connection is served at a time, and the proxy closes an idle one after some seconds.
        let (sender, mut accepted) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                sender.send(()).unwrap();
                crate::support::echo_on(stream).await;
            }
        });

        let mut client = TcpStream::connect(bench.http).await.unwrap();
        loop {
            client.write_all(b"POST / HTTP/1.1\r\nhost: h\r\ncontent-length: 4\r\n\r\nbody").await.unwrap();
            read_until(&mut client, "body").await;
            if accepted.try_recv().is_err() {
                break;
            }
        }
    })
    .await;
}

/// Whether a request from an address gets a response, and its connection, which stays open.
async fn connect_from(source: [u8; 4], proxy: SocketAddr) -> Option<TcpStream> {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(SocketAddr::from((source, 0))).unwrap();
    let mut stream = socket.connect(proxy).await.ok()?;
    stream.write_all(b"GET / HTTP/1.1\r\nhost: h\r\n\r\n").await.ok()?;
    stream.read_u8().await.ok().map(|_| stream)
}

#[tokio::test]
async fn one_client_cannot_take_all_connections() {
    within_limit(async {
        let stage = Stage::start("HTTP", ClientLimits { connections: 48, ..ClientLimits::default() }).await;
        // An HTTP/2 connection counts, and so does each of its streams.
        let (mut client, _idle, _) = stage.http2_client().await;
        let mut open = Vec::new();
        while let Some(stream) = connect_from([127, 0, 0, 1], stage.bench.http).await {
            open.push(stream);
        }
        assert_eq!(open.len(), 36 - 2);
        assert_eq!(client.send_request(request("/", TestBody::default())).await.unwrap().status(), 503);
        assert!(connect_from([127, 0, 0, 2], stage.bench.http).await.is_some());

        open.clear();
        while connect_from([127, 0, 0, 1], stage.bench.http).await.is_none() {
            tokio::task::yield_now().await;
        }
    })
    .await;
}
