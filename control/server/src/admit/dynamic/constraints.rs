//! The constraints by which webhooks and policies choose requests: rules, and selectors of namespaces and objects.

use std::sync::Arc;

use api::admission_rule::{Rule, RuleTarget};
use api::kind::Kind;
use api::meta::Resource;
use api::selector::LabelSelector;
use api::status::Status;
use serde_json::Value;

use super::attributes::Attributes;

/// The constraints of a webhook, a policy or a binding.
#[derive(Clone, Debug)]
pub(super) struct Constraints {
    /// One must match. `None` for a binding without rules, which matches everything.
    rules: Option<Vec<Rule>>,
    /// None may match.
    excluded: Vec<Rule>,
    /// Whether a rule for one served version of a kind also matches the others.
    equivalent: bool,
    namespaces: Result<LabelSelector, String>,
    objects: Result<LabelSelector, String>,
}

impl Constraints {
    /// The constraints of a webhook.
    pub(super) fn of_webhook(webhook: &Value) -> Self {
        Self { rules: Some(Rule::all_of(&webhook["rules"])), ..Self::of_selectors(webhook) }
    }

    /// The constraints of a policy or binding. Without rules they match every resource.
    pub(super) fn of_policy(constraints: &Value) -> Self {
        let included = Rule::all_of(&constraints["resourceRules"]);
        Self {
            rules: (!included.is_empty()).then_some(included),
            excluded: Rule::all_of(&constraints["excludeResourceRules"]),
            ..Self::of_selectors(constraints)
        }
    }

    fn of_selectors(fields: &Value) -> Self {
        let selector = |field: &str| LabelSelector::from_value(&fields[field]).map_err(|error| error.to_string());
        Self {
            rules: None,
            excluded: Vec::new(),
            equivalent: fields["matchPolicy"] != "Exact",
            namespaces: selector("namespaceSelector"),
            objects: selector("objectSelector"),
        }
    }

    /// Whether the request matches. Returns the version of its kind for which it does.
    ///
    /// # Errors
    /// If the namespace of a matching request does not exist, or a selector cannot be read.
    pub(super) fn find_match(&self, attributes: &Attributes<'_>, object: &Value) -> Result<Option<Arc<Kind>>, Status> {
        if self.find_kind(&self.excluded, attributes, object).is_some() {
            return Ok(None);
        }
        let kind = match &self.rules {
            Some(rules) => self.find_kind(rules, attributes, object),
            None => Some(Arc::clone(attributes.review.request.kind)),
        };
        let Some(kind) = kind else { return Ok(None) };
        let is_selected = self.selects_object(attributes, object)? && self.selects_namespace(attributes, object)?;
        Ok(is_selected.then_some(kind))
    }

    /// The version of the request's kind that a rule matches; the requested one if possible.
    fn find_kind(&self, rules: &[Rule], attributes: &Attributes<'_>, object: &Value) -> Option<Arc<Kind>> {
        let review = attributes.review;
        let requested = review.request.kind;
        if rules.iter().any(|rule| rule.matches(&target(attributes, requested, object))) {
            return Some(Arc::clone(requested));
        }
        if !self.equivalent || rules.is_empty() {
            return None;
        }
        let versions = review.core.kinds.versions(review.view, requested);
        // Earlier rules come first.
        let first_match =
            |rule: &Rule| versions.iter().find(|kind| rule.matches(&target(attributes, kind, object))).cloned();
        rules.iter().find_map(first_match)
    }

    fn selects_object(&self, attributes: &Attributes<'_>, object: &Value) -> Result<bool, Status> {
        let selector = self.objects.as_ref().map_err(super::internal)?;
        let matches = |object: &Value| !object.is_null() && selector.matches_labels(&object["metadata"]["labels"]);
        Ok(selector.is_empty() || matches(object) || attributes.review.old.is_some_and(matches))
    }

    fn selects_namespace(&self, attributes: &Attributes<'_>, object: &Value) -> Result<bool, Status> {
        let selector = self.namespaces.as_ref().map_err(super::internal)?;
        let namespace = attributes.namespace(object);
        if selector.is_empty() || (namespace.is_empty() && !attributes.is_namespace()) {
            return Ok(true);
        }
        let labels = attributes.namespace_labels(object);
        let labels = labels.ok_or_else(|| Status::not_found(&Resource::new("", "namespaces"), namespace))?;
        Ok(selector.matches_labels(&labels))
    }
}

/// The request as rules see it, if its resource were that of `kind`.
fn target<'a>(attributes: &'a Attributes<'_>, kind: &'a Kind, object: &'a Value) -> RuleTarget<'a> {
    RuleTarget {
        operation: attributes.review.operation,
        group: &kind.group,
        version: Some(&*kind.version),
        plural: &kind.plural,
        subresource: attributes.subresource,
        is_namespaced: !attributes.is_namespace() && !attributes.namespace(object).is_empty(),
        name: attributes.name(object),
    }
}
