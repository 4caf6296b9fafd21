//! The service account of a new pod (plug-in `ServiceAccount`): it must exist, and gives the pod its token and pull
//! secrets.

use std::collections::BTreeSet;

use api::json::{self, Omitted};
use api::kind::Subresource;
use api::meta::Key;
use api::requester::Requester;
use api::status::Status;
use api_kinds::metadata::SUFFIX_LENGTH;
use serde_json::{Value, json};
use std_ext::CollectBTree;
use store::{Precondition, Write};

use super::{AdmissionResult, Review, mirror};
use crate::core::{Core, WriteRequest, decode_record, stored_kind};
use crate::options::WriteOptions;
use crate::system_fields;
use crate::verbs::field_managers;
use api::operation::Operation;

/// Account of pods that name none.
const DEFAULT: &str = "default";
/// Directory where client libraries look for their token.
const MOUNT_PATH: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// Start of the name of the volume with the token.
const VOLUME_PREFIX: &str = "kube-api-access-";
/// Requested lifetime of the token. The issuer knows this number; see [`Core::issue_token`].
const TOKEN_SECONDS: u32 = 3607;
/// Deprecated annotation of accounts whose pods may use only the secrets that the account lists.
const ENFORCE_MOUNTABLE_SECRETS: &str = "kubernetes.io/enforce-mountable-secrets";
/// Fields of a pod with containers, and what errors call these.
const CONTAINERS: [(&str, &str); 2] = [("initContainers", "init container"), ("containers", "container")];

/// The part of an account that says nothing about its pods.
const UNREAD: Omitted = Omitted { fields: &[], below: &[("metadata", Omitted::fields(&["managedFields"]))] };

/// Applies the rules of service accounts to pods.
pub(super) fn apply(review: &Review<'_>, pod: &mut Value, result: &mut AdmissionResult) -> Result<(), Status> {
    if !review.is_below("", "pods") || !review.writes_object() {
        return Ok(());
    }
    match (review.operation, review.subresource) {
        (Operation::Create, None) if mirror::is_mirror(pod) => check_mirror(review, pod),
        (Operation::Create, None) => apply_account(review, pod, result),
        (Operation::Update, Some(Subresource::EphemeralContainers)) => check_ephemeral_containers(review, pod),
        _ => Ok(()),
    }
}

/// Sets the account of a new pod, and adds what the account gives to its pods.
fn apply_account(review: &Review<'_>, pod: &mut Value, result: &mut AdmissionResult) -> Result<(), Status> {
    let name = account_name(&pod["spec"]);
    let account = find_account(review, &name, result)?;
    let account = account.ok_or_else(|| {
        let namespace = review.request.namespace;
        let why = format!("error looking up service account {namespace}/{name}: serviceaccount \"{name}\" not found");
        forbidden(review, pod, &why)
    })?;
    if let Some(why) = foreign_secret(&account, &name, pod) {
        return Err(forbidden(review, pod, &why));
    }
    let Some(spec) = pod.get_mut("spec").filter(|spec| spec.is_object()) else { return Ok(()) };
    add_account(spec, &account, || system_fields::generate_name(VOLUME_PREFIX, &review.core.seam));
    Ok(())
}

/// Does the same for an account without settings. The name of the token's volume is always the same.
pub(super) fn apply_default_account(spec: &mut Value) {
    add_account(spec, &Value::Null, || format!("{VOLUME_PREFIX}bcdfg"));
}

fn account_name(spec: &Value) -> String {
    let text = |field: &str| spec[field].as_str().filter(|name| !name.is_empty());
    text("serviceAccountName").or_else(|| text("serviceAccount")).unwrap_or(DEFAULT).to_owned()
}

fn add_account(spec: &mut Value, account: &Value, volume_name: impl FnOnce() -> String) {
    let name = account_name(spec);
    spec["serviceAccountName"] = name.clone().into();
    spec["serviceAccount"] = name.into();
    if spec["automountServiceAccountToken"]
        .as_bool()
        .or(account["automountServiceAccountToken"].as_bool())
        .unwrap_or(true)
    {
        mount_token(spec, volume_name);
    }
    if json::items(spec, "/imagePullSecrets").is_empty() && !json::items(account, "/imagePullSecrets").is_empty() {
        spec["imagePullSecrets"] = account["imagePullSecrets"].clone();
    }
}

/// Refuses ephemeral containers that use secrets which the pod's account does not list, if it is one that enforces that.
fn check_ephemeral_containers(review: &Review<'_>, pod: &Value) -> Result<(), Status> {
    let added = &pod["spec"]["ephemeralContainers"];
    if added.is_null() || review.old.is_some_and(|old| old["spec"]["ephemeralContainers"] == *added) {
        return Ok(());
    }
    let name = json::text(pod, "/spec/serviceAccountName");
    let Some(account) = review.view.find("", "serviceaccounts", review.request.namespace, name) else { return Ok(()) };
    let account = decode_record(account)?;
    let Some(listed) = mountable_secrets(&account) else { return Ok(()) };
    let used = used_by_containers(pod, "ephemeralContainers", "ephemeral container");
    match used.into_iter().find(|(_, secret)| !listed.contains(secret.as_str())) {
        Some((how, _)) => Err(forbidden(review, pod, &not_listed(&how, name))),
        None => Ok(()),
    }
}

/// Refuses mirror pods that would get secrets: their node starts them without asking the API.
fn check_mirror(review: &Review<'_>, pod: &Value) -> Result<(), Status> {
    let mut projections =
        json::items(pod, "/spec/volumes").iter().flat_map(|volume| json::items(volume, "/projected/sources"));
    let why = if !json::text(pod, "/spec/serviceAccountName").is_empty() {
        "a mirror pod may not reference service accounts"
    } else if json::items(pod, "/spec/volumes").iter().any(|volume| !volume["secret"].is_null()) {
        "a mirror pod may not reference secrets"
    } else if projections.any(|source| !source["serviceAccountToken"].is_null()) {
        "a mirror pod may not use ServiceAccountToken volume projections"
    } else {
        return Ok(());
    };
    Err(forbidden(review, pod, why))
}

/// 403 for a pod. A pod with a generated name is called by the prefix, as its creator knows it.
fn forbidden(review: &Review<'_>, pod: &Value, why: &str) -> Status {
    let prefix = system_fields::meta_text(pod, "generateName");
    let name = review.object_name(pod);
    let is_generated =
        !prefix.is_empty() && name.strip_prefix(prefix).is_some_and(|suffix| suffix.len() == SUFFIX_LENGTH);
    let name = if review.old.is_none() && is_generated { prefix } else { name };
    Status::forbidden(&review.request.kind.resource(), name, why)
}

/// The account, if it exists. The default account is written together with the first pod that needs it, so that no pod
/// has to wait for the controller that creates it.
fn find_account(review: &Review<'_>, name: &str, result: &mut AdmissionResult) -> Result<Option<Value>, Status> {
    let namespace = review.request.namespace;
    if let Some(record) = review.view.find("", "serviceaccounts", namespace, name) {
        return Ok(Some(record.decode_without(UNREAD)?));
    }
    if name != DEFAULT {
        return Ok(None);
    }
    let (key, write) = default_account(review.core, namespace)?;
    result.preconditions.push(Precondition::Absent(key));
    result.writes.push(write);
    Ok(Some(Value::Null))
}

/// The write of a namespace's default account, and its key.
fn default_account(core: &Core, namespace: &str) -> Result<(Key, Write), Status> {
    let kind = stored_kind("", "serviceaccounts").ok_or_else(|| Status::internal("serviceaccounts are not served"))?;
    let requester = Requester::component("service-account-controller");
    let manager = field_managers::of_component(&requester);
    let options = WriteOptions::default();
    let request = WriteRequest { requester: &requester, epoch: None, kind, namespace, name: DEFAULT, manager, options };
    let mut object = json!({
        "apiVersion": kind.api_version(), "kind": &*kind.kind, "metadata": {"name": DEFAULT, "namespace": namespace},
    });
    system_fields::set_on_create(kind, &mut object, &core.seam);
    kind.strategy.set_defaults(&mut object);
    field_managers::record_create(&request, &mut object, core);
    let key = request.key(DEFAULT)?;
    let write = Core::encode_write(kind, &key, &object)?;
    Ok((key, write))
}

/// Adds a volume with a token, the server's authority and the namespace, and mounts it in all containers that mount
/// nothing there.
fn mount_token(spec: &mut Value, new_name: impl FnOnce() -> String) {
    let existing = names(spec, "/volumes").find(|name| name.starts_with(VOLUME_PREFIX)).map(str::to_owned);
    let has_volume = existing.is_some();
    let name = existing.unwrap_or_else(new_name);
    let mut is_mounted = false;
    for (field, _) in CONTAINERS {
        for container in spec.get_mut(field).and_then(Value::as_array_mut).into_iter().flatten() {
            let mounts = json::items(container, "/volumeMounts");
            if !mounts.iter().any(|mount| mount["mountPath"] == MOUNT_PATH) {
                push(container, "volumeMounts", json!({"name": name, "readOnly": true, "mountPath": MOUNT_PATH}));
                is_mounted = true;
            }
        }
    }
    if is_mounted && !has_volume {
        push(spec, "volumes", token_volume(&name));
    }
}

/// Appends an item to a list of an object, which may be missing.
fn push(object: &mut Value, list: &str, item: Value) {
    match object[list].as_array_mut() {
        Some(items) => items.push(item),
        None => object[list] = Value::Array(vec![item]),
    }
}

fn token_volume(name: &str) -> Value {
    // In one piece, because the macro copies values that are put into it.
    json!({"name": name, "projected": {"defaultMode": 0o644, "sources": [
        {"serviceAccountToken": {"expirationSeconds": TOKEN_SECONDS, "path": "token"}},
        {"configMap": {"name": super::root_certificate::NAME, "items": [{"key": "ca.crt", "path": "ca.crt"}]}},
        {"downwardAPI": {"items": [
            {"path": "namespace", "fieldRef": {"apiVersion": "v1", "fieldPath": "metadata.namespace"}},
        ]}},
    ]}})
}

/// Names of the secrets that pods of an account may use; `None` if they may use all.
fn mountable_secrets(account: &Value) -> Option<BTreeSet<&str>> {
    // The values that Go reads as true.
    let is_enforced = account["metadata"]["annotations"][ENFORCE_MOUNTABLE_SECRETS]
        .as_str()
        .is_some_and(|value| matches!(value, "1" | "t" | "T" | "true" | "TRUE" | "True"));
    is_enforced.then(|| names(account, "/secrets").collect_btree())
}

fn names<'a>(object: &'a Value, list: &str) -> impl Iterator<Item = &'a str> {
    json::items(object, list).iter().filter_map(|item| item["name"].as_str())
}

/// The reason to refuse a pod that uses secrets which its account does not list.
fn foreign_secret(account: &Value, account_name: &str, pod: &Value) -> Option<String> {
    let listed = mountable_secrets(account)?;
    let volumes = json::items(pod, "/spec/volumes").iter().filter_map(|volume| volume["secret"]["secretName"].as_str());
    let mut used: Vec<(String, String)> =
        volumes.map(|secret| (format!("volume with secret.secretName={secret:?}"), secret.to_owned())).collect();
    used.extend(CONTAINERS.iter().flat_map(|(field, word)| used_by_containers(pod, field, word)));
    if let Some((how, _)) = used.iter().find(|(_, secret)| !listed.contains(secret.as_str())) {
        return Some(not_listed(how, account_name));
    }
    let pull_secrets: BTreeSet<&str> = names(account, "/imagePullSecrets").collect_btree();
    let mut own = names(pod, "/spec/imagePullSecrets").enumerate();
    let (index, name) = own.find(|(_, name)| !pull_secrets.contains(name))?;
    Some(format!(
        "imagePullSecrets[{index}].name={name:?} is not allowed because service account {account_name} does not reference \
         that imagePullSecret"
    ))
}

fn not_listed(how: &str, account: &str) -> String {
    format!("{how} is not allowed because service account {account} does not reference that secret")
}

/// Secrets in the environment of containers: how they are used, and their names.
fn used_by_containers(pod: &Value, field: &str, word: &str) -> Vec<(String, String)> {
    let mut used = Vec::new();
    for container in json::items(&pod["spec"], &format!("/{field}")) {
        let name = json::text(container, "/name");
        for variable in json::items(container, "/env") {
            if let Some(secret) = variable["valueFrom"]["secretKeyRef"]["name"].as_str() {
                let variable = json::text(variable, "/name");
                let how = format!("{word} {name} with envVar {variable} referencing secret.secretName={secret:?}");
                used.push((how, secret.to_owned()));
            }
        }
        for source in json::items(container, "/envFrom") {
            if let Some(secret) = source["secretRef"]["name"].as_str() {
                let how = format!("{word} {name} with envFrom referencing secret.secretName={secret:?}");
                used.push((how, secret.to_owned()));
            }
        }
    }
    used
}

#[cfg(test)]
mod tests;
