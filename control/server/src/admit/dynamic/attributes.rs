//! The attributes of a request that webhooks and policies match, and its objects in the versions that they ask for.

use api::kind::{Kind, Scope, Subresource};
use api::scale;
use api::status::Status;
use api_wire::decode::{Target, decode_returned};
use serde_json::{Value, json};

use super::super::Review;
use crate::core::to_served_version;
use crate::route::subresource_name;
use crate::system_fields;
use api::operation::Operation;

/// The attributes of a request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Attributes<'a> {
    pub(super) review: &'a Review<'a>,
    /// Name of the subresource; empty for the object itself.
    pub(super) subresource: &'static str,
}

impl<'a> Attributes<'a> {
    pub(super) fn of(review: &'a Review<'a>) -> Self {
        Self { review, subresource: review.subresource.map_or("", subresource_name) }
    }

    /// Whether the request concerns a Namespace, whose objects belong to themselves.
    pub(super) fn is_namespace(&self) -> bool {
        let kind = self.review.request.kind;
        kind.group.is_empty() && &*kind.plural == "namespaces"
    }

    /// Namespace of the request; that of a Namespace is its own name.
    pub(super) fn namespace<'b>(&'b self, object: &'b Value) -> &'b str {
        if self.is_namespace() {
            self.name(object)
        } else if self.review.request.kind.scope == Scope::Cluster {
            ""
        } else {
            self.review.request.namespace
        }
    }

    /// Name of the object; empty if it is still to be generated.
    pub(super) fn name<'b>(&'b self, object: &'b Value) -> &'b str {
        let name = self.review.request.name;
        if name.is_empty() { system_fields::meta_text(object, "name") } else { name }
    }

    /// Whether the request's object has a kind of its own, such as `Eviction`, and only one version.
    fn has_own_kind(&self) -> bool {
        self.review.operation == Operation::Connect
            || matches!(
                self.review.subresource,
                Some(Subresource::Scale | Subresource::Binding | Subresource::Eviction | Subresource::Token)
            )
    }

    /// The object as links see it, in the version of the kind. A new scale is shown as `Scale`.
    ///
    /// # Errors
    /// 500 if a conversion webhook fails.
    pub(super) async fn in_version(&self, kind: &Kind, object: &Value) -> Result<Value, Status> {
        Ok(if object.is_null() {
            Value::Null
        } else if self.review.subresource == Some(Subresource::Scale) {
            // A custom resource without replicas has no scale.
            scale::from_workload(object, self.review.request.kind.scale_paths()).unwrap_or_default()
        } else if self.has_own_kind() {
            object.clone()
        } else {
            to_served_version(kind, self.review.core.convert_by_webhook(kind, object.clone()).await?)
        })
    }

    /// The stored object in the version of the kind. Subresources with objects of their own have none, except for the
    /// scale.
    pub(super) async fn old_in_version(&self, kind: &Kind) -> Result<Value, Status> {
        self.in_version(kind, self.review.old.unwrap_or(&Value::Null)).await
    }

    /// Takes over an object that a link has changed.
    ///
    /// # Errors
    /// 500 if the object has a value of a wrong type, as in Kubernetes, or is too large or too deep.
    pub(super) async fn replace(&self, kind: &Kind, object: &mut Value, changed: Value) -> Result<(), Status> {
        let shown = self.kind_value(kind, object);
        let [group, version, name] = ["group", "version", "kind"].map(|part| shown[part].as_str().unwrap_or_default());
        let target = if self.has_own_kind() { Target::of(group, version, name) } else { kind.into() };
        let mut next = decode_returned(changed, object, target).map_err(|status| {
            let message = status.message;
            super::internal(message.split_once(": ").map_or(message.as_str(), |(_, cause)| cause))
        })?;
        if self.review.subresource == Some(Subresource::Scale) {
            scale::set_replicas(&next, object, self.review.request.kind.scale_paths());
            return Ok(());
        }
        if !self.has_own_kind() {
            kind.to_stored(&mut next);
            next = self.review.core.convert_by_webhook(self.review.request.kind, next).await?;
        }
        // Links own no fields.
        match object["metadata"].get("managedFields") {
            Some(managers) => next["metadata"]["managedFields"] = managers.clone(),
            None => drop(system_fields::metadata(&mut next).and_then(|meta| meta.remove("managedFields"))),
        }
        *object = next;
        Ok(())
    }

    /// Group, version and kind of the request's object in the version of the kind.
    pub(super) fn kind_value(&self, kind: &Kind, object: &Value) -> Value {
        if self.review.subresource == Some(Subresource::Scale) {
            return json!({"group": "autoscaling", "version": "v1", "kind": "Scale"});
        }
        if self.has_own_kind() {
            let [group, version, name] = gvk(object);
            return json!({"group": group, "version": version, "kind": name});
        }
        json!({"group": &*kind.group, "version": &*kind.version, "kind": &*kind.kind})
    }

    /// Labels of the request's namespace; `None` if it does not exist.
    pub(super) fn namespace_labels(&self, object: &Value) -> Option<Value> {
        let is_written = self.review.subresource.is_none() && self.review.writes_object();
        if self.is_namespace() && is_written {
            return Some(object["metadata"]["labels"].clone());
        }
        let record = self.review.view.find("", "namespaces", "", self.namespace(object))?;
        Some(record.header.labels.iter().map(|(key, value)| (key.to_string(), Value::from(&**value))).collect())
    }
}

/// Group, version and kind in an object.
fn gvk(object: &Value) -> [&str; 3] {
    let api_version = object["apiVersion"].as_str().unwrap_or_default();
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    [group, version, object["kind"].as_str().unwrap_or_default()]
}
