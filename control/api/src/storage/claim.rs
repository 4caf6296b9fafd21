//! PersistentVolumeClaims.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::{Value, json};
use std_ext::CollectBTree;

use super::{BIND_COMPLETED, BOUND_BY_CONTROLLER, CLAIM_PROTECTION, CLASS_ANNOTATION, SELECTED_NODE};
use crate::json::{items, text};
use crate::meta::{Resource, Revision};
use crate::quantity::Quantity;
use crate::record::Record;
use crate::selector::LabelSelector;
use crate::view::View;

/// A `PersistentVolumeClaim`, parsed once.
#[derive(Clone, Debug)]
pub struct Claim {
    /// Namespace.
    pub namespace: String,
    /// Name.
    pub name: String,
    /// Uid.
    pub uid: String,
    /// Name of its volume; empty if it has none and requests none.
    pub volume: String,
    /// Name of its storage class; empty if it wants none, `None` if it does not specify one.
    pub class: Option<String>,
    /// Required access modes.
    pub modes: BTreeSet<String>,
    /// Requested size.
    pub size: Quantity,
    /// Whether it needs a block device.
    pub block: bool,
    /// Name of its VolumeAttributesClass.
    pub attributes: String,
    /// Whether its volume is populated from a data source.
    pub has_data_source: bool,
    /// Whether it has been bound before.
    pub is_bind_completed: bool,
    /// Whether the binder chose its volume.
    pub is_bound_by_controller: bool,
    /// The node for which the scheduler wants its volume.
    pub node: Option<String>,
    /// `status.phase`.
    pub phase: String,
    /// `status.capacity`; `None` if it is not bound.
    pub capacity: Option<Quantity>,
    /// `status.conditions`.
    pub conditions: Vec<Value>,
    /// Whether it is being deleted.
    pub is_deleting: bool,
    /// Whether it has the finalizer that protects it while pods use it.
    pub is_protected: bool,
    selector: Option<LabelSelector>,
}

impl Claim {
    /// Parses an object; absent fields read as empty.
    #[must_use]
    pub fn of(object: &Value) -> Self {
        let field = |pointer: &str| text(object, pointer).to_owned();
        let annotation = |name: &str| object["metadata"]["annotations"][name].as_str();
        let spec = &object["spec"];
        let class = annotation(CLASS_ANNOTATION).or_else(|| spec["storageClassName"].as_str());
        let selector = spec.get("selector").filter(|selector| !selector.is_null());
        Self {
            namespace: field("/metadata/namespace"),
            name: field("/metadata/name"),
            uid: field("/metadata/uid"),
            volume: field("/spec/volumeName"),
            class: class.map(str::to_owned),
            modes: items(spec, "/accessModes")
                .iter()
                .filter_map(|mode| mode.as_str().map(str::to_owned))
                .collect_btree(),
            size: Quantity::from_value(&spec["resources"]["requests"]["storage"]).unwrap_or(Quantity::ZERO),
            block: spec["volumeMode"] == "Block",
            attributes: field("/spec/volumeAttributesClassName"),
            has_data_source: !spec["dataSource"].is_null() || !spec["dataSourceRef"].is_null(),
            is_bind_completed: annotation(BIND_COMPLETED).is_some(),
            is_bound_by_controller: annotation(BOUND_BY_CONTROLLER).is_some(),
            node: annotation(SELECTED_NODE).map(str::to_owned),
            phase: field("/status/phase"),
            capacity: Quantity::from_value(&object["status"]["capacity"]["storage"]).ok(),
            conditions: items(object, "/status/conditions").to_vec(),
            is_deleting: !object["metadata"]["deletionTimestamp"].is_null(),
            is_protected: items(object, "/metadata/finalizers").iter().any(|finalizer| finalizer == CLAIM_PROTECTION),
            selector: selector.and_then(|selector| LabelSelector::from_value(selector).ok()),
        }
    }

    /// Returns the `claimRef` for its volume; `revision` is that of the claim.
    #[must_use]
    pub fn reference(&self, revision: Revision) -> Value {
        json!({
            "apiVersion": "v1", "kind": "PersistentVolumeClaim", "namespace": self.namespace, "name": self.name,
            "uid": self.uid, "resourceVersion": revision.to_string(),
        })
    }

    /// Returns `namespace/name`, as in the facts of volumes.
    #[must_use]
    pub fn path(&self) -> String {
        format!("{}/{}", self.namespace, self.name)
    }

    /// Whether its volume has grown, and a node has yet to grow the file system.
    #[must_use]
    pub fn awaits_node_expansion(&self) -> bool {
        self.conditions.iter().any(|condition| condition["type"] == super::RESIZE_PENDING)
    }

    /// Name of its storage class; empty if it has none.
    #[must_use]
    pub fn class_name(&self) -> &str {
        self.class.as_deref().unwrap_or_default()
    }

    /// Whether the claim's selector matches a volume with these labels.
    #[must_use]
    pub fn selects(&self, labels: &Value) -> bool {
        self.selector.as_ref().is_none_or(|selector| selector.matches_labels(labels))
    }
}

/// Returns the name of the claim for an `ephemeral` volume of a pod (KEP-1698).
#[must_use]
pub fn ephemeral_name(pod: &str, volume: &str) -> String {
    format!("{pod}-{volume}")
}

/// Returns the claims that a pod uses, and whether each belongs to an `ephemeral` volume.
pub fn claims_of_pod(pod: &Value) -> impl Iterator<Item = (String, bool)> + '_ {
    items(pod, "/spec/volumes").iter().filter_map(|volume| {
        let claim = text(volume, "/persistentVolumeClaim/claimName");
        if !claim.is_empty() {
            return Some((claim.to_owned(), false));
        }
        let is_ephemeral = !volume["ephemeral"].is_null();
        is_ephemeral.then(|| (ephemeral_name(text(pod, "/metadata/name"), text(volume, "/name")), true))
    })
}

/// Whether a stored pod may have claims. Unlike [`claims_of_pod`], this does not need the decoded pod.
#[must_use]
pub fn may_have_claims(pod: &Record) -> bool {
    pod.body.contains("\"persistentVolumeClaim\"") || pod.body.contains("\"ephemeral\"")
}

/// Whether a stored pod uses a claim. Only a pod that may do so is decoded.
#[must_use]
pub fn uses_claim(pod: &Record, claim: &str) -> bool {
    names_claim(pod, claim, true)
}

fn names_claim(pod: &Record, claim: &str, with_ephemeral: bool) -> bool {
    let is_match = |(name, is_ephemeral): (String, bool)| name == claim && (with_ephemeral || !is_ephemeral);
    // The name of the claim of an `ephemeral` volume is not in the pod.
    (claim.starts_with(pod.key.name()) || pod.body.contains(claim))
        && pod.decode::<Value>().is_ok_and(|pod| claims_of_pod(&pod).any(is_match))
}

/// Returns the scheduled pods that use a claim, including finished ones. An ephemeral volume counts only if its pod owns
/// the claim, because no node mounts it otherwise.
pub fn pods_using_claim<'a>(
    view: &'a View,
    namespace: &str,
    claim: &'a str,
) -> impl Iterator<Item = &'a Arc<Record>> + use<'a> {
    let is_scheduled = |record: &&Arc<Record>| {
        // Pods with claims have the fact `constrained`.
        record.header.facts.pod().is_some_and(|facts| facts.constrained && facts.node.is_some())
    };
    let owners = view.find("", "persistentvolumeclaims", namespace, claim).map_or(&[][..], |it| &it.header.owners);
    view.list(&Resource::new("", "pods"), Some(namespace))
        .filter(is_scheduled)
        .filter(move |pod| names_claim(pod, claim, owners.iter().any(|owner| owner.uid == pod.header.uid)))
}
