//! `volume accept-loss`: lets the pods of a PVC start without the data that its volume has lost.
//!
//! Only the volume's node can tell whether the data is missing, so the command asks it through an annotation.

use std::time::Duration;

use api::json::{items, text};
use api::storage::{
    ACCEPT_LOSS_ANNOTATION, BIND_COMPLETED, BOUND_BY_CONTROLLER, CLAIM_PROTECTION, DIRECTORY_PROVISIONER,
    LOSS_ACCEPTED, LOSS_REQUESTED, NODE_LABEL, SELECTED_NODE, STORE_CLAIM, STORE_NAME, STORE_STARTED_ANNOTATION,
    STORE_VOLUME_ANNOTATION, Volume, VolumeSource, claims_of_pod, ephemeral_name,
};
use api_client::{Client, CommandError, Result, json_request};
use futures::future::LocalBoxFuture;
use http::Method;
use serde_json::{Value, json};

use crate::arguments::AcceptLoss;
use crate::output;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum number of polls for the node's answer or for a deletion: one minute.
const POLLS_MAX: usize = 300;

/// Reason why a loss is not accepted.
#[derive(Debug, thiserror::Error)]
enum Refusal {
    #[error("the PVC is not bound to a local or hostPath volume that a node has used")]
    Unused,
    #[error(
        "pod {0} still has the volume, and may be the only way to its data: save what you need, then delete the pod"
    )]
    InUse(String),
    #[error(
        "node {0} is not ready, so it cannot check the volume: start it, or run `kubectl delete node {0}` if it is gone"
    )]
    NotReady(String),
    #[error("node {0} does not exist: create a PersistentVolume on another node, and a new PVC for it")]
    StaticVolume(String),
    #[error("the PVC has to be created again, which its finalizer {0} prevents: remove the finalizer")]
    Finalizer(String),
    #[error("node {0} did not answer, and the request has been withdrawn: check the node's log")]
    NoAnswer(String),
    #[error("node {0} refuses: {1}")]
    ByNode(String, String),
}

impl From<Refusal> for CommandError {
    fn from(refusal: Refusal) -> Self {
        Self::Usage(format!("cannot accept the loss: {refusal}"))
    }
}

/// Accepts the loss of a PVC's volume.
///
/// # Errors
/// If the data is not lost, or that cannot be checked.
pub fn accept_loss<'a>(client: &'a Client, options: &'a AcceptLoss) -> LocalBoxFuture<'a, Result<()>> {
    Box::pin(async move {
        let name = &options.claim;
        let claim = client.get(&format!("{}/{name}", claims_path(client))).await?;
        if forget_store_volume(client, name, text(&claim, "/spec/volumeName")).await? {
            return report(client, name, "the default store starts on its new volume");
        }
        if name == STORE_CLAIM && ask_store(client).await? {
            return report(client, name, "the stores that have not been restored start empty");
        }
        if claim["status"]["phase"] != "Bound" {
            return Err(Refusal::Unused.into());
        }
        let volume = Volume::of(&client.get(&volume_path(text(&claim, "/spec/volumeName"))).await?);
        let pods = client.get(&format!("/api/v1/namespaces/{}/pods", client.namespace)).await?;
        let is_user = |pod: &&Value| !node_name(pod).is_empty() && claims_of_pod(pod).any(|(claim, _)| claim == *name);
        let pods: Vec<&Value> = items(&pods, "/items").iter().filter(is_user).collect();
        let node = node_of(&volume, &pods, name).ok_or(Refusal::Unused)?;

        let outcome = match client.get(&format!("/api/v1/nodes/{node}")).await {
            Err(error) if error.is_not_found() => {
                check_replacement(&claim, &volume, node, &pods)?;
                replace_claim(client, &claim, &volume).await?;
                forget_store_volume(client, name, "").await?;
                format!(
                    "it gets an empty volume, and PersistentVolume {} of the deleted node {node} is retained",
                    volume.name
                )
            }
            object => {
                check_node(&object?, &pods, name)?;
                // A default store starts as soon as the node agrees, and must not take its new directory for an emptied one.
                let started = replace_store_start(client, name, &Value::Null).await?;
                if let Err(error) = ask_node(client, &volume, node).await {
                    replace_store_start(client, name, &started).await?;
                    return Err(error);
                }
                format!("its pods start on node {node} without the lost data")
            }
        };
        report(client, name, &outcome)
    })
}

fn report(client: &Client, claim: &str, outcome: &str) -> Result<()> {
    Ok(output::line(&format!("Accepted the loss for PVC {}/{claim}: {outcome}.", client.namespace))?)
}

/// If `claim` is that of a default store which expects another volume than `current`, lets it start on any volume.
/// Returns whether it did.
async fn forget_store_volume(client: &Client, claim: &str, current: &str) -> Result<bool> {
    let Some(metadata) = store_secret(client, claim).await? else { return Ok(false) };
    if metadata["annotations"][STORE_VOLUME_ANNOTATION].as_str().is_none_or(|recorded| recorded == current) {
        return Ok(false);
    }

    annotate_store(client, &metadata, STORE_VOLUME_ANNOTATION, &Value::Null).await.map(|()| true)
}

/// If `claim` is that of a default store, replaces the record that the store has run. Returns the former one.
async fn replace_store_start(client: &Client, claim: &str, record: &Value) -> Result<Value> {
    let Some(metadata) = store_secret(client, claim).await? else { return Ok(Value::Null) };
    annotate_store(client, &metadata, STORE_STARTED_ANNOTATION, record).await?;
    Ok(metadata["annotations"][STORE_STARTED_ANNOTATION].clone())
}

fn store_secret_path(client: &Client) -> String {
    format!("/api/v1/namespaces/{}/secrets/{STORE_NAME}", client.namespace)
}

/// Returns the metadata of the default store's Secret, if `claim` is the store's.
async fn store_secret(client: &Client, claim: &str) -> Result<Option<Value>> {
    if claim != STORE_CLAIM {
        return Ok(None);
    }
    match client.get(&store_secret_path(client)).await {
        Err(error) if error.is_not_found() => Ok(None),
        secret => Ok(Some(secret?["metadata"].take())),
    }
}

async fn annotate_store(client: &Client, metadata: &Value, name: &str, value: &Value) -> Result<()> {
    let patch = json!({"metadata": {"resourceVersion": metadata["resourceVersion"], "annotations": {name: value}}});
    let request = json_request(Method::PATCH, &store_secret_path(client), "application/merge-patch+json", &patch)?;
    client.json(request).await.map(|_: Value| ())
}

/// Asks a running default store to accept that its volume was emptied, which only it can tell. Returns whether it did.
async fn ask_store(client: &Client) -> Result<bool> {
    let name = format!("{STORE_NAME}-0");
    match client.get(&format!("/api/v1/namespaces/{}/pods/{name}", client.namespace)).await {
        Ok(pod) if crate::workload::is_ready(&pod) => {}
        Err(error) if !error.is_not_found() => return Err(error),
        _ => return Ok(false),
    }

    let null = || std::fs::File::options().read(true).write(true).open("/dev/null").map_err(CommandError::Output);
    match client.exec((&name, "store"), &["accept-loss".to_owned()], null()?, null()?).await {
        Err(error @ CommandError::Server { code: 403, .. }) => Err(error),
        // The caller's checks explain why the store cannot be reached.
        outcome => Ok(outcome.is_ok_and(|(code, _)| code == 0)),
    }
}

fn claims_path(client: &Client) -> String {
    format!("/api/v1/namespaces/{}/persistentvolumeclaims", client.namespace)
}

fn volume_path(name: &str) -> String {
    format!("/api/v1/persistentvolumes/{name}")
}

fn node_name(pod: &Value) -> &str {
    text(pod, "/spec/nodeName")
}

fn in_use(pod: &Value) -> Refusal {
    Refusal::InUse(text(pod, "/metadata/name").to_owned())
}

/// Returns the node on which a pod waits for the volume, or else the node that has it.
fn node_of<'a>(volume: &'a Volume, pods: &[&'a Value], claim: &str) -> Option<&'a str> {
    let manager = volume.labels[NODE_LABEL].as_str();
    if volume.provisioner == DIRECTORY_PROVISIONER {
        return manager;
    }

    let waits = |pod: &&Value| matches!(text(pod, "/status/phase"), "Pending" | "Running") && !has_mounted(pod, claim);
    let waiting = pods.iter().copied().find(waits).map(node_name);
    waiting
        .or(manager)
        .or(volume.uses.keys().next().map(String::as_str))
        .filter(|_| volume.source != VolumeSource::Other)
}

/// Whether a running container of a pod mounts a claim.
fn has_mounted(pod: &Value, claim: &str) -> bool {
    let is_claim = |mount: &Value| {
        let names_claim = |volume: &Value| volume["persistentVolumeClaim"]["claimName"] == claim;
        items(pod, "/spec/volumes").iter().any(|volume| volume["name"] == mount["name"] && names_claim(volume))
            || ephemeral_name(text(pod, "/metadata/name"), text(mount, "/name")) == claim
    };
    let is_running = |container: &&Value| {
        let mut statuses =
            items(pod, "/status/initContainerStatuses").iter().chain(items(pod, "/status/containerStatuses"));
        statuses.any(|status| status["name"] == container["name"] && status["state"]["running"].is_object())
    };

    let containers = items(pod, "/spec/initContainers").iter().chain(items(pod, "/spec/containers"));
    containers.filter(is_running).flat_map(|container| items(container, "/volumeMounts")).any(is_claim)
}

/// Checks that a node can answer, and that none of its containers would keep writing to the lost storage.
fn check_node(node: &Value, pods: &[&Value], claim: &str) -> std::result::Result<(), Refusal> {
    let name = text(node, "/metadata/name");
    let is_ready = |condition: &Value| condition["type"] == "Ready" && condition["status"] == "True";
    if !items(node, "/status/conditions").iter().any(is_ready) {
        return Err(Refusal::NotReady(name.to_owned()));
    }
    pods.iter().find(|pod| node_name(pod) == name && has_mounted(pod, claim)).map_or(Ok(()), |pod| Err(in_use(pod)))
}

async fn patch_volume(client: &Client, volume: &Volume, patch: &Value) -> Result<Value> {
    client.json(json_request(Method::PATCH, &volume_path(&volume.name), "application/merge-patch+json", patch)?).await
}

/// Asks a node to accept the loss, and waits for its answer.
async fn ask_node(client: &Client, volume: &Volume, node: &str) -> Result<()> {
    // A node watches only the volumes that have its label.
    let request = json!({"labels": {NODE_LABEL: node}, "annotations": {ACCEPT_LOSS_ANNOTATION: LOSS_REQUESTED}});
    let mut object = patch_volume(client, volume, &json!({"metadata": request})).await?;
    for _ in 0..POLLS_MAX {
        if object["metadata"]["annotations"][ACCEPT_LOSS_ANNOTATION] != LOSS_REQUESTED {
            break;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        object = client.get(&volume_path(&volume.name)).await?;
    }

    let reset =
        json!({"labels": {NODE_LABEL: volume.labels[NODE_LABEL]}, "annotations": {ACCEPT_LOSS_ANNOTATION: null}});
    patch_volume(client, volume, &json!({"metadata": reset})).await?;
    match object["metadata"]["annotations"][ACCEPT_LOSS_ANNOTATION].as_str() {
        Some(LOSS_ACCEPTED) => Ok(()),
        Some(LOSS_REQUESTED) | None => Err(Refusal::NoAnswer(node.to_owned()).into()),
        Some(reason) => Err(Refusal::ByNode(node.to_owned(), reason.to_owned()).into()),
    }
}

/// Checks that a claim can be deleted at once, and that its successor gets a volume.
fn check_replacement(claim: &Value, volume: &Volume, node: &str, pods: &[&Value]) -> std::result::Result<(), Refusal> {
    if volume.provisioner != DIRECTORY_PROVISIONER {
        return Err(Refusal::StaticVolume(node.to_owned()));
    }
    if let Some(finalizer) = items(claim, "/metadata/finalizers").iter().find(|name| *name != CLAIM_PROTECTION) {
        return Err(Refusal::Finalizer(finalizer.to_string()));
    }
    pods.first().map_or(Ok(()), |pod| Err(in_use(pod)))
}

/// Replaces a claim with an unbound copy, because a bound claim never gets another volume.
async fn replace_claim(client: &Client, claim: &Value, volume: &Volume) -> Result<()> {
    let (claims, uid) = (claims_path(client), &claim["metadata"]["uid"]);
    let path = format!("{claims}/{}", text(claim, "/metadata/name"));

    // The node must not delete the files if it ever returns.
    patch_volume(client, volume, &json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}})).await?;
    let copy = unbound_copy(claim);
    output::line("Replacing the PVC. If this is interrupted, create it from this manifest:")?;
    output::line(&copy.to_string())?;
    client
        .json(json_request(Method::DELETE, &path, "application/json", &json!({"preconditions": {"uid": uid}}))?)
        .await?;

    for _ in 0..POLLS_MAX {
        match client.get(&path).await {
            Ok(current) if current["metadata"]["uid"] == *uid => tokio::time::sleep(POLL_INTERVAL).await,
            _ => break,
        }
    }
    let created = client.json(json_request(Method::POST, &claims, "application/json", &copy)?).await;
    // A StatefulSet may have been faster.
    if created.is_err() && client.get(&path).await.is_ok_and(|current| current["metadata"]["uid"] != *uid) {
        return Ok(());
    }
    created.map(drop)
}

fn unbound_copy(claim: &Value) -> Value {
    let mut copy = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": claim["metadata"], "spec": claim["spec"]});
    let mut retain = |pointer: &str, keeps: fn(&str) -> bool| {
        if let Some(fields) = copy.pointer_mut(pointer).and_then(Value::as_object_mut) {
            fields.retain(|name, _| keeps(name));
        }
    };
    retain("/metadata", |name| matches!(name, "name" | "namespace" | "labels" | "annotations" | "ownerReferences"));
    retain("/metadata/annotations", |name| !matches!(name, BIND_COMPLETED | BOUND_BY_CONTROLLER | SELECTED_NODE));
    retain("/spec", |name| name != "volumeName");
    copy
}
