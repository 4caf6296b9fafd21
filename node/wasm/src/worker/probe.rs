//! Recognizes the node's probes, which do not wait behind other requests and do not count as traffic.

use http::header::USER_AGENT;
use http::{HeaderMap, HeaderValue};
use wasm_types::PROBE_HEADER;

/// Beginning of the user agent of a kubelet's probes.
const PROBE_AGENT: &str = "kube-probe/";

/// Whether the unparsed head of an HTTP/1 request has the mark of a probe.
pub(super) fn has_probe_mark(head: &[u8], token: Option<&str>) -> bool {
    String::from_utf8_lossy(head).contains(token.unwrap_or(PROBE_AGENT))
}

/// Whether a request is a probe. Removes the header that marks it.
///
/// Without a token, as under a kubelet, the user agent decides, unless a proxy has forwarded the request.
pub(super) fn take_probe_mark(headers: &mut HeaderMap, token: Option<&str>) -> bool {
    let Some(token) = token else {
        let is_of_node = |agent: &HeaderValue| agent.as_bytes().starts_with(PROBE_AGENT.as_bytes());
        return headers.get(USER_AGENT).is_some_and(is_of_node) && !headers.contains_key("x-forwarded-for");
    };
    headers.remove(PROBE_HEADER).is_some_and(|value| value == token)
}

#[test]
fn a_client_cannot_pose_as_a_probe() {
    let is_probe = |token, headers: &[(&'static str, &'static str)]| {
        let parse = |(name, value): &(&str, &str)| (name.parse().unwrap(), value.parse().unwrap());
        let mut headers: HeaderMap = headers.iter().map(parse).collect();
        let is_probe = take_probe_mark(&mut headers, token);
        assert!(token.is_none() || !headers.contains_key(PROBE_HEADER));
        is_probe
    };
    let agent = ("user-agent", "kube-probe/1.37");

    assert!(is_probe(Some("a"), &[(PROBE_HEADER, "a")]) && is_probe(None, &[agent]));
    assert!(!is_probe(Some("a"), &[agent, (PROBE_HEADER, "b")]) && !is_probe(Some("a"), &[agent]));
    assert!(!is_probe(None, &[agent, ("x-forwarded-for", "192.0.2.1")]));
}
