//! Secrets with a token of a service account: requests their token, and deletes them with their account. An account
//! stops listing one that is deleted.

use api::meta::{Key, Resource, Timestamp};
use api::record::Record;
use api::view::{Event, View};
use serde_json::{Value, json};

use crate::decision::{Decision, DecodeError};
use crate::objects::{delete, patch};

/// `type` of such Secrets.
const TYPE: &str = "kubernetes.io/service-account-token";
/// Annotations with name and uid of the account.
const ACCOUNT_NAME: &str = "kubernetes.io/service-account.name";
const ACCOUNT_UID: &str = "kubernetes.io/service-account.uid";

pub(crate) fn due(view: &View, event: &Event) -> Vec<Key> {
    let Some(key) = event.key() else { return Vec::new() };
    if key.is_resource("", "serviceaccounts") {
        return token_secrets(view, Some(key.namespace()));
    }
    let latest = event.after.as_ref().or(event.before.as_ref());
    latest.filter(|record| is_token_secret(record)).map(|_| key.clone()).into_iter().collect()
}

pub(crate) fn all(view: &View) -> Vec<Key> {
    token_secrets(view, None)
}

fn token_secrets(view: &View, namespace: Option<&str>) -> Vec<Key> {
    let secrets = view.list(&Resource::new("", "secrets"), namespace);
    secrets.filter(|record| is_token_secret(record)).map(|record| record.key.clone()).collect()
}

fn is_token_secret(record: &Record) -> bool {
    record.key.is_resource("", "secrets")
        && record.header.fields.iter().any(|(name, value)| (&**name, &**value) == ("type", TYPE))
}

pub(crate) fn decide(view: &View, key: &Key, _now: Timestamp) -> Result<Decision, DecodeError> {
    let mut decision = Decision::nothing();
    let Some(record) = view.get(key) else { return remove_references(view, key) };
    if record.header.deletion.is_some() {
        return Ok(decision);
    }
    let secret: Value = record.decode()?;
    let annotation = |name: &str| secret["metadata"]["annotations"][name].as_str().unwrap_or_default();
    let known_uid = annotation(ACCOUNT_UID);
    let account = view.find("", "serviceaccounts", key.namespace(), annotation(ACCOUNT_NAME));
    let account = account.filter(|account| known_uid.is_empty() || account.header.uid.as_str() == known_uid);
    let Some(account) = account else {
        decision.change(delete(record));
        return Ok(decision);
    };
    let has = |name: &str| secret["data"][name].as_str().is_some_and(|value| !value.is_empty());
    if known_uid.is_empty() || !["token", "namespace", "ca.crt"].into_iter().all(has) {
        // The server adds the token, which only it can sign, once the Secret names the account's uid.
        let uid = account.header.uid.as_str();
        decision.change(patch(record, None, json!({"metadata": {"annotations": {ACCOUNT_UID: uid}}})));
    }
    Ok(decision)
}

/// Removes a Secret that is gone from the lists of accounts.
fn remove_references(view: &View, secret: &Key) -> Result<Decision, DecodeError> {
    let mut decision = Decision::nothing();
    for record in view.list(&Resource::new("", "serviceaccounts"), Some(secret.namespace())) {
        let account: Value = record.decode()?;
        let listed = api::json::items(&account, "/secrets");
        let others: Vec<&Value> = listed.iter().filter(|one| one["name"] != secret.name()).collect();
        if others.len() < listed.len() {
            decision.change(patch(record, None, json!({"secrets": (!others.is_empty()).then_some(others)})));
        }
    }
    Ok(decision)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_support::{NOW, at, key, lines, view};

    #[test]
    fn a_token_secret_is_filled_once_and_ends_with_its_account() {
        let account = json!({"apiVersion": "v1", "kind": "ServiceAccount",
            "metadata": {"name": "robot", "namespace": "team", "uid": "u1"}});
        let secret = |uid: &str, data: Value| {
            let annotations = json!({ACCOUNT_NAME: "robot", ACCOUNT_UID: uid});
            json!({"apiVersion": "v1", "kind": "Secret", "type": TYPE, "data": data,
                "metadata": {"name": "t", "namespace": "team", "annotations": annotations}})
        };
        let decide =
            |objects| lines(&super::decide(&view(objects), &key("", "secrets", "team", "t"), at(NOW)).unwrap());
        let request = format!("patch secrets t {}", json!({"metadata": {"annotations": {ACCOUNT_UID: "u1"}}}));
        let full = json!({"token": "YQ==", "namespace": "YQ==", "ca.crt": "YQ=="});
        assert_eq!(decide(vec![account.clone(), secret("", json!({}))]), std::slice::from_ref(&request));
        assert_eq!(decide(vec![account.clone(), secret("u1", json!({"token": "YQ=="}))]), [request]);
        assert_eq!(decide(vec![account.clone(), secret("u1", full.clone())]), [] as [&str; 0]);
        assert_eq!(decide(vec![account, secret("u0", full.clone())]), ["delete secrets t Background"]);
        assert_eq!(decide(vec![secret("", full)]), ["delete secrets t Background"]);
    }

    #[test]
    fn a_change_of_an_account_concerns_its_token_secrets() {
        let secret = |name: &str, kind: &str| {
            json!({"apiVersion": "v1", "kind": "Secret", "type": kind,
            "metadata": {"name": name, "namespace": "team"}})
        };
        let account =
            json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "a", "namespace": "team"}});
        let view = view(vec![account, secret("token", TYPE), secret("other", "Opaque")]);
        let before = view.get(&key("", "serviceaccounts", "team", "a")).cloned();
        let event = Event { revision: view.revision(), before, after: None };
        assert_eq!(due(&view, &event), [key("", "secrets", "team", "token")]);
        assert_eq!(all(&view), [key("", "secrets", "team", "token")]);
    }
}
