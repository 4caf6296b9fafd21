//! Kubernetes' admission plug-ins for storage: protects claims and volumes in use (`StorageObjectInUseProtection`),
//! sets the default class (`DefaultStorageClass`), and refuses to resize volumes that cannot grow
//! (`PersistentVolumeClaimResize`).

use api::status::Status;
use api::storage::{ATTRIBUTES_PROTECTION, CLAIM_PROTECTION, Claim, StorageClass, VOLUME_PROTECTION};
use serde_json::{Value, json};

use super::{AdmissionResult, Review};
use api::operation::Operation;

/// Sets the default class of a new claim without one.
pub(super) fn set_default_class(review: &Review<'_>, claim: &mut Value, _: &mut AdmissionResult) -> Result<(), Status> {
    if review.operation == Operation::Create
        && review.is_about("", "persistentvolumeclaims")
        && Claim::of(claim).class.is_none()
        && let Some(class) = StorageClass::find_default(review.view)?
        && claim["spec"].is_object()
    {
        claim["spec"]["storageClassName"] = class.name.into();
    }
    Ok(())
}

/// Adds the finalizers that keep claims and volumes as long as they are used.
pub(super) fn protect_in_use(review: &Review<'_>, object: &mut Value, _: &mut AdmissionResult) -> Result<(), Status> {
    if review.operation == Operation::Create {
        if review.is_about("", "persistentvolumeclaims") {
            add_finalizer(object, CLAIM_PROTECTION);
        } else if review.is_about("", "persistentvolumes") {
            add_finalizer(object, VOLUME_PROTECTION);
        } else if review.is_about("storage.k8s.io", "volumeattributesclasses") {
            add_finalizer(object, ATTRIBUTES_PROTECTION);
        }
    }
    Ok(())
}

/// Refuses to grow a claim whose class does not allow it.
pub(super) fn check_resize(review: &Review<'_>, object: &Value, _: &mut AdmissionResult) -> Result<(), Status> {
    if review.operation != Operation::Update || !review.is_about("", "persistentvolumeclaims") {
        return Ok(());
    }
    let Some(old) = review.old.map(Claim::of) else { return Ok(()) };
    let new = Claim::of(object);
    // The size of a claim that is not bound is immutable, which its validation says.
    if new.size <= old.size || old.phase != "Bound" {
        return Ok(());
    }
    match StorageClass::find(review.view, new.class_name())? {
        Some(class) if class.allows_expansion => Ok(()),
        _ => Err(review.forbidden(
            object,
            "only dynamically provisioned pvc can be resized and the storageclass that provisions the pvc must support resize",
        )),
    }
}

pub(super) fn add_finalizer(object: &mut Value, finalizer: &str) {
    let Some(meta) = object.get_mut("metadata").and_then(Value::as_object_mut) else { return };
    let finalizers = meta.entry("finalizers").or_insert_with(|| json!([]));
    if finalizers.is_null() {
        *finalizers = json!([]);
    }
    if let Some(finalizers) = finalizers.as_array_mut()
        && !finalizers.iter().any(|existing| existing == finalizer)
    {
        finalizers.push(finalizer.into());
    }
}
