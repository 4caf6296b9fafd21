//! The routing tables: which rule a request belongs to, and which certificate a host has.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use http::request::Parts;
use rustls::sign::CertifiedKey;

use crate::route::{Route, normal_path};

/// Hosts of a route or certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Host {
    /// One host, in lower case.
    Exact(String),
    /// Hosts with one more label: `*.a.b` without its asterisk, so `a.b`.
    OneLabel(String),
    /// Hosts with one or more further labels.
    Labels(String),
    /// All hosts.
    Any,
}

impl Host {
    /// Reads the host of an Ingress, whose asterisk stands for one label.
    #[must_use]
    pub fn of_ingress(host: &str) -> Self {
        let host = host.to_ascii_lowercase();
        match host.strip_prefix("*.") {
            _ if host.is_empty() => Self::Any,
            Some(rest) => Self::OneLabel(rest.to_owned()),
            None => Self::Exact(host),
        }
    }

    /// Reads the host of the Gateway API, whose asterisk stands for any number of labels.
    #[must_use]
    pub fn of_gateway(host: &str) -> Self {
        match Self::of_ingress(host) {
            Self::OneLabel(rest) => Self::Labels(rest),
            other => other,
        }
    }
}

/// Values by host.
#[derive(Clone, Debug)]
pub struct ByHost<T> {
    exact: HashMap<Box<str>, T>,
    one_label: HashMap<Box<str>, T>,
    labels: HashMap<Box<str>, T>,
    any: T,
}

impl<T: Default> Default for ByHost<T> {
    fn default() -> Self {
        Self { exact: HashMap::new(), one_label: HashMap::new(), labels: HashMap::new(), any: T::default() }
    }
}

impl<T: Default> ByHost<T> {
    /// The value of a host, which is created if it is missing.
    pub fn value(&mut self, host: &Host) -> &mut T {
        match host {
            Host::Exact(name) => self.exact.entry(name.as_str().into()).or_default(),
            Host::OneLabel(suffix) => self.one_label.entry(suffix.as_str().into()).or_default(),
            Host::Labels(suffix) => self.labels.entry(suffix.as_str().into()).or_default(),
            Host::Any => &mut self.any,
        }
    }

    /// All values.
    fn values_mut(&mut self) -> impl Iterator<Item = &mut T> {
        let named = self.exact.values_mut().chain(self.one_label.values_mut()).chain(self.labels.values_mut());
        named.chain([&mut self.any])
    }
}

impl<T> ByHost<T> {
    /// The first result for the values that apply to a host, from the most specific one on.
    fn find<'a, R>(&'a self, host: &str, mut choose: impl FnMut(&'a T) -> Option<R>) -> Option<R> {
        if let Some(found) = self.exact.get(host).and_then(&mut choose) {
            return Some(found);
        }
        if !self.one_label.is_empty() || !self.labels.is_empty() {
            let mut rest = host;
            let mut is_first = true;
            while let Some((_, suffix)) = rest.split_once('.') {
                let one_label = self.one_label.get(suffix).filter(|_| is_first);
                if let Some(found) = one_label.and_then(&mut choose) {
                    return Some(found);
                }
                if let Some(found) = self.labels.get(suffix).and_then(&mut choose) {
                    return Some(found);
                }
                (rest, is_first) = (suffix, false);
            }
        }
        choose(&self.any)
    }
}

/// The routing tables of a node.
#[derive(Clone, Debug, Default)]
pub struct Tables {
    /// Tables by port, and whether clients use TLS there.
    ports: BTreeMap<u16, (bool, Table)>,
    /// Certificates.
    pub certificates: ByHost<Option<Arc<CertifiedKey>>>,
}

impl Tables {
    /// The table of a port, which is created if it is missing.
    pub fn port(&mut self, port: u16, is_https: bool) -> &mut Table {
        &mut self.ports.entry(port).or_insert_with(|| (is_https, Table::default())).1
    }

    /// Ports at which clients are expected, and whether they use TLS there.
    pub fn ports(&self) -> impl Iterator<Item = (u16, bool)> + '_ {
        self.ports.iter().map(|(port, (is_https, _))| (*port, *is_https))
    }

    /// Sorts the routes, so that the first one that matches is the right one.
    #[must_use]
    pub(crate) fn sorted(mut self) -> Self {
        self.ports.values_mut().for_each(|(_, table)| table.sort());
        self
    }

    /// The route of a request to a host, which is in lower case and has no port.
    #[must_use]
    pub(crate) fn route(&self, port: u16, host: &str, request: &Parts) -> Option<&Route> {
        self.ports.get(&port)?.1.route(host, request)
    }

    /// The certificate of a host.
    #[must_use]
    pub(crate) fn certificate(&self, host: &str) -> Option<&Arc<CertifiedKey>> {
        self.certificates.find(host, Option::as_ref)
    }
}

/// The routing table of a port.
#[derive(Clone, Debug, Default)]
pub struct Table {
    /// Routes of rules.
    pub routes: ByHost<Vec<Route>>,
    /// Routes for requests that match no rule of any host: default backends.
    pub defaults: ByHost<Vec<Route>>,
}

impl Table {
    fn sort(&mut self) {
        for routes in self.routes.values_mut().chain(self.defaults.values_mut()) {
            routes.sort_by_cached_key(Route::precedence);
        }
    }

    fn route(&self, host: &str, request: &Parts) -> Option<&Route> {
        let path = normal_path(request.uri.path());
        self.routes
            .find(host, |routes| routes.iter().find(|route| route.matches(&path, request)))
            .or_else(|| self.defaults.find(host, |routes| routes.iter().find(|route| route.matches(&path, request))))
    }
}
