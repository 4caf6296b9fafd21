//! Watches Nodes for their addresses and pod ranges, and updates the pod network's routes from them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt, StreamExt};
use k8s_openapi::api::core::v1::Node;
use kube::api::Patch;
use kube::{Client, ResourceExt};
use network::contract::{ClusterNodes, RemoteNode};
use network::pod_networking::NetworkError;
use node_client::api_watch::{ApiWatch, Change};
use node_client::raw_object::RawApi;
use seam::Seam;
use serde_json::{Map, json};
use service_proxy::services;
use tokio::sync::watch;

use crate::context::Context;
use crate::name_ownership::NameOwnership;
use crate::network_encryption::{self, OwnEndpoint};
use crate::pods::Pods;
use crate::renewal::Renewal;

/// Wait before a failed update is tried again.
const RETRY: Duration = Duration::from_secs(1);
/// Timeout of a request that publishes an annotation of the node.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(8);
/// Interval at which missing routes are restored: people and other programs change routes, too.
const REPAIR_INTERVAL: Duration = Duration::from_mins(1);

/// Annotation of a Node with the ranges in which it reaches other nodes without a router, separated by commas.
const ON_LINK: &str = "bireme.dev/on-link-ranges";
/// Annotation of a Node with the source addresses of its routes to other nodes, separated by commas.
const SOURCES: &str = "bireme.dev/source-addresses";

/// Known nodes, by name.
type NodesByName = BTreeMap<String, RemoteNode>;

/// Addresses and pod ranges of a node.
fn parse_node(node: &Node) -> RemoteNode {
    let addresses = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
    let internal = addresses.filter(|address| address.type_ == "InternalIP");
    let ranges = node.spec.iter().flat_map(|spec| spec.pod_cidrs.iter().flatten());
    let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    RemoteNode {
        name: node.name_any(),
        addresses: internal.filter_map(|address| address.address.parse().ok()).collect(),
        ranges: ranges.filter_map(|text| services::parse_range(text)).collect(),
        wireguard: network_encryption::published_endpoint(node),
        on_link: node
            .annotations()
            .get(ON_LINK)
            .map(|text| text.split(',').filter_map(services::parse_range).collect()),
        sources: node.annotations().get(SOURCES).map(|text| text.split(',').flat_map(str::parse).collect()),
        is_ready: conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True"),
    }
}

/// The nodes as the pod network needs them.
fn pod_network_nodes(nodes_by_name: &NodesByName, own_name: &str) -> ClusterNodes {
    let is_complete = |node: &&RemoteNode| !node.addresses.is_empty() && !node.ranges.is_empty();
    let others = nodes_by_name.values().filter(|node| node.name != own_name).filter(is_complete);
    let own = nodes_by_name.get(own_name).cloned().unwrap_or_default();
    ClusterNodes { own_addresses: own.addresses, own_ranges: own.ranges, remote_nodes: others.cloned().collect() }
}

/// Returns the name and the value of an annotation that publishes a list.
fn list_annotation(name: &'static str, items: Option<&[impl ToString]>) -> (&'static str, Option<String>) {
    (name, items.map(|items| items.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")))
}

/// Publishes what the node has found out about its routes, if that has changed. Returns whether its Node is up to date.
async fn publish_routes(context: &Context, client: &Client, own: &RemoteNode) -> bool {
    let on_link = context.network.on_link_ranges();
    let sources = on_link.is_some().then(|| context.network.source_addresses());
    // In one request, because a Node with only the first counts as one of release 0.3.0.
    let annotations = [list_annotation(ON_LINK, on_link.as_deref()), list_annotation(SOURCES, sources.as_deref())];
    (&own.on_link, &own.sources) == (&on_link, &sources)
        || publish(&context.seam, client, &own.name, &annotations).await
}

/// Sets or removes annotations of a Node, and returns whether that has succeeded.
async fn publish(seam: &Seam, client: &Client, node: &str, annotations: &[(&str, Option<String>)]) -> bool {
    let annotations: Map<_, _> = annotations.iter().map(|(name, value)| ((*name).to_owned(), json!(value))).collect();
    let (nodes, patch) = (RawApi::all::<Node>(client), json!({"metadata": {"annotations": annotations}}));
    let published = seam.timeout(PUBLISH_TIMEOUT, nodes.patch(node, &Patch::Merge(patch))).await;
    let published = published.unwrap_or_else(|elapsed| Err(kube::Error::Service(elapsed.into())));
    published.inspect_err(|error| tracing::warn!(%error, ?annotations, "cannot annotate the Node; retrying")).is_ok()
}

/// Lets the admission of pods know whether it must check the taints of the node.
fn observe_taints(context: &Context, node: &Node) {
    let is_tainted = crate::admission::no_execute_taints(node).next().is_some();
    context
        .node_state
        .send_if_modified(|state| std::mem::replace(&mut state.has_no_execute_taint, is_tainted) != is_tainted);
}

/// Watches the Nodes, and updates the pod network.
pub(crate) async fn watch(
    context: Arc<Context>,
    pods: Arc<Pods>,
    client: Client,
    renewal: Arc<Renewal>,
    ownership: NameOwnership,
    mut own_endpoint: watch::Receiver<OwnEndpoint>,
) {
    let Context { seam, services, .. } = &*context;
    let own_name = context.facts.name.as_str();
    let mut changes = ApiWatch::<Node>::all(&client).start(seam);
    let mut nodes_by_name = NodesByName::new();
    let mut applied = None;
    let mut wait = REPAIR_INTERVAL;
    let mut last_update = seam.moment();

    loop {
        // Changes that arrive together are applied together.
        let mut next = tokio::select! {
            next = seam.timeout(wait, changes.next()) => next.ok(),
            Ok(()) = own_endpoint.changed() => {
                applied = None;
                None
            }
        };
        while let Some(batch) = next {
            let Some(batch) = batch else { return };
            for change in batch {
                if let Some(node) = change.object.as_ref().filter(|_| change.key.1 == own_name) {
                    services.set_zone(node.labels().get(services::ZONE).cloned());
                    services.set_own_node(node);
                    observe_taints(&context, node);
                    renewal.observe(node);
                    ownership.observe(node);
                }
                apply_change(&mut nodes_by_name, change);
            }
            next = changes.next().now_or_never();
        }

        // No route is set before it is known whether it must be encrypted.
        let Some(endpoint) = *own_endpoint.borrow() else { continue };
        let Some(own) = nodes_by_name.get(own_name) else {
            wait = REPAIR_INTERVAL;
            continue;
        };
        if own.wireguard != endpoint
            && !publish(seam, &client, own_name, &[network_encryption::annotation(endpoint)]).await
        {
            wait = RETRY;
            continue;
        }

        wait = REPAIR_INTERVAL;
        let nodes = pod_network_nodes(&nodes_by_name, own_name);
        // A new Node gets its addresses a moment later, and the routes to other nodes depend on them.
        if nodes.own_ranges.is_empty() || nodes.own_addresses.is_empty() && !nodes.remote_nodes.is_empty() {
            continue;
        }
        // A single node has no routes that could get lost.
        let stale = !nodes.remote_nodes.is_empty() && seam.moment().since(last_update) >= REPAIR_INTERVAL;
        if stale || applied.as_ref() != Some(&nodes) {
            (wait, applied, last_update) = match apply(&context, &pods, &nodes).await {
                Ok(()) => (REPAIR_INTERVAL, Some(nodes), seam.moment()),
                Err(error) => {
                    tracing::warn!(%error, "cannot update the routes to other nodes; retrying");
                    (RETRY, None, last_update)
                }
            };
        }

        if !publish_routes(&context, &client, own).await {
            wait = RETRY;
        }
    }
}

/// Passes the nodes to the pod network, and this node's ranges to those who wait for them.
async fn apply(context: &Context, pods: &Pods, nodes: &ClusterNodes) -> Result<(), NetworkError> {
    let previous_ranges = context.network.pod_ranges();
    let set = context.network.set_nodes(nodes).await;
    if context.network.pod_ranges() != previous_ranges {
        pods.all().iter().for_each(|pod| pod.wake());
    }
    set?;
    context.services.dns().inspect(|dns| dns.set_ranges(&nodes.own_ranges));
    Ok(())
}

fn apply_change(nodes_by_name: &mut NodesByName, Change { key: (_, name), object, .. }: Change<Node>) {
    match object {
        Some(node) => nodes_by_name.insert(name, parse_node(&node)),
        None => nodes_by_name.remove(&name),
    };
}

#[cfg(test)]
mod tests {
    use api::ip_range::IpRange;
    use serde_json::json;

    use super::*;

    fn node(name: &str, address: &str, range: &str) -> Node {
        let addresses = json!([{"type": "Hostname", "address": name}, {"type": "InternalIP", "address": address}]);
        let node =
            json!({"metadata": {"name": name}, "spec": {"podCIDRs": [range]}, "status": {"addresses": addresses}});
        serde_json::from_value(node).unwrap()
    }

    #[test]
    fn only_nodes_with_addresses_and_pod_ranges_get_routes() {
        let mut nodes_by_name = NodesByName::new();
        let mut apply = |name: &str, node: Option<Node>| {
            let key = (String::new(), name.to_owned());
            apply_change(&mut nodes_by_name, Change { key, uid: String::new(), object: node.map(Box::new) });
        };
        for (name, address, range) in [
            ("own", "192.0.2.1", "10.64.0.0/24"),
            ("b", "192.0.2.2", "10.64.1.0/24"),
            ("new", "192.0.2.3", ""),
            ("nowhere", "", "10.64.2.0/24"),
            ("gone", "192.0.2.4", "10.64.3.0/24"),
        ] {
            apply(name, Some(node(name, address, range)));
        }
        apply("gone", None);

        let range = |text: &str| vec![services::parse_range(text).unwrap()];
        let address = |text: &str| vec![text.parse().unwrap()];
        let b = RemoteNode {
            name: "b".to_owned(),
            addresses: address("192.0.2.2"),
            ranges: range("10.64.1.0/24"),
            ..RemoteNode::default()
        };
        assert_eq!(
            pod_network_nodes(&nodes_by_name, "own"),
            ClusterNodes {
                own_addresses: address("192.0.2.1"),
                own_ranges: range("10.64.0.0/24"),
                remote_nodes: vec![b]
            }
        );
    }

    #[test]
    fn no_ranges_on_the_link_differ_from_no_annotation() {
        let ranges = ["192.0.2.0/24", "2001:db8::/64"].map(|text| IpRange::parse(text).unwrap());
        for published in [None, Some(&[][..]), Some(&ranges[..])] {
            let (name, value) = list_annotation(ON_LINK, published);
            let mut node = Node::default();
            node.annotations_mut().extend(value.map(|value| (name.to_owned(), value)));
            assert_eq!(parse_node(&node).on_link.as_deref(), published);
        }
    }
}
