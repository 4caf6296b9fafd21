//! The values of a request that the expressions of webhooks and policies read.

use api::kind::Kind;
use api::status::Status;
use api_kinds::policies::Inputs;
use serde_json::Value;

use super::attributes::Attributes;
use super::authorizer::RequestAuthorizer;
use super::webhooks::admission_request;
use crate::core::decode_record;

/// The values that expressions read, apart from the parameters of a policy.
#[derive(Debug)]
pub(super) struct Values {
    pub(super) object: Value,
    old_object: Value,
    request: Value,
    namespace: Option<Value>,
}

impl Values {
    /// The values of a request, with the object in this version.
    pub(super) async fn of(attributes: &Attributes<'_>, kind: &Kind, object: &Value) -> Result<Self, Status> {
        let name = if attributes.is_namespace() { "" } else { attributes.namespace(object) };
        let namespace = attributes.review.view.find("", "namespaces", "", name);
        Ok(Self {
            object: attributes.in_version(kind, object).await?,
            old_object: attributes.old_in_version(kind).await?,
            request: admission_request(attributes, kind, object),
            namespace: namespace.map(|record| decode_record(record)).transpose()?,
        })
    }

    /// The values for an evaluation.
    pub(super) fn inputs<'a>(
        &'a self,
        parameters: Option<&'a Value>,
        authorizer: &'a RequestAuthorizer<'a>,
    ) -> Inputs<'a> {
        Inputs {
            object: &self.object,
            old_object: &self.old_object,
            request: &self.request,
            namespace: self.namespace.as_ref(),
            parameters,
            authorizer,
        }
    }
}
