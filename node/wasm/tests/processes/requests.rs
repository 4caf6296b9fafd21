//! Upgrades, cookies, schemes and proxies of HTTP requests.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::mpsc::channel;

use http_body_util::BodyExt;
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::json;

use crate::http::{TestServer, post, post_with_headers, serve, serve_guest, upstream_server};
use crate::support::{TestEnv, fixture};
use crate::worker::SPIN;

/// Serves a Spin application whose component lists the headers of each request.
fn serve_application() -> TestServer {
    let application = json!({
        "name": "headers", "variables": {}, "redis": [], "http": [{"route": "/...", "target": {"component": "app"}}],
        "components": [{
            "id": "app", "source": "code", "env": {}, "config": {}, "outboundHosts": [], "keyValueStores": [],
            "databases": [], "hasFiles": false,
        }],
    });
    serve_guest("spin-cases.wasm", |spec| spec.args = vec![SPIN.to_owned(), application.to_string()])
}

/// Stops a server, and returns its standard error.
fn log(server: TestServer) -> String {
    server.worker.terminate();
    server.worker.wait_exit().stderr
}

pub(crate) fn websocket_handshakes_are_refused_without_the_guest() {
    for server in [serve(|_| {}), serve_guest("preview3-http.wasm", |_| {}), serve_application()] {
        let get = |path: &str, headers: &str| {
            let mut stream = TcpStream::connect(("127.0.0.1", server.port)).unwrap();
            write!(stream, "GET {path} HTTP/1.1\r\nHost: test\r\n{headers}\r\nConnection: close\r\n\r\n").unwrap();
            let mut response = String::new();
            stream.read_to_string(&mut response).unwrap();
            response
        };
        for headers in
            ["Connection: Upgrade\r\nUpgrade: websocket", "Connection: te, upgrade\r\nUpgrade: h2c, WebSocket"]
        {
            let response = get("/trap?token=secret", headers);
            assert!(response.starts_with("HTTP/1.1 501") && response.ends_with("with wasi:sockets"), "{response}");
        }
        for headers in ["Connection: Upgrade\r\nUpgrade: h2c", "Upgrade: websocket", "Sec-WebSocket-Version: 13"] {
            let response = get("/", headers);
            assert!(response.starts_with("HTTP/1.1 200"), "{headers}: {response}");
        }

        let log = log(server);
        assert!(log.starts_with("bireme: GET /trap: this server is a wasi:http component"), "{log}");
        assert_eq!(log.lines().count(), 1, "{log}");
    }
}

pub(crate) fn a_guest_gets_joined_cookies_and_the_clients_scheme() {
    let server = serve_application();
    let body = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let stream = TokioIo::new(tokio::net::TcpStream::connect(("127.0.0.1", server.port)).await.unwrap());
        let (mut sender, connection) =
            hyper::client::conn::http2::handshake(TokioExecutor::new(), stream).await.unwrap();
        tokio::spawn(connection);
        let request = http::Request::get("http://shop.example/cart").header("x-forwarded-proto", "https");
        let request = request.header("cookie", "a=1").header("cookie", "b=2").body(String::new()).unwrap();
        sender.send_request(request).await.unwrap().into_body().collect().await.unwrap().to_bytes()
    });
    let headers = String::from_utf8_lossy(&body);
    assert!(headers.contains("a=1; b=2") && headers.contains("https://shop.example/cart"), "{headers}");
}

pub(crate) fn the_scheme_of_wasi_0_2_is_the_clients() {
    // Traps if the scheme is HTTPS. The exports are those of `calls-http`.
    let guest = r#"(component
        (import "wasi:http/types@0.2.0" (instance $types
          (export "incoming-request" (type $request (sub resource)))
          (export "response-outparam" (type (sub resource)))
          (type $variant (variant (case "HTTP") (case "HTTPS") (case "other" string)))
          (export "scheme" (type $scheme (eq $variant)))
          (export "[method]incoming-request.scheme" (func (param "self" (borrow $request)) (result (option $scheme))))))
        (alias export $types "incoming-request" (type $request))
        (alias export $types "response-outparam" (type $out))
        (core module $heap
          (memory (export "memory") 1)
          (func (export "realloc") (param i32 i32 i32 i32) (result i32) unreachable))
        (core instance $heap (instantiate $heap))
        (alias core export $heap "memory" (core memory $memory))
        (alias core export $heap "realloc" (core func $realloc))
        (core func $scheme (canon lower (func $types "[method]incoming-request.scheme") (memory $memory) (realloc $realloc)))
        (core module $guest
          (import "heap" "memory" (memory 1))
          (import "host" "scheme" (func $scheme (param i32 i32)))
          (func (export "handle") (param i32 i32)
            (call $scheme (local.get 0) (i32.const 0))
            (if (i32.load8_u (i32.const 4)) (then unreachable)))
          (func (export "ready") (result i32) (i32.const 1)))
        (core instance $guest
          (instantiate $guest (with "heap" (instance $heap)) (with "host" (instance (export "scheme" (func $scheme))))))"#;
    let text = std::fs::read_to_string(fixture("calls-http.wat")).unwrap();
    let env = TestEnv::new();
    let path = env.artifact(&format!("{guest}{}", &text[text.find("(func $handle").unwrap()..]));

    let server = serve_guest(path.to_str().unwrap(), |_| {});
    post(server.port, "/plain", "");
    post_with_headers(server.port, "/secure", "X-Forwarded-Proto: https\r\n", "");
    let log = log(server);
    let (plain, secure) = log.split_once("POST /secure").unwrap();
    assert!(plain.contains("ended without a response") && secure.contains("unreachable"), "{log}");
}

pub(crate) fn the_target_needs_a_grant_and_the_proxy_does_not() {
    let ((request_sender, requests), (respond, responses)) = (channel(), channel());
    let proxy = format!("127.0.0.1:{}", upstream_server(request_sender, responses));
    let serve_with_grant = |host: &str| {
        serve(|spec| {
            spec.env = vec![("HTTP_PROXY".to_owned(), format!("http://me:secret@{proxy}"))];
            spec.grants.outgoing_hosts = vec![host.to_owned()];
        })
    };

    let server = serve_with_grant(&proxy);
    assert!(post(server.port, "/call?shop.example", "").1.contains("HttpRequestDenied"));

    let server = serve_with_grant("shop.example");
    assert!(post(server.port, &format!("/call?{proxy}"), "").1.contains("HttpRequestDenied"));
    respond.send(()).unwrap();
    assert_eq!(post(server.port, "/call?shop.example", "").1, "status 203");
    let requests: Vec<String> = requests.try_iter().collect();
    assert!(matches!(&requests[..], [only] if only.starts_with("GET http://shop.example/ HTTP/1.1")), "{requests:?}");

    let log = log(server);
    assert!(log.contains(&format!("uses the proxy {proxy}")) && !log.contains("secret"), "{log}");
}

pub(crate) fn a_server_logs_that_its_command_is_not_called() {
    let text = std::fs::read_to_string(fixture("calls-http.wat")).unwrap();
    let command = r#"(func $run (result (result)) (canon lift (core func $guest "ready")))
        (instance $command (export "run" (func $run)))
        (export "wasi:cli/run@0.2.0" (instance $command)))"#;
    let env = TestEnv::new();
    let both = env.artifact(&format!("{}{command}", text.trim_end().strip_suffix(')').unwrap()));

    let server = serve_guest(both.to_str().unwrap(), |_| {});
    // Its handler returns without a response.
    assert_eq!([post(server.port, "/", "").0, post(server.port, "/", "").0], [500; 2]);
    assert_eq!(log(server).matches("its wasi:cli/run is not called").count(), 1);
    assert_eq!(log(serve_guest("calls-http.wasm", |_| {})), "");
}
