//! Probes against servers on the loopback interface.

use std::convert::Infallible;
use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr};

use ::http::{HeaderMap, HeaderValue, Response};
use bytes::Bytes;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use hyper_util::rt::{TokioExecutor, TokioIo};
use seam::Seam;

use super::handler::HttpGet;
use super::*;
use crate::dial;

const SECOND: Duration = Duration::from_secs(1);
const HERE: Option<IpAddr> = Some(IpAddr::V4(Ipv4Addr::LOCALHOST));

fn http_get(port: u16, path: &str) -> HttpGet {
    HttpGet { tls: false, host: None, port, path: path.to_owned(), headers: Vec::new() }
}

async fn get(request: &HttpGet) -> Result<http::HttpResponse, String> {
    let target = dial::target(request.host.as_deref(), HERE, request.port).unwrap();
    http::get(request, target, PROBE_USER_AGENT).await.map_err(|failure| failure.to_string())
}

/// A server that sends one response per connection; returns its port and the requests.
fn serve(responses: Vec<String>) -> (u16, std::thread::JoinHandle<Vec<String>>) {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let server = std::thread::spawn(move || {
        let response = |(response, stream): (String, std::io::Result<std::net::TcpStream>)| {
            let mut stream = stream.unwrap();
            let mut request = [0; 1024];
            let length = stream.read(&mut request).unwrap();
            stream.write_all(response.as_bytes()).unwrap();
            String::from_utf8_lossy(&request[..length]).into_owned()
        };
        responses.into_iter().zip(listener.incoming()).map(response).collect()
    });
    (port, server)
}

fn response(head: &str, body: &str) -> String {
    format!("HTTP/1.1 {head}\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}", body.len())
}

/// Repeated, because it is a matter of luck whether the client sees the response or the end of the connection first.
#[tokio::test]
async fn a_response_counts_even_if_the_server_closes_at_once() {
    const LOOKS: usize = 50;
    let (port, server) = serve(vec![response("200 OK", "ok"); LOOKS]);
    for _ in 0..LOOKS {
        assert_eq!(get(&http_get(port, "/")).await.unwrap().status, 200);
    }
    server.join().unwrap();
}

#[tokio::test]
async fn headers_of_the_probe_override_those_of_the_kubelet() {
    let (port, server) = serve(vec![response("200 OK", ""); 2]);
    get(&http_get(port, "/a?b=c")).await.unwrap();
    let headers = [("Host", "web"), ("Host", "b"), ("User-Agent", "me"), ("X-A", "1"), ("X-A", "é"), ("Accept", "")];
    let headers = headers.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec();
    get(&HttpGet { headers, ..http_get(port, "/") }).await.unwrap();
    let requests = server.join().unwrap();
    let lines = |text: &str| {
        let mut lines: Vec<String> = text.trim().lines().map(str::to_lowercase).collect();
        lines.sort();
        lines
    };
    let plain = format!(
        "get /a?b=c http/1.1\nhost: 127.0.0.1:{port}\nuser-agent: {PROBE_USER_AGENT}\naccept: */*\nconnection: close"
    );
    assert_eq!(lines(&requests[0]), lines(&plain));
    assert_eq!(
        lines(&requests[1]),
        lines("get / http/1.1\nhost: web\nuser-agent: me\nx-a: 1\nx-a: é\nconnection: close")
    );
}

/// Paths and queries that a request cannot contain as they are.
#[tokio::test]
async fn a_path_with_spaces_and_quotes_reaches_the_server() {
    let action = |path: &str, port: u16| serde_json::json!({ "httpGet": { "path": path, "port": port } });
    let paths = ["/health check/", "/?query=up{job=\"shop\"}", "/x?a<b"];
    let (port, server) = serve(vec![response("200 OK", ""); 2 * paths.len()]);
    for path in paths {
        let probe = serde_json::from_value(action(path, port)).unwrap();
        let hook = serde_json::from_value(action(path, port)).unwrap();
        for handler in [Handler::of_probe(&Spec::default(), &probe), Handler::of_hook(&Spec::default(), &hook)] {
            let Ok(Handler::Http(request)) = handler else { panic!("a GET: {handler:?}") };
            assert_eq!(get(&request).await.unwrap().status, 200, "{path}");
        }
    }
    let lines = server.join().unwrap().into_iter().map(|request| request.lines().next().unwrap().to_owned());
    let expected = ["/health%20check/", "/?query=up{job=%22shop%22}", "/x?a%3Cb"];
    let expected = expected.iter().flat_map(|target| vec![format!("GET {target} HTTP/1.1"); 2]);
    assert_eq!(lines.collect::<Vec<_>>(), expected.collect::<Vec<_>>());
}

#[tokio::test]
async fn only_redirects_on_the_same_host_are_followed() {
    let other_host = response("302 Found\r\nLocation: http://192.0.2.1/", "moved");
    let (port, server) = serve(vec![response("301 Moved\r\nLocation: /next", ""), response("204 No", ""), other_host]);
    assert_eq!(get(&http_get(port, "/")).await.unwrap().status, 204);
    let away = get(&http_get(port, "/")).await.unwrap();
    assert_eq!((away.status, away.body.as_str()), (302, "moved"));
    assert!(server.join().unwrap()[1].starts_with("GET /next "));
}

#[tokio::test]
async fn failures_have_gos_error_messages() {
    // A socket that does not listen refuses connections, and keeps its port from other tests.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
    let port = socket.local_addr().unwrap().port();
    let refused = format!("Get \"http://127.0.0.1:{port}/x\": dial tcp 127.0.0.1:{port}: connect: connection refused");
    assert_eq!(get(&http_get(port, "/x")).await, Err(refused));
    let (port, server) = serve(vec![response("200 OK", "")]);
    let plain = get(&HttpGet { tls: true, ..http_get(port, "/") }).await;
    let expected = format!("Get \"https://127.0.0.1:{port}/\": http: server gave HTTP response to HTTPS client");
    assert_eq!(plain, Err(expected));
    server.join().unwrap();
}

#[tokio::test]
async fn a_hook_falls_back_to_plain_http_without_credentials() {
    let (port, server) = serve(vec![response("200 OK", ""); 2]);
    let headers = vec![("Authorization".to_owned(), "secret".to_owned()), ("X-A".to_owned(), "1".to_owned())];
    let hook = HttpGet { tls: true, headers, ..http_get(port, "/") };
    attempt::http_hook(&hook, &dial::target(None, HERE, port).unwrap()).await.unwrap();
    let request = server.join().unwrap().remove(1);
    assert!(request.contains("x-a: 1") && !request.contains("secret"), "{request}");
}

#[tokio::test]
async fn any_certificate_is_accepted() {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let own = rcgen::CertificateParams::new(vec!["elsewhere".to_owned()]).unwrap().self_signed(&key).unwrap();
    let provider = Arc::new(crypto::provider());
    let builder = rustls::ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let key = rustls::pki_types::PrivatePkcs8KeyDer::from(key.serialize_der());
    let config = builder.with_no_client_auth().with_single_cert(vec![own.der().clone()], key.into()).unwrap();
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let server = Seam::real().spawn("server", async move {
        let mut stream = acceptor.accept(listener.accept().await.unwrap().0).await.unwrap();
        tokio::io::AsyncReadExt::read(&mut stream, &mut [0; 1024]).await.unwrap();
        tokio::io::AsyncWriteExt::write_all(&mut stream, response("200 OK", "").as_bytes()).await.unwrap();
        tokio::io::AsyncWriteExt::shutdown(&mut stream).await.unwrap();
    });
    assert_eq!(get(&HttpGet { tls: true, ..http_get(port, "/") }).await.unwrap().status, 200);
    server.ended().await;
}

/// Checks a gRPC server that sends this message and status.
async fn grpc_check(message: &'static [u8], status: i32) -> ProbeResult {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let target = dial::target(None, HERE, listener.local_addr().unwrap().port()).unwrap();
    let seam = Seam::real();
    let server = seam.spawn("server", async move {
        let (stream, _) = listener.accept().await.unwrap();
        let service = hyper::service::service_fn(move |request: ::http::Request<hyper::body::Incoming>| async move {
            assert_eq!(request.uri().path(), "/grpc.health.v1.Health/Check");
            let requests = request.into_body().collect().await.unwrap().to_bytes();
            assert_eq!(requests, &b"\0\0\0\0\x05\x0a\x03web"[..]);
            let mut trailers = HeaderMap::new();
            trailers.insert("grpc-status", HeaderValue::from(status));
            trailers.insert("grpc-message", HeaderValue::from_static("why"));
            let frames = [Frame::data(Bytes::from_static(message)), Frame::trailers(trailers)];
            let body = StreamBody::new(futures::stream::iter(frames.map(Ok::<_, Infallible>)));
            Ok::<_, Infallible>(Response::new(body))
        });
        let connection = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
        drop(connection.serve_connection(TokioIo::new(stream), service).await);
    });
    let result = grpc::check(&seam, &target, "web", None, 60 * SECOND).await;
    server.abort();
    result
}

#[tokio::test]
async fn a_grpc_servers_health_decides() {
    let bad = |text: &str| ProbeResult::Failure(text.to_owned());
    assert_eq!(grpc_check(b"\0\0\0\0\x02\x08\x01", 0).await, ProbeResult::Success);
    assert_eq!(grpc_check(b"\0\0\0\0\x02\x08\x02", 0).await, bad("service unhealthy (responded with \"NOT_SERVING\")"));
    assert_eq!(grpc_check(b"\0\0\0\0\0", 0).await, bad("service unhealthy (responded with \"UNKNOWN\")"));
    // Fields that a later version of the protocol adds are skipped.
    assert_eq!(grpc_check(b"\0\0\0\0\x05\x12\x01a\x08\x01", 0).await, ProbeResult::Success);
    let damaged = "error: health rpc probe failed: rpc error: code = Unavailable desc = the response is not a HealthCheckResponse";
    assert_eq!(grpc_check(b"\0\0\0\0\x01\x08", 0).await, bad(damaged));
    let none = "error: this server does not implement the grpc health protocol (grpc.health.v1.Health): why";
    assert_eq!(grpc_check(b"", 12).await, bad(none));
    let lost = "error: health rpc probe failed: rpc error: code = NotFound desc = why";
    assert_eq!(grpc_check(b"", 5).await, bad(lost));
}

#[tokio::test]
async fn a_missing_grpc_server_times_out() {
    let target = dial::target(None, HERE, 1).unwrap();
    let result = grpc::check(&Seam::real(), &target, "", None, Duration::from_millis(50)).await;
    let expected = "timeout: failed to connect service \"127.0.0.1:1\" within 50ms: context deadline exceeded";
    assert_eq!(result, ProbeResult::Failure(expected.to_owned()));
}

#[test]
fn results_become_the_kubelets_events() {
    let check = |result: ProbeResult, expected: Option<(&str, &str)>| {
        let event = result.event(ProbeKind::Readiness);
        assert_eq!(event.as_ref().map(|(reason, message)| (*reason, message.as_str())), expected);
    };
    check(ProbeResult::Success, None);
    check(ProbeResult::Warning("w".into()), Some(("ProbeWarning", "Readiness probe warning: w")));
    check(ProbeResult::Failure("b".into()), Some(("Unhealthy", "Readiness probe failed: b")));
    check(
        ProbeResult::Unknown("u".into()),
        Some(("Unhealthy", "Readiness probe errored and resulted in unknown state: u")),
    );
}
