//! The default StorageClass: directories on the disk of the pod's node, without any driver.

use api::status::Status;
use api::storage::{DEFAULT_CLASS_ANNOTATIONS, DIRECTORY_PROVISIONER};
use serde_json::{Value, json};

use super::object::BootstrapObject;

/// Name of the class. Charts and manifests for k3s refer to it.
pub(crate) const NAME: &str = "local-path";

/// The class.
pub(crate) fn default_class() -> Result<BootstrapObject, Status> {
    let object = json!({
        "metadata": {"name": NAME, "annotations": {DEFAULT_CLASS_ANNOTATIONS[0]: "true"}},
        "provisioner": DIRECTORY_PROVISIONER,
        "reclaimPolicy": "Delete",
        "volumeBindingMode": "WaitForFirstConsumer",
        "allowVolumeExpansion": true,
    });
    BootstrapObject::of("storage.k8s.io", "storageclasses", object, Value::Null)
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_storage_class_is_valid() {
        assert_eq!(super::default_class().unwrap().errors(), []);
    }
}
