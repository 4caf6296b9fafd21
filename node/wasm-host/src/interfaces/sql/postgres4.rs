//! `spin:postgres` 4: PostgreSQL with more types, structured errors, a choice of CA, and asynchronous functions.

use std::sync::Arc;

use backends::postgres::{Address, Bound, Error, ServerError, Value};
use wasmtime::component::{HasSelf, Resource};

use super::bindings::spin::postgres4_2_0::postgres::{
    self as wit, Column, DbDataType, DbError, DbValue, Interval, ParameterValue, QueryError, RangeBoundKind, Row,
    RowSet,
};
use super::postgres::{self, PostgresHandle};
use super::resources::{self, Instance, Limited, Streamed};
use crate::ComponentState;
use crate::interfaces::HostInterface;

pub(super) const SPIN_POSTGRES_4: HostInterface = HostInterface {
    names: &["spin:postgres/postgres@4.2.0"],
    link: |linker| wit::add_to_linker::<_, HasSelf<_>>(linker, |state| state),
};

/// The lower and the upper bound.
type Range<T> = (Option<(T, RangeBoundKind)>, Option<(T, RangeBoundKind)>);

/// Handle of a connection builder. Its constructor cannot fail, so it keeps the error of an invalid address.
#[allow(unreachable_pub, reason = "re-exported by the generated module")]
#[derive(Debug)]
pub struct BuilderHandle(Result<Address, String>);

impl Limited for BuilderHandle {
    const NOUN: &'static str = "PostgreSQL connection builders";
    const LIMIT: usize = 64;
}

postgres::implement_connection!();

async fn open<T>(instance: &Instance<T>, address: Result<Address, String>) -> Outcome<Resource<PostgresHandle>> {
    let host = instance.with(|mut access| Arc::clone(&access.get().host));
    let connected = postgres::connect(&host, address).await;
    Ok(instance.with(|mut access| postgres::add(access.get(), connected))?.map_err(wit::Error::ConnectionFailed))
}

impl<T> wit::HostConnectionWithStore<T> for HasSelf<ComponentState> {
    async fn open_async(instance: &Instance<T>, address: String) -> Outcome<Resource<PostgresHandle>> {
        open(instance, postgres::parse(&address)).await
    }

    async fn query_async(
        instance: &Instance<T>,
        this: Resource<PostgresHandle>,
        sql: String,
        values: Vec<ParameterValue>,
    ) -> Outcome<Streamed<Column, Row, wit::Error>> {
        let handle = instance.with(|mut access| access.get().table.get(&this).cloned())?;
        match query(handle, sql, values).await {
            Ok((RowSet { columns, rows }, size)) => {
                Ok(resources::stream(instance, columns, rows, size)?
                    .map_err(|error| wit::Error::Other(error.to_string())))
            }
            Err(error) => Ok(Err(error)),
        }
    }

    async fn execute_async(
        instance: &Instance<T>,
        this: Resource<PostgresHandle>,
        sql: String,
        values: Vec<ParameterValue>,
    ) -> Outcome<u64> {
        let handle = instance.with(|mut access| access.get().table.get(&this).cloned())?;
        Ok(execute(handle, sql, values).await)
    }
}

impl wit::HostConnectionBuilder for ComponentState {
    async fn new(&mut self, address: String) -> wasmtime::Result<Resource<BuilderHandle>> {
        Ok(BuilderHandle(postgres::parse(&address)).add_to(&mut self.table)??)
    }

    async fn set_ca_root(&mut self, this: Resource<BuilderHandle>, pem: String) -> Outcome<()> {
        Ok(match &mut self.table.get_mut(&this)?.0 {
            Ok(address) => address.set_roots(&pem).map_err(|error| wit::Error::Other(error.to_string())),
            Err(error) => Err(wit::Error::ConnectionFailed(error.clone())),
        })
    }

    async fn build(&mut self, this: Resource<BuilderHandle>) -> Outcome<Resource<PostgresHandle>> {
        let address = self.table.get(&this)?.0.clone();
        let connected = postgres::connect(&self.host, address).await;
        Ok(postgres::add(self, connected)?.map_err(wit::Error::ConnectionFailed))
    }

    async fn drop(&mut self, this: Resource<BuilderHandle>) -> wasmtime::Result<()> {
        self.table.delete(this)?;
        Ok(())
    }
}

impl<T> wit::HostConnectionBuilderWithStore<T> for HasSelf<ComponentState> {
    async fn build_async(instance: &Instance<T>, this: Resource<BuilderHandle>) -> Outcome<Resource<PostgresHandle>> {
        let address = instance.with(|mut access| access.get().table.get(&this).map(|builder| builder.0.clone()))?;
        open(instance, address).await
    }
}

impl From<Error> for wit::Error {
    fn from(error: Error) -> Self {
        match error {
            Error::Server(error) => {
                let ServerError { text: as_text, severity, code, message, detail, extras } = *error;
                Self::QueryFailed(QueryError::DbError(DbError { as_text, severity, code, message, detail, extras }))
            }
            Error::Timeout | Error::ResultTooLarge => Self::QueryFailed(QueryError::Text(error.to_string())),
            Error::Connection(_) => Self::ConnectionFailed(error.to_string()),
            Error::Parameter(_) => Self::BadParameter(error.to_string()),
            Error::Conversion(_) => Self::ValueConversionFailed(error.to_string()),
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
        ParameterValue::Str(text) | ParameterValue::Uuid(text) | ParameterValue::Decimal(text) => Value::Text(text),
        // The server rejects bytes that are not UTF-8.
        ParameterValue::Jsonb(bytes) => {
            String::from_utf8(bytes).map_or_else(|error| Value::Bytes(error.into_bytes()), Value::Text)
        }
        ParameterValue::Date(fields) => Value::Date(postgres::date(fields)?),
        ParameterValue::Time(fields) => Value::Time(postgres::time(fields)?),
        ParameterValue::Datetime(fields) => Value::DateTime(postgres::datetime(fields)?),
        ParameterValue::Timestamp(seconds) => Value::DateTime(postgres::unix_time(seconds)?),
        ParameterValue::Interval(Interval { micros, days, months }) => Value::Interval { months, days, micros },
        ParameterValue::RangeInt32(range) => range_parameter(range, |value| Value::Int(value.into())),
        ParameterValue::RangeInt64(range) => range_parameter(range, Value::Int),
        ParameterValue::RangeDecimal(range) => range_parameter(range, Value::Text),
        ParameterValue::ArrayInt32(array) => array_parameter(array, |value| Value::Int(value.into())),
        ParameterValue::ArrayInt64(array) => array_parameter(array, Value::Int),
        ParameterValue::ArrayDecimal(array) | ParameterValue::ArrayStr(array) => array_parameter(array, Value::Text),
    })
}

fn range_parameter<T>((lower, upper): Range<T>, convert: fn(T) -> Value) -> Value {
    let bound = |(value, kind): (T, RangeBoundKind)| {
        Box::new(Bound { value: convert(value), inclusive: kind == RangeBoundKind::Inclusive })
    };
    Value::Range(lower.map(bound), upper.map(bound))
}

fn array_parameter<T>(elements: Vec<Option<T>>, convert: fn(T) -> Value) -> Value {
    Value::array(elements, |element| element.map_or(Value::Null, convert))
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
        "interval" => DbDataType::Interval,
        "uuid" => DbDataType::Uuid,
        "jsonb" => DbDataType::Jsonb,
        "numeric" => DbDataType::Decimal,
        "int4range" => DbDataType::RangeInt32,
        "int8range" => DbDataType::RangeInt64,
        "numrange" => DbDataType::RangeDecimal,
        "_int4" => DbDataType::ArrayInt32,
        "_int8" => DbDataType::ArrayInt64,
        "_numeric" => DbDataType::ArrayDecimal,
        "_text" | "_varchar" | "_bpchar" => DbDataType::ArrayStr,
        _ => DbDataType::Other(type_name.to_owned()),
    }
}

fn decodes(type_name: &str) -> bool {
    !matches!(data_type(type_name), DbDataType::Other(_))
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
        (_, Value::Interval { months, days, micros }) => DbValue::Interval(Interval { micros, days, months }),
        (DbDataType::Uuid, value) => DbValue::Uuid(value.into_text()?),
        (DbDataType::Jsonb, value) => DbValue::Jsonb(value.into_bytes()?),
        (DbDataType::Decimal, value) => DbValue::Decimal(value.into_text()?),
        (DbDataType::RangeInt32, value) => DbValue::RangeInt32(range(value, Value::into_int)?),
        (DbDataType::RangeInt64, value) => DbValue::RangeInt64(range(value, Value::into_int)?),
        (DbDataType::RangeDecimal, value) => DbValue::RangeDecimal(range(value, Value::into_text)?),
        (DbDataType::ArrayInt32, value) => DbValue::ArrayInt32(array(value, Value::into_int)?),
        (DbDataType::ArrayInt64, value) => DbValue::ArrayInt64(array(value, Value::into_int)?),
        (DbDataType::ArrayDecimal, value) => DbValue::ArrayDecimal(array(value, Value::into_text)?),
        (DbDataType::ArrayStr, value) => DbValue::ArrayStr(array(value, Value::into_text)?),
        (DbDataType::Other(_), Value::Raw(bytes)) => DbValue::Unsupported(bytes),
        _ => return None,
    })
}

fn range<T>(value: Value, convert: fn(Value) -> Option<T>) -> Option<Range<T>> {
    let Value::Range(lower, upper) = value else { return None };
    let bound = |bound: Option<Box<Bound>>| {
        let Some(bound) = bound else { return Some(None) };
        let kind = if bound.inclusive { RangeBoundKind::Inclusive } else { RangeBoundKind::Exclusive };
        Some(Some((convert(bound.value)?, kind)))
    };
    Some((bound(lower)?, bound(upper)?))
}

fn array<T>(value: Value, convert: fn(Value) -> Option<T>) -> Option<Vec<Option<T>>> {
    value.into_list(|element| if element == Value::Null { Some(None) } else { convert(element).map(Some) })
}
