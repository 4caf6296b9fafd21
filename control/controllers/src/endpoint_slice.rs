//! EndpointSlices: the addresses of the pods behind a Service.

mod affected;
mod packing;
mod service_pods;
mod topology;
mod writing;

use std::collections::{BTreeMap, BTreeSet};

use api::change::Change;
use api::ip_family::IpFamily;
use api::meta::{Key, Resource, Timestamp};
use api::record::Record;
use api::service_selector::TOPOLOGY_MODE;
use api::view::{Event, View};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointConditions, EndpointHints, EndpointPort};
use std_ext::CollectBTree;

use crate::decision::{Decision, DecodeError};
use crate::objects::{delete, managed_by};
pub(crate) use affected::services as affected_services;
use packing::{PortGroup, SliceContent, pack, pod_name};
pub(crate) use service_pods::{SelectingService, ServicePod};
use writing::{SliceWriter, StoredSlice};

/// Label that names the Service of a slice (KEP-752).
pub(crate) const SERVICE_NAME: &str = "kubernetes.io/service-name";
/// Label that names the controller of a slice.
pub(crate) const MANAGED_BY: &str = "endpointslice.kubernetes.io/managed-by";
const MANAGER: &str = "endpointslice-controller.k8s.io";
/// Label of endpoints whose Service has no address of its own.
pub(crate) const HEADLESS: &str = "service.kubernetes.io/headless";
/// Annotation with the time of the change that led to the last write, from which the delay of a change is measured.
pub(crate) const TRIGGER_TIME: &str = "endpoints.kubernetes.io/last-change-trigger-time";

pub(crate) fn due(view: &View, event: &Event) -> Vec<Key> {
    let slices = [&event.before, &event.after].into_iter().flatten();
    let slices = slices.filter(|record| record.key.is_resource("discovery.k8s.io", "endpointslices"));
    let slices = slices.filter(|slice| slice.label(MANAGED_BY) == Some(MANAGER));
    let services = Resource::new("", "services");
    let of_slices =
        slices.filter_map(|slice| Key::new(&services, slice.key.namespace(), slice.label(SERVICE_NAME)?).ok());
    let mut keys: Vec<Key> = of_slices.chain(affected_services(view, event)).collect();
    keys.dedup();
    keys
}

pub(crate) fn decide(view: &View, key: &Key, _now: Timestamp) -> Result<Decision, DecodeError> {
    let mut decision = Decision::nothing();
    let Some(service) = SelectingService::read(view, key)? else { return Ok(decision) };
    let resource = Resource::new("discovery.k8s.io", "endpointslices");
    let owned = managed_by(view, service.record, &resource).filter(|slice| slice.label(MANAGED_BY) == Some(MANAGER));
    let mut stored = owned.map(|record| StoredSlice::read(record)).collect::<Result<Vec<_>, _>>()?;
    let mut writer = SliceWriter::new(&service, &stored);
    for family in service.families() {
        let (slices, contents): (Vec<_>, Vec<_>) =
            stored.extract_if(.., |(slice, _)| slice.family == family.name()).unzip();
        let mut groups = port_groups(view, &service, family);
        if service.record.field(TOPOLOGY_MODE).is_some() {
            let event = balance_zones(view, &service, family, &contents, &mut groups);
            event.into_iter().for_each(|event| decision.change(event));
        }
        let mut surplus: BTreeSet<usize> = (0..slices.len()).collect_btree();
        for (index, content) in pack(&contents, groups) {
            let change = match index {
                None => Some(writer.create(family, &content)),
                Some(index) => {
                    surplus.remove(&index);
                    writer.update(&slices[index], &contents[index], &content)
                }
            };
            change.into_iter().for_each(|change| decision.change(change));
        }
        surplus.into_iter().for_each(|index| decision.change(delete(slices[index].record)));
    }
    // Slices of a family that the Service no longer has.
    stored.iter().for_each(|(slice, _)| decision.change(delete(slice.record)));
    Ok(decision)
}

/// The endpoints of one family, by their ports: pods may resolve a named port differently.
fn port_groups(view: &View, service: &SelectingService<'_>, family: IpFamily) -> Vec<PortGroup> {
    let mut groups: Vec<PortGroup> = Vec::new();
    for pod in &service.pods {
        let Some(address) = pod.address(family) else { continue };
        let endpoint = endpoint(view, service, pod, address);
        let ports = ports(service, pod);
        let index = groups.iter().position(|group| group.ports == ports).unwrap_or_else(|| {
            groups.push(PortGroup { ports, endpoints: BTreeMap::new() });
            groups.len() - 1
        });
        groups[index].endpoints.insert(pod.record.key.name().to_owned(), endpoint);
    }
    groups
}

fn ports(service: &SelectingService<'_>, pod: &ServicePod<'_>) -> Vec<EndpointPort> {
    let ports = service.spec.ports.iter().flatten().filter_map(|port| {
        Some(EndpointPort {
            name: Some(port.name.clone().unwrap_or_default()),
            protocol: Some(port.protocol.clone().unwrap_or_else(|| "TCP".to_owned())),
            port: Some(pod.port(port)?),
            app_protocol: port.app_protocol.clone(),
        })
    });
    ports.collect()
}

/// Conditions as defined by KEP-1672: a terminating pod is not ready, but serves while its probes succeed.
fn endpoint(view: &View, service: &SelectingService<'_>, pod: &ServicePod<'_>, address: &str) -> Endpoint {
    let (serving, terminating) = (pod.facts.ready, pod.is_terminating());
    let conditions = EndpointConditions {
        ready: Some(service.publishes_unready() || (serving && !terminating)),
        serving: Some(serving),
        terminating: Some(terminating),
    };
    let node = pod.facts.node.as_deref();
    let zone = node.and_then(|name| view.find("", "nodes", "", name)).and_then(|node| node.label(topology::ZONE));
    let mut endpoint = Endpoint {
        addresses: vec![address.to_owned()],
        conditions: Some(conditions),
        hostname: pod.hostname(service.record),
        node_name: node.map(str::to_owned),
        target_ref: Some(pod.reference()),
        zone: zone.filter(|zone| !zone.is_empty()).map(str::to_owned),
        ..Endpoint::default()
    };
    // The annotation has precedence over the field.
    if service.record.field(TOPOLOGY_MODE).is_none() {
        topology::prefer_near(&mut endpoint, service.spec.traffic_distribution.as_deref().unwrap_or_default());
    }
    endpoint
}

/// Sets hints by the CPU of the zones. Returns an event if there can be none, or if they are new.
fn balance_zones(
    view: &View,
    service: &SelectingService<'_>,
    family: IpFamily,
    stored: &[SliceContent],
    groups: &mut [PortGroup],
) -> Option<Change> {
    let old = stored.iter().flat_map(|slice| &slice.endpoints);
    let hints: BTreeMap<&str, &EndpointHints> =
        old.filter_map(|old| Some((pod_name(old)?, old.hints.as_ref()?))).collect_btree();
    let mut endpoints: Vec<&mut Endpoint> = Vec::new();
    for (pod, endpoint) in groups.iter_mut().flat_map(|group| &mut group.endpoints) {
        if topology::is_ready(endpoint) {
            endpoint.hints = hints.get(pod.as_str()).map(|hints| (*hints).clone());
            endpoints.push(endpoint);
        }
    }
    let (warning, reason, message) = match topology::balance(view, &mut endpoints) {
        Ok(()) if !hints.is_empty() => return None,
        Ok(()) => (false, "TopologyAwareHintsEnabled", "Topology Aware Hints has been enabled".to_owned()),
        Err(problem) => {
            endpoints.iter_mut().for_each(|endpoint| endpoint.hints = None);
            (true, "TopologyAwareHintsDisabled", problem)
        }
    };
    let message = format!("{message}, addressType: {}", family.name());
    let Record { key, header, .. } = service.record;
    Some(Change::Event { about: key.clone(), uid: header.uid.clone(), warning, reason, message })
}

#[cfg(test)]
mod tests;
