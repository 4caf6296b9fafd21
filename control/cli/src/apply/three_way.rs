//! The patch of a client-side apply, from three versions of an object: the previous manifest, the new one, and the
//! live object. It follows kubectl's rules.
//!
//! With a schema, the result is a strategic merge patch. Without one, no list has a merge key, and it is a JSON merge
//! patch.

use std::collections::HashMap;

use api::schema::{PatchStrategy, Shape, Type};
use serde_json::{Map, Value, json};

type Object = Map<String, Value>;

/// Returns the patch that sets all fields of `wanted` in `live`, and removes those that only `previous` had.
pub(super) fn patch(previous: &Value, wanted: &Value, live: &Value, ty: Option<Type>) -> Object {
    object_patch(Versions { previous, wanted, live }, ty.map(Shape::Type).as_ref(), false)
}

/// The three versions of a value. One that does not exist is null.
#[derive(Clone, Copy)]
struct Versions<'a> {
    previous: &'a Value,
    wanted: &'a Value,
    live: &'a Value,
}

/// The merge rule of a field, and the schema of its value.
#[derive(Clone, Copy, Default)]
struct FieldRule<'a> {
    strategy: PatchStrategy,
    key: Option<&'static str>,
    shape: Option<&'a Shape>,
}

impl<'a> FieldRule<'a> {
    fn of(parent: Option<&'a Shape>, name: &str) -> Self {
        match parent {
            Some(Shape::Type(ty)) => ty.field(name).map_or_else(Self::default, |field| Self {
                strategy: field.strategy,
                key: field.merge_key,
                shape: Some(&field.shape),
            }),
            Some(Shape::Map(value)) => Self { shape: Some(value), ..Self::default() },
            _ => Self::default(),
        }
    }

    fn item_shape(self) -> Option<&'a Shape> {
        match self.shape {
            Some(Shape::List(item)) => Some(item),
            _ => None,
        }
    }

    /// Returns the identity of an item in its list: the value of the merge key, or the scalar itself.
    fn identity(self, item: &Value) -> &Value {
        self.key.map_or(item, |key| &item[key])
    }

    fn index(self, list: &'a Value) -> IndexedList<'a> {
        let items = list.as_array().map_or(&[][..], Vec::as_slice);
        IndexedList { rule: self, items, by_identity: items.iter().map(|item| (self.identity(item), item)).collect() }
    }
}

/// One version of a merged list.
struct IndexedList<'a> {
    rule: FieldRule<'a>,
    items: &'a [Value],
    by_identity: HashMap<&'a Value, &'a Value>,
}

impl<'a> IndexedList<'a> {
    /// Returns this version of an item.
    fn find(&self, item: &Value) -> Option<&'a Value> {
        self.by_identity.get(self.rule.identity(item)).copied()
    }

    /// Whether the merge key fails to tell all items apart, as for port 53 over both TCP and UDP.
    fn is_ambiguous(&self) -> bool {
        self.rule.key.is_some()
            && (self.by_identity.len() < self.items.len() || self.by_identity.contains_key(&Value::Null))
    }
}

fn fields(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

/// Returns the patch of an object. With `retain_keys` it is a union, of which only the wanted fields may remain.
fn object_patch(versions: Versions<'_>, shape: Option<&Shape>, retain_keys: bool) -> Object {
    let mut patch = Object::new();
    for (name, wanted) in fields(versions.wanted).filter(|(name, wanted)| versions.live[*name] != **wanted) {
        let rule = FieldRule::of(shape, name);
        let field = Versions { previous: &versions.previous[name], wanted, live: &versions.live[name] };
        if wanted.is_object() && field.live.is_object() && !rule.strategy.replace {
            let inner = object_patch(field, rule.shape, rule.strategy.retain_keys);
            patch.extend((!inner.is_empty()).then(|| (name.clone(), Value::Object(inner))));
        } else if wanted.is_array() && field.live.is_array() && rule.strategy.merge {
            patch.extend(list_patch(name, field, rule));
        } else {
            patch.insert(name.clone(), wanted.clone());
        }
    }

    let is_dropped = |name: &&String| versions.wanted.get(*name).is_none() && versions.live.get(*name).is_some();
    let dropped = fields(versions.previous).map(|(name, _)| name).filter(is_dropped);
    patch.extend(dropped.map(|name| (name.clone(), Value::Null)));

    if retain_keys {
        let retained: Vec<_> =
            fields(versions.wanted).filter(|(_, value)| !value.is_null()).map(|(name, _)| name).collect();
        let has_others = fields(versions.live).any(|(name, _)| !retained.contains(&name));
        if !retained.is_empty() && (has_others || !patch.is_empty()) {
            patch.insert("$retainKeys".to_owned(), json!(retained));
        }
    }
    patch
}

/// Returns the entries that patch the merged list `name` in its parent: changed items, and directives.
fn list_patch<'a>(name: &str, list: Versions<'a>, rule: FieldRule<'a>) -> Object {
    let [previous, wanted, live] = [list.previous, list.wanted, list.live].map(|version| rule.index(version));
    if wanted.is_ambiguous() || live.is_ambiguous() {
        return Object::from_iter([(name.to_owned(), replacement(&previous, &wanted, &live))]);
    }

    let mut changes: Vec<Value> = wanted.items.iter().filter_map(|item| item_patch(item, &previous, &live)).collect();
    let is_dropped = |item: &&Value| wanted.find(item).is_none() && live.find(item).is_some();
    let dropped: Vec<&Value> = previous.items.iter().filter(is_dropped).collect();
    let live_order = live.items.iter().filter_map(|item| wanted.find(item));
    if changes.is_empty() && dropped.is_empty() && live_order.eq(wanted.items) {
        return Object::new();
    }

    let mut patch = Object::new();
    match rule.key {
        Some(key) => changes.extend(dropped.iter().map(|item| json!({key: item[key], "$patch": "delete"}))),
        None if dropped.is_empty() => {}
        None => patch.extend([(format!("$deleteFromPrimitiveList/{name}"), json!(dropped))]),
    }
    let reference = |item: &Value| rule.key.map_or_else(|| item.clone(), |key| json!({key: item[key]}));
    if !wanted.items.is_empty() {
        patch.insert(format!("$setElementOrder/{name}"), wanted.items.iter().map(reference).collect());
    }
    patch.extend((!changes.is_empty()).then(|| (name.to_owned(), Value::Array(changes))));
    patch
}

/// Returns the patch of an item of a merged list; `None` if the live list has it as wanted.
fn item_patch(wanted: &Value, previous: &IndexedList<'_>, live: &IndexedList<'_>) -> Option<Value> {
    let rule = live.rule;
    let Some(live) = live.find(wanted) else { return Some(wanted.clone()) };
    let key = rule.key?;

    let previous = previous.find(wanted).unwrap_or(&Value::Null);
    let mut patch = object_patch(Versions { previous, wanted, live }, rule.item_shape(), rule.strategy.retain_keys);
    if patch.is_empty() {
        return None;
    }
    patch.insert(key.to_owned(), wanted[key].clone());
    Some(Value::Object(patch))
}

/// Returns a patch that replaces a list whose keys are ambiguous, where a merge would change the wrong item. Items that
/// others added stay.
fn replacement(previous: &IndexedList<'_>, wanted: &IndexedList<'_>, live: &IndexedList<'_>) -> Value {
    let is_foreign = |item: &&Value| wanted.find(item).is_none() && previous.find(item).is_none();
    let kept = wanted.items.iter().chain(live.items.iter().filter(is_foreign));
    kept.cloned().chain([json!({"$patch": "replace"})]).collect()
}

#[cfg(test)]
mod tests {
    use api::schema::Schema;
    use api_wire::patch::PatchType;

    use super::*;

    /// Applies a manifest to a live object of the core group, and returns the result.
    fn applied(kind: &str, previous: &Value, wanted: &Value, live: &Value) -> Value {
        let ty = Schema::find_kind("", "v1", kind);
        let patch = Value::Object(patch(previous, wanted, live, ty)).to_string();
        PatchType::Strategic.apply(live, patch.as_bytes(), ty).unwrap()
    }

    fn pod(containers: Value) -> Value {
        Value::from_iter([("spec", Value::from_iter([("containers", containers)]))])
    }

    #[test]
    fn items_are_merged_by_their_keys() {
        let previous = pod(json!([{"name": "a", "image": "1", "tty": true}, {"name": "old"}]));
        let wanted = pod(json!([{"name": "new"}, {"name": "a", "image": "2"}]));
        let env = json!([{"name": "MODE"}]);
        let live =
            pod(json!([{"name": "a", "image": "1", "tty": true, "env": env}, {"name": "old"}, {"name": "sidecar"}]));
        let expected = pod(json!([{"name": "new"}, {"name": "a", "image": "2", "env": env}, {"name": "sidecar"}]));
        assert_eq!(applied("Pod", &previous, &wanted, &live), expected);
    }

    #[test]
    fn defaults_cause_no_patch_but_another_order_does() {
        let manifest = pod(json!([{"name": "a"}, {"name": "b"}]));
        let live = pod(json!([{"name": "a", "imagePullPolicy": "Always"}, {"name": "b"}]));
        assert_eq!(patch(&manifest, &manifest, &live, Schema::find_kind("", "v1", "Pod")), Object::new());
        let reversed = pod(json!([{"name": "b"}, {"name": "a"}]));
        assert_eq!(applied("Pod", &manifest, &reversed, &manifest), reversed);
    }

    #[test]
    fn a_union_keeps_only_its_wanted_member() {
        let volume = |source: &str| json!({"spec": {"volumes": [{"name": "v", source: {}}]}});
        assert_eq!(applied("Pod", &Value::Null, &volume("secret"), &volume("emptyDir")), volume("secret"));
    }

    #[test]
    fn scalars_of_others_stay() {
        let with = |finalizers: &[&str]| json!({"metadata": {"finalizers": finalizers}});
        assert_eq!(applied("Pod", &with(&["a", "b"]), &with(&["b"]), &with(&["a", "b", "x"])), with(&["b", "x"]));
    }

    #[test]
    fn a_port_can_have_two_protocols() {
        let service = |ports: &[&Value]| json!({"spec": {"ports": ports}});
        let (tcp, udp, other) = (json!({"port": 53}), json!({"port": 53, "protocol": "UDP"}), json!({"port": 9}));
        let result = applied("Service", &service(&[&tcp]), &service(&[&tcp, &udp]), &service(&[&tcp, &other]));
        assert_eq!(result, service(&[&tcp, &udp, &other]));
    }

    #[test]
    fn without_a_schema_lists_are_replaced() {
        let (previous, wanted) = (json!({"a": [1], "b": 1}), json!({"a": [2]}));
        let patch = patch(&previous, &wanted, &json!({"a": [1, 3], "b": 1, "c": 1}), None);
        assert_eq!(Value::Object(patch), json!({"a": [2], "b": null}));
    }
}
