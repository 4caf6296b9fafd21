//! Nodes and their machines. Pure decisions.

use std::sync::Arc;

use api::change::{Change, Propagation};
use api::json::{items, text};
use api::meta::Resource;
use api::record::Record;
use api::view::View;
use plugin_protocol::cloud::{Instance, Node};
use serde_json::{Value, json};
use std_ext::CollectBTree;

use super::{event, patch};

/// Labels that follow the machine of a node.
const MACHINE_TYPE: &str = "node.kubernetes.io/instance-type";
const REGION: &str = "topology.kubernetes.io/region";
const ZONE: &str = "topology.kubernetes.io/zone";
/// Taint of nodes that no provider has found yet, as the kubelet sets it with `--cloud-provider=external`.
const UNINITIALIZED: &str = "node.cloudprovider.kubernetes.io/uninitialized";
/// Taint of nodes whose machine is shut down.
const SHUTDOWN: &str = "node.cloudprovider.kubernetes.io/shutdown";
/// Type of the addresses by which a node is reached from outside.
const EXTERNAL: &str = "ExternalIP";

/// A node as the provider is told of it.
pub(super) struct CloudNode {
    pub(super) record: Arc<Record>,
    pub(super) object: Value,
    pub(super) described: Node,
}

/// All nodes that are not being deleted.
pub(super) fn all(view: &View) -> Vec<CloudNode> {
    let records = view.list(&Resource::new("", "nodes"), None).filter(|record| record.header.deletion.is_none());
    records.filter_map(|record| Some(CloudNode::of(record, record.decode().ok()?))).collect()
}

impl CloudNode {
    fn of(record: &Arc<Record>, object: Value) -> Self {
        let texts = |items: &[Value]| items.iter().filter_map(|item| Some(item.as_str()?.to_owned())).collect();
        let internal = items(&object, "/status/addresses").iter().filter(|address| address["type"] == "InternalIP");
        let described = Node {
            name: record.key.name().to_owned(),
            instance_id: text(&object, "/spec/providerID").to_owned(),
            addresses: internal.map(|address| text(address, "/address").to_owned()).collect(),
            pod_ranges: texts(items(&object, "/spec/podCIDRs")),
        };
        Self { record: Arc::clone(record), object, described }
    }

    fn is_ready(&self) -> bool {
        let conditions = items(&self.object, "/status/conditions").iter();
        conditions.filter(|condition| condition["type"] == "Ready").any(|condition| condition["status"] == "True")
    }

    /// The taints, as they should be.
    pub(super) fn taints(&self, is_wanted: impl Fn(&str) -> bool, added: Option<(&str, &str)>) -> Vec<Value> {
        let taints = items(&self.object, "/spec/taints").iter();
        let kept = taints.filter(|taint| is_wanted(text(taint, "/key"))).cloned();
        let is_known = added.is_none_or(|(key, _)| self.has_taint(key));
        let added = added.filter(|_| !is_known).map(|(key, effect)| json!({"key": key, "effect": effect}));
        kept.chain(added).collect()
    }

    pub(super) fn has_taint(&self, key: &str) -> bool {
        items(&self.object, "/spec/taints").iter().any(|taint| taint["key"] == key)
    }

    /// Writes what the provider knows about the node. One whose machine is gone is deleted, unless it is ready.
    pub(super) fn changes(&self, instance: Option<&Instance>) -> Vec<Change> {
        let Some(instance) = instance else {
            let is_gone = !self.described.instance_id.is_empty() && !self.is_ready();
            return if is_gone { self.deletion("it no longer exists in the cloud provider") } else { Vec::new() };
        };
        let labels = [(MACHINE_TYPE, &instance.machine_type), (REGION, &instance.region), (ZONE, &instance.zone)];
        let labels: serde_json::Map<String, Value> = labels
            .into_iter()
            .filter(|(key, value)| !value.is_empty() && self.record.label(key) != Some(value.as_str()))
            .map(|(key, value)| (key.to_owned(), value.clone().into()))
            .collect_btree();
        let mut wanted = json!({});
        if !labels.is_empty() {
            wanted["metadata"] = json!({"labels": labels});
        }
        // It cannot change later.
        if self.described.instance_id.is_empty() {
            wanted["spec"]["providerID"] = instance.id.clone().into();
        }
        let is_wanted = |key: &str| key != UNINITIALIZED && (key != SHUTDOWN || instance.is_stopped);
        let taints = self.taints(is_wanted, instance.is_stopped.then_some((SHUTDOWN, "NoSchedule")));
        if taints != items(&self.object, "/spec/taints") {
            wanted["spec"]["taints"] = taints.into();
        }
        let addresses = items(&self.object, "/status/addresses");
        let external = instance.external_addresses.iter().map(|ip| json!({"type": EXTERNAL, "address": ip}));
        let own = addresses.iter().filter(|address| address["type"] != EXTERNAL).cloned();
        let next: Vec<Value> = own.chain(external).collect();
        let status = (next != addresses).then(|| json!({"status": {"addresses": next}}));
        let wanted = (wanted != json!({})).then(|| patch(&self.record, None, wanted));
        wanted.into_iter().chain(status.map(|status| patch(&self.record, Some("status"), status))).collect()
    }

    /// Deletes the Node, with an event.
    pub(super) fn deletion(&self, why: &str) -> Vec<Change> {
        let (key, uid) = (self.record.key.clone(), self.record.header.uid.clone());
        let message = format!("Deleting node {} because {why}", key.name());
        let deletion =
            Change::Delete { key, uid, if_revision: None, propagation: Propagation::Background, grace: None };
        vec![event(&self.record, false, "DeletingNode", message), deletion]
    }
}
