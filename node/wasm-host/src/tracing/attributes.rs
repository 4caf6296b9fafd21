//! Names and attributes of spans, by OpenTelemetry's semantic conventions for HTTP.

use http::header::{HOST, USER_AGENT};
use http::uri::Authority;
use http::{HeaderMap, Method, Request, Version};

use super::otlp::{KeyValue, MAX_VALUE_LENGTH};
use crate::outgoing::{TRACESTATE, Target, without_brackets};

/// Methods that may appear in a span's name. Clients can invent any number of others.
const KNOWN_METHODS: [&str; 9] = ["CONNECT", "DELETE", "GET", "HEAD", "OPTIONS", "PATCH", "POST", "PUT", "TRACE"];

pub(super) fn span_name(method: &Method) -> &str {
    if KNOWN_METHODS.contains(&method.as_str()) { method.as_str() } else { "HTTP" }
}

pub(super) fn of_server_request<B>(request: &Request<B>) -> Vec<KeyValue> {
    let (uri, headers) = (request.uri(), request.headers());
    let mut attributes = of_method(request.method());
    attributes.push(KeyValue::string("url.scheme", uri.scheme_str().unwrap_or("http")));
    attributes.push(KeyValue::string("url.path", uri.path()));
    attributes.extend(uri.query().map(|query| KeyValue::string("url.query", &redact(query))));
    attributes.push(protocol_version(request.version()));

    let host = || Authority::try_from(headers.get(HOST)?.as_bytes()).ok();
    if let Some(authority) = uri.authority().cloned().or_else(host) {
        attributes.push(KeyValue::string("server.address", without_brackets(authority.host())));
        attributes.extend(authority.port_u16().map(|port| KeyValue::integer("server.port", port)));
    }
    let user_agent = headers.get(USER_AGENT).and_then(|value| value.to_str().ok());
    attributes.extend(user_agent.map(|value| KeyValue::string("user_agent.original", value)));
    attributes
}

pub(super) fn of_client_request<B>(request: &Request<B>, target: &Target) -> Vec<KeyValue> {
    let uri = request.uri();
    let port = uri.port().map(|port| format!(":{port}")).unwrap_or_default();
    let query = uri.query().map(|query| format!("?{}", redact(query))).unwrap_or_default();
    // Built from its parts, which leaves out a user and password.
    let url = format!("{}://{}{port}{}{query}", uri.scheme_str().unwrap_or("http"), target.host, uri.path());

    let mut attributes = of_method(request.method());
    attributes.push(KeyValue::string("url.full", &url));
    attributes.push(KeyValue::string("server.address", without_brackets(&target.host)));
    attributes.push(KeyValue::integer("server.port", target.port));
    attributes
}

pub(super) fn protocol_version(version: Version) -> KeyValue {
    let version = match version {
        Version::HTTP_10 => "1.0",
        Version::HTTP_2 => "2",
        _ => "1.1",
    };
    KeyValue::string("network.protocol.version", version)
}

/// Returns the `tracestate` headers as one list; an empty one if it is too long.
pub(super) fn trace_state(headers: &HeaderMap) -> String {
    let parts: Vec<&str> = headers.get_all(TRACESTATE).iter().filter_map(|value| value.to_str().ok()).collect();
    Some(parts.join(",")).filter(|state| state.len() <= MAX_VALUE_LENGTH).unwrap_or_default()
}

fn of_method(method: &Method) -> Vec<KeyValue> {
    const KEY: &str = "http.request.method";
    if KNOWN_METHODS.contains(&method.as_str()) {
        return vec![KeyValue::string(KEY, method.as_str())];
    }
    vec![KeyValue::string(KEY, "_OTHER"), KeyValue::string("http.request.method_original", method.as_str())]
}

/// Replaces the values in a query, because they are often tokens or signatures.
fn redact(query: &str) -> String {
    let redact = |parameter: &str| match parameter.split_once('=') {
        Some((name, _)) => format!("{name}=REDACTED"),
        None => "REDACTED".to_owned(),
    };
    query.split('&').take(MAX_VALUE_LENGTH).map(redact).collect::<Vec<_>>().join("&")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_have_no_credentials() {
        let request = Request::builder().method("PURGE").uri("https://me:secret@[::1]/a?key=secret&secret").body(());
        let request = request.unwrap();
        let expected = [
            KeyValue::string("http.request.method", "_OTHER"),
            KeyValue::string("http.request.method_original", "PURGE"),
            KeyValue::string("url.full", "https://[::1]/a?key=REDACTED&REDACTED"),
            KeyValue::string("server.address", "::1"),
            KeyValue::integer("server.port", 443),
        ];
        assert_eq!(of_client_request(&request, &Target::of(request.uri()).unwrap()), expected);
        assert_eq!(span_name(request.method()), "HTTP");
        assert!(!format!("{:?}", of_server_request(&request)).contains("secret"));
    }
}
