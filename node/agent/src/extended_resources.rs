//! Extended resources of the node, such as devices: others write their capacity to the Node object, and the node makes
//! them allocatable.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::NodeStatus;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use node_client::quantity;
use serde_json::{Value, json};
use std_ext::CollectBTree;

/// Amounts of resources, by name.
type ResourceList = BTreeMap<String, Quantity>;

/// Entries of resources that are not of Kubernetes itself.
fn extended_entries(list: Option<&ResourceList>) -> impl Iterator<Item = (&String, &Quantity)> {
    let is_extended = |name: &str| name.contains('/') && !name.contains("kubernetes.io/");
    list.into_iter().flatten().filter(move |(name, _)| is_extended(name))
}

/// The node's own resources, and the extended ones in the capacity of its stored status.
pub(crate) fn with_extended(own: ResourceList, stored: Option<&NodeStatus>) -> ResourceList {
    let extended = extended_entries(stored.and_then(|status| status.capacity.as_ref()));
    own.into_iter().chain(extended.map(|(name, amount)| (name.clone(), amount.clone()))).collect_btree()
}

/// Whole units of the extended resources in the capacity of the node's stored status.
pub(crate) fn extended_capacity(stored: Option<&NodeStatus>) -> BTreeMap<String, u64> {
    let capacity = with_extended(ResourceList::new(), stored).into_iter();
    capacity.filter_map(|(name, amount)| Some((name, quantity::units(&amount)?))).collect_btree()
}

/// Whether the stored status has these allocatable resources.
pub(crate) fn is_same_allocatable(stored: &NodeStatus, now: &NodeStatus) -> bool {
    let [stored, now] = [stored, now].map(|status| status.allocatable.as_ref());
    let amount = |list: Option<&ResourceList>, name: &String| list?.get(name).and_then(quantity::milli);
    // Further names may be of other programs.
    let mut names = now.into_iter().flatten().chain(extended_entries(stored)).map(|(name, _)| name);
    names.all(|name| amount(stored, name) == amount(now, name))
}

/// Patch that sets a status, and removes the extended resources and huge pages that the node no longer has.
pub(crate) fn status_patch(stored: Option<&NodeStatus>, status: &NodeStatus) -> Value {
    let mut patch = json!({ "status": status });
    let is_removed = |name: &str| !status.allocatable.iter().any(|allocatable| allocatable.contains_key(name));
    let stored_capacity = stored.iter().flat_map(|status| status.capacity.iter().flatten());
    for (name, _) in stored_capacity.filter(|(name, _)| name.starts_with("hugepages-") && is_removed(name)) {
        patch["status"]["capacity"][name] = Value::Null;
        patch["status"]["allocatable"][name] = Value::Null;
    }
    let stored = extended_entries(stored.and_then(|status| status.allocatable.as_ref()));
    for (name, _) in stored.filter(|(name, _)| is_removed(name)) {
        patch["status"]["allocatable"][name] = Value::Null;
    }
    patch
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_capacity_that_others_wrote_becomes_allocatable() {
        let status = |capacity: Value, allocatable: Value| -> NodeStatus {
            serde_json::from_value(json!({ "capacity": capacity, "allocatable": allocatable })).unwrap()
        };
        let stored = status(
            json!({ "cpu": "2", "example.com/dongle": "3" }),
            json!({ "cpu": "2", "example.com/removed": "1", "attachable-volumes-x": "9" }),
        );
        let own = || ResourceList::from([("cpu".to_owned(), Quantity("2".to_owned()))]);
        let now = NodeStatus { allocatable: Some(with_extended(own(), Some(&stored))), ..NodeStatus::default() };
        assert!(!is_same_allocatable(&stored, &now));
        let patch = status_patch(Some(&stored), &now);
        let expected = json!({ "cpu": "2", "example.com/dongle": "3", "example.com/removed": null });
        assert_eq!(patch["status"]["allocatable"], expected);
        assert_eq!(extended_capacity(Some(&stored)), [("example.com/dongle".to_owned(), 3)].into());

        let reported = json!({ "cpu": "2000m", "example.com/dongle": "3", "attachable-volumes-x": "9" });
        assert!(is_same_allocatable(&status(Value::Null, reported), &now));
    }

    #[test]
    fn huge_pages_that_the_kernel_no_longer_has_are_removed() {
        let status = |list: Value| -> NodeStatus {
            serde_json::from_value(json!({ "capacity": list, "allocatable": list })).unwrap()
        };
        let stored = status(json!({ "hugepages-1Gi": "1Gi", "hugepages-2Mi": "0" }));
        let patch = status_patch(Some(&stored), &status(json!({ "hugepages-2Mi": "0" })));
        let expected = json!({ "hugepages-1Gi": null, "hugepages-2Mi": "0" });
        assert_eq!(patch["status"], json!({ "capacity": expected, "allocatable": expected }));
    }
}
