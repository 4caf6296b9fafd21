//! Garbage collection: deletes objects whose owners are gone, completes foreground deletion, and releases orphaned
//! dependents.

use std::sync::Arc;

use api::change::{Change, Propagation};
use api::custom_definition;
use api::kind::{Kind, Scope};
use api::meta::Key;
use api::record::{OwnerRef, Record};
use api::view::{Event, View};
use serde_json::{Value, json};

use crate::decision::{Decision, DecodeError};
use crate::objects::{find_kind, owner_references, patch};

/// Finalizer of an object whose deletion waits for its dependents.
const FOREGROUND: &str = "foregroundDeletion";
/// Finalizer of an object whose dependents are orphaned first.
const ORPHAN: &str = "orphan";

pub(crate) fn due(view: &View, kinds: &[Arc<Kind>], event: &Event) -> Vec<Key> {
    let mut keys: Vec<Key> = Vec::new();
    match (&event.before, &event.after) {
        (Some(deleted), None) => {
            keys.extend(view.owned_by(&deleted.header.uid).map(|record| record.key.clone()));
            keys.extend(deleted.header.owners.iter().filter_map(|owner| owner_key(view, kinds, &deleted.key, owner)));
        }
        (before, Some(current)) => {
            let owners_changed = before.as_ref().is_none_or(|before| before.header.owners != current.header.owners);
            if (owners_changed && !current.header.owners.is_empty()) || current.header.deletion.is_some() {
                keys.push(current.key.clone());
            }
            if current.header.deletion.is_some() && current.header.finalizers {
                // The owner may wait for its dependents from now on.
                keys.extend(view.owned_by(&current.header.uid).map(|record| record.key.clone()));
            }
            if let Some(before) = before.as_ref().filter(|_| owners_changed) {
                keys.extend(before.header.owners.iter().filter_map(|owner| owner_key(view, kinds, &before.key, owner)));
            }
        }
        (None, None) => {}
    }
    keys
}

pub(crate) fn all(view: &View) -> Vec<Key> {
    let needs_check = |record: &&Arc<Record>| !record.header.owners.is_empty() || record.header.deletion.is_some();
    view.iter().filter(needs_check).map(|record| record.key.clone()).collect()
}

pub(crate) fn decide(view: &View, kinds: &[Arc<Kind>], key: &Key) -> Result<Decision, DecodeError> {
    let mut decision = Decision::nothing();
    let Some(record) = view.get(key) else { return Ok(decision) };
    if record.header.deletion.is_some() {
        let finalizers = finalizers(record)?;
        if finalizers.iter().any(|finalizer| finalizer == ORPHAN) {
            orphan_dependents(view, record, &finalizers, &mut decision);
        } else if finalizers.iter().any(|finalizer| finalizer == FOREGROUND) {
            finish_foreground_deletion(view, record, &finalizers, &mut decision);
        }
    } else if !record.header.owners.is_empty() {
        collect_if_unowned(view, kinds, record, &mut decision)?;
    }
    Ok(decision)
}

/// The key of an owner. It is in the same namespace, or cluster-scoped; a namespaced owner of a cluster-scoped object
/// is ignored.
fn owner_key(view: &View, kinds: &[Arc<Kind>], dependent: &Key, owner: &OwnerRef) -> Option<Key> {
    let custom = || {
        let (group, _) = owner.api_version.split_once('/')?;
        custom_definition::find_by_kind(view, group, &owner.kind)
    };
    let built_in = find_kind(kinds, owner).map(|kind| (kind.stored_resource(), kind.scope));
    let (resource, scope) = built_in.or_else(custom)?;
    let namespace = match scope {
        Scope::Namespaced if dependent.namespace().is_empty() => return None,
        Scope::Namespaced => dependent.namespace(),
        Scope::Cluster => "",
    };
    Key::new(&resource, namespace, &owner.name).ok()
}

/// State of an owner, in the terms of Kubernetes' garbage collector.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OwnerState {
    /// The owner exists and keeps the dependent.
    Solid,
    /// The owner is in foreground deletion and waits for the dependent to be deleted.
    Waiting,
    /// The owner is gone. Owners of unknown kinds never count as gone.
    Absent,
}

fn owner_state(view: &View, kinds: &[Arc<Kind>], dependent: &Key, owner: &OwnerRef) -> Result<OwnerState, DecodeError> {
    let Some(key) = owner_key(view, kinds, dependent, owner) else { return Ok(OwnerState::Solid) };
    match view.get(&key).filter(|record| record.header.uid == owner.uid) {
        None => Ok(OwnerState::Absent),
        Some(record) if waits_for_dependents(record)? => Ok(OwnerState::Waiting),
        Some(_) => Ok(OwnerState::Solid),
    }
}

/// Whether an object is in foreground deletion.
fn waits_for_dependents(record: &Record) -> Result<bool, DecodeError> {
    Ok(record.header.deletion.is_some() && finalizers(record)?.iter().any(|finalizer| finalizer == FOREGROUND))
}

fn finalizers(record: &Record) -> Result<Vec<String>, DecodeError> {
    if !record.header.finalizers {
        return Ok(Vec::new());
    }
    let object: Value = record.decode()?;
    let list = object.pointer("/metadata/finalizers").cloned().unwrap_or_default();
    Ok(serde_json::from_value(list).unwrap_or_default())
}

/// Keeps an object that has a solid owner, and removes references to the others; deletes an object without one.
fn collect_if_unowned(
    view: &View,
    kinds: &[Arc<Kind>],
    record: &Arc<Record>,
    decision: &mut Decision,
) -> Result<(), DecodeError> {
    let owners = record.header.owners.iter();
    let states: Vec<OwnerState> =
        owners.clone().map(|owner| owner_state(view, kinds, &record.key, owner)).collect::<Result<_, _>>()?;
    let has_any = |state| states.contains(&state);
    if has_any(OwnerState::Solid) {
        if has_any(OwnerState::Waiting) || has_any(OwnerState::Absent) {
            let remaining = owners.zip(&states).filter(|(_, state)| **state == OwnerState::Solid);
            let remaining = owner_references(remaining.map(|(owner, _)| owner));
            decision.change(patch(record, None, json!({"metadata": {"ownerReferences": remaining}})));
        }
        return Ok(());
    }
    let dependents: Vec<&Arc<Record>> = view.owned_by(&record.header.uid).collect();
    if !has_any(OwnerState::Waiting) || dependents.is_empty() {
        decision.change(delete(record, own_propagation(record)?));
        return Ok(());
    }
    let mut is_cycle = false;
    for dependent in dependents {
        is_cycle |= waits_for_dependents(dependent)?;
    }
    if is_cycle {
        // The dependent is in foreground deletion too, so the two wait for each other. Unblock the owners, or neither
        // is ever deleted.
        let unblocked =
            owner_references(owners).as_array().cloned().unwrap_or_default().into_iter().map(|mut owner| {
                owner["blockOwnerDeletion"] = false.into();
                owner
            });
        decision.change(patch(record, None, json!({"metadata": {"ownerReferences": unblocked.collect::<Vec<_>>()}})));
    }
    decision.change(delete(record, Propagation::Foreground));
    Ok(())
}

/// Propagation policy for an object's own dependents, according to its finalizers.
fn own_propagation(record: &Record) -> Result<Propagation, DecodeError> {
    let finalizers = finalizers(record)?;
    let has = |name: &str| finalizers.iter().any(|finalizer| finalizer == name);
    Ok(match (has(ORPHAN), has(FOREGROUND)) {
        (true, _) => Propagation::Orphan,
        (false, true) => Propagation::Foreground,
        (false, false) => Propagation::Background,
    })
}

fn delete(record: &Arc<Record>, propagation: Propagation) -> Change {
    Change::Delete {
        key: record.key.clone(),
        uid: record.header.uid.clone(),
        if_revision: Some(record.revision),
        propagation,
        grace: None,
    }
}

/// Removes the finalizer once no dependent blocks the owner. The dependents are deleted by their own decisions.
fn finish_foreground_deletion(view: &View, owner: &Arc<Record>, finalizers: &[String], decision: &mut Decision) {
    let blocks = |dependent: &Arc<Record>| {
        let mut references = dependent.header.owners.iter();
        references.any(|reference| reference.uid == owner.header.uid && reference.block_owner_deletion)
    };
    if !view.owned_by(&owner.header.uid).any(blocks) {
        decision.change(remove_finalizer(owner, finalizers, FOREGROUND));
    }
}

fn orphan_dependents(view: &View, owner: &Arc<Record>, finalizers: &[String], decision: &mut Decision) {
    for dependent in view.owned_by(&owner.header.uid) {
        let remaining =
            owner_references(dependent.header.owners.iter().filter(|reference| reference.uid != owner.header.uid));
        decision.change(patch(dependent, None, json!({"metadata": {"ownerReferences": remaining}})));
    }
    if decision.steps.is_empty() {
        decision.change(remove_finalizer(owner, finalizers, ORPHAN));
    }
}

fn remove_finalizer(record: &Arc<Record>, finalizers: &[String], removed: &str) -> Change {
    let remaining: Vec<&String> = finalizers.iter().filter(|finalizer| *finalizer != removed).collect();
    patch(record, None, json!({"metadata": {"finalizers": remaining}}))
}

#[cfg(test)]
mod tests;
