//! Conversions between the values and errors of MySQL and those of Spin.

use backends::mysql::{self, ColumnFlags, ColumnType, Rows, Value};

use super::bindings::fermyon::spin::rdbms_types::{Column, DbDataType, DbValue, Error, ParameterValue, RowSet};

impl From<mysql::Error> for Error {
    fn from(error: mysql::Error) -> Self {
        let text = error.to_string();
        match error {
            mysql::Error::Connection(_) => Self::ConnectionFailed(text),
            mysql::Error::Parameter(_) => Self::BadParameter(text),
            mysql::Error::Server { .. } | mysql::Error::Timeout | mysql::Error::ResultTooLarge => {
                Self::QueryFailed(text)
            }
        }
    }
}

pub(super) fn parameter(value: ParameterValue) -> Value {
    match value {
        ParameterValue::DbNull => Value::NULL,
        ParameterValue::Boolean(value) => value.into(),
        ParameterValue::Int8(value) => value.into(),
        ParameterValue::Int16(value) => value.into(),
        ParameterValue::Int32(value) => value.into(),
        ParameterValue::Int64(value) => value.into(),
        ParameterValue::Uint8(value) => value.into(),
        ParameterValue::Uint16(value) => value.into(),
        ParameterValue::Uint32(value) => value.into(),
        ParameterValue::Uint64(value) => value.into(),
        ParameterValue::Floating32(value) => value.into(),
        ParameterValue::Floating64(value) => value.into(),
        ParameterValue::Str(value) => value.into(),
        ParameterValue::Binary(value) => value.into(),
    }
}

/// Returns the memory that a parameter takes, in bytes.
pub(super) fn parameter_size(value: &ParameterValue) -> usize {
    let content = match value {
        ParameterValue::Str(text) => text.len(),
        ParameterValue::Binary(bytes) => bytes.len(),
        _ => 0,
    };
    size_of::<ParameterValue>() + content
}

pub(super) fn row_set(result: Rows) -> Result<RowSet, Error> {
    let column = |column: &mysql::Column| Column { name: column.name_str().into_owned(), data_type: data_type(column) };
    let columns: Vec<Column> = result.columns.iter().map(column).collect();

    let cell = |(cell, column): (Value, &Column)| {
        value(column.data_type, cell).ok_or_else(|| {
            let name = &column.name;
            Error::ValueConversionFailed(format!("cannot convert the value in the column {name:?}: cast it to CHAR"))
        })
    };
    let rows = result.rows.into_iter().map(|row| row.into_iter().zip(&columns).map(cell).collect());
    Ok(RowSet { rows: rows.collect::<Result<Vec<Vec<DbValue>>, Error>>()?, columns })
}

fn data_type(column: &mysql::Column) -> DbDataType {
    let with_flag = |flag, set, unset| if column.flags().contains(flag) { set } else { unset };
    let integer = |unsigned, signed| with_flag(ColumnFlags::UNSIGNED_FLAG, unsigned, signed);

    match column.column_type() {
        ColumnType::MYSQL_TYPE_TINY => integer(DbDataType::Uint8, DbDataType::Int8),
        ColumnType::MYSQL_TYPE_SHORT => integer(DbDataType::Uint16, DbDataType::Int16),
        ColumnType::MYSQL_TYPE_INT24 | ColumnType::MYSQL_TYPE_LONG => integer(DbDataType::Uint32, DbDataType::Int32),
        ColumnType::MYSQL_TYPE_LONGLONG => integer(DbDataType::Uint64, DbDataType::Int64),
        ColumnType::MYSQL_TYPE_FLOAT => DbDataType::Floating32,
        ColumnType::MYSQL_TYPE_DOUBLE => DbDataType::Floating64,
        ColumnType::MYSQL_TYPE_STRING
        | ColumnType::MYSQL_TYPE_VAR_STRING
        | ColumnType::MYSQL_TYPE_TINY_BLOB
        | ColumnType::MYSQL_TYPE_BLOB
        | ColumnType::MYSQL_TYPE_MEDIUM_BLOB
        | ColumnType::MYSQL_TYPE_LONG_BLOB => with_flag(ColumnFlags::BINARY_FLAG, DbDataType::Binary, DbDataType::Str),
        _ => DbDataType::Other,
    }
}

fn value(data_type: DbDataType, value: Value) -> Option<DbValue> {
    match (data_type, value) {
        (_, Value::NULL) => Some(DbValue::DbNull),
        (_, Value::Int(number)) => integer(data_type, number.into()),
        (_, Value::UInt(number)) => integer(data_type, number.into()),
        (_, Value::Float(number)) => Some(DbValue::Floating32(number)),
        (_, Value::Double(number)) => Some(DbValue::Floating64(number)),
        (DbDataType::Str, Value::Bytes(bytes)) => String::from_utf8(bytes).ok().map(DbValue::Str),
        (DbDataType::Binary, Value::Bytes(bytes)) => Some(DbValue::Binary(bytes)),
        _ => None,
    }
}

fn integer(data_type: DbDataType, number: i128) -> Option<DbValue> {
    match data_type {
        DbDataType::Int8 => number.try_into().ok().map(DbValue::Int8),
        DbDataType::Int16 => number.try_into().ok().map(DbValue::Int16),
        DbDataType::Int32 => number.try_into().ok().map(DbValue::Int32),
        DbDataType::Int64 => number.try_into().ok().map(DbValue::Int64),
        DbDataType::Uint8 => number.try_into().ok().map(DbValue::Uint8),
        DbDataType::Uint16 => number.try_into().ok().map(DbValue::Uint16),
        DbDataType::Uint32 => number.try_into().ok().map(DbValue::Uint32),
        DbDataType::Uint64 => number.try_into().ok().map(DbValue::Uint64),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Servers use these types for long results of expressions. Spin cannot convert them.
    #[test]
    fn long_results_are_strings_unless_they_are_binary() {
        for kind in [ColumnType::MYSQL_TYPE_MEDIUM_BLOB, ColumnType::MYSQL_TYPE_LONG_BLOB] {
            let text = mysql::Column::new(kind);
            let columns = [text.clone(), text.with_flags(ColumnFlags::BINARY_FLAG)].into();
            let result = row_set(Rows { columns, rows: vec![vec!["a".into(), "a".into()]], size: 0 }).unwrap();
            assert!(matches!(result.rows[0][..], [DbValue::Str(_), DbValue::Binary(_)]));
        }
    }
}
