//! Resource requests of a pod, summed over its containers.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use std_ext::CollectBTree;

use crate::facts::Amounts;
use crate::json::{at, boolean, entries, is_empty, items, text};
use crate::quantity::Quantity;

/// Quality of service class, which decides which pods are evicted first when memory is low.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QosClass {
    /// For every container, requests equal limits for cpu and memory.
    Guaranteed,
    /// Some container has a request or limit.
    Burstable,
    /// No container has a request or limit.
    BestEffort,
}

impl QosClass {
    /// The value of `status.qosClass`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Guaranteed => "Guaranteed",
            Self::Burstable => "Burstable",
            Self::BestEffort => "BestEffort",
        }
    }
}

/// The quantity at a JSON pointer, or zero if it is missing or malformed.
pub fn quantity_at(object: &Value, pointer: &str) -> Quantity {
    at(object, pointer).and_then(|amount| Quantity::from_value(amount).ok()).unwrap_or(Quantity::ZERO)
}

/// Resources that scheduling always counts. Requests for others are placement constraints.
const BASIC_RESOURCES: [&str; 3] = ["cpu", "memory", "ephemeral-storage"];

/// Requests of a pod with this spec: the maximum of all containers together and of any init step, plus overhead. A
/// restartable init container (sidecar) runs beside all that follow (KEP-753).
#[must_use]
pub fn effective_requests(spec: &Value) -> Amounts {
    reserved_requests(spec, &Value::Null)
}

/// The same as [`effective_requests`], but a container that is being resized counts with the maximum of its desired,
/// allocated and actual requests (KEP-1287).
#[must_use]
pub fn reserved_requests(spec: &Value, status: &Value) -> Amounts {
    let [cpu, memory, storage] = BASIC_RESOURCES.map(|resource| pod_request(spec, status, resource));
    let unsigned = |number: i64| u64::try_from(number).unwrap_or_default();
    Amounts {
        cpu_milli: unsigned(cpu.milli()),
        memory: unsigned(memory.bytes()),
        storage: unsigned(storage.bytes()),
        pods: 1,
    }
}

/// Requests for other resources, such as huge pages and devices, in whole units by name.
#[must_use]
pub fn extended_requests(spec: &Value) -> BTreeMap<String, u64> {
    let names = named_resources(spec, "requests");
    let extended: BTreeSet<&str> = names.filter(|name| !BASIC_RESOURCES.contains(name)).collect_btree();
    let amount = |name: &str| u64::try_from(pod_request(spec, &Value::Null, &escape(name)).bytes()).unwrap_or_default();
    extended.into_iter().map(|name| (name.to_owned(), amount(name))).collect_btree()
}

/// CPU, in thousandths of a core, and memory, in bytes, with which a pod counts when nodes are compared. A container
/// that requests none counts with a little, as in kube-scheduler, so that such pods are spread too.
#[must_use]
pub fn scored_requests(spec: &Value, status: &Value) -> [u64; 2] {
    const UNREQUESTED: [(&str, &str); 2] = [("cpu", "100m"), ("memory", "200Mi")];
    let [cpu, memory] = UNREQUESTED.map(|(resource, amount)| {
        let amount = amount.parse().unwrap_or(Quantity::ZERO);
        pod_request_with_default(spec, status, resource, amount)
    });
    [cpu.milli(), memory.bytes()].map(|number| u64::try_from(number).unwrap_or_default())
}

fn pod_request(spec: &Value, status: &Value, resource: &str) -> Quantity {
    pod_request_with_default(spec, status, resource, Quantity::ZERO)
}

fn pod_request_with_default(spec: &Value, status: &Value, resource: &str, default: Quantity) -> Quantity {
    let overhead = quantity_at(&spec["overhead"], &["/", resource].concat());
    total(spec, status, &["/requests/", resource].concat(), default) + overhead
}

/// Sums of the `requests` or `limits` of a pod by resource, without overhead. Resources that no container names are
/// missing.
#[must_use]
pub fn totals(spec: &Value, status: &Value, list: &str) -> BTreeMap<String, Quantity> {
    let names: BTreeSet<&str> = named_resources(spec, list).collect_btree();
    let amount = |name: &str| total(spec, status, &format!("/{list}/{}", escape(name)), Quantity::ZERO);
    names.into_iter().map(|name| (name.to_owned(), amount(name))).collect_btree()
}

/// Names of the resources in all `requests` or `limits` of a pod.
fn named_resources<'a>(spec: &'a Value, list: &str) -> impl Iterator<Item = &'a str> {
    let list = format!("/resources/{list}");
    let all = items(spec, "/containers").iter().chain(items(spec, "/initContainers")).chain([spec]);
    all.flat_map(move |container| entries(container, &list)).map(|(name, _)| name)
}

/// Escapes a name for a JSON pointer (RFC 6901).
fn escape(name: &str) -> String {
    name.replace('~', "~0").replace('/', "~1")
}

/// Amount of a resource for the whole pod; `resource` is a pointer such as `/limits/cpu`. Containers without an
/// amount count with `default`.
fn total(spec: &Value, status: &Value, resource: &str, default: Quantity) -> Quantity {
    // Pod-level resources replace those of the containers (KEP-2837).
    if at(&spec["resources"], resource).is_some() {
        return reserved(spec, status, status, resource);
    }
    sum_containers(spec, status, resource, default)
}

/// Request of all containers together, without overhead.
pub fn container_requests(spec: &Value, resource: &str) -> Quantity {
    sum_containers(spec, &Value::Null, &format!("/requests/{resource}"), Quantity::ZERO)
}

/// Limit of all containers together, without overhead.
pub fn container_limits(spec: &Value, resource: &str) -> Quantity {
    sum_containers(spec, &Value::Null, &format!("/limits/{resource}"), Quantity::ZERO)
}

fn sum_containers(spec: &Value, status: &Value, resource: &str, default: Quantity) -> Quantity {
    let amount = |container: &Value, current: &Value| match at(&container["resources"], resource) {
        Some(_) => reserved(container, current, status, resource),
        None => reserved(container, current, status, resource).max(default),
    };
    let mut sidecars = Quantity::ZERO;
    let mut max = Quantity::ZERO;
    for container in items(spec, "/initContainers") {
        let is_sidecar = text(container, "/restartPolicy") == "Always";
        let current = container_status(container, status, "/initContainerStatuses");
        let current = if is_sidecar || !current["state"]["running"].is_null() { current } else { &Value::Null };
        let request = amount(container, current);
        max = max.max(sidecars + request);
        if is_sidecar {
            sidecars = sidecars + request;
        }
    }
    let containers = items(spec, "/containers").iter();
    let sum: Quantity =
        containers.map(|container| amount(container, container_status(container, status, "/containerStatuses"))).sum();
    max.max(sidecars + sum)
}

/// Amount of a resource that is reserved for a container or pod. A resize that the node reported as infeasible does not count.
fn reserved(spec: &Value, current: &Value, status: &Value, resource: &str) -> Quantity {
    let desired = quantity_at(&spec["resources"], resource);
    if current["resources"].is_null() {
        return desired;
    }
    let actual = quantity_at(&current["resources"], resource);
    // Only requests are allocated.
    let allocated = resource.strip_prefix("/requests/").map(|name| format!("/allocatedResources/{name}"));
    let actual = allocated.map_or(actual, |allocated| actual.max(quantity_at(current, &allocated)));
    let infeasible = |condition: &Value| condition["type"] == "PodResizePending" && condition["reason"] == "Infeasible";
    if items(status, "/conditions").iter().any(infeasible) { actual } else { desired.max(actual) }
}

/// The status of a container.
fn container_status<'a>(container: &Value, status: &'a Value, list: &str) -> &'a Value {
    items(status, list).iter().find(|entry| entry["name"] == container["name"]).unwrap_or(&Value::Null)
}

/// Whether the full spec is needed to place the pod: node selectors, affinity, host ports, claims, or resources other
/// than cpu, memory and storage. Tolerations do not count, because the facts of a node show whether it is tainted.
#[must_use]
pub fn has_placement_constraints(spec: &Value) -> bool {
    let constraints = ["nodeSelector", "affinity", "topologySpreadConstraints", "schedulingGates", "resourceClaims"];
    let is_claim = |volume: &Value| !volume["persistentVolumeClaim"].is_null() || !volume["ephemeral"].is_null();
    let has_claim = items(spec, "/volumes").iter().any(is_claim);
    let containers = || items(spec, "/containers").iter().chain(items(spec, "/initContainers"));
    let has_host_port = |container: &Value| {
        boolean(spec, "/hostNetwork") && !items(container, "/ports").is_empty()
            || items(container, "/ports").iter().any(|port| port["hostPort"].as_i64().unwrap_or_default() != 0)
    };
    let has_extended_resource = |container: &Value| {
        entries(container, "/resources/requests")
            .chain(entries(container, "/resources/limits"))
            .any(|(resource, _)| !BASIC_RESOURCES.contains(&resource))
    };
    constraints.iter().any(|name| !is_empty(&spec[*name]))
        || has_claim
        || containers().any(|container| has_host_port(container) || has_extended_resource(container))
}

/// Whether the spec has pod-level resources (KEP-2837).
pub fn has_pod_level_resources(spec: &Value) -> bool {
    ["requests", "limits"].iter().any(|list| entries(spec, &format!("/resources/{list}")).next().is_some())
}

/// QoS class of a pod: from its pod-level resources, or else from its containers.
#[must_use]
pub fn qos_class(spec: &Value) -> QosClass {
    const CLASSED: [&str; 2] = ["cpu", "memory"];
    let containers = || items(spec, "/containers").iter().chain(items(spec, "/initContainers"));
    let containers: Vec<&Value> = if has_pod_level_resources(spec) { vec![spec] } else { containers().collect() };
    let quantity = |container: &Value, list: &str, resource: &str| {
        let amount = container["resources"][list].get(resource)?;
        Quantity::from_value(amount).ok().filter(|amount| *amount > Quantity::ZERO)
    };
    let mut any = false;
    let mut all = true;
    for container in &containers {
        for resource in CLASSED {
            let request = quantity(container, "requests", resource);
            let limit = quantity(container, "limits", resource);
            any |= request.is_some() || limit.is_some();
            all &= limit.is_some() && (request.is_none() || request == limit);
        }
    }
    match (any, all) {
        (false, _) => QosClass::BestEffort,
        (true, true) => QosClass::Guaranteed,
        (true, false) => QosClass::Burstable,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn container_requesting(cpu: &str) -> Value {
        json!({"resources": {"requests": {"cpu": cpu}}})
    }

    #[test]
    fn init_containers_count_if_they_need_more() {
        let mut spec = json!({"containers": [container_requesting("100m"), container_requesting("200m")], "initContainers": [container_requesting("250m")]});
        assert_eq!(effective_requests(&spec).cpu_milli, 300);
        let mut sidecar = container_requesting("500m");
        sidecar["restartPolicy"] = "Always".into();
        spec["initContainers"] = json!([sidecar, container_requesting("1")]);
        assert_eq!(effective_requests(&spec).cpu_milli, 1500);
        spec["overhead"] = json!({"cpu": "10m", "memory": "1Mi"});
        assert_eq!(effective_requests(&spec), Amounts { cpu_milli: 1510, memory: 1 << 20, storage: 0, pods: 1 });
    }

    #[test]
    fn containers_without_requests_count_a_little_when_nodes_are_compared() {
        let scored = |containers: Value| scored_requests(&json!({"containers": containers}), &Value::Null);
        assert_eq!(scored(json!([{}, container_requesting("1")])), [1100, 400 << 20]);
        assert_eq!(scored(json!([container_requesting("0")])), [0, 200 << 20]);
    }

    #[test]
    fn a_resized_pod_counts_with_its_maximum_requests() {
        let check = |desired: &str, allocated: &str, has: &str, reason: &str, expected: u64| {
            let spec = json!({"containers": [{"name": "c", "resources": {"requests": {"cpu": desired}}}]});
            let container_status =
                json!({"name": "c", "allocatedResources": {"cpu": allocated}, "resources": {"requests": {"cpu": has}}});
            let status = json!({"containerStatuses": [container_status],
                "conditions": [{"type": "PodResizePending", "status": "True", "reason": reason}]});
            assert_eq!(reserved_requests(&spec, &status).cpu_milli, expected, "{desired} {allocated} {has} {reason}");
        };
        check("100m", "100m", "100m", "", 100);
        check("500m", "100m", "100m", "Deferred", 500);
        check("500m", "100m", "100m", "Infeasible", 100);
        check("100m", "100m", "500m", "", 500);
        check("100m", "300m", "200m", "", 300);
    }

    #[test]
    fn pod_level_requests_replace_those_of_containers() {
        let cpu_and_memory = |cpu: &str| json!({"cpu": cpu, "memory": "1Gi"});
        let mut spec = json!({"resources": {"requests": cpu_and_memory("2"), "limits": cpu_and_memory("2")}, "containers": [container_requesting("1")]});
        assert_eq!((effective_requests(&spec).cpu_milli, qos_class(&spec)), (2000, QosClass::Guaranteed));
        let status = json!({"allocatedResources": cpu_and_memory("3"), "resources": {"requests": cpu_and_memory("4")}});
        assert_eq!(reserved_requests(&spec, &status).cpu_milli, 4000);
        spec["resources"]["limits"] = cpu_and_memory("3");
        assert_eq!(qos_class(&spec), QosClass::Burstable);
    }

    #[test]
    fn extended_resources_are_summed_by_name() {
        let requesting =
            |gpu: &str| json!({"resources": {"requests": {"cpu": "1", "x.io/gpu": gpu, "hugepages-2Mi": "2Mi"}}});
        let spec = json!({"containers": [requesting("1"), requesting("2")], "initContainers": [requesting("1")]});
        let expected = BTreeMap::from([("x.io/gpu".to_owned(), 3), ("hugepages-2Mi".to_owned(), 4 << 20)]);
        assert_eq!(extended_requests(&spec), expected);
    }

    #[test]
    fn only_placement_constraints_need_the_full_spec() {
        assert!(!has_placement_constraints(
            &json!({"containers": [container_requesting("1")], "tolerations": [{}], "affinity": {}})
        ));
        assert!(has_placement_constraints(&json!({"nodeSelector": {"a": "b"}})));
        assert!(has_placement_constraints(&json!({"containers": [{"ports": [{"hostPort": 80}]}]})));
        assert!(has_placement_constraints(&json!({"containers": [{"resources": {"limits": {"x.io/gpu": "1"}}}]})));
    }

    #[test]
    fn qos_classes_follow_requests_and_limits() {
        let resources = json!({"limits": {"cpu": "1", "memory": "1Gi"}, "requests": {"cpu": "1", "memory": "1Gi"}});
        let class = |containers: Value| qos_class(&json!({"containers": containers}));
        assert_eq!(class(json!([{}])), QosClass::BestEffort);
        assert_eq!(class(json!([{"resources": resources}])), QosClass::Guaranteed);
        assert_eq!(class(json!([{"resources": resources}, {}])), QosClass::Burstable);
        assert_eq!(class(json!([container_requesting("1")])), QosClass::Burstable);
    }
}
