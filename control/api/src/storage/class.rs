//! StorageClasses.

use serde_json::Value;

use crate::json::{boolean, items, text};
use crate::node_affinity::NodeLabels;
use crate::record::{DecodeError, Record};
use crate::view::View;

/// Annotations of the default class; the second is from before Kubernetes 1.6.
pub const DEFAULT_CLASS_ANNOTATIONS: [&str; 2] =
    ["storageclass.kubernetes.io/is-default-class", "storageclass.beta.kubernetes.io/is-default-class"];

/// Provisioner of classes whose volumes are created by hand.
const NO_PROVISIONER: &str = "kubernetes.io/no-provisioner";

/// A `StorageClass`, parsed once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StorageClass {
    /// Name.
    pub name: String,
    /// Name of its provisioner.
    pub provisioner: String,
    /// `reclaimPolicy` of its volumes.
    pub policy: String,
    /// `mountOptions` of its volumes.
    pub mount_options: Vec<Value>,
    /// The parameter [`super::ENFORCE_SIZE_PARAMETER`].
    pub enforce_size: Option<String>,
    /// Whether volumes are bound or created only once a pod that uses the claim is scheduled.
    pub waits_for_consumer: bool,
    /// Whether claims may be expanded.
    pub allows_expansion: bool,
    /// `allowedTopologies`: the nodes for which volumes can be created.
    topologies: Value,
}

impl StorageClass {
    /// Parses a stored object.
    #[must_use]
    pub fn of(object: &Value) -> Self {
        let field = |pointer: &str| text(object, pointer).to_owned();
        Self {
            name: field("/metadata/name"),
            provisioner: field("/provisioner"),
            policy: field("/reclaimPolicy"),
            mount_options: items(object, "/mountOptions").to_vec(),
            enforce_size: object["parameters"][super::ENFORCE_SIZE_PARAMETER].as_str().map(str::to_owned),
            waits_for_consumer: object["volumeBindingMode"] == "WaitForFirstConsumer",
            allows_expansion: boolean(object, "/allowVolumeExpansion"),
            topologies: object["allowedTopologies"].clone(),
        }
    }

    /// Whether volumes can be created for a node.
    #[must_use]
    pub fn allows_node(&self, node: &impl NodeLabels) -> bool {
        let matches = |expression: &Value| {
            let value = node.label(text(expression, "/key"));
            value.is_some() && items(expression, "/values").iter().any(|allowed| allowed.as_str() == value)
        };
        let terms = items(&self.topologies, "");
        let mut matching_terms = terms.iter().filter(|term| items(term, "/matchLabelExpressions").iter().all(matches));
        self.provisioner != NO_PROVISIONER && (terms.is_empty() || matching_terms.next().is_some())
    }

    /// Returns the class of that name.
    ///
    /// # Errors
    /// If the stored object cannot be parsed.
    pub fn find(view: &View, name: &str) -> Result<Option<Self>, DecodeError> {
        let record = view.find("storage.k8s.io", "storageclasses", "", name);
        record.map(|record| Ok(Self::of(&record.decode()?))).transpose()
    }

    /// Returns the default class for claims. If there are several, the newest wins, then the first by name.
    ///
    /// # Errors
    /// If a stored object cannot be parsed.
    pub fn find_default(view: &View) -> Result<Option<Self>, DecodeError> {
        let classes = view.list(&crate::meta::Resource::new("storage.k8s.io", "storageclasses"), None);
        let mut newest: Option<(String, Self)> = None;
        for object in classes.map(|record| Record::decode::<Value>(record)) {
            let object = object?;
            let annotations = &object["metadata"]["annotations"];
            let created = text(&object, "/metadata/creationTimestamp").to_owned();
            let is_newer = newest.as_ref().is_none_or(|(other, _)| created > *other);
            if is_newer && DEFAULT_CLASS_ANNOTATIONS.iter().any(|name| annotations[*name] == "true") {
                newest = Some((created, Self::of(&object)));
            }
        }
        Ok(newest.map(|(_, class)| class))
    }
}
