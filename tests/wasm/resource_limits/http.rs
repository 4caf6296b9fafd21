//! HTTP clients and requests that exhaust resources.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::thread;
use std::time::{Duration, Instant};

use nix::sys::resource::{Resource, getrlimit, setrlimit};

use super::{Fixture, fixture};
use crate::support::http::get;

/// More connections than a worker serves at once.
const CONNECTIONS: usize = 1500;
/// Requests that occupy an instance each: more than a worker has.
const OPEN_REQUESTS: usize = 80;
/// Longest wait of an ordinary client: far less than the timeout of a silent one.
const SOON: Duration = Duration::from_secs(15);

/// Status code of the response to a GET request.
fn status(address: &str, path: &str) -> String {
    get(address, 80, path).get(9..12).unwrap_or_default().to_owned()
}

/// Sends a request, which the server need not read to its end, and returns the response as far as it goes.
fn send(address: &str, head: &str, body: impl Iterator<Item = Vec<u8>>) -> String {
    let mut stream = TcpStream::connect((address, 80)).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    stream.set_write_timeout(Some(Duration::from_secs(60))).unwrap();
    let parts = std::iter::once(head.as_bytes().to_vec()).chain(body);
    let mut reader = stream.try_clone().unwrap();
    let response = thread::spawn(move || {
        let mut response = Vec::new();
        match reader.read_to_end(&mut response) {
            // A server that refuses the rest of a request resets the connection after its response.
            Ok(_) | Err(_) => String::from_utf8_lossy(&response).into_owned(),
        }
    });
    for part in parts {
        match stream.write_all(&part) {
            Ok(()) => {}
            Err(error) if matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::ConnectionReset) => break,
            Err(error) => panic!("cannot send: {error}"),
        }
    }
    response.join().unwrap()
}

/// Opens connections that send `head` and then nothing.
fn open_silent(address: &str, count: usize, head: &str) -> Vec<TcpStream> {
    let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
    setrlimit(Resource::RLIMIT_NOFILE, hard, hard).unwrap();
    let connections = (0..count).map(|_| {
        let mut stream = TcpStream::connect((address, 80)).unwrap();
        // The server may close the first connections to accept the last.
        match stream.write_all(head.as_bytes()) {
            Ok(()) | Err(_) => stream,
        }
    });
    connections.collect()
}

/// Asserts that an ordinary request gets its response soon.
#[track_caller]
fn check_response_time(fixture: &Fixture, address: &str) {
    let begin = Instant::now();
    assert_eq!(status(address, "/fine"), "200");
    assert!(begin.elapsed() < SOON, "the response took {:?}", begin.elapsed());
    fixture.check_health();
}

#[test]
fn clients_with_unfinished_headers_do_not_block_others() {
    let fixture = fixture();
    let address = fixture.serve("slow-heads", "");
    let silent = open_silent(&address, CONNECTIONS, "GET /slow HTTP/1.1\r\nHost: web\r\nX-Slow: ");
    check_response_time(&fixture, &address);
    drop(silent);
    check_response_time(&fixture, &address);
    fixture.delete("slow-heads");
}

#[test]
fn requests_without_their_bodies_block_only_their_pod() {
    let fixture = fixture();
    let address = fixture.serve("slow-bodies", "");
    let silent =
        open_silent(&address, OPEN_REQUESTS, "POST /echo HTTP/1.1\r\nHost: web\r\nContent-Length: 1000\r\n\r\nbegun");
    fixture.check_health();
    // Instances are free again as soon as their clients disconnect.
    drop(silent);
    check_response_time(&fixture, &address);
    fixture.delete("slow-bodies");
}

#[test]
fn requests_that_never_end_do_not_block_others() {
    let fixture = fixture();
    let address = fixture.serve("spinning", "resources: {limits: {cpu: 500m}}");
    let silent = open_silent(&address, 8, "GET /spin HTTP/1.1\r\nHost: web\r\n\r\n");
    check_response_time(&fixture, &address);
    drop(silent);
    fixture.delete("spinning");
}

#[test]
fn oversized_headers_are_refused_and_large_bodies_are_streamed() {
    let fixture = fixture();
    let address = fixture.serve("huge", "resources: {limits: {memory: 64Mi}}");
    let many: String = (0..600).map(|number| format!("X-{number}: y\r\n")).collect();
    let long = format!("X-Long: {}\r\n", "y".repeat(1 << 20));
    for headers in [many, long] {
        let response = send(&address, &format!("GET / HTTP/1.1\r\nHost: web\r\n{headers}\r\n"), std::iter::empty());
        assert!(response.starts_with("HTTP/1.1 431"), "{response}");
    }
    let huge = || (0..128).map(|_| vec![b'z'; 1 << 20]);
    let head = |path: &str| {
        format!("POST {path} HTTP/1.1\r\nHost: web\r\nConnection: close\r\nContent-Length: {}\r\n\r\n", 128 << 20)
    };
    let unread = send(&address, &head("/unread"), huge());
    assert!(unread.starts_with("HTTP/1.1 200"), "the guest did not read the body, which is allowed: {unread}");
    let hoarded = send(&address, &head("/echo"), huge());
    assert!(hoarded.starts_with("HTTP/1.1 500"), "the body exceeds the guest's memory: {hoarded:.200}");
    check_response_time(&fixture, &address);
    fixture.delete("huge");
}
