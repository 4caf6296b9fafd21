//! Filters of HTTPRoutes.

use serde_json::json;
use tokio::net::TcpListener;

use crate::support::{Bench, add_service, assert_response, echo, read_until};

#[tokio::test]
async fn copies_of_requests_go_to_a_second_service() {
    let bench = Bench::start().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mirror = json!({"type": "RequestMirror", "requestMirror": {"backendRef": {"name": "copies", "port": 80}}});
    let rule = json!({"filters": [mirror], "backendRefs": [{"name": "web", "port": 80}]});
    bench.serve_route(&rule, &[echo().await], |objects| {
        add_service(objects, "copies", &[listener.local_addr().unwrap()]);
    });
    let request = "POST /x HTTP/1.1\r\nhost: a.example\r\ncontent-length: 4\r\nconnection: close\r\n\r\nbody";
    assert_response(&bench.exchange(request).await, 200, &["\n\nbody"]);
    let (mut copy, _) = listener.accept().await.unwrap();
    let text = read_until(&mut copy, "\r\n\r\nbody").await;
    assert!(text.starts_with("POST /x HTTP/1.1\r\n"), "{text}");
}

#[tokio::test]
async fn filters_of_a_backend_apply_to_its_requests_alone() {
    let bench = Bench::start().await;
    let endpoint = echo().await;
    let filters = |value: &str| {
        let added = |name: &str| json!({"add": [{"name": name, "value": value}]});
        json!([
            {"type": "RequestHeaderModifier", "requestHeaderModifier": added("x-in")},
            {"type": "ResponseHeaderModifier", "responseHeaderModifier": added("x-out")},
        ])
    };
    let backend =
        |name: &str, weight: u32| json!({"name": "web", "port": 80, "weight": weight, "filters": filters(name)});
    let rule = json!({"filters": filters("rule"), "backendRefs": [backend("unused", 0), backend("chosen", 1)]});
    bench.serve_route(&rule, &[endpoint], |_| {});
    let response = bench.request("GET /", &[]).await;
    assert_response(&response, 200, &["\nx-in: rule\nx-in: chosen\n", "\r\nx-out: rule\r\nx-out: chosen\r\n"]);
    assert!(!response.contains("unused"), "{response}");
    let rule = json!({"backendRefs": [{"name": "web", "port": 80, "filters": [{"type": "ExtensionRef"}]}]});
    bench.serve_route(&rule, &[endpoint], |_| {});
    assert_response(&bench.request("GET /", &[]).await, 500, &["the status of the route"]);
}
