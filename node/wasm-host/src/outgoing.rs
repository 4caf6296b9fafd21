//! Outgoing HTTP of guests, plain or over TLS, to the hosts that the pod allows.

mod body;
mod client;
mod connector;
mod container_network;
mod exchange;
mod failure;
mod mock;
pub(crate) mod next_handler;
mod proxy;
pub(crate) mod relative_url;
pub(crate) mod target;
mod trace;
mod trust_store;

use std::io;
use std::sync::{Arc, Weak};

use futures::future::{BoxFuture, ready};
use http_body_util::BodyExt;
use tokio::net::TcpStream;
use wasm_primitives::{AllowedHosts, HostPatternError};
use wasm_types::{AccessKind, ServiceNames, WorkerSpec};
use wasmtime_wasi_http::{Error, RequestOptions, WasiBody, WasiHttpHooks};

use crate::interfaces::AccessLog;
use crate::output::Output;
use crate::tracing::Tracer;
use body::InstanceBody;
pub(crate) use client::HttpClient;
pub(crate) use container_network::ContainerNetwork;
pub use exchange::ExchangeError;
pub use failure::lookup_error;
pub use next_handler::{NextCall, NextHandler};
pub(crate) use target::{Target, without_brackets};
pub use trace::TraceContext;
pub(crate) use trace::{TRACEPARENT, TRACESTATE, TraceHeaders};

/// A network in which another process makes the connections.
pub trait RemoteNetwork: Send + Sync {
    /// Connects to a name or address.
    fn connect<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<TcpStream>>;

    /// The remedy if a host is denied, unless it is that of a container.
    fn remedy(&self) -> Option<&'static str> {
        None
    }
}

/// The destination of an outgoing request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Destination {
    /// To a server, if the pod allows it too.
    Network,
    /// To a component or route of the application.
    Application,
    /// Nowhere.
    Denied,
}

/// The router of a Spin component's outgoing requests, some of which stay within its application.
pub trait ApplicationRouter: Send + Sync {
    /// Checks a request against the component's grants, and returns where it goes.
    fn destination(&self, uri: &http::Uri) -> Destination;

    /// Sends a request whose destination is the application.
    fn send(self: Arc<Self>, request: http::Request<WasiBody>) -> Box<dyn Future<Output = SendResult> + Send>;
}

/// Reads the CAs of this machine, before the process loses its files.
pub fn prepare_tls() {
    drop(trust_store::node_cas());
}

/// The connections, CAs and span exporter that all components of one container share.
#[derive(Clone)]
pub(crate) struct Egress {
    pub(crate) network: Arc<ContainerNetwork>,
    client: Arc<HttpClient>,
    pub(crate) tracer: Tracer,
}

impl Egress {
    /// `spec` is that of the container: its environment and directories select the CAs, proxies and span exporter.
    pub(crate) fn new(spec: &WorkerSpec, output: &Output, remote: Option<Arc<dyn RemoteNetwork>>) -> Self {
        let network = Arc::new(ContainerNetwork::new(spec, output, remote));
        let client = Arc::new(HttpClient::new(Arc::clone(&network)));
        Self { network, tracer: Tracer::new(spec, output, &client), client }
    }
}

/// Hook of `wasi:http/outgoing-handler`. Each instance has a clone.
#[derive(Clone)]
pub struct OutgoingHttp {
    shared: Arc<Shared>,
    /// Trace context of the incoming request.
    pub(crate) trace: TraceContext,
    /// Set for a component of a Spin application.
    pub(crate) spin: Option<Arc<dyn ApplicationRouter>>,
    /// Lives as long as the instance, from its first request on.
    instance: Option<Arc<()>>,
    /// Set while an HTTP filter handles a request of the proxy.
    pub next: Option<NextHandler>,
    /// Whether the request that is being sent is a call of that handler.
    is_for_next: bool,
}

struct Shared {
    grants: AllowedHosts,
    egress: Egress,
    access: Arc<AccessLog>,
    mock_server: Option<std::net::SocketAddr>,
}

/// The response to an outgoing request, and the future that drives its connection.
pub type SendResult = Result<(http::Response<WasiBody>, Box<dyn Future<Output = Result<(), Error>> + Send>), Error>;

impl OutgoingHttp {
    pub(crate) fn new(spec: &WorkerSpec, egress: Egress, access: Arc<AccessLog>) -> Result<Self, HostPatternError> {
        let mock_server = spec.backends.mock_server;
        let shared = Shared { grants: AllowedHosts::parse(&spec.grants.outgoing_hosts)?, egress, access, mock_server };
        let trace = TraceContext::default();
        Ok(Self { shared: Arc::new(shared), trace, spin: None, instance: None, next: None, is_for_next: false })
    }

    /// Names of Services, on a node without root.
    pub(crate) fn services(&self) -> Option<&ServiceNames> {
        self.shared.egress.network.services.as_ref()
    }

    pub(crate) fn network(&self) -> Arc<dyn backends::Network> {
        Arc::clone(&self.shared.egress.network) as _
    }

    pub(crate) fn tracer(&self) -> &Tracer {
        &self.shared.egress.tracer
    }

    /// Sends a request of the host to a server of the runtime configuration, which needs no grant.
    pub(crate) async fn send_to_backend(
        &self,
        mut request: http::Request<WasiBody>,
        options: RequestOptions,
    ) -> Result<http::Response<WasiBody>, Error> {
        target::normalize(&mut request)?;
        let (egress, target) = (&self.shared.egress, Target::of(request.uri())?);
        self.trace.inject(request.headers_mut());

        let span = egress.tracer.start_client_span(&mut request, &target);
        let result = egress.client.send(request, &target, options).await;
        span.end_with(&result);
        result
    }

    /// Sets the trace context for the next requests.
    pub fn set_trace(&mut self, trace: TraceContext) {
        self.trace = trace;
    }
}

impl Shared {
    /// Records a denied host, and logs once why the guest got `HTTP-request-denied`.
    fn deny(&self, host: &str) {
        if self.access.record(AccessKind::Host, host, false) {
            let network = &self.egress.network;
            let of_container = || format!("grant it with {}", self.access.setting(AccessKind::Host));
            let remedy =
                network.remote.as_ref().and_then(|remote| remote.remedy()).map_or_else(of_container, str::to_owned);
            network.output.write_message(&format!("outgoing HTTP to {host} denied: {remedy}"));
        }
    }

    /// Sends a request that is granted.
    async fn send(
        &self,
        mut request: http::Request<WasiBody>,
        target: &Target,
        options: Option<RequestOptions>,
        instance: Weak<()>,
    ) -> SendResult {
        self.access.record(AccessKind::Host, &target.to_string(), true);
        let span = self.egress.tracer.start_client_span(&mut request, target);
        let mock = self.mock_server.map(|server| mock::redirect(&mut request, server)).transpose()?;
        let target = mock.as_ref().unwrap_or(target);

        let request = request.map(|body| InstanceBody { body, instance: instance.clone() }.boxed_unsync());
        let result = self.egress.client.send(request, target, options.unwrap_or_default()).await;
        span.end_with(&result);

        // A WASI 0.3 proxy can return this response and end, while the request's body is still being passed through.
        let keep_sending = instance.upgrade();
        let response = result?.map(|body| {
            let body = body.map_err(move |error| {
                let _owned_by_the_body = &keep_sending;
                error
            });
            body.boxed_unsync()
        });
        // The connection has a task of its own.
        Ok((response, Box::new(ready(Ok(())))))
    }
}

impl WasiHttpHooks for OutgoingHttp {
    fn send_request(
        &mut self,
        mut request: http::Request<WasiBody>,
        options: Option<RequestOptions>,
        // An error in the body reaches the peer through the connection.
        _fut: Box<dyn Future<Output = Result<(), Error>> + Send>,
    ) -> Box<dyn Future<Output = SendResult> + Send> {
        if std::mem::take(&mut self.is_for_next) {
            let Some(next) = self.next.clone() else {
                let problem = "there is no next handler: attach the component to a route as a filter, or compose it";
                return Box::new(ready(Err(Error::InternalError(Some(problem.to_owned())))));
            };
            return Box::new(next.call(request));
        }

        if let Err(error) = target::normalize(&mut request) {
            return Box::new(ready(Err(error)));
        }
        let shared = Arc::clone(&self.shared);
        self.trace.inject(request.headers_mut());
        if let Some(spin) = &self.spin {
            match spin.destination(request.uri()) {
                Destination::Network => {}
                Destination::Denied => return Box::new(std::future::ready(Err(Error::HttpRequestDenied))),
                Destination::Application => return Arc::clone(spin).send(request),
            }
        }

        let instance = Arc::downgrade(self.instance.get_or_insert_default());
        Box::new(async move {
            let target = Target::of(request.uri())?;
            if !shared.grants.allow(&target.host, target.port) {
                shared.deny(&target.to_string());
                return Err(Error::HttpRequestDenied);
            }
            shared.send(request, &target, options, instance).await
        })
    }
}
