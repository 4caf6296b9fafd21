//! Nodes on which a CSI driver has room for a new volume (KEP-1472).

use api::json::boolean;
use api::meta::Resource;
use api::quantity::Quantity;
use api::record::DecodeError;
use api::selector::LabelSelector;
use api::storage::{Claim, StorageClass};
use api::view::View;
use serde_json::Value;

use crate::node::Node;

const GROUP: &str = "storage.k8s.io";

/// Selectors of the nodes with room for the volume of a claim; `None` if all nodes may be tried.
#[derive(Debug)]
pub(crate) struct StorageCapacity(Option<Vec<LabelSelector>>);

impl StorageCapacity {
    /// Reads the CSIStorageCapacities of a class, if its driver publishes them.
    pub(crate) fn of(view: &View, claim: &Claim, class: &StorageClass) -> Result<Self, DecodeError> {
        // The volume of a claim that has its node may already have used up the room.
        let driver = view.find(GROUP, "csidrivers", "", &class.provisioner).filter(|_| claim.node.is_none());
        let driver: Option<Value> = driver.map(|driver| driver.decode()).transpose()?;
        if !driver.is_some_and(|driver| boolean(&driver, "/spec/storageCapacity")) {
            return Ok(Self(None));
        }
        let mut selectors = Vec::new();
        for record in view.list(&Resource::new(GROUP, "csistoragecapacities"), None) {
            let capacity: Value = record.decode()?;
            let field = |name: &str| capacity.get(name).filter(|value| !value.is_null());
            let largest = field("maximumVolumeSize").or_else(|| field("capacity"));
            let is_enough = largest.is_some_and(|size| Quantity::from_value(size).is_ok_and(|size| size >= claim.size));
            if is_enough && capacity["storageClassName"] == *class.name {
                selectors.extend(field("nodeTopology").and_then(|nodes| LabelSelector::from_value(nodes).ok()));
            }
        }
        Ok(Self(Some(selectors)))
    }

    pub(crate) fn has_room_on(&self, node: &Node) -> bool {
        self.0.as_ref().is_none_or(|selectors| selectors.iter().any(|selector| selector.matches_record(&node.record)))
    }
}
