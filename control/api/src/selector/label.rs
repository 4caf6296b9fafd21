//! Label selectors, as text in queries and as structures inside objects.

use std::collections::BTreeSet;
use std::fmt;

use serde_json::Value;
use std_ext::CollectBTree;

use super::parser;
use crate::record::Record;

/// The condition of a requirement.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Operator {
    /// The label has one of these values.
    In(BTreeSet<String>),
    /// The label has none of these values, or does not exist.
    NotIn(BTreeSet<String>),
    /// The label exists.
    Exists,
    /// The label does not exist.
    DoesNotExist,
    /// The label is a number greater than this.
    Greater(i64),
    /// The label is a number less than this.
    Less(i64),
}

/// A condition on one label.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Requirement {
    /// Key of the label.
    pub key: String,
    /// Condition on its value.
    pub operator: Operator,
}

/// A conjunction of requirements. An empty one matches everything.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct LabelSelector {
    /// All must hold.
    pub requirements: Vec<Requirement>,
}

/// A text or value that is not a label selector, with the message of Kubernetes.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidLabelSelector(pub(super) String);

impl Requirement {
    /// Checks that labels can have this key and these values.
    fn check(&self) -> Result<(), InvalidLabelSelector> {
        parser::check_key("key", &self.key)?;
        match &self.operator {
            Operator::In(values) | Operator::NotIn(values) => parser::check_values(values.clone(), &self.key).map(drop),
            Operator::Exists | Operator::DoesNotExist | Operator::Greater(_) | Operator::Less(_) => Ok(()),
        }
    }

    /// Whether a label with this value, or an absent one, satisfies the requirement.
    #[must_use]
    pub fn matches(&self, value: Option<&str>) -> bool {
        let number = || value.and_then(|text| text.parse::<i64>().ok());
        match &self.operator {
            Operator::In(values) => value.is_some_and(|value| values.contains(value)),
            Operator::NotIn(values) => value.is_none_or(|value| !values.contains(value)),
            Operator::Exists => value.is_some(),
            Operator::DoesNotExist => value.is_none(),
            Operator::Greater(bound) => number().is_some_and(|number| number > *bound),
            Operator::Less(bound) => number().is_some_and(|number| number < *bound),
        }
    }
}

impl LabelSelector {
    /// Parses the parameter `labelSelector`: `a=b,c!=d,e in (f,g),h notin (i),j,!k`.
    ///
    /// # Errors
    /// If the text is malformed, or a key or value is not valid for labels.
    pub fn parse(text: &str) -> Result<Self, InvalidLabelSelector> {
        parser::selector(text)
    }

    /// Parses a `metav1.LabelSelector`. An absent one (null) is parsed as empty and matches everything; callers must
    /// handle it, since in some fields it matches nothing.
    ///
    /// # Errors
    /// If an operator is unknown or has the wrong number of values, or a key or value is not valid for labels.
    pub fn from_value(value: &Value) -> Result<Self, InvalidLabelSelector> {
        let mut selector = Self::from_labels(&value["matchLabels"]);
        for expression in value["matchExpressions"].as_array().into_iter().flatten() {
            let key = expression["key"].as_str().unwrap_or_default().to_owned();
            let values = expression["values"].as_array().into_iter().flatten();
            let values: BTreeSet<String> = values.filter_map(Value::as_str).map(Into::into).collect_btree();
            let operator = expression["operator"].as_str().unwrap_or_default();
            selector.requirements.push(Requirement { key, operator: parse_operator(operator, values)? });
        }
        selector.requirements.iter().try_for_each(Requirement::check)?;
        Ok(selector)
    }

    /// Creates a selector that requires every label of a JSON object, as the `spec.selector` of a Service or
    /// ReplicationController does.
    #[must_use]
    pub fn from_labels(labels: &Value) -> Self {
        let pairs = labels.as_object().into_iter().flatten();
        let equal = pairs.map(|(key, value)| Requirement {
            key: key.clone(),
            operator: Operator::In([value.as_str().unwrap_or_default().to_owned()].into()),
        });
        Self { requirements: equal.collect() }
    }

    /// Reads `spec.selector` of a workload. That of a `ReplicationController` is a plain map of labels, whose values are
    /// strings.
    #[must_use]
    pub fn from_workload(selector: &Value) -> Self {
        if selector.as_object().is_some_and(|labels| labels.values().all(Value::is_string)) {
            return Self::from_labels(selector);
        }
        // Malformed selectors were refused when the workload was written.
        Self::from_value(selector).unwrap_or_default()
    }

    /// Whether labels, given by a lookup function, satisfy every requirement.
    pub fn matches<'a>(&self, label: impl Fn(&str) -> Option<&'a str>) -> bool {
        self.requirements.iter().all(|requirement| requirement.matches(label(&requirement.key)))
    }

    /// Whether the object's labels satisfy every requirement.
    #[must_use]
    pub fn matches_record(&self, record: &Record) -> bool {
        self.matches(|key| record.label(key))
    }

    /// Whether `metadata.labels` satisfy every requirement.
    #[must_use]
    pub fn matches_labels(&self, labels: &Value) -> bool {
        self.matches(|key| labels.get(key).and_then(Value::as_str))
    }

    /// Whether the selector has no requirements.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.requirements.is_empty()
    }

    /// Returns a label and the only value that it may have, if some requirement has one; used to look up an index.
    #[must_use]
    pub fn exact_value(&self) -> Option<(&str, &str)> {
        self.requirements.iter().find_map(|requirement| match &requirement.operator {
            Operator::In(values) if values.len() == 1 => {
                values.first().map(|value| (requirement.key.as_str(), value.as_str()))
            }
            _ => None,
        })
    }
}

fn parse_operator(name: &str, values: BTreeSet<String>) -> Result<Operator, InvalidLabelSelector> {
    match (name, values.is_empty()) {
        ("In", false) => Ok(Operator::In(values)),
        ("NotIn", false) => Ok(Operator::NotIn(values)),
        ("Exists", true) => Ok(Operator::Exists),
        ("DoesNotExist", true) => Ok(Operator::DoesNotExist),
        ("In" | "NotIn", true) => {
            Err(InvalidLabelSelector("values: for 'in', 'notin' operators, values set can't be empty".into()))
        }
        ("Exists" | "DoesNotExist", false) => {
            Err(InvalidLabelSelector("values: values set must be empty for exists and does not exist".into()))
        }
        _ => Err(InvalidLabelSelector(format!("\"{name}\" is not a valid label selector operator"))),
    }
}

/// Formats the selector so that [`LabelSelector::parse`] can read it, as in `status.selector` of a Scale.
impl fmt::Display for LabelSelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, requirement) in self.requirements.iter().enumerate() {
            if index > 0 {
                f.write_str(",")?;
            }
            requirement.fmt(f)?;
        }
        Ok(())
    }
}

impl fmt::Display for Requirement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |values: &BTreeSet<String>| values.iter().map(String::as_str).collect::<Vec<_>>().join(",");
        let key = &self.key;
        match &self.operator {
            Operator::In(values) if values.len() == 1 => write!(f, "{key}={}", list(values)),
            Operator::In(values) => write!(f, "{key} in ({})", list(values)),
            Operator::NotIn(values) => write!(f, "{key} notin ({})", list(values)),
            Operator::Exists => f.write_str(key),
            Operator::DoesNotExist => write!(f, "!{key}"),
            Operator::Greater(than) => write!(f, "{key}>{than}"),
            Operator::Less(bound) => write!(f, "{key}<{bound}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::json;

    fn check(text: &str, labels: &Value) -> Result<bool, String> {
        LabelSelector::parse(text).map(|selector| selector.matches_labels(labels)).map_err(|error| error.to_string())
    }

    #[test]
    fn requirements_match_as_in_kubernetes() {
        let labels = json!({"a": "1", "b": "x", "e": ""});
        for text in
            ["", "a", "!z", "a=1", "a==1", "a!=2", "z!=2", "a in (1,2)", "a notin (3)", "e=", "a>0,a<2", "e in ()"]
        {
            assert_eq!(check(text, &labels), Ok(true), "{text}");
        }
        for text in ["z", "!a", "a=2", "a!=1", "z=", "b in (1,2)", "b notin (x)", "b>0", "a=1,b=y"] {
            assert_eq!(check(text, &labels), Ok(false), "{text}");
        }
    }

    #[test]
    fn malformed_text_gets_the_error_of_kubernetes() {
        let error_of = |text: &str| check(text, &json!({})).unwrap_err();
        assert_eq!(error_of("a===b"), "unable to parse requirement: found '=', expected: identifier");
        assert_eq!(error_of("a=b,"), "found '', expected: identifier after ','");
        assert_eq!(error_of("=a"), "found '=', expected: !, identifier, or 'end of string'");
        assert_eq!(error_of("a b"), "unable to parse requirement: found 'b', expected: in, notin, =, ==, !=, gt, lt");
        assert_eq!(error_of("a in b"), "unable to parse requirement: found 'b' expected: '('");
        let rule = "a valid label must be an empty string or consist of alphanumeric characters, '-', '_' or '.', and must \
                     start and end with an alphanumeric character (e.g. 'MyValue',  or 'my_value',  or '12345', regex used \
                     for validation is '(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?')";
        let first = format!("values[1][a]: Invalid value: \"b-\": {rule}");
        assert_eq!(error_of("a in (c, b-, a)"), format!("unable to parse requirement: {first}"));
        let both = format!("[{first}, values[2][a]: Invalid value: \"c-\": {rule}]");
        assert_eq!(error_of("a notin (c-, b-, a)"), format!("unable to parse requirement: {both}"));
        assert_eq!(error_of("a=b c=d"), "found 'c', expected: ',' or 'end of string'");
    }

    #[test]
    fn structured_selectors_equal_their_text() {
        let value = json!({"matchLabels": {"app": "web"}, "matchExpressions": [
            {"key": "tier", "operator": "In", "values": ["b", "a"]}, {"key": "old", "operator": "DoesNotExist"}]});
        let selector = LabelSelector::from_value(&value).unwrap();
        assert_eq!(selector.to_string(), "app=web,tier in (a,b),!old");
        assert!(selector.matches_labels(&json!({"app": "web", "tier": "a"})));
        assert_eq!(selector.exact_value(), Some(("app", "web")));
        let bad = json!({"matchExpressions": [{"key": "a", "operator": "Like"}]});
        let error = LabelSelector::from_value(&bad).unwrap_err().to_string();
        assert_eq!(error, "\"Like\" is not a valid label selector operator");
    }

    #[test]
    fn keys_and_values_that_are_invalid_for_labels_are_refused() {
        for bad in [
            json!({"matchLabels": {"|": ""}}),
            json!({"matchExpressions": [{"key": "a", "operator": "In", "values": ["?"]}]}),
        ] {
            assert!(LabelSelector::from_value(&bad).unwrap_err().0.contains("Invalid value"), "{bad}");
        }
    }

    fn requirements() -> impl Strategy<Value = Requirement> {
        let value = "[a-z0-9]([a-z0-9._-]{0,8}[a-z0-9])?";
        let values = prop::collection::btree_set(value, 1..4);
        let operator = prop_oneof![
            values.clone().prop_map(Operator::In),
            values.prop_map(Operator::NotIn),
            Just(Operator::Exists),
            Just(Operator::DoesNotExist),
            any::<i64>().prop_map(Operator::Greater),
        ];
        // `in` and `notin` are keywords only after a key, so even they can be keys.
        (prop_oneof!["in", "notin", "[a-z][a-z0-9-]{0,6}[a-z0-9]", "[a-z]{1,3}/[A-Z]"], operator)
            .prop_map(|(key, operator)| Requirement { key, operator })
    }

    proptest! {
        #[test]
        fn a_formatted_selector_parses_to_itself(requirements in prop::collection::vec(requirements(), 0..4)) {
            let selector = LabelSelector { requirements };
            prop_assert_eq!(LabelSelector::parse(&selector.to_string()), Ok(selector));
        }

        #[test]
        fn arbitrary_text_never_panics(text in "[a-c=!(), <>]{0,12}|\\PC{0,12}") {
            if let Ok(selector) = LabelSelector::parse(&text) {
                let again = LabelSelector::parse(&selector.to_string());
                prop_assert_eq!(again, Ok(selector));
            }
        }
    }
}
