//! Normalizes a value by its schema: drops unknown fields, nulls and empty values that Go would not write, checks
//! types, and brings quantities and times into canonical form.

use api::quantity::Quantity;
use api::schema::{Field, Scalar, Shape, Type, TypeDefinition};
use api::time;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value};

use super::go_type_errors::{TypeMismatch, json_type_name};
use super::paths::{add_path, prefix_items, prefix_paths};

/// Normalizes a value. Paths of unknown fields are added to `unknown`.
pub(super) fn conform(value: &mut Value, shape: &Shape, unknown: &mut Vec<String>) -> Result<(), TypeMismatch> {
    match shape {
        Shape::Scalar(scalar) => self::scalar(value, *scalar),
        Shape::List(item) => list(value, item, shape, unknown),
        Shape::Map(item) => map(value, item, shape, unknown),
        Shape::Type(ty) => match ty.definition() {
            TypeDefinition::Scalar(scalar) => self::scalar(value, scalar),
            TypeDefinition::Struct(_) => structure(value, *ty, unknown),
        },
    }
}

fn structure(value: &mut Value, ty: Type, unknown: &mut Vec<String>) -> Result<(), TypeMismatch> {
    let Value::Object(fields) = value else { return Err(TypeMismatch::new(json_type_name(value), ty.go_name())) };
    let mut failed = None;
    fields.retain(|name, value| {
        let reported = unknown.len();
        match ty.field(name) {
            None => add_path(unknown, name),
            Some(_) if value.is_null() => {}
            Some(field) => {
                if let Err(error) = conform(value, &field.shape, unknown) {
                    failed.get_or_insert_with(|| error.in_field(name, ty.short_name()));
                }
                prefix_paths(unknown, reported, name);
                return !is_omitted(value, field);
            }
        }
        false
    });
    failed.map_or(Ok(()), Err)
}

/// Whether Kubernetes omits the field when it writes the object (`omitempty`): its Go type holds it by value, and it is
/// empty. Structs are written even then, and so are quantities and `IntOrString`, which are structs in Go.
fn is_omitted(value: &Value, field: &Field) -> bool {
    let by_value = field.number.as_ref().is_some_and(|number| !number.pointer);
    if field.required || !by_value {
        return false;
    }
    match value {
        Value::Array(items) => items.is_empty(),
        Value::Object(entries) => entries.is_empty() && matches!(field.shape, Shape::Map(_)),
        Value::String(text) => text.is_empty(),
        Value::Bool(set) => !set,
        Value::Number(number) => number.as_f64() == Some(0.0) && field.shape.scalar() != Some(Scalar::IntOrString),
        Value::Null => true,
    }
}

fn list(value: &mut Value, item: &Shape, shape: &Shape, unknown: &mut Vec<String>) -> Result<(), TypeMismatch> {
    let Value::Array(items) = value else { return Err(TypeMismatch::new(json_type_name(value), shape.go_name())) };
    for (index, item_value) in items.iter_mut().enumerate() {
        let reported = unknown.len();
        element(item_value, item, unknown)?;
        prefix_items(unknown, reported, index);
    }
    Ok(())
}

fn map(value: &mut Value, item: &Shape, shape: &Shape, unknown: &mut Vec<String>) -> Result<(), TypeMismatch> {
    let Value::Object(entries) = value else { return Err(TypeMismatch::new(json_type_name(value), shape.go_name())) };
    for (name, item_value) in entries.iter_mut() {
        let reported = unknown.len();
        element(item_value, item, unknown)?;
        prefix_paths(unknown, reported, name);
    }
    Ok(())
}

/// Normalizes an item of a list or map. Items cannot be absent, so null becomes the type's zero value.
fn element(value: &mut Value, shape: &Shape, unknown: &mut Vec<String>) -> Result<(), TypeMismatch> {
    if value.is_null() {
        *value = zero_value(shape);
        return Ok(());
    }
    conform(value, shape, unknown)
}

fn zero_value(shape: &Shape) -> Value {
    match (shape, shape.scalar()) {
        (_, Some(Scalar::String | Scalar::Bytes)) => "".into(),
        (_, Some(Scalar::Boolean)) => false.into(),
        (_, Some(Scalar::Int32 | Scalar::Int64 | Scalar::Double | Scalar::IntOrString)) => 0.into(),
        (_, Some(Scalar::Quantity)) => "0".into(),
        (_, Some(Scalar::Time | Scalar::MicroTime | Scalar::Object | Scalar::Any)) => Value::Null,
        (Shape::List(_), None) => Value::Array(Vec::new()),
        (_, None) => Value::Object(Map::new()),
    }
}

fn scalar(value: &mut Value, scalar: Scalar) -> Result<(), TypeMismatch> {
    let mismatch = |value: &Value, expected: &str| Err(TypeMismatch::new(json_type_name(value), expected));
    match (scalar, &*value) {
        (Scalar::Any | Scalar::Object, _)
        | (Scalar::String | Scalar::IntOrString, Value::String(_))
        | (Scalar::Boolean, Value::Bool(_))
        | (Scalar::Double, Value::Number(_)) => Ok(()),
        (Scalar::Int32 | Scalar::IntOrString, Value::Number(number)) => {
            let fits = number.as_i64().is_some_and(|number| i32::try_from(number).is_ok());
            if fits { Ok(()) } else { Err(TypeMismatch::new(format!("number {number}"), "int32")) }
        }
        (Scalar::Int64, Value::Number(number)) => {
            if number.is_i64() {
                Ok(())
            } else {
                Err(TypeMismatch::new(format!("number {number}"), "int64"))
            }
        }
        (Scalar::Quantity, amount) => {
            let amount = Quantity::from_value(amount).map_err(|error| TypeMismatch::with_message(error.to_string()))?;
            *value = amount.to_string().into();
            Ok(())
        }
        (Scalar::Bytes, Value::String(text)) => {
            let text = normalize_base64(text)?;
            *value = text.into();
            Ok(())
        }
        (Scalar::Time | Scalar::MicroTime, Value::String(text)) => {
            let text = normalize_time(text, scalar)?;
            *value = text.into();
            Ok(())
        }
        (Scalar::IntOrString, value_of_other_type) => mismatch(value_of_other_type, "int32"),
        (Scalar::Time | Scalar::MicroTime, value_of_other_type) => mismatch(value_of_other_type, "string"),
        (
            Scalar::String | Scalar::Bytes | Scalar::Boolean | Scalar::Int32 | Scalar::Int64 | Scalar::Double,
            value_of_other_type,
        ) => mismatch(value_of_other_type, scalar.go_name()),
    }
}

/// Returns base64 text without line breaks, which some tools insert.
fn normalize_base64(text: &str) -> Result<String, TypeMismatch> {
    let plain: String = text.chars().filter(|c| !matches!(c, '\r' | '\n')).collect();
    match STANDARD.decode(&plain) {
        Ok(_) => Ok(plain),
        Err(base64::DecodeError::InvalidByte(position, _)) => {
            Err(TypeMismatch::with_message(format!("illegal base64 data at input byte {position}")))
        }
        Err(_) => Err(TypeMismatch::with_message(format!("illegal base64 data at input byte {}", plain.len()))),
    }
}

fn normalize_time(text: &str, scalar: Scalar) -> Result<String, TypeMismatch> {
    let layout = if scalar == Scalar::Time { "2006-01-02T15:04:05Z07:00" } else { "2006-01-02T15:04:05.000000Z07:00" };
    let timestamp = time::parse(text).ok_or_else(|| {
        TypeMismatch::with_message(format!("parsing time {text:?} as \"{layout}\": cannot parse {text:?}"))
    })?;
    Ok(if scalar == Scalar::Time { time::format(timestamp) } else { time::format_micro(timestamp) })
}
