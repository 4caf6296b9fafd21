//! Reads a guest's values by the names of their fields and cases.

use wasmtime::component::Val;

/// A value of the guest. One that is missing, or has another type than expected, reads as empty.
#[derive(Clone, Copy)]
pub(crate) struct Data<'a>(pub(super) Option<&'a Val>);

impl<'a> Data<'a> {
    /// An `option` stands for its content.
    pub(crate) fn new(value: Option<&'a Val>) -> Self {
        match value {
            Some(Val::Option(content)) => Self(content.as_deref()),
            _ => Self(value),
        }
    }

    pub(super) fn is_present(self) -> bool {
        self.0.is_some()
    }

    pub(super) fn is_record(self) -> bool {
        matches!(self.0, Some(Val::Record(_)))
    }

    pub(super) fn is_true(self) -> bool {
        matches!(self.0, Some(Val::Bool(true)))
    }

    pub(super) fn has_flag(self, name: &str) -> bool {
        matches!(self.0, Some(Val::Flags(flags)) if flags.iter().any(|flag| flag == name))
    }

    pub(super) fn field(self, name: &str) -> Self {
        let Some(Val::Record(fields)) = self.0 else { return Self(None) };
        Self::new(fields.iter().find(|(field, _)| field == name).map(|(_, value)| value))
    }

    /// Returns the members of a list or tuple.
    pub(super) fn items(self) -> impl ExactSizeIterator<Item = Self> {
        let items: &[Val] = match self.0 {
            Some(Val::List(items) | Val::Tuple(items)) => items,
            _ => &[],
        };
        items.iter().map(|item| Self::new(Some(item)))
    }

    /// Returns the case of a variant or enum.
    pub(super) fn case(self) -> &'a str {
        match self.0 {
            Some(Val::Variant(name, _) | Val::Enum(name)) => name,
            _ => "",
        }
    }

    /// Returns the content of a variant, and any other value itself.
    pub(super) fn payload(self) -> Self {
        match self.0 {
            Some(Val::Variant(_, payload)) => Self::new(payload.as_deref()),
            _ => self,
        }
    }

    pub(super) fn text(self) -> &'a str {
        match self.0 {
            Some(Val::String(text)) => text,
            _ => "",
        }
    }

    /// Returns an integer that fits into OTLP's signed ones.
    pub(super) fn integer(self) -> Option<i64> {
        match *self.payload().0? {
            Val::U8(number) => Some(number.into()),
            Val::S8(number) => Some(number.into()),
            Val::U32(number) => Some(number.into()),
            Val::S32(number) => Some(number.into()),
            Val::U64(number) => number.try_into().ok(),
            Val::S64(number) => Some(number),
            _ => None,
        }
    }

    /// Returns an unsigned integer.
    pub(super) fn count(self) -> u64 {
        match self.0 {
            Some(Val::U64(number)) => *number,
            _ => self.integer().and_then(|number| number.try_into().ok()).unwrap_or_default(),
        }
    }

    /// Returns a number of any type.
    pub(super) fn float(self) -> Option<f64> {
        match *self.payload().0? {
            Val::Float64(number) => Some(number),
            Val::U64(number) => Some(number as f64),
            _ => self.integer().map(|number| number as f64),
        }
    }

    /// Returns a `datetime` in nanoseconds since 1970.
    pub(super) fn time(self) -> Option<u64> {
        let whole = self.field("seconds").count().saturating_mul(1_000_000_000);
        self.is_record().then_some(whole.saturating_add(self.field("nanoseconds").count()))
    }

    /// Returns the id of a trace, if it is valid.
    pub(super) fn trace_id(self) -> Option<u128> {
        u128::from_str_radix(self.text(), 16).ok().filter(|id| *id != 0)
    }

    /// Returns the id of a span, if it is valid.
    pub(super) fn span_id(self) -> Option<u64> {
        self.trace_id()?.try_into().ok()
    }
}
