//! Namespaces: nothing is created in a missing or terminating one, and some cannot be deleted (plug-in
//! `NamespaceLifecycle`). Each has a label with its name.

use api::kind::Scope;
use api::meta::Resource;
use api::status::{Cause, Status};
use serde_json::Value;

use super::{AdmissionResult, Review};
use crate::system_fields;
use api::operation::Operation;

/// Namespaces that the cluster needs.
const PROTECTED: [&str; 3] = ["default", "kube-system", "kube-public"];

/// Refuses the deletion of protected namespaces, and new objects in a namespace that is missing or terminating.
pub(super) fn check_lifecycle(review: &Review<'_>, object: &mut Value, _: &mut AdmissionResult) -> Result<(), Status> {
    match review.operation {
        Operation::Delete if review.is_about("", "namespaces") && PROTECTED.contains(&review.request.name) => {
            Err(review.forbidden(object, "this namespace may not be deleted"))
        }
        Operation::Create if review.request.kind.scope == Scope::Namespaced => check_namespace(review, object),
        _ => Ok(()),
    }
}

fn check_namespace(review: &Review<'_>, object: &Value) -> Result<(), Status> {
    let name = review.request.namespace;
    let Some(namespace) = review.view.find("", "namespaces", "", name) else {
        return Err(Status::not_found(&Resource::new("", "namespaces"), name));
    };
    if namespace.header.deletion.is_none() {
        return Ok(());
    }
    let why = format!("unable to create new content in namespace {name} because it is being terminated");
    let mut status = review.forbidden(object, &why);
    if let Some(details) = &mut status.details {
        details.causes.push(Cause {
            reason: "NamespaceTerminating".into(),
            message: format!("namespace {name} is being terminated"),
            field: "metadata.namespace".into(),
        });
    }
    Err(status)
}

/// Adds the label by which selectors match a namespace by name (KEP-2161).
pub(super) fn add_name_label(review: &Review<'_>, object: &mut Value, _: &mut AdmissionResult) -> Result<(), Status> {
    if review.operation == Operation::Create && review.is_about("", "namespaces") {
        set_name_label(object);
    }
    Ok(())
}

pub(super) fn set_name_label(namespace: &mut Value) {
    let name = system_fields::meta_text(namespace, "name").to_owned();
    if !name.is_empty() {
        namespace["metadata"]["labels"]["kubernetes.io/metadata.name"] = name.into();
    }
}
