//! Selects objects of a kind for lists, watches and deletions of collections.
//!
//! Selectors apply to an object as the request's version serves it. A conversion webhook can change every field and label, so
//! the stored records of such a kind are only candidates, which must be converted and then matched.

use std::sync::Arc;

use api::header;
use api::kind::{Kind, Scope};
use api::meta::Resource;
use api::record::Record;
use api::selector::{FieldSelector, LabelSelector};
use api::status::Status;
use api::view::{Event, View};

use crate::conversion;
use crate::core::{decode_record, to_served_version};
use crate::query::Query;
use crate::route::Target;

/// Field that selects a single object.
const NAME: &str = "metadata.name";
/// Field that selects a namespace.
const NAMESPACE: &str = "metadata.namespace";
/// Indexed field of pods, because every node lists its own.
const NODE: &str = "spec.nodeName";

/// A kind and a filter of its objects.
#[derive(Clone, Debug)]
pub(crate) struct Selection {
    pub(crate) kind: Arc<Kind>,
    /// Resource under which the objects are stored.
    pub(crate) resource: Resource,
    pub(crate) filter: Filter,
}

/// A namespace (empty for all), labels and fields.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Filter {
    namespace: String,
    labels: LabelSelector,
    fields: FieldSelector,
}

/// The smallest indexed set of objects that contains a selection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LookupScope<'a> {
    /// All objects of the kind.
    Kind,
    /// The objects of a namespace.
    Namespace(&'a str),
    /// One object: its namespace (empty when cluster-scoped) and name.
    Object(&'a str, &'a str),
    /// The pods bound to a node.
    Node(&'a str),
}

/// The type of a watch event, relative to a selection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WatchEventType {
    /// The object was created, or began to match.
    Added,
    /// The object changed.
    Modified,
    /// The object was deleted, or no longer matches.
    Deleted,
}

impl WatchEventType {
    /// The event between two states of an object, each of which is `None` unless it is selected, with the last selected state.
    pub(crate) fn between<T>(before: Option<T>, after: Option<T>) -> Option<(Self, T)> {
        match (before, after) {
            (None, Some(after)) => Some((Self::Added, after)),
            (Some(_), Some(after)) => Some((Self::Modified, after)),
            (Some(before), None) => Some((Self::Deleted, before)),
            (None, None) => None,
        }
    }
}

impl Selection {
    /// Parses the selectors of a request.
    ///
    /// # Errors
    /// 400 for invalid selectors, or for a selector of another name than the one in the URL.
    pub(crate) fn of(target: &Target, query: &Query) -> Result<Self, Status> {
        let invalid = |error: &dyn std::error::Error| Status::bad_request(error.to_string());
        let labels = LabelSelector::parse(query.get("labelSelector").unwrap_or_default());
        let labels = labels.map_err(|error| invalid(&error))?;
        let fields = FieldSelector::parse(query.get("fieldSelector").unwrap_or_default(), &target.kind);
        let mut fields = fields.map_err(|error| invalid(&error))?;
        // A watch of a single object is a watch of the collection, filtered by name.
        if !target.name.is_empty() && fields.is_empty() {
            fields = FieldSelector::equals(NAME, &target.name);
        } else if !target.name.is_empty() && fields.exact_value(NAME) != Some(&target.name) {
            return Err(Status::bad_request("fieldSelector metadata.name doesn't match requested name"));
        }
        let mut namespace = String::new();
        if target.kind.scope == Scope::Namespaced {
            namespace.clone_from(&target.namespace);
            if namespace.is_empty() {
                namespace = fields.exact_value(NAMESPACE).unwrap_or_default().to_owned();
            }
        }
        Ok(Self {
            kind: Arc::clone(&target.kind),
            resource: target.kind.stored_resource(),
            filter: Filter { namespace, labels, fields },
        })
    }

    /// Prefix of the keys of these objects.
    pub(crate) fn prefix(&self) -> String {
        let mut prefix = self.resource.prefix();
        if !self.filter.namespace.is_empty() {
            prefix.push_str(&self.filter.namespace);
            prefix.push('/');
        }
        prefix
    }

    /// Whether the selection has no label or field selector.
    pub(crate) fn selects_all(&self) -> bool {
        self.filter.labels.is_empty() && self.filter.fields.is_empty()
    }

    /// The index to look in.
    pub(crate) fn lookup_scope(&self) -> LookupScope<'_> {
        let Filter { namespace, fields, .. } = &self.filter;
        if let Some(name) = fields.exact_value(NAME)
            && (!namespace.is_empty() || self.kind.scope == Scope::Cluster)
        {
            return LookupScope::Object(namespace, name);
        }
        if let Some(node) = fields.exact_value(NODE).filter(|node| !node.is_empty())
            && self.resource.group.is_empty()
            && self.resource.plural.as_ref() == "pods"
        {
            return LookupScope::Node(node);
        }
        if namespace.is_empty() { LookupScope::Kind } else { LookupScope::Namespace(namespace) }
    }

    /// Whether candidates must be converted by a webhook before the selectors can be applied. Otherwise all candidates match.
    pub(crate) fn filters_after_conversion(&self) -> bool {
        let Filter { labels, fields, .. } = &self.filter;
        conversion::needs_webhook(&self.kind) && (!labels.is_empty() || fields.object_fields().next().is_some())
    }

    /// The event as a watcher of all candidates sees it.
    pub(crate) fn candidate_event<'a>(&self, event: &'a Event) -> Option<(WatchEventType, &'a Arc<Record>)> {
        let candidate = |state: &'a Option<Arc<Record>>| state.as_ref().filter(|record| self.is_candidate(record));
        WatchEventType::between(candidate(&event.before), candidate(&event.after))
    }

    fn is_candidate(&self, record: &Record) -> bool {
        if self.filters_after_conversion() {
            self.is_in_collection(record) && self.filter.fields.matches_key(record)
        } else {
            self.matches(record)
        }
    }

    /// Whether an object is selected. If its kind has a conversion webhook, the record must have been converted.
    pub(crate) fn matches(&self, record: &Record) -> bool {
        self.is_in_collection(record) && self.filter.labels.matches_record(record) && self.matches_fields(record)
    }

    fn is_in_collection(&self, record: &Record) -> bool {
        let namespace = &self.filter.namespace;
        record.key.is_resource(&self.resource.group, &self.resource.plural)
            && (namespace.is_empty() || record.key.namespace() == namespace)
    }

    fn matches_fields(&self, record: &Record) -> bool {
        let (kind, fields) = (&self.kind, &self.filter.fields);
        if fields.object_fields().all(|path| self.header_has_served_value(record, path)) {
            return fields.matches(record);
        }

        // A damaged object must not vanish from lists unnoticed. Deleting it fails, because that decodes it too.
        let Ok(stored) = decode_record(record) else { return true };
        // Selectors of built-in kinds were translated to the stored version.
        let served = if kind.custom.is_none() || kind.is_current(record.revision) {
            stored
        } else {
            to_served_version(kind, stored)
        };
        fields.matches(&Record { header: header::extract(kind, &served), ..record.clone() })
    }

    /// Whether the header has a field as it is served. It has only the fields that were selectable when the
    /// object was written, and a CRD may have a default for an empty one by now.
    fn header_has_served_value(&self, record: &Record, path: &str) -> bool {
        let entry = record.header.fields.iter().find(|(name, _)| **name == *path);
        entry.is_some_and(|(_, value)| {
            !value.is_empty() || self.kind.custom.is_none() || self.kind.is_current(record.revision)
        })
    }

    /// The candidates in key order, starting at a key.
    pub(crate) fn candidates<'a>(
        &'a self,
        view: &'a View,
        start: &str,
    ) -> Box<dyn Iterator<Item = &'a Arc<Record>> + Send + 'a> {
        let first_key = start.to_owned();
        let is_selected =
            move |record: &&Arc<Record>| record.key.as_str() >= first_key.as_str() && self.is_candidate(record);
        let indexed_label = self.filter.labels.exact_value().filter(|_| !self.filters_after_conversion());
        match (self.lookup_scope(), indexed_label) {
            (LookupScope::Object(namespace, name), _) => {
                let object = view.find(&self.resource.group, &self.resource.plural, namespace, name);
                Box::new(object.into_iter().filter(is_selected))
            }
            (LookupScope::Node(node), _) => Box::new(view.on_node(node).filter(is_selected)),
            (LookupScope::Namespace(namespace), Some((key, value))) => {
                Box::new(view.with_label(&self.resource, namespace, key, value).filter(is_selected))
            }
            (LookupScope::Namespace(_) | LookupScope::Kind, _) => {
                let prefix = self.prefix();
                let start = if start.is_empty() { prefix.clone() } else { start.to_owned() };
                Box::new(view.range_from(&start, prefix).filter(move |record| self.is_candidate(record)))
            }
        }
    }
}
