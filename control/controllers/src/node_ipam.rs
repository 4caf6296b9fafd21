//! Assigns pod address ranges to nodes, like the node IPAM controller of Kubernetes.
//!
//! One key stands for all nodes: one decision assigns all ranges, so two new nodes never get the same. A node keeps
//! its range as long as its Node exists, and gets it back after a deletion if it is still free.

use std::sync::Arc;

use api::change::Change;
use api::ip_range::IpRange;
use api::meta::{Key, Resource, Timestamp};
use api::pod_cidr::{FIELD, NAME, NAMESPACE, PREVIOUS_ANNOTATION, PodCidrAllocator, RANGES_KEY, parse};
use api::record::Record;
use api::view::{Event, View};
use serde_json::{Value, json};

use crate::decision::{Decision, DecodeError};

pub(crate) fn due(view: &View, event: &Event) -> Vec<Key> {
    let Some(key) = event.key() else { return Vec::new() };
    let affects_ranges = if key.is_resource("", "nodes") {
        // A deleted node frees its range.
        event.after.as_deref().is_none_or(|node| node_ranges(node).is_ok_and(|ranges| ranges.is_empty()))
    } else {
        (key.namespace(), key.name()) == (NAMESPACE, NAME) && key.is_resource("", "configmaps")
    };
    if affects_ranges { all(view) } else { Vec::new() }
}

/// The key of the cluster's configuration; none if pods have no addresses of their own.
pub(crate) fn all(view: &View) -> Vec<Key> {
    view.find("", "configmaps", NAMESPACE, NAME).map(|record| record.key.clone()).into_iter().collect()
}

pub(crate) fn decide(view: &View, key: &Key, _now: Timestamp) -> Result<Decision, DecodeError> {
    let mut decision = Decision::nothing();
    let Some(record) = view.get(key) else { return Ok(decision) };
    let cluster: Value = record.decode()?;
    let ranges = cluster.pointer(&format!("/data/{RANGES_KEY}")).and_then(Value::as_str).unwrap_or_default();
    let mut used: Vec<IpRange> = Vec::new();
    let mut waiting: Vec<&Arc<Record>> = Vec::new();
    for node in view.list(&Resource::new("", "nodes"), None) {
        match node_ranges(node)? {
            ranges if ranges.is_empty() => waiting.push(node),
            ranges => used.extend(ranges),
        }
    }
    let mut allocator = PodCidrAllocator::new(parse(ranges), used);

    // Returning nodes are first, so that no new node takes the addresses of their pods.
    let mut new_nodes = Vec::new();
    for node in waiting {
        let previous = previous_ranges(node)?;
        if allocator.reclaim(&previous) {
            decision.change(assign(node, &previous));
        } else {
            new_nodes.push(node);
        }
    }

    // A search that fails looks at all ranges, and hundreds of nodes may wait when none is left.
    let mut too_many_pods = u32::MAX;
    for node in new_nodes {
        // A node gets its range once it has reported how many pods it can run.
        let pods = node.header.facts.node().map_or(0, |facts| facts.allocatable.pods);
        if !(1..too_many_pods).contains(&pods) {
            continue;
        }
        let Some(assigned) = allocator.allocate(pods) else {
            too_many_pods = pods;
            continue;
        };
        decision.change(assign(node, &assigned));
    }
    Ok(decision)
}

fn assign(node: &Record, ranges: &[IpRange]) -> Change {
    let cidrs: Vec<String> = ranges.iter().map(ToString::to_string).collect();
    Change::Patch {
        key: node.key.clone(),
        subresource: None,
        // Independent of concurrent updates by the agent, since an assigned range never changes.
        if_revision: None,
        patch: json!({"spec": {"podCIDR": cidrs.first(), "podCIDRs": cidrs}}),
    }
}

/// The ranges that a node had before its Node was deleted.
fn previous_ranges(node: &Record) -> Result<Vec<IpRange>, DecodeError> {
    if !node.body.contains(PREVIOUS_ANNOTATION) {
        return Ok(Vec::new());
    }
    let node: Value = node.decode()?;
    Ok(parse(node["metadata"]["annotations"][PREVIOUS_ANNOTATION].as_str().unwrap_or_default()))
}

/// The ranges of a node. Nodes stored by release 0.1.0 don't have them among the indexed fields.
fn node_ranges(node: &Record) -> Result<Vec<IpRange>, DecodeError> {
    if let Some((_, ranges)) = node.header.fields.iter().find(|(name, _)| &**name == FIELD) {
        return Ok(parse(ranges));
    }
    let node: Value = node.decode()?;
    let ranges = node.pointer("/spec/podCIDRs").and_then(Value::as_array).into_iter().flatten();
    Ok(ranges.filter_map(Value::as_str).filter_map(IpRange::parse).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_support::{NOW, at, lines, view};

    fn node(name: &str, range: &str, pods: &str) -> Value {
        let status = json!({"allocatable": {"pods": pods}});
        let spec = if range.is_empty() { json!({}) } else { json!({"podCIDR": range}) };
        json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}, "spec": spec, "status": status})
    }

    fn cluster(ranges: &str) -> Value {
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": NAME, "namespace": NAMESPACE},
            "data": {RANGES_KEY: ranges}})
    }

    fn check(objects: Vec<Value>, expected: &[&str]) {
        let view = view(objects);
        let changes =
            all(&view).iter().flat_map(|key| lines(&decide(&view, key, at(NOW)).unwrap())).collect::<Vec<_>>();
        assert_eq!(changes, expected);
    }

    #[test]
    fn new_nodes_get_distinct_ranges_and_others_keep_theirs() {
        check(
            vec![cluster("10.64.0.0/16"), node("a", "10.64.0.0/24", "110"), node("b", "", "110"), node("c", "", "110")],
            &[
                r#"patch nodes b {"spec":{"podCIDR":"10.64.1.0/24","podCIDRs":["10.64.1.0/24"]}}"#,
                r#"patch nodes c {"spec":{"podCIDR":"10.64.2.0/24","podCIDRs":["10.64.2.0/24"]}}"#,
            ],
        );
    }

    #[test]
    fn a_returning_node_gets_its_range_back_if_that_is_free() {
        let patch = |name: &str, nth: u8| {
            let range = format!("10.64.{nth}.0/24");
            format!("patch nodes {name} {}", json!({"spec": {"podCIDR": range, "podCIDRs": [range]}}))
        };
        let objects = |previous: &str| {
            let mut returning = node("c", "", "110");
            returning["metadata"]["annotations"] = json!({PREVIOUS_ANNOTATION: previous});
            vec![cluster("10.64.0.0/16"), node("a", "10.64.0.0/24", "110"), node("b", "", "110"), returning]
        };

        check(objects("10.64.1.0/24"), &[&patch("c", 1), &patch("b", 2)]);
        check(objects("10.64.7.0/24"), &[&patch("c", 7), &patch("b", 1)]);
        for unusable in ["10.64.0.0/24", "10.64.0.0/23", "10.65.0.0/24", "10.64.5.0/24,10.64.6.0/24", "nonsense"] {
            check(objects(unusable), &[&patch("b", 1), &patch("c", 2)]);
        }
    }

    #[test]
    fn a_node_gets_no_range_before_it_reports_capacity_or_if_none_is_free() {
        check(vec![cluster("10.64.0.0/16"), node("a", "", "0")], &[]);
        check(vec![cluster("10.64.0.0/24"), node("a", "10.64.0.0/24", "110"), node("b", "", "110")], &[]);
        check(vec![node("a", "", "110")], &[]);
    }

    #[test]
    fn a_small_node_gets_a_range_although_a_large_one_before_it_gets_none() {
        let waiting = [node("b", "", "300"), node("c", "", "500"), node("d", "", "110")];
        check(
            [&[cluster("10.64.0.0/23"), node("a", "10.64.0.0/24", "110")], &waiting[..]].concat(),
            &[r#"patch nodes d {"spec":{"podCIDR":"10.64.1.0/24","podCIDRs":["10.64.1.0/24"]}}"#],
        );
    }

    #[test]
    fn ranges_are_assigned_after_nodes_come_or_go() {
        let view = view(vec![cluster("10.64.0.0/16"), node("has", "10.64.0.0/24", "1"), node("waits", "", "1")]);
        let node = |name: &str| view.find("", "nodes", "", name).cloned();
        let check = |event: Event, expected: usize| assert_eq!(due(&view, &event).len(), expected, "{event:?}");
        let revision = view.revision();
        check(Event { revision, before: node("has"), after: node("has") }, 0);
        check(Event { revision, before: None, after: node("waits") }, 1);
        check(Event { revision, before: node("has"), after: None }, 1);
    }
}
