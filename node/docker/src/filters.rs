//! The parameter `filters` of lists, prunes and events.

use std::collections::BTreeMap;

use regex::{RegexSet, RegexSetBuilder};
use serde::Deserialize;

use crate::error::{Error, Result};
use crate::model::Labels;
use crate::time;

/// Maximum size of the compiled patterns of one filter, in bytes.
const PATTERN_SIZE_MAX: usize = 1 << 20;

/// The values of one filter, in the two forms that clients send.
#[derive(Deserialize)]
#[serde(untagged)]
enum Values {
    List(Vec<String>),
    Set(BTreeMap<String, bool>),
}

/// Filters by name. An object must match one value of each, and all values of `label`.
#[derive(Clone, Debug, Default)]
pub struct Filters(BTreeMap<String, Vec<String>>);

/// The regular expressions of a filter.
#[derive(Debug)]
pub(crate) struct Patterns(Option<RegexSet>);

impl Patterns {
    /// Whether one matches, or there is none.
    pub(crate) fn matches(&self, text: &str) -> bool {
        self.0.as_ref().is_none_or(|patterns| patterns.is_match(text))
    }
}

impl Filters {
    /// Parses the parameter, which may be empty.
    ///
    /// # Errors
    /// It is malformed, or has a filter that is not `known`.
    pub fn parse(text: &str, known: &[&str]) -> Result<Self> {
        let parsed: Option<BTreeMap<String, Values>> =
            serde_json::from_str(if text.is_empty() { "null" } else { text })
                .map_err(|_| Error::invalid("filter", text, "a JSON object whose values are lists of strings"))?;

        let mut filters = BTreeMap::new();
        for (name, values) in parsed.unwrap_or_default() {
            if !known.contains(&name.as_str()) {
                return Err(Error::Invalid(format!("invalid filter '{name}': expected one of {}", known.join(", "))));
            }
            let values = match values {
                Values::List(values) => values,
                Values::Set(values) => values.into_keys().collect(),
            };
            filters.insert(name, values);
        }
        Ok(Self(filters))
    }

    /// Returns the values of a filter.
    pub(crate) fn values(&self, name: &str) -> &[String] {
        self.0.get(name).map_or(&[], Vec::as_slice)
    }

    /// Whether the filter is absent, or one of its values is accepted.
    pub(crate) fn any(&self, name: &str, accepts: impl Fn(&str) -> bool) -> bool {
        let values = self.values(name);
        values.is_empty() || values.iter().any(|value| accepts(value))
    }

    /// Whether the filter is absent, or has this value.
    pub(crate) fn allows(&self, name: &str, actual: &str) -> bool {
        self.any(name, |value| value == actual)
    }

    /// Whether labels satisfy the filters `label` and `label!`.
    pub(crate) fn allows_labels(&self, labels: &Labels) -> bool {
        let has = |filter: &String| Self::has_label(labels, filter);
        let excluded = self.values("label!");
        self.values("label").iter().all(has) && (excluded.is_empty() || !excluded.iter().all(has))
    }

    /// Whether labels have `key` or `key=value`.
    pub(crate) fn has_label(labels: &Labels, filter: &str) -> bool {
        match filter.split_once('=') {
            Some((key, value)) => labels.get(key).is_some_and(|actual| actual == value),
            None => labels.contains_key(filter),
        }
    }

    /// Returns the value of a filter that is true or false.
    pub(crate) fn flag(&self, name: &str) -> Result<Option<bool>> {
        let parse = |value: &String| match value.to_ascii_lowercase().as_str() {
            "true" | "1" => Ok(true),
            "false" | "0" => Ok(false),
            _ => Err(Error::Invalid(format!("invalid filter '{name}={value}': expected true or false"))),
        };
        self.values(name).first().map(parse).transpose()
    }

    /// Compiles the values of a filter as regular expressions.
    pub(crate) fn patterns(&self, name: &str) -> Result<Patterns> {
        let values = self.values(name);
        let patterns = (!values.is_empty()).then(|| RegexSetBuilder::new(values).size_limit(PATTERN_SIZE_MAX).build());
        Ok(Patterns(patterns.transpose().map_err(|error| Error::Invalid(format!("invalid filter '{name}': {error}")))?))
    }

    /// Returns the time of the filter `until`, or the end of time.
    pub(crate) fn until(&self) -> Result<i64> {
        self.values("until").first().map_or(Ok(i64::MAX), |text| time::parse(text, time::now()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_labels_must_match_in_either_form() {
        let labels = Labels::from([("a".to_owned(), "1".to_owned()), ("b".to_owned(), String::new())]);
        let allows = |text| Filters::parse(text, &["label", "label!"]).unwrap().allows_labels(&labels);

        assert!(allows(""));
        assert!(allows(r#"{"label":["a=1","b"]}"#));
        assert!(allows(r#"{"label":{"a":true}}"#));
        assert!(!allows(r#"{"label":["a=1","c"]}"#));
        assert!(!allows(r#"{"label!":["a=1"]}"#));
    }

    #[test]
    fn a_mistyped_filter_is_refused_because_a_prune_would_remove_everything() {
        let error = Filters::parse(r#"{"lable":["a"]}"#, &["label"]).unwrap_err();
        assert_eq!(error.to_string(), "invalid filter 'lable': expected one of label");
    }
}
