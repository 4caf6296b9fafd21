//! Decisions about the addresses of load balancers.

use serde_json::{Value, json};

use super::*;
use crate::test_support::{NOW, at, lines, put, put_custom, put_plugin, time, view};

fn config(pools: Value) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "data": pools,
        "metadata": {"name": "load-balancer-pools", "namespace": "kube-system"}})
}

fn service(name: &str, spec: Value) -> Value {
    let mut service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name, "namespace": "default"},
        "spec": {"type": "LoadBalancer", "clusterIP": "10.0.0.1", "ipFamilies": ["IPv4"], "ports": [{"port": 80}]}});
    for (name, value) in spec.as_object().unwrap() {
        service["spec"][name] = value.clone();
    }
    service
}

fn in_pool(mut service: Value, pool: &str) -> Value {
    service["metadata"]["annotations"] = json!({"bireme.dev/load-balancer-pool": pool});
    service
}

fn node(name: &str, ready: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}, "status": {
        "conditions": [{"type": "Ready", "status": ready}], "addresses": [{"type": "InternalIP", "address": "192.0.2.1"}]}})
}

/// A cluster whose decisions are carried out.
struct Cluster {
    view: View,
    revision: u64,
}

impl Cluster {
    fn new(objects: Vec<Value>) -> Self {
        Self { revision: objects.len() as u64, view: view(objects) }
    }

    fn put(&mut self, object: Value) {
        self.revision += 1;
        put(&mut self.view, object, self.revision);
    }

    /// Decides until nothing changes, and describes each Service: addresses, node, and reason and message of a problem.
    fn settle(&mut self) -> Vec<String> {
        while self.step() {}
        let services = self.view.list(&Resource::new("", "services"), None);
        let describe = |record: &Arc<Record>| {
            let service: Value = record.decode().unwrap();
            let ingress = service["status"]["loadBalancer"]["ingress"].as_array().into_iter().flatten();
            let addresses: Vec<&str> = ingress.map(|one| one["ip"].as_str().unwrap()).collect();
            let node = service["metadata"]["annotations"]["bireme.dev/announced-by"].as_str().unwrap_or("-");
            let conditions = service["status"]["conditions"].as_array().into_iter().flatten();
            let problem =
                conditions.filter(|one| one["status"] == "False" && one["type"] == "bireme.dev/AddressAssigned");
            let problem = problem.map(|one| format!(" {}: {}", one["reason"], one["message"]).replace('"', ""));
            format!("{} {} {node}{}", record.key.name(), addresses.join(","), problem.collect::<String>())
        };
        services.map(describe).collect()
    }

    fn step(&mut self) -> bool {
        let decisions = all(&self.view).into_iter().map(|key| decide(&self.view, &key, at(NOW)).unwrap());
        let steps: Vec<_> = decisions.flat_map(|decision| decision.steps).collect();
        let any = !steps.is_empty();
        for step in steps {
            let api::change::Change::Patch { key, patch, .. } = step.change else { panic!("{:?}", step.change) };
            let mut object: Value = self.view.get(&key).unwrap().decode().unwrap();
            merge(&mut object, &patch);
            self.put(object);
        }
        any
    }
}

/// Applies a merge patch (RFC 7396).
fn merge(target: &mut Value, patch: &Value) {
    let Some(fields) = patch.as_object() else { return target.clone_from(patch) };
    if !target.is_object() {
        *target = json!({});
    }
    for (name, value) in fields {
        if value.is_null() {
            target.as_object_mut().unwrap().remove(name);
        } else {
            merge(&mut target[name], value);
        }
    }
}

#[test]
fn services_get_different_addresses_and_keep_them() {
    let pools = config(json!({"main": "192.0.2.0-192.0.2.3, 2001:db8::/120"}));
    let dual = json!({"ipFamilies": ["IPv4", "IPv6"]});
    let mut cluster = Cluster::new(vec![pools, node("n", "True"), service("b", json!({})), service("c", dual)]);
    assert_eq!(cluster.settle(), ["b 192.0.2.2 n", "c 192.0.2.3,2001:db8:: n"]);
    cluster.put(service("a", json!({})));
    let exhausted =
        "AddressPoolExhausted: all IPv4 addresses are taken in the pools of ConfigMap kube-system/load-balancer-pools";
    assert_eq!(cluster.settle(), [&format!("a  - {exhausted}"), "b 192.0.2.2 n", "c 192.0.2.3,2001:db8:: n"]);
    let b = cluster.view.find("", "services", "default", "b").unwrap().key.clone();
    cluster.view.remove(&b, cluster.view.revision());
    assert_eq!(cluster.settle(), ["a 192.0.2.2 n", "c 192.0.2.3,2001:db8:: n"]);
}

#[test]
fn an_address_moves_to_another_service_only_after_it_is_released() {
    let pools = config(json!({"main": "192.0.2.10-192.0.2.11"}));
    let mut cluster = Cluster::new(vec![pools, service("old", json!({}))]);
    assert_eq!(cluster.settle(), ["old 192.0.2.10 -"]);

    let mut old: Value = cluster.view.find("", "services", "default", "old").unwrap().decode().unwrap();
    old["spec"]["loadBalancerIP"] = "192.0.2.11".into();
    cluster.put(old);
    cluster.put(service("new", json!({"loadBalancerIP": "192.0.2.10"})));
    let first = lines(&decide(&cluster.view, &pools::key().unwrap(), at(NOW)).unwrap());
    assert!(first.iter().all(|line| !line.contains(r#""ip":"192.0.2.10""#)), "{first:?}");
    assert_eq!(cluster.settle(), ["new 192.0.2.10 -", "old 192.0.2.11 -"]);
}

#[test]
fn services_choose_their_pool_and_address() {
    let pools =
        config(json!({"a": "192.0.2.10", "b": "192.0.2.20-192.0.2.29", "c": "192.0.2.28/30", "d": "192.0.2.300"}));
    let map = "ConfigMap kube-system/load-balancer-pools";
    let mut cluster = Cluster::new(vec![
        pools,
        in_pool(service("s1", json!({})), "b"),
        service("s2", json!({"loadBalancerIP": "192.0.2.20"})),
        service("s3", json!({"loadBalancerIP": "192.0.2.25"})),
        service("s4", json!({"loadBalancerIP": "192.0.2.99"})),
        in_pool(service("s5", json!({})), "c"),
        in_pool(service("s6", json!({})), "d"),
        in_pool(service("s7", json!({})), "e"),
        service("s8", json!({"loadBalancerClass": "example.com/other"})),
    ]);
    assert_eq!(
        cluster.settle(),
        [
            "s1 192.0.2.20 -".to_owned(),
            "s2  - AddressTaken: the requested address 192.0.2.20 is in use".to_owned(),
            "s3 192.0.2.25 -".to_owned(),
            format!("s4  - AddressNotInPool: no pool of {map} contains the requested address 192.0.2.99"),
            format!("s5  - InvalidAddressPool: pool `c` of {map}: `192.0.2.28/30` overlaps with pool `b`"),
            format!("s6  - InvalidAddressPool: pool `d` of {map}: `192.0.2.300` is not an IP address"),
            format!("s7  - UnknownAddressPool: {map} has no pool `e`"),
            "s8  -".to_owned(),
        ]
    );
}

#[test]
fn another_node_announces_when_one_fails_or_loses_its_pods() {
    let slice = |node: &str| {
        json!({"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
            "metadata": {"name": "c", "namespace": "default", "labels": {SERVICE_NAME: "c"}},
            "endpoints": [{"addresses": ["10.1.0.1"], "conditions": {"ready": true}, "nodeName": node}]})
    };
    let mut cluster = Cluster::new(vec![
        config(json!({"main": "192.0.2.0/29"})),
        node("n1", "True"),
        node("n2", "True"),
        service("a", json!({})),
        service("b", json!({})),
        service("c", json!({"externalTrafficPolicy": "Local"})),
        slice("n2"),
    ]);
    assert_eq!(cluster.settle(), ["a 192.0.2.2 n1", "b 192.0.2.3 n2", "c 192.0.2.4 n2"]);
    cluster.put(slice("n1"));
    assert_eq!(cluster.settle(), ["a 192.0.2.2 n1", "b 192.0.2.3 n2", "c 192.0.2.4 n1"]);
    cluster.put(node("n1", "Unknown"));
    assert_eq!(cluster.settle(), ["a 192.0.2.2 n2", "b 192.0.2.3 n2", "c 192.0.2.4 -"]);
}

#[test]
fn services_of_terraform_get_only_the_condition() {
    let managed = |name: &str, manager: &str, field: &str| {
        let mut service = service(name, json!({}));
        service["metadata"]["managedFields"] = json!([{"manager": manager, "fieldsV1": {field: {}}}]);
        service
    };
    let announced = |cluster: &Cluster| {
        let service: Value = cluster.view.find("", "services", "default", "a").unwrap().decode().unwrap();
        let condition = &service["status"]["conditions"][1];
        ["type", "status", "message"].map(|field| condition[field].as_str().unwrap()).join(" ")
    };
    let mut cluster = Cluster::new(vec![
        config(json!({"main": "192.0.2.0/29"})),
        node("n2", "True"),
        managed("a", "HashiCorp", "f:spec"),
        managed("b", "Terraform", "f:spec"),
        managed("c", "Terraform", "f:metadata"),
    ]);
    assert_eq!(cluster.settle(), ["a 192.0.2.2 -", "b 192.0.2.3 -", "c 192.0.2.4 n2"]);
    cluster.put(node("n1", "True"));
    cluster.settle();
    assert_eq!(announced(&cluster), "bireme.dev/Announced True n2", "the Service keeps its node");

    cluster.put(node("n2", "Unknown"));
    assert_eq!(cluster.settle(), ["a 192.0.2.2 -", "b 192.0.2.3 -", "c 192.0.2.4 n1"]);
    assert_eq!(announced(&cluster), "bireme.dev/Announced True n1");
    cluster.put(node("n1", "Unknown"));
    cluster.settle();
    assert_eq!(announced(&cluster), "bireme.dev/Announced False no ready node can announce the address");
}

#[test]
fn addresses_go_with_the_pool_or_the_type() {
    let mut cluster =
        Cluster::new(vec![config(json!({"main": "192.0.2.0/29"})), service("a", json!({})), node("n", "True")]);
    cluster.settle();
    cluster.put(config(json!({"main": "192.0.2.0/290"})));
    assert_eq!(cluster.settle(), ["a 192.0.2.2 n"]);
    cluster.put(config(json!({"main": "192.0.2.128/29"})));
    assert_eq!(cluster.settle(), ["a 192.0.2.128 n"]);
    let mut object: Value = cluster.view.find("", "services", "default", "a").unwrap().decode().unwrap();
    object["spec"]["type"] = json!("ClusterIP");
    cluster.put(object);
    assert_eq!(cluster.settle(), ["a  -"]);
}

#[test]
fn a_cloud_plugin_takes_over() {
    let pools = config(json!({"main": "192.0.2.0/29"}));
    let mut cluster = Cluster::new(vec![pools, service("a", json!({})), node("n", "True")]);
    assert_eq!(cluster.settle(), ["a 192.0.2.2 n"]);
    put_plugin(&mut cluster.view, "provider", json!({"cloud": {}}));
    assert_eq!(cluster.settle(), ["a 192.0.2.2 n"], "the plugin was never loaded");

    let loaded = json!({"metadata": {"name": "provider"}, "spec": {"cloud": {}}, "status": {"digest": "sha256:0"}});
    put_custom(&mut cluster.view, plugins::GROUP, plugins::PLURAL, &loaded);
    assert_eq!(cluster.settle(), ["a  -"]);
}

#[test]
fn without_pools_a_pending_service_names_the_config_map() {
    let missing = "NoAddressPool: no address pools are configured: create the ConfigMap kube-system/load-balancer-pools, \
        or use the addresses of the nodes: \
        kubectl create configmap load-balancer -n kube-system --from-literal=useNodeAddresses=true";
    let mut foreign = service("b", json!({}));
    foreign["status"] = json!({"loadBalancer": {"ingress": [{"ip": "198.51.100.1", "ipMode": "VIP"}]}});
    let mut new = service("c", json!({}));
    new["metadata"]["creationTimestamp"] = json!(time(NOW));
    let mut cluster = Cluster::new(vec![service("a", json!({})), foreign, new]);
    assert_eq!(cluster.settle(), [&format!("a  - {missing}"), "b 198.51.100.1 -", "c  -"]);
    // Another program was installed later.
    let mut served: Value = cluster.view.find("", "services", "default", "a").unwrap().decode().unwrap();
    served["status"]["loadBalancer"] = json!({"ingress": [{"ip": "198.51.100.2", "ipMode": "VIP"}]});
    cluster.put(served);
    assert_eq!(cluster.settle(), ["a 198.51.100.2 -", "b 198.51.100.1 -", "c  -"]);
}

/// The keys that the creation of the Service `a` makes due.
fn due_for_a(view: &View) -> Vec<Key> {
    let after = view.find("", "services", "default", "a").cloned();
    due(view, &Event { revision: view.revision(), before: None, after })
}

#[test]
fn without_shared_addresses_a_change_concerns_only_its_service() {
    let view = view(vec![service("a", json!({})), service("b", json!({}))]);
    let keys = due_for_a(&view);
    assert_eq!(keys.iter().map(Key::name).collect::<Vec<_>>(), ["a"]);

    let changes = lines(&decide(&view, &keys[0], at(NOW)).unwrap());
    assert_eq!(changes.len(), 1, "{changes:?}");
    assert!(changes[0].starts_with("patch services/status a ") && changes[0].contains("NoAddressPool"), "{changes:?}");
}

#[test]
fn shared_addresses_are_left_to_the_decision_about_all_services() {
    let with_pools = view(vec![config(json!({"main": "192.0.2.0/29"})), service("a", json!({}))]);
    for view in [with_pools, cluster_with_node_addresses().view] {
        assert_eq!(due_for_a(&view), [pools::key().unwrap()]);

        let own = &view.find("", "services", "default", "a").unwrap().key;
        assert_eq!(lines(&decide(&view, own, at(NOW)).unwrap()), [] as [&str; 0]);
    }
}

#[test]
fn pools_that_overlap_with_the_cluster_are_reported() {
    let range = json!({"apiVersion": "networking.k8s.io/v1", "kind": "ServiceCIDR", "metadata": {"name": "kubernetes"},
        "spec": {"cidrs": ["10.96.0.0/16"]}});
    let view = view(vec![range, config(json!({"a": "10.96.1.1-10.96.1.9", "b": "192.0.2.9-192.0.2.1", "c": " "}))]);
    let events = lines(&pools::decide(&view, &pools::all(&view)[0], at(NOW)).unwrap());
    let event = |pool: &str, problem: &str| {
        format!("event InvalidAddressPool pool `{pool}` of ConfigMap kube-system/load-balancer-pools: {problem}")
    };
    let expected = [
        event("a", "`10.96.1.1-10.96.1.9` overlaps with the addresses of Services"),
        event("b", "`192.0.2.9-192.0.2.1` ends at a lower address than it starts"),
        event("c", "there are no addresses"),
    ];
    assert_eq!(events, expected);
}

#[test]
fn events_are_collected_for_longer_only_if_there_are_many_load_balancers() {
    let batch_time = |kind: &str, count: usize| {
        batch_time(&view((0..count).map(|number| service(&format!("s{number}"), json!({"type": kind}))).collect()))
    };
    assert_eq!(batch_time("LoadBalancer", 2), Duration::from_millis(1));
    assert_eq!(batch_time("LoadBalancer", 200), Duration::from_millis(100));
    assert_eq!(batch_time("ClusterIP", 200), Duration::ZERO);
}

/// A cluster that uses the addresses of its nodes, with the Service `a`.
fn cluster_with_node_addresses() -> Cluster {
    let mut setting = config(json!({"useNodeAddresses": "true"}));
    setting["metadata"]["name"] = "load-balancer".into();
    let mut web = service("a", json!({}));
    web["metadata"]["uid"] = "a".into();
    Cluster::new(vec![setting, web, reporting_node("True", None)])
}

fn reporting_node(ready: &str, conflict: Option<&str>) -> Value {
    let mut node = node("n", ready);
    node["metadata"]["annotations"][api::load_balancer::NODE_REPORT] = json!({"a": conflict}).to_string().into();
    node
}

#[test]
fn a_service_has_the_addresses_of_the_ready_nodes_that_serve_it() {
    let mut cluster = cluster_with_node_addresses();
    assert_eq!(cluster.settle(), ["a 192.0.2.1 -"]);
    cluster.put(reporting_node("True", Some("port 80 is taken")));
    assert_eq!(
        cluster.settle(),
        ["a  - PortConflict: no node can open all ports of the Service: on node n, port 80 is taken"]
    );
    cluster.put(reporting_node("False", None));
    assert!(cluster.settle()[0].starts_with("a  - WaitingForNodes"));

    let mut public = reporting_node("True", None);
    public["status"]["addresses"].as_array_mut().unwrap().push(json!({"type": "ExternalIP", "address": "192.0.2.2"}));
    cluster.put(public);
    assert_eq!(cluster.settle(), ["a 192.0.2.2 -"]);
    cluster.put(config(json!({"main": "192.0.2.0/24"})));
    assert_eq!(cluster.settle(), ["a 192.0.2.3 n"]);
}

#[test]
fn the_addresses_of_nodes_give_way_to_those_of_other_controllers() {
    for ingress in [json!({"ip": "198.51.100.1", "ipMode": "VIP"}), json!({"hostname": "balancer.example"})] {
        let mut cluster = cluster_with_node_addresses();
        let stored = |cluster: &mut Cluster| -> Value {
            while cluster.step() {}
            cluster.view.find("", "services", "default", "a").unwrap().decode().unwrap()
        };
        let mut served = stored(&mut cluster);
        served["status"]["loadBalancer"]["ingress"] = json!([ingress]);
        cluster.put(served);
        assert_eq!(stored(&mut cluster)["status"], json!({"loadBalancer": {"ingress": [ingress]}}));
    }
}
