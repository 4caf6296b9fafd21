//! Parameters of policies: objects that a binding names or selects.

use std::sync::Arc;

use api::custom_definition;
use api::kind::{Kind, Scope};
use api::selector::LabelSelector;
use serde_json::Value;

use super::super::attributes::Attributes;
use crate::core::to_served_version;

/// `paramKind` of a policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ParameterKind {
    api_version: String,
    kind: String,
}

impl ParameterKind {
    /// Reads the field; `None` if it is null.
    pub(super) fn of(value: &Value) -> Option<Self> {
        let text = |field: &str| value[field].as_str().map(str::to_owned);
        Some(Self { api_version: text("apiVersion")?, kind: text("kind")? })
    }

    fn find(&self, attributes: &Attributes<'_>) -> Option<Arc<Kind>> {
        let (group, version) = self.api_version.split_once('/').unwrap_or(("", &self.api_version));
        let review = attributes.review;
        let custom = || {
            let (resource, _) = custom_definition::find_by_kind(review.view, group, &self.kind)?;
            review.core.kinds.find(review.view, group, version, &resource.plural)
        };
        api_kinds::find_by_kind(group, version, &self.kind).cloned().or_else(custom)
    }

    /// The reason why no object can have this kind, if there is one.
    pub(super) fn problem(&self, attributes: &Attributes<'_>) -> Option<String> {
        let slash = if self.api_version.contains('/') { "" } else { "/" };
        let missing = || {
            let kind = format!("{slash}{}, Kind={}", self.api_version, self.kind);
            format!("failed to find resource referenced by paramKind: '{kind}'")
        };
        self.find(attributes).is_none().then(missing)
    }
}

/// The parameters of a binding. The policy runs once for each; without parameters, once with `None`.
pub(super) async fn find(
    kind: Option<&ParameterKind>,
    reference: &Value,
    attributes: &Attributes<'_>,
    object: &Value,
) -> Result<Vec<Option<Value>>, String> {
    let Some(kind) = kind.filter(|_| reference.is_object()).and_then(|kind| kind.find(attributes)) else {
        return Ok(vec![None]);
    };
    let namespace = namespace(&kind, reference, attributes.namespace(object))?;
    let view = attributes.review.view;
    let resource = kind.stored_resource();
    let records: Vec<_> = match reference["name"].as_str().filter(|name| !name.is_empty()) {
        Some(name) => view.find(&resource.group, &resource.plural, namespace, name).into_iter().collect(),
        None => {
            let selector = LabelSelector::from_value(&reference["selector"]).map_err(|error| error.to_string())?;
            let namespace = Some(namespace).filter(|namespace| !namespace.is_empty());
            view.list(&resource, namespace).filter(|record| selector.matches_record(record)).collect()
        }
    };
    if records.is_empty() && reference["parameterNotFoundAction"] == "Deny" {
        return Err("no params found for policy binding with `Deny` parameterNotFoundAction".to_owned());
    }
    let mut objects = Vec::with_capacity(records.len());
    for record in records {
        let object = attributes.review.core.decode_for(&kind, record).await.map_err(|status| status.message)?;
        objects.push(Some(to_served_version(&kind, object)));
    }
    Ok(objects)
}

/// Namespace of the parameters: the one in the reference, or else that of the request.
fn namespace<'a>(kind: &Kind, reference: &'a Value, requested: &'a str) -> Result<&'a str, String> {
    let own = reference["namespace"].as_str().unwrap_or_default();
    match (kind.scope, own, requested) {
        (Scope::Cluster, "", _) => Ok(""),
        (Scope::Cluster, ..) => {
            Err("paramRef.namespace must not be provided for a cluster-scoped `paramKind`".to_owned())
        }
        (Scope::Namespaced, "", "") => {
            let why = "cannot use namespaced paramRef in policy binding that matches cluster-scoped resources";
            Err(why.to_owned())
        }
        (Scope::Namespaced, "", requested) => Ok(requested),
        (Scope::Namespaced, own, _) => Ok(own),
    }
}
