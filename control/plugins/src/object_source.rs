//! The objects that admission components read: those of the cluster, or fixed ones outside of it.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;

use api::json::text;
use api::record::Record;
use api::verbs::Verbs;
use serde_json::Value;
use wasm::plugins::protocol::{FoundObjects, ObjectQuery};

use crate::reconcile::parse_resource;

/// Maximum number of objects in one answer: half of the handles that an instance may hold.
const OBJECTS_MAX: usize = 5000;
/// Maximum size of one answer, in bytes.
const BYTES_MAX: usize = 16 << 20;

/// Answers queries. The caller has checked the plugin's grants.
pub(crate) trait ObjectSource: Send + Sync + Debug {
    fn read(&self, query: &ObjectQuery) -> FoundObjects;
}

/// The current objects of the cluster.
#[derive(Debug)]
pub(crate) struct ClusterObjects(pub(crate) Arc<dyn Verbs>);

impl ObjectSource for ClusterObjects {
    fn read(&self, query: &ObjectQuery) -> FoundObjects {
        let (resource, view) = (parse_resource(&query.resource)?, self.0.view());
        let json = |record: &Arc<Record>| String::from_utf8_lossy(&record.to_bytes()).into_owned();
        let namespace = query.namespace.as_str();
        match &query.name {
            Some(name) => limited(view.find(&resource.group, &resource.plural, namespace, name).into_iter().map(json)),
            None => limited(view.list(&resource, Some(namespace).filter(|name| !name.is_empty())).map(json)),
        }
    }
}

/// Objects by the name of their resource, for a component that runs without a cluster.
#[derive(Clone, Debug, Default)]
pub struct FixedObjects(pub BTreeMap<String, Vec<Value>>);

impl ObjectSource for FixedObjects {
    fn read(&self, query: &ObjectQuery) -> FoundObjects {
        let is_wanted = |object: &&Value| {
            let is_in_namespace = text(object, "/metadata/namespace") == query.namespace;
            match &query.name {
                Some(name) => is_in_namespace && text(object, "/metadata/name") == name,
                None => is_in_namespace || query.namespace.is_empty(),
            }
        };
        limited(self.0.get(&query.resource).into_iter().flatten().filter(is_wanted).map(Value::to_string))
    }
}

/// Collects all objects or none, because a policy would draw wrong conclusions from a part of a list.
fn limited(objects: impl Iterator<Item = String>) -> FoundObjects {
    let (mut found, mut bytes) = (Vec::new(), 0);
    for object in objects {
        bytes += object.len();
        if found.len() == OBJECTS_MAX || bytes > BYTES_MAX {
            return Err(format!("there are more than {OBJECTS_MAX} objects or {BYTES_MAX} bytes: list one namespace"));
        }
        found.push(object);
    }
    Ok(found)
}

#[test]
fn a_list_that_is_too_long_is_an_error() {
    let objects = |count, length| limited(std::iter::repeat_n("x".repeat(length), count)).map(|found| found.len());
    assert_eq!(objects(OBJECTS_MAX, 1), Ok(OBJECTS_MAX));
    assert!(objects(OBJECTS_MAX + 1, 1).is_err() && objects(3, BYTES_MAX / 2).is_err());
}
