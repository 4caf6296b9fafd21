//! Requests that reach a server over a channel, from the Ingress proxy and from another worker.

use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr};
use std::num::NonZeroU32;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use http::{HeaderMap, HeaderName, Request, Response, Version};
use http_body_util::BodyExt;
use http_body_util::channel::{Channel, Sender};
use hyper::body::Incoming;
use nix::sys::signal::Signal;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use wasm::{Reuse, WorkerSpec};

use crate::http::{TestServer, post, serve, serve_guest};
use crate::route::{Route, Settings, TestBody, USUAL, chunked, request, run, sized};

const SERVERS: [&str; 2] = ["http-cases.wasm", "preview3-http.wasm"];

/// Returns the number of established connections to a port of this machine.
fn connections_to(port: u16) -> usize {
    let table = std::fs::read_to_string("/proc/net/tcp").unwrap();
    let remote = format!(":{port:04X} 01 ");
    std::collections::HashSet::<&str>::from_iter(
        table.lines().filter(|line| line.contains(&remote)).filter_map(|line| line.split_whitespace().nth(1)),
    )
    .len()
}

fn get(path: &str) -> Request<TestBody> {
    request(&format!("GET {path}"), "", sized(""))
}

/// A server behind the proxy.
struct Site {
    server: TestServer,
    route: Route,
}

impl Site {
    async fn start(guest: &str, adjust: impl FnOnce(&mut WorkerSpec), option: Option<(&str, &str)>) -> Self {
        let server = serve_guest(guest, adjust);
        let backend = Some(SocketAddr::from((Ipv4Addr::LOCALHOST, server.port)));
        let route = Route::start(&[], Settings { filters: "", backend, option, ..USUAL }).await;
        Self { server, route }
    }

    /// Returns a request that stays open, once its response has begun.
    async fn open_stream(&self) -> (Sender<Bytes>, Response<Incoming>) {
        let (mut sender, body) = Channel::new(1);
        sender.send_data(Bytes::from("first")).await.unwrap();
        let mut response = self.route.send(request("POST /relay", "", body.boxed())).await;
        assert_eq!(response.frame().await.unwrap().unwrap().into_data().unwrap(), "first");
        (sender, response)
    }

    /// Whether concurrent requests share a connection after some others.
    async fn has_channel(&self) -> bool {
        for _ in 0..20 {
            self.route.expect("/fine", "", 200, "/fine").await;
        }
        let _streams = join_all((0..8).map(|_| self.open_stream())).await;
        connections_to(self.server.port) < 8
    }

    async fn with_channel(guest: &str, adjust: impl FnOnce(&mut WorkerSpec), option: Option<(&str, &str)>) -> Self {
        let site = Self::start(guest, adjust, option).await;
        while !site.has_channel().await {}
        site
    }
}

pub(crate) fn messages_are_the_same_as_with_http() {
    run(async {
        for guest in SERVERS {
            let site = Site::with_channel(guest, |_| {}, Some(("proxy-body-size", "0"))).await;
            for _ in 0..20 {
                let response = site.route.fetch(get("/count")).await;
                assert!(response.body() == "1" && !response.headers().contains_key("bireme-channel"), "{response:?}");
            }
            for size in [0, 1, 16 << 10, 20_000, 70_000, 3 << 20] {
                let content: Bytes = (0..=250).cycle().take(size).collect();
                for body in [sized(content.clone()), chunked(content.clone(), None)] {
                    let response = site.route.fetch(request("POST /relay", "", body)).await;
                    assert!(response.status() == 200 && response.body() == &content, "{guest}: {size} bytes");
                }
            }
            assert_eq!(site.route.fetch(request("HEAD /fine", "", sized(""))).await.body(), "");
            site.route.expect("/trap", "", 500, "the guest failed").await;

            let trailers = HeaderMap::from_iter([("x-sum".parse().unwrap(), 3.into())]);
            let relayed = Request::post("http://shop.example/relay").version(Version::HTTP_2).header("te", "trailers");
            let response = site.route.send(relayed.body(chunked("data", Some(trailers.clone()))).unwrap()).await;
            assert_eq!(response.collect().await.unwrap().trailers(), Some(&trailers), "{guest}");

            let mut handshake = get("/socket");
            let upgrade = [("connection", "upgrade"), ("upgrade", "websocket")];
            handshake
                .headers_mut()
                .extend(upgrade.map(|(name, value)| (name.parse::<HeaderName>().unwrap(), value.parse().unwrap())));
            assert_eq!(site.route.fetch(handshake).await.status(), 501);
        }
    });
}

pub(crate) fn a_stalled_client_blocks_no_other_and_a_leaving_one_frees_its_permit() {
    run(async {
        let adjust = |spec: &mut WorkerSpec| {
            (spec.concurrency, spec.finish_requests) = (NonZeroU32::new(10), Some(false));
        };
        let site = Site::with_channel(SERVERS[0], adjust, None).await;
        let stalled = join_all((0..9).map(|_| site.route.send(get("/forever")))).await;
        site.route.expect("/fine", "", 200, "/fine").await;

        drop(stalled);
        join_all((0..10).map(|_| site.open_stream())).await;
    });
}

pub(crate) fn limits_of_the_route_apply() {
    run(async {
        let site = Site::with_channel(SERVERS[0], |_| {}, Some(("proxy-body-size", "100k"))).await;
        let response = site.route.fetch(request("POST /echo", "", chunked(vec![7; 4 << 20], None))).await;
        assert_eq!(response.status(), 413);

        let site = Site::with_channel(SERVERS[0], |_| {}, Some(("proxy-read-timeout", "3"))).await;
        site.route.expect("/wait", "", 504, "in time").await;
    });
}

pub(crate) fn a_client_gets_the_response_to_an_upload_that_is_not_read() {
    run(async {
        let site = Site::with_channel(SERVERS[0], |_| {}, Some(("proxy-body-size", "0"))).await;
        let mut stream = site.route.connect().await;
        let head = "POST /unread HTTP/1.1\r\nHost: shop\r\nContent-Length: 16777216\r\n\r\n";
        stream.write_all(&[head.as_bytes(), &vec![7; 16 << 20]].concat()).await.unwrap();
        let mut status = [0; 12];
        stream.read_exact(&mut status).await.unwrap();
        assert_eq!(&status, b"HTTP/1.1 200");
    });
}

/// Returns the error with which the response to a request of HTTP/1.0 ends, if any.
async fn end_of_response(mut stream: TcpStream, path: &str) -> Option<ErrorKind> {
    stream.write_all(format!("GET {path} HTTP/1.0\r\nHost: shop\r\n\r\n").as_bytes()).await.unwrap();
    let mut response = Vec::new();
    let error = stream.read_to_end(&mut response).await.err();
    // On a busy machine, the timeout can pass before the response begins.
    error.map(|error| error.kind()).or(response.starts_with(b"HTTP/1.0 504").then_some(ErrorKind::ConnectionReset))
}

pub(crate) fn a_cut_response_never_looks_complete() {
    run(async {
        let site =
            Site::with_channel(SERVERS[0], |spec| spec.request_timeout = Some(Duration::from_secs(4)), None).await;
        let direct = async || TcpStream::connect((Ipv4Addr::LOCALHOST, site.server.port)).await.unwrap();
        assert_eq!(end_of_response(direct().await, "/large").await, None);
        assert_eq!(end_of_response(site.route.connect().await, "/large").await, None);

        let modern = async { site.route.send(get("/stalled")).await.collect().await.is_err() };
        let (direct, proxied) = (direct().await, site.route.connect().await);
        let ends = tokio::join!(end_of_response(direct, "/stalled"), end_of_response(proxied, "/stalled"), modern);
        assert_eq!(ends, (Some(ErrorKind::ConnectionReset), Some(ErrorKind::ConnectionReset), true));
    });
}

pub(crate) fn a_stopping_server_finishes_the_requests_of_its_channel() {
    run(async {
        let site = Site::with_channel(SERVERS[0], |spec| spec.lame_duck = true, None).await;
        let (mut sender, response) = site.open_stream().await;
        site.server.worker.terminate();
        while TcpStream::connect((Ipv4Addr::LOCALHOST, site.server.port)).await.is_ok() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }

        sender.send_data(Bytes::from("last")).await.unwrap();
        drop(sender);
        assert_eq!(response.collect().await.unwrap().to_bytes(), "last");
        assert!(site.server.worker.wait_exit().status.success());
    });
}

pub(crate) fn instances_per_connection_get_no_channel() {
    run(async {
        let site = Site::start(SERVERS[0], |spec| spec.reuse = Reuse::PerConnection, None).await;
        for _ in 0..3 {
            assert!(!site.has_channel().await);
        }
    });
}

pub(crate) fn calls_of_another_worker_share_a_connection_and_survive_a_restart() {
    let callee = serve(|_| {});
    let (port, host) = (callee.port, format!("127.0.0.1:{}", callee.port));
    let caller = serve(|spec| spec.grants.outgoing_hosts = vec![host.clone()]);
    let call = || assert_eq!(post(caller.port, &format!("/call?{host};body"), ""), (200, "status 200, /".to_owned()));

    let shares_a_connection = |burst: usize| {
        (0..20).for_each(|_| call());
        callee.worker.signal(Signal::SIGSTOP);
        std::thread::scope(|scope| {
            (0..burst).for_each(|_| drop(scope.spawn(call)));
            std::thread::sleep(Duration::from_millis(300));
            callee.worker.signal(Signal::SIGCONT);
        });
        connections_to(port) < burst / 2
    };
    assert!([8, 24, 60].into_iter().any(shares_a_connection));

    drop(callee);
    let _restarted = serve(|spec| spec.port = Some(port));
    (0..20).for_each(|_| call());
}
