//! A value inside an object together with its path, so that a validation rule can report where the error is.

mod path;

use serde_json::Value;

use crate::field_error::{FieldError, FieldProblem};
use crate::json;
use path::FieldPath;

/// All errors of an object.
pub type Errors = Vec<FieldError>;

/// A value and its path. The value of an absent field is null.
#[derive(Clone, Debug)]
pub struct Field<'a> {
    path: FieldPath,
    /// The value; null if the field is absent.
    pub value: &'a Value,
}

static NULL: Value = Value::Null;

/// Message about a field that may not change.
pub const IMMUTABLE: &str = "field is immutable";

impl<'a> Field<'a> {
    /// The object itself, with an empty path.
    pub fn root(value: &'a Value) -> Self {
        Self { path: FieldPath::new(""), value }
    }

    /// Returns this value with the path of another field, for error messages.
    pub fn reported_at(self, field: &Field<'_>) -> Self {
        Self { path: field.path.clone(), ..self }
    }

    /// Returns this value with another path, for error messages.
    pub fn reported_as(self, path: impl Into<String>) -> Self {
        Self { path: FieldPath::new(&path.into()), ..self }
    }

    /// Returns another value at the same path.
    pub fn with_value<'b>(&self, value: &'b Value) -> Field<'b> {
        Field { path: self.path.clone(), value }
    }

    /// The path, e.g. `spec.containers[0].image`.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// The field of that name.
    pub fn at(&self, name: &str) -> Self {
        Self { path: self.path.field(name), value: self.value.get(name).unwrap_or(&NULL) }
    }

    /// The field of that name, if it is set. This is faster than [`Field::at`] for fields that are usually absent.
    pub fn get(&self, name: &str) -> Option<Self> {
        let value = self.value.get(name).filter(|value| !value.is_null())?;
        Some(Self { path: self.path.field(name), value })
    }

    /// Returns this value with the path that it has in another API version.
    pub fn renamed(self, path: &str) -> Self {
        Self { path: FieldPath::new(path), value: self.value }
    }

    /// The items of a list.
    pub fn items(&self) -> impl Iterator<Item = Field<'a>> + use<'a> {
        let path = self.path.clone();
        let items = self.value.as_array().into_iter().flatten().enumerate();
        items.map(move |(index, value)| Field { path: path.item(index), value })
    }

    /// The item at that index of a list.
    pub fn nth(&self, index: usize) -> Self {
        Self { path: self.path.item(index), value: self.value.get(index).unwrap_or(&NULL) }
    }

    /// The entries of a map and their keys.
    pub fn entries(&self) -> impl Iterator<Item = (&'a str, Field<'a>)> + use<'a> {
        let path = self.path.clone();
        let entries = self.value.as_object().into_iter().flatten();
        entries.map(move |(key, value)| (key.as_str(), Field { path: path.entry(key), value }))
    }

    /// The entry with that key, which may contain any character.
    pub fn entry(&self, key: &str) -> Self {
        Self { path: self.path.entry(key), value: self.value.get(key).unwrap_or(&NULL) }
    }

    /// The string; empty if the value is none.
    pub fn text(&self) -> &'a str {
        self.value.as_str().unwrap_or_default()
    }

    /// The integer, if the value is one.
    pub fn integer(&self) -> Option<i64> {
        self.value.as_i64()
    }

    /// Whether the value is `true`.
    pub fn is_true(&self) -> bool {
        *self.value == true
    }

    /// Whether the field is given, even if it is empty.
    pub fn is_set(&self) -> bool {
        !self.value.is_null()
    }

    /// Whether the field is absent or empty.
    pub fn is_empty(&self) -> bool {
        json::is_empty(self.value)
    }

    /// The error for a missing value.
    pub fn required(&self, detail: &str) -> FieldError {
        FieldError::required(self.path(), detail)
    }

    /// The error for an invalid value.
    pub fn invalid(&self, detail: impl Into<String>) -> FieldError {
        FieldError::invalid(self.path(), self.value, detail)
    }

    /// Like [`Field::invalid`], about a key or another part of the value.
    pub fn invalid_part(&self, part: impl Into<Value>, detail: impl Into<String>) -> FieldError {
        FieldError::invalid(self.path(), &part.into(), detail)
    }

    /// Like [`Field::invalid`], without the value in the message.
    pub fn invalid_without_value(&self, detail: impl Into<String>) -> FieldError {
        FieldError { path: self.path().to_owned(), problem: FieldProblem::InvalidWithoutValue(detail.into()) }
    }

    /// The error for a field that may not be set or changed.
    pub fn forbidden(&self, detail: impl Into<String>) -> FieldError {
        FieldError::forbidden(self.path(), detail)
    }

    /// The error for a value that occurs twice.
    pub fn duplicate(&self) -> FieldError {
        FieldError::duplicate(self.path(), self.value)
    }

    /// Like [`Field::duplicate`], naming the parts that are equal.
    pub fn duplicate_of(&self, parts: &Value) -> FieldError {
        FieldError::duplicate(self.path(), parts)
    }

    /// Like [`Field::duplicate`], with a detail about what must differ.
    pub fn duplicate_with_detail(&self, detail: &str) -> FieldError {
        let problem = FieldProblem::DuplicateOf(self.value.to_string(), detail.to_owned());
        FieldError { path: self.path().to_owned(), problem }
    }

    /// The error for a reference to something that does not exist.
    pub fn not_found(&self) -> FieldError {
        FieldError { path: self.path().to_owned(), problem: FieldProblem::NotFound(self.value.to_string()) }
    }

    /// Like [`Field::not_found`], about a part of the value, with a detail about where it should exist.
    pub fn not_found_among(&self, part: &str, detail: &str) -> FieldError {
        let problem = FieldProblem::NotFoundAmong(Value::from(part).to_string(), detail.to_owned());
        FieldError { path: self.path().to_owned(), problem }
    }

    /// The error for a value of more than `max` bytes.
    pub fn too_long(&self, max: usize) -> FieldError {
        FieldError { path: self.path().to_owned(), problem: FieldProblem::TooLong(max) }
    }

    /// An error if a list has more than `max` items.
    pub fn too_many(&self, max: usize) -> Option<FieldError> {
        let count = self.value.as_array().map_or(0, Vec::len);
        (count > max).then(|| FieldError { path: self.path().to_owned(), problem: FieldProblem::TooMany(count, max) })
    }

    /// The error for a map with too many entries.
    pub fn too_many_entries(&self, count: usize, max: usize) -> FieldError {
        FieldError { path: self.path().to_owned(), problem: FieldProblem::TooMany(count, max) }
    }

    /// An error if the field is absent or empty.
    pub fn must_be_set(&self) -> Option<FieldError> {
        self.is_empty().then(|| self.required(""))
    }

    /// An error if the field has another value than those allowed.
    pub fn one_of(&self, allowed: &[&str]) -> Option<FieldError> {
        let is_invalid = self.is_set() && !allowed.contains(&self.text());
        is_invalid.then(|| self.not_one_of(allowed))
    }

    /// The error for a value, perhaps empty, that is not among those allowed.
    pub fn not_one_of(&self, allowed: &[&str]) -> FieldError {
        FieldError::not_supported(self.path(), self.text(), allowed)
    }

    /// An error if the field is absent, empty, or not among the allowed values.
    pub fn must_be_one_of(&self, allowed: &[&str]) -> Option<FieldError> {
        self.must_be_set().or_else(|| self.one_of(allowed))
    }

    /// An error if the number is negative.
    pub fn not_negative(&self) -> Option<FieldError> {
        self.at_least(0)
    }

    /// Errors for every negative number among the fields of these names.
    pub fn none_negative(&self, names: &[&str]) -> Errors {
        names.iter().filter_map(|name| self.at(name).not_negative()).collect()
    }

    /// An error if the number is less than `min`.
    pub fn at_least(&self, min: i64) -> Option<FieldError> {
        let is_invalid = self.integer().is_some_and(|number| number < min);
        is_invalid.then(|| self.invalid(format!("must be greater than or equal to {min}")))
    }

    /// An error if the number is out of range.
    pub fn within(&self, min: i64, max: i64) -> Option<FieldError> {
        let is_invalid = self.integer().is_some_and(|number| !(min..=max).contains(&number));
        is_invalid.then(|| self.invalid(format!("must be between {min} and {max}, inclusive")))
    }

    /// An error if the number is not a valid port.
    pub fn port(&self) -> Option<FieldError> {
        self.within(1, 65_535)
    }

    /// Errors of a format rule, unless the field is empty.
    pub fn check_format(&self, rule: fn(&str) -> Vec<String>) -> Errors {
        if self.is_empty() { Errors::new() } else { self.format_errors(rule) }
    }

    /// Errors of a format rule, or an error if the field is empty.
    pub fn must_have_format(&self, rule: fn(&str) -> Vec<String>) -> Errors {
        if self.is_empty() { vec![self.required("")] } else { self.format_errors(rule) }
    }

    fn format_errors(&self, rule: fn(&str) -> Vec<String>) -> Errors {
        rule(self.text()).into_iter().map(|message| self.invalid(message)).collect()
    }

    /// An error if the value has changed.
    pub fn unchanged(&self, old: &Value) -> Option<FieldError> {
        (self.value != old).then(|| self.invalid(IMMUTABLE))
    }
}
