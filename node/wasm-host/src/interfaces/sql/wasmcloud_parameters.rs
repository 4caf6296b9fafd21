//! wasmCloud's `pg-value` as a parameter.

use backends::postgres::{Error, Value};

use super::bindings::wasmcloud::postgres0_2_0::types::{
    Date, HashableF64, MacAddressEui48, MacAddressEui64, PgValue as Pg, Point, Time, Timestamp,
};
use super::postgres;

/// A value, or the reason why there is none.
type Converted = Result<Value, &'static str>;

const INVALID_TIME: &str = "is not a valid date or time";

/// Converts all parameters of a statement.
pub(super) fn parameters(values: Vec<Pg>) -> Result<Vec<Value>, Error> {
    let convert = |(index, value): (usize, Pg)| {
        parameter(value).map_err(|reason| Error::Parameter(format!("parameter ${} {reason}", index + 1)))
    };
    values.into_iter().enumerate().map(convert).collect()
}

fn parameter(value: Pg) -> Converted {
    Ok(match value {
        Pg::Null => Value::Null,
        Pg::Bool(value) | Pg::Boolean(value) => Value::Bool(value),
        Pg::BoolArray(values) => Value::array(values, Value::Bool),
        Pg::SmallInt(value) | Pg::Int2(value) | Pg::SmallSerial(value) | Pg::Serial2(value) => int(value),
        Pg::Integer(value) | Pg::Int(value) | Pg::Int4(value) => int(value),
        Pg::Serial(value) | Pg::Serial4(value) => int(value),
        Pg::BigInt(value) | Pg::Int8(value) | Pg::BigSerial(value) | Pg::Serial8(value) => int(value),
        Pg::Int2Array(values) | Pg::Int2Vector(values) => Value::array(values, int),
        Pg::Int2VectorArray(vectors) => Value::array(vectors, |values| Value::array(values, int)),
        Pg::Int4Array(values) => Value::array(values, int),
        Pg::Int8Array(values) => Value::array(values, int),
        Pg::Double(value) | Pg::Float8(value) | Pg::Real(value) | Pg::Float4(value) => Value::Float(float(value)),
        Pg::Float8Array(values) | Pg::Float4Array(values) => Value::array(values, |value| Value::Float(float(value))),
        Pg::Numeric(text) | Pg::Decimal(text) | Pg::Money(text) | Pg::Cidr(text) | Pg::Inet(text) => Value::Text(text),
        Pg::Json(text) | Pg::Jsonb(text) | Pg::Xml(text) | Pg::Uuid(text) => Value::Text(text),
        Pg::Name(text) | Pg::Text(text) | Pg::TsQuery(text) => Value::Text(text),
        Pg::NumericArray(texts) | Pg::MoneyArray(texts) | Pg::CidrArray(texts) => Value::array(texts, Value::Text),
        Pg::JsonArray(texts) | Pg::JsonbArray(texts) | Pg::XmlArray(texts) => Value::array(texts, Value::Text),
        Pg::NameArray(texts) | Pg::TextArray(texts) => Value::array(texts, Value::Text),
        Pg::InetArray(texts) | Pg::UuidArray(texts) => Value::array(texts, Value::Text),
        Pg::Char((_, bytes)) | Pg::Varchar((_, bytes)) => characters(bytes)?,
        Pg::CharArray(values) => array(values, |(_, bytes)| characters(bytes))?,
        Pg::VarcharArray(values) => array(values, |(_, bytes)| characters(bytes))?,
        Pg::Bytea(bytes) => Value::Bytes(bytes),
        Pg::ByteaArray(values) => Value::array(values, Value::Bytes),
        Pg::Bit((length, bytes)) => Value::Bits(length, bytes),
        Pg::BitArray(values) => Value::array(values, |(length, bytes)| Value::Bits(length, bytes)),
        Pg::BitVarying(value) | Pg::Varbit(value) => bits(value),
        Pg::VarbitArray(values) => Value::array(values, bits),
        Pg::Macaddr(address) => eui48(address),
        Pg::MacaddrArray(addresses) => Value::array(addresses, eui48),
        Pg::Macaddr8(address) => eui64(address),
        Pg::Macaddr8Array(addresses) => Value::array(addresses, eui64),
        Pg::Point(point) => points([point]),
        Pg::PointArray(values) => Value::array(values, |point| points([point])),
        Pg::Box((first, second)) | Pg::Line((first, second)) | Pg::Lseg((first, second)) => points([first, second]),
        Pg::BoxArray(pairs) | Pg::LineArray(pairs) | Pg::LsegArray(pairs) => {
            Value::array(pairs, |(first, second)| points([first, second]))
        }
        Pg::Path(values) | Pg::Polygon(values) => points(values),
        Pg::PathArray(values) | Pg::PolygonArray(values) => Value::array(values, points),
        Pg::Circle(value) => circle(value),
        Pg::CircleArray(values) => Value::array(values, circle),
        Pg::Date(value) => date(value)?,
        Pg::DateArray(values) => array(values, date)?,
        Pg::Time(value) => Value::Time(time(value).ok_or(INVALID_TIME)?),
        Pg::TimeArray(values) => array(values, |value| time(value).map(Value::Time).ok_or(INVALID_TIME))?,
        Pg::Timestamp(value) => timestamp(value)?,
        Pg::TimestampArray(values) => array(values, timestamp)?,
        // As in wasmCloud, the fields are in UTC whatever the offset is.
        Pg::TimestampTz(value) => timestamp(value.timestamp)?,
        Pg::TimestampTzArray(values) => array(values, |value| timestamp(value.timestamp))?,
        Pg::PgLsn(value) => Value::Lsn(value),
        Pg::PgLsnArray(values) => Value::array(values, Value::Lsn),
        Pg::TxidSnapshot(value) => int(value),
        Pg::PgSnapshot((min, max, running)) => {
            Value::Text(format!("{min}:{max}:{}", running.iter().map(i64::to_string).collect::<Vec<_>>().join(",")))
        }
        Pg::Hstore(entries) => Value::Hstore(entries),
        Pg::Interval(_) | Pg::IntervalArray(_) => return Err("has the unsupported type interval: pass it as text"),
        Pg::TimeTz(_) | Pg::TimeTzArray(_) => return Err("has the unsupported type time-tz: pass it as text"),
        Pg::TsVector(_) => return Err("has the unsupported type ts-vector: pass it as text"),
    })
}

fn array<T>(values: Vec<T>, convert: impl Fn(T) -> Converted) -> Converted {
    values.into_iter().map(convert).collect::<Result<_, _>>().map(Value::Array)
}

fn int(value: impl Into<i64>) -> Value {
    Value::Int(value.into())
}

fn float((mantissa, exponent, sign): HashableF64) -> f64 {
    // These are the fields of a NaN, which would otherwise overflow to infinity.
    if exponent == 972 && mantissa > 1 << 52 {
        return f64::NAN;
    }
    // The whole power of the smallest numbers would underflow.
    let (exponent, half) = (i32::from(exponent), i32::from(exponent / 2));
    f64::from(sign) * mantissa as f64 * 2f64.powi(half) * 2f64.powi(exponent - half)
}

fn characters(bytes: Vec<u8>) -> Converted {
    String::from_utf8(bytes).map(Value::Text).map_err(|_| "is not UTF-8")
}

fn bits((length, bytes): (Option<u32>, Vec<u8>)) -> Value {
    Value::Bits(length.unwrap_or(u32::MAX), bytes)
}

fn eui48(address: MacAddressEui48) -> Value {
    mac_address(&<[u8; 6]>::from(address.bytes))
}

fn eui64(address: MacAddressEui64) -> Value {
    mac_address(&<[u8; 8]>::from(address.bytes))
}

fn mac_address(bytes: &[u8]) -> Value {
    Value::Text(hex::encode(bytes))
}

fn points(points: impl IntoIterator<Item = Point>) -> Value {
    Value::Coordinates(points.into_iter().flat_map(|(x, y)| [float(x), float(y)]).collect())
}

fn circle(((x, y), radius): (Point, HashableF64)) -> Value {
    Value::Coordinates([x, y, radius].map(float).into())
}

fn date(date: Date) -> Converted {
    match date {
        Date::PositiveInfinity => Ok(Value::Infinity),
        Date::NegativeInfinity => Ok(Value::NegativeInfinity),
        Date::Ymd((year, month, day)) => {
            let fields = month.try_into().ok().zip(day.try_into().ok());
            fields.and_then(|(month, day)| postgres::date((year, month, day))).map(Value::Date).ok_or(INVALID_TIME)
        }
    }
}

fn time(Time { hour, min, sec, micro }: Time) -> Option<jiff::civil::Time> {
    postgres::time((hour.try_into().ok()?, min.try_into().ok()?, sec.try_into().ok()?, micro.checked_mul(1000)?))
}

fn timestamp(value: Timestamp) -> Converted {
    match date(value.date)? {
        Value::Date(date) => Ok(Value::DateTime(date.to_datetime(time(value.time).ok_or(INVALID_TIME)?))),
        infinity => Ok(infinity),
    }
}
