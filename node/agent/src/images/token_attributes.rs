//! ServiceAccount tokens for credential providers (KEP-4412).

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::ServiceAccount;
use serde::{Deserialize, Serialize};
use std_ext::CollectBTree;

/// The `tokenAttributes` of a credential provider.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct TokenAttributes {
    #[serde(rename = "serviceAccountTokenAudience")]
    pub(crate) audience: String,
    pub(crate) cache_type: CacheType,
    /// Whether the provider is skipped for pods without a ServiceAccount, such as static pods.
    pub(crate) require_service_account: bool,
    #[serde(rename = "requiredServiceAccountAnnotationKeys")]
    required_keys: Option<Vec<String>>,
    #[serde(rename = "optionalServiceAccountAnnotationKeys")]
    optional_keys: Option<Vec<String>>,
}

/// The requests that share a provider's cached response: those with the same token, or the same ServiceAccount.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum CacheType {
    Token,
    ServiceAccount,
}

/// The identity of a pod in a request to a provider.
pub(crate) struct PodIdentity {
    pub(crate) account_uid: String,
    pub(crate) token: String,
    pub(crate) annotations: BTreeMap<String, String>,
    pub(crate) cache_type: CacheType,
}

impl TokenAttributes {
    /// Returns the reason why the attributes are invalid, if they are.
    pub(super) fn problem(&self) -> Option<&'static str> {
        if self.audience.is_empty() {
            Some("serviceAccountTokenAudience must not be empty")
        } else if !self.require_service_account && self.required_keys.as_ref().is_some_and(|keys| !keys.is_empty()) {
            Some("requiredServiceAccountAnnotationKeys needs requireServiceAccount: true")
        } else if self.keys().collect_btree::<BTreeSet<_>>().len() < self.keys().count() {
            Some("an annotation key is listed twice")
        } else {
            None
        }
    }

    /// Selects the annotations that the provider gets. `None` if a required one is missing.
    pub(crate) fn annotations(&self, account: &ServiceAccount) -> Option<BTreeMap<String, String>> {
        let mut annotations = account.metadata.annotations.clone().unwrap_or_default();
        annotations.retain(|key, _| self.keys().any(|listed| listed == key));
        self.required_keys.iter().flatten().all(|key| annotations.contains_key(key)).then_some(annotations)
    }

    fn keys(&self) -> impl Iterator<Item = &String> {
        self.required_keys.iter().chain(&self.optional_keys).flatten()
    }
}

impl PodIdentity {
    /// Returns a key that is equal for the identities that may share a cached response.
    pub(super) fn cache_key(&self) -> String {
        let token = (self.cache_type == CacheType::Token).then_some(&self.token);
        serde_json::json!([self.account_uid, self.annotations, token]).to_string()
    }

    /// Whether caching a password would hand this pod's token to other pods.
    pub(super) fn would_leak(&self, password: &str) -> bool {
        self.cache_type != CacheType::Token && password == self.token
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_provider_gets_the_listed_annotations_if_the_required_ones_exist() {
        let mut attributes: TokenAttributes = from_value(json!({
            "serviceAccountTokenAudience": "registry", "cacheType": "Token", "requireServiceAccount": true,
            "requiredServiceAccountAnnotationKeys": ["a"], "optionalServiceAccountAnnotationKeys": ["b", "c"],
        }))
        .unwrap();
        let selected = |all: serde_json::Value| {
            let account = from_value(json!({"metadata": {"annotations": all}})).unwrap();
            json!(attributes.annotations(&account))
        };

        assert_eq!(selected(json!({"a": "1", "b": "2", "d": "3"})), json!({"a": "1", "b": "2"}));
        assert!(selected(json!({"b": "2"})).is_null());
        assert_eq!(attributes.problem(), None);
        attributes.require_service_account = false;
        assert!(attributes.problem().is_some());
    }
}
