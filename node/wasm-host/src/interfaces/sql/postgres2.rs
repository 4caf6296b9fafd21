//! `fermyon:spin/postgres`: PostgreSQL with numbers, strings and bytes.

use backends::postgres::{Error, Value};
use wasmtime::component::{HasSelf, Resource};

use super::bindings::fermyon::spin::postgres as wit;
use super::bindings::fermyon::spin::rdbms_types::{self, Column, DbDataType, DbValue, ParameterValue, RowSet};
use super::postgres::{self, PostgresHandle};
use crate::ComponentState;
use crate::interfaces::HostInterface;

pub(super) const SPIN_POSTGRES_2: HostInterface = HostInterface {
    names: &["fermyon:spin/postgres@2.0.0", "fermyon:spin/rdbms-types@2.0.0"],
    link: |linker| {
        rdbms_types::add_to_linker::<_, HasSelf<_>>(linker, |state| state)?;
        wit::add_to_linker::<_, HasSelf<_>>(linker, |state| state)
    },
};

impl rdbms_types::Host for ComponentState {}

postgres::implement_connection!();

impl From<Error> for wit::Error {
    fn from(error: Error) -> Self {
        let text = error.to_string();
        match error {
            Error::Connection(_) => Self::ConnectionFailed(text),
            Error::Parameter(_) => Self::BadParameter(text),
            Error::Conversion(_) => Self::ValueConversionFailed(text),
            Error::Server(_) | Error::Timeout | Error::ResultTooLarge => Self::QueryFailed(text),
        }
    }
}

fn parameter(value: ParameterValue) -> Option<Value> {
    Some(match value {
        ParameterValue::DbNull => Value::Null,
        ParameterValue::Boolean(value) => Value::Bool(value),
        ParameterValue::Int8(value) => Value::Int(value.into()),
        ParameterValue::Int16(value) => Value::Int(value.into()),
        ParameterValue::Int32(value) => Value::Int(value.into()),
        ParameterValue::Int64(value) => Value::Int(value),
        ParameterValue::Floating32(value) => Value::Float(value.into()),
        ParameterValue::Floating64(value) => Value::Float(value),
        ParameterValue::Binary(value) => Value::Bytes(value),
        ParameterValue::Str(value) => Value::Text(value),
        ParameterValue::Uint8(value) => Value::Int(value.into()),
        ParameterValue::Uint16(value) => Value::Int(value.into()),
        ParameterValue::Uint32(value) => Value::Int(value.into()),
        ParameterValue::Uint64(value) => Value::Text(value.to_string()),
    })
}

fn data_type(type_name: &str) -> DbDataType {
    match type_name {
        "bool" => DbDataType::Boolean,
        "int2" => DbDataType::Int16,
        "int4" => DbDataType::Int32,
        "int8" => DbDataType::Int64,
        "float4" => DbDataType::Floating32,
        "float8" => DbDataType::Floating64,
        "text" | "varchar" | "bpchar" => DbDataType::Str,
        "bytea" => DbDataType::Binary,
        _ => DbDataType::Other,
    }
}

fn decodes(type_name: &str) -> bool {
    data_type(type_name) != DbDataType::Other
}

fn value(type_name: &str, value: Value) -> Option<DbValue> {
    Some(match (data_type(type_name), value) {
        (_, Value::Null) => DbValue::DbNull,
        (DbDataType::Boolean, value) => DbValue::Boolean(value.into_bool()?),
        (DbDataType::Int16, value) => DbValue::Int16(value.into_int()?),
        (DbDataType::Int32, value) => DbValue::Int32(value.into_int()?),
        (DbDataType::Int64, value) => DbValue::Int64(value.into_int()?),
        (DbDataType::Floating32, value) => DbValue::Floating32(value.into_f32()?),
        (DbDataType::Floating64, value) => DbValue::Floating64(value.into_f64()?),
        (DbDataType::Str, value) => DbValue::Str(value.into_text()?),
        (DbDataType::Binary, value) => DbValue::Binary(value.into_bytes()?),
        (DbDataType::Other, _) => DbValue::Unsupported,
        _ => return None,
    })
}
