//! Reuse of instances, and queueing of requests.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::num::NonZeroU32;
use std::thread;
use std::time::{Duration, Instant};

use wasm::Reuse;

use crate::http::{serve, serve_serially};

/// Longest wait for a response.
const TIMEOUT: Duration = Duration::from_secs(20);

/// More requests than the queue holds.
const TOO_MANY_REQUESTS: usize = 256 + 8;

/// Returns the status of a response and its body, or its first chunk; `None` if its end is missing.
pub(crate) fn complete_response(text: &str) -> Option<(u16, String)> {
    let (head, body) = text.split_once("\r\n\r\n")?;
    let body = match head.lines().find_map(|line| line.strip_prefix("content-length: ")) {
        Some(length) => body.get(..length.parse().unwrap())?,
        None => body.ends_with("0\r\n\r\n").then(|| body.split("\r\n").nth(1))??,
    };
    Some((head[9..12].parse().unwrap(), body.to_owned()))
}

/// Client with a persistent connection.
pub(crate) struct Client(TcpStream);

impl Client {
    pub(crate) fn connect(port: u16) -> Self {
        let stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        Self(stream)
    }

    pub(crate) fn send(&mut self, path: &str) {
        self.0.write_all(format!("GET {path} HTTP/1.1\r\nHost: test\r\n\r\n").as_bytes()).unwrap();
    }

    /// Sends a request; returns the response's status and its text.
    pub(crate) fn get(&mut self, path: &str) -> (u16, String) {
        self.send(path);
        self.response()
    }

    pub(crate) fn response(&mut self) -> (u16, String) {
        let mut bytes = Vec::new();
        let mut buffer = [0; 4096];
        loop {
            let read = self.0.read(&mut buffer).unwrap();
            assert!(read > 0, "the connection was closed after {:?}", String::from_utf8_lossy(&bytes));
            bytes.extend_from_slice(&buffer[..read]);
            if let Some(response) = complete_response(&String::from_utf8_lossy(&bytes)) {
                return response;
            }
        }
    }

    /// Reads until this text has arrived.
    pub(crate) fn read_until(&mut self, text: &str) {
        let mut bytes = Vec::new();
        let mut buffer = [0; 4096];
        while !String::from_utf8_lossy(&bytes).contains(text) {
            let read = self.0.read(&mut buffer).unwrap();
            assert!(read > 0, "the connection was closed after {:?}", String::from_utf8_lossy(&bytes));
            bytes.extend_from_slice(&buffer[..read]);
        }
    }

    pub(crate) fn count(&mut self) -> String {
        let (status, count) = self.get("/count");
        assert_eq!(status, 200, "{count}");
        count
    }
}

fn check(reuse: Reuse, counts: &[&str], next_connection: &str) {
    let server = serve_serially(|spec| spec.reuse = reuse);
    let mut client = Client::connect(server.port);
    let actual: Vec<String> = counts.iter().map(|_| client.count()).collect();
    assert_eq!(actual, counts, "{reuse:?}");
    assert_eq!(Client::connect(server.port).count(), next_connection, "{reuse:?}");
}

pub(crate) fn instances_are_reused_as_configured() {
    check(Reuse::PerRequest, &["1", "1", "1"], "1");
    check(Reuse::PerConnection, &["1", "2", "3"], "1");
    check(Reuse::Requests(NonZeroU32::new(4).unwrap()), &["1", "2", "3"], "4");
    check(Reuse::Requests(NonZeroU32::new(2).unwrap()), &["1", "2", "1"], "2");
}

pub(crate) fn trapped_instance_is_not_reused() {
    let server = serve_serially(|spec| spec.reuse = Reuse::PerConnection);
    let mut client = Client::connect(server.port);
    assert_eq!([client.count(), client.count()], ["1", "2"]);
    assert_eq!(client.get("/trap").0, 500);
    assert_eq!(client.count(), "1");
}

pub(crate) fn idle_instances_are_dropped_for_new_connections() {
    // More connections than the pool has instances, with one instance kept for each.
    let server = serve_serially(|spec| spec.reuse = Reuse::PerConnection);
    let mut clients: Vec<Client> =
        (0..wasm::engine::ACTIVE_REQUESTS + 8).map(|_| Client::connect(server.port)).collect();
    for client in &mut clients {
        assert_eq!(client.count(), "1");
    }
    assert_eq!(clients.last_mut().unwrap().count(), "2", "the newest instance is still in the pool");
    assert_eq!(clients.first_mut().unwrap().count(), "1", "the oldest instance was dropped");
}

pub(crate) fn full_queue_refuses_requests_at_once() {
    let server = serve(|spec| spec.concurrency = NonZeroU32::new(1));
    let mut clients: Vec<Client> = (0..TOO_MANY_REQUESTS).map(|_| Client::connect(server.port)).collect();
    for client in &mut clients {
        client.send("/spin");
        client.0.set_nonblocking(true).unwrap();
    }
    let deadline = Instant::now() + TIMEOUT;
    let mut buffer = [0; 4096];
    let response = loop {
        let read = clients.iter_mut().find_map(|client| match client.0.read(&mut buffer) {
            Ok(read) => Some(read),
            Err(error) => {
                assert_eq!(error.kind(), ErrorKind::WouldBlock);
                None
            }
        });
        match read {
            Some(read) => break String::from_utf8_lossy(&buffer[..read]).to_lowercase(),
            None => assert!(Instant::now() < deadline, "no request was refused"),
        }
        thread::sleep(Duration::from_millis(5));
    };
    // The first request spins, so no other can have been answered.
    assert!(response.starts_with("http/1.1 503 ") && response.contains("retry-after: 1\r\n"), "{response}");
}
