//! The default class of Ingresses (plug-in `DefaultIngressClass`).

use api::ingress::default_class;
use api::json;
use api::meta::Resource;
use api::status::Status;
use serde_json::Value;

use super::{AdmissionResult, Review};
use crate::core::decode_record;
use api::operation::Operation;

/// Annotation that chose a class before there was a field for it.
const OLD_CLASS: &str = "kubernetes.io/ingress.class";

/// Sets the class of a new Ingress that names none.
pub(super) fn set_default_class(
    review: &Review<'_>,
    ingress: &mut Value,
    _: &mut AdmissionResult,
) -> Result<(), Status> {
    let has_class = !ingress["spec"]["ingressClassName"].is_null() || has_annotation(ingress, OLD_CLASS);
    if review.operation != Operation::Create || !review.is_about("networking.k8s.io", "ingresses") || has_class {
        return Ok(());
    }
    let classes = review.view.list(&Resource::new("networking.k8s.io", "ingressclasses"), None);
    let classes = classes.map(|record| decode_record(record)).collect::<Result<Vec<Value>, _>>()?;
    if let (Some(name), Some(spec)) = (default_class(classes.iter()), json::value_entry(ingress, "spec")) {
        json::set(spec, "ingressClassName", name);
    }
    Ok(())
}

fn has_annotation(object: &Value, name: &str) -> bool {
    object["metadata"]["annotations"].get(name).is_some()
}
