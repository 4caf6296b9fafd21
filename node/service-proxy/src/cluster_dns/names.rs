//! Services and `EndpointSlices` as the records of the DNS server. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use api::docker_swarm;
use dns::{ConfiguredService, EndpointRecords, Name, NamedPort, ServiceRecords};
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::ServiceCIDR;
use kube::ResourceExt;
use node_client::api_watch::ObjectKey;
use serde::{Deserialize, Serialize};
use std_ext::CollectBTree;

/// Label that ties a slice to its Service.
const SERVICE_NAME: &str = "kubernetes.io/service-name";
/// Plural names of the kinds from which names follow.
const KINDS: [&str; 2] = ["services", "endpointslices"];
/// Namespace and name of the Service of the DNS server.
pub(crate) const DNS_SERVICE: (&str, &str) = ("kube-system", "kube-dns");

/// Part of a Service's records that one object determines.
pub(crate) enum Statement {
    /// Its own records.
    Service(ServiceRecords),
    /// Some of its endpoints.
    Endpoints(Vec<EndpointRecords>),
}

/// An object from which names follow.
pub(crate) trait NamedObject: ResourceExt {
    /// The Service that it is about, and what it says; `None` if it concerns no name.
    fn statement(&self) -> Option<(ObjectKey, Statement)>;
}

impl NamedObject for Service {
    fn statement(&self) -> Option<(ObjectKey, Statement)> {
        let records = service_records(self);
        let other_name = self.annotations().get(docker_swarm::DNS_NAME);
        let other_name =
            other_name.filter(|name| records.external_name.is_some() && docker_swarm::needs_dns_name(name));
        let name = other_name.cloned().unwrap_or_else(|| self.name_any());
        Some(((self.namespace()?, name), Statement::Service(records)))
    }
}

impl NamedObject for EndpointSlice {
    fn statement(&self) -> Option<(ObjectKey, Statement)> {
        let service = self.labels().get(SERVICE_NAME)?;
        Some(((self.namespace()?, service.clone()), Statement::Endpoints(endpoint_records(self))))
    }
}

impl NamedObject for ServiceCIDR {
    fn statement(&self) -> Option<(ObjectKey, Statement)> {
        None
    }
}

fn service_records(service: &Service) -> ServiceRecords {
    let Some(spec) = &service.spec else { return ServiceRecords::default() };
    if spec.type_.as_deref() == Some("ExternalName") {
        let external_name = spec.external_name.as_deref().and_then(|name| Name::parse(name).ok());
        return ServiceRecords { external_name, ..ServiceRecords::default() };
    }
    let parse = |text: &String| text.parse::<IpAddr>().ok();
    let balancer = service.status.as_ref().and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref());
    let balancer = balancer.into_iter().flatten().filter_map(|ingress| parse(ingress.ip.as_ref()?));
    // Headless Services say "None".
    let addresses: BTreeSet<IpAddr> =
        spec.cluster_ips.iter().flatten().chain(&spec.cluster_ip).filter_map(parse).collect_btree();
    let ports = spec.ports.iter().flatten();
    ServiceRecords {
        addresses: addresses.into_iter().collect(),
        external_addresses: spec.external_ips.iter().flatten().filter_map(parse).chain(balancer).collect(),
        external_name: None,
        ports: ports.filter_map(|port| named_port(port.name.as_ref(), port.protocol.as_ref(), port.port)).collect(),
        endpoints: Vec::new(),
    }
}

fn endpoint_records(slice: &EndpointSlice) -> Vec<EndpointRecords> {
    let ports = slice.ports.iter().flatten();
    let ports: Arc<[NamedPort]> =
        ports.filter_map(|port| named_port(port.name.as_ref(), port.protocol.as_ref(), port.port?)).collect();
    let mut records = Vec::new();
    for endpoint in slice.endpoints.iter().flatten() {
        // An absent condition means "ready". With `publishNotReadyAddresses` all endpoints are.
        if endpoint.conditions.as_ref().and_then(|conditions| conditions.ready) == Some(false) {
            continue;
        }
        let addresses = endpoint.addresses.iter().filter_map(|address| address.parse().ok());
        let host = endpoint.hostname.as_deref();
        records.extend(addresses.map(|address| EndpointRecords::new(host, address, Arc::clone(&ports))));
    }
    records
}

fn named_port(name: Option<&String>, protocol: Option<&String>, number: i32) -> Option<NamedPort> {
    let protocol = protocol.map_or("tcp".to_owned(), |protocol| protocol.to_lowercase());
    Some(NamedPort { name: name.cloned().unwrap_or_default(), protocol, number: u16::try_from(number).ok()? })
}

/// All that is known about one Service.
#[derive(Debug, Default, Serialize, Deserialize)]
struct KnownService {
    records: Option<ServiceRecords>,
    slices: BTreeMap<String, Vec<EndpointRecords>>,
}

impl KnownService {
    fn records(&self) -> Option<ServiceRecords> {
        let records = self.records.clone()?;
        Some(ServiceRecords { endpoints: self.slices.values().flatten().cloned().collect(), ..records })
    }
}

/// Objects of one kind that the API has, by the Services that they are about.
#[derive(Debug, Default, Serialize, Deserialize)]
struct KnownObjects {
    services: BTreeMap<ObjectKey, ObjectKey>,
    /// Objects from the saved file that the watch has not reported yet.
    #[serde(skip)]
    unconfirmed: BTreeSet<ObjectKey>,
    /// Whether this agent or an earlier one has listed them.
    is_listed: bool,
    /// Whether this agent has listed them.
    #[serde(skip)]
    is_current: bool,
}

/// All Services and their endpoints, as the API has them.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct KnownServices {
    services: BTreeMap<ObjectKey, KnownService>,
    /// By the plural name of the kind.
    objects: BTreeMap<String, KnownObjects>,
}

impl KnownServices {
    /// Applies the change of an object of a kind, given by its plural name. `statement` is `None` if the object was
    /// deleted or concerns no Service. Returns whether the Service of the DNS server has changed.
    pub(super) fn apply(&mut self, kind: &str, key: &ObjectKey, statement: Option<(ObjectKey, Statement)>) -> bool {
        let known = self.objects.entry(kind.to_owned()).or_default();
        known.unconfirmed.remove(key);
        let old = match &statement {
            Some((service, _)) => known.services.insert(key.clone(), service.clone()),
            None => known.services.remove(key),
        };

        let mut changed = Vec::new();
        let new = statement.as_ref().map(|(service, _)| service);
        if let Some(old) = old.filter(|old| Some(old) != new) {
            self.forget(&old, kind, &key.1);
            changed.push(old);
        }
        if let Some((service, statement)) = statement {
            self.learn(&service, key.1.clone(), statement);
            changed.push(service);
        }

        changed.iter().any(|(namespace, name)| (namespace.as_str(), name.as_str()) == DNS_SERVICE)
    }

    /// Notes that all objects of a kind were applied, and forgets those that were deleted while the agent was not
    /// running. Returns whether the Service of the DNS server has changed.
    pub(super) fn set_listed(&mut self, kind: &str) -> bool {
        let known = self.objects.entry(kind.to_owned()).or_default();
        (known.is_listed, known.is_current) = (true, true);

        let mut is_own = false;
        for key in std::mem::take(&mut known.unconfirmed) {
            is_own |= self.apply(kind, &key, None);
        }
        is_own
    }

    /// Notes that the objects come from the saved file.
    pub(super) fn set_restored(&mut self) {
        for known in self.objects.values_mut() {
            known.unconfirmed = known.services.keys().cloned().collect_btree();
        }
    }

    /// Whether all objects were listed, by this agent or an earlier one.
    pub(super) fn is_complete(&self) -> bool {
        KINDS.iter().all(|kind| self.objects.get(*kind).is_some_and(|all| all.is_listed))
    }

    /// Whether this agent has listed all objects.
    pub(super) fn is_current(&self) -> bool {
        KINDS.iter().all(|kind| self.objects.get(*kind).is_some_and(|all| all.is_current))
    }

    /// The records of all Services.
    pub(super) fn all(&self) -> Vec<ConfiguredService> {
        let configured = |((namespace, name), known): (&ObjectKey, &KnownService)| {
            Some(ConfiguredService::new(namespace, name, known.records()?))
        };
        self.services.iter().filter_map(configured).collect()
    }

    fn learn(&mut self, service: &ObjectKey, name: String, statement: Statement) {
        let known = self.services.entry(service.clone()).or_default();
        match statement {
            Statement::Service(records) => known.records = Some(records),
            Statement::Endpoints(endpoints) => drop(known.slices.insert(name, endpoints)),
        }
    }

    fn forget(&mut self, service: &ObjectKey, kind: &str, name: &str) {
        let Some(known) = self.services.get_mut(service) else { return };
        if kind == "services" {
            known.records = None;
        } else {
            known.slices.remove(name);
        }
        if known.records.is_none() && known.slices.is_empty() {
            self.services.remove(service);
        }
    }

    /// Addresses of the Service of the DNS server.
    pub(super) fn dns_addresses(&self) -> Vec<IpAddr> {
        let known = self.services.get(&(DNS_SERVICE.0.to_owned(), DNS_SERVICE.1.to_owned()));
        known.and_then(|known| Some(known.records.as_ref()?.addresses.clone())).unwrap_or_default()
    }
}
