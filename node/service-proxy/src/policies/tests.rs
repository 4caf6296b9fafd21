//! Tests the way from the objects of the API to the rules of a node.

use std::net::IpAddr;

use api::policy_objects::PolicyUpdate;
use network::policies::{AllowedPorts, PolicyRules, PortRange};
use serde_json::{Value, json};

use super::objects::PolicyObjects;
use super::{LocalPod, PolicyCaches};

const NODE: &str = "10.1.0.1";
const OTHER_NODE: &str = "10.1.1.1";

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

fn caches(updates: &Value) -> PolicyCaches {
    let mut objects = PolicyObjects::new();
    for update in updates.as_array().unwrap() {
        objects.apply(serde_json::from_value::<PolicyUpdate>(update.clone()).unwrap(), "here");
    }
    PolicyCaches { objects: Some(objects), ..PolicyCaches::default() }
}

fn rules(caches: &PolicyCaches) -> PolicyRules {
    caches.rules(&[ip(NODE)], &[ip(OTHER_NODE)]).unwrap()
}

fn pod(name: &str, node: &str, address: &str) -> Value {
    json!({"pod": {"namespace": "team", "name": name, "uid": name, "node": node, "labels": {"app": name}, "addresses": [address]}})
}

fn policy(spec: Value) -> Value {
    json!({"policy": {"namespace": "team", "name": "p", "spec": spec}})
}

/// The ports that a pod may use with an address, of the group that has it.
fn ports(rules: &PolicyRules, ingress: bool, pod: &str, peer: &str) -> Option<AllowedPorts> {
    let isolated = if ingress { &rules.ingress } else { &rules.egress };
    let group = rules.proxies.get(&ip(peer)).filter(|_| ingress).or_else(|| rules.groups.get(&ip(peer)))?;
    isolated[&ip(pod)].groups.get(group).cloned()
}

#[test]
fn servers_of_nodes_count_as_the_pods_that_other_clusters_have() {
    let dns = json!([{"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "kube-system"}},
        "podSelector": {"matchLabels": {"k8s-app": "kube-dns"}}}]);
    let nginx = json!([{"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "ingress-nginx"}}}]);
    let spec = json!({"podSelector": {}, "policyTypes": ["Ingress", "Egress"], "ingress": [{"from": nginx}],
        "egress": [{"to": dns, "ports": [{"port": 53, "protocol": "UDP"}, {"port": "dns-tcp", "protocol": "TCP"}]}]});
    let system =
        json!({"namespace": {"name": "kube-system", "labels": {"kubernetes.io/metadata.name": "kube-system"}}});
    let rules =
        rules(&caches(&json!([policy(spec), system, pod("web", "here", "10.1.0.5"), pod("db", "there", "10.1.1.5")])));
    let range = |protocol| PortRange { protocol, first: 53, last: 53 };
    assert_eq!(ports(&rules, false, "10.1.0.5", NODE), Some(AllowedPorts::Some(vec![range(6), range(17)])));
    assert_eq!(ports(&rules, true, "10.1.0.5", OTHER_NODE), Some(AllowedPorts::All));
    assert_eq!(ports(&rules, false, "10.1.0.5", OTHER_NODE), None);
    assert_eq!(rules.egress.keys().collect::<Vec<_>>(), [&ip("10.1.0.5")], "other nodes have rules for their pods");
}

#[test]
fn the_proxies_of_all_nodes_get_the_same_answer() {
    let namespace = |name: &str| json!({"matchLabels": {"kubernetes.io/metadata.name": name}});
    let from = |peer: Value| json!([{"from": [peer]}]);
    let in_system =
        |pods: Value| json!({"namespaceSelector": namespace("kube-system"), "podSelector": {"matchLabels": pods}});
    let cases = [
        (json!([]), false),
        (json!([{"ports": [{"port": 8080}]}]), true),
        (json!([{"ports": [{"port": 9090}]}]), false),
        (from(json!({"podSelector": {}})), false),
        (from(json!({"namespaceSelector": {}})), true),
        (from(json!({"namespaceSelector": namespace("ingress-nginx")})), true),
        (from(json!({"namespaceSelector": {"matchLabels": {"name": "ingress-nginx"}}})), true),
        (from(json!({"namespaceSelector": namespace("traefik")})), true),
        (from(json!({"namespaceSelector": namespace("kube-system")})), true),
        (from(in_system(json!({"app.kubernetes.io/name": "traefik"}))), true),
        (from(in_system(json!({"k8s-app": "kube-dns"}))), false),
        (from(json!({"namespaceSelector": namespace("monitoring")})), false),
        (from(json!({"ipBlock": {"cidr": "10.1.0.0/16"}})), true),
        (from(json!({"ipBlock": {"cidr": "0.0.0.0/0", "except": ["10.0.0.0/8"]}})), false),
    ];
    let system = json!({"namespace": {"name": "kube-system", "labels": namespace("kube-system")["matchLabels"]}});

    for (ingress, is_allowed) in cases {
        let egress = json!([{"to": [{"namespaceSelector": {}}]}]);
        let spec =
            json!({"podSelector": {}, "policyTypes": ["Ingress", "Egress"], "ingress": ingress, "egress": egress});
        // The namespace of a controller that the proxy has replaced may be deleted.
        let gone = json!({"namespaceGone": "ingress-nginx"});
        let rules = rules(&caches(&json!([policy(spec), system, gone, pod("web", "here", "10.1.0.5")])));
        for node in [NODE, OTHER_NODE] {
            assert_eq!(
                rules.decide(ip(node), (ip("10.1.0.5"), 8080).into(), 6).ingress,
                is_allowed,
                "{node}: {ingress}"
            );
        }
        assert!(!rules.decide(ip("10.1.0.5"), (ip(OTHER_NODE), 10250).into(), 6).egress, "no selector opens a node");
    }
}

#[test]
fn a_pod_is_isolated_unless_each_restricted_direction_allows_everything() {
    let isolating = |spec: Value, host_network: bool| {
        let pod = json!({"metadata": {"namespace": "team", "labels": {"app": "web"}},
            "spec": {"containers": [], "hostNetwork": host_network}});
        let objects = caches(&json!([policy(spec)])).objects.unwrap();
        super::preview::isolating(&objects, &serde_json::from_value(pod).unwrap())
    };
    let both = |ingress: Value, egress: Value| json!({"podSelector": {}, "policyTypes": ["Ingress", "Egress"], "ingress": ingress, "egress": egress});

    assert_eq!(isolating(both(json!([{}]), json!([])), false), ["p"]);
    assert_eq!(isolating(both(json!([{"ports": [{"port": 80}]}]), json!([{}])), false), ["p"]);
    assert!(isolating(both(json!([{}]), json!([{}])), false).is_empty());
    assert!(isolating(both(json!([]), json!([])), true).is_empty());
    assert!(
        isolating(json!({"podSelector": {"matchLabels": {"app": "db"}}, "policyTypes": ["Ingress"]}), false).is_empty()
    );
}

#[test]
fn labels_of_the_api_replace_those_with_which_a_pod_started() {
    let only = |app: &str| policy(json!({"podSelector": {"matchLabels": {"app": app}}, "policyTypes": ["Ingress"]}));
    let starting = LocalPod {
        namespace: "team".into(),
        name: "web".into(),
        addresses: vec![ip("10.1.0.9")],
        ..LocalPod::default()
    };
    let isolated = |updates: Value, uid: &str, labels: &[(&str, &str)]| {
        let mut caches = caches(&updates);
        let labels = super::labels(labels.iter().copied());
        caches.local.insert(uid.to_owned(), LocalPod { labels, ..starting.clone() });
        !rules(&caches).ingress.is_empty()
    };
    let before = [("app", "old")];
    assert!(isolated(json!([only("old")]), "web", &before), "the API does not show the pod yet");
    assert!(isolated(json!([only("web"), pod("web", "here", "10.1.0.9")]), "web", &before));
    assert!(!isolated(json!([only("old"), pod("web", "here", "10.1.0.9")]), "web", &before));
    // A pod of a StatefulSet has the name of its predecessor, which the API still shows.
    assert!(isolated(json!([only("old"), pod("web", "here", "10.1.0.8")]), "successor", &before));
    // The agent has restarted and knows no labels.
    assert!(isolated(json!([only("web"), pod("web", "here", "10.1.0.9")]), "web", &[]));
}

#[test]
fn rules_grow_with_selections_and_not_with_pods() {
    // 20 namespaces have 50 applications with ten pods each, and a policy for each application.
    let mut updates = Vec::new();
    for (team, app) in (0..20).flat_map(|team| (0..50).map(move |app| (team, app))) {
        let (namespace, next) = (format!("team-{team}"), format!("app-{}", (app + 1) % 50));
        for nth in 0..10 {
            let number = (team * 50 + app) * 10 + nth;
            updates.push(
                json!({"pod": {"namespace": namespace, "name": format!("{app}-{nth}"), "uid": number.to_string(),
                "node": if number % 100 == 0 { "here" } else { "there" }, "labels": {"app": format!("app-{app}")},
                "addresses": [format!("10.{}.{}.{}", number / 10_000 + 1, number / 100 % 100, number % 100 + 2)]}}),
            );
        }
        let spec = json!({"podSelector": {"matchLabels": {"app": format!("app-{app}")}}, "policyTypes": ["Ingress"],
            "ingress": [{"from": [{"podSelector": {"matchLabels": {"app": next}}}], "ports": [{"port": 80}]}]});
        updates.push(json!({"policy": {"namespace": namespace, "name": next, "spec": spec}}));
    }
    let caches = caches(&Value::from(updates));
    let rules = rules(&caches);
    assert_eq!(rules.ingress.len(), 100, "the pods of this node");
    assert_eq!(rules.groups.len(), 1000, "the peers of these pods");
    let groups: std::collections::BTreeSet<_> = rules.groups.values().collect();
    assert_eq!(groups.len(), 100, "one group for each application");
}
