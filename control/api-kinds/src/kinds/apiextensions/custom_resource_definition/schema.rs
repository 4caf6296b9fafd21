//! Rules of schemas (OpenAPI v3).

use api::field::{Errors, Field};
use api::json;
use api::structural::{META_FIELDS, StructuralSchema, is_known_format, structural_errors};
use serde_json::Value;

use super::defaults;

mod expressions;
mod lists;
mod rules;

const TYPES: [&str; 6] = ["array", "boolean", "integer", "number", "object", "string"];
/// Keywords of OpenAPI that structural schemas do not have.
const UNSUPPORTED: [&str; 6] = ["id", "additionalItems", "patternProperties", "definitions", "dependencies", "$ref"];
/// Keywords that restrict a whole object, and so its status too. They would be lost if only the status is validated.
const NOT_WITH_STATUS: [&str; 12] = [
    "nullable",
    "default",
    "enum",
    "maxProperties",
    "minProperties",
    "allOf",
    "oneOf",
    "anyOf",
    "not",
    "additionalProperties",
    "x-kubernetes-embedded-resource",
    "x-kubernetes-int-or-string",
];

/// Returns all errors in the schema of a version.
pub(super) fn validate(schema: &Field<'_>, has_status: bool) -> Errors {
    let mut errors = Errors::new();
    if has_status {
        errors.extend(validate_with_status(schema));
    }
    let nullable = schema.at("nullable");
    errors.extend(nullable.is_true().then(|| nullable.forbidden("nullable cannot be true at the root")));
    let mut parsed = None;
    if is_convertible(schema.value) {
        let structural = structural_errors(schema);
        if structural.is_empty() {
            parsed = Some(StructuralSchema::parse_part(schema.value));
        }
        errors.extend(structural);
    }
    if let Some(structural) = &parsed {
        let invalid_defaults = defaults::validate(schema, structural);
        if !invalid_defaults.is_empty() {
            parsed = None;
        }
        errors.extend(invalid_defaults);
    }
    let mut keywords = Errors::new();
    check(schema, &SchemaPosition { is_root: true, ..SchemaPosition::default() }, &mut keywords);
    let is_complete = keywords.is_empty();
    errors.extend(keywords);
    if let Some(schema_type) = parsed.filter(|_| is_complete) {
        errors.extend(expressions::validate(schema, &schema_type));
    }
    errors
}

fn validate_with_status(schema: &Field<'_>) -> Option<api::field_error::FieldError> {
    let value_type = schema.at("type");
    if value_type.text() != "object" {
        let detail =
            "only \"object\" is allowed as the type at the root of the schema if the status subresource is enabled";
        return Some(value_type.invalid_part(value_type.text(), detail));
    }
    let is_used = |name: &str| {
        let keyword = schema.at(name);
        !keyword.is_empty() && *keyword.value != false
    };
    let used = NOT_WITH_STATUS.iter().find(|name| is_used(name))?;
    let detail = format!("{used} is not allowed at the root of the schema if the status subresource is enabled");
    Some(schema.invalid_without_value(detail))
}

/// Whether the schema has only keywords that a structural schema can have.
fn is_convertible(schema: &Value) -> bool {
    let is_used = |name: &&str| schema.get(*name).is_some_and(|value| !json::is_empty(value));
    !UNSUPPORTED.iter().any(is_used)
        && schema.get("items").is_none_or(|items| !items.is_array())
        && schema.get("x-kubernetes-preserve-unknown-fields") != Some(&Value::Bool(false))
        && children(schema).all(is_convertible)
}

/// Schemas directly inside a schema.
fn children(schema: &Value) -> impl Iterator<Item = &Value> {
    let single = ["items", "additionalProperties", "not"].into_iter().filter_map(|name| schema.get(name));
    let lists = ["allOf", "anyOf", "oneOf"].into_iter().filter_map(|name| schema.get(name)?.as_array()).flatten();
    let properties = schema.get("properties").and_then(Value::as_object).into_iter().flat_map(|fields| fields.values());
    single.filter(|schema| schema.is_object()).chain(lists).chain(properties)
}

/// Returns the formats in all schemas of a definition that are never checked.
pub(super) fn unknown_formats(definition: &Value) -> Vec<String> {
    fn visit(schema: &Value, formats: &mut Vec<String>) {
        let format = json::text(schema, "/format");
        if schema.get("type").is_some_and(|value| value == "string") && !format.is_empty() && !is_known_format(format) {
            formats.push(format.to_owned());
        }
        children(schema).for_each(|schema| visit(schema, formats));
    }
    let mut formats = Vec::new();
    let versions = json::items(definition, "/spec/versions").iter();
    let schemas = versions.filter_map(|version| version.pointer("/schema/openAPIV3Schema"));
    schemas.for_each(|schema| visit(schema, &mut formats));
    formats
}

/// Position of a schema in the whole one.
#[derive(Clone, Copy, Debug, Default)]
struct SchemaPosition {
    is_root: bool,
    /// Whether it describes metadata of a resource.
    in_metadata: bool,
    /// Description of the position, if there may be no default.
    no_default: Option<&'static str>,
}

fn check(schema: &Field<'_>, place: &SchemaPosition, errors: &mut Errors) {
    check_keywords(schema, place, errors);
    let unique = schema.at("uniqueItems");
    if unique.is_true() {
        let detail = "uniqueItems cannot be set to true since the runtime complexity becomes quadratic";
        errors.push(unique.forbidden(detail));
    }
    let additional = schema.at("additionalProperties");
    let properties = schema.at("properties");
    let inner = SchemaPosition { is_root: false, ..*place };
    if additional.is_set() {
        if !properties.is_empty() && *additional.value != true {
            errors.push(additional.forbidden("additionalProperties and properties are mutual exclusive"));
        }
        let no_default = place.in_metadata.then_some("inside additionalProperties applying to object metadata");
        if additional.value.is_object() {
            check(&additional, &SchemaPosition { no_default: no_default.or(place.no_default), ..inner }, errors);
        }
    }
    for (name, property) in properties.entries() {
        let is_resource = place.is_root || schema.at("x-kubernetes-embedded-resource").is_true();
        let in_metadata = inner.in_metadata || is_resource && META_FIELDS.contains(&name);
        let no_default = place.is_root.then_some(name).and_then(top_level).or(inner.no_default);
        let place = SchemaPosition { in_metadata, no_default, ..inner };
        check(&property, &place, errors);
    }
    let not = Some(schema.at("not")).filter(Field::is_set);
    let lists = ["allOf", "oneOf", "anyOf"].map(|name| schema.at(name));
    for part in not.into_iter().chain(lists.iter().flat_map(Field::items)) {
        check(&part, &inner, errors);
    }
    let items = schema.at("items");
    if items.value.is_object() {
        check(&items, &inner, errors);
    }
    lists::check(schema, errors);
    rules::check_texts(schema, errors);
}

/// Describes the position of a field that every object has.
fn top_level(name: &str) -> Option<&'static str> {
    match name {
        "apiVersion" => Some("in top-level apiVersion"),
        "kind" => Some("in top-level kind"),
        "metadata" => Some("in top-level metadata"),
        _ => None,
    }
}

fn check_keywords(schema: &Field<'_>, place: &SchemaPosition, errors: &mut Errors) {
    let value_type = schema.at("type");
    if !value_type.is_empty() && !TYPES.contains(&value_type.text()) {
        errors.push(value_type.not_one_of(&TYPES));
    }
    let default = schema.at("default");
    if let Some(reason) = place.no_default.filter(|_| default.is_set()) {
        errors.push(default.forbidden(format!("must not be set {reason}")));
    }
    let unsupported = UNSUPPORTED.iter().map(|name| (name, schema.at(name))).filter(|(_, keyword)| !keyword.is_empty());
    errors.extend(unsupported.map(|(name, keyword)| keyword.forbidden(format!("{name} is not supported"))));
    if value_type.text() == "null" {
        errors.push(value_type.forbidden("type cannot be set to null, use nullable as an alternative"));
    }
    let items = schema.at("items");
    if items.value.is_array() {
        errors.push(items.forbidden("items must be a schema object and not an array"));
    }
    let embedded = schema.at("x-kubernetes-embedded-resource");
    if place.in_metadata && embedded.is_true() {
        errors.push(embedded.forbidden("must not be used inside of resource meta"));
    }
}
