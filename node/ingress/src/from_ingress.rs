//! The routing table of Ingress objects.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::ingress::annotations::{Annotations, BackendProtocol, HttpsRedirect, path_regex};
use api::{gateway, json};
use http::{HeaderName, HeaderValue, StatusCode, header};
use rustls::sign::CertifiedKey;
use serde_json::Value;

use crate::backend::{Backend, Port, Services};
use crate::credentials::{Credentials, TrustedCas};
use crate::metrics::Metrics;
use crate::route::{Order, PathMatch, Route};
use crate::rule::{Access, BackendRef, HeaderChanges, PathChange, Redirection, Rule};
use crate::table::{ByHost, Host, Table, Tables};

/// Objects from which the table is made.
#[derive(Clone, Debug, Default)]
pub struct Objects {
    /// The Ingresses that are served.
    pub ingresses: Vec<Arc<Value>>,
    /// Services and their endpoints.
    pub services: Arc<Services>,
    /// Secrets by namespace and name.
    pub secrets: BTreeMap<(String, String), Credentials>,
    /// ConfigMaps with CA certificates, by namespace and name.
    pub config_maps: BTreeMap<(String, String), Credentials>,
    /// The CAs of the node's operating system, if a policy needs them.
    pub system_cas: TrustedCas,
    /// Objects of the Gateway API.
    pub gateways: gateway::Objects,
    /// The ports of the node.
    pub ports: HttpPorts,
}

/// The ports at which a node serves HTTP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HttpPorts {
    /// Port for HTTP.
    pub http: u16,
    /// Port for HTTPS.
    pub https: u16,
    /// Number that is added to other ports below 1024.
    pub offset: u16,
}

impl Default for HttpPorts {
    fn default() -> Self {
        Self { http: 80, https: 443, offset: 0 }
    }
}

impl HttpPorts {
    /// Those of a node that may not listen below 1024.
    pub const UNPRIVILEGED: Self = Self { http: 8080, https: 8443, offset: 8000 };

    /// The port at which the node listens instead of one that an object names.
    #[must_use]
    pub fn actual(&self, port: u16) -> u16 {
        match port {
            80 => self.http,
            443 => self.https,
            1..1024 => port + self.offset,
            _ => port,
        }
    }
}

/// Certificates by host.
type Certificates = ByHost<Option<Arc<CertifiedKey>>>;

/// Namespace, name and port of a Service, and the protocol if it is not that of the port.
type BackendKey = (String, String, Port, Option<BackendProtocol>);

/// Backends that were already looked up.
#[derive(Default)]
pub(crate) struct Backends(BTreeMap<BackendKey, Option<Arc<Backend>>>);

impl Backends {
    /// The backend of a Service's port; `None` if no request can reach it.
    pub(crate) fn get(
        &mut self,
        services: &Services,
        (namespace, name): (&str, &str),
        port: Port,
        protocol: Option<BackendProtocol>,
    ) -> Option<Arc<Backend>> {
        let key = (namespace.to_owned(), name.to_owned(), port, protocol);
        let found = self.0.entry(key).or_insert_with_key(|(namespace, name, port, protocol)| {
            let mut backend = Backend::of_service(services, namespace, name, port)?;
            backend.protocol = protocol.unwrap_or(backend.protocol);
            Some(Arc::new(backend))
        });
        found.clone()
    }
}

/// Adds the routes and certificates of Ingresses to the tables of the ports 80 and 443.
pub(crate) fn add(tables: &mut Tables, objects: &Objects, metrics: &Metrics, backends: &mut Backends) {
    if objects.ingresses.is_empty() {
        return;
    }

    let mut table = Table::default();
    let mut ingresses: Vec<&Value> = objects.ingresses.iter().map(Arc::as_ref).collect();
    // Between equals, the oldest one wins.
    ingresses.sort_by_key(|ingress| {
        ["/metadata/creationTimestamp", "/metadata/namespace", "/metadata/name"].map(|field| json::text(ingress, field))
    });
    for ingress in ingresses {
        IngressRules::new(ingress, objects, metrics, backends).add_to(&mut table, &mut tables.certificates);
    }

    *tables.port(objects.ports.http, false) = table.clone();
    *tables.port(objects.ports.https, true) = table;
}

/// One Ingress while its rules are made.
struct IngressRules<'a> {
    ingress: &'a Value,
    objects: &'a Objects,
    metrics: &'a Metrics,
    backends: &'a mut Backends,
    annotations: Annotations,
    namespace: &'a str,
    name: &'a str,
    created: &'a str,
    /// Hosts with a certificate; empty if it is for all of them.
    tls_hosts: Option<BTreeSet<String>>,
}

impl<'a> IngressRules<'a> {
    fn new(ingress: &'a Value, objects: &'a Objects, metrics: &'a Metrics, backends: &'a mut Backends) -> Self {
        let tls = json::items(ingress, "/spec/tls");
        let hosts = tls.iter().flat_map(|tls| json::items(tls, "/hosts")).filter_map(Value::as_str);
        let tls_hosts = hosts.map(str::to_ascii_lowercase).collect();
        Self {
            ingress,
            objects,
            metrics,
            backends,
            annotations: Annotations::of(ingress).0,
            namespace: json::text(ingress, "/metadata/namespace"),
            name: json::text(ingress, "/metadata/name"),
            created: json::text(ingress, "/metadata/creationTimestamp"),
            tls_hosts: (!tls.is_empty()).then_some(tls_hosts),
        }
    }

    fn add_to(mut self, table: &mut Table, certificates: &mut Certificates) {
        let mut hosts = BTreeSet::new();
        let mut position = 0;

        for (nth, rule) in json::items(self.ingress, "/spec/rules").iter().enumerate() {
            let host = json::text(rule, "/host");
            let aliases = self.annotations.aliases.iter().filter(|_| nth == 0).map(String::as_str);
            let served: Vec<String> = [host].into_iter().chain(aliases).map(str::to_owned).collect();
            for path in json::items(rule, "/http/paths") {
                position += 1;
                let Some(matcher) = self.path_match(path) else { continue };
                let rule = Arc::new(self.rule(&path["backend"], host));
                for host in &served {
                    let route = self.route(matcher.clone(), &rule, position);
                    table.routes.value(&Host::of_ingress(host)).push(route);
                }
            }
            hosts.extend(served);
        }

        if let Some(backend) = self.ingress.pointer("/spec/defaultBackend").filter(|backend| !backend.is_null()) {
            // It gets what no rule matches, be it for a host of this Ingress or for one that no Ingress has.
            for host in hosts.iter().map(String::as_str).chain([""]).collect::<BTreeSet<_>>() {
                let matcher = PathMatch::prefix("/");
                let rule = Arc::new(self.rule(backend, host));
                let route = self.route(matcher, &rule, position + 1);
                table.defaults.value(&Host::of_ingress(host)).push(route);
            }
        }

        self.add_certificates(certificates, &hosts);
    }

    fn route(&self, path: PathMatch, rule: &Arc<Rule>, position: usize) -> Route {
        let order: Order = (self.created.to_owned(), format!("{}/{}", self.namespace, self.name), position);
        Route { path, conditions: Box::default(), rule: Arc::clone(rule), order }
    }

    /// The condition of a path; `None` for an invalid expression, about which the controller has reported.
    fn path_match(&self, path: &Value) -> Option<PathMatch> {
        let text = match json::text(path, "/path") {
            "" => "/",
            text => text,
        };

        let target = self.annotations.rewrite_target.as_deref();
        let has_groups = target.is_some_and(|target| target.contains('$') || text.contains(['(', '*', '[']));
        if self.annotations.use_regex || has_groups {
            return path_regex(text).ok().map(PathMatch::Regex);
        }

        Some(match json::text(path, "/pathType") {
            "Exact" => PathMatch::Exact(text.into()),
            "ImplementationSpecific" if self.annotations.exact_paths => PathMatch::Exact(text.into()),
            _ => PathMatch::prefix(text),
        })
    }

    fn rule(&mut self, backend: &Value, host: &str) -> Rule {
        let service = json::text(backend, "/service/name");
        let port = match backend.pointer("/service/port/number").and_then(Value::as_i64) {
            Some(number) => Port::Number(i32::try_from(number).unwrap_or_default()),
            None => Port::Name(json::text(backend, "/service/port/name").to_owned()),
        };

        let mut all = self.annotations.clone();
        let key = (self.namespace.to_owned(), service.to_owned());
        if let Some((object, _)) = self.objects.services.get(&key) {
            let annotations = object.metadata.annotations.iter().flatten();
            all.add_service(annotations.map(|(name, value)| (name.as_str(), value.as_str())));
        }

        let backend = self.backends.get(&self.objects.services, (self.namespace, service), port, all.protocol);
        // Ingresses answer for a missing backend as for one without pods.
        let backend = backend.unwrap_or_else(|| Arc::new(Backend { service: key, ..Backend::default() }));

        Rule {
            access: self.access(&all),
            needs_https: match all.https_redirect {
                HttpsRedirect::Never => false,
                HttpsRedirect::Always => true,
                HttpsRedirect::WithCertificate => self.has_certificate(host),
            },
            redirect: all.redirect.map(|redirect| Redirection {
                location: Some(redirect.location),
                status: StatusCode::from_u16(redirect.status).unwrap_or(StatusCode::FOUND),
                ..Redirection::default()
            }),
            app_root: all.app_root.and_then(value),
            cors: all.cors,
            path: all.rewrite_target.map(PathChange::Full),
            request_headers: request_headers(all.upstream_host, all.forwarded_prefix),
            response_headers: HeaderChanges::default(),
            body_max: all.body_max,
            timeouts: all.timeouts,
            request_timeout: None,
            backend_timeout: None,
            affinity: all.affinity,
            backends: vec![BackendRef { weight: 1, backend: Some(backend), ..BackendRef::default() }],
            metrics: self.metrics.of(self.namespace, self.name),
            mirrors: Vec::new(),
        }
    }

    fn access(&self, all: &Annotations) -> Access {
        let passwords = all.basic_auth.as_ref().map(|auth| {
            let secret = self.objects.secrets.get(&(self.namespace.to_owned(), auth.secret.clone()));
            let passwords = secret.map(|secret| if auth.is_map { &secret.password_map } else { &secret.password_file });
            // Without the Secret nobody has a password.
            let challenge = format!("Basic realm=\"{}\"", auth.realm);
            let challenge = value(challenge).unwrap_or(HeaderValue::from_static("Basic"));
            (passwords.cloned().unwrap_or_default(), challenge)
        });
        Access { is_refused: all.is_refused, allowed: all.allowed.clone(), denied: all.denied.clone(), passwords }
    }

    fn has_certificate(&self, host: &str) -> bool {
        let host = host.to_ascii_lowercase();
        let wildcard = host.split_once('.').map(|(_, rest)| format!("*.{rest}"));
        self.tls_hosts.as_ref().is_some_and(|hosts| {
            hosts.is_empty() || hosts.contains(&host) || wildcard.is_some_and(|wildcard| hosts.contains(&wildcard))
        })
    }

    fn add_certificates(&self, certificates: &mut Certificates, rule_hosts: &BTreeSet<String>) {
        for tls in json::items(self.ingress, "/spec/tls") {
            let secret = (self.namespace.to_owned(), json::text(tls, "/secretName").to_owned());
            let certificate = self.objects.secrets.get(&secret).and_then(|secret| secret.certificate.as_ref().ok());
            let Some(certificate) = certificate else { continue };

            let named: Vec<&str> = json::items(tls, "/hosts").iter().filter_map(Value::as_str).collect();
            let hosts = if named.is_empty() { rule_hosts.iter().map(String::as_str).collect() } else { named };
            for host in hosts {
                // The certificate of the oldest Ingress stays.
                certificates.value(&Host::of_ingress(host)).get_or_insert_with(|| Arc::clone(certificate));
            }
        }
    }
}

fn value(text: String) -> Option<HeaderValue> {
    HeaderValue::try_from(text).ok()
}

fn request_headers(host: Option<String>, prefix: Option<String>) -> HeaderChanges {
    let host = host.and_then(value).map(|value| (header::HOST, value));
    let prefix = prefix.and_then(value).map(|value| (HeaderName::from_static("x-forwarded-prefix"), value));
    HeaderChanges { set: host.into_iter().chain(prefix).collect(), ..HeaderChanges::default() }
}

#[cfg(test)]
mod tests;
