//! Whether policies let every pod of a namespace connect to a Service.

use k8s_openapi::api::core::v1::ServiceSpec;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use tokio::sync::watch;

use super::PolicyWatch;
use super::objects::{PolicyObjects, labels};
use super::policy::{NamespaceChoice, Peer, PolicyPort, Rule, protocol_number};
use super::rules::{ClusterPolicies, Direction, PodRole, SelectablePod, selects};

/// The reason why some pods of a namespace may not be able to connect to a Service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Obstacle {
    #[error("it has no selector")]
    NoSelector,
    #[error("a NetworkPolicy restricts the egress of this namespace")]
    Egress,
    #[error("a NetworkPolicy does not admit all pods of this namespace to it")]
    Ingress,
}

/// A TCP port of a Service.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ServiceTarget<'a> {
    pub namespace: &'a str,
    pub spec: &'a ServiceSpec,
    pub port: u16,
}

impl PolicyWatch {
    /// Notifies about changes of policies and pods.
    pub(crate) fn changes(&self) -> watch::Receiver<u64> {
        self.version.subscribe()
    }

    /// Checks that all pods of a namespace can connect to a Service; `None` until the policies are listed.
    pub(crate) fn check_access(&self, client: &str, target: ServiceTarget<'_>) -> Option<Result<(), Obstacle>> {
        self.lock().objects.as_ref().map(|objects| check(objects, client, target))
    }
}

fn check(objects: &PolicyObjects, client: &str, target: ServiceTarget<'_>) -> Result<(), Obstacle> {
    let selector = target.spec.selector.as_ref().filter(|selector| !selector.is_empty()).ok_or(Obstacle::NoSelector)?;
    let policies = objects.policies();
    if policies.policies.iter().any(|((namespace, _), policy)| **namespace == *client && policy.egress.is_some()) {
        return Err(Obstacle::Egress);
    }

    let wanted = labels(selector.iter().map(|(key, value)| (key.as_str(), value.as_str())));
    let is_selected = |pod: &SelectablePod<'_>| {
        pod.namespace == target.namespace && wanted.iter().all(|label| pod.labels.contains(label))
    };
    let mut pods: Vec<SelectablePod<'_>> = objects.pods().filter(is_selected).collect();
    if pods.is_empty() {
        // A request would start a pod, which has at least these labels.
        let namespace = target.namespace;
        pods.push(SelectablePod { namespace, labels: &wanted, addresses: &[], ports: &[], role: PodRole::Peer });
    }

    let is_open = |pod: &SelectablePod<'_>| {
        let mut applying = policies.named(pod, Direction::Ingress).peekable();
        let admits = |rule: &Rule| admits_namespace(policies, rule, client) && admits_port(rule, pod, target);
        applying.peek().is_none() || applying.any(|(_, rules)| rules.iter().any(admits))
    };
    if pods.iter().all(is_open) { Ok(()) } else { Err(Obstacle::Ingress) }
}

fn admits_namespace(policies: ClusterPolicies<'_>, rule: &Rule, client: &str) -> bool {
    let admits = |peer: &Peer| match peer {
        Peer::Pods(NamespaceChoice::Selected(namespaces), pods) => {
            pods.is_empty() && policies.namespaces.get(client).is_some_and(|labels| selects(namespaces, labels))
        }
        Peer::Pods(NamespaceChoice::Own(_), _) | Peer::Block(_) => false,
    };
    rule.peers.is_empty() || rule.peers.iter().any(admits)
}

fn admits_port(rule: &Rule, pod: &SelectablePod<'_>, target: ServiceTarget<'_>) -> bool {
    let named = |name: &str| {
        pod.ports.iter().find(|port| *port.name == *name && &*port.protocol == "TCP").map(|port| port.port)
    };
    let mut ports = target.spec.ports.iter().flatten();
    let port = ports
        .find(|port| port.port == i32::from(target.port) && matches!(port.protocol.as_deref(), None | Some("TCP")));
    let number = match port.and_then(|port| port.target_port.as_ref()) {
        Some(IntOrString::String(name)) => named(name),
        Some(IntOrString::Int(number)) => u16::try_from(*number).ok(),
        None => Some(target.port),
    };

    let admits = |port: &PolicyPort| match port {
        PolicyPort::Range(range) => {
            protocol_number("TCP") == Some(range.protocol)
                && number.is_some_and(|number| (range.first..=range.last).contains(&number))
        }
        PolicyPort::Named(name, protocol) => protocol == "TCP" && number.is_some() && named(name) == number,
    };
    rule.ports.is_empty() || rule.ports.iter().any(admits)
}

#[cfg(test)]
mod tests {
    use api::policy_objects::PolicyUpdate;
    use serde_json::{Value, json};

    use super::*;

    /// The verdict for the namespace `shop` about a Service in `sso`, with one policy.
    fn verdict(namespace: &str, policy: Value, selector: Value) -> Result<(), Obstacle> {
        let mut objects = PolicyObjects::new();
        let labels = |all: Value| serde_json::from_value(all).unwrap();
        let pod = api::policy_objects::PeerPod {
            uid: "1".into(),
            node: "node".into(),
            labels: labels(json!({"app": "auth", "tier": "front"})),
            addresses: vec!["10.0.0.1".parse().unwrap()],
            ports: vec![api::policy_objects::NamedPort { name: "http".into(), protocol: "TCP".into(), port: 9091 }],
        };
        for update in [
            PolicyUpdate::Namespace { name: "shop".into(), labels: labels(json!({"team": "shop"})) },
            PolicyUpdate::Pod { namespace: "sso".into(), name: "auth".into(), pod },
            PolicyUpdate::Policy { namespace: namespace.into(), name: "policy".into(), spec: policy },
        ] {
            objects.apply(update, "node");
        }
        let spec = json!({"selector": selector, "ports": [{"port": 80, "targetPort": "http"}]});
        check(
            &objects,
            "shop",
            ServiceTarget { namespace: "sso", spec: &serde_json::from_value(spec).unwrap(), port: 80 },
        )
    }

    #[test]
    fn a_service_is_open_only_if_every_pod_of_the_namespace_can_connect() {
        let ingress = |pods: Value, rules: Value| json!({"podSelector": {"matchLabels": pods}, "policyTypes": ["Ingress"], "ingress": rules});
        let front = |rules| verdict("sso", ingress(json!({"tier": "front"}), rules), json!({"app": "auth"}));
        let team = |name: &str| json!({"matchLabels": {"team": name}});

        assert_eq!(front(json!([{}])), Ok(()));
        assert_eq!(front(json!([{"from": [{"namespaceSelector": team("shop")}], "ports": [{"port": 9091}]}])), Ok(()));
        assert_eq!(front(json!([{"ports": [{"port": "http"}]}])), Ok(()));
        for rules in [
            json!([]),
            json!([{"from": [{"podSelector": {}}]}]),
            json!([{"from": [{"namespaceSelector": team("blog")}]}]),
            json!([{"from": [{"namespaceSelector": {}, "podSelector": team("shop")}]}]),
            json!([{"ports": [{"port": 80}, {"port": 9091, "protocol": "UDP"}]}]),
        ] {
            assert_eq!(front(rules.clone()), Err(Obstacle::Ingress), "{rules}");
        }

        let of_others = ingress(json!({"app": "redis"}), json!([]));
        assert_eq!(verdict("sso", of_others.clone(), json!({"app": "auth"})), Ok(()));
        assert_eq!(verdict("sso", of_others.clone(), json!({"app": "redis"})), Err(Obstacle::Ingress));
        assert_eq!(verdict("sso", of_others, json!({})), Err(Obstacle::NoSelector));
        let egress = json!({"podSelector": {}, "policyTypes": ["Egress"]});
        assert_eq!(verdict("shop", egress.clone(), json!({"app": "auth"})), Err(Obstacle::Egress));
        assert_eq!(verdict("sso", egress, json!({"app": "auth"})), Ok(()));
    }
}
