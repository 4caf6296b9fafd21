//! Differences between what a test case expects and what a plugin returned, one line for each field.

use std::collections::BTreeSet;

use serde_json::Value;
use std_ext::CollectBTree;

/// Describes every field in which two values differ.
pub(super) fn all_fields(actual: &Value, wanted: &Value) -> Vec<String> {
    compare(actual, wanted, "", Scope::All).iter().map(Difference::describe).collect()
}

/// Returns the JSON pointers of the fields in which two values differ.
pub(super) fn pointers(one: &Value, other: &Value) -> Vec<String> {
    compare(one, other, "", Scope::All).into_iter().map(|difference| difference.pointer).collect()
}

/// Describes the fields of `wanted` that have another value in `actual`. A list must match as a whole.
pub(super) fn listed_fields(actual: &Value, wanted: &Value) -> Vec<String> {
    if wanted.is_null() {
        return Vec::new();
    }
    compare(actual, wanted, "", Scope::Listed).iter().map(Difference::describe).collect()
}

/// Fails with all lines, if there are any.
pub(super) fn ensure_none(lines: &[String]) -> anyhow::Result<()> {
    anyhow::ensure!(lines.is_empty(), "{}", lines.join("\n"));
    Ok(())
}

/// The fields of an object that are compared.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    All,
    Listed,
}

/// A field with two values.
struct Difference<'a> {
    pointer: String,
    actual: &'a Value,
    wanted: &'a Value,
}

impl Difference<'_> {
    fn describe(&self) -> String {
        let place = if self.pointer.is_empty() { "the result" } else { &self.pointer };
        let show = |value: &Value| if value.is_null() { "no value".to_owned() } else { value.to_string() };
        format!("{place}: expected {}, got {}", show(self.wanted), show(self.actual))
    }
}

fn compare<'a>(actual: &'a Value, wanted: &'a Value, pointer: &str, scope: Scope) -> Vec<Difference<'a>> {
    match (actual, wanted) {
        _ if actual == wanted => Vec::new(),
        (_, Value::Object(fields)) if actual.is_object() || scope == Scope::Listed => {
            let unlisted = actual.as_object().filter(|_| scope == Scope::All).into_iter().flat_map(|all| all.keys());
            let names: BTreeSet<&String> = fields.keys().chain(unlisted).collect_btree();
            let field = |name: &String| {
                let pointer = format!("{pointer}/{}", name.replace('~', "~0").replace('/', "~1"));
                compare(&actual[name], &wanted[name], &pointer, scope)
            };
            names.into_iter().flat_map(field).collect()
        }
        (Value::Array(actual), Value::Array(wanted)) if actual.len() == wanted.len() => {
            let pairs = actual.iter().zip(wanted).enumerate();
            pairs
                .flat_map(|(at, (actual, wanted))| compare(actual, wanted, &format!("{pointer}/{at}"), Scope::All))
                .collect()
        }
        _ => vec![Difference { pointer: pointer.to_owned(), actual, wanted }],
    }
}

#[test]
fn each_field_that_differs_is_named() {
    let actual = serde_json::json!({"added": 1, "labels": {"a/b": "x"}, "ports": [{"name": "web", "port": 80}]});
    let wanted = serde_json::json!({"labels": {"a/b": "y"}, "ports": [{"port": 80}], "removed": true});
    let lines = [
        "/added: expected no value, got 1",
        "/labels/a~1b: expected \"y\", got \"x\"",
        "/ports/0/name: expected no value, got \"web\"",
        "/removed: expected true, got no value",
    ];
    assert_eq!(all_fields(&actual, &wanted), lines);
    assert_eq!(listed_fields(&actual, &wanted), lines[1..]);
}
