//! The routing table of a Gateway's listener, and its isolation from other listeners and from Ingresses.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use http::request::Parts;
use rustls::ServerConfig;

use crate::frontend_tls::{ClientCertificateCheck, TlsSession};
use crate::route::{Route, normal_path};
use crate::table::ByHost;

/// The node's end of a client's connection.
#[derive(Debug, Default)]
pub(crate) struct Socket {
    /// The port on which the node accepted it.
    pub port: u16,
    /// The address to which the client connected.
    pub address: Option<IpAddr>,
    pub tls: Option<TlsSession>,
}

/// The reason why a request has no route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NoRoute {
    NotFound,
    /// Its connection was not set up for the listener of its host (RFC 9110, section 15.5.20).
    Misdirected,
}

/// A listener of a Gateway. One that cannot be served has neither routes nor a TLS configuration.
#[derive(Debug, Default)]
pub(crate) struct ListenerTable {
    pub routes: ByHost<Vec<Route>>,
    /// The only addresses at which it is served; empty for all.
    pub addresses: Vec<IpAddr>,
    pub tls: Option<Arc<ServerConfig>>,
    pub client_check: Option<ClientCertificateCheck>,
}

impl ListenerTable {
    pub(crate) fn is_served_at(&self, address: Option<IpAddr>) -> bool {
        self.addresses.is_empty() || address.is_some_and(|address| self.addresses.contains(&address))
    }

    fn route(&self, host: &str, request: &Parts) -> Option<&Route> {
        let path = normal_path(request.uri.path());
        self.routes.find(host, |routes| routes.iter().find(|route| route.matches(&path, request)))
    }
}

/// The owner of a hostname on a port.
#[derive(Clone, Debug, Default)]
pub(crate) struct VirtualHost {
    /// `None` if only Ingresses have the hostname.
    pub listener: Option<Arc<ListenerTable>>,
    /// Namespaces whose Ingresses compete with the routes of the listener.
    pub ingress_namespaces: BTreeSet<String>,
    /// Whether it gets the requests for all hostnames that nobody has named.
    pub is_fallback: bool,
}

impl VirtualHost {
    /// Chooses between the routes of `listener` and that of an Ingress, which `of_ingress` looks up.
    pub(crate) fn route<'a>(
        &self,
        listener: &'a ListenerTable,
        (host, request): (&str, &Parts),
        of_ingress: impl FnOnce() -> Option<&'a Route>,
    ) -> Option<&'a Route> {
        let own = listener.route(host, request);
        if self.ingress_namespaces.is_empty() && (own.is_some() || !self.is_fallback) {
            return own;
        }

        let Some(other) = of_ingress() else { return own };
        let namespace = other.order.1.split_once('/').map_or("", |(namespace, _)| namespace);
        let is_admitted = self.ingress_namespaces.contains(namespace);
        match own {
            Some(own) if is_admitted && other.precedence() < own.precedence() => Some(other),
            Some(own) => Some(own),
            None => (is_admitted || self.is_fallback).then_some(other),
        }
    }
}
