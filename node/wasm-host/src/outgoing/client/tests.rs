//! The HTTP client against servers on loopback.

use std::convert::Infallible;
use std::io::{Read, Write};
use std::net::SocketAddr;
use std::sync::mpsc;

use bytes::Bytes;
use http_body_util::{Collected, Full};
use http_util::connection::{Body, Handler, Stream, serve_http1};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use hyper_util::server::conn::auto;
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use wasm_types::{BinaryFormat, EntryPoint, Preopen, WorkerSpec};

use super::*;
use crate::outgoing::body::InstanceBody;
use crate::output::{Output, Sink};

fn client(preopens: Vec<Preopen>) -> HttpClient {
    client_with_proxy(preopens, "")
}

fn client_with_proxy(preopens: Vec<Preopen>, proxy: &str) -> HttpClient {
    let env = ["HTTP_PROXY", "HTTPS_PROXY"].map(|name| (name.to_owned(), proxy.to_owned())).into();
    let spec =
        WorkerSpec { preopens, env, ..WorkerSpec::without_grants(BinaryFormat::Component, EntryPoint::Http, "test") };
    HttpClient::new(Arc::new(ContainerNetwork::new(&spec, &Output::start(Sink::Own).unwrap(), None)))
}

fn request(method: &str, url: &str, content_type: &str) -> Request<WasiBody> {
    let body = Full::new(Bytes::from("ping")).map_err(Error::from).boxed_unsync();
    let host = url.split('/').nth(2).unwrap();
    Request::builder().method(method).uri(url).header(HOST, host).header(CONTENT_TYPE, content_type).body(body).unwrap()
}

async fn send(client: &HttpClient, request: Request<WasiBody>) -> Result<(HeaderMap, Collected<Bytes>), Error> {
    let target = Target::of(request.uri())?;
    let (head, body) = client.send(request, &target, RequestOptions::default()).await?.into_parts();
    Ok((head.headers, body.collect().await?))
}

/// Starts a server that returns each body with its trailers, and describes the request in the header `seen`.
async fn echo_server(tls: Option<TlsAcceptor>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        for number in 1..u32::MAX {
            let (stream, tls) = (listener.accept().await.unwrap().0, tls.clone());
            let service = service_fn(move |request: Request<Incoming>| async move {
                let host = request.headers().contains_key(HOST);
                let seen = format!("connection {number}, {:?}, host: {host}", request.version());
                let length = request.headers().get(CONTENT_LENGTH).map_or("none", |it| it.to_str().unwrap()).to_owned();
                let body = request.into_body().collect().await.unwrap();
                Ok::<_, Infallible>(
                    Response::builder().header("seen", seen).header("length", length).body(body).unwrap(),
                )
            });
            tokio::spawn(async move {
                let builder = auto::Builder::new(TokioExecutor::new());
                match tls {
                    Some(tls) => builder.serve_connection(TokioIo::new(tls.accept(stream).await?), service).await,
                    None => builder.serve_connection(TokioIo::new(stream), service).await,
                }
            });
        }
    });
    address
}

/// A certificate for 127.0.0.1 and `shop.example`, and a volume that has it as a bundle.
struct Certificate {
    certified: rcgen::CertifiedKey<rcgen::KeyPair>,
    volume: tempfile::TempDir,
}

impl Certificate {
    fn new() -> Self {
        let certified = rcgen::generate_simple_self_signed(["127.0.0.1", "shop.example"].map(str::to_owned)).unwrap();
        let volume = tempfile::tempdir().unwrap();
        std::fs::write(volume.path().join("ca-certificates.crt"), certified.cert.pem()).unwrap();
        Self { certified, volume }
    }

    fn mounts(&self) -> Vec<Preopen> {
        vec![Preopen { host: self.volume.path().to_owned(), guest: "/etc/ssl/certs".to_owned(), read_only: true }]
    }

    fn acceptor(&self, protocol: &str) -> TlsAcceptor {
        let key = self.certified.signing_key.serialize_der().try_into().unwrap();
        let config = rustls::ServerConfig::builder_with_provider(Arc::new(crypto::provider()));
        let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        let mut config = config.with_single_cert(vec![self.certified.cert.der().clone()], key).unwrap();
        config.alpn_protocols = vec![protocol.into()];
        Arc::new(config).into()
    }
}

/// Starts a proxy for the user `me` with the password `p@ss`, and returns its address. All its tunnels lead to `server`. It
/// responds to other requests itself, with their URL and host in the header `seen`.
async fn proxy_server(server: SocketAddr, tls: Option<TlsAcceptor>) -> SocketAddr {
    let respond = move |request: Request<Incoming>| async move {
        let response = Response::builder().header("seen", format!("{} {:?}", request.uri(), request.headers()[HOST]));
        let is_known = request.headers().get("proxy-authorization").is_some_and(|value| value == "Basic bWU6cEBzcw==");
        if is_known && request.method() == "CONNECT" {
            assert!(request.uri().to_string().contains(".example:"), "{}", request.uri());
            tokio::spawn(async move {
                let mut client = TokioIo::new(hyper::upgrade::on(request).await.unwrap());
                tokio::io::copy_bidirectional(&mut client, &mut tokio::net::TcpStream::connect(server).await?).await
            });
        }
        response.status(if is_known { 200 } else { 407 }).body(Body::default()).unwrap()
    };

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let stream: Stream = match &tls {
                Some(tls) => Box::new(tls.accept(stream).await.unwrap()),
                None => Box::new(stream),
            };
            tokio::spawn(serve_http1(&hyper::server::conn::http1::Builder::new(), stream, Handler::new(respond)));
        }
    });
    address
}

/// Reads a request with the body `ping` from a connection.
fn read_request(stream: &mut std::net::TcpStream) {
    let mut request = Vec::new();
    while !request.ends_with(b"ping") {
        let mut byte = [0];
        stream.read_exact(&mut byte).unwrap();
        request.extend(byte);
    }
}

/// Starts a server that answers the first request of each connection, calls `then`, and closes the connection.
fn closing_server(then: impl Fn(std::net::TcpStream) + Send + 'static) -> String {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().map(Result::unwrap) {
            read_request(&mut stream);
            stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").unwrap();
            then(stream);
        }
    });
    url
}

#[tokio::test]
async fn connections_are_reused_by_one_client_only() {
    let url = format!("http://{}/", echo_server(None).await);
    let (first, second) = (client(Vec::new()), client(Vec::new()));
    for (client, number) in [(&first, 1), (&first, 1), (&second, 2), (&first, 1)] {
        let (headers, _) = send(client, request("POST", &url, "application/grpc-web")).await.unwrap();
        assert_eq!(headers["seen"], format!("connection {number}, HTTP/1.1, host: true"));
    }
}

#[tokio::test]
async fn connections_to_other_pods_are_replaced_while_they_are_in_use() {
    let lifetime_of = |url: &str| lifetime(&Target::of(&url.parse().unwrap()).unwrap()).map(|time| time.as_secs());
    let urls = ["http://backend", "http://10.96.0.9", "https://backend", "http://localhost", "http://[::1]"];
    assert_eq!(urls.map(lifetime_of), [Some(3), Some(3), Some(30), None, None]);

    let (client, url) = (client(Vec::new()), format!("http://{}/", echo_server(None).await));
    for number in [1, 2] {
        let (headers, _) = send(&client, request("POST", &url, "")).await.unwrap();
        assert_eq!(headers["seen"], format!("connection {number}, HTTP/1.1, host: true"));
        Arc::get_mut(&mut client.pools()[0]).unwrap().expires_at = Some(Instant::now());
    }
}

#[tokio::test]
async fn a_post_without_a_body_has_a_length() {
    let (client, url) = (client(Vec::new()), format!("http://{}/", echo_server(None).await));
    for (method, length) in [("POST", "0"), ("GET", "none")] {
        let (headers, _) = send(&client, request(method, &url, "").map(|_| WasiBody::default())).await.unwrap();
        assert_eq!(headers["length"], length);
    }
}

#[tokio::test]
async fn connections_to_the_least_recently_used_server_are_closed() {
    let client = client(Vec::new());
    let mut urls = Vec::new();
    for _ in 0..=MAX_SERVERS {
        let url = format!("http://{}/", echo_server(None).await);
        send(&client, request("POST", &url, "")).await.unwrap();
        urls.push(url);
    }
    for (url, number) in [(&urls[1], 1), (&urls[0], 2)] {
        let (headers, _) = send(&client, request("POST", url, "")).await.unwrap();
        assert_eq!(headers["seen"], format!("connection {number}, HTTP/1.1, host: true"));
    }
}

#[tokio::test]
async fn grpc_uses_http2_with_trailers() {
    let url = format!("http://{}/", echo_server(None).await);
    let client = client(Vec::new());
    for content_type in ["application/grpc", "application/grpc+proto"] {
        let trailers = HeaderMap::from_iter([("grpc-status".parse().unwrap(), "0".parse().unwrap())]);
        let sent = std::future::ready(Some(Ok(trailers.clone())));
        let request = request("POST", &url, content_type).map(|body| {
            let frames = http_body_util::BodyStream::new(body.with_trailers(sent));
            http_body_util::StreamBody::new(frames).boxed_unsync()
        });
        let (headers, body) = send(&client, request).await.unwrap();
        assert_eq!(headers["seen"], "connection 1, HTTP/2.0, host: false");
        assert_eq!(body.trailers(), Some(&trailers));
        assert_eq!(body.to_bytes(), "ping");
    }
}

#[tokio::test]
async fn tls_negotiates_the_version_and_trusts_a_mounted_bundle() {
    let certificate = Certificate::new();
    let (trusting, other) = (client(certificate.mounts()), client(Vec::new()));

    for (protocol, expected) in [("h2", "HTTP/2.0, host: false"), ("http/1.1", "HTTP/1.1, host: true")] {
        let url = format!("https://{}/", echo_server(Some(certificate.acceptor(protocol))).await);

        for _ in 0..2 {
            let (headers, _) = send(&trusting, request("POST", &url, "")).await.unwrap();
            assert_eq!(headers["seen"], format!("connection 1, {expected}"));
        }
        assert!(matches!(send(&other, request("POST", &url, "")).await, Err(Error::TlsCertificateError)));
    }
}

#[tokio::test]
async fn a_connection_that_was_closed_while_the_thread_was_busy_is_not_used() {
    let (close, closing) = mpsc::channel();
    let (closed, has_closed) = mpsc::channel();
    let url = closing_server(move |stream| {
        if closing.recv().is_ok() {
            // Closing then waits until the client's kernel has acknowledged it.
            let linger = libc::linger { l_onoff: 1, l_linger: 60 };
            nix::sys::socket::setsockopt(&stream, nix::sys::socket::sockopt::Linger, &linger).unwrap();
            drop(stream);
            closed.send(()).unwrap();
        }
    });

    // As a task, the test does not give the runtime a turn to poll for events before the connection's task runs.
    let requests = tokio::spawn(async move {
        let client = client(Vec::new());
        for _ in 0..3 {
            send(&client, request("POST", &url, "")).await.unwrap();
            close.send(()).unwrap();
            has_closed.recv().unwrap();
        }
    });
    requests.await.unwrap();
}

#[tokio::test]
async fn only_idempotent_requests_are_repeated_after_the_server_has_read_them() {
    let url = closing_server(|mut stream| read_request(&mut stream));
    let client = client(Vec::new());
    send(&client, request("PUT", &url, "")).await.unwrap();
    send(&client, request("PUT", &url, "")).await.unwrap();
    assert!(matches!(send(&client, request("POST", &url, "")).await, Err(Error::ConnectionTerminated)));
}

#[tokio::test]
async fn the_body_of_a_dropped_instance_fails() {
    let instance = Arc::new(());
    let mut body =
        InstanceBody { body: request("POST", "http://a/", "").into_body(), instance: Arc::downgrade(&instance) };
    assert!(body.frame().await.unwrap().is_ok());
    drop(instance);
    assert!(body.frame().await.unwrap().is_err());
}

#[tokio::test]
async fn large_bodies_are_not_kept_for_a_retry() {
    for (size, is_kept) in [(64 << 10, true), ((64 << 10) + 1, false)] {
        let body = ReplayBody::new(Full::new(Bytes::from(vec![0; size])).map_err(Error::from).boxed_unsync());
        assert_eq!(body.replay().unwrap().collect().await.unwrap().to_bytes().len(), size);
        assert_eq!(body.replay().is_some(), is_kept);
    }
}

#[tokio::test]
async fn a_proxy_gets_the_url_of_the_target_and_tunnels_grpc() {
    let proxy = proxy_server(echo_server(None).await, None).await;
    let client = client_with_proxy(Vec::new(), &format!("me:p%40ss@{proxy}"));
    for (url, content_type, expected) in [
        ("http://shop.example:81/a?b", "", r#"http://shop.example:81/a?b "shop.example:81""#),
        ("http://other.example@shop.example/", "", r#"http://shop.example/ "shop.example""#),
        ("http://shop.example/", "application/grpc", "connection 1, HTTP/2.0, host: false"),
    ] {
        assert_eq!(send(&client, request("POST", url, content_type)).await.unwrap().0["seen"], expected);
    }
}

#[tokio::test]
async fn tls_goes_through_a_tunnel_and_verifies_the_target() {
    let certificate = Certificate::new();
    for (scheme, tls) in [("http", None), ("https", Some(certificate.acceptor("http/1.1")))] {
        let proxy = proxy_server(echo_server(Some(certificate.acceptor("h2"))).await, tls).await;
        let client = client_with_proxy(certificate.mounts(), &format!("{scheme}://me:p%40ss@{proxy}"));
        for _ in 0..2 {
            let (headers, body) = send(&client, request("POST", "https://shop.example/", "")).await.unwrap();
            assert_eq!(headers["seen"], "connection 1, HTTP/2.0, host: false");
            assert_eq!(body.to_bytes(), "ping");
        }
        let result = send(&client, request("POST", "https://other.example/", "")).await;
        assert!(matches!(result, Err(Error::TlsCertificateError)), "{result:?}");

        let anonymous = client_with_proxy(certificate.mounts(), &format!("{scheme}://{proxy}"));
        let result = send(&anonymous, request("POST", "https://shop.example/", "")).await;
        assert!(matches!(result, Err(Error::DestinationUnavailable)), "{result:?}");
    }
}
