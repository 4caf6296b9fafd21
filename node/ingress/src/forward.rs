//! Passes requests on to endpoints, and their responses back.

use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::{Instant, SystemTime};

use api::ingress::annotations::{BackendProtocol, CookieAffinity, Timeouts};
use http::header::{CONNECTION, HOST, SET_COOKIE, TRANSFER_ENCODING, UPGRADE};
use http::request::Parts;
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri, Version};
use http_body::Body;
use http_channel::handshake;
use hyper::body::Incoming;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio::time::Sleep;
use tokio_util::io::InspectWriter;

use crate::backend::{Backend, random_below};
use crate::body::{ActiveRequest, EndpointBody, Progress, RequestBody, ResponseBody};
use crate::channel::{self, ChannelReply};
use crate::deadline::Deadline;
use crate::forward_auth::Approval;
use crate::headers::{self, Client};
use crate::mirror;
use crate::rule::{BackendRef, Rule};
use crate::upstream::{Lease, Upstreams};

/// Endpoints that are tried for one request.
pub(crate) const ATTEMPTS_MAX: usize = 3;

/// A request on its way to an endpoint.
pub(crate) struct Forwarding<'a> {
    pub rule: &'a Arc<Rule>,
    pub upstreams: &'a Arc<Upstreams>,
    pub client: &'a Client,
    pub deadline: Deadline,
    pub approval: Option<&'a Approval>,
}

/// An attempt that failed.
pub(crate) enum Failure {
    /// Nothing was sent, so another endpoint can get the request.
    NotSent(Box<Request<RequestBody>>),
    /// The endpoint may have acted on it.
    Final(StatusCode, String),
}

impl From<Unanswered> for Failure {
    fn from((status, text): Unanswered) -> Self {
        Self::Final(status, text)
    }
}

/// Status and text for a client whose request no endpoint has answered.
pub(crate) type Unanswered = (StatusCode, String);

pub(crate) fn timed_out() -> Unanswered {
    (StatusCode::GATEWAY_TIMEOUT, "the endpoint did not respond in time\n".to_owned())
}

pub(crate) fn too_large() -> Unanswered {
    (StatusCode::PAYLOAD_TOO_LARGE, "the body is larger than the Ingress allows\n".to_owned())
}

/// The response of an endpoint, with its connection.
pub(crate) struct Reply {
    pub response: Response<Incoming>,
    pub lease: Lease,
    /// For the end of the response.
    pub deadline: Deadline,
}

/// The response of an endpoint in either protocol.
enum AnyReply {
    Http(Reply),
    Channel(ChannelReply),
}

impl Forwarding<'_> {
    /// Passes a request on. `path` is its path for the backend, if it changes.
    pub(crate) async fn run(
        &self,
        parts: Parts,
        mut body: RequestBody,
        path: Option<PathAndQuery>,
        mut active: ActiveRequest,
    ) -> Result<Response<ResponseBody>, Unanswered> {
        let rule = self.rule;
        let Some(reference @ BackendRef { backend: Some(backend), .. }) = choose_backend(&rule.backends) else {
            active.status = StatusCode::INTERNAL_SERVER_ERROR;
            return Err((
                active.status,
                "the backend of this rule cannot be used; the status of the route says why\n".to_owned(),
            ));
        };
        let cookie = rule.affinity.as_ref().and_then(|affinity| headers::cookie(&parts.headers, &affinity.cookie));
        let bound = cookie.and_then(|cookie| backend.endpoints.iter().find(|endpoint| endpoint.cookie == cookie));
        let may_change = rule.affinity.as_ref().is_some_and(|affinity| affinity.change_on_failure);
        let upgrade = headers::upgrade(&parts);
        for mirror in rule.mirrors.iter().filter(|mirror| upgrade.is_none() && mirror.is_next()) {
            let (mut copy, _) = self.prepare(parts.clone(), body.copy(), path.clone(), &mirror.backend, None);
            handshake::remove_marker(copy.headers_mut());
            mirror::send((rule, self.upstreams, self.client), mirror, copy);
        }
        let (mut request, client_upgrade) = self.prepare(parts, body, path, backend, upgrade);
        reference.request_headers.apply(request.headers_mut());
        // The backend may be the pod of a filter, which must not take the request for a message of the proxy.
        handshake::remove_marker(request.headers_mut());
        let mut tried: Vec<SocketAddr> = Vec::new();
        loop {
            let endpoint = match bound {
                Some(bound) if tried.is_empty() => Some(bound),
                Some(_) if !may_change => None,
                _ => backend.choose(&tried).filter(|_| tried.len() < ATTEMPTS_MAX),
            };
            let Some(endpoint) = endpoint else {
                let text = unavailable(backend, &tried, bound.is_some() && !may_change);
                active.status = StatusCode::SERVICE_UNAVAILABLE;
                return Err((active.status, text));
            };
            active.assign(backend, endpoint);
            match self.attempt_any(endpoint.address, backend, request).await {
                Ok(reply) => {
                    let mut response = match reply {
                        AnyReply::Http(reply) => respond(reply, active, client_upgrade),
                        AnyReply::Channel(reply) => reply.into_response(active, self),
                    };
                    let headers = response.headers_mut();
                    rule.response_headers.apply(headers);
                    reference.response_headers.apply(headers);
                    if let Some(affinity) = rule.affinity.as_ref().filter(|_| bound.is_none() || !tried.is_empty()) {
                        let cookie = affinity_cookie(affinity, &endpoint.cookie, self.client);
                        headers.extend(cookie.map(|cookie| (SET_COOKIE, cookie)));
                    }
                    return Ok(response);
                }
                Err(Failure::NotSent(unsent)) => {
                    tracing::debug!(endpoint = %endpoint.address, "endpoint refused a connection; trying another one");
                    tried.push(endpoint.address);
                    request = *unsent;
                }
                Err(Failure::Final(status, text)) => {
                    active.status = status;
                    return Err((status, text));
                }
            }
        }
    }

    /// Turns the headers of a client into those for the backend.
    pub(crate) fn prepare_headers(&self, parts: &mut Parts) {
        let host = match parts.uri.authority() {
            Some(authority) => HeaderValue::from_str(authority.as_str()).ok(),
            None => parts.headers.get(HOST).cloned(),
        };
        headers::remove_misleading(&mut parts.headers, self.rule.has_strict_headers);
        self.rule.access.forward_auth.iter().for_each(|auth| auth.remove_forged(&mut parts.headers));
        headers::prepare_request(parts, &host.unwrap_or(HeaderValue::from_static("")), self.client);
        self.rule.request_headers.apply(&mut parts.headers);
        self.approval.iter().for_each(|approval| approval.add_identity(&mut parts.headers));
    }

    /// The request for the backend, and the client's side of an upgrade.
    fn prepare(
        &self,
        mut parts: Parts,
        body: RequestBody,
        path: Option<PathAndQuery>,
        backend: &Backend,
        upgrade: Option<HeaderValue>,
    ) -> (Request<RequestBody>, Option<OnUpgrade>) {
        // Filters get the final headers, and what they change stays.
        if self.rule.filters.is_empty() {
            self.prepare_headers(&mut parts);
        }
        let path = path.or_else(|| parts.uri.path_and_query().cloned()).unwrap_or(PathAndQuery::from_static("/"));
        let is_http2 = matches!(backend.protocol, BackendProtocol::H2c | BackendProtocol::H2);
        if is_http2 {
            parts.version = Version::HTTP_2;
            let authority = parts.headers.remove(HOST).and_then(|host| Authority::try_from(host.as_bytes()).ok());
            let mut uri = http::uri::Parts::default();
            uri.scheme = Some(if backend.protocol == BackendProtocol::H2 { Scheme::HTTPS } else { Scheme::HTTP });
            uri.authority = Some(authority.unwrap_or(Authority::from_static("localhost")));
            uri.path_and_query = Some(path);
            parts.uri = Uri::from_parts(uri).unwrap_or_default();
        } else {
            parts.version = Version::HTTP_11;
            parts.uri = path.into();
            // Otherwise a GET request would lose a body of unknown length.
            if !body.is_end_stream() && body.size_hint().exact().is_none() {
                parts.headers.insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
            }
        }
        let mut client_upgrade = None;
        if let Some(protocol) = upgrade.filter(|_| !is_http2) {
            parts.headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
            parts.headers.insert(UPGRADE, protocol);
            client_upgrade = parts.extensions.remove::<OnUpgrade>();
        }
        (Request::from_parts(parts, body), client_upgrade)
    }

    /// Sends a request over the channel of an endpoint, or else with HTTP.
    async fn attempt_any(
        &self,
        address: SocketAddr,
        backend: &Backend,
        mut request: Request<RequestBody>,
    ) -> Result<AnyReply, Failure> {
        let channels = &self.upstreams.channels;
        if let Some(exchange) = channels.begin(address, backend, &request) {
            let copy = repeatable_copy(&request);
            match (channel::send(self, exchange, request).await, copy) {
                (Ok(reply), _) => return Ok(AnyReply::Channel(reply)),
                (Err((StatusCode::BAD_GATEWAY, _)), Some(copy)) => request = copy,
                (Err(failure), _) => return Err(failure.into()),
            }
        }

        let mut reply = self.attempt(address, backend, request).await?;
        if handshake::take_offer(reply.response.headers_mut(), || reply.lease.connection.local_port) {
            channels.open(address, backend);
        }
        Ok(AnyReply::Http(reply))
    }

    /// Sends a request to an endpoint, over a new connection if the open one has been closed.
    pub(crate) async fn attempt(
        &self,
        address: SocketAddr,
        backend: &Backend,
        mut request: Request<RequestBody>,
    ) -> Result<Reply, Failure> {
        if let Some(lease) = self.upstreams.reuse(address, backend) {
            let copy = repeatable_copy(&request);
            match self.send(lease, request).await {
                Ok(reply) => return Ok(reply),
                Err(Failure::NotSent(unsent)) => request = *unsent,
                Err(Failure::Final(status, text)) => match copy.filter(|_| status == StatusCode::BAD_GATEWAY) {
                    Some(copy) => request = copy,
                    None => return Err(Failure::Final(status, text)),
                },
            }
        }
        // Boxed, because the future of every request would have the kilobytes of a handshake.
        match Box::pin(self.connect(address, backend, server_name(&request))).await {
            Some(lease) => self.send(lease, request).await,
            None if self.deadline.has_passed() => Err(timed_out().into()),
            None => Err(Failure::NotSent(Box::new(request))),
        }
    }

    async fn connect(&self, address: SocketAddr, backend: &Backend, host: String) -> Option<Lease> {
        let end = self.deadline.end_of(Instant::now(), self.rule.timeouts.connect);
        let connecting = self.upstreams.connect(address, backend, &host);
        let connected = tokio::time::timeout_at(end.into(), connecting).await.ok()?;
        connected.inspect_err(|error| tracing::debug!(%error, %address, "cannot connect to an endpoint")).ok()
    }

    /// Sends a request over an open connection.
    async fn send(&self, mut lease: Lease, request: Request<RequestBody>) -> Result<Reply, Failure> {
        let progress = request.body().progress();
        let begin = Instant::now();
        let deadline = self.deadline.within(begin, self.rule.backend_timeout);
        let wait = HeadWait { begin, deadline, timeouts: &self.rule.timeouts, progress: progress.as_deref() };
        let sent = {
            let sending = pin!(lease.connection.send(request));
            tokio::select! {
                biased;
                sent = sending => Some(sent),
                () = wait.expire(lease.timer.as_mut()) => None,
            }
        };
        match sent {
            Some(Ok(response)) => Ok(Reply { response, lease, deadline }),
            Some(Err(mut failed)) => {
                if let Some(unsent) = failed.take_message() {
                    return Err(Failure::NotSent(Box::new(unsent)));
                }
                if progress.is_some_and(|progress| progress.is_too_large()) {
                    return Err(too_large().into());
                }
                let text = format!("the endpoint sent no valid response: {}\n", failed.error());
                Err(Failure::Final(StatusCode::BAD_GATEWAY, text))
            }
            None => Err(wait.failure().into()),
        }
    }
}

/// The explanation for a request that no endpoint has accepted. `is_bound` means that it may use only one.
pub(crate) fn unavailable(backend: &Backend, tried: &[SocketAddr], is_bound: bool) -> String {
    let (namespace, name) = &backend.service;
    let service = format!("the Service {namespace}/{name}");
    match &backend.error {
        Some(_) if name.is_empty() => "the backend of this rule is not a Service\n".to_owned(),
        Some(error) => format!("{service} {error}\n"),
        None if tried.is_empty() => format!("{service} has no endpoint that is ready\n"),
        _ if is_bound => "the endpoint of this session accepts no connections\n".to_owned(),
        _ if backend.tls.is_some() => {
            format!("no endpoint of {service} passes its BackendTLSPolicy or accepts connections\n")
        }
        _ => format!("no endpoint of {service} accepts connections\n"),
    }
}

/// The response for the client.
fn respond(reply: Reply, mut active: ActiveRequest, client_upgrade: Option<OnUpgrade>) -> Response<ResponseBody> {
    let Reply { mut response, lease, deadline } = reply;
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        active.status = response.status();
        *response.version_mut() = Version::HTTP_11;
        headers::remove_hop_by_hop(response.headers_mut());
        return response.map(|body| ResponseBody::Endpoint(EndpointBody::new(body, lease, deadline, active)));
    }
    let Some(client) = client_upgrade else {
        let mut response = Response::new(ResponseBody::Own(None));
        active.status = StatusCode::BAD_GATEWAY;
        *response.status_mut() = active.status;
        return response;
    };
    active.status = response.status();
    let protocol = response.headers().get(UPGRADE).cloned();
    tunnel(client, hyper::upgrade::on(&mut response), active);
    let mut response = response.map(|_| ResponseBody::Own(None));
    headers::remove_hop_by_hop(response.headers_mut());
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("upgrade"));
    response.headers_mut().extend(protocol.map(|protocol| (UPGRADE, protocol)));
    response
}

/// The host of a request to an endpoint, without a port.
fn server_name(request: &Request<RequestBody>) -> String {
    let header = request.headers().get(HOST).and_then(|host| host.to_str().ok()?.split(':').next());
    header.or(request.uri().host()).unwrap_or_default().to_owned()
}

/// One of the backends, by their weights.
fn choose_backend(backends: &[BackendRef]) -> Option<&BackendRef> {
    if let [only] = backends {
        return (only.weight > 0).then_some(only);
    }
    let total: u64 = backends.iter().map(|backend| u64::from(backend.weight)).sum();
    let mut left = random_below(usize::try_from(total).ok().filter(|total| *total > 0)?) as u64;
    backends.iter().find(|backend| match left.checked_sub(u64::from(backend.weight)) {
        Some(rest) => {
            left = rest;
            false
        }
        None => true,
    })
}

fn affinity_cookie(affinity: &CookieAffinity, value: &str, client: &Client) -> Option<HeaderValue> {
    HeaderValue::try_from(affinity.set_cookie(value, client.is_https, SystemTime::now().try_into().ok()?)).ok()
}

/// A copy of a request that may be sent twice (RFC 9110, section 9.2.2) and has no body.
fn repeatable_copy(request: &Request<RequestBody>) -> Option<Request<RequestBody>> {
    let is_repeatable = matches!(*request.method(), Method::GET | Method::HEAD | Method::OPTIONS);
    (is_repeatable && request.body().is_end_stream() && !request.headers().contains_key(UPGRADE)).then(|| {
        let mut copy = Request::new(RequestBody::default());
        *copy.method_mut() = request.method().clone();
        *copy.uri_mut() = request.uri().clone();
        *copy.version_mut() = request.version();
        copy.headers_mut().clone_from(request.headers());
        copy
    })
}

/// The wait for the head of a response.
pub(crate) struct HeadWait<'a> {
    pub begin: Instant,
    pub deadline: Deadline,
    pub timeouts: &'a Timeouts,
    /// Of the request's body, if it has one.
    pub progress: Option<&'a Progress>,
}

impl HeadWait<'_> {
    /// The answer to the client after the wait has expired.
    pub(crate) fn failure(&self) -> Unanswered {
        if self.progress.is_some_and(Progress::awaits_client) && !self.deadline.has_passed() {
            return (StatusCode::REQUEST_TIMEOUT, "the request body did not arrive in time\n".to_owned());
        }
        timed_out()
    }

    /// Returns when the request's body is stuck, or the endpoint has taken too long after it.
    pub(crate) async fn expire(&self, mut timer: Pin<&mut Sleep>) {
        let Timeouts { read, send, .. } = *self.timeouts;
        let mut now = self.begin;
        loop {
            let last_frame = self.progress.and_then(Progress::last_frame);
            let (since, is_sent) = last_frame.unwrap_or((self.begin, self.progress.is_none()));
            let end = self.deadline.end_of(since, if is_sent { read } else { send });
            let end = self.progress.and_then(|progress| progress.client_deadline(now)).map_or(end, |own| own.min(end));
            if end <= now {
                return;
            }
            // The body may end meanwhile, and the limit for reading may be the shorter one.
            timer.as_mut().reset(end.min(self.deadline.end_of(now, read)).into());
            timer.as_mut().await;
            now = Instant::now();
        }
    }
}

/// Copies bytes between a client and an endpoint after they have switched to another protocol, until both have closed.
fn tunnel(client: OnUpgrade, endpoint: OnUpgrade, active: ActiveRequest) {
    tokio::spawn(async move {
        let outcome = async {
            let (client, endpoint) = tokio::try_join!(client, endpoint)?;
            let count = |bytes: &[u8]| active.entry.iter().for_each(|entry| entry.add_bytes(bytes.len()));
            let (mut client, mut endpoint) = (InspectWriter::new(TokioIo::new(client), count), TokioIo::new(endpoint));
            tokio::io::copy_bidirectional(&mut client, &mut endpoint).await?;
            Ok::<_, Box<dyn std::error::Error + Send + Sync>>(())
        };
        if let Err(error) = outcome.await {
            tracing::debug!(%error, "upgraded connection ended");
        }
        drop(active);
    });
}
