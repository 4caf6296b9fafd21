//! The NetworkPolicy and the Services of a service, and the name resolution of its pods.

use api::docker_swarm::PUBLISHED;
use serde_json::{Value, json};

use super::{Context, non_zero};
use crate::model::PortConfig;
use crate::names::{self, INTERNAL, SERVICE, STACK};
use crate::object::{Object, POLICIES, SERVICES};

/// Number of dots from which a name is not searched in the networks first. `tasks.web` has fewer.
const SEARCH_DOTS: &str = "2";

pub(super) fn objects(context: &Context<'_>) -> Vec<Object> {
    // A service declares only its published ports, so the name of its tasks cannot have a cluster IP.
    let tasks = SERVICES.object(json!({
        "metadata": context.metadata(&context.service.object_name()),
        "spec": {"clusterIP": "None", "ipFamilyPolicy": "PreferDualStack", "selector": context.selector()},
    }));
    [policy(context), tasks].into_iter().chain(published(context)).collect()
}

/// Returns the Service for the ports that are open on every node.
fn published(context: &Context<'_>) -> Option<Object> {
    let describe = |port: &PortConfig| {
        json!({
            "name": format!("{}-{}", port.protocol, port.published_port),
            "protocol": port.protocol.to_ascii_uppercase(),
            "port": port.published_port,
            "targetPort": port.target_port,
        })
    };
    let ports: Vec<Value> =
        non_zero(context.service.ports.iter().filter(|port| port.is_ingress()).map(describe).collect())?;

    let mut metadata =
        context.metadata(&format!("{}-{}", context.service.object_name(), names::hash(&context.service.id)));
    metadata["annotations"] = json!({PUBLISHED: "true"});
    let spec = json!({"ports": ports, "ipFamilyPolicy": "PreferDualStack", "selector": context.selector()});
    Some(SERVICES.object(json!({"metadata": metadata, "spec": spec})))
}

/// Returns the policies that deny what no service's policy admits. They keep the pods of a service isolated while those
/// stop, after its own policy was removed or changed.
pub(super) fn default_policies() -> [Object; 2] {
    [("deny.ingress", SERVICE, "Ingress"), ("deny.egress", INTERNAL, "Egress")].map(|(name, label, direction)| {
        let selector = json!({"matchExpressions": [{"key": label, "operator": "Exists"}]});
        POLICIES
            .object(json!({"metadata": {"name": name}, "spec": {"podSelector": selector, "policyTypes": [direction]}}))
    })
}

/// Admits the members of the service's networks, and everybody at its published ports.
fn policy(context: &Context<'_>) -> Object {
    let member = |id: &str| json!({"podSelector": {"matchLabels": {names::membership(id): "true"}}});
    let members: Vec<Value> = context.networks.iter().map(|network| member(&network.id)).collect();
    let target = |port: &PortConfig| json!({"protocol": port.protocol.to_ascii_uppercase(), "port": port.target_port});
    let targets: Vec<Value> = context.service.ports.iter().map(target).collect();

    // A rule with an empty list would admit everything.
    let from_members = non_zero(members.clone()).map(|members| json!({"from": members}));
    let to_targets = non_zero(targets).map(|ports| json!({"ports": ports}));
    let mut spec = json!({
        "podSelector": {"matchLabels": context.selector()},
        "policyTypes": ["Ingress"],
        "ingress": from_members.into_iter().chain(to_targets).collect::<Vec<_>>(),
    });

    if context.is_internal() {
        let dns = json!({
            "to": [{
                "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "kube-system"}},
                "podSelector": {"matchLabels": {"k8s-app": "kube-dns"}},
            }],
            "ports": [{"protocol": "UDP", "port": 53}, {"protocol": "TCP", "port": 53}],
        });
        spec["policyTypes"] = json!(["Ingress", "Egress"]);
        spec["egress"] = json!([{"to": members}, dns]);
    }
    POLICIES.object(json!({"metadata": context.metadata(&context.service.object_name()), "spec": spec}))
}

/// Returns `dnsPolicy` and `dnsConfig`. A pod searches the namespaces of its networks instead of its own, which has
/// the services of all networks.
pub(super) fn dns(context: &Context<'_>) -> (&'static str, Value) {
    let own = &context.spec.container().dns_config;
    let servers = match (own.nameservers.is_empty(), context.has_host_network) {
        (false, _) => own.nameservers.clone(),
        (true, false) => context.config.dns_servers.iter().map(ToString::to_string).collect(),
        (true, true) => Vec::new(),
    };

    // Stacks that share a network may have the same names, and each means its own.
    let mut networks = context.networks.clone();
    networks.sort_by_key(|network| (network.spec.labels.get(STACK) != context.spec.labels.get(STACK), &network.id));
    let domains = networks.iter().map(|network| format!("{}.svc.{}", network.object_name(), context.config.domain));
    let searches: Vec<String> = domains.chain(own.search.iter().cloned()).collect();

    let dots = (!networks.is_empty()).then_some(("ndots", Some(SEARCH_DOTS)));
    let options = own
        .options
        .iter()
        .map(|option| option.split_once(':').map_or((option.as_str(), None), |(name, value)| (name, Some(value))));
    let options: Vec<Value> =
        dots.into_iter().chain(options).map(|(name, value)| json!({"name": name, "value": value})).collect();

    let policy = if servers.is_empty() { "Default" } else { "None" };
    (policy, json!({"nameservers": non_zero(servers), "searches": non_zero(searches), "options": non_zero(options)}))
}
