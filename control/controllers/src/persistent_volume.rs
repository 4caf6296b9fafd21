//! PersistentVolumes and claims: binds them, provisions missing volumes, and reclaims released ones. Rules and
//! messages are those of the binder in kube-controller-manager.
//!
//! A binding takes two decisions. First the volume is assigned to the claim, on condition that it is still free. Once
//! that is written, the claim is updated.

mod claim;
mod provision;
mod volume;

use api::change::Change;
use api::meta::{Key, Resource, Timestamp};
use api::record::Record;
use api::storage::{NODE_LABEL, Volume, may_take};
use api::view::{Event, View};

use crate::decision::{Decision, DecodeError};

const CLAIMS: &str = "persistentvolumeclaims";
const VOLUMES: &str = "persistentvolumes";

pub(crate) fn due(view: &View, event: &Event) -> Vec<Key> {
    let Some(key) = event.key() else { return Vec::new() };
    if key.is_resource("storage.k8s.io", "storageclasses") && event.after.is_some() {
        let unbound = records(view, CLAIMS).filter(|claim| counterpart(claim).is_none());
        return unbound.map(|claim| claim.key.clone()).collect();
    }
    if key.is_resource("", "nodes") && event.after.is_none() {
        let volumes = view.with_label(&Resource::new("", VOLUMES), "", NODE_LABEL, key.name());
        return volumes.map(|volume| volume.key.clone()).collect();
    }
    let counterparts = if key.is_resource("", CLAIMS) {
        volumes_of(view, event, key)
    } else if key.is_resource("", VOLUMES) {
        claims_of(view, event, key)
    } else {
        return Vec::new();
    };
    let changed = event.after.as_ref().map(|_| key.clone());
    changed.into_iter().chain(counterparts).collect()
}

pub(crate) fn all(view: &View) -> Vec<Key> {
    [VOLUMES, CLAIMS].into_iter().flat_map(|plural| records(view, plural)).map(|record| record.key.clone()).collect()
}

pub(crate) fn decide(view: &View, key: &Key, now: Timestamp) -> Result<Decision, DecodeError> {
    let mut decision = Decision::nothing();
    if let Some(record) = view.get(key) {
        if key.is_resource("", CLAIMS) {
            claim::decide(view, record, &mut decision)?;
        } else {
            volume::decide(view, record, now, &mut decision)?;
        }
    }
    Ok(decision)
}

fn records<'v>(view: &'v View, plural: &str) -> impl Iterator<Item = &'v std::sync::Arc<Record>> + use<'v> {
    view.list(&Resource::new("", plural), None)
}

/// Name of the bound counterpart: the volume of a claim, or the claim of a volume.
fn counterpart(record: &Record) -> Option<&str> {
    record.header.facts.storage().and_then(|facts| facts.other.as_deref())
}

/// The volumes that a claim names. For a deleted claim, also those that name it.
fn volumes_of(view: &View, event: &Event, claim: &Key) -> Vec<Key> {
    let named = [&event.before, &event.after].into_iter().flatten().filter_map(|record| counterpart(record));
    let mut volumes: Vec<Key> = named.filter_map(|name| Key::new(&Resource::new("", VOLUMES), "", name).ok()).collect();
    if event.after.is_none() {
        let path = format!("{}/{}", claim.namespace(), claim.name());
        volumes.extend(
            records(view, VOLUMES)
                .filter(|volume| counterpart(volume) == Some(path.as_str()))
                .map(|volume| volume.key.clone()),
        );
    }
    volumes
}

/// The claims that a volume names, or that name it. For a free volume, also the claims that could take it.
fn claims_of(view: &View, event: &Event, volume: &Key) -> Vec<Key> {
    let named =
        [&event.before, &event.after].into_iter().flatten().filter_map(|record| counterpart(record)?.split_once('/'));
    let key = |(namespace, name)| Key::new(&Resource::new("", CLAIMS), namespace, name).ok();
    let mut claims: Vec<Key> = named.filter_map(key).collect();
    if event.after.as_ref().is_none_or(|after| counterpart(after).is_none()) {
        // A claim may have just chosen a volume that is deleted now, and then has to choose again.
        let latest = event.after.as_ref().or(event.before.as_ref());
        let latest = latest.and_then(|record| record.decode().ok()).map(|object| Volume::of(&object));
        let waits = |claim: &&std::sync::Arc<Record>| match counterpart(claim) {
            Some(name) => name == volume.name(),
            None => latest.as_ref().is_some_and(|latest| may_take(claim, latest)),
        };
        claims.extend(records(view, CLAIMS).filter(waits).map(|claim| claim.key.clone()));
    }
    claims
}

/// The volume with this name.
fn volume_of<'v>(view: &'v View, name: &str) -> Result<Option<(&'v Record, Volume)>, DecodeError> {
    let record = view.find("", VOLUMES, "", name);
    record.map(|record| Ok((&**record, Volume::of(&record.decode()?)))).transpose()
}

/// A Kubernetes event about an object.
fn event(about: &Record, warning: bool, reason: &'static str, message: String) -> Change {
    Change::Event { about: about.key.clone(), uid: about.header.uid.clone(), warning, reason, message }
}

/// The first ready node, by name, on which a volume can be used.
fn first_ready_node(view: &View, is_usable: impl Fn(&Record) -> bool) -> Option<&Record> {
    let ready = |node: &&std::sync::Arc<Record>| node.header.facts.node().is_some_and(|facts| facts.ready);
    records(view, "nodes").filter(ready).map(|node| &**node).find(|node| is_usable(node))
}

#[cfg(test)]
mod tests;
