//! `volume restore --objects`: creates the objects of a namespace that a backup has and the cluster lacks.

use std::collections::BTreeMap;

use anyhow::Context;
use api::json::{items, text};
use api::storage::STORE_VOLUME_ANNOTATION;
use backup_repository::{Backup, Repository};
use cli::{CommandError, output};
use http::Method;
use serde_json::{Value, json};

use crate::commands::backup::extract_cluster_file;
use crate::roles::backup::BackupFile;
use crate::roles::backup::cluster::Cluster;
use crate::roles::backup::encryption::Passphrase;

/// Resources that pods need in order to start, in the order of their creation. They are restored even if a controller owns
/// them: an operator would generate new passwords, which do not match the restored data.
pub(crate) const PREREQUISITES: [&str; 6] =
    ["serviceaccounts", "secrets", "configmaps", "roles", "rolebindings", "persistentvolumeclaims"];
/// Resources that describe a moment, and that the cluster creates again.
const TRANSIENT: [&str; 3] = ["events", "leases", "podcertificaterequests"];

/// The saved objects of a namespace.
pub(super) struct NamespaceObjects {
    namespace: Value,
    /// Each object with the name of its resource, in the order of creation.
    objects: Vec<(String, Value)>,
}

/// Reads a namespace from the first of the backups that has it.
pub(super) fn read(
    repository: &mut Repository,
    backups: &[Backup],
    passphrase: &Passphrase,
    name: &str,
) -> anyhow::Result<NamespaceObjects> {
    for backup in backups {
        let extracted = extract_cluster_file(repository, backup)?;
        let file = BackupFile::open(extracted.path(), Some(passphrase))?;
        let keys = file.header.context("the backup has no keys")?.encryption_keys;
        let view = store::backup::read_objects(file.objects, &keys)?;
        let Some(namespace) = view.find("", "namespaces", "", name) else { continue };

        let mut objects = Vec::new();
        for record in view.iter().filter(|record| record.key.namespace() == name) {
            objects.push((record.key.plural().to_owned(), record.to_value()?));
        }
        objects.retain(|(resource, object)| is_restored(resource, object));
        objects.sort_by_key(|(resource, _)| PREREQUISITES.iter().position(|it| it == resource).unwrap_or(usize::MAX));
        return Ok(NamespaceObjects { namespace: namespace.to_value()?, objects });
    }
    anyhow::bail!("no backup has the namespace {name}")
}

fn is_restored(resource: &str, object: &Value) -> bool {
    let owners = items(object, "/metadata/ownerReferences");
    let is_controlled = owners.iter().any(|owner| owner["controller"] == true);
    !is_obsolete(resource, object) && (!is_controlled || PREREQUISITES.contains(&resource))
}

/// Whether an object has ended, or has a meaning only in the cluster that had it.
pub(crate) fn is_obsolete(resource: &str, object: &Value) -> bool {
    let owners = items(object, "/metadata/ownerReferences");
    let is_done = |it: &Value| matches!(text(it, "/type"), "Complete" | "Failed") && it["status"] == "True";

    let is_obsolete = match resource {
        "pods" => matches!(text(object, "/status/phase"), "Succeeded" | "Failed"),
        "jobs" => items(object, "/status/conditions").iter().any(is_done),
        "secrets" => object["type"] == "kubernetes.io/service-account-token",
        "persistentvolumeclaims" => owners.iter().any(|owner| owner["kind"] == "Pod"),
        "endpoints" => !object["metadata"]["labels"]["endpoints.kubernetes.io/managed-by"].is_null(),
        _ => TRANSIENT.contains(&resource),
    };
    is_obsolete || !object["metadata"]["deletionTimestamp"].is_null()
}

/// Returns a saved object without its status, and without the metadata that the server assigns.
pub(super) fn as_new(saved: &Value) -> Value {
    let mut object = saved.clone();
    remove(&mut object, "", &["status"]);
    if let Some(metadata) = object["metadata"].as_object_mut() {
        metadata.retain(|name, _| matches!(name.as_str(), "name" | "namespace" | "labels" | "annotations"));
    }
    object
}

fn remove(object: &mut Value, pointer: &str, names: &[&str]) {
    if let Some(fields) = object.pointer_mut(pointer).and_then(Value::as_object_mut) {
        fields.retain(|name, _| !names.contains(&name.as_str()));
    }
}

/// Returns the object to create, without the values that were allocated for the saved one.
pub(crate) fn prepare(resource: &str, saved: &Value) -> Value {
    let mut object = as_new(saved);
    match resource {
        // It keeps the name of its volume, and so waits for that one instead of getting an empty one.
        "persistentvolumeclaims" => return super::claims::unbound_claim(saved),
        "pods" => remove(&mut object, "/spec", &["nodeName", "ephemeralContainers"]),
        "secrets" => remove(&mut object, "/metadata/annotations", &[STORE_VOLUME_ANNOTATION]),
        "services" if saved["spec"]["clusterIP"] != "None" => {
            remove(&mut object, "/spec", &["clusterIP", "clusterIPs"]);
        }
        "jobs" if saved["spec"]["manualSelector"] != true => {
            remove(&mut object, "/spec", &["selector"]);
            for labels in ["/metadata/labels", "/spec/template/metadata/labels"] {
                remove(&mut object, labels, &["controller-uid", "batch.kubernetes.io/controller-uid"]);
            }
        }
        _ => {}
    }
    object
}

/// Returns the path at which an object is created.
pub(crate) fn collection_path(resource: &str, object: &Value) -> String {
    let version = text(object, "/apiVersion");
    let root = if version.contains('/') { "apis" } else { "api" };
    match text(object, "/metadata/namespace") {
        "" => format!("/{root}/{version}/{resource}"),
        namespace => format!("/{root}/{version}/namespaces/{namespace}/{resource}"),
    }
}

impl NamespaceObjects {
    /// Creates the namespace with its labels, which may restrict its pods.
    pub(super) fn create_namespace(&self, cluster: &Cluster) -> anyhow::Result<()> {
        match cluster.send(Method::POST, "/api/v1/namespaces", &as_new(&self.namespace)) {
            Ok(_) | Err(CommandError::Server { code: 409, .. }) => Ok(()),
            Err(error) => Err(error).context("cannot create the namespace"),
        }
    }

    /// Creates the missing objects, and connects them to their owners. Existing objects do not change.
    pub(super) fn create_missing(self, cluster: &Cluster) -> anyhow::Result<()> {
        let (mut uids, mut created, mut failures) = (BTreeMap::new(), Vec::new(), String::new());
        for (resource, saved) in &self.objects {
            let (collection, name) = (collection_path(resource, saved), text(saved, "/metadata/name"));
            let path = format!("{collection}/{name}");
            let existing = cluster.find(&path)?;
            let is_new = existing.is_none();

            match existing.map_or_else(|| cluster.send(Method::POST, &collection, &prepare(resource, saved)), Ok) {
                Ok(object) => {
                    uids.insert(text(saved, "/metadata/uid"), object["metadata"]["uid"].clone());
                    created.extend(is_new.then_some((path, saved)));
                }
                // A controller was faster, as with the default ServiceAccount.
                Err(CommandError::Server { code: 409, .. }) => {}
                Err(error) => failures += &format!("\n  {resource}/{name}: {error}"),
            }
        }

        for (path, saved) in &created {
            let renew = |owner: &Value| {
                let mut owner = owner.clone();
                owner["uid"] = uids.get(text(&owner, "/uid"))?.clone();
                Some(owner)
            };
            let owners: Vec<Value> = items(saved, "/metadata/ownerReferences").iter().filter_map(renew).collect();
            if !owners.is_empty() {
                cluster.send(Method::PATCH, path, &json!({"metadata": {"ownerReferences": owners}}))?;
            }
        }

        output::line(&format!(
            "created {} objects in namespace {}",
            created.len(),
            text(&self.namespace, "/metadata/name")
        ))?;
        anyhow::ensure!(failures.is_empty(), "these objects were not restored:{failures}");
        Ok(())
    }
}
