//! Exchanges with the workers of release 0.2.0, which [`filter_protocol::version1`] describes.

use std::net::SocketAddr;

use filter_protocol::{CALLS_MAX, Head, version1};
use http::{Method, Request, Response, Uri, Version};
use http_body::Body;

use super::{CLOSED, FilterFailure, FilterRequest, FilterResponse, NOT_A_FILTER, bad_gateway, too_many_calls};
use crate::body::{EndpointBody, RequestBody, ResponseBody};
use crate::forward::{Failure, Reply};

/// Sends a request to a filter, and serves its calls until it responds.
pub(super) async fn exchange(
    request: &FilterRequest<'_>,
    address: SocketAddr,
    body: RequestBody,
) -> Result<FilterResponse, FilterFailure> {
    let forwarding = request.chain.forwarding;
    let mut reply = match forwarding.attempt(address, request.filter, message(request.head.clone(), body)).await {
        Ok(reply) => reply,
        Err(Failure::NotSent(unsent)) => return Err(FilterFailure::NotBegun(Box::new(unsent.into_body()), None)),
        Err(Failure::Final(status, text)) => return Err((status, text).into()),
    };

    for calls in 0.. {
        let Reply { response, lease, deadline } = reply;
        let (stream, body) = response.into_parts();
        let head = match version1::decode(stream.headers).map_err(|_| bad_gateway(NOT_A_FILTER))? {
            Head::Response(head) => {
                let body = ResponseBody::Endpoint(EndpointBody::new(body, lease, deadline, request.active.inner()));
                let response = Response::from_parts(head, RequestBody::of_response(body));
                return Ok(FilterResponse { response, exchange: None, deadline });
            }
            Head::Request(head) if calls < CALLS_MAX => head,
            Head::Request(_) => break,
        };

        let (head, body) = request.call_next(head, RequestBody::new(body, forwarding.rule.body_max)).await;
        reply = match forwarding.send(lease, message(head, body)).await {
            Ok(reply) => reply,
            Err(Failure::NotSent(_)) => return Err(bad_gateway(CLOSED).into()),
            Err(Failure::Final(status, text)) => return Err((status, text).into()),
        };
    }
    Err(too_many_calls().into())
}

/// Returns the HTTP/2 request that carries a message to a filter.
fn message(head: Head, body: RequestBody) -> Request<RequestBody> {
    // A GET request is sent again if its connection has just been closed. That is safe, because only the filter has seen it.
    let method = if body.is_end_stream() { Method::GET } else { Method::POST };
    let mut request = Request::new(body);
    *request.method_mut() = method;
    *request.uri_mut() = Uri::from_static("http://filter/");
    *request.version_mut() = Version::HTTP_2;
    *request.headers_mut() = version1::encode(head);
    request
}
