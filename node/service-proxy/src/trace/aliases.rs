//! The way of a name through Services of type `ExternalName`.

use k8s_openapi::api::core::v1::Service;

use super::{TraceCheck, TraceTarget, TracedObjects, check};
use crate::services::ObjectKey;
use crate::services::aliases::{endless, external_name, service_of};
use crate::services::object_cache::key;

impl TracedObjects {
    /// Most aliases that are followed, as by the DNS server.
    pub const ALIASES_MAX: usize = dns::resolver::ALIASES_MAX;
}

impl TraceTarget {
    /// Namespace and name of the Service for which this one is an alias. `domain` is that of the cluster.
    #[must_use]
    pub fn aliased_service(&self, domain: &str) -> Option<(String, String)> {
        match self {
            Self::Service(service) => service_of(external_name(service)?, domain),
            Self::Pod(_) => None,
        }
    }
}

/// Follows the aliases. Returns the target if it gets the connection itself.
pub(super) fn follow<'a>(
    objects: &TracedObjects,
    target: &'a Service,
    checks: &mut Vec<TraceCheck>,
) -> Option<&'a Service> {
    let services = || objects.aliases.iter().chain([target]);
    let alias_of = |wanted: &ObjectKey| services().find(|service| key(*service) == *wanted).and_then(external_name);
    if let Some(problem) = endless(&key(objects.aliases.first().unwrap_or(target)), &objects.domain, alias_of) {
        checks.push(check("alias", Err(problem)));
        return None;
    }
    let leads_to = |name: &str| format!("ExternalName: the name resolves to {name}");
    checks.extend(objects.aliases.iter().filter_map(external_name).map(|name| check("alias", Ok(leads_to(name)))));
    let Some(name) = external_name(target) else { return Some(target) };
    let outcome = match service_of(name, &objects.domain) {
        Some((namespace, service)) => {
            Err(format!("{}, but namespace {namespace} has no Service {service}", leads_to(name)))
        }
        None => Ok(format!("{}, outside the cluster", leads_to(name))),
    };
    checks.push(check("alias", outcome));
    None
}
