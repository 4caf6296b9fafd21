//! An API server that gives scripted responses.

use std::collections::VecDeque;

use kube::Client;
use kube::client::Body;
use serde_json::{Value, json};

/// A client whose requests get these responses, in order. Further requests are never answered.
pub fn scripted_client<const N: usize>(responses: [(u16, String); N]) -> Client {
    let mut responses = VecDeque::from(responses);
    let service = tower::service_fn(move |_: http::Request<Body>| {
        let response = responses.pop_front();
        async move {
            let Some((code, body)) = response else { return std::future::pending().await };
            http::Response::builder().status(code).body(Body::from(body.into_bytes()))
        }
    });
    Client::new(service, "default")
}

/// A complete list.
pub fn list(items: &[Value]) -> (u16, String) {
    page(items, "")
}

/// A page of a list, with the token for the next one.
pub fn page(items: &[Value], next: &str) -> (u16, String) {
    let metadata = json!({"resourceVersion": "1", "continue": next});
    (200, json!({"apiVersion": "v1", "kind": "List", "metadata": metadata, "items": items}).to_string())
}

/// A watch that reports these events and is then closed.
pub fn events(events: &[(&str, Value)]) -> (u16, String) {
    let lines: Vec<String> =
        events.iter().map(|(kind, object)| format!(r#"{{"type":"{kind}","object":{object}}}"#)).collect();
    (200, lines.join("\n") + "\n")
}

/// A watch whose resource version is too old, which forces a relist.
pub fn expired() -> (u16, String) {
    events(&[("ERROR", failure(410, "Expired"))])
}

/// The `Status` of a failed request.
pub fn failure(code: u16, reason: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Status", "status": "Failure", "message": reason, "reason": reason, "code": code})
}
