//! Version 1 of the protocol, which release 0.2.0 speaks. An HTTP/2 connection carries one exchange at a time:
//!
//! ```text
//! proxy ── stream 1, request:  the client's request ──────> worker
//! proxy <─ stream 1, response: the request for the backend ─ worker    (or the final response)
//! proxy ── stream 2, request:  the backend's response ─────> worker
//! proxy <─ stream 2, response: the final response ────────── worker    (or another request)
//! ```
//!
//! Each message keeps its own headers, body and trailers. One further header has its kind and its start line.
//! Closing the connection cancels the exchange.

use http::header::{CONTENT_LENGTH, HOST};
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response};

use crate::Head;

/// The header with `request METHOD URI`, or with `response STATUS` and an optional content length. Its name has the
/// version of the protocol.
const START_LINE: HeaderName = HeaderName::from_static("bireme-filter-v1");

/// Headers that do not describe a message of this protocol.
#[derive(Debug, thiserror::Error)]
#[error("the header {START_LINE} is missing or invalid")]
pub struct InvalidHead;

/// Returns the headers that carry a head.
#[must_use]
pub fn encode(head: Head) -> HeaderMap {
    let (line, mut headers) = match head {
        Head::Request(mut head) => {
            head.headers.remove(HOST);
            (format!("request {} {}", head.method, head.uri), head.headers)
        }
        Head::Response(mut head) => {
            // The response to a HEAD request has a length without a body, which HTTP/2 would refuse in a request.
            let length = head.headers.remove(CONTENT_LENGTH);
            let length = length.and_then(|length| length.to_str().ok()?.parse::<u64>().ok());
            let length = length.map(|length| format!(" {length}")).unwrap_or_default();
            (format!("response {}{length}", head.status.as_u16()), head.headers)
        }
    };

    // This replaces any value that a client, a filter or a backend has set. An empty one fails at the receiver.
    headers.insert(START_LINE, HeaderValue::from_bytes(line.as_bytes()).unwrap_or(HeaderValue::from_static("")));
    headers
}

/// Whether headers claim to carry a head.
#[must_use]
pub fn is_in(headers: &HeaderMap) -> bool {
    headers.contains_key(START_LINE)
}

/// Keeps a request from counting as a message of this version, or as the handshake of the next one.
pub fn remove_from(headers: &mut HeaderMap) {
    headers.remove(START_LINE);
}

/// Reads the head from the headers that carry it.
///
/// # Errors
/// If the sender does not speak this protocol.
pub fn decode(mut headers: HeaderMap) -> Result<Head, InvalidHead> {
    let line = headers.remove(START_LINE).ok_or(InvalidHead)?;
    let mut words = line.as_bytes().splitn(3, |byte| *byte == b' ');

    match (words.next(), words.next(), words.next()) {
        (Some(b"request"), Some(method), Some(uri)) => {
            let request = Request::builder().method(method).uri(uri).body(()).map_err(|_| InvalidHead)?;
            let (mut head, ()) = request.into_parts();
            head.headers = headers;
            head.uri.authority().is_some().then_some(Head::Request(head)).ok_or(InvalidHead)
        }
        (Some(b"response"), Some(status), length) => {
            let (mut head, ()) = Response::builder().status(status).body(()).map_err(|_| InvalidHead)?.into_parts();
            headers.remove(CONTENT_LENGTH);
            headers.extend(length.and_then(|length| Some((CONTENT_LENGTH, HeaderValue::from_bytes(length).ok()?))));
            head.headers = headers;
            Ok(Head::Response(head))
        }
        _ => Err(InvalidHead),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_cannot_pose_as_a_backend() {
        let request = Request::patch("https://shop.example:8443/a%20b?c=d").header(START_LINE, "response 200");
        let (head, ()) = request.header("x-user", "a").body(()).unwrap().into_parts();

        let Head::Request(head) = decode(encode(Head::Request(head))).unwrap() else { panic!("a response") };
        assert_eq!(format!("{} {}", head.method, head.uri), "PATCH https://shop.example:8443/a%20b?c=d");
        assert_eq!(head.headers.keys().collect::<Vec<_>>(), ["x-user"]);
    }

    #[test]
    fn the_length_of_a_response_is_not_that_of_its_stream() {
        let (head, ()) = Response::builder().status(304).header(CONTENT_LENGTH, 7).body(()).unwrap().into_parts();
        let mut headers = encode(Head::Response(head));
        assert_eq!(headers.insert(CONTENT_LENGTH, 0.into()), None);

        let Head::Response(head) = decode(headers).unwrap() else { panic!("a request") };
        assert_eq!((head.status.as_u16(), &head.headers[CONTENT_LENGTH]), (304, &7.into()));
    }

    #[test]
    fn other_headers_are_refused() {
        assert!(decode(HeaderMap::new()).is_err());
        for line in ["", "request GET", "request GET /relative", "response", "response 1000", "other 200"] {
            assert!(decode(HeaderMap::from_iter([(START_LINE, line.parse().unwrap())])).is_err(), "{line}");
        }
    }
}
