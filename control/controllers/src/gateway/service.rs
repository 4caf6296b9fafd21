//! The Service of a Gateway that has its own address. Its endpoints are the dedicated ports of the nodes.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use api::change::Change;
use api::gateway::{GROUP, Gateway};
use api::json;
use api::meta::Resource;
use api::record::Record;
use api::view::View;
use serde_json::{Map, Value, json};

use super::nodes::ServingNode;
use crate::decision::{Decision, DecodeError, EventTemplate};
use crate::objects::{controller_reference, delete, hash, name_with_suffix, patch};

/// Label of the objects that are generated for a Gateway (GEP-1762).
const GATEWAY_LABEL: &str = "gateway.networking.k8s.io/gateway-name";
/// Maximum length of a label's value.
const LABEL_MAX: usize = 63;
/// Maximum number of endpoints in an EndpointSlice.
const ENDPOINTS_MAX: usize = 1000;
/// Length of the hash in the name of the Service.
const HASH_LENGTH: usize = 5;

/// The addresses of a Gateway's Service.
#[derive(Default)]
pub(super) struct ServiceAddresses {
    pub name: String,
    /// Addresses as a Gateway's status has them; empty until the Service exists.
    pub addresses: Vec<Value>,
    /// Whether they are cluster IPs, because no load balancer has been assigned.
    pub is_internal: bool,
}

/// Deletes the objects that were generated for a Gateway that no longer needs them.
pub(super) fn remove(view: &View, gateway: &Record, decision: &mut Decision) {
    let name = service_name(gateway);
    let generated = [services(), slices()].into_iter().filter_map(|resource| owned(view, &resource, gateway, &name));
    for record in generated.filter(|record| record.header.deletion.is_none()) {
        decision.change(delete(record));
    }
}

/// Creates or updates the Service and its EndpointSlice. `ports` maps the ports of the listeners to those of the nodes.
pub(super) fn ensure(
    view: &View,
    (gateway, record): (&Gateway, &Record),
    ports: &BTreeMap<u16, u16>,
    nodes: &[&ServingNode],
    decision: &mut Decision,
) -> Result<ServiceAddresses, DecodeError> {
    let name = service_name(record);
    let namespace = view.find("", "namespaces", "", &gateway.name.0);
    if namespace.is_some_and(|namespace| namespace.header.deletion.is_some()) {
        return Ok(ServiceAddresses { name, ..ServiceAddresses::default() });
    }

    let wanted = service(gateway, record, &name, ports);
    let Some(existing) = owned(view, &services(), record, &name) else {
        create(services(), wanted, record, decision);
        return Ok(ServiceAddresses { name, ..ServiceAddresses::default() });
    };
    let service: Value = existing.decode()?;
    if !contains(&service, &wanted) {
        decision.change(patch(existing, None, wanted));
    }

    let wanted = endpoint_slice(record, &service, ports, nodes);
    match owned(view, &slices(), record, &name) {
        Some(existing) if contains(&existing.decode()?, &wanted) => {}
        Some(existing) => decision.change(patch(existing, None, wanted)),
        None => create(slices(), wanted, record, decision),
    }
    Ok(addresses(name, &service))
}

fn services() -> Resource {
    Resource::new("", "services")
}

fn slices() -> Resource {
    Resource::new("discovery.k8s.io", "endpointslices")
}

/// A valid name for a Service, which the name of a Gateway need not be.
fn service_name(gateway: &Record) -> String {
    let base = format!("gateway-{}", gateway.key.name().replace('.', "-"));
    name_with_suffix(&base, &hash(&[gateway.key.name()], HASH_LENGTH))
}

fn owned<'a>(view: &'a View, resource: &Resource, gateway: &Record, name: &str) -> Option<&'a Arc<Record>> {
    let record = view.find(&resource.group, &resource.plural, gateway.key.namespace(), name)?;
    record.controller().is_some_and(|owner| owner.uid == gateway.header.uid).then_some(record)
}

fn create(resource: Resource, object: Value, gateway: &Record, decision: &mut Decision) {
    let event = EventTemplate {
        about: gateway.key.clone(),
        uid: gateway.header.uid.clone(),
        on_success: None,
        warning: false,
        on_failure: Some(("FailedCreate", "cannot give the Gateway an address of its own: ".into())),
    };
    decision.change_with_event(Change::Create { resource, object }, event);
}

fn metadata(gateway: &Record, name: &str) -> Value {
    let owner = controller_reference(gateway, &format!("{GROUP}/v1"), "Gateway");
    json!({"name": name, "namespace": gateway.key.namespace(), "ownerReferences": [owner]})
}

fn service(gateway: &Gateway, record: &Record, name: &str, ports: &BTreeMap<u16, u16>) -> Value {
    let ports =
        ports.iter().map(|(port, target)| json!({"name": port_name(*port), "port": port, "targetPort": target}));
    let mut service = json!({
        "metadata": metadata(record, name),
        // With the policy `Local`, the proxy sees the addresses of the clients.
        "spec": {"type": "LoadBalancer", "externalTrafficPolicy": "Local", "ports": ports.collect::<Value>()},
    });

    for field in ["labels", "annotations"] {
        let entries = gateway.object["spec"]["infrastructure"][field].as_object();
        service["metadata"][field] = entries.cloned().unwrap_or_else(Map::new).into();
    }
    if gateway.name.1.len() <= LABEL_MAX {
        service["metadata"]["labels"][GATEWAY_LABEL] = gateway.name.1.as_str().into();
    }
    service
}

fn endpoint_slice(gateway: &Record, service: &Value, ports: &BTreeMap<u16, u16>, nodes: &[&ServingNode]) -> Value {
    let family = json::text(service, "/spec/ipFamilies/0");
    let is_usable = |address: &&IpAddr| address.is_ipv6() == (family == "IPv6") && !address.is_loopback();
    let endpoints = nodes.iter().filter_map(|node| {
        let address = node.internal_ips.iter().find(is_usable)?;
        Some(json!({"addresses": [address], "nodeName": node.name, "conditions": {"ready": true}}))
    });

    let name = json::text(service, "/metadata/name");
    let mut metadata = metadata(gateway, name);
    metadata["labels"] =
        json!({"kubernetes.io/service-name": name, "endpointslice.kubernetes.io/managed-by": "gateway-controller"});
    json!({
        "metadata": metadata,
        "addressType": if family == "IPv6" { "IPv6" } else { "IPv4" },
        "endpoints": endpoints.take(ENDPOINTS_MAX).collect::<Value>(),
        "ports": ports.iter().map(|(port, target)| json!({"name": port_name(*port), "port": target})).collect::<Value>(),
    })
}

fn port_name(port: u16) -> String {
    format!("port-{port}")
}

/// Whether an object has all wanted fields. Defaults and the fields of other controllers do not count.
fn contains(actual: &Value, wanted: &Value) -> bool {
    match wanted {
        Value::Object(fields) => fields.iter().all(|(name, wanted)| contains(&actual[name], wanted)),
        Value::Array(items) => {
            actual.as_array().map_or(0, Vec::len) == items.len()
                && items.iter().enumerate().all(|(nth, wanted)| contains(&actual[nth], wanted))
        }
        _ => actual == wanted,
    }
}

fn addresses(name: String, service: &Value) -> ServiceAddresses {
    let of_balancer = json::items(service, "/status/loadBalancer/ingress").iter().filter_map(|ingress| {
        let ip = ingress.get("ip").map(|ip| json!({"type": "IPAddress", "value": ip}));
        ip.or_else(|| ingress.get("hostname").map(|name| json!({"type": "Hostname", "value": name})))
    });
    let mut addresses: Vec<Value> = of_balancer.collect();

    let is_internal = addresses.is_empty();
    if is_internal {
        let cluster_ips = json::items(service, "/spec/clusterIPs").iter();
        addresses.extend(cluster_ips.map(|ip| json!({"type": "IPAddress", "value": ip})));
    }
    ServiceAddresses { name, addresses, is_internal }
}
