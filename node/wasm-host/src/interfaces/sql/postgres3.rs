//! `spin:postgres` 3: PostgreSQL with dates and times.

use backends::postgres::{Error, Value};
use wasmtime::component::{HasSelf, Resource};

use super::bindings::spin::postgres3_0_0::postgres::{
    self as wit, Column, DbDataType, DbValue, ParameterValue, RowSet,
};
use super::postgres::{self, PostgresHandle};
use crate::ComponentState;
use crate::interfaces::HostInterface;

pub(super) const SPIN_POSTGRES_3: HostInterface = HostInterface {
    names: &["spin:postgres/postgres@3.0.0"],
    link: |linker| wit::add_to_linker::<_, HasSelf<_>>(linker, |state| state),
};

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
        ParameterValue::Date(fields) => Value::Date(postgres::date(fields)?),
        ParameterValue::Time(fields) => Value::Time(postgres::time(fields)?),
        ParameterValue::Datetime(fields) => Value::DateTime(postgres::datetime(fields)?),
        ParameterValue::Timestamp(seconds) => Value::DateTime(postgres::unix_time(seconds)?),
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
        "date" => DbDataType::Date,
        "time" => DbDataType::Time,
        "timestamp" | "timestamptz" => DbDataType::Datetime,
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
        (DbDataType::Date, Value::Date(date)) => DbValue::Date(postgres::date_fields(date)),
        (DbDataType::Time, Value::Time(time)) => DbValue::Time(postgres::time_fields(time)),
        (DbDataType::Datetime, Value::DateTime(value)) => DbValue::Datetime(postgres::datetime_fields(value)),
        (DbDataType::Other, _) => DbValue::Unsupported,
        _ => return None,
    })
}
