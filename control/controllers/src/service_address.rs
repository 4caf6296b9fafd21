//! Repairs the IPAddress objects of Services: every cluster IP must have one that refers to its Service, and no other
//! may exist. The server writes both together, so this only corrects manual changes.

use std::net::IpAddr;

use api::change::Change;
use api::ip_address::{
    FAMILY_LABEL, MANAGED_BY_LABEL, MANAGER, PLURAL, ParentReference, cluster_ips, ip_address_object, key as key_of,
};
use api::ip_family::IpFamily;
use api::meta::{Key, Resource, Timestamp};
use api::record::Record;
use api::service_cidr::GROUP;
use api::time;
use api::view::{Event, View};
use serde_json::Value;

use crate::decision::{Decision, DecodeError};
use crate::objects::delete;
use crate::service_cidr;

/// Time that an IPAddress may exist without its Service, which may be about to be created, in seconds.
const ORPHAN_SECONDS: i64 = 60;

/// Reason of events about cluster IPs without a matching IPAddress.
const NOT_ALLOCATED: &str = "ClusterIPNotAllocated";

pub(crate) fn due(_view: &View, event: &Event) -> Vec<Key> {
    let Some(key) = event.key() else { return Vec::new() };
    let changed = event.after.as_ref().map(|_| key.clone());
    if key.is_resource("", "services") {
        return changed.into_iter().collect();
    }
    if !key.is_resource(GROUP, PLURAL) {
        return Vec::new();
    }
    // Its former Service may have lost its IPAddress.
    let before = event.before.as_ref().and_then(|before| before.decode::<Value>().ok());
    changed.into_iter().chain(before.and_then(|before| ParentReference::of(&before).service())).collect()
}

pub(crate) fn all(view: &View) -> Vec<Key> {
    let keys = |resource: &Resource| view.list(resource, None).map(|record| record.key.clone()).collect::<Vec<_>>();
    [keys(&Resource::new("", "services")), keys(&Resource::new(GROUP, PLURAL))].concat()
}

pub(crate) fn decide(view: &View, key: &Key, now: Timestamp) -> Result<Decision, DecodeError> {
    let mut decision = Decision::nothing();
    if let Some(record) = view.get(key) {
        if key.is_resource("", "services") {
            repair_service(view, record, &mut decision)?;
        } else {
            clean_up_address(view, record, now, &mut decision)?;
        }
    }
    Ok(decision)
}

fn warn(about: &Record, reason: &'static str, message: String) -> Change {
    Change::Event { about: about.key.clone(), uid: about.header.uid.clone(), warning: true, reason, message }
}

/// Whether the Service has a cluster IP, according to its indexed fields.
fn has_cluster_ip(service: &Record) -> bool {
    let primary = service.header.fields.iter().find(|(name, _)| &**name == "spec.clusterIP");
    primary.is_some_and(|(_, value)| !matches!(&**value, "" | "None"))
}

/// Repairs the IPAddresses of a Service.
fn repair_service(view: &View, record: &Record, decision: &mut Decision) -> Result<(), DecodeError> {
    if !has_cluster_ip(record) {
        return Ok(());
    }
    let ranges = service_cidr::ranges(view)?;
    for address in cluster_ips(&record.decode()?) {
        let label = format!("[{}]: {address}", IpFamily::of(address).name());
        if !ranges.is_empty() && !ranges.iter().any(|range| range.pool(address).is_some()) {
            let message =
                format!("Cluster IP {label} is not within any configured Service CIDR; please recreate service");
            decision.change(warn(record, "ClusterIPOutOfRange", message));
            continue;
        }
        let namespace = record.key.namespace();
        let name = record.key.name();
        match allocation_state(view, record, address)? {
            AllocationState::Correct => continue,
            AllocationState::Duplicate => {
                let label = label.replacen(' ', "", 1);
                let message = format!("Cluster IP {label} was assigned to multiple services; please recreate service");
                decision.change(warn(record, "ClusterIPAlreadyAllocated", message));
                continue;
            }
            AllocationState::Missing => {
                let message = format!("Cluster IP {label} is not allocated; repairing");
                decision.change(warn(record, NOT_ALLOCATED, message));
            }
            AllocationState::WrongReference(wrong) => {
                let message =
                    format!("the ClusterIP {label} for Service {namespace}/{name} has a wrong reference; repairing");
                decision.change(warn(record, NOT_ALLOCATED, message));
                decision.change(delete(wrong));
            }
            AllocationState::Mislabelled(wrong) => decision.change(delete(wrong)),
        }
        let object = ip_address_object(address, namespace, name);
        decision.change(Change::Create { resource: Resource::new(GROUP, PLURAL), object });
    }
    Ok(())
}

/// State of the IPAddress for a cluster IP.
enum AllocationState<'v> {
    /// It is correct.
    Correct,
    /// It doesn't exist.
    Missing,
    /// It refers to something that doesn't have the address.
    WrongReference(&'v Record),
    /// It refers to another Service that has the same address.
    Duplicate,
    /// It refers to the Service, but its labels are wrong.
    Mislabelled(&'v Record),
}

fn allocation_state<'v>(view: &'v View, service: &Record, address: IpAddr) -> Result<AllocationState<'v>, DecodeError> {
    let Some(record) = key_of(address).and_then(|key| view.get(&key)) else { return Ok(AllocationState::Missing) };
    let Some(parent) = ParentReference::of(&record.decode()?).service() else {
        return Ok(AllocationState::WrongReference(record));
    };
    if parent != service.key {
        let other_service = view.get(&parent).map(|other_service| other_service.decode::<Value>()).transpose()?;
        let has_address =
            other_service.is_some_and(|other_service| cluster_ips(&other_service).any(|ip| ip == address));
        return Ok(if has_address { AllocationState::Duplicate } else { AllocationState::WrongReference(record) });
    }
    let labelled = record.label(MANAGED_BY_LABEL) == Some(MANAGER)
        && record.label(FAMILY_LABEL) == Some(IpFamily::of(address).name());
    Ok(if labelled { AllocationState::Correct } else { AllocationState::Mislabelled(record) })
}

/// Deletes an IPAddress of ours that no Service uses.
fn clean_up_address(view: &View, record: &Record, now: Timestamp, decision: &mut Decision) -> Result<(), DecodeError> {
    if record.label(MANAGED_BY_LABEL) != Some(MANAGER) {
        return Ok(());
    }
    let object: Value = record.decode()?;
    let text = record.key.name();
    let parent = ParentReference::of(&object);
    let ParentReference { group, resource, namespace, name } = &parent;
    let (reason, message) = match parent.service() {
        None => {
            let reference =
                format!("&ParentReference{{Group:{group},Resource:{resource},Namespace:{namespace},Name:{name},}}");
            let message = format!(
                "IPAddress {text} appears to have been modified, not referencing a Service {reference}: cleaning up"
            );
            ("IPAddressNotAllocated", message)
        }
        Some(key) => match view.get(&key).map(|service| service.decode::<Value>()).transpose()? {
            None => {
                let created = time::at(&object, "/metadata/creationTimestamp").map_or(0, |created| created.as_second());
                let end = created.saturating_add(ORPHAN_SECONDS);
                if now.as_second() < end {
                    decision.requeue(Timestamp::from_second(end).unwrap_or(now));
                    return Ok(());
                }
                let message =
                    format!("IPAddress: {text} for Service {namespace}/{name} appears to have leaked: cleaning up");
                ("IPAddressNotAllocated", message)
            }
            Some(service) if cluster_ips(&service).any(|ip| ip.to_string() == text) => return Ok(()),
            Some(_) => {
                let message =
                    format!("IPAddress: {text} for Service {namespace}/{name} has a wrong reference; cleaning up");
                ("IPAddressWrongReference", message)
            }
        },
    };
    decision.change(warn(record, reason, message));
    decision.change(delete(record));
    Ok(())
}

#[cfg(test)]
mod tests;
