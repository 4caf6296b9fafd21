//! Streamed bodies, and aborted responses.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::num::NonZeroU32;
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{HeaderMap, Request, Response, Version};
use http_body::Frame;
use http_body_util::{BodyExt, Channel, Empty};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use wasm::Reuse;

use crate::http::{
    TestServer, metrics, post, post_with_headers, serve, serve_guest, serve_serially, upstream_server, within,
};
use crate::instance_reuse::{Client, complete_response};
use crate::support::{TestEnv, reserve_port, spec};
use crate::worker::Worker;

/// Longest wait for anything.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Runs a test with a real client, for at most [`TIMEOUT`].
fn block_on<T>(test: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async { tokio::time::timeout(TIMEOUT, test).await.expect("the test timed out") })
}

/// Sends a request of this version over a new connection.
async fn send(
    server: &TestServer,
    version: Version,
    request: Request<Channel<Bytes>>,
) -> hyper::Result<Response<Incoming>> {
    let stream = tokio::net::TcpStream::connect(("127.0.0.1", server.port)).await.unwrap();
    let io = TokioIo::new(stream);
    if version == Version::HTTP_2 {
        let (mut sender, connection) = hyper::client::conn::http2::handshake(TokioExecutor::new(), io).await.unwrap();
        tokio::spawn(connection);
        sender.send_request(request).await
    } else {
        let (mut sender, connection) = hyper::client::conn::http1::handshake(io).await.unwrap();
        tokio::spawn(connection);
        sender.send_request(request).await
    }
}

pub(crate) fn body_parts_and_trailers_are_relayed_in_order() {
    let server = serve(|_| {});
    for version in [Version::HTTP_11, Version::HTTP_2] {
        block_on(async {
            let (mut parts, body) = Channel::new(1);
            let request = Request::post("http://test/relay").header("host", "test");
            let request = request.header("te", "trailers").header("trailer", "x-sum").body(body).unwrap();
            let mut response = send(&server, version, request).await.unwrap();
            assert_eq!((response.version(), response.status().as_u16()), (version, 200));
            for part in ["one", "two", "three"] {
                parts.send_data(Bytes::from(part)).await.unwrap();
                let received = response.frame().await.unwrap().unwrap().into_data().unwrap();
                assert_eq!(received, part, "{version:?}");
            }
            let mut trailers = HeaderMap::new();
            trailers.insert("x-sum", "3".parse().unwrap());
            parts.send(Frame::trailers(trailers.clone())).await.unwrap();
            drop(parts);
            assert_eq!(response.frame().await.unwrap().unwrap().into_trailers().unwrap(), trailers, "{version:?}");
            assert!(response.frame().await.is_none());
        });
    }
}

/// Reads until the connection closes.
fn read_to_close(stream: &mut TcpStream) -> String {
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let mut bytes = Vec::new();
    // A reset connection is closed as well.
    drop(stream.read_to_end(&mut bytes));
    String::from_utf8(bytes).unwrap()
}

pub(crate) fn pipelined_requests_are_answered_in_order() {
    let server = serve_serially(|spec| spec.reuse = Reuse::PerConnection);
    let mut stream = TcpStream::connect(("127.0.0.1", server.port)).unwrap();
    let get = |path: &str, headers: &str| format!("GET {path} HTTP/1.1\r\nHost: test\r\n{headers}\r\n");
    let requests = [get("/a", ""), get("/count", ""), get("/count", ""), get("/b", "Connection: close\r\n")].concat();
    stream.write_all(requests.as_bytes()).unwrap();
    let responses = read_to_close(&mut stream);
    let body = |rest| complete_response(&format!("HTTP/1.1 200{rest}")).unwrap().1;
    let bodies: Vec<String> = responses.split("HTTP/1.1 200").skip(1).map(body).collect();
    assert_eq!(bodies, ["/a", "1", "2", "/b"], "{responses}");
}

/// Sends a request over a new connection and reads until it closes.
pub(crate) fn get(server: &TestServer, path: &str) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", server.port)).unwrap();
    write!(stream, "GET {path} HTTP/1.1\r\nHost: test\r\nConnection: close\r\n\r\n").unwrap();
    read_to_close(&mut stream)
}

pub(crate) fn aborted_response_looks_incomplete() {
    let is_complete = |response: &str| complete_response(response).is_some_and(|(status, _)| status == 200);
    let limit = Duration::from_secs(1);
    for reuse in [Reuse::PerRequest, Reuse::PerConnection] {
        let server = serve(|spec| {
            spec.reuse = reuse;
            spec.request_timeout = Some(limit);
        });
        assert!(is_complete(&within(limit, || get(&server, "/fine"))));
        assert!(!is_complete(&within(limit, || get(&server, "/broken"))), "the guest trapped");
        server.worker.wait_for_stderr("overreach");

        // On a busy machine, the timeout can pass before the response begins.
        let deadline = Instant::now() + TIMEOUT;
        let response = loop {
            let started = Instant::now();
            let response = get(&server, "/forever");
            assert!(started.elapsed() >= limit, "the timeout applies to the whole response");
            if response.contains("more") {
                break response;
            }
            assert!(Instant::now() < deadline, "{response}");
        };
        assert!(response.contains("200 OK") && !is_complete(&response), "{response}");
        server.worker.wait_for_stderr("GET /forever: the response did not end within 1s");
    }
}

pub(crate) fn aborted_response_is_an_error_over_http2() {
    let server = serve(|_| {});
    block_on(async {
        let (_, body) = Channel::new(1);
        let request = Request::get("http://test/broken").body(body).unwrap();
        // A slow client sees the end of the stream before it has read the response's head.
        if let Ok(response) = send(&server, Version::HTTP_2, request).await {
            assert!(response.status() == 500 || response.into_body().collect().await.is_err());
        }
    });
}

pub(crate) fn disconnected_client_frees_its_permit() {
    let server = serve_serially(|spec| spec.finish_requests = Some(false));
    for (path, expected) in [("/wait", None), ("/spin", None), ("/stalled", Some("part")), ("/forever", Some("more"))] {
        let mut disconnecting = Client::connect(server.port);
        disconnecting.send(path);
        if let Some(expected) = expected {
            disconnecting.read_until(expected);
        }
        let mut waiting = Client::connect(server.port);
        waiting.send("/count");
        let mut cancelled = Client::connect(server.port);
        cancelled.send("/count");
        drop(cancelled);
        drop(disconnecting);
        assert_eq!(waiting.response(), (200, "1".to_owned()));
    }
}

pub(crate) fn handler_can_outlast_its_client_and_keeps_its_permit() {
    for (guest, finishes) in [("http-cases.wasm", true), ("preview3-http.wasm", true), ("http-cases.wasm", false)] {
        let ((request_sender, requests), (respond, responses)) = (channel(), channel());
        let upstream = upstream_server(request_sender, responses);
        let server = serve_guest(guest, |spec| {
            spec.finish_requests = (!finishes).then_some(false);
            spec.concurrency = NonZeroU32::new(1);
            spec.reuse = Reuse::Requests(NonZeroU32::new(100).unwrap());
            spec.grants.outgoing_hosts = vec![format!("127.0.0.1:{upstream}")];
        });
        let mut waiting = Client::connect(server.port);
        assert_eq!(waiting.count(), "1");

        let mut leaving = TcpStream::connect(("127.0.0.1", server.port)).unwrap();
        write!(leaving, "GET /call?127.0.0.1:{upstream} HTTP/1.1\r\nHost: test\r\n\r\n").unwrap();
        requests.recv_timeout(TIMEOUT).unwrap();
        leaving.shutdown(std::net::Shutdown::Write).unwrap();
        assert_eq!(read_to_close(&mut leaving), "");
        if !finishes {
            server.worker.wait_for_stderr(
                "GET /call: the connection closed and finish-requests is false, so the instance was stopped",
            );
        }

        // Only an instance that has returned is reused. A new one would count from 1.
        respond.send(()).unwrap();
        assert_eq!(waiting.count() != "1", finishes, "{guest}");
    }
}

pub(crate) fn handler_without_a_client_is_stopped_at_its_timeout() {
    let server = serve(|spec| spec.request_timeout = Some(Duration::from_secs(3)));
    let mut leaving = Client::connect(server.port);
    leaving.send("/stalled");
    leaving.read_until("part");
    drop(leaving);
    server.worker.wait_for_stderr("within 3s; the instance was stopped");
}

pub(crate) fn instance_with_an_open_body_is_not_reused() {
    let server = serve_serially(|spec| spec.reuse = Reuse::Requests(NonZeroU32::new(100).unwrap()));
    assert_eq!(Client::connect(server.port).count(), "1");
    // The guest responds, and returns without closing the body: only the end of the instance closes it.
    assert!(get(&server, "/open").contains("200 OK"));
    assert_eq!(Client::connect(server.port).count(), "1");
}

pub(crate) fn head_response_does_not_count_as_disconnect() {
    let server = serve(|_| {});
    block_on(async {
        let stream = tokio::net::TcpStream::connect(("127.0.0.1", server.port)).await.unwrap();
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.unwrap();
        tokio::spawn(connection);
        for _ in 0..2 {
            let request = Request::head("/fine").header("host", "test").body(Empty::<Bytes>::new()).unwrap();
            let response = sender.send_request(request).await.unwrap();
            assert_eq!(response.status().as_u16(), 200);
            assert!(response.into_body().collect().await.unwrap().to_bytes().is_empty());
        }
    });
}

pub(crate) fn a_client_gets_the_response_to_an_upload_that_is_not_read() {
    let upload = "x".repeat(16 << 20);
    for guest in ["http-cases.wasm", "preview3-http.wasm"] {
        let server = serve_guest(guest, |_| {});
        assert_eq!(post(server.port, "/unread", &upload), (200, "/unread".to_owned()), "{guest}");
        assert_eq!(post(server.port, "/trap", &upload).0, 500, "{guest}");

        // A client that asks first is not made to send it.
        let mut stream = TcpStream::connect(("127.0.0.1", server.port)).unwrap();
        write!(stream, "POST /unread HTTP/1.1\r\nHost: test\r\nExpect: 100-continue\r\nContent-Length: 9\r\n\r\n")
            .unwrap();
        assert!(read_to_close(&mut stream).starts_with("HTTP/1.1 200"), "{guest}");
    }
}

pub(crate) fn heads_that_the_ingress_admits_are_accepted() {
    let server = serve(|_| {});
    let fields = Vec::from_iter((0..520).map(|number| format!("x-{number}: {}\r\n", "v".repeat(115)))).concat();
    assert_eq!(post_with_headers(server.port, "/fine", &fields, "").0, 200);

    block_on(async {
        let request = Request::get("http://test/fine").header("cookie", "c".repeat(64 << 10));
        let response = send(&server, Version::HTTP_2, request.body(Channel::new(1).1).unwrap()).await;
        assert_eq!(response.unwrap().status(), 200);
    });
}

pub(crate) fn a_head_response_has_no_body_over_http2() {
    let server = serve(|_| {});
    block_on(async {
        let request = Request::head("http://test/fine").body(Channel::new(1).1).unwrap();
        let response = send(&server, Version::HTTP_2, request).await.unwrap();
        assert!(response.status() == 200 && response.headers().get("content-length").is_none_or(|it| it == "5"));
        assert_eq!(response.into_body().collect().await.unwrap().to_bytes(), "");
    });
}

pub(crate) fn a_response_that_is_broken_off_counts_as_failed() {
    let (env, port) = (TestEnv::new(), reserve_port());
    let mut spec = spec("http-cases.wasm");
    (spec.port, spec.request_timeout) = (Some(port), Some(Duration::from_secs(3)));
    let (_worker, link) = Worker::start_with_link(&spec, &env.compiled("http-cases.wasm"));
    for path in ["/large", "/broken", "/stalled"] {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
        write!(stream, "GET {path} HTTP/1.1\r\nHost: test\r\nConnection: close\r\n\r\n").unwrap();
        drop(stream.read_to_end(&mut Vec::new()));
    }
    let requests = metrics(&link).requests;
    assert_eq!((requests.answered, requests.failed + requests.late), (1, 2));
}
