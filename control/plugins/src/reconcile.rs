//! Changes of a controller component, as changes to the cluster. A pure decision: the view says what the component saw.

use std::sync::Arc;

use api::change::{Change, Propagation};
use api::json::text;
use api::meta::{Key, Resource};
use api::plugins::{GROUP, PLURAL};
use api::record::Record;
use api::view::View;
use api_wire::limits::LENGTH_MAX;
use api_wire::patch::PatchType;
use plugin_protocol::{InvalidResource, controller};
use serde_json::{Value, json};

use crate::reply_error::ReplyError;

/// The resources of a controller component.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Resources {
    pub(crate) reconciles: Resource,
    pub(crate) owns: Vec<Resource>,
    pub(crate) reads: Vec<Resource>,
    pub(crate) cleans_up: bool,
}

/// An object with everything that the component sees of it.
#[derive(Clone, Debug)]
pub(crate) struct Snapshot {
    pub(crate) object: Arc<Record>,
    pub(crate) owned: Vec<Arc<Record>>,
    pub(crate) read: Vec<Arc<Record>>,
}

/// Reason why the changes of a component are not made.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ChangeError {
    /// No cluster would accept them.
    #[error(transparent)]
    Invalid(#[from] ReplyError),
    /// The component could not see that the name of an object is taken.
    #[error("{0} already exists and is not owned by the reconciled object: delete or rename it")]
    Taken(Key),
}

/// Parses a declared resource. No plugin is called for those that are needed to repair a cluster.
fn parse_declared(name: &str) -> Result<Resource, ReplyError> {
    let resource = parse_resource(name)?;
    match (&*resource.group, &*resource.plural) {
        (GROUP, PLURAL) | ("rbac.authorization.k8s.io", _) | ("coordination.k8s.io", "leases") => {
            Err(ReplyError::ProtectedResource(name.to_owned()))
        }
        _ => Ok(resource),
    }
}

/// Parses `deployments.apps` and the like.
pub(crate) fn parse_resource(name: &str) -> Result<Resource, InvalidResource> {
    let (plural, group) = name.split_once('.').unwrap_or((name, ""));
    let is_valid = !plural.is_empty() && !name.contains('/');
    is_valid.then(|| Resource::new(group, plural)).ok_or_else(|| InvalidResource(name.to_owned()))
}

impl Resources {
    pub(crate) fn of(declaration: &controller::Declaration) -> Result<Self, ReplyError> {
        let all = |names: &[String]| names.iter().map(|name| parse_declared(name)).collect::<Result<Vec<_>, _>>();
        Ok(Self {
            reconciles: parse_declared(&declaration.reconciles)?,
            owns: all(&declaration.owns)?,
            reads: all(&declaration.reads)?,
            cleans_up: declaration.cleans_up,
        })
    }

    /// The objects that a change of one concerns.
    pub(crate) fn due(&self, view: &View, changed: &Record) -> Vec<Key> {
        let resource = changed.key.resource();
        let mut due = Vec::new();
        if resource == self.reconciles {
            due.push(changed.key.clone());
        }
        if self.owns.contains(&resource) {
            due.extend(
                changed.header.owners.iter().filter_map(|owner| self.find_owner(view, changed, owner.uid.as_str())),
            );
        }
        if self.reads.contains(&resource) {
            let namespace = Some(changed.key.namespace()).filter(|namespace| !namespace.is_empty());
            due.extend(view.list(&self.reconciles, namespace).map(|record| record.key.clone()));
        }
        due
    }

    /// The reconciled object with this uid, which is in the namespace of what it owns or in none.
    fn find_owner(&self, view: &View, owned: &Record, uid: &str) -> Option<Key> {
        let owner = owned.header.owners.iter().find(|owner| owner.uid.as_str() == uid)?;
        let keys = [owned.key.namespace(), ""].map(|namespace| Key::new(&self.reconciles, namespace, &owner.name).ok());
        let is_owner = |key: &Key| view.get(key).is_some_and(|record| record.header.uid.as_str() == uid);
        keys.into_iter().flatten().find(is_owner)
    }

    /// Reads an object with everything that belongs to it; `None` if it is gone.
    pub(crate) fn snapshot(&self, view: &View, key: &Key) -> Option<Snapshot> {
        let object = Arc::clone(view.get(key)?);
        let mut owned: Vec<Arc<Record>> = view
            .owned_by(&object.header.uid)
            .filter(|record| self.owns.contains(&record.key.resource()))
            .cloned()
            .collect();
        owned.sort_by(|a, b| a.key.cmp(&b.key));
        let namespace = Some(key.namespace()).filter(|namespace| !namespace.is_empty());
        let read = self.reads.iter().flat_map(|resource| view.list(resource, namespace)).cloned().collect();
        Some(Snapshot { object, owned, read })
    }
}

/// Converts what a component wants to changes. What is so already needs none.
pub(crate) fn to_changes(
    view: &View,
    resources: &Resources,
    snapshot: &Snapshot,
    wanted: Vec<controller::Change>,
) -> Result<Vec<Change>, ChangeError> {
    let mut changes = Vec::new();
    for change in wanted {
        match change {
            controller::Change::Apply(object) => changes.extend(apply(view, resources, snapshot, &object)?),
            controller::Change::Delete(index) => {
                let record = snapshot.owned.get(index as usize);
                let record = record.ok_or(ReplyError::UnknownObject { index, count: snapshot.owned.len() })?;
                if record.header.deletion.is_none() {
                    changes.push(Change::Delete {
                        key: record.key.clone(),
                        uid: record.header.uid.clone(),
                        if_revision: Some(record.revision),
                        propagation: Propagation::Background,
                        grace: None,
                    });
                }
            }
            controller::Change::SetStatus(json) => {
                let status = parse(&json, "a status")?;
                changes.extend(patch(&snapshot.object, Some("status"), json!({"status": status}))?);
            }
        }
    }
    Ok(changes)
}

/// Parses JSON that a component has returned, with the limits of a request body.
pub(crate) fn parse(json: &str, what: &'static str) -> Result<Value, ReplyError> {
    if json.len() > LENGTH_MAX {
        return Err(ReplyError::TooLong(what, json.len()));
    }

    serde_json::from_str(json).map_err(|error| ReplyError::NotJson(what, error))
}

/// Creates an object, or sets its fields if it belongs to the reconciled one.
fn apply(
    view: &View,
    resources: &Resources,
    snapshot: &Snapshot,
    wanted: &controller::OwnedObject,
) -> Result<Option<Change>, ChangeError> {
    let resource = parse_resource(&wanted.resource).map_err(ReplyError::from)?;
    if !resources.owns.contains(&resource) {
        return Err(ReplyError::UndeclaredResource(wanted.resource.clone()).into());
    }
    let mut object = parse(&wanted.json, "an object")?;
    let owner = &snapshot.object;
    let namespace = match text(&object, "/metadata/namespace") {
        "" => owner.key.namespace().to_owned(),
        namespace => namespace.to_owned(),
    };
    let key = Key::new(&resource, &namespace, text(&object, "/metadata/name"));
    let key = key.map_err(|error| ReplyError::InvalidName(wanted.resource.clone(), error))?;
    if let Some(existing) = view.get(&key) {
        if existing.header.owners.iter().all(|other| other.uid != owner.header.uid) {
            return Err(ChangeError::Taken(key));
        }
        return Ok(patch(existing, None, object)?);
    }
    let described: Value = owner.decode().map_err(ReplyError::from)?;
    if !namespace.is_empty() {
        object["metadata"]["namespace"] = namespace.into();
    }
    object["metadata"]["ownerReferences"] = json!([{
        "apiVersion": described["apiVersion"], "kind": described["kind"], "name": owner.key.name(),
        "uid": owner.header.uid.as_str(), "controller": true, "blockOwnerDeletion": true,
    }]);
    Ok(Some(Change::Create { resource, object }))
}

/// Sets fields of an object, unless they have their values already.
fn patch(record: &Record, subresource: Option<&'static str>, patch: Value) -> Result<Option<Change>, ReplyError> {
    let current: Value = record.decode()?;
    let next = PatchType::Merge.apply(&current, patch.to_string().as_bytes(), None);
    let next = next.map_err(|status| ReplyError::Malformed(status.into()))?;
    let change = || Change::Patch { key: record.key.clone(), subresource, if_revision: Some(record.revision), patch };
    Ok((next != current).then(change))
}
