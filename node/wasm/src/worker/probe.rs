//! Recognizes the HTTP probes and hooks of the node.

use http::HeaderMap;
use http::header::USER_AGENT;

/// Whether a request is a probe. Those that a proxy has forwarded are not, whatever their clients claim.
pub(super) fn is_probe(headers: &HeaderMap) -> bool {
    let is_of_node = |agent: &http::HeaderValue| agent.as_bytes().starts_with(b"kube-probe/");
    headers.get(USER_AGENT).is_some_and(is_of_node) && !headers.contains_key("x-forwarded-for")
}
