//! Outgoing HTTP requests of a component: its grants, and requests that stay within the application.

use std::sync::{Arc, OnceLock, Weak};

use http::uri::Scheme;
use http::{Request, Uri};
use spin::InternalTarget;
use wasm_host::ComponentGrants;
use wasm_host::outgoing::{ApplicationRouter, Destination, SendResult};
use wasmtime_wasi_http::{Error, WasiBody};

use super::SpinServer;

/// The server of an application, which is created after its components.
pub(super) type ServerLink = Arc<OnceLock<Weak<SpinServer>>>;

pub(super) fn server(link: &ServerLink) -> Option<Arc<SpinServer>> {
    link.get()?.upgrade()
}

/// The outgoing requests of a component's instances at one depth.
pub(super) struct ComponentRequests {
    pub(super) grants: Arc<ComponentGrants>,
    pub(super) server: ServerLink,
    /// Number of requests within the application that led to these instances.
    pub(super) depth: usize,
}

impl ComponentRequests {
    /// Sends a request whose destination is the application.
    async fn send_internally(self: Arc<Self>, request: Request<WasiBody>) -> SendResult {
        let server = server(&self.server).ok_or(Error::DestinationUnavailable)?;
        let host = request.uri().host().unwrap_or_default().to_owned();

        let response = server.respond_internally(&host, self.depth + 1, request).await.inspect_err(|error| {
            let reason = match error {
                Error::LoopDetected => "requests within the application are nested too deeply",
                _ => "the application has no such component with an HTTP trigger",
            };
            self.grants.output.write_message(&format!("component {}: cannot call {host:?}: {reason}", self.grants.id));
        })?;
        // There is no connection to drive.
        Ok((response, Box::new(std::future::ready(Ok(())))))
    }
}

impl ApplicationRouter for ComponentRequests {
    fn destination(&self, uri: &Uri) -> Destination {
        let host = uri.host().unwrap_or_default();
        let (scheme, default_port) = if uri.scheme() == Some(&Scheme::HTTPS) { ("https", 443) } else { ("http", 80) };

        match InternalTarget::of(host) {
            Some(InternalTarget::Routes) if self.grants.hosts.allows_own_routes() => Destination::Application,
            Some(InternalTarget::Routes) => {
                self.grants.report_server("http", "self");
                Destination::Denied
            }
            _ if !self.grants.check_server(scheme, host, uri.port_u16().unwrap_or(default_port)) => Destination::Denied,
            Some(InternalTarget::Component(_)) => Destination::Application,
            None => Destination::Network,
        }
    }

    fn send(self: Arc<Self>, request: Request<WasiBody>) -> Box<dyn Future<Output = SendResult> + Send> {
        Box::new(self.send_internally(request))
    }
}
