//! An HTTP GET with or without TLS, which follows redirects on the same host.

use std::pin::pin;

use ::http::{HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode, Uri, header};
use http_body_util::{BodyExt, Limited};
use http_util::connection::{self, Body, Stream};
use hyper::body::Incoming;

use super::handler::HttpGet;
use crate::dial::{self, Target};

/// Most redirects, as in Go's client.
const REDIRECTS_MAX: usize = 10;
/// Largest part of a body that is kept, in bytes, as in the kubelet.
const BODY_MAX: usize = 10 << 10;

/// Response of a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct HttpResponse {
    pub(super) status: u16,
    /// Beginning of the body of a redirect to another host; empty otherwise.
    pub(super) body: String,
}

/// A failed GET.
#[derive(Debug, thiserror::Error)]
#[error("Get \"{url}\": {why}")]
pub(super) struct GetError {
    url: String,
    why: String,
}

impl GetError {
    /// Whether the server answered a TLS client in plain HTTP.
    pub(super) fn is_plain_http(&self) -> bool {
        self.why == dial::PLAIN_HTTP
    }
}

/// Error of a GET that timed out, in the words of Go's client.
pub(super) fn timed_out(get: &HttpGet, target: &Target) -> String {
    let why = "context deadline exceeded (Client.Timeout exceeded while awaiting headers)".to_owned();
    GetError { url: url(get.tls, &target.to_string(), &get.path), why }.to_string()
}

fn url(tls: bool, authority: &str, path: &str) -> String {
    format!("{}://{authority}{path}", if tls { "https" } else { "http" })
}

/// The URL of one request.
struct Destination {
    tls: bool,
    target: Target,
    path: String,
}

/// Sends a GET, with `agent` as user agent unless the headers name another.
///
/// # Errors
/// If there is no response.
pub(super) async fn get(get: &HttpGet, target: Target, agent: &str) -> Result<HttpResponse, GetError> {
    let mut destination = Destination { tls: get.tls, target, path: get.path.clone() };
    for _ in 0..=REDIRECTS_MAX {
        let failed = |why: String| GetError {
            url: url(destination.tls, &destination.target.to_string(), &destination.path),
            why,
        };
        let request = request(get, &destination, agent).map_err(failed)?;
        let stream = dial::tcp(&destination.target).await.map_err(failed)?;
        let response = if destination.tls {
            let stream = dial::tls(&destination.target, stream).await.map_err(failed)?;
            send(Box::new(stream), request).await
        } else {
            send(Box::new(stream), request).await
        };
        let (status, location, body) = response.map_err(failed)?;
        match location
            .filter(|_| status.is_redirection())
            .and_then(|location| redirect_destination(&destination, &location))
        {
            Some(redirect) => destination = redirect,
            None => return Ok(HttpResponse { status: status.as_u16(), body }),
        }
    }
    let why = format!("stopped after {REDIRECTS_MAX} redirects");
    Err(GetError { url: url(destination.tls, &destination.target.to_string(), &destination.path), why })
}

/// Destination of a redirect on the same host; `None` for other hosts.
fn redirect_destination(from: &Destination, location: &str) -> Option<Destination> {
    let uri: Uri = location.parse().ok()?;
    let path = uri.path_and_query().map_or_else(|| "/".to_owned(), ToString::to_string);
    let Some(host) = uri.host() else {
        return Some(Destination { tls: from.tls, target: from.target.clone(), path });
    };
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let tls = uri.scheme_str().map_or(from.tls, |scheme| scheme == "https");
    let port = uri.port_u16().unwrap_or(if tls { 443 } else { 80 });
    (host == from.target.host).then(|| Destination { tls, target: Target { host: host.to_owned(), port }, path })
}

fn request(get: &HttpGet, destination: &Destination, agent: &str) -> Result<Request<Body>, String> {
    let mut headers = HeaderMap::new();
    for (name, value) in &get.headers {
        let name: HeaderName = name.parse().map_err(|error| format!("header {name:?}: {error}"))?;
        // Also of letters beyond ASCII.
        let value = HeaderValue::from_bytes(value.as_bytes()).map_err(|error| format!("header {name}: {error}"))?;
        // Only the first Host header counts, and an empty one names the default; others may occur several times.
        if name != header::HOST || !(value.is_empty() || headers.contains_key(&name)) {
            headers.append(name, value);
        }
    }
    let defaults = [
        (header::HOST, destination.target.to_string()),
        (header::USER_AGENT, agent.to_owned()),
        (header::ACCEPT, "*/*".to_owned()),
        (header::CONNECTION, "close".to_owned()),
    ];
    for (name, value) in defaults {
        if !headers.contains_key(&name) {
            headers.insert(name, value.parse().map_err(|error| format!("{value:?}: {error}"))?);
        }
    }
    // An empty value removes the header.
    for name in [header::USER_AGENT, header::ACCEPT] {
        if headers.get(&name).is_some_and(HeaderValue::is_empty) {
            headers.remove(name);
        }
    }
    let mut request = Request::get(&destination.path).body(Body::default()).map_err(|error| error.to_string())?;
    *request.headers_mut() = headers;
    Ok(request)
}

type ResponseParts = (StatusCode, Option<String>, String);

async fn send(stream: Stream, request: Request<Body>) -> Result<ResponseParts, String> {
    let handshake = connection::handshake(stream).await;
    let (mut sender, connection) = handshake.map_err(|error| error.to_string())?;
    let mut response = pin!(async {
        let response = sender.send_request(request).await.map_err(|error| error.to_string())?;
        Ok::<_, String>(read_response(response).await)
    });
    // The connection makes progress only while its response is read.
    tokio::select! {
        response = &mut response => response,
        // A server that closes at once ends the connection while its response is still on the way.
        ended = connection => match ended {
            Ok(()) => response.await.map_err(|_| "EOF".to_owned()),
            Err(error) => Err(error.to_string()),
        },
    }
}

async fn read_response(response: Response<Incoming>) -> ResponseParts {
    let status = response.status();
    let location =
        response.headers().get(header::LOCATION).and_then(|value| value.to_str().ok()).map(ToOwned::to_owned);
    if !status.is_redirection() {
        return (status, None, String::new());
    }
    // An unreadable body is left out: the status counts.
    let body = Limited::new(response.into_body(), BODY_MAX).collect().await.map(|body| body.to_bytes());
    (status, location, body.map(|body| String::from_utf8_lossy(&body).into_owned()).unwrap_or_default())
}
