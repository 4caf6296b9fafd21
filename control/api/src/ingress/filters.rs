//! References to HTTP filters, and the settings that an Ingress or a route gives them.
//!
//! A reference is `SERVICE` or `SERVICE.NAME`. A route can give settings only to the second form.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::Value;
use serde_json::value::RawValue;
use std_ext::CollectBTree;

use crate::{gateway, json};

/// The annotation with a JSON object that maps references to their settings.
pub const SETTINGS: &str = "ingress.bireme.dev/filter-settings";

/// The annotation with the references of those filters that do not see responses.
pub const REQUEST_ONLY: &str = "ingress.bireme.dev/request-only-filters";

/// Maximum size of one filter's settings in bytes, as they are sent with each request.
pub const SETTINGS_MAX: usize = 8 << 10;

/// Returns the references in the annotation of an Ingress.
pub fn references(list: &str) -> impl Iterator<Item = &str> {
    list.split(|letter: char| letter == ',' || letter.is_whitespace()).filter(|name| !name.is_empty())
}

/// Returns the name of the Service in a reference.
#[must_use]
pub fn service(reference: &str) -> &str {
    reference.split_once('.').map_or(reference, |(service, _)| service)
}

/// The settings of an object's filters, by reference.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FilterSettings {
    values: BTreeMap<String, Arc<str>>,
    request_only: BTreeSet<String>,
}

/// Settings that cannot be passed on. A message has at most the beginning of a key, which can be of any length.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    /// The annotation is something other than an object.
    #[error("must be a JSON object that maps filters to their settings")]
    NotAnObject,
    /// The annotation is malformed.
    #[error("invalid JSON: {0}")]
    Json(#[from] serde_json::Error),
    /// A key appears twice.
    #[error("{0:.130} has settings twice; remove one")]
    Repeated(String),
    /// A value exceeds [`SETTINGS_MAX`].
    #[error("the settings of {0:.130} exceed {SETTINGS_MAX} bytes")]
    TooLarge(String),
    /// A key is none of the object's references.
    #[error("{0:.130} has settings but is not among the filters; attach it or remove them")]
    Unused(String),
    /// A reference names settings that do not exist.
    #[error("the filter {0:.130} has no settings; add this key")]
    Missing(String),
    /// A route has settings for a reference without a name.
    #[error("a route must name its settings; write {0:.130}.NAME as the key and in extensionRef")]
    Unnamed(String),
}

impl FilterSettings {
    /// Reads the annotation, if there is one, of an object that has these references.
    ///
    /// # Errors
    /// If it is invalid, or does not fit the references.
    pub fn parse<'a>(text: Option<&str>, references: impl Iterator<Item = &'a str>) -> Result<Self, SettingsError> {
        let references: BTreeSet<&str> = references.collect_btree();
        let entries = match text {
            None => Vec::new(),
            Some(text) if text.trim_start().starts_with('{') => serde_json::from_str::<Entries<'_>>(text)?.0,
            Some(_) => return Err(SettingsError::NotAnObject),
        };

        let mut all = BTreeMap::new();
        for (reference, value) in entries {
            let line = ascii_line(value.get());
            if !references.contains(reference.as_str()) {
                return Err(SettingsError::Unused(reference));
            } else if all.contains_key(&reference) {
                return Err(SettingsError::Repeated(reference));
            } else if line.len() > SETTINGS_MAX {
                return Err(SettingsError::TooLarge(reference));
            }
            all.insert(reference, line.into());
        }

        match references.into_iter().find(|reference| reference.contains('.') && !all.contains_key(*reference)) {
            Some(reference) => Err(SettingsError::Missing(reference.to_owned())),
            None => Ok(Self { values: all, request_only: BTreeSet::new() }),
        }
    }

    /// Adds the annotation [`REQUEST_ONLY`], if there is one.
    #[must_use]
    pub fn with_request_only(self, list: Option<&str>) -> Self {
        Self { request_only: references(list.unwrap_or_default()).map(str::to_owned).collect_btree(), ..self }
    }

    /// Whether the filter of a reference does not see responses. Its Service stands for all its references.
    #[must_use]
    pub fn is_request_only(&self, reference: &str) -> bool {
        self.request_only.contains(reference) || self.request_only.contains(service(reference))
    }

    /// Reads the settings of an HTTPRoute or a GRPCRoute.
    ///
    /// # Errors
    /// If they are invalid, or do not fit the filters of its rules.
    pub fn of_route(route: &Value) -> Result<Self, SettingsError> {
        let references = json::items(route, "/spec/rules").iter().flat_map(gateway::http_filters);
        let settings = Self::parse(route["metadata"]["annotations"][SETTINGS].as_str(), references)?;
        match settings.values.keys().find(|reference| !reference.contains('.')) {
            Some(reference) => Err(SettingsError::Unnamed(reference.clone())),
            None => Ok(settings.with_request_only(route["metadata"]["annotations"][REQUEST_ONLY].as_str())),
        }
    }

    /// Returns the settings of a reference, as JSON in printable ASCII.
    #[must_use]
    pub fn get(&self, reference: &str) -> Option<&str> {
        self.values.get(reference).map(AsRef::as_ref)
    }
}

/// Returns valid JSON in a form that fits in a header. Numbers and the order of keys stay as they were written.
fn ascii_line(json: &str) -> String {
    let (mut line, mut is_in_string, mut is_escaped) = (String::new(), false, false);
    for letter in json.chars() {
        match letter {
            _ if !is_in_string && letter.is_ascii_whitespace() => {}
            ' '..='~' => line.push(letter),
            _ => line.extend(letter.encode_utf16(&mut [0; 2]).iter().map(|unit| format!("\\u{unit:04x}"))),
        }
        is_in_string ^= letter == '"' && !is_escaped;
        is_escaped = letter == '\\' && !is_escaped;
    }
    line
}

/// The entries of a JSON object, including those with the same key.
struct Entries<'a>(Vec<(String, &'a RawValue)>);

impl<'a> Deserialize<'a> for Entries<'a> {
    fn deserialize<D: Deserializer<'a>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self(Vec::new()))
    }
}

impl<'a> Visitor<'a> for Entries<'a> {
    type Value = Self;

    fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some(entry) = map.next_entry()? {
            self.0.push(entry);
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::gateway::RouteProblems;
    use crate::ingress::annotations::{Annotations, FILTERS};

    #[test]
    fn any_json_becomes_one_line_with_the_same_meaning() {
        let text =
            "{\"a\": {\n\t\"z\": [1e400, null],\r\n \"b\": \"é \\\" 😀\u{7f} \\\\\" , \"c\": 1}, \"a.b\": false}";
        let settings = FilterSettings::parse(Some(text), ["a", "a.b", "c"].into_iter()).unwrap();
        assert_eq!(settings.get("a"), Some(r#"{"z":[1e400,null],"b":"\u00e9 \" \ud83d\ude00\u007f \\","c":1}"#));
        assert_eq!((settings.get("a.b"), settings.get("c")), (Some("false"), None));
    }

    #[test]
    fn settings_that_cannot_be_passed_on_close_an_ingress() {
        let large = json!({"auth": "x".repeat(SETTINGS_MAX)}).to_string();
        for (filters, settings, cause) in [
            (Some("auth"), Some(""), "must be a JSON object"),
            (Some("auth"), Some(r#"{"auth": }"#), "invalid JSON: expected value at line 1"),
            (Some("auth"), Some(r#"{"auth": 1, "auth": 2}"#), "auth has settings twice"),
            (Some("auth"), Some(&large), "the settings of auth exceed 8192 bytes"),
            (Some("auth"), Some(r#"{"other": 1}"#), "other has settings but is not among the filters"),
            (None, Some(r#"{"auth": 1}"#), "auth has settings but is not among the filters"),
            (Some("auth.admins"), None, "the filter auth.admins has no settings"),
        ] {
            let ingress = json!({"metadata": {"annotations": {FILTERS: filters, SETTINGS: settings}}});
            let (annotations, unsupported) = Annotations::of(&ingress);
            assert!(annotations.is_refused && unsupported[0].reason.contains(cause), "{unsupported:?}");
        }
    }

    #[test]
    fn an_ingress_and_a_route_name_the_filters_that_see_only_requests() {
        let metadata = json!({"annotations": {FILTERS: "auth,log", REQUEST_ONLY: "auth"}});
        let (annotations, unsupported) = Annotations::of(&json!({"metadata": metadata}));
        assert!(unsupported.is_empty(), "{unsupported:?}");
        for settings in [annotations.filter_settings, FilterSettings::of_route(&json!({"metadata": metadata})).unwrap()]
        {
            assert_eq!(["auth", "auth.admins", "log"].map(|it| settings.is_request_only(it)), [true, true, false]);
        }
    }

    #[test]
    fn a_route_has_only_named_settings() {
        let problems = |name: &str, settings: Option<&str>| {
            let filter = json!({"type": "ExtensionRef", "extensionRef": {"kind": "Service", "name": name}});
            let rules = json!([{}, {"filters": [filter]}]);
            RouteProblems::of(&json!({"metadata": {"annotations": {SETTINGS: settings}}, "spec": {"rules": rules}}))
        };
        assert!(problems("auth.a", Some(r#"{"auth.a": 1}"#)).messages.is_empty());
        for (name, settings, cause) in [("auth", Some(r#"{"auth": 1}"#), "auth.NAME"), ("auth.a", None, "no settings")]
        {
            let RouteProblems { refused_rules, messages } = problems(name, settings);
            assert!(refused_rules == [0, 1].into() && messages[0].contains(cause), "{messages:?}");
        }
    }
}
