//! OpenTelemetry spans of requests.

use std::convert::Infallible;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use bytes::Bytes;
use http::request::Parts;
use http_body_util::{BodyExt, Empty};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;

use crate::http::{post_with_headers, serve, upstream_server};

const TIMEOUT: Duration = Duration::from_secs(60);
pub(crate) const TRACE_ID: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
pub(crate) const PARENT_ID: &str = "00f067aa0ba902b7";

/// The fields of an `ExportTraceServiceRequest` that the tests read.
#[derive(prost::Message)]
struct Export {
    #[prost(message, required, tag = "1")]
    resource: ResourceSpans,
}

#[derive(prost::Message)]
struct ResourceSpans {
    #[prost(message, required, tag = "2")]
    scope: ScopeSpans,
}

#[derive(prost::Message)]
struct ScopeSpans {
    #[prost(message, repeated, tag = "2")]
    spans: Vec<Span>,
}

#[derive(prost::Message)]
struct Span {
    #[prost(bytes = "vec", tag = "1")]
    trace: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    id: Vec<u8>,
    #[prost(bytes = "vec", tag = "4")]
    parent: Vec<u8>,
    #[prost(string, tag = "5")]
    name: String,
    #[prost(int32, tag = "6")]
    kind: i32,
}

/// Starts a server that responds to every export with a status and a header; returns its port and the requests.
pub(crate) fn collector(status: u16, header: (&'static str, u16)) -> (u16, Receiver<(Parts, Bytes)>) {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let port = listener.local_addr().unwrap().port();
    let (sender, requests) = channel();
    let service = service_fn(move |request: http::Request<Incoming>| {
        let sender = sender.clone();
        async move {
            let (head, body) = request.into_parts();
            sender.send((head, body.collect().await.unwrap().to_bytes())).unwrap();
            Ok::<_, Infallible>(
                http::Response::builder()
                    .status(status)
                    .header(header.0, header.1)
                    .body(Empty::<Bytes>::new())
                    .unwrap(),
            )
        }
    });

    std::thread::spawn(move || {
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
            let listener = tokio::net::TcpListener::from_std(listener).unwrap();
            while let Ok((stream, _)) = listener.accept().await {
                let (builder, service) = (auto::Builder::new(TokioExecutor::new()), service.clone());
                tokio::spawn(async move { builder.serve_connection(TokioIo::new(stream), service).await });
            }
        });
    });
    (port, requests)
}

/// Checks the spans of one request that causes another. They are exported after `delay` milliseconds, or else when the
/// container stops.
fn check(protocol: &str, path: &str, prefix_length: usize, delay: Option<&str>) {
    let (collector_port, exports) = collector(200, ("grpc-status", 0));
    let (request_sender, requests) = channel();
    let (respond, responses) = channel();
    respond.send(()).unwrap();
    let port = upstream_server(request_sender, responses);
    let server = serve(|spec| {
        spec.grants.outgoing_hosts = vec![format!("127.0.0.1:{port}")];
        let env = [
            ("OTEL_EXPORTER_OTLP_ENDPOINT", &*format!("http://127.0.0.1:{collector_port}")),
            ("OTEL_EXPORTER_OTLP_PROTOCOL", protocol),
            ("OTEL_EXPORTER_OTLP_HEADERS", "tenant=shop"),
            ("OTEL_BSP_SCHEDULE_DELAY", delay.unwrap_or("3600000")),
        ];
        spec.env = env.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    });

    let parent = |flags| format!("traceparent: 00-{TRACE_ID}-{PARENT_ID}-{flags}\r\n");
    assert_eq!(post_with_headers(server.port, "/unsampled", &parent("00"), "").0, 200);
    assert_eq!(post_with_headers(server.port, &format!("/call?127.0.0.1:{port}"), &parent("01"), "").1, "status 203");
    if delay.is_none() {
        server.worker.terminate();
    }

    let mut spans = Vec::new();
    while spans.len() < 2 {
        let (head, body) = exports.recv_timeout(TIMEOUT).unwrap();
        assert_eq!((head.uri.path(), head.headers["tenant"].to_str().unwrap()), (path, "shop"));
        spans.extend(<Export as prost::Message>::decode(&body[prefix_length..]).unwrap().resource.scope.spans);
    }
    let [client_span, server_span] = spans.as_slice() else { panic!("{spans:?}") };
    assert_eq!((&*server_span.name, server_span.kind, &*client_span.name, client_span.kind), ("POST", 2, "GET", 3));
    assert!(spans.iter().all(|span| hex::encode(&span.trace) == TRACE_ID), "{spans:?}");
    assert_eq!(hex::encode(&server_span.parent), PARENT_ID);
    assert_eq!(client_span.parent, server_span.id);
    let head = requests.recv().unwrap();
    assert!(head.contains(&format!("traceparent: 00-{TRACE_ID}-{}-01", hex::encode(&client_span.id))), "{head}");
}

pub(crate) fn spans_are_exported_in_batches_over_http() {
    check("http/protobuf", "/v1/traces", 0, Some("1"));
}

pub(crate) fn spans_are_flushed_at_shutdown_over_grpc() {
    check("grpc", "/opentelemetry.proto.collector.trace.v1.TraceService/Export", 5, None);
}

pub(crate) fn nothing_is_exported_during_the_pause_that_a_collector_asks_for() {
    let (port, exports) = collector(429, ("retry-after", 300));
    let server = serve(|spec| {
        let endpoint = format!("http://127.0.0.1:{port}");
        let env = [
            ("OTEL_EXPORTER_OTLP_ENDPOINT", &*endpoint),
            ("OTEL_EXPORTER_OTLP_TIMEOUT", "300000"),
            ("OTEL_BSP_SCHEDULE_DELAY", "1"),
        ];
        spec.env = env.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    });
    assert_eq!(post_with_headers(server.port, "/", "", "").0, 200);
    exports.recv_timeout(TIMEOUT).unwrap();

    // The last flush takes longer than the usual delay of a retry.
    server.worker.terminate();
    server.worker.wait_exit();
    assert!(exports.try_recv().is_err());
}
