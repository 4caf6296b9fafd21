//! A proxy that drains while another one takes over its sockets.

use std::cell::Cell;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;
use http::{Request, Response};
use http_body_util::BodyExt;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use ingress::ClientLimits;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio_rustls::TlsConnector;

use crate::stalls::within_limit;
use crate::support::{Bench, assert_response, bind_ports, client_config, echo, read_until};
use crate::tls::certificate;

const GET: &[u8] = b"GET / HTTP/1.1\r\nhost: h\r\n\r\n";
/// Types of HTTP/2 frames (RFC 9113, section 6).
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
/// The flag that acknowledges a ping, or ends a stream.
const ACK_OR_END: u8 = 1;

/// A proxy with copies of the sockets.
fn proxy(sockets: &[std::net::TcpListener; 2], endpoint: SocketAddr) -> Bench {
    let bench = Bench::at(sockets.each_ref().map(|socket| socket.try_clone().unwrap()), &[], ClientLimits::default());
    bench.serve(&[endpoint], |_, _| {});
    bench
}

/// A proxy, and its endpoint, which the test plays.
async fn scripted() -> (Bench, TcpListener) {
    let endpoint = TcpListener::bind("127.0.0.1:0").await.unwrap();
    (proxy(&bind_ports(), endpoint.local_addr().unwrap()), endpoint)
}

async fn send(address: SocketAddr, bytes: &[u8]) -> TcpStream {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(bytes).await.unwrap();
    stream
}

/// The endpoint's side of the next request, after its head.
async fn next_request(endpoint: &TcpListener) -> TcpStream {
    let (mut stream, _) = endpoint.accept().await.unwrap();
    read_until(&mut stream, "\r\n\r\n").await;
    stream
}

async fn rest(mut stream: impl AsyncReadExt + Unpin) -> String {
    let mut text = String::new();
    stream.read_to_string(&mut text).await.unwrap();
    text
}

#[tokio::test]
async fn no_request_fails_while_proxies_replace_each_other() {
    within_limit(async {
        let (sockets, endpoint) = (bind_ports(), echo().await);
        let address = sockets[0].local_addr().unwrap();
        let (answered, is_done) = (Cell::new(0), Cell::new(false));
        let client = async |keeps_alive: bool| {
            while !is_done.get() {
                let mut stream = TcpStream::connect(address).await.unwrap();
                loop {
                    stream.write_all(b"POST / HTTP/1.1\r\nhost: h\r\ncontent-length: 4\r\n\r\nping").await.unwrap();
                    let response = read_until(&mut stream, "\nping").await;
                    assert_response(&response, 200, &[]);
                    answered.set(answered.get() + 1);
                    if !keeps_alive || is_done.get() || response.contains("connection: close\r\n") {
                        break;
                    }
                }
            }
        };
        // A proxy gets its tables before its sockets.
        let start = || {
            let mut bench = proxy(&bind_ports(), endpoint);
            bench.accept(sockets[0].try_clone().unwrap());
            bench
        };
        let replace = async {
            let mut current = start();
            for _ in 0..10 {
                let goal = answered.get() + 20;
                while answered.get() < goal {
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
                // The old proxy's threads stop as soon as it has drained.
                let mut old = std::mem::replace(&mut current, start());
                old.drain().await;
            }
            is_done.set(true);
            current
        };
        tokio::join!(replace, join_all([true, true, false, false].map(client)));
    })
    .await;
}

#[tokio::test]
async fn clients_wait_while_no_proxy_accepts() {
    within_limit(async {
        let (sockets, endpoint) = (bind_ports(), echo().await);
        let mut old = proxy(&sockets, endpoint);
        old.drain().await;
        let mut client = send(old.http, GET).await;
        drop(old);

        let mut new = proxy(&bind_ports(), endpoint);
        new.accept(sockets[0].try_clone().unwrap());
        assert_response(&read_until(&mut client, "\n\n").await, 200, &[]);
    })
    .await;
}

#[tokio::test]
async fn idle_and_new_connections_get_one_more_response() {
    within_limit(async {
        let (mut bench, endpoint) = (Bench::start().await, echo().await);
        let (credentials, der) = certificate("h");
        bench.serve(&[endpoint], |ingress, objects| {
            ingress["spec"]["tls"] = json!([{"hosts": ["h"], "secretName": "cert"}]);
            objects.secrets.insert(("shop".into(), "cert".into()), credentials);
        });
        let connector = TlsConnector::from(Arc::new(client_config(&[&der])));
        let handshake = async |stream| connector.connect("h".try_into().unwrap(), stream).await.unwrap();

        // A socket's connections are accepted in order, so the answer to a later one shows that the silent ones are.
        let (silent, silent_tls) = (send(bench.http, b"").await, send(bench.https, b"").await);
        let (silent_http2, mut old_client) = (send(bench.http, b"").await, send(bench.http, b"").await);
        drop(handshake(send(bench.https, b"").await).await);
        let mut idle = send(bench.http, b"GET / HTTP/1.1\r\nhost: other\r\n\r\n").await;
        assert!(!read_until(&mut idle, "\n\n").await.contains("connection: close"));

        let mut drained = bench.drain();
        for mut stream in [idle, silent] {
            stream.write_all(b"GET / HTTP/1.1\r\nhost: other\r\n\r\n").await.unwrap();
            assert_response(&rest(stream).await, 200, &["connection: close\r\n"]);
        }
        old_client.write_all(b"GET / HTTP/1.0\r\nhost: other\r\nconnection: keep-alive\r\n\r\n").await.unwrap();
        let response = rest(old_client).await;
        assert!(response.starts_with("HTTP/1.0 200 ") && response.contains("connection: close\r\n"), "{response}");

        let (mut client, connection) =
            http2::handshake(TokioExecutor::new(), TokioIo::new(silent_http2)).await.unwrap();
        let connection = tokio::spawn(connection);
        let response: Response<_> =
            client.send_request(Request::get("http://other/").body(String::new()).unwrap()).await.unwrap();
        assert_eq!(response.status(), 200);
        response.collect().await.unwrap();
        connection.await.unwrap().unwrap();

        assert!((&mut drained).now_or_never().is_none());
        let mut secure = handshake(silent_tls).await;
        secure.write_all(GET).await.unwrap();
        assert_response(&rest(secure).await, 200, &["connection: close\r\n"]);
        drained.await;
    })
    .await;
}

#[tokio::test]
async fn downloads_and_uploads_run_to_their_end() {
    within_limit(async {
        let (mut bench, endpoint) = scripted().await;
        let mut download = send(bench.http, GET).await;
        let mut source = next_request(&endpoint).await;
        source.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nfirst").await.unwrap();
        read_until(&mut download, "first").await;
        let mut upload = send(bench.http, b"PUT / HTTP/1.1\r\nhost: h\r\ncontent-length: 9\r\n\r\nfirst").await;
        let (mut sink, _) = endpoint.accept().await.unwrap();
        read_until(&mut sink, "first").await;

        let mut drained = bench.drain();
        upload.write_all(b"last").await.unwrap();
        read_until(&mut sink, "last").await;
        sink.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
        assert_response(&rest(upload).await, 204, &["connection: close\r\n"]);

        assert!((&mut drained).now_or_never().is_none());
        source.write_all(b"last").await.unwrap();
        read_until(&mut download, "last").await;
        drop(download);
        drained.await;
    })
    .await;
}

#[tokio::test]
async fn upgraded_connections_run_to_their_end() {
    within_limit(async {
        let (mut bench, endpoint) = scripted().await;
        let upgrade = "connection: upgrade\r\nupgrade: websocket\r\n\r\n";
        let mut client = send(bench.http, format!("GET / HTTP/1.1\r\nhost: h\r\n{upgrade}").as_bytes()).await;
        let mut server = next_request(&endpoint).await;

        let mut drained = bench.drain();
        server.write_all(format!("HTTP/1.1 101 Switching Protocols\r\n{upgrade}").as_bytes()).await.unwrap();
        assert_response(&read_until(&mut client, "\r\n\r\n").await, 101, &["connection: upgrade\r\n"]);
        server.write_all(b"ping").await.unwrap();
        server.shutdown().await.unwrap();
        assert_eq!(rest(&mut client).await, "ping");

        assert!((&mut drained).now_or_never().is_none());
        client.write_all(b"pong").await.unwrap();
        drop(client);
        assert_eq!(rest(server).await, "pong");
        drained.await;
    })
    .await;
}

/// An HTTP/2 client that sends and reads single frames.
struct FrameClient(TcpStream);

impl FrameClient {
    /// Connects with flow-control windows that never close, and a small receive buffer.
    async fn connect(address: SocketAddr) -> Self {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(4096).unwrap();
        let mut client = Self(socket.connect(address).await.unwrap());
        client.0.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
        client.send(SETTINGS, 0, 0, &[0, 4, 1, 0, 0, 0]).await;
        client.send(WINDOW_UPDATE, 0, 0, &[1, 0, 0, 0]).await;
        client
    }

    async fn send(&mut self, kind: u8, flags: u8, stream: u8, payload: &[u8]) {
        let head = [0, 0, payload.len().try_into().unwrap(), kind, flags, 0, 0, 0, stream];
        self.0.write_all(&[&head[..], payload].concat()).await.unwrap();
    }

    /// Requests `http://h/`.
    async fn get(&mut self, stream: u8) {
        self.send(HEADERS, 5, stream, &[0x82, 0x86, 0x84, 0x01, 0x01, b'h']).await;
    }

    /// The flags and the payload of the next frame of a type.
    async fn next(&mut self, kind: u8) -> (u8, Vec<u8>) {
        loop {
            let mut head = [0; 9];
            self.0.read_exact(&mut head).await.unwrap();
            let mut payload = vec![0; usize::from(u16::from_be_bytes([head[1], head[2]]))];
            self.0.read_exact(&mut payload).await.unwrap();
            if head[3] == kind {
                return (head[4], payload);
            }
        }
    }
}

#[tokio::test]
async fn http2_streams_that_cross_the_first_goaway_run_to_their_end() {
    within_limit(async {
        let (mut bench, endpoint) = scripted().await;
        let mut client = FrameClient::connect(bench.http).await;
        client.get(1).await;
        let mut first = next_request(&endpoint).await;

        let drained = bench.drain();
        assert_eq!(client.next(GOAWAY).await.1, [0x7f, 0xff, 0xff, 0xff, 0, 0, 0, 0]);
        let (_, ping) = client.next(PING).await;
        client.get(3).await;
        client.send(PING, ACK_OR_END, 0, &ping).await;
        assert_eq!(client.next(GOAWAY).await.1, [0, 0, 0, 3, 0, 0, 0, 0]);

        let mut second = next_request(&endpoint).await;
        first.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\nfirst").await.unwrap();
        assert_eq!(client.next(DATA).await.1, b"first");

        // The end of this response is still in the proxy's socket when the proxy is done with it.
        let length = 256 << 10;
        let response = format!("HTTP/1.1 200 OK\r\ncontent-length: {length}\r\n\r\n{}", "x".repeat(length));
        let read = async {
            let mut received = 0;
            while received < length {
                received += client.next(DATA).await.1.len();
                client.send(WINDOW_UPDATE, 0, 0, &[0, 0, 0, 1]).await;
            }
        };
        tokio::join!(second.write_all(response.as_bytes()), read).0.unwrap();
        client.0.read_to_end(&mut Vec::new()).await.unwrap();
        drop(client);
        drained.await;
    })
    .await;
}
