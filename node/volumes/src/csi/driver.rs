//! Registered drivers, and their entries in the CSINode and the Node.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use api::json::{items, text};
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::storage::v1::CSINode;
use kube::Client;
use kube::api::Patch;
use node_client::raw_object::RawApi;
use node_plugins::csi::node_client::NodeClient;
use node_plugins::csi::{Capability, NodeGetCapabilitiesRequest, NodeGetInfoRequest, NodeGetInfoResponse};
use node_plugins::{Channel, Request, Response, Status};
use serde_json::{Value, json};

use super::CsiError;
use crate::context::Context;
use crate::plugin_calls::{self, REGISTRATION_TIMEOUT, RegistrationError};

/// Timeout of a call, as in the kubelet.
const CALL_TIMEOUT: Duration = Duration::from_mins(2);
/// Time for which a step waits for its driver to register before it fails and is retried.
const DRIVER_WAIT: Duration = Duration::from_secs(5);
/// Annotation of the Node with each driver's name for it.
const NODE_ID_ANNOTATION: &str = "csi.volume.kubernetes.io/nodeid";
/// Annotation of the Node which says that the control plane attaches its volumes.
const ATTACHED_BY_CONTROLLER: &str = "volumes.kubernetes.io/controller-managed-attach-detach";

/// A registered driver.
#[derive(Debug)]
pub(super) struct Driver {
    /// The socket through which it has registered.
    registration: PathBuf,
    endpoint: PathBuf,
    capabilities: Vec<Capability>,
}

impl Driver {
    /// Returns the driver of this name, which may still be starting.
    pub(super) async fn find(context: &Context, name: &str) -> Result<Arc<Self>, CsiError> {
        let mut drivers = context.csi.drivers.subscribe();
        let registered =
            async { drivers.wait_for(|drivers| drivers.contains_key(name)).await.ok()?.get(name).cloned() };
        let found = context.seam.timeout(DRIVER_WAIT, registered).await;
        found.ok().flatten().ok_or_else(|| CsiError::NotRegistered(name.to_owned()))
    }

    pub(super) fn has(&self, capability: Capability) -> bool {
        self.capabilities.contains(&capability)
    }

    /// Returns a client with a new connection, since the driver may have been restarted.
    pub(super) fn client(&self) -> NodeClient<Channel> {
        NodeClient::new(node_plugins::connect(&self.endpoint))
    }
}

/// Calls a method of a driver.
pub(super) async fn call<M, T, F: Future<Output = Result<Response<T>, Status>>>(
    context: &Context,
    call: &'static str,
    message: M,
    method: impl FnOnce(Request<M>) -> F,
) -> Result<T, CsiError> {
    let response = plugin_calls::call(&context.seam, CALL_TIMEOUT, message, method).await;
    response.map_err(|status| CsiError::Call { call, status })
}

/// Registers the driver that has announced itself through a socket.
pub fn register<'a>(
    context: &'a Context,
    client: &'a Client,
    name: String,
    socket: &'a Path,
    endpoint: PathBuf,
) -> BoxFuture<'a, Result<(), RegistrationError>> {
    Box::pin(async move {
        let mut driver = Driver { registration: socket.to_owned(), endpoint, capabilities: Vec::new() };
        let (seam, mut service) = (&context.seam, driver.client());
        let info =
            plugin_calls::call(seam, CALL_TIMEOUT, NodeGetInfoRequest {}, |request| service.node_get_info(request));
        let info = info.await?;
        let request = NodeGetCapabilitiesRequest {};
        let listed =
            plugin_calls::call(seam, REGISTRATION_TIMEOUT, request, |request| service.node_get_capabilities(request));
        let listed = listed.await?.capabilities;
        driver.capabilities = listed.iter().filter_map(|capability| Some(capability.rpc?.r#type())).collect();
        if info.node_id.is_empty() {
            return Err(RegistrationError::Refused("the driver's node ID is empty".to_owned()));
        }

        // Pods can restart on their volumes while the API is unavailable.
        context.csi.drivers.send_modify(|drivers| drop(drivers.insert(name.clone(), Arc::new(driver))));
        describe_in_api(context, client, &name, Some(info)).await
    })
}

/// Forgets the driver that has registered through a socket. Its volumes stay mounted.
pub fn unregister<'a>(
    context: &'a Context,
    client: &'a Client,
    socket: &'a Path,
    is_replaced: bool,
) -> BoxFuture<'a, ()> {
    Box::pin(async move {
        let mut removed = Vec::new();
        context.csi.drivers.send_modify(|drivers| {
            removed.extend(drivers.extract_if(.., |_, driver| driver.registration == socket).map(|(name, _)| name));
        });

        for name in removed.iter().filter(|_| !is_replaced) {
            let described =
                context.seam.timeout(REGISTRATION_TIMEOUT, describe_in_api(context, client, name, None)).await;
            if !matches!(described, Ok(Ok(()))) {
                tracing::warn!(driver = name, "cannot remove a driver from the CSINode");
            }
        }
    })
}

/// Writes a driver's description of this node to the Node and the CSINode, or removes it.
async fn describe_in_api(
    context: &Context,
    client: &Client,
    name: &str,
    info: Option<NodeGetInfoResponse>,
) -> Result<(), RegistrationError> {
    let node_name = &context.node_name;
    let nodes = RawApi::all::<Node>(client);
    let node: Value = nodes.0.get(node_name).await.and_then(|node| node.parse()).map_err(Box::new)?;
    let topology = info.as_ref().and_then(|info| info.accessible_topology.clone()).unwrap_or_default().segments;
    let labels = &node["metadata"]["labels"];
    if let Some((key, value)) = topology.iter().find(|(key, value)| labels.get(key).is_some_and(|own| own != *value)) {
        let why =
            format!("the driver reports {key}={value}, but the Node's label is {}: remove the label", labels[key]);
        return Err(RegistrationError::Refused(why));
    }

    let stored_ids = node["metadata"]["annotations"][NODE_ID_ANNOTATION].as_str().unwrap_or_default();
    let mut ids: BTreeMap<String, String> = serde_json::from_str(stored_ids).unwrap_or_default();
    ids.remove(name);
    ids.extend(info.as_ref().map(|info| (name.to_owned(), info.node_id.clone())));
    let annotations = json!({NODE_ID_ANNOTATION: json!(ids).to_string(), ATTACHED_BY_CONTROLLER: "true"});
    let metadata =
        json!({"resourceVersion": node["metadata"]["resourceVersion"], "labels": topology, "annotations": annotations});
    nodes.patch(node_name, &Patch::Merge(json!({"metadata": metadata}))).await.map_err(Box::new)?;

    let entry = info.map(|info| {
        let mut entry = json!({"name": name, "nodeID": info.node_id, "topologyKeys": Vec::from_iter(topology.keys())});
        if info.max_volumes_per_node > 0 {
            entry["allocatable"] = json!({"count": info.max_volumes_per_node.min(i32::MAX.into())});
        }
        entry
    });
    Ok(write_csi_node(&RawApi::all::<CSINode>(client), &node, name, entry).await.map_err(Box::new)?)
}

async fn write_csi_node(api: &RawApi, node: &Value, driver: &str, entry: Option<Value>) -> Result<(), kube::Error> {
    let name = text(node, "/metadata/name");
    let Some(mut stored) = api.get::<Value>(name).await? else {
        let owner = json!({"apiVersion": "v1", "kind": "Node", "name": name, "uid": node["metadata"]["uid"]});
        let metadata = json!({"name": name, "ownerReferences": [owner]});
        return api.create(json!({"metadata": metadata, "spec": {"drivers": Vec::from_iter(entry)}})).await.map(drop);
    };

    let (own, others): (Vec<_>, Vec<_>) =
        items(&stored, "/spec/drivers").iter().cloned().partition(|entry| entry["name"] == driver);
    let fields =
        |entry: &Value| (entry["nodeID"].clone(), items(entry, "/topologyKeys").to_vec(), entry["allocatable"].clone());
    if own.first().map(fields) == entry.as_ref().map(fields) {
        return Ok(());
    }

    // An entry is immutable, so it is removed and added again.
    let without = (!own.is_empty()).then(|| others.clone());
    for drivers in without.into_iter().chain(entry.map(|entry| [others, vec![entry]].concat())) {
        let metadata = json!({"resourceVersion": stored["metadata"]["resourceVersion"]});
        stored = api
            .patch(name, &Patch::Merge(json!({"metadata": metadata, "spec": {"drivers": drivers}})))
            .await?
            .parse()?;
    }
    Ok(())
}
