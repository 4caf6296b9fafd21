//! Usage of an object: the amounts that it consumes.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use std_ext::CollectBTree;

use super::ResourceList;
use crate::json;
use crate::meta::{Resource, Timestamp};
use crate::pod_requests::{has_pod_level_resources, totals};
use crate::quantity::Quantity;
use crate::storage::Claim;
use crate::time;

/// Core kinds that are also counted by their plain name.
const COUNTED_BY_NAME: &[&str] =
    &["configmaps", "persistentvolumeclaims", "replicationcontrollers", "resourcequotas", "secrets", "services"];
/// Resources of which a pod can have requests and limits.
const OF_CONTAINERS: &[&str] = &["cpu", "memory", "ephemeral-storage"];
/// Resources that every container must name once there is a limit for them. Kubernetes regrets this, and other resources
/// are not like that.
const DEMANDED: &[&str] = &["cpu", "limits.cpu", "limits.memory", "memory", "requests.cpu", "requests.memory"];
/// Between a storage class and what is counted of its claims.
const STORAGE_CLASS: &str = ".storageclass.storage.k8s.io/";
/// After a device class whose devices are counted.
const DEVICE_CLASS: &str = ".deviceclass.resource.k8s.io/devices";
/// Devices that a claim for all can get.
const ALL_DEVICES: i64 = 32;

/// Whether quotas can count the objects of a resource. Events come and go too often.
#[must_use]
pub fn is_counted(resource: &Resource) -> bool {
    !matches!((&*resource.group, &*resource.plural), ("" | "events.k8s.io", "events"))
}

/// The resource whose objects a limit counts.
pub(super) fn counted_resource(name: &str) -> Option<Resource> {
    if let Some(resource) = name.strip_prefix("count/") {
        let (plural, group) = resource.split_once('.').unwrap_or((resource, ""));
        return Some(Resource::new(group, plural)).filter(is_counted);
    }
    if COUNTED_BY_NAME.contains(&name) {
        return Some(Resource::new("", name));
    }
    if matches!(name, "services.nodeports" | "services.loadbalancers") {
        return Some(Resource::new("", "services"));
    }
    if name == "requests.storage" || name.contains(STORAGE_CLASS) {
        return Some(Resource::new("", "persistentvolumeclaims"));
    }
    if name.ends_with(DEVICE_CLASS) {
        return Some(Resource::new("resource.k8s.io", "resourceclaims"));
    }
    let plain = name.strip_prefix("requests.").or_else(|| name.strip_prefix("limits.")).unwrap_or(name);
    let is_of_pods = name == "pods"
        || OF_CONTAINERS.contains(&plain)
        || plain.starts_with("hugepages-")
        || name.starts_with("requests.") && plain.contains('/');
    is_of_pods.then(|| Resource::new("", "pods"))
}

/// Whether objects of the resource consume more than their number.
pub(super) fn depends_on_object(resource: &Resource) -> bool {
    matches!(
        (&*resource.group, &*resource.plural),
        ("", "pods" | "services" | "persistentvolumeclaims") | ("resource.k8s.io", "resourceclaims")
    )
}

/// Measures what an object consumes, under every name that a quota can have for it.
pub(super) fn usage(resource: &Resource, object: &Value, now: Timestamp) -> ResourceList {
    let mut used = ResourceList::from([(format!("count/{resource}"), count(1))]);
    if resource.group.is_empty() && COUNTED_BY_NAME.contains(&&*resource.plural) {
        used.insert(resource.plural.to_string(), count(1));
    }
    match (&*resource.group, &*resource.plural) {
        ("", "pods") if !is_finished(object, now) => used.extend(of_pod(object)),
        ("", "services") => used.extend(of_service(&object["spec"])),
        ("", "persistentvolumeclaims") => used.extend(of_claim(object)),
        ("resource.k8s.io", "resourceclaims") => used.extend(of_devices(object)),
        _ => {}
    }
    used
}

fn count(number: i64) -> Quantity {
    Quantity::from_milli(number.saturating_mul(1000))
}

/// Whether a pod needs nothing any more: it has ended, or should have.
fn is_finished(pod: &Value, now: Timestamp) -> bool {
    // A lost node never confirms a deletion. Its pods must not keep their successors from starting.
    let is_overdue = time::at(pod, "/metadata/deletionTimestamp").is_some_and(|end| {
        let grace = json::integer(pod, "/metadata/deletionGracePeriodSeconds");
        now.as_second() > end.as_second().saturating_add(grace)
    });
    is_overdue || matches!(json::text(pod, "/status/phase"), "Succeeded" | "Failed")
}

fn of_pod(pod: &Value) -> ResourceList {
    let spec = &pod["spec"];
    let [mut requests, mut limits] = ["requests", "limits"].map(|list| totals(spec, &pod["status"], list));
    for (name, overhead) in json::entries(spec, "/overhead") {
        let overhead = Quantity::from_value(overhead).unwrap_or(Quantity::ZERO);
        let request = requests.entry(name.to_owned()).or_insert(Quantity::ZERO);
        *request = *request + overhead;
        limits.entry(name.to_owned()).and_modify(|limit| *limit = *limit + overhead);
    }
    let mut used = ResourceList::from([("pods".to_owned(), count(1))]);
    for (name, amount) in requests {
        used.insert(format!("requests.{name}"), amount);
        // Other resources can only be limited by the longer name.
        if OF_CONTAINERS.contains(&name.as_str()) || name.starts_with("hugepages-") {
            used.insert(name, amount);
        }
    }
    let limits = limits.into_iter().filter(|(name, _)| OF_CONTAINERS.contains(&name.as_str()));
    used.extend(limits.map(|(name, amount)| (format!("limits.{name}"), amount)));
    used
}

/// Names the amounts that containers must specify because of these limits, and the containers that don't.
pub(super) fn missing_amounts(hard: &ResourceList, spec: &Value) -> String {
    if has_pod_level_resources(spec) {
        return String::new();
    }
    let containers = || json::items(spec, "/containers").iter().chain(json::items(spec, "/initContainers"));
    let mut missing: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for demanded in DEMANDED.iter().filter(|name| hard.contains_key(**name)) {
        let (list, resource) = demanded.split_once('.').unwrap_or(("requests", demanded));
        let silent = containers().filter(|container| container["resources"][list][resource].is_null());
        for container in silent {
            missing.entry(demanded).or_default().insert(json::text(container, "/name"));
        }
    }
    let described = missing.into_iter().map(|(resource, containers)| {
        format!("{resource} for: {}", containers.into_iter().collect::<Vec<_>>().join(","))
    });
    described.collect::<Vec<_>>().join("; ")
}

fn of_service(spec: &Value) -> [(String, Quantity); 2] {
    let ports = json::items(spec, "/ports");
    let is_balanced = json::text(spec, "/type") == "LoadBalancer";
    let node_ports = match json::text(spec, "/type") {
        "LoadBalancer" if spec["allocateLoadBalancerNodePorts"] == false => {
            ports.iter().filter(|port| json::integer(port, "/nodePort") != 0).count()
        }
        "LoadBalancer" | "NodePort" => ports.len(),
        _ => 0,
    };
    [
        ("services.loadbalancers".to_owned(), count(is_balanced.into())),
        ("services.nodeports".to_owned(), count(i64::try_from(node_ports).unwrap_or(i64::MAX))),
    ]
}

fn of_claim(object: &Value) -> ResourceList {
    let claim = Claim::of(object);
    let allocated = object.pointer("/status/allocatedResources/storage").map(Quantity::from_value);
    let allocated = allocated.and_then(Result::ok).unwrap_or(Quantity::ZERO);
    let size = if allocated > claim.size { allocated } else { claim.size }.rounded_to_whole();
    let class = claim.class_name();
    let mut used = ResourceList::from([("requests.storage".to_owned(), size)]);
    if !class.is_empty() {
        used.insert(format!("{class}{STORAGE_CLASS}persistentvolumeclaims"), count(1));
        used.insert(format!("{class}{STORAGE_CLASS}requests.storage"), size);
    }
    used
}

/// Devices that a claim can get at most, by class.
fn of_devices(claim: &Value) -> ResourceList {
    let number = |request: &Value| match json::text(request, "/allocationMode") {
        "All" => ALL_DEVICES,
        _ => json::integer(request, "/count"),
    };
    let mut used: BTreeMap<&str, i64> = BTreeMap::new();
    for request in json::items(claim, "/spec/devices/requests") {
        // Of alternatives, only one is allocated.
        let mut most: BTreeMap<&str, i64> = BTreeMap::new();
        let exact = request.get("exactly").into_iter();
        for wanted in exact.chain(json::items(request, "/firstAvailable")) {
            let devices = most.entry(json::text(wanted, "/deviceClassName")).or_default();
            *devices = number(wanted).max(*devices);
        }
        most.into_iter().for_each(|(class, devices)| *used.entry(class).or_default() += devices);
    }
    used.into_iter().map(|(class, devices)| (format!("{class}{DEVICE_CLASS}"), count(devices))).collect_btree()
}
