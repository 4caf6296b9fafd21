//! An immutable snapshot of all objects at one revision, cheap to clone.
//!
//! The store's state machine has one and replaces it in every transaction. Lists, watches, controllers and the
//! scheduler read clones of it. The trees are persistent: a clone shares all nodes with its origin.

mod index;

use std::sync::Arc;

use immutable_chunkmap::map::Map;

use crate::intern::intern;
use crate::meta::{Key, Resource, Revision, Uid};
use crate::rbac::Grants;
use crate::record::Record;
use crate::selector::required_label;
use crate::tree::entries_from;
use crate::{custom_definition, node_ports, scale, scale_from_zero};
use index::Index;

/// Entries per tree node. A change copies a whole node if an older view exists, and a node takes the same memory
/// whether it is full or not.
const CHUNK: usize = 32;

/// One change to one object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// Revision of the transaction. Several events can have the same.
    pub revision: Revision,
    /// State before the change; `None` if the object was created.
    pub before: Option<Arc<Record>>,
    /// State after the change; `None` if the object was deleted.
    pub after: Option<Arc<Record>>,
}

impl Event {
    /// Key of the object; `None` only if both states are missing, which never happens.
    #[must_use]
    pub fn key(&self) -> Option<&Key> {
        self.after.as_ref().or(self.before.as_ref()).map(|record| &record.key)
    }
}

/// Number and last change of a resource's objects. Any change to them changes it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ResourceSummary {
    /// Number of objects.
    pub count: usize,
    /// Revision of the last change, if it happened while the process ran; otherwise of the newest object.
    pub revision: Revision,
}

/// A snapshot of all objects, with indexes.
#[derive(Clone, Default)]
pub struct View {
    revision: Revision,
    objects: Map<Key, Arc<Record>, CHUNK>,
    /// By the beginning of their keys.
    summaries: Map<Arc<str>, ResourceSummary, CHUNK>,
    by_owner: Index<Uid>,
    by_node: Index<Arc<str>>,
    by_label: Index<Arc<str>>,
    /// By the terms of [`field_terms`].
    by_field: Index<Arc<str>>,
    grants: Grants,
}

impl std::fmt::Debug for View {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("View").field("revision", &self.revision).field("objects", &self.objects.len()).finish()
    }
}

impl View {
    /// An empty view at revision zero.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Revision of the last transaction in this view.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Number of objects.
    #[must_use]
    pub fn len(&self) -> usize {
        self.objects.len()
    }

    /// Whether there are no objects.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.objects.len() == 0
    }

    /// Returns the object with that key.
    #[must_use]
    pub fn get(&self, key: &Key) -> Option<&Arc<Record>> {
        self.objects.get(key)
    }

    /// Returns the object of that resource, namespace (empty if cluster-scoped) and name.
    #[must_use]
    pub fn find(&self, group: &str, plural: &str, namespace: &str, name: &str) -> Option<&Arc<Record>> {
        self.objects.get([group, plural, namespace, name].join("/").as_str())
    }

    /// Returns the number and the last change of a resource's objects.
    #[must_use]
    pub fn summary(&self, resource: &Resource) -> ResourceSummary {
        self.summaries.get(resource.prefix().as_str()).copied().unwrap_or_default()
    }

    /// Returns all objects of a resource in key order, optionally of one namespace.
    pub fn list<'a>(
        &'a self,
        resource: &Resource,
        namespace: Option<&str>,
    ) -> impl Iterator<Item = &'a Arc<Record>> + use<'a> {
        let mut prefix = resource.prefix();
        // Each write asks for several kinds that most clusters do not use.
        let has_objects = self.summaries.get(prefix.as_str()).is_some_and(|summary| summary.count > 0);
        if let Some(namespace) = namespace.filter(|_| has_objects) {
            prefix.push_str(namespace);
            prefix.push('/');
        }
        has_objects.then(|| self.range_from(&prefix.clone(), prefix)).into_iter().flatten()
    }

    /// Returns the objects whose keys are not less than `start` and begin with `prefix`, in key order: a page of a
    /// list.
    pub fn range_from<'a>(&'a self, start: &str, prefix: String) -> impl Iterator<Item = &'a Arc<Record>> + use<'a> {
        let start = start.to_owned();
        let range = entries_from(self.objects.root(), move |key| *key.as_str() < *start);
        range.map(|(_, record)| record).take_while(move |record| record.key.as_str().starts_with(&prefix))
    }

    /// Returns the resources that have objects, in key order. This takes one lookup for each.
    pub fn resources(&self) -> impl Iterator<Item = Resource> + '_ {
        let mut start = String::new();
        std::iter::from_fn(move || {
            let resource = self.range_from(&start, String::new()).next()?.key.resource();
            // The first text after all keys of the resource: `0` follows `/`.
            start = format!("{}/{}0", resource.group, resource.plural);
            Some(resource)
        })
    }

    /// Returns all objects in key order.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Record>> {
        (&self.objects).into_iter().map(|(_, record)| record)
    }

    /// Returns the objects with an owner of that uid.
    pub fn owned_by<'a>(&'a self, owner: &Uid) -> impl Iterator<Item = &'a Arc<Record>> + use<'a> {
        self.indexed(self.by_owner.get(owner.clone()))
    }

    /// Returns the pods that are bound to the node.
    pub fn on_node<'a>(&'a self, node: &str) -> impl Iterator<Item = &'a Arc<Record>> + use<'a> {
        self.indexed(self.by_node.get(node.into()))
    }

    /// Returns the objects of a resource and namespace with that label.
    pub fn with_label<'a>(
        &'a self,
        resource: &Resource,
        namespace: &str,
        key: &str,
        value: &str,
    ) -> impl Iterator<Item = &'a Arc<Record>> + use<'a> {
        self.indexed(self.by_label.get(label_term(&resource.group, &resource.plural, namespace, key, value)))
    }

    /// Returns the objects for which [`field_terms`] returns that term, in key order.
    pub(crate) fn with_term(&self, term: Arc<str>) -> impl Iterator<Item = &Arc<Record>> {
        self.indexed(self.by_field.get(term))
    }

    /// The roles of all users and groups.
    #[must_use]
    pub fn grants(&self) -> &Grants {
        &self.grants
    }

    fn indexed<'a, K>(&'a self, keys: K) -> impl Iterator<Item = &'a Arc<Record>> + use<'a, K>
    where
        K: Iterator<Item = &'a Key>,
    {
        keys.filter_map(|key| self.objects.get(key))
    }

    /// Inserts an object and returns the one that it replaces. The view's revision becomes at least the object's.
    pub fn put(&mut self, record: Arc<Record>) -> Option<Arc<Record>> {
        let before = self.objects.get(&record.key).cloned();
        if let Some(before) = &before {
            self.unindex(before, Some(&record));
        }
        self.index(&record, before.as_deref());
        self.summarize(&record.key, record.revision, usize::from(before.is_none()), 0);
        self.revision = self.revision.max(record.revision);
        self.objects.insert_cow(record.key.clone(), record);
        before
    }

    /// Removes an object at that revision and returns it.
    pub fn remove(&mut self, key: &Key, revision: Revision) -> Option<Arc<Record>> {
        let before = self.objects.remove_cow(key);
        if let Some(before) = &before {
            self.unindex(before, None);
            self.summarize(key, revision, 0, 1);
        }
        self.revision = self.revision.max(revision);
        before
    }

    fn summarize(&mut self, key: &Key, revision: Revision, added: usize, removed: usize) {
        let prefix = key.resource_prefix();
        let summary = self.summaries.get(prefix).copied().unwrap_or_default();
        let summary = ResourceSummary {
            count: (summary.count + added).saturating_sub(removed),
            revision: summary.revision.max(revision),
        };
        self.summaries.insert_cow(intern(prefix), summary);
    }

    /// Raises the view's revision without a change, as after loading all objects from a checkpoint.
    pub fn advance(&mut self, revision: Revision) {
        self.revision = self.revision.max(revision);
    }

    /// Applies an event; used to follow the store.
    pub fn apply(&mut self, event: &Event) {
        match (&event.after, &event.before) {
            (Some(after), _) => {
                self.put(Arc::clone(after));
            }
            (None, Some(before)) => {
                self.remove(&before.key, event.revision);
            }
            (None, None) => {}
        }
    }

    /// Returns objects to their state at an earlier revision. The view is complete once it has got all events since, in any
    /// portions.
    pub fn undo(&mut self, events: &[Event], revision: Revision) {
        for event in events {
            let Some(key) = event.key() else { continue };
            match &event.before {
                Some(before) if before.revision <= revision => drop(self.put(Arc::clone(before))),
                None if self.get(key).is_some_and(|record| record.revision > revision) => {
                    self.remove(key, revision);
                }
                // Another event is the first of this object.
                _ => continue,
            }
            if let Some(summary) = self.summaries.get_mut_cow(key.resource_prefix()) {
                summary.revision = revision;
            }
        }
        self.revision = revision;
    }

    fn index(&mut self, record: &Record, before: Option<&Record>) {
        if Grants::concerns(&record.key) {
            self.grants.put(record);
        }
        if before.is_none_or(|before| before.header.owners != record.header.owners) {
            for owner in record.header.owners.iter() {
                self.by_owner.insert(owner.uid.clone(), record.key.clone());
            }
        }
        if let Some(node) = node_of(record)
            && before.and_then(node_of) != Some(node)
        {
            self.by_node.insert(Arc::clone(node), record.key.clone());
        }
        if before.is_none_or(|before| before.header.labels != record.header.labels) {
            for (key, value) in record.header.labels.iter() {
                let term = label_term(record.key.group(), record.key.plural(), record.key.namespace(), key, value);
                self.by_label.insert(term, record.key.clone());
            }
        }
        if before.is_none_or(|before| before.header.fields != record.header.fields) {
            for term in field_terms(record) {
                self.by_field.insert(term, record.key.clone());
            }
        }
    }

    fn unindex(&mut self, before: &Record, after: Option<&Record>) {
        if Grants::concerns(&before.key) {
            self.grants.remove(before);
        }
        if after.is_none_or(|after| after.header.owners != before.header.owners) {
            for owner in before.header.owners.iter() {
                self.by_owner.remove(owner.uid.clone(), &before.key);
            }
        }
        if let Some(node) = node_of(before)
            && after.and_then(node_of) != Some(node)
        {
            self.by_node.remove(Arc::clone(node), &before.key);
        }
        if after.is_none_or(|after| after.header.labels != before.header.labels) {
            for (key, value) in before.header.labels.iter() {
                let term = label_term(before.key.group(), before.key.plural(), before.key.namespace(), key, value);
                self.by_label.remove(term, &before.key);
            }
        }
        if after.is_none_or(|after| after.header.fields != before.header.fields) {
            for term in field_terms(before) {
                self.by_field.remove(term, &before.key);
            }
        }
    }
}

fn node_of(record: &Record) -> Option<&Arc<str>> {
    record.header.facts.pod().and_then(|facts| facts.node.as_ref())
}

/// Returns the terms by which an object is found. They depend only on its key and on the fields in its header.
fn field_terms(record: &Record) -> Vec<Arc<str>> {
    let mut terms = match (record.key.group(), record.key.plural()) {
        ("", "pods" | "events") => return Vec::new(),
        ("", "services") => node_ports::terms(record),
        ("apps", "deployments") => scale_from_zero::term_of(record).into_iter().collect(),
        ("autoscaling", "horizontalpodautoscalers") => vec![scale::autoscaler_term(record)],
        (custom_definition::GROUP, custom_definition::PLURAL) => custom_definition::terms(record),
        _ => Vec::new(),
    };
    terms.extend(required_label::term_of(record));
    terms
}

/// Returns the index term of a label. Label keys may contain `/`, but values cannot contain `=`.
fn label_term(group: &str, plural: &str, namespace: &str, key: &str, value: &str) -> Arc<str> {
    [group, "/", plural, "/", namespace, "/", key, "=", value].concat().into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::facts::{Facts, PodFacts};
    use crate::record::{Body, Header};
    use serde_json::json;

    fn pod(name: &str, node: Option<&str>, app: &str, revision: u64) -> Arc<Record> {
        let key = Key::new(&Resource::new("", "pods"), "default", name).unwrap();
        let facts = PodFacts { node: node.map(Into::into), ..PodFacts::default() };
        Arc::new(Record {
            key,
            revision: Revision(revision),
            header: Header {
                labels: [("app".into(), app.into())].into(),
                facts: Facts::Pod(Box::new(facts)),
                ..Header::plain(Uid::new(name))
            },
            body: Body::encode(&json!({"metadata": {"name": name}})).unwrap(),
        })
    }

    fn names<'a>(records: impl Iterator<Item = &'a Arc<Record>>) -> Vec<&'a str> {
        records.map(|record| record.key.name()).collect()
    }

    #[test]
    fn a_clone_does_not_change_with_its_origin() {
        let mut view = View::new();
        view.put(pod("a", None, "x", 1));
        let old = view.clone();
        view.put(pod("b", Some("n1"), "x", 2));
        view.remove(&pod("a", None, "x", 1).key, Revision(3));
        let pods = Resource::new("", "pods");
        assert_eq!(names(old.list(&pods, None)), ["a"]);
        assert_eq!(old.revision(), Revision(1));
        assert_eq!(names(view.list(&pods, Some("default"))), ["b"]);
        assert_eq!(view.revision(), Revision(3));
        assert_eq!(names(view.list(&pods, Some("def"))), [] as [&str; 0]);
        assert_eq!(old.summary(&pods), ResourceSummary { count: 1, revision: Revision(1) });
        assert_eq!(view.summary(&pods), ResourceSummary { count: 1, revision: Revision(3) });
        assert_eq!(view.summary(&Resource::new("", "pod")), ResourceSummary::default());
    }

    #[test]
    fn indexes_are_updated_by_changes() {
        let mut view = View::new();
        let pods = Resource::new("", "pods");
        view.put(pod("a", None, "x", 1));
        view.put(pod("a", Some("n1"), "y", 2));
        assert_eq!(names(view.on_node("n1")), ["a"]);
        assert_eq!(names(view.with_label(&pods, "default", "app", "x")), [] as [&str; 0]);
        assert_eq!(names(view.with_label(&pods, "default", "app", "y")), ["a"]);
        view.remove(&pod("a", None, "y", 2).key, Revision(3));
        assert_eq!(names(view.on_node("n1")), [] as [&str; 0]);
    }
}
