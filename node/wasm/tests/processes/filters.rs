//! HTTP filters behind the Ingress proxy.

use std::num::NonZeroU32;
use std::sync::atomic::Ordering;
use std::time::Duration;

use http::{HeaderMap, Version};
use http_body_util::BodyExt;
use http_channel::handshake::ProxyKey;
use hyper_util::rt::TokioIo;
use nix::sys::signal::Signal;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use wasm::{Reuse, WorkerSpec};
use wasm_types::FilterCallers;

use crate::http::post;
use crate::load::probe;
use crate::route::{Filter, Relay, Route, Settings, USUAL, chunked, request, run, sized, until};

const SEED: [u8; 32] = [7; 32];
const CHAIN: Settings<'_> = Settings { filters: "filter,filter", ..USUAL };

/// Returns a text that is far larger than all windows and buffers.
fn large() -> String {
    "abcdefg".repeat(600_000)
}

fn require_key(spec: &mut WorkerSpec) {
    let public_key = ProxyKey::from_seed(&SEED).unwrap().public_key().try_into().unwrap();
    spec.filter_callers = Some(FilterCallers { public_key, namespace: "shop".to_owned() });
}

pub(crate) fn unread_bodies_do_not_pass_through_the_worker() {
    let filter = Filter::start(|spec| spec.reuse = Reuse::Requests(NonZeroU32::MAX));
    run(async {
        let relay = Relay::start(filter.address).await;
        let (route, text) = (Route::start(&[relay.address], CHAIN).await, large());
        let length = Some(text.len().into());

        for case in ["", "headers", "echo"] {
            for (body, length) in [(sized(text.clone()), &length), (chunked(text.clone(), None), &None)] {
                let response = route.fetch(request("POST /", case, body)).await;
                let header = |name| response.headers().get(name).cloned();
                assert!(response.status() == 200 && *response.body() == text, "{case}: {:?}", response.headers());
                assert_eq!(header("content-length"), *length, "{case}");
                assert_eq!(header("got-content-length"), length.clone().filter(|_| case != "echo"), "{case}");
                assert_eq!([header("got-x-filter").is_some(), header("x-filter").is_some()], [case == "headers"; 2]);
            }
        }

        let bytes = relay.bytes.load(Ordering::Relaxed);
        assert!(bytes < 32 << 10, "{bytes} bytes have passed");
        assert_eq!(relay.handshakes.load(Ordering::Relaxed), 1);
        assert_eq!(filter.metrics().requests.answered, 10);
    });
    filter.worker.terminate();
    assert_eq!(filter.worker.wait_exit().stderr, "");
}

pub(crate) fn open_streams_hold_no_instance_and_outlast_the_worker() {
    let filter = Filter::start(|spec| spec.concurrency = NonZeroU32::new(2));
    run(async {
        let route = Route::start(&[filter.address], USUAL).await;
        let mut streams = Vec::new();
        for case in ["", "headers"].into_iter().cycle().take(400) {
            let mut body = route.send(request("GET /events", case, sized(""))).await.into_body();
            assert_eq!(body.frame().await.unwrap().unwrap().into_data().unwrap(), "event");
            streams.push(body);
        }
        until(|| filter.metrics().instances == 0).await;

        let (mut upload, body) = http_body_util::Channel::new(1);
        let uploading = route.fetch(request("POST /", "headers", body.boxed()));
        let feeding = async {
            upload.send_data("tea".into()).await.unwrap();
            until(|| route.backend.requests() > streams.len()).await;
            drop(upload);
        };
        assert_eq!(tokio::join!(uploading, feeding).0.body(), "tea");

        filter.worker.terminate();
        assert_eq!(filter.worker.wait_exit().stderr, "");
        route.expect("/", "", 503, "accepts connections").await;
        assert!(streams.iter_mut().all(|body| futures::FutureExt::now_or_never(body.frame()).is_none()));
    });
}

pub(crate) fn one_connection_carries_hundreds_of_waiting_requests() {
    const COUNT: usize = 300;
    let filter = Filter::start(|_| {});
    run(async {
        let relay = Relay::start(filter.address).await;
        let route = Route::start(&[relay.address], USUAL).await;
        let releasing = async {
            until(|| route.backend.requests() == COUNT).await;
            route.expect("/", "deny", 401, "").await;
            route.backend.releases.add_permits(COUNT);
        };
        let requests = (0..COUNT).map(async |number| {
            let response = route.fetch(request("POST /held", "upper", sized(format!("tea {number}")))).await;
            assert_eq!(*response.body(), format!("TEA {number}"));
        });
        tokio::join!(futures::future::join_all(requests), releasing);
        assert_eq!(relay.handshakes.load(Ordering::Relaxed), 1);
    });
}

pub(crate) fn the_span_of_a_filter_is_the_parent_of_the_backend() {
    let collector = format!("http://127.0.0.1:{}", crate::support::reserve_port());
    let filter = Filter::start(|spec| spec.env = vec![("OTEL_EXPORTER_OTLP_ENDPOINT".to_owned(), collector)]);
    run(async {
        let route = Route::start(&[filter.address], USUAL).await;
        let (trace, parent) = ("00-4bf92f3577b34da6a3ce929d0e0e4736", "00f067aa0ba902b7");
        let mut traced = request("GET /", "headers", sized(""));
        traced.headers_mut().insert("traceparent", format!("{trace}-{parent}-01").parse().unwrap());
        let response = route.fetch(traced).await;
        let seen = response.headers()["got-traceparent"].to_str().unwrap();
        assert!(response.body() == "hello" && seen.starts_with(trace) && !seen.contains(parent), "{response:?}");
    });
}

pub(crate) fn bodies_are_changed_as_streams_with_their_trailers() {
    let filter = Filter::start(|_| {});
    run(async {
        let (route, text) = (Route::start(&[filter.address], CHAIN).await, large());
        // This stream stays open, and its guests with it.
        let mut events = route.send(request("GET /events", "upper", sized(""))).await.into_body();
        assert_eq!(events.frame().await.unwrap().unwrap().into_data().unwrap(), "EVENT");

        for (body, has_length) in [(sized(text.clone()), true), (chunked(text.clone(), None), false)] {
            let response = route.fetch(request("POST /", "upper", body)).await;
            assert!(*response.body() == text.to_uppercase(), "{:?}", response.headers());
            assert_eq!(
                ["content-length", "got-content-length"].map(|name| response.headers().contains_key(name)),
                [has_length; 2]
            );
        }

        route.change(&[filter.address], Settings { backend_protocol: "grpc", ..CHAIN });
        let trailers = HeaderMap::from_iter([("grpc-status".parse().unwrap(), 0.into())]);
        for (case, expected) in [("", "tea"), ("headers", "tea"), ("upper", "TEA")] {
            let mut call = request("POST http://shop.example/", case, chunked("tea", Some(trailers.clone())));
            *call.version_mut() = Version::HTTP_2;
            call.headers_mut().insert("te", "trailers".parse().unwrap());
            let response = route.send(call).await;
            assert_eq!(response.headers()["got-te"], "trailers");
            let body = response.collect().await.unwrap();
            assert_eq!(body.trailers(), Some(&trailers), "{case}");
            assert_eq!(body.to_bytes(), expected);
        }

        drop(events);
        until(|| filter.metrics().instances == 0).await;
    });
}

pub(crate) fn heads_upgrades_and_expectations_work() {
    let filter = Filter::start(|_| {});
    run(async {
        let route = Route::start(&[filter.address], USUAL).await;
        for case in ["", "headers", "upper"] {
            let response = route.fetch(request("HEAD /", case, sized(""))).await;
            assert!(response.status() == 200 && response.headers()["content-length"] == "5", "{case}: {response:?}");

            let mut upgrade = request("GET /upgrade", case, sized(""));
            upgrade.headers_mut().insert("connection", "upgrade".parse().unwrap());
            upgrade.headers_mut().insert("upgrade", "echo".parse().unwrap());
            let mut tunnel = TokioIo::new(hyper::upgrade::on(route.send(upgrade).await).await.unwrap());
            tunnel.write_u8(7).await.unwrap();
            assert_eq!(tunnel.read_u8().await.unwrap(), 7);
        }

        // A client is asked for its body only if somebody reads it.
        for (case, status) in [("", "HTTP/1.1 100"), ("upper", "HTTP/1.1 100"), ("deny", "HTTP/1.1 401")] {
            let mut client = route.connect().await;
            let head = format!(
                "POST / HTTP/1.1\r\nhost: h\r\nx-case: {case}\r\nexpect: 100-continue\r\ncontent-length: 3\r\n\r\n"
            );
            client.write_all(head.as_bytes()).await.unwrap();
            let mut start = [0; 12];
            client.read_exact(&mut start).await.unwrap();
            assert_eq!(start, status.as_bytes(), "{case}");
        }
    });
}

pub(crate) fn failures_have_their_statuses() {
    let filter = Filter::start(|_| {});
    run(async {
        let route = Route::start(&[filter.address], USUAL).await;
        route.expect("/", "deny", 401, "").await;
        route.expect("/", "trap", 500, "").await;
        assert_eq!(route.backend.requests(), 0);
        route.expect("/", "8", 200, "hello").await;
        route.expect("/", "9", 502, "more than 8 times").await;
        assert_eq!(route.backend.requests(), 16);
        route.expect("/", "length", 502, "Content-Length").await;

        route.change(&[filter.address], Settings { option: Some(("proxy-body-size", "1k")), ..USUAL });
        for case in ["", "headers", "upper"] {
            assert_eq!(
                route.fetch(request("POST /", case, chunked(vec![0; 2000], None))).await.status(),
                413,
                "{case}"
            );
        }

        let closed = ([127, 0, 0, 1], crate::support::reserve_port()).into();
        route.change(&[filter.address], Settings { backend: Some(closed), ..USUAL });
        let response = route.fetch(request("GET /", "headers", sized(""))).await;
        assert!(response.status() == 503 && response.headers()["x-filter"] == "out", "{response:?}");

        for (endpoints, status, text) in
            [(&[][..], 503, "no endpoint"), (&[route.backend_address], 502, "middleware world")]
        {
            route.change(endpoints, USUAL);
            route.expect("/", "", status, text).await;
        }
        until(|| filter.metrics().instances == 0).await;
    });
}

pub(crate) fn a_worker_that_is_late_hangs_or_dies_fails_its_requests() {
    let hasty = Filter::start(|spec| spec.request_timeout = Some(Duration::from_millis(100)));
    let filter = Filter::start(|_| {});
    run(async {
        let route = Route::start(&[hasty.address], USUAL).await;
        route.expect("/held", "", 504, "the guest did not respond").await;

        let route = Route::start(&[filter.address], USUAL).await;
        route.expect("/", "", 200, "hello").await;
        route.change(&[filter.address], Settings { option: Some(("proxy-read-timeout", "1")), ..USUAL });
        filter.worker.signal(Signal::SIGSTOP);
        route.expect("/", "", 504, "the endpoint did not respond").await;
        route.expect("/", "", 504, "handshake").await;
        filter.worker.signal(Signal::SIGCONT);
        assert_eq!(route.backend.requests(), 1);

        route.change(&[filter.address], USUAL);
        let killing = async {
            until(|| route.backend.requests() == 2).await;
            filter.worker.signal(Signal::SIGKILL);
        };
        tokio::join!(route.expect("/held", "", 502, "closed the connection"), killing);
    });
}

pub(crate) fn a_worker_is_replaced_without_a_failed_request() {
    let (old, new) = (Filter::start(|_| {}), Filter::start(|_| {}));
    run(async {
        let route = Route::start(&[old.address], USUAL).await;
        let replacing = async {
            until(|| route.backend.requests() == 1).await;
            // The proxy never learns that the old worker stops.
            route.change(&[old.address, new.address], USUAL);
            old.worker.terminate();
            while std::net::TcpStream::connect(old.address).is_ok() {
                route.expect("/", "", 200, "hello").await;
            }
            for _ in 0..20 {
                assert_eq!(route.fetch(request("POST /", "upper", sized("tea"))).await.body(), "TEA");
            }
            route.backend.releases.add_permits(1);
        };
        tokio::join!(route.expect("/held", "upper", 200, "HELLO"), replacing);
        assert_eq!(old.worker.wait_exit().stderr, "");
    });
}

pub(crate) fn only_the_proxy_can_call_a_filter() {
    let filter = Filter::start(require_key);
    run(async {
        let route = Route::start(&[filter.address], USUAL).await;
        route.expect("/", "", 502, "has no key").await;
        route.proxy.set_filter_keys(&[[8; 32], [9; 32]]).unwrap();
        route.expect("/", "", 502, "signature").await;
        // After a rotation, the worker has the second key.
        route.proxy.set_filter_keys(&[[8; 32], SEED]).unwrap();
        route.expect("/", "", 200, "hello").await;

        route.change(&[filter.address], Settings { namespace: "other", ..USUAL });
        route.expect("/", "", 502, "signature").await;
        route.change(&[Relay::start(filter.address).await.address], USUAL);
        route.expect("/", "", 502, "another cluster, namespace or address").await;
        assert_eq!((route.backend.requests(), filter.metrics().instances_made), (1, 1));
    });

    assert_eq!(post(filter.address.port(), "/", "").0, 403);
    assert_eq!(probe(filter.address.port()), 500, "a probe runs the guest, without a next handler");
    filter.worker.wait_for_stderr("refused a call of the filter from 127.0.0.1: the caller has no key");
}

pub(crate) fn a_client_of_the_proxy_cannot_pose_as_the_proxy() {
    let filter = Filter::start(|_| {});
    run(async {
        let route = Route::start(&[], Settings { filters: "", backend: Some(filter.address), ..USUAL }).await;
        let mut message = request("GET /", "headers", sized(""));
        message.headers_mut().insert("bireme-filter-v1", "request GET http://shop.example/".parse().unwrap());
        let response = route.fetch(message).await;
        assert!(response.status() == 500 && !response.headers().contains_key("x-filter"), "{response:?}");

        let mut client = route.connect().await;
        client.write_all(http_channel::handshake::REQUEST).await.unwrap();
        let mut start = [0; 12];
        client.read_exact(&mut start).await.unwrap();
        assert_eq!(&start, b"HTTP/1.1 500");
    });
}

pub(crate) fn a_request_only_filter_decides_before_the_backend_gets_anything() {
    let filter = Filter::start(|_| {});
    run(async {
        let route = Route::start(&[filter.address], Settings { request_only: Some("filter"), ..CHAIN }).await;
        let text = large();
        for body in [sized(text.clone()), chunked(text.clone(), None)] {
            let response = route.fetch(request("POST /", "", body)).await;
            assert!(response.status() == 200 && *response.body() == text, "{:?}", response.headers());
            assert!(
                response.headers().keys().all(|name| !name.as_str().contains("bireme")),
                "{:?}",
                response.headers()
            );
        }
        assert_eq!(route.fetch(request("POST /", "upper", sized("tea"))).await.body(), "TEA");

        // The filter is done while the backend still works.
        let before = route.backend.requests();
        let held = async {
            until(|| route.backend.requests() > before && filter.metrics().requests.answered == 8).await;
            route.backend.releases.add_permits(1);
        };
        tokio::join!(route.expect("/held", "", 200, "hello"), held);

        for (case, status) in [("deny", 401), ("trap", 500), ("headers", 500), ("2", 500)] {
            route.expect("/", case, status, "").await;
        }
        assert_eq!(route.backend.requests(), before + 1);
        filter.worker.wait_for_stderr("a request-only filter has changed its response");

        // A client cannot keep a filter from seeing the response.
        route.change(&[filter.address], USUAL);
        let mut forged = request("GET /", "headers", sized(""));
        forged.headers_mut().insert("bireme-filter-request-only", 1.into());
        assert_eq!(route.fetch(forged).await.headers()["x-filter"], "out");
    });
}
