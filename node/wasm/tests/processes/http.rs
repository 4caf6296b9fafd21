//! Guests that handle HTTP requests.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::num::NonZeroU32;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

use wasm::{AccessKind, AccessRecord, ExitReason, FromWorker, Link, ToWorker, WasmMetrics, WorkerSpec};

use crate::instance_reuse::Client;
use crate::support::{TestEnv, reserve_port, spec};
use crate::worker::Worker;

/// Running server and its port.
pub(crate) struct TestServer {
    pub(crate) worker: Worker,
    pub(crate) port: u16,
    _env: TestEnv,
}

/// Serves `http-cases` with an adjusted specification.
pub(crate) fn serve(adjust: impl FnOnce(&mut WorkerSpec)) -> TestServer {
    serve_guest("http-cases.wasm", adjust)
}

/// Serves one request at a time. A client can have its response before the guest has returned; here its next request
/// waits for that, and finds the instance reusable or dropped.
pub(crate) fn serve_serially(adjust: impl FnOnce(&mut WorkerSpec)) -> TestServer {
    serve(|spec| {
        spec.concurrency = NonZeroU32::new(1);
        adjust(spec);
    })
}

/// Returns the result of a request that the server's timeout `limit` cannot have ended. A busy machine can delay any
/// request for that long; such a request is sent again.
pub(crate) fn within<T>(limit: Duration, request: impl Fn() -> T) -> T {
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        let started = Instant::now();
        let result = request();
        if started.elapsed() < limit {
            return result;
        }
        assert!(Instant::now() < deadline, "every request takes longer than {limit:?}");
    }
}

/// Serves another guest.
pub(crate) fn serve_guest(guest: &str, adjust: impl FnOnce(&mut WorkerSpec)) -> TestServer {
    let env = TestEnv::new();
    let port = reserve_port();
    let mut spec = spec(guest);
    spec.port = Some(port);
    spec.addresses = vec![Ipv4Addr::LOCALHOST.into()];
    adjust(&mut spec);
    let worker = Worker::start(&spec, env.compiled(guest)).wait_ready();
    TestServer { worker, port, _env: env }
}

/// Sends a request over a new connection; returns the response's status and body.
pub(crate) fn post(port: u16, path: &str, body: &str) -> (u16, String) {
    post_with_headers(port, path, "", body)
}

/// Like [`post`], with more headers, each with its line end.
pub(crate) fn post_with_headers(port: u16, path: &str, headers: &str, body: &str) -> (u16, String) {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    let length = body.len();
    let head =
        format!("POST {path} HTTP/1.1\r\nHost: test\r\nConnection: close\r\nContent-Length: {length}\r\n{headers}");
    write!(stream, "{head}\r\n{body}").unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap_or_else(|| panic!("not a response: {response:?}"));
    let chunked = head.to_ascii_lowercase().contains("transfer-encoding: chunked");
    (head[9..12].parse().unwrap(), if chunked { decode_chunks(body) } else { body.to_owned() })
}

fn decode_chunks(mut body: &str) -> String {
    let mut decoded = String::new();
    loop {
        let (size, rest) = body.split_once("\r\n").unwrap();
        let size = usize::from_str_radix(size, 16).unwrap();
        decoded.push_str(&rest[..size]);
        if size == 0 {
            return decoded;
        }
        body = &rest[size + 2..];
    }
}

/// Starts a server in this process and returns its port. It sends the head of each request to `requests`, and
/// responds after receiving from `responses`.
pub(crate) fn upstream_server(requests: Sender<String>, responses: Receiver<()>) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    thread::spawn(move || {
        for client in listener.incoming() {
            let mut client = client.unwrap();
            let mut head = [0; 1024];
            let read = client.read(&mut head).unwrap();
            assert!(read > 0);
            requests.send(String::from_utf8_lossy(&head[..read]).into_owned()).unwrap();
            responses.recv().unwrap();
            client.write_all(b"HTTP/1.1 203 Fine\r\nContent-Length: 2\r\nConnection: close\r\n\r\nok").unwrap();
        }
    });
    port
}

pub(crate) fn each_request_has_a_new_instance() {
    let server = serve(|_| {});
    for _ in 0..3 {
        assert_eq!(post(server.port, "/count", ""), (200, "1".to_owned()));
    }
}

pub(crate) fn bodies_are_streamed_both_ways() {
    let server = serve(|_| {});
    let body = "0123456789".repeat(30_000);
    assert_eq!(post(server.port, "/echo", &body), (200, body.clone()));
    assert_eq!(post(server.port, "/large", "").1.len(), 1 << 20);
}

pub(crate) fn credentials_in_a_url_are_sent_as_basic_authentication() {
    for guest in ["http-cases.wasm", "preview3-http.wasm"] {
        let ((request_sender, requests), (respond, responses)) = (channel(), channel());
        respond.send(()).unwrap();
        let host = format!("127.0.0.1:{}", upstream_server(request_sender, responses));
        let server = serve_guest(guest, |spec| spec.grants.outgoing_hosts = vec![host.clone()]);

        assert_eq!(post(server.port, &format!("/call?me:secret@{host}"), "").1, "status 203");
        let head = requests.recv().unwrap();
        assert!(head.contains("Basic bWU6c2VjcmV0") && !head.contains("secret"), "{head}");
    }
}

pub(crate) fn outgoing_requests_need_permission() {
    let (request_sender, _requests) = channel();
    let (respond, responses) = channel();
    respond.send(()).unwrap();
    let port = upstream_server(request_sender, responses);
    let call = format!("/call?127.0.0.1:{port}");
    let server = serve(|spec| spec.grants.outgoing_hosts = vec![format!("127.0.0.1:{port}")]);
    assert_eq!(post(server.port, &call, "").1, "status 203");
    assert_eq!(post(server.port, "/call?127.0.0.1:1", "").1, "ErrorCode::HttpRequestDenied");
    server.worker.wait_for_stderr("outgoing HTTP to 127.0.0.1:1 denied: grant it with the pod annotation");
    let server = serve(|spec| spec.grants.outgoing_hosts = vec!["127.0.0.1:1".to_owned()]);
    assert_eq!(post(server.port, "/call?127.0.0.1:1", "").1, "ErrorCode::ConnectionRefused");
}

pub(crate) fn accesses_are_reported_in_metrics_and_at_the_exit() {
    let (env, port, closed_port) = (TestEnv::new(), reserve_port(), reserve_port());
    let (granted, denied) = (format!("127.0.0.1:{closed_port}"), format!("127.0.0.1:{port}"));
    let mut spec = spec("http-cases.wasm");
    spec.port = Some(port);
    spec.addresses = vec![Ipv4Addr::LOCALHOST.into()];
    spec.grants.outgoing_hosts = vec![granted.clone()];
    let (worker, link) = Worker::start_with_link(&spec, &env.compiled("http-cases.wasm"));

    let mut expected = AccessRecord::default();
    for (host, allowed) in [(granted, true), (denied, false)] {
        post(port, &format!("/call?{host}"), "");
        expected.insert(AccessKind::Host, &host, allowed);
    }
    assert_eq!(metrics(&link).accesses.as_ref(), Some(&expected));
    worker.terminate();
    assert_eq!(worker.wait_exit().exit.accesses, expected);
}

pub(crate) fn trace_context_is_passed_on() {
    let (request_sender, requests) = channel();
    let (respond, responses) = channel();
    let port = upstream_server(request_sender, responses);
    // Both requests share an instance, which must forget the first trace.
    let server = serve(|spec| {
        spec.grants.outgoing_hosts = vec![format!("127.0.0.1:{port}")];
        spec.reuse = wasm::Reuse::Requests(NonZeroU32::new(2).unwrap());
    });
    let call = format!("/call?127.0.0.1:{port}");
    let traced = ["traceparent: 00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01\r\n", "tracestate: a=1\r\n"];
    for (headers, passed_on) in [(traced.concat(), true), (String::new(), false)] {
        respond.send(()).unwrap();
        assert_eq!(post_with_headers(server.port, &call, &headers, "").1, "status 203");
        let head = requests.recv().unwrap();
        assert!(traced.iter().all(|line| head.contains(line) == passed_on), "{head}");
    }
}

pub(crate) fn trap_fails_only_its_own_request() {
    let server = serve(|_| {});
    assert_eq!(post(server.port, "/trap", "").0, 500);
    server.worker.wait_for_stderr("overreach");
    assert_eq!(post(server.port, "/silent", "").0, 500);
    server.worker.wait_for_stderr("ended without a response");
    assert_eq!(post(server.port, "/fine", ""), (200, "/fine".to_owned()));
}

pub(crate) fn spinning_requests_do_not_delay_others() {
    // They spin for longer than a client waits for a response.
    let server = serve(|spec| spec.request_timeout = Some(Duration::from_secs(600)));
    let mut spinning = [(); 2].map(|()| Client::connect(server.port));
    for client in &mut spinning {
        client.send("/spin");
    }
    for _ in 0..3 {
        assert_eq!(post(server.port, "/meanwhile", "").0, 200);
    }
}

pub(crate) fn spinning_requests_time_out() {
    let limit = Duration::from_secs(1);
    let server = serve(|spec| spec.request_timeout = Some(limit));
    let port = server.port;
    let started = Instant::now();
    let spinning: Vec<_> = (0..2).map(|_| thread::spawn(move || post(port, "/spin", "").0)).collect();
    for request in spinning {
        assert_eq!(request.join().unwrap(), 504);
    }
    assert!(started.elapsed() >= limit);
    assert_eq!(within(limit, || post(port, "/after", "")).0, 200);
}

pub(crate) fn idle_worker_sleeps_until_the_next_request() {
    let limit = Duration::from_secs(1);
    let server = serve(|spec| spec.request_timeout = Some(limit));
    for _ in 0..2 {
        let started = Instant::now();
        let is_asleep = || {
            let before = server.worker.context_switches();
            thread::sleep(Duration::from_millis(200));
            server.worker.context_switches() == before
        };
        while !is_asleep() {
            assert!(started.elapsed() < Duration::from_secs(20), "the worker never sleeps");
        }
        assert_eq!(post(server.port, "/spin", "").0, 504, "the timeout also works after a pause");
    }
}

pub(crate) fn instances_share_one_memory_limit() {
    let server = serve_serially(|spec| spec.memory_limit = Some(80 << 20));
    for _ in 0..3 {
        assert_eq!(post(server.port, "/grow", "").1, "granted", "a dropped instance releases its memory");
    }
    let server = serve(|spec| spec.memory_limit = Some(32 << 20));
    assert_eq!(post(server.port, "/grow", "").1, "refused");
}

pub(crate) fn http2_with_prior_knowledge_is_served() {
    let server = serve(|_| {});
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let version = runtime.block_on(async {
        let stream = tokio::net::TcpStream::connect(("127.0.0.1", server.port)).await.unwrap();
        let executor = hyper_util::rt::TokioExecutor::new();
        let io = hyper_util::rt::TokioIo::new(stream);
        let (mut sender, connection) = hyper::client::conn::http2::handshake(executor, io).await.unwrap();
        let driver = tokio::spawn(connection);
        let request = http::Request::get("http://test/h2").body(String::new()).unwrap();
        let response = sender.send_request(request).await.unwrap();
        driver.abort();
        (response.version(), response.status().as_u16())
    });
    assert_eq!(version, (http::Version::HTTP_2, 200));
}

pub(crate) fn requests_need_a_host_since_http_1_1() {
    let env = TestEnv::new();
    let port = reserve_port();
    for guest in ["http-cases.wasm", "preview3-http.wasm"] {
        let mut spec = spec(guest);
        spec.port = Some(port);
        spec.addresses = vec![Ipv4Addr::LOCALHOST.into()];
        let (worker, link) = Worker::start_with_link(&spec, &env.compiled(guest));
        let check = |head: &str, status: &str| {
            let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
            write!(stream, "{head}\r\nConnection: close\r\n\r\n").unwrap();
            let mut response = String::new();
            stream.read_to_string(&mut response).unwrap();
            assert!(response.starts_with(&format!("HTTP/1.{status}")), "{guest}, {head:?}: {response:?}");
        };
        // The health check of HAProxy, and other requests for the server itself.
        check("OPTIONS / HTTP/1.0", "0 200");
        check("OPTIONS * HTTP/1.1\r\nHost:", "1 200");
        check("GET http://test/ HTTP/1.1\r\nHost: other", "1 200");
        check("GET / HTTP/1.1", "1 400");
        check("GET / HTTP/1.1\r\nHost: a\r\nHost: b", "1 400");
        check("GET / HTTP/1.1\r\nHost: a b", "1 400");
        let metrics = metrics(&link);
        assert_eq!((metrics.requests.answered, metrics.requests.failed), (3, 0), "only requests to the guest count");
        worker.terminate();
        worker.wait_exit();
    }
}

pub(crate) fn metrics(link: &Link) -> Box<WasmMetrics> {
    link.send(&ToWorker::Figures).unwrap();
    let deadline = Instant::now() + Duration::from_secs(20);
    loop {
        if let Ok(Some(FromWorker::Figures(metrics))) = link.receive() {
            return metrics;
        }
        assert!(Instant::now() < deadline, "no metrics");
        thread::sleep(Duration::from_millis(1));
    }
}

pub(crate) fn sigterm_waits_for_running_requests() {
    let (request_sender, requests) = channel();
    let (respond, responses) = channel();
    let port = upstream_server(request_sender, responses);
    let server = serve(|spec| spec.grants.outgoing_hosts = vec!["*".to_owned()]);
    let server_port = server.port;
    let call = format!("/call?127.0.0.1:{port}");
    let request = thread::spawn(move || post(server_port, &call, ""));
    requests.recv().unwrap();
    server.worker.terminate();
    wait_until_closed(server_port);
    respond.send(()).unwrap();
    assert_eq!(request.join().unwrap(), (200, "status 203".to_owned()));
    let result = server.worker.wait_exit();
    assert_eq!((result.exit.code, result.exit.reason), (0, ExitReason::Completed));
}

/// Waits until nothing listens on the port.
fn wait_until_closed(port: u16) {
    let deadline = Instant::now() + Duration::from_secs(20);
    while TcpStream::connect(("127.0.0.1", port)).is_ok() {
        assert!(Instant::now() < deadline, "the port is still open");
        thread::sleep(Duration::from_millis(5));
    }
}

pub(crate) fn server_without_port_is_rejected() {
    let env = TestEnv::new();
    let result = Worker::start(&spec("http-cases.wasm"), env.compiled("http-cases.wasm")).wait_exit();
    assert_eq!(result.exit.reason, ExitReason::StartError);
    assert!(result.exit.message.contains("`ports`"), "{}", result.exit.message);
}
