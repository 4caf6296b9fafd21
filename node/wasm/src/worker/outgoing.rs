//! Outgoing HTTP of guests, plain or over TLS, to the hosts that the pod allows.

mod allowed_hosts;
mod backend_network;
mod exchange;
mod send;
mod service_names;
mod trace;

use std::collections::HashSet;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use futures::future::BoxFuture;
use tokio::net::TcpStream;
use tokio::sync::OnceCell;
use tokio_rustls::TlsConnector;
use wasmtime_wasi_http::{Error, RequestOptions, WasiBody, WasiHttpHooks};

use super::WorkerSpec;
use super::output::Output;
use super::spin_app::{ComponentRequests, Destination};
pub use allowed_hosts::{AllowedHosts, HostPatternError};
pub(super) use backend_network::BackendNetwork;
use send::Network;
pub use service_names::{ServiceEndpoints, ServiceNames};
pub(super) use trace::TraceContext;

/// Most denied hosts that are reported on standard error, once each.
const MAX_REPORTED_HOSTS: usize = 32;

/// TLS configuration, shared by all guests of a process.
static TLS: OnceCell<TlsConnector> = OnceCell::const_new();

/// A network in which another process makes the connections.
pub(crate) trait RemoteNetwork: Send + Sync {
    /// Connects to a name or address.
    fn connect<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<TcpStream>>;

    /// The remedy if a host is denied.
    fn remedy(&self) -> &'static str {
        POD_REMEDY
    }
}

/// The remedy for a pod if a host is denied.
const POD_REMEDY: &str = "grant it with the pod annotation wasm.bireme.dev/outgoing-hosts.<container>";

/// Reads the certificate authorities of this machine, before the process loses its files.
pub(crate) fn prepare_tls() {
    if let Ok(connector) = send::connector() {
        // Nothing else has set it so early.
        drop(TLS.set(connector));
    }
}

/// Hook of `wasi:http/outgoing-handler`, shared by all instances of a worker.
#[derive(Clone)]
pub(super) struct OutgoingHttp {
    shared: Arc<Shared>,
    /// Trace context of the incoming request.
    trace: TraceContext,
    /// Set for a component of a Spin application.
    pub(super) spin: Option<Arc<ComponentRequests>>,
}

struct Shared {
    grants: AllowedHosts,
    network: Option<Arc<dyn RemoteNetwork>>,
    services: Option<ServiceNames>,
    reported: Mutex<HashSet<String>>,
    output: Output,
}

pub(super) type SendResult =
    Result<(http::Response<WasiBody>, Box<dyn Future<Output = Result<(), Error>> + Send>), Error>;

impl OutgoingHttp {
    pub(super) fn new(
        spec: &WorkerSpec,
        output: &Output,
        network: Option<Arc<dyn RemoteNetwork>>,
    ) -> Result<Self, HostPatternError> {
        let (grants, services) = (AllowedHosts::parse(&spec.grants.outgoing_hosts)?, spec.services.clone());
        let shared = Shared { grants, network, services, reported: Mutex::default(), output: output.clone() };
        Ok(Self { shared: Arc::new(shared), trace: TraceContext::default(), spin: None })
    }

    /// Names of Services, on a node without root.
    pub(super) fn services(&self) -> Option<&ServiceNames> {
        self.shared.services.as_ref()
    }

    /// Sets the trace context for the next requests.
    pub(super) fn set_trace(&mut self, trace: TraceContext) {
        self.trace = trace;
    }
}

impl Shared {
    /// Logs once per host why the guest got `HTTP-request-denied`.
    fn deny(&self, host: &str) {
        let mut reported = self.reported.lock().unwrap_or_else(PoisonError::into_inner);
        if reported.len() < MAX_REPORTED_HOSTS && reported.insert(host.to_owned()) {
            let remedy = self.network.as_ref().map_or(POD_REMEDY, |network| network.remedy());
            self.output.write_message(&format!("outgoing HTTP to {host} denied: {remedy}"));
        }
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
        let shared = Arc::clone(&self.shared);
        self.trace.inject(request.headers_mut());
        if let Some(spin) = &self.spin {
            match spin.destination(request.uri()) {
                Destination::Network => {}
                Destination::Denied => return Box::new(std::future::ready(Err(Error::HttpRequestDenied))),
                Destination::Application => return Box::new(Arc::clone(spin).send(request)),
            }
        }

        Box::new(async move {
            let target = send::Target::of(request.uri())?;
            if !shared.grants.allow(&target.host, target.port) {
                shared.deny(&target.to_string());
                return Err(Error::HttpRequestDenied);
            }
            let tls = if target.tls { Some(TLS.get_or_try_init(read_authorities).await?) } else { None };
            let network = Network { remote: shared.network.as_deref(), services: shared.services.as_ref() };
            let (response, connection) =
                send::send(request, &target, network, tls, options.unwrap_or_default()).await?;
            Ok((response, Box::new(connection) as Box<dyn Future<Output = Result<(), Error>> + Send>))
        })
    }
}

async fn read_authorities() -> Result<TlsConnector, Error> {
    tokio::task::spawn_blocking(send::connector).await.map_err(|_| Error::ConfigurationError)?
}
