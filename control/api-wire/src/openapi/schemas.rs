//! `components.schemas`: the schemas of the types that a group-version's kinds use, from the schema table.

use std::collections::BTreeSet;

use api::kind::{Kind, Subresource};
use api::schema::{Descriptions, Field, ListType, Scalar, Schema, Shape, Type, TypeDefinition};
use serde_json::{Map, Value, json};
use std_ext::CollectBTree;

use super::{defaults, gvk, reference};

/// Types that requests and responses of every kind use.
const COMMON_TYPES: &[&str] = &[
    "io.k8s.apimachinery.pkg.apis.meta.v1.ListMeta",
    "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta",
    "io.k8s.apimachinery.pkg.apis.meta.v1.DeleteOptions",
    "io.k8s.apimachinery.pkg.apis.meta.v1.Patch",
    "io.k8s.apimachinery.pkg.apis.meta.v1.Status",
];

/// Returns the type of a subresource's body if it differs from the kind's own.
pub(super) fn subresource_schema(subresource: Subresource) -> Option<&'static str> {
    match subresource {
        Subresource::Scale => Some("io.k8s.api.autoscaling.v1.Scale"),
        Subresource::Binding => Some("io.k8s.api.core.v1.Binding"),
        Subresource::Eviction => Some("io.k8s.api.policy.v1.Eviction"),
        Subresource::Token => Some("io.k8s.api.authentication.v1.TokenRequest"),
        Subresource::Status
        | Subresource::Log
        | Subresource::Finalize
        | Subresource::EphemeralContainers
        | Subresource::Resize
        | Subresource::Approval
        | Subresource::Exec
        | Subresource::Attach
        | Subresource::PortForward
        | Subresource::Proxy => None,
    }
}

/// Returns the name of the kind's schema in its document.
pub(super) fn schema_name(kind: &Kind) -> String {
    if Schema::find_type(kind.schema).is_some() {
        return kind.schema.to_owned();
    }
    let group: Vec<_> = kind.group.rsplit('.').collect();
    format!("{}.{}.{}", group.join("."), kind.version, kind.kind)
}

/// Returns the schemas of the schema table that the kinds use, by name. They are generated lazily.
pub(super) fn reachable<'a>(
    kinds: &'a [&Kind],
    descriptions: &'a Descriptions,
) -> impl Iterator<Item = (String, Value)> + use<'a> {
    let roots = kinds.iter().flat_map(|kind| {
        let subresources = kind.subresources.iter().filter_map(|subresource| subresource_schema(*subresource));
        [schema_name(kind), format!("{}List", schema_name(kind))].into_iter().chain(subresources.map(str::to_owned))
    });
    let roots = roots.chain(COMMON_TYPES.iter().map(|name| (*name).to_owned()));
    let mut seen = BTreeSet::new();
    let mut queue: Vec<Type> = roots.filter_map(|name| Schema::find_type(&name)).collect();
    while let Some(ty) = queue.pop() {
        if seen.insert(ty) {
            queue.extend(ty.fields().iter().filter_map(|field| named_type(&field.shape)));
        }
    }
    seen.into_iter().map(move |ty| (ty.name().to_owned(), schema(ty, descriptions)))
}

fn named_type(shape: &Shape) -> Option<Type> {
    match shape {
        Shape::Scalar(_) => None,
        Shape::List(inner) | Shape::Map(inner) => named_type(inner),
        Shape::Type(ty) => Some(*ty),
    }
}

fn schema(ty: Type, descriptions: &Descriptions) -> Value {
    let mut schema = Map::new();
    add_description(&mut schema, descriptions.of_type(ty));
    match ty.definition() {
        TypeDefinition::Scalar(scalar) => schema.extend(scalar_schema(scalar)),
        TypeDefinition::Struct(fields) => {
            schema.insert("type".into(), "object".into());
            let properties =
                descriptions.of_fields(ty).map(|(field, text)| (field.name.to_owned(), property(ty, field, text)));
            let properties: Map<_, _> = properties.collect_btree();
            if !properties.is_empty() {
                schema.insert("properties".into(), properties.into());
            }
            let required: Vec<_> = fields.iter().filter(|field| field.required).map(|field| field.name).collect();
            if !required.is_empty() {
                schema.insert("required".into(), required.into());
            }
        }
    }
    let kinds: Vec<_> = ty.kinds().iter().map(|kind| gvk(kind.group, kind.version, kind.kind)).collect();
    add_extension(&mut schema, "group-version-kind", (!kinds.is_empty()).then(|| kinds.into()));
    add_extension(&mut schema, "map-type", ty.map_type().map(|map| map.as_str().into()));
    Value::Object(schema)
}

fn property(ty: Type, field: &Field, description: String) -> Value {
    let mut schema = shape(&field.shape);
    add_enum(&mut schema, &field.values);
    add_description(&mut schema, description);
    if let Some(value) = defaults::of_field(ty, field) {
        schema.insert("default".into(), value);
    }
    let keys = match &field.list {
        Some(ListType::Map(keys)) => Some(keys.to_vec().into()),
        _ => None,
    };
    add_extension(&mut schema, "list-type", field.list.as_ref().map(|list| list.as_str().into()));
    add_extension(&mut schema, "list-map-keys", keys);
    add_extension(&mut schema, "map-type", field.map.map(|map| map.as_str().into()));
    add_extension(&mut schema, "patch-strategy", field.strategy.as_str().map(Value::from));
    add_extension(&mut schema, "patch-merge-key", field.merge_key.map(Value::from));
    Value::Object(schema)
}

/// Adds the allowed values of a string; for a list or map, they belong to the schema of its items.
fn add_enum(schema: &mut Map<String, Value>, values: &[&'static str]) {
    if values.is_empty() {
        return;
    }
    let items_key = if schema.contains_key("items") { "items" } else { "additionalProperties" };
    let schema = match schema.get_mut(items_key) {
        Some(Value::Object(items)) => items,
        _ => schema,
    };
    schema.insert("enum".into(), values.into());
}

fn add_extension(schema: &mut Map<String, Value>, name: &str, value: Option<Value>) {
    if let Some(value) = value {
        schema.insert(format!("x-kubernetes-{name}"), value);
    }
}

/// References are wrapped in `allOf`, since anything beside a bare `$ref` (such as a description) is ignored.
fn shape(shape: &Shape) -> Map<String, Value> {
    match shape {
        Shape::Scalar(scalar) => scalar_schema(*scalar),
        Shape::List(item) => fields(json!({"type": "array", "items": item_of(item)})),
        Shape::Map(item) => fields(json!({"type": "object", "additionalProperties": item_of(item)})),
        Shape::Type(named) => fields(json!({"allOf": [reference(named.name())]})),
    }
}

/// Returns the schema of a list's or map's items, which cannot be absent and so have a default.
fn item_of(item: &Shape) -> Map<String, Value> {
    let mut schema = shape(item);
    if let Some(value) = defaults::of_item(item) {
        schema.insert("default".into(), value);
    }
    schema
}

fn scalar_schema(scalar: Scalar) -> Map<String, Value> {
    fields(match scalar {
        Scalar::String => json!({"type": "string"}),
        Scalar::Bytes => json!({"type": "string", "format": "byte"}),
        Scalar::Boolean => json!({"type": "boolean"}),
        Scalar::Int32 => json!({"type": "integer", "format": "int32"}),
        Scalar::Int64 => json!({"type": "integer", "format": "int64"}),
        Scalar::Double => json!({"type": "number", "format": "double"}),
        Scalar::Quantity => json!({"oneOf": [{"type": "string"}, {"type": "number"}]}),
        Scalar::IntOrString => json!({"oneOf": [{"type": "integer"}, {"type": "string"}], "format": "int-or-string"}),
        Scalar::Time | Scalar::MicroTime => json!({"type": "string", "format": "date-time"}),
        Scalar::Object => json!({"type": "object"}),
        Scalar::Any => json!({}),
    })
}

/// Returns the fields of a JSON object.
fn fields(schema: Value) -> Map<String, Value> {
    match schema {
        Value::Object(fields) => fields,
        _ => Map::new(),
    }
}

fn add_description(schema: &mut Map<String, Value>, description: String) {
    if !description.is_empty() {
        schema.insert("description".into(), description.into());
    }
}
