//! Finalizers of controller plugins: once a Plugin is gone, nobody else would remove them, and the objects could never be
//! deleted.

use std::collections::BTreeSet;

use api::json::items;
use api::meta::{Key, Resource, Timestamp};
use api::plugins::{FINALIZER_PREFIX, GROUP, PLURAL};
use api::record::Record;
use api::view::{Event, View};
use serde_json::{Value, json};
use std_ext::CollectBTree;

use crate::decision::{Decision, DecodeError};
use crate::objects::patch;

pub(crate) fn due(_view: &View, event: &Event) -> Vec<Key> {
    let removed = event.key().filter(|key| event.after.is_none() && key.is_resource(GROUP, PLURAL));
    removed.cloned().into_iter().collect()
}

/// The plugins that finalizers name, but that do not exist.
pub(crate) fn all(view: &View) -> Vec<Key> {
    let with_finalizers = view.iter().filter(|record| record.header.finalizers);
    let names: BTreeSet<String> =
        with_finalizers.filter_map(|record| finalizers(record).ok()).flatten().collect_btree();
    let names = names.iter().filter_map(|finalizer| finalizer.strip_prefix(FINALIZER_PREFIX));
    let keys = names.filter_map(|name| Key::new(&Resource::new(GROUP, PLURAL), "", name).ok());
    keys.filter(|key| view.get(key).is_none()).collect()
}

pub(crate) fn decide(view: &View, key: &Key, _now: Timestamp) -> Result<Decision, DecodeError> {
    let mut decision = Decision::nothing();
    if view.get(key).is_some() {
        return Ok(decision);
    }
    let finalizer = format!("{FINALIZER_PREFIX}{}", key.name());
    for record in view.iter().filter(|record| record.header.finalizers) {
        let (of_plugin, others): (Vec<String>, Vec<String>) =
            finalizers(record)?.into_iter().partition(|other| *other == finalizer);
        if !of_plugin.is_empty() {
            decision.change(patch(record, None, json!({"metadata": {"finalizers": others}})));
        }
    }
    Ok(decision)
}

fn finalizers(record: &Record) -> Result<Vec<String>, DecodeError> {
    let object: Value = record.decode()?;
    Ok(items(&object, "/metadata/finalizers").iter().filter_map(|one| Some(one.as_str()?.to_owned())).collect())
}

#[test]
fn objects_of_a_removed_plugin_lose_its_finalizer() {
    use crate::test_support::{NOW, at, lines, put_plugin, view};
    let namespace = |name: &str, finalizers: &[&str]| json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "finalizers": finalizers}});
    let mut view = view(vec![
        namespace("a", &["plugin.bireme.dev/old", "other/one"]),
        namespace("b", &["plugin.bireme.dev/new"]),
        namespace("c", &[]),
    ]);
    put_plugin(&mut view, "new", json!({"controller": {}}));
    let keys = all(&view);
    assert_eq!(keys.iter().map(Key::name).collect::<Vec<_>>(), ["old"]);
    let decision = decide(&view, &keys[0], at(NOW)).unwrap();
    assert_eq!(lines(&decision), [r#"patch namespaces a {"metadata":{"finalizers":["other/one"]}}"#]);
}
