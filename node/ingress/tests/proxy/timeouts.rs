//! Endpoints that take too long. They never finish, so no test depends on the speed of the machine.

use std::net::SocketAddr;
use std::time::Duration;

use serde_json::json;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};

use crate::support::{Bench, annotate, assert_response, read_until, refusing};

/// Longest wait for a timeout: far above those that the tests set, and below the default of a minute.
const LIMIT: Duration = Duration::from_secs(30);
/// The head of a response that never ends.
const HEAD: &str = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n";
const CHUNK: &str = "1\r\nx\r\n";
const LAST_CHUNK: &str = "0\r\n\r\n";

/// An endpoint that sends one text after the head of a request, and then another one again and again.
async fn endless(first: &'static str, repeated: &'static str) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        read_until(&mut stream, "\r\n\r\n").await;
        let mut text = first;
        while stream.write_all(text.as_bytes()).await.is_ok() {
            text = repeated;
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    });
    address
}

/// The response to a request for an Ingress with a timeout of one second.
async fn with_annotation(name: &str, endpoint: SocketAddr, request: &str) -> String {
    let bench = Bench::start().await;
    bench.serve(&[endpoint], |ingress, _| annotate(ingress, name, "1"));
    let request = request.replacen("\r\n", " HTTP/1.1\r\nhost: h\r\nconnection: close\r\n", 1);
    tokio::time::timeout(LIMIT, bench.exchange(&request)).await.expect(name)
}

/// The response to a request for an HTTPRoute with a short timeout.
async fn with_route(field: &str, endpoint: SocketAddr) -> String {
    let bench = Bench::start().await;
    let rule = json!({"timeouts": {field: "500ms"}, "backendRefs": [{"name": "web", "port": 80}]});
    bench.serve_route(&rule, &[endpoint], |_| {});
    tokio::time::timeout(LIMIT, bench.request("GET /", &[])).await.expect(field)
}

/// Checks that a client cannot take a response for complete. On a slow machine not even its head is in time.
#[track_caller]
fn assert_cut_off(response: &str) {
    let has_begun = response.is_empty() || response.starts_with("HTTP/1.1 200 ");
    assert!((has_begun && !response.ends_with(LAST_CHUNK)) || response.starts_with("HTTP/1.1 504 "), "{response}");
}

#[tokio::test]
async fn silent_endpoints_are_given_up_as_annotations_say() {
    // The kernel accepts connections for it.
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let silent = listener.local_addr().unwrap();
    let (get, post, stuck, begun) = tokio::join!(
        with_annotation("proxy-read-timeout", silent, "GET /\r\n\r\n"),
        with_annotation("proxy-read-timeout", silent, "POST /\r\ncontent-length: 2\r\n\r\nhi"),
        with_annotation("proxy-send-timeout", silent, "POST /\r\ncontent-length: 9\r\n\r\nhi"),
        with_annotation("proxy-read-timeout", endless(HEAD, "").await, "GET /\r\n\r\n"),
    );
    for response in [get, post] {
        assert_response(&response, 504, &["did not respond in time"]);
    }
    assert_response(&stuck, 408, &["body did not arrive in time"]);
    assert_cut_off(&begun);
}

#[tokio::test]
async fn an_endpoint_that_accepts_no_connection_is_given_up() {
    let (socket, address) = refusing();
    // Linux queues one connection more than the backlog, and ignores further ones.
    let _listener = socket.listen(0).unwrap();
    let _queued = TcpStream::connect(address).await.unwrap();
    let response = with_annotation("proxy-connect-timeout", address, "GET /\r\n\r\n").await;
    assert_response(&response, 503, &["accepts connections"]);
}

#[tokio::test]
async fn timeouts_of_a_route_last_until_the_end_of_the_response() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let check = async |field| {
        let (silent, stalled, dripping) = tokio::join!(
            with_route(field, listener.local_addr().unwrap()),
            with_route(field, endless(HEAD, "").await),
            with_route(field, endless(HEAD, CHUNK).await),
        );
        assert_response(&silent, 504, &[]);
        assert_cut_off(&stalled);
        assert_cut_off(&dripping);
    };
    tokio::join!(check("request"), check("backendRequest"));
}
