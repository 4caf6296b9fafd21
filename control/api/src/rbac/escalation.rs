//! Whether somebody has all permissions that a role would grant. Nobody can grant more than they have.

use std::collections::BTreeSet;

use std_ext::CollectBTree;

use super::rule::{covers_url, has, has_or_any};
use super::{ANY, Rule};

/// The permissions among `wanted` that no rule of `own` covers, each with a single verb, resource and name.
#[must_use]
pub fn uncovered(own: &[&Rule], wanted: &[Rule]) -> Vec<Rule> {
    wanted.iter().flat_map(single_permissions).filter(|part| !own.iter().any(|rule| covers(rule, part))).collect()
}

/// Splits a rule into rules that have one verb, group, resource, name or URL each.
fn single_permissions(rule: &Rule) -> Vec<Rule> {
    let one = |text: &str| -> Vec<Box<str>> { vec![text.into()] };
    let names: Vec<Vec<Box<str>>> =
        if rule.names.is_empty() { vec![Vec::new()] } else { rule.names.iter().map(|name| one(name)).collect() };
    let mut parts = Vec::new();
    for group in &rule.groups {
        for resource in &rule.resources {
            for verb in &rule.verbs {
                let part = |names: &Vec<Box<str>>| Rule {
                    groups: one(group),
                    resources: one(resource),
                    urls: Vec::new(),
                    names: names.clone(),
                    verbs: one(verb),
                };
                parts.extend(names.iter().map(part));
            }
        }
    }
    for url in &rule.urls {
        parts.extend(rule.verbs.iter().map(|verb| Rule { urls: one(url), verbs: one(verb), ..Rule::default() }));
    }
    parts
}

/// Whether a rule grants a single permission.
fn covers(rule: &Rule, part: &Rule) -> bool {
    part.verbs.iter().all(|verb| has_or_any(&rule.verbs, verb))
        && part.groups.iter().all(|group| has_or_any(&rule.groups, group))
        && part.resources.iter().all(|resource| covers_resource(&rule.resources, resource))
        && part.urls.iter().all(|url| rule.urls.iter().any(|pattern| covers_url(pattern, url)))
        && (rule.names.is_empty() || (!part.names.is_empty() && part.names.iter().all(|name| has(&rule.names, name))))
}

fn covers_resource(patterns: &[Box<str>], resource: &str) -> bool {
    let is_below_any =
        |subresource: &str| patterns.iter().any(|pattern| pattern.strip_prefix("*/") == Some(subresource));
    has(patterns, ANY)
        || has(patterns, resource)
        || resource.split_once('/').is_some_and(|(_, subresource)| is_below_any(subresource))
}

/// Describes permissions as Kubernetes does: one line for each resource with all its verbs, in order.
#[must_use]
pub fn compact(parts: &[Rule]) -> String {
    let mut merged: Vec<Rule> = Vec::new();
    for part in parts {
        let is_same = |rule: &&mut Rule| {
            rule.urls.is_empty()
                && rule.names.is_empty()
                && (&rule.groups, &rule.resources) == (&part.groups, &part.resources)
        };
        // Rules with names or URLs are listed one by one.
        let is_plain = part.urls.is_empty() && part.names.is_empty();
        match merged.iter_mut().find(is_same).filter(|_| is_plain) {
            Some(rule) => rule.verbs.extend(part.verbs.iter().cloned()),
            None => merged.push(part.clone()),
        }
    }
    let lines: BTreeSet<String> = merged.iter().map(describe).collect_btree();
    lines.into_iter().collect::<Vec<_>>().join("\n")
}

fn describe(rule: &Rule) -> String {
    let lists = [
        ("APIGroups", &rule.groups),
        ("Resources", &rule.resources),
        ("NonResourceURLs", &rule.urls),
        ("ResourceNames", &rule.names),
        ("Verbs", &rule.verbs),
    ];
    let lists = lists.into_iter().filter(|(_, list)| !list.is_empty());
    let texts: Vec<String> = lists.map(|(name, list)| format!("{name}:[{}]", quoted(list))).collect();
    format!("{{{}}}", texts.join(", "))
}

fn quoted(list: &[Box<str>]) -> String {
    list.iter().map(|text| format!("{text:?}")).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;
    use serde_json::{Value, json};

    fn missing(own: &Value, wanted: &Value) -> String {
        let [own, wanted] = [own, wanted].map(|rules| Rule::all_of(&json!({"rules": rules})));
        compact(&uncovered(&own.iter().collect::<Vec<_>>(), &wanted))
    }

    #[test]
    fn permissions_that_somebody_lacks_are_listed_as_in_kubernetes() {
        let own = json!([{"apiGroups": [""], "resources": ["pods"], "verbs": ["get", "list"]}]);
        let wanted = json!([
            {"apiGroups": [""], "resources": ["pods", "nodes"], "verbs": ["get", "list", "escalate"]},
            {"apiGroups": ["*"], "resources": ["*"], "verbs": ["*"], "resourceNames": ["a", "b"]},
            {"nonResourceURLs": ["/metrics"], "verbs": ["get"]},
        ]);
        expect![[r#"
            {APIGroups:[""], Resources:["nodes"], Verbs:["get" "list" "escalate"]}
            {APIGroups:[""], Resources:["pods"], Verbs:["escalate"]}
            {APIGroups:["*"], Resources:["*"], ResourceNames:["a"], Verbs:["*"]}
            {APIGroups:["*"], Resources:["*"], ResourceNames:["b"], Verbs:["*"]}
            {NonResourceURLs:["/metrics"], Verbs:["get"]}"#]]
        .assert_eq(&missing(&own, &wanted));
    }

    #[test]
    fn wildcards_cover_what_they_allow_and_names_only_themselves() {
        let rule = |resource: &str, names: &Value| json!([{"apiGroups": ["*"], "resources": [resource], "verbs": ["*"], "resourceNames": names}]);
        let none = json!([]);
        assert_eq!(missing(&rule("*", &none), &rule("pods/log", &none)), "");
        assert_eq!(missing(&rule("*/scale", &none), &rule("deployments/scale", &none)), "");
        assert_ne!(missing(&rule("pods", &none), &rule("pods/log", &none)), "");
        assert_eq!(missing(&rule("pods", &none), &rule("pods", &json!(["a"]))), "");
        assert_ne!(missing(&rule("pods", &json!(["a"])), &rule("pods", &none)), "");
        let url = |url: &str| json!([{"nonResourceURLs": [url], "verbs": ["get"]}]);
        assert_eq!(missing(&url("/apis/*"), &url("/apis/apps/*")), "");
        assert_ne!(missing(&url("/apis/apps"), &url("/apis/*")), "");
    }
}
