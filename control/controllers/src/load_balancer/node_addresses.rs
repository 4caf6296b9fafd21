//! Load balancers on the addresses of the nodes, for clusters without pools.
//!
//! Only a node knows which of its ports are free. The controller therefore marks a Service with a condition, each node
//! reports whether it has opened the ports, and the Service gets the addresses of those that have.

use std::net::IpAddr;

use api::ip_family::IpFamily;
use api::json;
use api::load_balancer::{NODE_REPORT, NodeReport};
use api::meta::{Key, Resource};
use api::record::Record;
use api::view::View;
use serde_json::Value;

use super::announcing::{is_candidate, nodes_with_pods};
use super::assigning::BalancedService;
use super::pools::Problem;
use crate::decision::DecodeError;

const NAMESPACE: &str = "kube-system";
/// The ConfigMap with the setting.
const NAME: &str = "load-balancer";
/// The command that turns the setting on.
pub(super) const COMMAND: &str =
    "kubectl create configmap load-balancer -n kube-system --from-literal=useNodeAddresses=true";
/// Reason of a Service that has neither an address nor a conflict.
pub(super) const WAITING: &str = "WaitingForNodes";

/// Whether this is the key of the ConfigMap with the setting.
pub(super) fn is_config_map(key: &Key) -> bool {
    (key.namespace(), key.name()) == (NAMESPACE, NAME) && key.is_resource("", "configmaps")
}

pub(super) fn is_enabled(view: &View) -> bool {
    let config = view.find("", "configmaps", NAMESPACE, NAME).and_then(|record| record.to_value().ok());
    config.is_some_and(|config| json::text(&config, "/data/useNodeAddresses").trim().eq_ignore_ascii_case("true"))
}

/// An eligible node that has reported on Services.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ReportingNode {
    name: String,
    /// External addresses come first.
    addresses: Vec<IpAddr>,
    report: NodeReport,
}

impl ReportingNode {
    pub(super) fn of(record: &Record) -> Option<Self> {
        let node: Value = record.decode().ok().filter(|_| is_candidate(record))?;
        let report = serde_json::from_str(node["metadata"]["annotations"][NODE_REPORT].as_str()?).ok()?;

        let all = json::items(&node, "/status/addresses");
        let sorted =
            ["ExternalIP", "InternalIP"].into_iter().flat_map(|kind| all.iter().filter(move |one| one["type"] == kind));
        let addresses = sorted.filter_map(|one| json::text(one, "/address").parse().ok()).collect();
        Some(Self { name: record.key.name().to_owned(), addresses, report })
    }

    pub(super) fn all(view: &View) -> Vec<Self> {
        view.list(&Resource::new("", "nodes"), None).filter_map(|node| Self::of(node)).collect()
    }
}

/// Returns the addresses of the nodes that serve a Service, or the reason why there is none.
pub(super) fn find(
    view: &View,
    nodes: &[ReportingNode],
    service: &BalancedService<'_>,
) -> Result<Result<Vec<IpAddr>, Problem>, DecodeError> {
    let local = service.is_local().then(|| nodes_with_pods(view, service.record)).transpose()?;
    let families = service.families();

    let (mut addresses, mut conflict) = (Vec::<IpAddr>::new(), None);
    for node in nodes.iter().filter(|node| local.as_ref().is_none_or(|local| local.contains(&node.name))) {
        let of_family = |family: &IpFamily| node.addresses.iter().copied().find(|one| IpFamily::of(*one) == *family);
        match node.report.get(service.uid()) {
            Some(None) => addresses.extend(families.iter().filter_map(of_family)),
            Some(Some(error)) => conflict = conflict.or_else(|| Some(format!("on node {}, {error}", node.name))),
            None => {}
        }
    }
    addresses.sort_unstable();
    addresses.dedup();

    Ok(match conflict {
        _ if !addresses.is_empty() => Ok(addresses),
        Some(conflict) => Err(("PortConflict", format!("no node can open all ports of the Service: {conflict}"))),
        None if local.is_some_and(|local| local.is_empty()) => {
            Err((WAITING, "waiting for a ready pod, because externalTrafficPolicy is Local".to_owned()))
        }
        None => Err((
            WAITING,
            "waiting for a ready node that runs as root and has an address of the Service's IP family".to_owned(),
        )),
    })
}
