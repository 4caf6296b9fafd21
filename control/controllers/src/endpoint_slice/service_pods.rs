//! The pods behind a Service, as Endpoints and EndpointSlices describe them.

use std::collections::BTreeMap;

use api::facts::PodFacts;
use api::ip_family::IpFamily;
use api::meta::{Key, Timestamp};
use api::record::Record;
use api::selector::LabelSelector;
use api::time;
use api::view::View;
use k8s_openapi::api::core::v1::{ContainerPort, ObjectReference, PodIP, Service, ServicePort, ServiceSpec};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use serde::Deserialize;
use serde_json::json;
use std_ext::CollectBTree;

use super::HEADLESS;
use crate::decision::DecodeError;
use crate::objects::{pods_resource, selectable_objects};

/// A Service whose endpoints are the pods that it selects.
pub(crate) struct SelectingService<'a> {
    pub(crate) record: &'a Record,
    pub(crate) spec: ServiceSpec,
    created: Option<Timestamp>,
    /// Its pods that have addresses and run, or will; also those that are being deleted.
    pub(crate) pods: Vec<ServicePod<'a>>,
}

impl<'a> SelectingService<'a> {
    /// Reads a Service and its pods; `None` if it selects none by its type, or is being deleted.
    pub(crate) fn read(view: &'a View, key: &Key) -> Result<Option<Self>, DecodeError> {
        let Some(record) = view.get(key).filter(|record| record.header.deletion.is_none()) else { return Ok(None) };
        let Service { spec, metadata, .. } = record.decode()?;
        let spec = spec.unwrap_or_default();
        let selector = spec.selector.as_ref().filter(|selector| !selector.is_empty());
        let (Some(selector), true) = (selector, spec.type_.as_deref() != Some("ExternalName")) else { return Ok(None) };
        let selector = LabelSelector::from_labels(&json!(selector));
        let mut pods = Vec::new();
        for record in selectable_objects(view, &pods_resource(), key.namespace(), &selector) {
            if selector.matches_record(record) {
                pods.extend(ServicePod::read(record)?);
            }
        }
        Ok(Some(Self { record, spec, created: metadata.creation_timestamp.map(|time| time.0), pods }))
    }

    /// The Service's creation time.
    pub(crate) fn created(&self) -> Option<String> {
        self.created.map(time::format)
    }

    /// The time at which the first of these pods became ready, or stopped being so.
    pub(crate) fn first_change(&self, is_affected: impl Fn(&ServicePod<'_>) -> bool) -> Option<String> {
        let changes = self.pods.iter().filter(|pod| is_affected(pod)).map(|pod| pod.facts.ready_since);
        let first = changes.filter(|time| *time > 0).min()?;
        Timestamp::from_second(first).ok().map(time::format)
    }

    /// The labels that its endpoints have: its own, and one if it is headless.
    pub(crate) fn endpoint_labels(&self) -> BTreeMap<String, String> {
        let labels = self.record.header.labels.iter().map(|(name, value)| (name.to_string(), value.to_string()));
        let mut labels: BTreeMap<String, String> = labels.filter(|(name, _)| name != HEADLESS).collect_btree();
        if self.is_headless() {
            labels.insert(HEADLESS.to_owned(), String::new());
        }
        labels
    }

    /// Families of the addresses; IPv4 if the Service names none.
    pub(crate) fn families(&self) -> Vec<IpFamily> {
        let names = self.spec.ip_families.iter().flatten();
        let families: Vec<IpFamily> = names.filter_map(|name| IpFamily::parse(name)).collect();
        if families.is_empty() { vec![IpFamily::V4] } else { families }
    }

    /// Whether its name leads to the pods directly.
    pub(crate) fn is_headless(&self) -> bool {
        self.spec.cluster_ip.as_deref().is_none_or(|address| matches!(address, "" | "None"))
    }

    /// Whether clients are sent to pods that are not ready.
    pub(crate) fn publishes_unready(&self) -> bool {
        self.spec.publish_not_ready_addresses.unwrap_or(false)
    }
}

/// Whether the header of a pod shows that it has no address, so that it need not be decoded.
pub(super) fn has_no_address(pod: &Record) -> bool {
    pod.field("status.podIP") == Some("") && pod.field("status.podIPs") == Some("")
}

/// A pod that can be an endpoint.
pub(crate) struct ServicePod<'a> {
    pub(crate) record: &'a Record,
    pub(crate) facts: &'a PodFacts,
    spec: PodNames,
    addresses: Vec<String>,
}

/// The part of a pod that endpoints depend on.
#[derive(Deserialize)]
struct PodPart {
    spec: PodNames,
    #[serde(default)]
    status: PodAddresses,
}

/// The names of a pod's host and ports.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct PodNames {
    hostname: Option<String>,
    subdomain: Option<String>,
    containers: Vec<NamedPorts>,
    init_containers: Option<Vec<NamedPorts>>,
}

/// The ports of a container.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct NamedPorts {
    ports: Option<Vec<ContainerPort>>,
    restart_policy: Option<String>,
}

/// The addresses in a pod's status.
#[derive(Default, Deserialize)]
#[serde(default)]
struct PodAddresses {
    #[serde(rename = "podIP")]
    primary: Option<String>,
    #[serde(rename = "podIPs")]
    all: Option<Vec<PodIP>>,
}

impl<'a> ServicePod<'a> {
    /// Reads a pod; `None` if it has ended or has no address yet.
    fn read(record: &'a Record) -> Result<Option<Self>, DecodeError> {
        let facts = record.header.facts.pod().filter(|facts| !facts.phase.is_terminal() && !has_no_address(record));
        let Some(facts) = facts else { return Ok(None) };
        let PodPart { spec, status } = record.decode()?;
        let listed = status.all.into_iter().flatten().map(|address| address.ip);
        let addresses: Vec<String> = listed.chain(status.primary).filter(|address| !address.is_empty()).collect();
        Ok((!addresses.is_empty()).then_some(Self { record, facts, spec, addresses }))
    }

    /// Its address of that family.
    pub(crate) fn address(&self, family: IpFamily) -> Option<&str> {
        let is_ipv6 = family == IpFamily::V6;
        self.addresses.iter().map(String::as_str).find(|address| address.contains(':') == is_ipv6)
    }

    /// Whether it is being deleted.
    pub(crate) fn is_terminating(&self) -> bool {
        self.record.header.deletion.is_some()
    }

    /// Its name below the name of the Service.
    pub(crate) fn hostname(&self, service: &Record) -> Option<String> {
        let is_below = self.spec.subdomain.as_deref() == Some(service.key.name());
        self.spec.hostname.clone().filter(|hostname| is_below && !hostname.is_empty())
    }

    /// The reference in an endpoint.
    pub(crate) fn reference(&self) -> ObjectReference {
        ObjectReference {
            kind: Some("Pod".to_owned()),
            namespace: Some(self.record.key.namespace().to_owned()),
            name: Some(self.record.key.name().to_owned()),
            uid: Some(self.record.header.uid.as_str().to_owned()),
            ..ObjectReference::default()
        }
    }

    /// The number of a Service's port in this pod: a target that is a name is looked up in its containers.
    pub(crate) fn port(&self, port: &ServicePort) -> Option<i32> {
        match &port.target_port {
            None | Some(IntOrString::Int(0)) => Some(port.port),
            Some(IntOrString::Int(number)) => Some(*number),
            Some(IntOrString::String(name)) => {
                let protocol = port.protocol.as_deref().unwrap_or("TCP");
                let is_target = |candidate: &&ContainerPort| {
                    candidate.name.as_ref() == Some(name) && candidate.protocol.as_deref().unwrap_or("TCP") == protocol
                };
                // Restartable init containers also provide ports (KEP-753).
                let sidecars = self.spec.init_containers.iter().flatten();
                let sidecars = sidecars.filter(|container| container.restart_policy.as_deref() == Some("Always"));
                let mut ports = self.spec.containers.iter().chain(sidecars).flat_map(|one| one.ports.iter().flatten());
                ports.find(is_target).map(|port| port.container_port)
            }
        }
    }
}
