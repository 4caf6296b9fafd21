//! Requests and responses on their way through the proxy.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use http::Request;
use http_body_util::{BodyExt, Full};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::support::{Bench, annotate, assert_response, echo, read_until, refusing};

#[tokio::test]
async fn requests_reach_the_endpoint_with_the_clients_address() {
    let bench = Bench::start().await;
    bench.serve(&[echo().await], |_, _| {});
    let response = bench
        .exchange("GET /a?b HTTP/1.1\r\nhost: h\r\nx-forwarded-for: 203.0.113.1\r\nconnection: close\r\n\r\n")
        .await;
    assert!(response.starts_with("HTTP/1.1 200 OK\r\n"), "{response}");
    for line in ["HTTP/1.1 GET /a?b\n", "\nhost: h\n", "\nx-forwarded-for: 127.0.0.1\n", "\nx-forwarded-proto: http\n"]
    {
        assert!(response.contains(line), "{line:?} is not in {response}");
    }
    let mut text = String::new();
    let registry = &mut prometheus_client::registry::Registry::default();
    registry.register("requests", "Requests", bench.metrics.requests.clone());
    prometheus_client::encoding::text::encode(&mut text, registry).unwrap();
    assert!(text.contains("requests_total{namespace=\"shop\",ingress=\"i\",code=\"2xx\"} 1\n"), "{text}");
}

#[tokio::test]
async fn bodies_are_passed_on_and_limited() {
    let bench = Bench::start().await;
    let upstream = echo().await;
    bench.serve(&[upstream], |_, _| {});
    let chunked = "POST / HTTP/1.1\r\nhost: h\r\ntransfer-encoding: chunked\r\nexpect: 100-continue\r\n\
                   connection: close\r\n\r\n5\r\nhello\r\n6\r\n world\r\n0\r\n\r\n";
    let response = bench.exchange(chunked).await;
    assert!(response.starts_with("HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK"), "{response}");
    assert!(response.ends_with("\n\nhello world"), "{response}");
    bench.serve(&[upstream], |ingress, _| annotate(ingress, "proxy-body-size", "8"));
    assert!(bench.exchange(chunked).await.contains("HTTP/1.1 413 "));
    let declared = "POST / HTTP/1.1\r\nhost: h\r\ncontent-length: 11\r\nconnection: close\r\n\r\nhello world";
    assert!(bench.exchange(declared).await.starts_with("HTTP/1.1 413 "));
}

#[tokio::test]
async fn ambiguous_requests_are_refused_or_made_unambiguous() {
    let bench = Bench::start().await;
    bench.serve(&[echo().await], |_, _| {});
    let both = "POST / HTTP/1.1\r\nhost: h\r\ncontent-length: 4\r\ntransfer-encoding: chunked\r\nconnection: close\r\n\r\n\
                0\r\n\r\nGET /smuggled HTTP/1.1\r\nhost: h\r\n\r\n";
    let response = bench.exchange(both).await;
    assert!(!response.contains("/smuggled"), "{response}");
    for bad in [
        "GET / HTTP/1.1\r\nhost: a\r\nhost: b\r\nconnection: close\r\n\r\n",
        "GET / HTTP/1.1\r\nconnection: close\r\n\r\n",
        "POST / HTTP/1.1\r\nhost: h\r\ncontent-length: 1\r\ncontent-length: 2\r\nconnection: close\r\n\r\nab",
        "POST / HTTP/1.1\r\nhost: h\r\ntransfer-encoding: chunked, identity\r\nconnection: close\r\n\r\n",
    ] {
        let response = bench.exchange(bad).await;
        assert!(response.starts_with("HTTP/1.1 400 "), "{bad}\n{response}");
    }
}

#[tokio::test]
async fn unusual_targets_are_encoded_and_bodies_stay_as_they_are() {
    let bench = Bench::start().await;
    bench.serve(&[echo().await], |_, _| {});
    let body = "GET /<inner> HTTP/1.1\r\nhost: h\r\n\r\n";
    let length = body.len();
    let requests = format!(
        "GET /?f={{\"a\":1}} HTTP/1.1\r\nhost: h\r\n\r\n\
         POST /<b> HTTP/1.1\r\nhost: h\r\ncontent-length: {length}\r\n\r\n{body}\
         PUT /`c` HTTP/1.1\r\nhost: h\r\ntransfer-encoding: chunked\r\n\r\n{length:x}\r\n{body}\r\n0\r\n\r\n\
         GET /d HTTP/1.1\r\nhost: h\r\nconnection: close\r\n\r\n"
    );
    let responses = bench.exchange(&requests).await;
    assert_response(&responses, 200, &["GET /?f={%22a%22:1}\n", "POST /%3Cb%3E\n", "PUT /%60c%60\n", "GET /d\n"]);
    assert_eq!((responses.matches("200 OK").count(), responses.matches(body).count()), (4, 2), "{responses}");
}

#[tokio::test]
async fn a_request_can_have_hundreds_of_headers() {
    let bench = Bench::start().await;
    // It has no endpoint, because the echo server accepts only 100 headers.
    bench.serve(&[], |_, _| {});
    assert_response(&bench.request("GET /", &["a: 1"; 498]).await, 503, &["no endpoint"]);
    assert_response(&bench.request("GET /", &["a: 1"; 499]).await, 431, &[]);
}

#[tokio::test]
async fn refused_connections_go_to_another_endpoint() {
    let bench = Bench::start().await;
    let (_socket, closed) = refusing();
    bench.serve(&[closed, echo().await], |_, _| {});
    for _ in 0..10 {
        let response =
            bench.exchange("POST / HTTP/1.1\r\nhost: h\r\ncontent-length: 2\r\nconnection: close\r\n\r\nhi").await;
        assert!(response.ends_with("\n\nhi"), "{response}");
    }
    bench.serve(&[closed], |_, _| {});
    assert!(
        bench.exchange("GET / HTTP/1.1\r\nhost: h\r\nconnection: close\r\n\r\n").await.starts_with("HTTP/1.1 503 ")
    );
}

#[tokio::test]
async fn requests_wait_for_the_first_pod_of_a_service_that_starts_on_demand() {
    let bench = Bench::start().await;
    let on_demand = |endpoints: &[SocketAddr]| {
        bench.serve(endpoints, |_, objects| {
            let services = Arc::make_mut(&mut objects.services);
            let (service, _) = services.values_mut().next().unwrap();
            let labels = BTreeMap::from([("bireme.dev/scale-from-zero".to_owned(), "true".to_owned())]);
            Arc::make_mut(service).metadata.labels = Some(labels);
        });
    };
    on_demand(&[]);
    let mut changes = bench.activity.changes();
    let waiting = bench.exchange("POST / HTTP/1.1\r\nhost: h\r\ncontent-length: 2\r\nconnection: close\r\n\r\nhi");
    let starting = async {
        changes.changed().await.unwrap();
        assert_eq!(bench.activity.all(), [(("shop".into(), "web".into()), None)]);
        on_demand(&[echo().await]);
    };
    let (response, ()) = tokio::join!(waiting, starting);
    assert!(response.starts_with("HTTP/1.1 200 OK") && response.ends_with("\n\nhi"), "{response}");
    assert!(bench.activity.all()[0].1.is_some(), "the Service still has waiting requests");
}

#[tokio::test]
async fn connections_survive_a_new_table_and_switch_protocols() {
    let bench = Bench::start().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    bench.serve(&[listener.local_addr().unwrap()], |_, _| {});
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut head = vec![0; 4096];
        let length = stream.read(&mut head).await.unwrap();
        let head = String::from_utf8_lossy(&head[..length]).to_lowercase();
        assert!(head.contains("\r\nconnection: upgrade\r\n") && head.contains("\r\nupgrade: websocket\r\n"), "{head}");
        let accept = "HTTP/1.1 101 Switching Protocols\r\nupgrade: websocket\r\nconnection: upgrade\r\n\r\n";
        stream.write_all(accept.as_bytes()).await.unwrap();
        let (mut read, mut write) = stream.split();
        tokio::io::copy(&mut read, &mut write).await.unwrap();
    });
    let mut stream = TcpStream::connect(bench.http).await.unwrap();
    let hello = "GET /chat HTTP/1.1\r\nhost: h\r\nconnection: keep-alive, Upgrade\r\nupgrade: websocket\r\n\r\n";
    stream.write_all(hello.as_bytes()).await.unwrap();
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap());
    }
    assert!(head.starts_with(b"HTTP/1.1 101 "), "{}", String::from_utf8_lossy(&head));
    bench.serve(&[], |_, _| {});
    for message in [b"ping", b"pong"] {
        stream.write_all(message).await.unwrap();
        let mut answer = [0; 4];
        stream.read_exact(&mut answer).await.unwrap();
        assert_eq!(&answer, message);
    }
}

#[tokio::test]
async fn grpc_reaches_the_endpoint_as_http2_with_trailers() {
    let bench = Bench::start().await;
    bench.serve(&[echo().await], |ingress, _| annotate(ingress, "backend-protocol", "GRPC"));
    let stream = TcpStream::connect(bench.http).await.unwrap();
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    let request = Request::post("http://grpc.example/hello.Greeter/Hello").header("te", "trailers");
    let request = request.body(Full::new(Bytes::from_static(b"message"))).unwrap();
    let response = sender.send_request(request).await.unwrap().into_body().collect().await.unwrap();
    assert_eq!(response.trailers().unwrap()["grpc-status"], "0");
    let text = String::from_utf8(response.to_bytes().to_vec()).unwrap();
    assert!(text.starts_with("HTTP/2.0 POST http://grpc.example/hello.Greeter/Hello\n"), "{text}");
    assert!(text.ends_with("\n\nmessage"), "{text}");
}

#[tokio::test]
async fn a_request_is_repeated_if_the_endpoint_closes_a_used_connection() {
    let bench = Bench::start().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    bench.serve(&[listener.local_addr().unwrap()], |_, _| {});
    let mut client = TcpStream::connect(bench.http).await.unwrap();
    let request = b"GET /a HTTP/1.1\r\nhost: h\r\nx-own: 1\r\nx-own: 2\r\n\r\n";
    let response = b"HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\ndone";
    client.write_all(request).await.unwrap();
    let (mut first, _) = listener.accept().await.unwrap();
    let sent = read_until(&mut first, "\r\n\r\n").await;
    first.write_all(response).await.unwrap();
    read_until(&mut client, "done").await;
    client.write_all(request).await.unwrap();
    // On a very busy machine the proxy may have closed the idle connection itself.
    if first.read(&mut [0]).await.unwrap() == 1 {
        read_until(&mut first, "\r\n\r\n").await;
    }
    drop(first);
    let (mut second, _) = listener.accept().await.unwrap();
    assert_eq!(read_until(&mut second, "\r\n\r\n").await, sent);
    second.write_all(response).await.unwrap();
    assert!(read_until(&mut client, "done").await.starts_with("HTTP/1.1 200 "));
}
