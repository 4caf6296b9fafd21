//! HTTP responses: errors, plain text, and JSON that is streamed in chunks and compressed if the client accepts that.
//!
//! All errors become a `Status` first, and only this module turns a `Status` into HTTP.

use std::io::Write as _;

use api::status::Status;
use axum::body::Body;
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http::header::{ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_TYPE, RETRY_AFTER, VARY, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderMap, HeaderValue, Response, StatusCode};

use crate::audit;

/// Smallest response that is compressed, in bytes; as kube-apiserver.
const GZIP_FROM: usize = 128 << 10;

/// An HTTP response.
pub(crate) type Reply = Response<Body>;

/// Streams chunks as they are built. Small responses are sent at once, large ones compressed if the client accepts
/// that.
pub(crate) fn stream(
    mut chunks: impl Iterator<Item = std::io::Result<Vec<u8>>> + Send + 'static,
    headers: &HeaderMap,
) -> Reply {
    let mut beginning = Vec::new();
    while beginning.len() < GZIP_FROM {
        match chunks.next() {
            Some(Ok(chunk)) => beginning.extend_from_slice(&chunk),
            // An object is damaged: return an error instead of an incomplete list.
            Some(Err(failure)) => return error(&Status::internal(failure)),
            None => return json_response(Body::from(beginning)),
        }
    }
    let compress = compresses(beginning.len(), headers);
    let chunks = std::iter::once(Ok(beginning)).chain(chunks);
    if !compress {
        return json_response(Body::from_stream(futures::stream::iter(chunks.map(|chunk| chunk.map(Bytes::from)))));
    }
    let mut reply = json_response(Body::from_stream(futures::stream::iter(gzip(chunks))));
    set_gzip_headers(reply.headers_mut());
    reply
}

/// Whether a response of this length is compressed for a client with these headers.
pub(crate) fn compresses(length: usize, headers: &HeaderMap) -> bool {
    let accepts_gzip = |value: &HeaderValue| value.to_str().is_ok_and(|value| value.contains("gzip"));
    length >= GZIP_FROM && headers.get(ACCEPT_ENCODING).is_some_and(accepts_gzip)
}

/// Sets the headers of a compressed response.
pub(crate) fn set_gzip_headers(headers: &mut HeaderMap) {
    headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    let is_listed =
        headers.get_all(VARY).iter().any(|value| value.to_str().is_ok_and(|value| value.contains("Accept-Encoding")));
    if !is_listed {
        headers.append(VARY, HeaderValue::from_static("Accept-Encoding"));
    }
}

fn gzip(
    mut chunks: impl Iterator<Item = std::io::Result<Vec<u8>>> + Send,
) -> impl Iterator<Item = std::io::Result<Bytes>> + Send {
    let mut encoder = Some(GzEncoder::new(Vec::new(), Compression::fast()));
    std::iter::from_fn(move || {
        let writer = encoder.as_mut()?;
        match chunks.next() {
            Some(Ok(chunk)) => {
                if let Err(error) = writer.write_all(&chunk) {
                    return Some(Err(error));
                }
                Some(Ok(std::mem::take(writer.get_mut()).into()))
            }
            Some(Err(error)) => {
                encoder = None;
                Some(Err(error))
            }
            None => encoder.take().map(|encoder| encoder.finish().map(Bytes::from)),
        }
    })
}

/// A response with a complete JSON text.
pub(crate) fn json(body: Vec<u8>, headers: &HeaderMap) -> Reply {
    stream(std::iter::once(Ok(body)), headers)
}

fn json_response(body: Body) -> Reply {
    let mut reply = Response::new(body);
    reply.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    reply
}

/// The response for an error.
pub(crate) fn error(status: &Status) -> Reply {
    let body = serde_json::to_vec(status).unwrap_or_else(|_| b"{\"kind\":\"Status\",\"status\":\"Failure\"}".to_vec());
    let mut response = Response::new(Body::from(body));
    *response.status_mut() = StatusCode::from_u16(status.code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    let retry_after = status.details.as_ref().map_or(0, |details| details.retry_after_seconds);
    if retry_after > 0 {
        headers.insert(RETRY_AFTER, HeaderValue::from(retry_after));
    }
    response
}

/// The response for an authorization error, which also forbids content sniffing.
pub(crate) fn forbidden(status: &Status) -> Reply {
    audit::forbidden();
    let mut response = error(status);
    response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

/// 429 without a seat in the fair queue. Plain text, because kube-apiserver sends it before it looks at `Accept`.
pub(crate) fn too_many_requests() -> Reply {
    let body = "Too many requests, please try again later.\n";
    let mut reply = plain_text(StatusCode::TOO_MANY_REQUESTS, body);
    reply.headers_mut().insert(RETRY_AFTER, HeaderValue::from(1));
    reply
}

/// A plain text response.
pub(crate) fn plain_text(code: StatusCode, body: impl Into<Body>) -> Reply {
    let mut reply = Response::new(body.into());
    *reply.status_mut() = code;
    let headers = reply.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    reply
}

/// 404 for a non-resource URL.
pub(crate) fn not_found_text() -> Reply {
    plain_text(StatusCode::NOT_FOUND, "404 page not found\n")
}
