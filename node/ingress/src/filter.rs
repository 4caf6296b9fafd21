//! Passes requests through the HTTP filters of their rule. [`http_channel`] describes the messages.
//!
//! Only a filter's own call leads on to the next filter or to the backend, so every failure refuses the request.

mod connections;
mod exchange;

use std::fmt::Display;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Instant;

use api::ingress::filters::{self, FilterSettings};
use http::header::{CONNECTION, HOST, TE, UPGRADE};
use http::request::Parts;
use http::uri::{PathAndQuery, Scheme};
use http::{Extensions, HeaderValue, Response, StatusCode, Uri};
use http_channel::handshake::Audience;
use http_channel::{CALLS_MAX, FinalCall, Head, REQUEST_ONLY, SETTINGS};

use crate::backend::{Backend, Services};
use crate::body::{ActiveRequest, RequestBody, ResponseBody};
use crate::channel::WorkerResponse;
use crate::deadline::NO_LIMIT;
use crate::decision::OwnResponse;
use crate::forward::{ATTEMPTS_MAX, Forwarding, Unanswered, timed_out, unavailable};
use crate::headers;
use crate::server::own_response;
pub(crate) use connections::FilterConnections;
use connections::{Link, SharedLink};

const NOT_A_FILTER: &str = "its pod does not run a component of the wasi:http middleware world";
const CLOSED: &str = "its pod has closed the connection";

type Outcome = Result<Response<ResponseBody>, Unanswered>;
/// Boxed, because the calls are recursive, and so that requests without filters stay small.
type PendingOutcome<'a> = Pin<Box<dyn Future<Output = Outcome> + Send + 'a>>;

/// An HTTP filter of a rule.
#[derive(Debug)]
pub struct Filter {
    pub(crate) backend: Arc<Backend>,
    settings: Option<HeaderValue>,
    is_request_only: bool,
}

impl Filter {
    /// Looks up a reference of an Ingress or a route, which has this namespace and these settings.
    pub(crate) fn new(services: &Services, namespace: &str, reference: &str, settings: &FilterSettings) -> Self {
        // Settings are always a valid value. The fallback is no JSON, so a filter cannot take it for absent settings.
        let header = |json| HeaderValue::from_str(json).unwrap_or(HeaderValue::from_static(""));
        let backend = Arc::new(Backend::of_filter(services, namespace, filters::service(reference)));
        Self {
            backend,
            settings: settings.get(reference).map(header),
            is_request_only: settings.is_request_only(reference),
        }
    }
}

/// A client's request on its way through the filters, with the parts that they do not see.
struct Chain<'a> {
    forwarding: &'a Forwarding<'a>,
    /// The protocol to which the client wants to switch, and the extensions with its connection.
    upgrade: Option<(HeaderValue, Extensions)>,
    /// The header `TE`, which gRPC servers require.
    trailers: Option<HeaderValue>,
}

/// A request at one filter.
struct FilterRequest<'a> {
    chain: &'a Chain<'a>,
    filter: &'a Backend,
    /// The filters after this one.
    rest: &'a [Filter],
    head: &'a Head,
    active: &'a ActiveRequest,
}

/// An attempt to call a filter that has failed.
enum FilterFailure {
    /// The filter has not seen the request. The answer is for the client if no other endpoint takes it.
    NotBegun(Box<RequestBody>, Option<Unanswered>),
    /// The connection has ended before the filter has answered or read the body, so nobody else has seen the request.
    Lost(Box<RequestBody>),
    Final(Unanswered),
}

impl From<Unanswered> for FilterFailure {
    fn from(failure: Unanswered) -> Self {
        Self::Final(failure)
    }
}

fn bad_gateway(cause: impl Display) -> Unanswered {
    (StatusCode::BAD_GATEWAY, format!("{cause}\n"))
}

fn too_many_calls() -> Unanswered {
    bad_gateway(format_args!("it has called the backend more than {CALLS_MAX} times"))
}

/// Passes a request through the filters to the backend. `path` is its path for the backend, if it changes.
pub(crate) fn run<'a>(
    forwarding: &'a Forwarding<'a>,
    mut head: Parts,
    body: RequestBody,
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
        filters: &'a [Filter],
        mut head: Parts,
        body: RequestBody,
        mut active: ActiveRequest,
    ) -> PendingOutcome<'a> {
        // A filter sees only its own settings, whatever the rule's header changes or an earlier filter have set.
        head.headers.remove(SETTINGS);
        head.headers.remove(REQUEST_ONLY);
        head.extensions.remove::<FinalCall>();
        let Some((Filter { backend: filter, settings, is_request_only }, rest)) = filters.split_first() else {
            return Box::pin(self.forwarding.run(self.for_backend(head), body, None, active));
        };
        if let Some(settings) = settings {
            head.headers.insert(SETTINGS, settings.clone());
        }
        if *is_request_only {
            head.headers.insert(REQUEST_ONLY, HeaderValue::from_static("1"));
        }

        Box::pin(async move {
            match self.ask_filter(filter, rest, &Head::Request(head), body, &mut active).await {
                Ok(answer) => {
                    if answer.exchange.is_none() {
                        active.release();
                    }
                    Ok(answer.into_response(active, self.forwarding.rule.timeouts.read))
                }
                Err((status, text)) => {
                    active.status = status;
                    drop(active);
                    Err((status, format!("filter {}: {text}", filter.service.1)))
                }
            }
        })
    }

    /// Gets the response of one of a filter's endpoints.
    async fn ask_filter(
        &self,
        filter: &Arc<Backend>,
        rest: &[Filter],
        head: &Head,
        mut body: RequestBody,
        active: &mut ActiveRequest,
    ) -> Result<WorkerResponse, Unanswered> {
        let (mut tried, mut cause, mut was_lost) = (Vec::<SocketAddr>::new(), None, false);
        while let Some(endpoint) = filter.choose(&tried).filter(|_| tried.len() < ATTEMPTS_MAX) {
            active.assign(filter, endpoint);
            match (FilterRequest { chain: self, filter, rest, head, active }).attempt(endpoint.address, body).await {
                Ok(answer) => return Ok(answer),
                Err(FilterFailure::NotBegun(unsent, failure)) => {
                    (body, cause) = (*unsent, failure.or(cause));
                    tried.push(endpoint.address);
                }
                // Only once, because this request may be what ends the workers.
                Err(FilterFailure::Lost(unsent)) if !was_lost => {
                    (body, cause, was_lost) = (*unsent, Some(bad_gateway(CLOSED)), true);
                }
                Err(FilterFailure::Lost(_)) => return Err(bad_gateway(CLOSED)),
                Err(FilterFailure::Final(failure)) => return Err(failure),
            }
        }
        Err(cause.unwrap_or_else(|| (StatusCode::SERVICE_UNAVAILABLE, unavailable(filter, &tried, false))))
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

impl FilterRequest<'_> {
    /// Runs the exchange with one endpoint.
    async fn attempt(&self, address: SocketAddr, body: RequestBody) -> Result<WorkerResponse, FilterFailure> {
        let connections = &self.chain.forwarding.upstreams.filters;
        let audience = Audience { namespace: &self.filter.service.0, address };
        let shared = connections.link(audience, Instant::now());
        let link = match shared.get() {
            Some(link) => link,
            // Boxed, because the future of every request would have its kilobytes.
            None => Box::pin(self.open(&shared, audience)).await?,
        };

        match link {
            Link::Open(connection) => exchange::exchange(self, connection, body).await,
            Link::Failed(cause) => Err(FilterFailure::NotBegun(Box::new(body), cause.clone())),
        }
    }

    /// Opens a link, or waits for the request that does.
    async fn open<'a>(&self, link: &'a SharedLink, audience: Audience<'_>) -> Result<&'a Link, Unanswered> {
        let Forwarding { rule, upstreams, deadline, .. } = self.chain.forwarding;
        let longest = rule.timeouts.connect.min(NO_LIMIT) + rule.timeouts.read.min(NO_LIMIT);
        let opening = link.get_or_init(|| upstreams.filters.open(audience, &rule.timeouts));
        tokio::time::timeout_at(deadline.end_of(Instant::now(), longest).into(), opening).await.map_err(|_| timed_out())
    }

    /// Serves the filter's call of the next handler, and returns its response.
    async fn call_next(&self, head: Parts, body: RequestBody) -> Response<RequestBody> {
        let outcome = self.chain.call(self.rest, head, body, self.active.inner()).await;
        let response = outcome.unwrap_or_else(|(status, text)| own_response(OwnResponse::new(status, text)));
        response.map(RequestBody::of_response)
    }
}
