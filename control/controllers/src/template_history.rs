//! The templates that a StatefulSet or DaemonSet has had, as ControllerRevisions: for rollouts and rollbacks.

use std::sync::Arc;

use api::change::Change;
use api::meta::Resource;
use api::record::Record;
use api::view::View;
use serde_json::{Map, Value, json};

use crate::decision::{Decision, DecodeError};
use crate::objects::{controller_reference, delete, hash, patch};

/// The resource `controllerrevisions`.
pub(crate) fn controller_revisions() -> Resource {
    Resource::new("apps", "controllerrevisions")
}

/// A template with its place in the history.
#[derive(Clone, Debug)]
pub(crate) struct TemplateRevision {
    /// Name of the ControllerRevision.
    pub(crate) name: String,
    /// Its hash label, which distinguishes the revisions of one owner.
    pub(crate) hash: String,
    /// Its number; the newest has the highest.
    number: i64,
    data: Value,
    /// `None` as long as it is being created.
    record: Option<Arc<Record>>,
}

impl TemplateRevision {
    fn read(record: &Arc<Record>, hash_label: &str) -> Result<Self, DecodeError> {
        let object: Value = record.decode()?;
        let name = record.key.name().to_owned();
        Ok(Self {
            hash: record.label(hash_label).unwrap_or(&name).to_owned(),
            name,
            number: object["revision"].as_i64().unwrap_or_default(),
            data: object["data"].clone(),
            record: Some(Arc::clone(record)),
        })
    }

    /// The pod template.
    pub(crate) fn template(&self) -> Value {
        let mut template = self.data["spec"]["template"].clone();
        if let Some(fields) = template.as_object_mut() {
            fields.remove(PATCH);
        }
        template
    }
}

/// Directive of a strategic merge patch; with it, kubectl restores exactly the old template.
const PATCH: &str = "$patch";

/// The revisions of one owner.
#[derive(Debug)]
pub(crate) struct TemplateHistory {
    /// The revision of the present template.
    pub(crate) newest: TemplateRevision,
    /// The others, oldest first.
    pub(crate) older: Vec<TemplateRevision>,
    /// Names of new revisions that another one had (`status.collisionCount`).
    pub(crate) collisions: i32,
}

impl TemplateHistory {
    /// Reads the revisions of an owner. Adds the change that records its present template, or that makes an older
    /// revision the newest again, as after a rollback.
    pub(crate) fn update(
        view: &View,
        owner: &Record,
        hash_label: &str,
        records: &[&Arc<Record>],
        decision: &mut Decision,
    ) -> Result<Self, DecodeError> {
        let object: Value = owner.decode()?;
        let mut template = object["spec"]["template"].clone();
        template[PATCH] = json!("replace");
        let data = json!({"spec": {"template": template}});
        let revisions = records.iter().map(|record| TemplateRevision::read(record, hash_label));
        let mut older = revisions.collect::<Result<Vec<_>, _>>()?;
        older.sort_by(|a, b| (a.number, &a.name).cmp(&(b.number, &b.name)));
        let mut collisions = api::json::integer(&object, "/status/collisionCount").try_into().unwrap_or(0);
        let newest = older.iter().rposition(|revision| revision.data == data).map(|at| older.remove(at));
        let number = older.last().map_or(0, |revision| revision.number) + 1;
        let newest = match newest {
            Some(revision) => {
                if let Some(record) = revision.record.as_ref().filter(|_| revision.number < number) {
                    decision.change(patch(record, None, json!({"revision": number})));
                }
                TemplateRevision { number: revision.number.max(number), ..revision }
            }
            None => {
                let (name, hash) = free_name(view, owner, &data, &mut collisions);
                decision.change(create(owner, &object, (hash_label, &hash), &name, number, &data));
                TemplateRevision { name, hash, number, data, record: None }
            }
        };
        Ok(Self { newest, older, collisions })
    }

    /// The revision of that name.
    pub(crate) fn find(&self, name: &str) -> Option<&TemplateRevision> {
        self.older.iter().chain([&self.newest]).find(|revision| revision.name == name)
    }

    /// Deletes the oldest of the revisions that are not in use until `surplus` are gone.
    pub(crate) fn shrink(&self, surplus: usize, in_use: impl Fn(&TemplateRevision) -> bool, decision: &mut Decision) {
        let unused = self.older.iter().filter(|revision| !in_use(revision)).take(surplus);
        for record in unused.filter_map(|revision| revision.record.as_ref()) {
            decision.change(delete(record));
        }
    }
}

/// Name and hash of a new revision. Counts the names that are taken.
fn free_name(view: &View, owner: &Record, data: &Value, collisions: &mut i32) -> (String, String) {
    loop {
        let hash = hash(&[&data.to_string(), &collisions.to_string()], 10);
        let name = format!("{}-{hash}", owner.key.name());
        let group = controller_revisions();
        if view.find(&group.group, &group.plural, owner.key.namespace(), &name).is_none() {
            return (name, hash);
        }
        *collisions = collisions.saturating_add(1);
    }
}

fn create(owner: &Record, object: &Value, hash: (&str, &str), name: &str, number: i64, data: &Value) -> Change {
    let mut labels = object["spec"]["template"]["metadata"]["labels"].as_object().cloned().unwrap_or_else(Map::new);
    labels.insert(hash.0.to_owned(), hash.1.into());
    let kind = object["kind"].as_str().unwrap_or_default();
    let mut metadata = json!({
        "name": name,
        "namespace": owner.key.namespace(),
        "labels": labels,
        "ownerReferences": [controller_reference(owner, "apps/v1", kind)],
    });
    // With the change cause, which `kubectl rollout history` shows.
    if let Some(annotations) = object["metadata"].get("annotations") {
        metadata["annotations"] = annotations.clone();
    }
    Change::Create {
        resource: controller_revisions(),
        object: json!({"metadata": metadata, "revision": number, "data": data}),
    }
}
