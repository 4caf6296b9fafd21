//! Hints that keep traffic in its zone or on its node.
//!
//! `trafficDistribution` gives each endpoint to its own zone or node. The older annotation
//! `service.kubernetes.io/topology-mode: Auto` gives each zone as many endpoints as it has CPU, and no hints if that
//! would overload some of them (KEP-2433).

use std::collections::BTreeMap;

use api::meta::Resource;
use api::record::Record;
use api::view::View;
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointHints, ForNode, ForZone};
use std_ext::CollectBTree;

/// Label with the zone of a node.
pub(super) const ZONE: &str = "topology.kubernetes.io/zone";
/// Labels of nodes that serve no ordinary clients.
const EXCLUDED: [&str; 2] = ["node-role.kubernetes.io/control-plane", "node-role.kubernetes.io/master"];
/// Share of additional load that an endpoint may get.
const OVERLOAD_MAX: f64 = 0.2;

/// Whether clients are sent to an endpoint.
pub(super) fn is_ready(endpoint: &Endpoint) -> bool {
    endpoint.conditions.as_ref().is_some_and(|conditions| conditions.ready == Some(true))
}

/// Sets the hints of `trafficDistribution`.
pub(super) fn prefer_near(endpoint: &mut Endpoint, distribution: &str) {
    let is_ready = is_ready(endpoint);
    let with_node = match distribution {
        "PreferClose" | "PreferSameZone" if is_ready => false,
        "PreferSameNode" if is_ready => true,
        _ => return,
    };
    let for_zones = endpoint.zone.clone().map(|name| vec![ForZone { name }]);
    let for_nodes = endpoint.node_name.clone().filter(|_| with_node).map(|name| vec![ForNode { name }]);
    endpoint.hints = (for_zones.is_some() || for_nodes.is_some()).then_some(EndpointHints { for_zones, for_nodes });
}

/// Zone and CPU of a node that serves clients. A change of them may change hints.
pub(super) fn capacity(node: &Record) -> Option<(Option<&str>, u64)> {
    let facts = node.header.facts.node().filter(|facts| facts.ready)?;
    let counts = EXCLUDED.iter().all(|label| node.label(label).is_none());
    counts.then(|| (node.label(ZONE).filter(|zone| !zone.is_empty()), facts.allocatable.cpu_milli))
}

/// The share of each zone in the CPU of all nodes; `None` if a node has no zone or capacity, or all are in one zone.
fn shares(view: &View) -> Option<BTreeMap<&str, f64>> {
    let mut cpu: BTreeMap<&str, u64> = BTreeMap::new();
    for (zone, amount) in view.list(&Resource::new("", "nodes"), None).filter_map(|node| capacity(node)) {
        *cpu.entry(zone.filter(|_| amount > 0)?).or_default() += amount;
    }
    let total: u64 = cpu.values().sum();
    (cpu.len() > 1).then(|| cpu.into_iter().map(|(zone, amount)| (zone, amount as f64 / total as f64)).collect_btree())
}

/// Number of endpoints that a zone should have.
struct Allocation {
    desired: f64,
    minimum: f64,
}

fn allocate<'v>(shares: &BTreeMap<&'v str, f64>, count: usize) -> Result<BTreeMap<&'v str, Allocation>, String> {
    let amounts = format!("({count} endpoints, {} zones)", shares.len());
    if shares.len() > count {
        return Err(format!("Insufficient number of endpoints {amounts}"));
    }
    let allocation = |share: f64| {
        let desired = share * count as f64;
        let minimum = (desired / (1.0 + OVERLOAD_MAX)).ceil();
        Allocation { desired: desired.max(minimum), minimum }
    };
    let all: BTreeMap<&str, Allocation> =
        shares.iter().map(|(zone, share)| (*zone, allocation(*share))).collect_btree();
    if all.values().map(|one| one.minimum).sum::<f64>() > count as f64 {
        let problem = "Unable to allocate minimum required endpoints to each zone without exceeding overload threshold";
        return Err(format!("{problem} {amounts}"));
    }
    Ok(all)
}

/// Distributes ready endpoints over zones by their CPU. Endpoints keep the zones of their hints as far as possible;
/// those without start in their own. The error says why there can be no hints.
pub(super) fn balance(view: &View, endpoints: &mut [&mut Endpoint]) -> Result<(), String> {
    let shares = shares(view)
        .ok_or("Insufficient Node information: allocatable CPU or zone not specified on one or more nodes")?;
    let allocations = allocate(&shares, endpoints.len())?;
    let mut zones: Vec<String> = Vec::new();
    for endpoint in endpoints.iter() {
        let hinted = endpoint.hints.iter().flat_map(|hints| hints.for_zones.iter().flatten()).next();
        let hinted = hinted.map(|zone| &zone.name).filter(|zone| allocations.contains_key(zone.as_str()));
        let zone = hinted.or(endpoint.zone.as_ref()).ok_or("One or more endpoints do not have a zone specified")?;
        zones.push(zone.clone());
    }
    move_surplus(&mut zones, &allocations);
    for (endpoint, name) in endpoints.iter_mut().zip(zones) {
        endpoint.hints = Some(EndpointHints { for_zones: Some(vec![ForZone { name }]), for_nodes: None });
    }
    Ok(())
}

/// Moves endpoints from zones with too many to zones with too few, while that brings both nearer to what they need.
fn move_surplus(zones: &mut [String], allocations: &BTreeMap<&str, Allocation>) {
    loop {
        let surplus = |zone: &str, desired: f64| zones.iter().filter(|one| *one == zone).count() as f64 - desired;
        let balances = allocations.iter().map(|(zone, allocation)| (*zone, surplus(zone, allocation.desired)));
        // Zones without nodes give everything.
        let foreign = zones.iter().filter(|zone| !allocations.contains_key(zone.as_str()));
        let foreign: Vec<(&str, f64)> = foreign.map(|zone| (zone.as_str(), f64::MAX)).collect();
        let balances: Vec<(&str, f64)> = balances.chain(foreign).collect();
        let by_balance = |a: &&(&str, f64), b: &&(&str, f64)| a.1.total_cmp(&b.1);
        let (Some((giver, given)), Some((taker, taken))) =
            (balances.iter().max_by(by_balance), balances.iter().min_by(by_balance))
        else {
            return;
        };
        let (given, taken) = (*given, -taken);
        if (given < 1.0 && taken < 1.0) || given < 0.5 || taken < 0.5 {
            return;
        }
        let (giver, taker) = ((*giver).to_owned(), (*taker).to_owned());
        let Some(moved) = zones.iter_mut().find(|zone| **zone == giver) else { return };
        *moved = taker;
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::test_support::view;

    fn node(name: &str, zone: &str, cpu: &str) -> Value {
        json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "labels": {ZONE: zone}},
            "status": {"allocatable": {"cpu": cpu}, "conditions": [{"type": "Ready", "status": "True"}]}})
    }

    /// Balances endpoints, given by `ZONE` or `ZONE>HINT`, and returns the zones of their hints.
    fn check(nodes: &[(&str, &str)], endpoints: &[&str], expected: Result<&str, &str>) {
        let names = ["n0", "n1", "n2", "n3"];
        let view = view(nodes.iter().zip(names).map(|((zone, cpu), name)| node(name, zone, cpu)).collect());
        let hints =
            |zone: &str| EndpointHints { for_zones: Some(vec![ForZone { name: zone.to_owned() }]), for_nodes: None };
        let endpoint = |text: &&str| {
            let (zone, hint) = text.split_once('>').map_or((*text, None), |(zone, hint)| (zone, Some(hint)));
            Endpoint { zone: Some(zone.to_owned()), hints: hint.map(hints), ..Endpoint::default() }
        };
        let mut all: Vec<Endpoint> = endpoints.iter().map(endpoint).collect();
        let result = balance(&view, &mut all.iter_mut().collect::<Vec<_>>());
        let zones =
            all.iter().filter_map(|one| one.hints.as_ref()?.for_zones.as_ref()?.first()).map(|zone| &*zone.name);
        let zones: Vec<&str> = zones.collect();
        assert_eq!(
            result.map(|()| zones.join(" ")),
            expected.map(str::to_owned).map_err(str::to_owned),
            "{endpoints:?}"
        );
    }

    #[test]
    fn zones_get_endpoints_by_their_cpu() {
        let even = [("a", "4"), ("b", "4")];
        check(&even, &["a", "b"], Ok("a b"));
        check(&even, &["a", "a", "a", "a"], Ok("b b a a"));
        check(&even, &["a", "a", "a", "gone"], Ok("b a a b"));
        check(&[("a", "6"), ("b", "2")], &["a", "a", "b", "b"], Ok("a a a b"));
        // What was moved once stays there.
        check(&even, &["a", "a>b", "a", "a>b"], Ok("a b a b"));
    }

    #[test]
    fn there_are_no_hints_that_would_overload_endpoints() {
        let cpu = "Insufficient Node information: allocatable CPU or zone not specified on one or more nodes";
        check(&[("a", "4"), ("", "4")], &["a", "a"], Err(cpu));
        check(&[("a", "4"), ("a", "4")], &["a", "a"], Err(cpu));
        let even = [("a", "4"), ("b", "4")];
        check(&even, &["a"], Err("Insufficient number of endpoints (1 endpoints, 2 zones)"));
        let problem = "Unable to allocate minimum required endpoints to each zone without exceeding overload threshold";
        check(&even, &["a", "b", "b"], Err(&format!("{problem} (3 endpoints, 2 zones)")));
    }
}
