//! wasmCloud's `pg-value` in a result.

use backends::postgres::Value;

use super::bindings::wasmcloud::postgres0_2_0::types::{
    Date, HashableF64, MacAddressEui48, MacAddressEui64, Offset, PgValue as Pg, Point, Time, Timestamp, TimestampTz,
};
use super::postgres::{date_fields, time_fields};

/// Converts a value of the type with this name. Returns `None` if `pg-value` cannot represent it.
pub(super) fn value(type_name: &str, value: Value) -> Option<Pg> {
    Some(match (type_name, value) {
        (_, Value::Null) => Pg::Null,
        (_, Value::Bool(value)) => Pg::Bool(value),
        (_, Value::Lsn(value)) => Pg::PgLsn(value),
        (_, Value::Hstore(entries)) => Pg::Hstore(entries),
        ("int2", value) => Pg::Int2(value.into_int()?),
        ("int4", value) => Pg::Int4(value.into_int()?),
        ("int8" | "oid", value) => Pg::Int8(value.into_int()?),
        ("int2vector", value) => Pg::Int2Vector(value.into_list(Value::into_int)?),
        ("float4", value) => Pg::Float4(float(value)?),
        ("float8", value) => Pg::Float8(float(value)?),
        ("numeric", Value::Text(text)) => Pg::Numeric(text),
        ("json", Value::Text(text)) => Pg::Json(text),
        ("jsonb", Value::Text(text)) => Pg::Jsonb(text),
        ("xml", Value::Text(text)) => Pg::Xml(text),
        ("uuid", Value::Text(text)) => Pg::Uuid(text),
        ("cidr", Value::Text(text)) => Pg::Cidr(text),
        ("inet", Value::Text(text)) => Pg::Inet(text),
        ("name", Value::Text(text)) => Pg::Name(text),
        ("char" | "bpchar", value) => Pg::Char(characters(value)?),
        ("varchar", value) => Pg::Varchar((None, value.into_bytes()?)),
        ("bytea", value) => Pg::Bytea(value.into_bytes()?),
        ("bit", value) => Pg::Bit(bits(value)?),
        ("varbit", value) => Pg::BitVarying(varying_bits(value)?),
        ("macaddr", value) => Pg::Macaddr(eui48(value)?),
        ("macaddr8", value) => Pg::Macaddr8(eui64(value)?),
        ("point", value) => Pg::Point(point(value)?),
        ("box", value) => Pg::Box(corners(value)?),
        ("lseg", value) => Pg::Lseg(two_points(value)?),
        ("path", value) => Pg::Path(points(value)?),
        ("polygon", value) => Pg::Polygon(points(value)?),
        ("circle", value) => Pg::Circle(circle(value)?),
        ("date", value) => Pg::Date(date(&value)?),
        ("time", value) => Pg::Time(time(&value)?),
        ("timestamp", value) => Pg::Timestamp(timestamp(&value)?),
        ("timestamptz", value) => Pg::TimestampTz(utc(&value)?),
        (_, Value::Text(text)) => Pg::Text(text),
        (_, value) => array(type_name.strip_prefix('_')?, value)?,
    })
}

fn array(element_type: &str, value: Value) -> Option<Pg> {
    Some(match element_type {
        "bool" => Pg::BoolArray(value.into_list(Value::into_bool)?),
        "int2" => Pg::Int2Array(value.into_list(Value::into_int)?),
        "int4" => Pg::Int4Array(value.into_list(Value::into_int)?),
        "int8" | "oid" => Pg::Int8Array(value.into_list(Value::into_int)?),
        "int2vector" => Pg::Int2VectorArray(value.into_list(|vector| vector.into_list(Value::into_int))?),
        "float4" => Pg::Float4Array(value.into_list(float)?),
        "float8" => Pg::Float8Array(value.into_list(float)?),
        "numeric" => Pg::NumericArray(value.into_list(Value::into_text)?),
        "json" => Pg::JsonArray(value.into_list(Value::into_text)?),
        "jsonb" => Pg::JsonbArray(value.into_list(Value::into_text)?),
        "xml" => Pg::XmlArray(value.into_list(Value::into_text)?),
        "uuid" => Pg::UuidArray(value.into_list(Value::into_text)?),
        "cidr" => Pg::CidrArray(value.into_list(Value::into_text)?),
        "inet" => Pg::InetArray(value.into_list(Value::into_text)?),
        "name" => Pg::NameArray(value.into_list(Value::into_text)?),
        "char" | "bpchar" => Pg::CharArray(value.into_list(characters)?),
        "varchar" => Pg::VarcharArray(value.into_list(|value| Some((None, value.into_bytes()?)))?),
        "bytea" => Pg::ByteaArray(value.into_list(Value::into_bytes)?),
        "bit" => Pg::BitArray(value.into_list(bits)?),
        "varbit" => Pg::VarbitArray(value.into_list(varying_bits)?),
        "macaddr" => Pg::MacaddrArray(value.into_list(eui48)?),
        "macaddr8" => Pg::Macaddr8Array(value.into_list(eui64)?),
        "point" => Pg::PointArray(value.into_list(point)?),
        "box" => Pg::BoxArray(value.into_list(corners)?),
        "lseg" => Pg::LsegArray(value.into_list(two_points)?),
        "path" => Pg::PathArray(value.into_list(points)?),
        "polygon" => Pg::PolygonArray(value.into_list(points)?),
        "circle" => Pg::CircleArray(value.into_list(circle)?),
        "date" => Pg::DateArray(value.into_list(|value| date(&value))?),
        "time" => Pg::TimeArray(value.into_list(|value| time(&value))?),
        "timestamp" => Pg::TimestampArray(value.into_list(|value| timestamp(&value))?),
        "timestamptz" => Pg::TimestampTzArray(value.into_list(|value| utc(&value))?),
        "pg_lsn" => {
            Pg::PgLsnArray(value.into_list(|value| if let Value::Lsn(lsn) = value { Some(lsn) } else { None })?)
        }
        _ => Pg::TextArray(value.into_list(Value::into_text)?),
    })
}

/// Splits a number into its mantissa, binary exponent and sign.
fn hashable(value: f64) -> HashableF64 {
    let bits = value.to_bits();
    let (fraction, biased) = (bits & ((1 << 52) - 1), i16::try_from((bits >> 52) & 0x7ff).unwrap_or_default());
    let mantissa = if biased == 0 { fraction << 1 } else { fraction | (1 << 52) };
    (mantissa, biased - 1075, if value.is_sign_negative() { -1 } else { 1 })
}

fn float(value: Value) -> Option<HashableF64> {
    value.into_f64().map(hashable)
}

fn characters(value: Value) -> Option<(u32, Vec<u8>)> {
    let bytes = value.into_bytes()?;
    Some((bytes.len().try_into().ok()?, bytes))
}

fn bits(value: Value) -> Option<(u32, Vec<u8>)> {
    if let Value::Bits(length, bytes) = value { Some((length, bytes)) } else { None }
}

fn varying_bits(value: Value) -> Option<(Option<u32>, Vec<u8>)> {
    bits(value).map(|(length, bytes)| (Some(length), bytes))
}

fn eui48(value: Value) -> Option<MacAddressEui48> {
    Some(MacAddressEui48 { bytes: <[u8; 6]>::try_from(value.into_bytes()?).ok()?.into() })
}

fn eui64(value: Value) -> Option<MacAddressEui64> {
    Some(MacAddressEui64 { bytes: <[u8; 8]>::try_from(value.into_bytes()?).ok()?.into() })
}

fn coordinates(value: Value) -> Option<Vec<HashableF64>> {
    if let Value::Coordinates(numbers) = value { Some(numbers.into_iter().map(hashable).collect()) } else { None }
}

fn points(value: Value) -> Option<Vec<Point>> {
    Some(coordinates(value)?.as_chunks::<2>().0.iter().map(|[x, y]| (*x, *y)).collect())
}

fn point(value: Value) -> Option<Point> {
    points(value)?.pop()
}

fn two_points(value: Value) -> Option<(Point, Point)> {
    Some(<[Point; 2]>::try_from(points(value)?).ok()?.into())
}

/// PostgreSQL has the upper right corner first, and wasmCloud the lower left one.
fn corners(value: Value) -> Option<(Point, Point)> {
    two_points(value).map(|(upper_right, lower_left)| (lower_left, upper_right))
}

fn circle(value: Value) -> Option<(Point, HashableF64)> {
    let [x, y, radius] = <[HashableF64; 3]>::try_from(coordinates(value)?).ok()?;
    Some(((x, y), radius))
}

fn date(value: &Value) -> Option<Date> {
    let (year, month, day) = match value {
        Value::Date(date) => date_fields(*date),
        Value::DateTime(value) => date_fields(value.date()),
        Value::Infinity => return Some(Date::PositiveInfinity),
        Value::NegativeInfinity => return Some(Date::NegativeInfinity),
        _ => return None,
    };
    Some(Date::Ymd((year, month.into(), day.into())))
}

fn time(value: &Value) -> Option<Time> {
    let (hour, minute, second, nanosecond) = match value {
        Value::Time(time) => time_fields(*time),
        Value::DateTime(value) => time_fields(value.time()),
        Value::Infinity | Value::NegativeInfinity => (0, 0, 0, 0),
        _ => return None,
    };
    Some(Time { hour: hour.into(), min: minute.into(), sec: second.into(), micro: nanosecond / 1000 })
}

fn timestamp(value: &Value) -> Option<Timestamp> {
    Some(Timestamp { date: date(value)?, time: time(value)? })
}

fn utc(value: &Value) -> Option<TimestampTz> {
    Some(TimestampTz { timestamp: timestamp(value)?, offset: Offset::WesternHemisphereSecs(0) })
}

#[cfg(test)]
mod tests {
    use super::super::wasmcloud_parameters::parameters;
    use super::*;

    #[test]
    fn floats_keep_their_bits() {
        assert_eq!(hashable(-2.0), (1 << 52, -51, -1));
        for number in [0.0, -0.0, 0.1, f64::MAX, f64::MIN_POSITIVE, 5e-324, f64::NEG_INFINITY, f64::NAN] {
            let back = parameters(vec![Pg::Float8(hashable(number))]).unwrap().remove(0).into_f64().unwrap();
            assert_eq!(back.to_bits(), number.to_bits(), "{number}");
        }
    }
}
