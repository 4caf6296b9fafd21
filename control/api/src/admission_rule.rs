//! The rules by which webhooks, policies and plugins choose the requests that they review.

use serde_json::Value;

use crate::operation::Operation;

/// Matches everything in a list of a rule.
const ANY: &str = "*";

/// A rule: resources and operations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    operations: Vec<String>,
    groups: Vec<String>,
    versions: Vec<String>,
    /// `pods`, `pods/*`, `*/scale` and the like.
    resources: Vec<String>,
    /// Names of objects; empty for all. Only policies have them.
    names: Vec<String>,
    /// `Namespaced`, `Cluster` or `*`.
    scope: String,
}

/// The part of a request that rules look at.
#[derive(Clone, Copy, Debug)]
pub struct RuleTarget<'a> {
    /// The operation.
    pub operation: Operation,
    /// API group; empty for core.
    pub group: &'a str,
    /// API version; `None` if any version of the resource counts.
    pub version: Option<&'a str>,
    /// Plural name of the resource.
    pub plural: &'a str,
    /// Subresource; empty for the object itself.
    pub subresource: &'a str,
    /// Whether the object is in a namespace.
    pub is_namespaced: bool,
    /// Name of the object.
    pub name: &'a str,
}

impl Rule {
    /// Reads a list of rules.
    #[must_use]
    pub fn all_of(list: &Value) -> Vec<Self> {
        list.as_array().into_iter().flatten().map(Self::of).collect()
    }

    fn of(rule: &Value) -> Self {
        let list = |field: &str| -> Vec<String> {
            let items = rule[field].as_array().into_iter().flatten();
            items.filter_map(Value::as_str).map(str::to_owned).collect()
        };
        Self {
            operations: list("operations"),
            groups: list("apiGroups"),
            versions: list("apiVersions"),
            resources: list("resources"),
            names: list("resourceNames"),
            scope: rule["scope"].as_str().unwrap_or(ANY).to_owned(),
        }
    }

    /// Whether the rule matches a request.
    #[must_use]
    pub fn matches(&self, target: &RuleTarget<'_>) -> bool {
        let in_scope = match self.scope.as_str() {
            "Namespaced" => target.is_namespaced,
            "Cluster" => !target.is_namespaced,
            _ => true,
        };
        in_scope
            && has(&self.operations, target.operation.name())
            && target.version.is_none_or(|version| has(&self.versions, version))
            && self.covers(target.group, target.plural, target.subresource)
            && (self.names.is_empty() || self.names.iter().any(|name| name == target.name))
    }

    /// Whether the rule names a resource or subresource.
    #[must_use]
    pub fn covers(&self, group: &str, plural: &str, subresource: &str) -> bool {
        has(&self.groups, group) && self.resources.iter().any(|pattern| matches_resource(pattern, plural, subresource))
    }
}

fn has(list: &[String], value: &str) -> bool {
    list.iter().any(|item| item == ANY || item == value)
}

/// Whether `pods/status` or the like matches a resource and subresource.
fn matches_resource(pattern: &str, plural: &str, subresource: &str) -> bool {
    let (resource, part) = pattern.split_once('/').unwrap_or((pattern, ""));
    (resource == ANY || resource == plural) && (part == ANY || part == subresource)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resource_pattern_may_have_wildcards() {
        let check = |pattern: &str, plural: &str, subresource: &str, expected: bool| {
            assert_eq!(matches_resource(pattern, plural, subresource), expected, "{pattern} {plural}/{subresource}");
        };
        check("pods", "pods", "", true);
        check("pods", "pods", "status", false);
        check("*", "pods", "", true);
        check("*", "pods", "status", false);
        check("pods/*", "pods", "status", true);
        check("pods/*", "pods", "", true);
        check("*/scale", "deployments", "scale", true);
        check("*/scale", "deployments", "", false);
        check("*/*", "pods", "exec", true);
    }
}
