//! The object that an admission plugin gets in a new cluster, for tests of plugins that have no cluster.

use api::status::Status;
use api_wire::decode::{MediaType, decode};
use serde_json::Value;

use super::{mirror, namespace, pod, priority, service_account, storage};
use crate::bootstrap::storage_class;

/// Decodes an object of a built-in kind, and sets the defaults of that kind. Any other object stays as it is.
///
/// # Errors
/// If the server would refuse to decode it.
pub fn with_defaults(object: &Value) -> Result<Value, Status> {
    let api_version = api::json::text(object, "/apiVersion");
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    let Some(kind) = api_kinds::find_by_kind(group, version, api::json::text(object, "/kind")) else {
        return Ok(object.clone());
    };

    let mut object = decode(object.to_string().as_bytes(), MediaType::Json, kind)?.object;
    kind.strategy.set_defaults(&mut object);
    Ok(object)
}

/// Makes the changes of the built-in admission rules to a new object, as far as they need no other objects than those of
/// a new cluster.
pub fn admit_as_new(object: &mut Value) {
    let is_core = object["apiVersion"] == "v1";
    match object["kind"].as_str().filter(|_| is_core) {
        Some("Namespace") => namespace::set_name_label(object),
        Some("Pod") if object["spec"].is_object() && !mirror::is_mirror(object) => {
            service_account::apply_default_account(&mut object["spec"]);
            priority::set_default_priority(&mut object["spec"]);
            pod::add_tolerations(object);
        }
        Some("PersistentVolumeClaim") if object["spec"].is_object() => {
            if api::storage::Claim::of(object).class.is_none() {
                object["spec"]["storageClassName"] = storage_class::NAME.into();
            }
            storage::add_finalizer(object, api::storage::CLAIM_PROTECTION);
        }
        Some("PersistentVolume") => storage::add_finalizer(object, api::storage::VOLUME_PROTECTION),
        _ => {}
    }
}
