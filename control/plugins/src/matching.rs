//! Writes that an admission plugin reviews outside the API server's admission chain: in audits and replays.

use api::admission_rule::{Rule, RuleTarget};
use api::json::text;
use api::meta::Resource;
use api::operation::Operation;
use api::plugins::{EXEMPT_GROUPS, ReviewedRequest};
use api::requester::Requester;
use api::selector::{InvalidLabelSelector, LabelSelector};
use serde_json::Value;

/// The creation, update or deletion of an object.
#[derive(Clone, Copy, Debug)]
pub struct ObjectWrite<'a> {
    /// The object as it is written; null for a deletion.
    pub new: &'a Value,
    /// The stored object; null for a creation.
    pub old: &'a Value,
}

impl<'a> ObjectWrite<'a> {
    /// The operation.
    #[must_use]
    pub fn operation(self) -> Operation {
        match (self.new.is_null(), self.old.is_null()) {
            (true, _) => Operation::Delete,
            (false, true) => Operation::Create,
            (false, false) => Operation::Update,
        }
    }

    /// The new object, or the old one of a deletion.
    #[must_use]
    pub fn object(self) -> &'a Value {
        if self.new.is_null() { self.old } else { self.new }
    }

    /// The request of a user that makes this write.
    #[must_use]
    pub fn request(self, requester: &'a Requester) -> ReviewedRequest<'a> {
        let (object, (group, version)) = (self.object(), self.group_and_version());
        ReviewedRequest {
            operation: self.operation(),
            group,
            version,
            kind: text(object, "/kind"),
            subresource: "",
            namespace: text(object, "/metadata/namespace"),
            name: text(object, "/metadata/name"),
            requester,
            dry_run: false,
            new: self.new,
            old: self.old,
        }
    }

    fn group_and_version(self) -> (&'a str, &'a str) {
        let api_version = text(self.object(), "/apiVersion");
        api_version.split_once('/').unwrap_or(("", api_version))
    }
}

/// The `admission.matchConstraints` of a Plugin.
#[derive(Clone, Debug)]
pub struct MatchConstraints {
    rules: Vec<Rule>,
    excluded: Vec<Rule>,
    /// Whether a rule matches only the API versions that it names.
    is_exact: bool,
    namespaces: LabelSelector,
    objects: LabelSelector,
}

impl MatchConstraints {
    /// Reads them from the specification of a Plugin.
    ///
    /// # Errors
    /// If a selector is invalid.
    pub fn of(spec: &Value) -> Result<Self, InvalidLabelSelector> {
        let constraints = &spec["admission"]["matchConstraints"];
        Ok(Self {
            rules: Rule::all_of(&constraints["resourceRules"]),
            excluded: Rule::all_of(&constraints["excludeResourceRules"]),
            is_exact: constraints["matchPolicy"] == "Exact",
            namespaces: LabelSelector::from_value(&constraints["namespaceSelector"])?,
            objects: LabelSelector::from_value(&constraints["objectSelector"])?,
        })
    }

    /// Whether any write to the objects of a resource can match.
    #[must_use]
    pub fn covers(&self, resource: &Resource) -> bool {
        !EXEMPT_GROUPS.contains(&&*resource.group)
            && self.rules.iter().any(|rule| rule.covers(&resource.group, &resource.plural, ""))
    }

    /// Whether the plugin reviews a write. `namespace_labels` are those of the object's namespace, if it has one.
    #[must_use]
    pub fn matches(&self, resource: &Resource, write: ObjectWrite<'_>, namespace_labels: &Value) -> bool {
        let object = write.object();
        let target = RuleTarget {
            operation: write.operation(),
            group: &resource.group,
            version: self.is_exact.then(|| write.group_and_version().1),
            plural: &resource.plural,
            subresource: "",
            is_namespaced: !text(object, "/metadata/namespace").is_empty(),
            name: text(object, "/metadata/name"),
        };
        let any_matches = |rules: &[Rule]| rules.iter().any(|rule| rule.matches(&target));
        let is_selected = |one: &Value| !one.is_null() && self.objects.matches_labels(&one["metadata"]["labels"]);
        let is_namespace_selected = match (target.group, target.plural) {
            ("", "namespaces") => self.namespaces.matches_labels(&object["metadata"]["labels"]),
            _ => !target.is_namespaced || self.namespaces.matches_labels(namespace_labels),
        };

        any_matches(&self.rules)
            && !any_matches(&self.excluded)
            && (is_selected(write.new) || is_selected(write.old))
            && is_namespace_selected
    }
}
