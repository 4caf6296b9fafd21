//! BackendTLSPolicies: the Service ports to which Gateways speak TLS, and the certificates that these must present.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::Value;

use super::fields::{self, Support};
use super::{DataRef, NamespacedName, Objects, Problem, seniority};
use crate::json;

/// A BackendTLSPolicy.
#[derive(Clone, Debug)]
pub struct BackendTlsPolicy {
    /// The object.
    pub object: Arc<Value>,
    /// The Services to which it applies, each with the name of a port, or with an empty name for all ports.
    pub targets: Vec<(NamespacedName, String)>,
    /// The reason why it cannot be implemented. Requests to its targets then fail.
    pub refused: Option<Problem>,
    /// The server name in the TLS handshake.
    pub hostname: String,
    /// The names of which a certificate must have one.
    pub names: Vec<SubjectAltName>,
    /// The trusted CAs.
    pub ca_certificates: Vec<Result<DataRef, Problem>>,
    /// Whether the CAs of the node's operating system are trusted.
    pub uses_system_cas: bool,
}

/// A name in a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SubjectAltName {
    /// A DNS name.
    Hostname(String),
    /// A URI, such as a SPIFFE ID.
    Uri(String),
}

/// All BackendTLSPolicies, indexed by their targets.
#[derive(Clone, Debug, Default)]
pub struct BackendTlsPolicies {
    /// Oldest first.
    all: Vec<BackendTlsPolicy>,
    /// The index of the oldest policy for each Service and port name.
    effective: BTreeMap<(NamespacedName, String), usize>,
}

impl BackendTlsPolicies {
    /// Reads the policies.
    #[must_use]
    pub fn new(objects: &Objects) -> Self {
        let mut policies: Vec<&Arc<Value>> = objects.policies.iter().collect();
        policies.sort_by_key(|policy| seniority(policy));
        let all: Vec<_> = policies.into_iter().map(|policy| BackendTlsPolicy::new(policy, objects)).collect();

        let mut effective = BTreeMap::new();
        for (nth, policy) in all.iter().enumerate() {
            for target in &policy.targets {
                effective.entry(target.clone()).or_insert(nth);
            }
        }
        Self { all, effective }
    }

    /// All policies, oldest first.
    #[must_use]
    pub fn all(&self) -> &[BackendTlsPolicy] {
        &self.all
    }

    /// The policy for a port of a Service, with its index. One that names the port wins over one for all ports.
    #[must_use]
    pub fn find(&self, service: &NamespacedName, port_name: &str) -> Option<(usize, &BackendTlsPolicy)> {
        let find = |section: &str| self.effective.get(&(service.clone(), section.to_owned())).copied();
        let nth = find(port_name).or_else(|| find(""))?;
        Some((nth, self.all.get(nth)?))
    }
}

impl BackendTlsPolicy {
    fn new(object: &Arc<Value>, objects: &Objects) -> Self {
        let namespace = json::text(object, "/metadata/namespace");
        let services = json::items(object, "/spec/targetRefs").iter();
        let services = services.filter(|target| json::text(target, "/group").is_empty() && target["kind"] == "Service");
        let targets = services.map(|target| {
            let service = (namespace.to_owned(), json::text(target, "/name").to_owned());
            (service, json::text(target, "/sectionName").to_owned())
        });

        let validation = &object["spec"]["validation"];
        let hostname = json::text(validation, "/hostname").to_owned();
        let names = json::items(validation, "/subjectAltNames").iter().map(|name| match json::text(name, "/type") {
            "URI" => SubjectAltName::Uri(json::text(name, "/uri").to_owned()),
            _ => SubjectAltName::Hostname(json::text(name, "/hostname").to_owned()),
        });
        let mut names: Vec<SubjectAltName> = names.collect();
        if names.is_empty() {
            names.push(SubjectAltName::Hostname(hostname.clone()));
        }

        let references = json::items(validation, "/caCertificateRefs").iter();
        let ca_certificates =
            references.map(|reference| objects.resolve_ca(reference, ("BackendTLSPolicy", namespace)));
        let well_known = json::text(validation, "/wellKnownCACertificates");

        let unsupported = fields::find(object, fields::POLICY, Support::Refused).into_iter().next();
        let unsupported = unsupported.map(|path| format!("spec.{path} is not supported; remove it")).or_else(|| {
            (!matches!(well_known, "" | "System")).then(|| format!("the CA set {well_known} is unknown; use System"))
        });

        Self {
            object: Arc::clone(object),
            targets: targets.collect(),
            refused: unsupported.map(|message| ("Invalid", message)),
            hostname,
            names,
            ca_certificates: ca_certificates.collect(),
            uses_system_cas: well_known == "System",
        }
    }
}
