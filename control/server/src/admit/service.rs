//! Cluster IPs, external IPs and node ports of Services.
//!
//! An address is allocated by the IPAddress object of that name, which is written with the Service. Allocated ports are
//! read from the Services themselves. To prevent two proposals from allocating the same port, each of them also
//! rewrites a hidden object, [`LOCK`], at the revision at which it was read together with the Services.

mod addresses;
mod ports;

use api::field_error::FieldError;
use api::json::items;
use api::meta::{Key, Resource, Uid};
use api::record::{Body, Header};
use api::status::Status;
use api::view::View;
use serde_json::{Value, json};
use store::{Precondition, Write};

use super::{AdmissionResult, Review};
pub(crate) use addresses::ip_address as service_address;

/// Group, plural and name of the hidden object, which is not served.
const LOCK: (&str, &str, &str) = ("internal.bireme.dev", "allocations", "services");

/// Whether a Service has allocated new ports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PortAllocation {
    Unchanged,
    New,
}

/// Sets and checks `clusterIP(s)`, `ipFamilies`, `ipFamilyPolicy` and node ports.
pub(super) fn allocate(review: &Review<'_>, service: &mut Value, result: &mut AdmissionResult) -> Result<(), Status> {
    if !review.writes_object() || !review.is_about("", "services") || !service["spec"].is_object() {
        return Ok(());
    }
    addresses::allocate(review, service, result)?;
    if ports::allocate(review, service)? == PortAllocation::New {
        let (precondition, write) = lock_allocations(review)?;
        result.preconditions.push(precondition);
        result.writes.push(write);
    }
    Ok(())
}

/// Refuses new `externalIPs`, if the server is configured to. A Service may keep or drop those that it has.
pub(super) fn check_external_ips(review: &Review<'_>, service: &Value, _: &mut AdmissionResult) -> Result<(), Status> {
    if !review.core.deny_service_external_ips || !review.writes_object() || !review.is_about("", "services") {
        return Ok(());
    }

    let existing = review.old.map(|old| items(old, "/spec/externalIPs")).unwrap_or_default();
    if items(service, "/spec/externalIPs").iter().all(|address| existing.contains(address)) {
        return Ok(());
    }
    Err(review
        .forbidden(service, "Use of external IPs is denied by admission control; use a Service of type LoadBalancer"))
}

/// Writes that must accompany the deletion of a Service.
pub(super) fn cleanup_writes(view: &View, service: &Value) -> Result<Vec<Write>, Status> {
    addresses::release(view, service, None)
}

/// 422 for a Service.
fn invalid_service(service: &Value, errors: &[FieldError]) -> Status {
    Status::invalid("", "Service", crate::system_fields::meta_text(service, "name"), errors)
}

/// Rewrites [`LOCK`], unless it has changed since the view.
fn lock_allocations(review: &Review<'_>) -> Result<(Precondition, Write), Status> {
    let (group, plural, name) = LOCK;
    let key = Key::new(&Resource::new(group, plural), "", name).map_err(|error| Status::internal(error.to_string()))?;
    let uid = review.core.seam.uuid().to_string();
    // A new UID each time, so that the rewrite changes the object's revision.
    let body =
        json!({"apiVersion": format!("{group}/v1"), "kind": "Allocation", "metadata": {"name": name, "uid": uid}});
    let body = Body::encode(&body).map_err(Status::internal)?;
    let header = Header::plain(Uid::new(&uid));
    let precondition = match review.view.get(&key) {
        Some(record) => Precondition::At(key.clone(), record.revision),
        None => Precondition::Absent(key.clone()),
    };
    Ok((precondition, Write::Put { key, header, body }))
}
