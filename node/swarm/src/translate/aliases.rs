//! The names of services in a network. Each is an `ExternalName` Service in the network's namespace.

use std::collections::BTreeMap;

use api::docker_swarm::{DNS_NAME, NAMESPACE, needs_dns_name};
use serde_json::json;

use crate::model::{NetworkAttachment, ServiceSpec};
use crate::names::{self, KIND};
use crate::object::{Object, SERVICES};
use crate::record::{Network, Service};

/// Value of the label [`KIND`] of these Services.
pub(crate) const ALIAS: &str = "alias";
/// Maximum length of a DNS label.
const LABEL_LENGTH_MAX: usize = 63;

/// Lists the names of a service in one of its networks.
pub(super) fn names<'a>(spec: &'a ServiceSpec, attachment: &'a NetworkAttachment) -> impl Iterator<Item = String> + 'a {
    std::iter::once(&spec.name).chain(&attachment.aliases).map(|name| name.to_ascii_lowercase())
}

pub(super) fn is_resolvable(name: &str) -> bool {
    (1..=LABEL_LENGTH_MAX).contains(&name.len()) && !name.contains('.')
}

/// Returns all names of a network. The oldest service keeps one that several have.
pub(crate) fn objects(network: &Network, services: &[Service], domain: &str) -> Vec<Object> {
    let mut services: Vec<&Service> = services.iter().collect();
    services.sort_by_key(|service| service.created.parse::<jiff::Timestamp>().ok());

    let mut owners = BTreeMap::new();
    for service in services {
        let attachments = service.spec().attachments().iter().filter(|attachment| attachment.target == network.id);
        for name in
            attachments.flat_map(|attachment| names(service.spec(), attachment)).filter(|name| is_resolvable(name))
        {
            owners.entry(name).or_insert(service);
        }
    }

    let alias = |(name, service): (String, &Service)| {
        SERVICES.object(json!({
            "metadata": {
                "name": names::unique(&name),
                "namespace": network.object_name(),
                "labels": {KIND: ALIAS},
                "annotations": needs_dns_name(&name).then(|| json!({DNS_NAME: name})),
            },
            "spec": {"type": "ExternalName", "externalName": format!("{}.{NAMESPACE}.svc.{domain}", service.object_name())},
        }))
    };
    owners.into_iter().map(alias).collect()
}
