//! Exchanges with a server, which consist of one request and one response.
//!
//! Both ends see the messages as they would with HTTP/1.1: a request has a path and the header `Host`, and a body has the
//! length that its `Content-Length` declares.

use std::future::poll_fn;

use bytes::Bytes;
use http::header::{CONTENT_LENGTH, HOST, TRANSFER_ENCODING, UPGRADE};
use http::uri::Authority;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Uri};
use http_body::Body;

use crate::body::IncomingBody;
use crate::exchange::{Content, Exchange, ExchangeError, Received};
use crate::frame::ProtocolError;
use crate::message::Head;

/// Maximum number of bytes of a request's body that travel with its head. They take the server's memory while it waits.
pub const REQUEST_PREFIX_MAX: usize = 16 << 10;
/// The same for a response.
const RESPONSE_PREFIX_MAX: usize = 64 << 10;

/// Whether a request can use a channel: it names a host and a path, and does not take over its connection.
pub fn is_supported<B>(request: &Request<B>) -> bool {
    let mut hosts = request.headers().get_all(HOST).iter();
    let has_host = match (hosts.next(), hosts.next()) {
        (Some(host), None) => Authority::try_from(host.as_bytes()).is_ok(),
        (None, _) => request.uri().authority().is_some(),
        (Some(_), Some(_)) => false,
    };
    has_host
        && request.uri().path().starts_with('/')
        && request.method() != Method::CONNECT
        && !request.headers().contains_key(UPGRADE)
}

/// Whether a request's body is sent. A guest's body never has a known length, and a server must not wait for that of a
/// `GET` request.
pub fn has_body<B: Body>(request: &Request<B>) -> bool {
    let is_declared = request.body().size_hint().exact().is_some()
        || [CONTENT_LENGTH, TRANSFER_ENCODING].iter().any(|name| request.headers().contains_key(name));
    !request.body().is_end_stream() && (is_declared || !matches!(*request.method(), Method::GET | Method::HEAD))
}

/// Returns the length that the fields `Content-Length` declare, if there are any.
///
/// # Errors
/// If one is no number, or they differ.
pub fn declared_length(headers: &HeaderMap) -> Result<Option<u64>, ExchangeError> {
    let mut values = headers.get_all(CONTENT_LENGTH).iter();
    let Some(first) = values.next() else { return Ok(None) };
    let is_valid = first.as_bytes().iter().all(u8::is_ascii_digit) && values.all(|other| other == first);
    let length = first.to_str().ok().filter(|_| is_valid).and_then(|length| length.parse().ok());
    length.map(Some).ok_or(ExchangeError::WrongLength)
}

/// Whether a response has no body, whatever length it declares.
#[must_use]
pub fn is_bodiless(method: &Method, status: StatusCode) -> bool {
    method == Method::HEAD || matches!(status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED)
}

/// Declares the length of a body that knows it.
fn declare_length(headers: &mut HeaderMap, body: &impl Body) {
    if let Some(length) = body.size_hint().exact() {
        headers.entry(CONTENT_LENGTH).or_insert_with(|| length.into());
    }
}

impl<B: Body<Data = Bytes> + Unpin> Exchange<B> {
    /// Sends a [supported](is_supported) request, and waits for its response. Dropping the future or an unfinished body of
    /// the response cancels the exchange.
    ///
    /// # Errors
    /// If the exchange ends early, or the response is invalid.
    pub async fn request(mut self, request: Request<B>) -> Result<Response<IncomingBody<B>>, ExchangeError> {
        let has_body = has_body(&request);
        let (mut head, body) = request.into_parts();
        if head.uri.authority().is_some() && head.headers.contains_key(HOST) {
            head.uri = head.uri.into_parts().path_and_query.map(Uri::from).unwrap_or_default();
        }
        let method = head.method.clone();
        let content = if has_body {
            declare_length(&mut head.headers, &body);
            Content::Pushed(body, REQUEST_PREFIX_MAX)
        } else {
            Content::Empty
        };
        self.send(&Head::Request(head), content).await?;

        let (head, body) = match self.receive().await? {
            (Head::Response(head), body) if !head.status.is_informational() => (head, body),
            _ => return Err(ProtocolError::Unexpected.into()),
        };
        let length = if is_bodiless(&method, head.status) { Some(0) } else { declared_length(&head.headers)? };
        let body = self.with_length(body, length)?;
        Ok(Response::from_parts(head, body.owning(self)))
    }

    /// Returns the request with which an exchange has begun.
    ///
    /// # Errors
    /// If the exchange has ended, or the request is invalid.
    pub async fn receive_request(&mut self) -> Result<Request<IncomingBody<B>>, ExchangeError> {
        let (Head::Request(mut head), body) = self.receive().await? else {
            return Err(ProtocolError::Unexpected.into());
        };
        let uri = std::mem::take(&mut head.uri).into_parts();
        let host = uri.authority.and_then(|authority| HeaderValue::from_str(authority.as_str()).ok());
        head.headers.insert(HOST, host.ok_or(ProtocolError::Malformed)?);
        head.uri = uri.path_and_query.map(Uri::from).unwrap_or_default();

        let body = self.with_length(body, declared_length(&head.headers)?)?;
        Ok(Request::from_parts(head, body))
    }

    /// Waits until the client has given up the exchange, or the connection has ended.
    pub async fn cancelled(&self) {
        // A client has no further message to send.
        drop(poll_fn(|context| self.poll_message(context)).await);
    }

    /// Sends the response to a request with this method.
    ///
    /// # Errors
    /// If the exchange has ended, or the response cannot be sent. Another one can be sent instead.
    pub async fn respond(&mut self, method: &Method, response: Response<B>) -> Result<(), ExchangeError> {
        let (mut head, body) = response.into_parts();
        if head.status.is_informational() {
            return Err(ProtocolError::Unexpected.into());
        }
        let content = if is_bodiless(method, head.status) {
            Content::Empty
        } else {
            declare_length(&mut head.headers, &body);
            Content::Pushed(body, RESPONSE_PREFIX_MAX)
        };
        self.send(&Head::Response(head), content).await
    }

    fn with_length(&self, body: Received<B>, length: Option<u64>) -> Result<IncomingBody<B>, ExchangeError> {
        match body {
            Received::Empty => IncomingBody::complete(self, Bytes::new()).with_length(length),
            Received::Offered(body) => body.with_length(length),
            Received::Returned(_) => Err(ProtocolError::Unexpected.into()),
        }
    }
}
