//! Passes requests through the HTTP filters of their rule. [`filter_protocol`] describes the messages.
//!
//! Only a filter's own call leads on to the next filter or to the backend, so every failure refuses the request.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;

use filter_protocol::{CALLS_MAX, Head};
use http::header::{CONNECTION, HOST, TE, UPGRADE};
use http::request::Parts;
use http::uri::{PathAndQuery, Scheme};
use http::{Extensions, HeaderValue, Method, Request, Response, StatusCode, Uri, Version};
use http_body::Body;
use hyper::body::Incoming;

use crate::backend::Backend;
use crate::body::{ActiveRequest, EndpointBody, RequestBody, ResponseBody};
use crate::decision::OwnResponse;
use crate::forward::{ATTEMPTS_MAX, Failure, Forwarding, Reply, Unanswered, unavailable};
use crate::headers;
use crate::server::own_response;

type Outcome = Result<Response<ResponseBody>, Unanswered>;
/// Boxed, because the calls are recursive, and so that requests without filters stay small.
type PendingOutcome<'a> = Pin<Box<dyn Future<Output = Outcome> + Send + 'a>>;

/// A client's request on its way through the filters, with the parts that they do not see.
struct Chain<'a> {
    forwarding: &'a Forwarding<'a>,
    /// The protocol to which the client wants to switch, and the extensions with its connection.
    upgrade: Option<(HeaderValue, Extensions)>,
    /// The header `TE`, which gRPC servers require.
    trailers: Option<HeaderValue>,
}

/// Passes a request through the filters to the backend. `path` is its path for the backend, if it changes.
pub(crate) fn run<'a>(
    forwarding: &'a Forwarding<'a>,
    mut head: Parts,
    body: Incoming,
    path: Option<PathAndQuery>,
    active: ActiveRequest,
) -> PendingOutcome<'a> {
    Box::pin(async move {
        let upgrade = headers::upgrade(&head).map(|protocol| (protocol, std::mem::take(&mut head.extensions)));
        forwarding.prepare_headers(&mut head);
        let chain = Chain { forwarding, upgrade, trailers: head.headers.get(TE).cloned() };

        let host = head.headers.get(HOST).map(HeaderValue::as_bytes).filter(|host| !host.is_empty());
        let path = path.or_else(|| head.uri.path_and_query().cloned()).unwrap_or(PathAndQuery::from_static("/"));
        let scheme = if forwarding.client.is_https { Scheme::HTTPS } else { Scheme::HTTP };
        let uri = Uri::builder().scheme(scheme).authority(host.unwrap_or(b"localhost")).path_and_query(path).build();
        head.uri = uri.map_err(|_| (StatusCode::BAD_REQUEST, "the request's Host header is invalid\n".to_owned()))?;

        let mut response = chain.call(&forwarding.rule.filters, head, body, active).await?;
        headers::remove_hop_by_hop(response.headers_mut());
        if let Some((protocol, _)) = chain.upgrade.filter(|_| response.status() == StatusCode::SWITCHING_PROTOCOLS) {
            response.headers_mut().extend([(CONNECTION, HeaderValue::from_static("upgrade")), (UPGRADE, protocol)]);
        }
        Ok(response)
    })
}

impl Chain<'_> {
    /// Calls the first of the remaining filters, or the backend if there is none.
    fn call<'a>(
        &'a self,
        filters: &'a [Arc<Backend>],
        head: Parts,
        body: Incoming,
        mut active: ActiveRequest,
    ) -> PendingOutcome<'a> {
        Box::pin(async move {
            let Some((filter, rest)) = filters.split_first() else {
                return self.forwarding.run(self.for_backend(head), body, None, active).await;
            };

            let request = message(Head::Request(head), RequestBody::new(body, self.forwarding.rule.body_max));
            match self.exchange(filter, rest, request, &mut active).await {
                Ok(Reply { response, lease, deadline }) => {
                    active.status = response.status();
                    Ok(response.map(|body| ResponseBody::Endpoint(EndpointBody::new(body, lease, deadline, active))))
                }
                Err((status, text)) => {
                    active.status = status;
                    drop(active);
                    Err((status, format!("filter {}: {text}", filter.service.1)))
                }
            }
        })
    }

    /// Sends a request to a filter, and serves its calls until it responds.
    async fn exchange(
        &self,
        filter: &Arc<Backend>,
        rest: &[Arc<Backend>],
        request: Request<RequestBody>,
        active: &mut ActiveRequest,
    ) -> Result<Reply, Unanswered> {
        let bad_gateway = |text: &str| (StatusCode::BAD_GATEWAY, format!("{text}\n"));
        let mut reply = self.connect(filter, request, active).await?;

        for calls in 0.. {
            let Reply { response, lease, deadline } = reply;
            let (stream, body) = response.into_parts();
            let head = match Head::decode(stream.headers) {
                Ok(Head::Response(head)) => {
                    return Ok(Reply { response: Response::from_parts(head, body), lease, deadline });
                }
                Ok(Head::Request(head)) if calls < CALLS_MAX => head,
                Ok(Head::Request(_)) => break,
                Err(_) => {
                    return Err(bad_gateway("its pod does not run a component of the wasi:http middleware world"));
                }
            };

            let outcome = self.call(rest, head, body, active.inner()).await;
            let response = outcome.unwrap_or_else(|(status, text)| own_response(OwnResponse::new(status, text)));
            let (head, body) = response.into_parts();
            reply = match self
                .forwarding
                .send(lease, message(Head::Response(head), RequestBody::of_response(body)))
                .await
            {
                Ok(reply) => reply,
                Err(Failure::NotSent(_)) => return Err(bad_gateway("its pod has closed the connection")),
                Err(Failure::Final(status, text)) => return Err((status, text)),
            };
        }
        Err(bad_gateway(&format!("it has called the backend more than {CALLS_MAX} times")))
    }

    /// Sends the first message to one of a filter's endpoints.
    async fn connect(
        &self,
        filter: &Arc<Backend>,
        mut request: Request<RequestBody>,
        active: &mut ActiveRequest,
    ) -> Result<Reply, Unanswered> {
        let mut tried: Vec<SocketAddr> = Vec::new();
        while let Some(endpoint) = filter.choose(&tried).filter(|_| tried.len() < ATTEMPTS_MAX) {
            active.assign(filter, endpoint);
            match self.forwarding.attempt(endpoint.address, filter, request).await {
                Ok(reply) => return Ok(reply),
                Err(Failure::NotSent(unsent)) => request = *unsent,
                Err(Failure::Final(status, text)) => return Err((status, text)),
            }
            tried.push(endpoint.address);
        }
        Err((StatusCode::SERVICE_UNAVAILABLE, unavailable(filter, &tried, false)))
    }

    /// Restores the parts of a request that the filters have not seen.
    fn for_backend(&self, mut head: Parts) -> Parts {
        headers::remove_hop_by_hop(&mut head.headers);
        let host = head.uri.authority().and_then(|authority| HeaderValue::from_str(authority.as_str()).ok());
        head.headers.extend(host.map(|host| (HOST, host)));
        head.headers.extend(self.trailers.clone().map(|value| (TE, value)));

        if let Some((protocol, extensions)) = &self.upgrade {
            head.headers.extend([(CONNECTION, HeaderValue::from_static("upgrade")), (UPGRADE, protocol.clone())]);
            head.extensions = extensions.clone();
        }
        head
    }
}

/// Returns the HTTP/2 request that carries a message to a filter.
fn message(head: Head, body: RequestBody) -> Request<RequestBody> {
    // A GET request is sent again if its connection has just been closed. That is safe, because only the filter has seen it.
    let method = if body.is_end_stream() { Method::GET } else { Method::POST };
    let mut request = Request::new(body);
    *request.method_mut() = method;
    *request.uri_mut() = Uri::from_static("http://filter/");
    *request.version_mut() = Version::HTTP_2;
    *request.headers_mut() = head.encode();
    request
}
