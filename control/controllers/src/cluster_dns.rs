//! Creates the Service `kube-system/kube-dns`, whose address pods ask for names.
//!
//! It has no selector: each node answers it, until an installed DNS server gives it endpoints. A Service of this name
//! that somebody else made stays as it is.

use api::change::Change;
use api::meta::{Key, Resource, Timestamp};
use api::service_cidr::{self, AddressPool, ServiceRange};
use api::view::{Event, View};
use api::{ip_address, json};
use serde_json::{Value, json};

use crate::decision::{Decision, DecodeError};

const NAMESPACE: &str = "kube-system";
const NAME: &str = "kube-dns";
/// Offset of the Service's address in its range, as kubeadm chooses it. Tools expect `10.96.0.10`.
const ADDRESS_OFFSET: u128 = 10;
const PORT: u16 = 53;

pub(crate) fn due(view: &View, event: &Event) -> Vec<Key> {
    let Some(key) = event.key() else { return Vec::new() };
    let is_range = key.is_resource(service_cidr::GROUP, service_cidr::PLURAL);
    let is_deleted = event.after.is_none() && key.is_resource("", "services");
    if is_range || (is_deleted && (key.namespace(), key.name()) == (NAMESPACE, NAME)) { all(view) } else { Vec::new() }
}

/// The key of the Service, whether it exists or not.
pub(crate) fn all(_view: &View) -> Vec<Key> {
    Key::new(&Resource::new("", "services"), NAMESPACE, NAME).into_iter().collect()
}

pub(crate) fn decide(view: &View, key: &Key, _now: Timestamp) -> Result<Decision, DecodeError> {
    let mut decision = Decision::nothing();
    let range = view.find(service_cidr::GROUP, service_cidr::PLURAL, "", service_cidr::DEFAULT_NAME);
    // Without ranges, Services have no addresses.
    let (None, Some(range)) = (view.get(key), range) else { return Ok(decision) };
    let range = ServiceRange::of(&range.decode::<Value>()?);
    if range.is_allocatable && !range.pools.is_empty() {
        decision.change(Change::Create { resource: key.resource(), object: service(view, &range.pools) });
    }
    Ok(decision)
}

fn service(view: &View, pools: &[AddressPool]) -> Value {
    let port = |name: &str, protocol: &str| json!({"name": name, "port": PORT, "protocol": protocol});
    let mut spec = json!({"ports": [port("dns", "UDP"), port("dns-tcp", "TCP")]});
    // The server chooses the addresses that are not requested.
    let addresses: Vec<String> = pools.iter().map_while(|pool| usual_address(view, pool)).collect();
    if let Some(first) = addresses.first() {
        json::set(&mut spec, "clusterIP", json!(first));
        json::set(&mut spec, "clusterIPs", json!(addresses));
    }
    let families: Vec<&str> = pools.iter().map(|pool| pool.family().name()).collect();
    let policy = if families.len() > 1 { "PreferDualStack" } else { "SingleStack" };
    json::set(&mut spec, "ipFamilies", json!(families));
    json::set(&mut spec, "ipFamilyPolicy", json!(policy));
    let labels = json!({
        "k8s-app": NAME, "kubernetes.io/cluster-service": "true", "kubernetes.io/name": "CoreDNS",
    });
    let metadata = json!({"name": NAME, "namespace": NAMESPACE, "labels": labels});
    json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec})
}

/// The address at the usual place of a range, if the range is large enough and nobody has the address.
fn usual_address(view: &View, pool: &AddressPool) -> Option<String> {
    let address = pool.range.to_address(pool.range.bounds().0 + ADDRESS_OFFSET);
    let is_free = ip_address::key(address).is_some_and(|key| view.get(&key).is_none());
    (is_free && pool.contains(address)).then(|| address.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_support::{NOW, at, view};

    fn range(cidrs: &[&str]) -> Value {
        json!({"apiVersion": "networking.k8s.io/v1", "kind": "ServiceCIDR", "metadata": {"name": "kubernetes"},
            "spec": {"cidrs": cidrs}})
    }

    /// Requested addresses and families of the Service that is created; `None` if none is.
    fn created(objects: Vec<Value>) -> Option<(Value, Value)> {
        let view = view(objects);
        let decision = decide(&view, &all(&view)[0], at(NOW)).unwrap();
        let change = decision.steps.into_iter().next()?.change;
        let Change::Create { object, .. } = change else { panic!("{change:?}") };
        Some((object["spec"]["clusterIPs"].clone(), object["spec"]["ipFamilies"].clone()))
    }

    #[test]
    fn the_address_is_the_tenth_of_each_range_if_it_is_free() {
        let ipv4 = json!(["IPv4"]);
        assert_eq!(created(vec![range(&["10.96.0.0/16"])]), Some((json!(["10.96.0.10"]), ipv4.clone())));
        assert_eq!(created(vec![range(&["10.96.0.0/29"])]), Some((Value::Null, ipv4.clone())));
        let taken =
            json!({"apiVersion": "networking.k8s.io/v1", "kind": "IPAddress", "metadata": {"name": "10.96.0.10"}});
        assert_eq!(created(vec![range(&["10.96.0.0/16"]), taken]), Some((Value::Null, ipv4)));
        let both = created(vec![range(&["10.96.0.0/16", "fd00:96::/112"])]);
        assert_eq!(both, Some((json!(["10.96.0.10", "fd00:96::a"]), json!(["IPv4", "IPv6"]))));
    }

    #[test]
    fn another_service_of_this_name_stays_and_a_deleted_one_returns() {
        let foreign = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": NAME, "namespace": NAMESPACE},
            "spec": {"selector": {"k8s-app": "coredns"}}});
        let view = view(vec![range(&["10.96.0.0/16"]), foreign.clone()]);
        let record = view.get(&all(&view)[0]).cloned();
        assert_eq!(created(vec![range(&["10.96.0.0/16"]), foreign]), None);
        let deleted = Event { revision: view.revision(), before: record.clone(), after: None };
        assert_eq!(due(&view, &deleted), all(&view));
        let changed = Event { revision: view.revision(), before: record.clone(), after: record };
        assert_eq!(due(&view, &changed), []);
    }

    #[test]
    fn a_cluster_whose_services_have_no_addresses_gets_none() {
        assert_eq!(created(vec![]), None);
    }
}
