//! The objects that every cluster has from its first start, such as namespaces, the Service `kubernetes` and its
//! endpoints.

mod credentials;
pub(crate) mod endpoints;
mod extension_authentication;
mod flow_control;
pub(crate) mod object;
pub(crate) mod api_services;
mod migrations;
mod plugins;
mod pod_network;
mod priority_classes;
mod roles;
mod service_addresses;
pub(crate) mod service_range;
pub(crate) mod storage_class;

use std::net::{IpAddr, SocketAddr};

use api::ip_range::IpRange;
use api::requester::Requester;
use api::service_cidr::AddressPool;
use api::status::Status;
use serde_json::{Value, json};
use std_ext::CollectBTree;

use crate::core::{Core, Part, WriteRequest, stored_kind};
use crate::options::WriteOptions;
use crate::verbs::field_managers;
use crate::verbs::modify::NewState;

/// Namespaces that clients expect.
const NAMESPACES: [&str; 4] = ["default", "kube-system", "kube-public", "kube-node-lease"];
/// Port of the Service `kubernetes`, which client libraries expect.
pub(crate) const SERVICE_PORT: u16 = 443;

/// Creates missing objects, and updates the addresses of the API.
pub(crate) async fn run(core: &Core, addresses: &[SocketAddr]) -> Result<(), Status> {
    for name in NAMESPACES {
        let mut namespace = json!({"metadata": {"name": name}});
        if name == "kube-system" {
            // Nodes read it. An existing Namespace is left unchanged, so only new clusters get this default.
            namespace["metadata"]["annotations"] = json!({"bireme.dev/default-apparmor-profile": "RuntimeDefault"});
        }
        ensure_object(core, ("", "namespaces", "", name), namespace, &[]).await?;
    }
    service_addresses::create_missing(core).await?;
    // Only the leader writes the port and endpoints of the API.
    let ports: &[&str] = if core.is_leader() { &["/spec/ports"] } else { &[] };
    let labels = json!({"component": "apiserver", "provider": "kubernetes"});
    if let Some(address) = service_address(&core.service_cidrs) {
        let port = addresses.first().map_or(SERVICE_PORT, SocketAddr::port);
        let service = json!({
            "metadata": {"name": "kubernetes", "labels": labels},
            "spec": {
                "type": "ClusterIP",
                "clusterIP": address.to_string(),
                "ipFamilyPolicy": "SingleStack",
                "ports": [{"name": "https", "port": SERVICE_PORT, "protocol": "TCP", "targetPort": port}],
            },
        });
        ensure_object(core, ("", "services", "default", "kubernetes"), service, ports).await?;
    }
    if core.is_leader() {
        endpoints::write(core, &addresses.iter().copied().collect_btree()).await?;
        credentials::renew(core).await?;
    }
    extension_authentication::write(core).await?;
    migrations::remove_metrics_service(core).await?;
    roles::update_existing(core).await?;
    let now = core.seam.now();
    let mut objects = api_services::all(now)?;
    objects.extend(flow_control::all(now)?);
    objects.extend(priority_classes::all()?);
    objects.push(plugins::definition(now)?);
    objects.extend(roles::all()?);
    objects.extend(service_range::default_range(core)?);
    objects.extend(pod_network::config_map(core)?);
    objects.push(storage_class::default_class()?);
    object::create_missing(core, &objects).await?;
    // A cluster of an earlier release has the definition of that release.
    ensure_object(core, plugins::KEY, plugins::object()?, &["/spec/versions"]).await
}

/// Updates the objects that contain certificates of CAs, or tokens, after the keys have changed.
pub(crate) async fn publish_keys(core: &Core) -> Result<(), Status> {
    extension_authentication::write(core).await?;
    credentials::renew(core).await
}

/// The address of the Service `kubernetes`: the first of the primary range.
pub(crate) fn service_address(ranges: &[IpRange]) -> Option<IpAddr> {
    ranges.first().and_then(|range| AddressPool::of(*range)).map(|pool| pool.first())
}

/// Creates the object if it is missing, otherwise sets the fields at these JSON pointers.
pub(crate) async fn ensure_object(
    core: &Core,
    (group, plural, namespace, name): (&str, &str, &str, &str),
    mut object: Value,
    fields: &[&str],
) -> Result<(), Status> {
    let kind = stored_kind(group, plural).ok_or_else(|| Status::internal(format!("{plural} are not served")))?;
    let requester = Requester::component("bootstrap");
    let manager = field_managers::of_component(&requester);
    let request = WriteRequest {
        requester: &requester,
        epoch: None,
        kind,
        namespace,
        name,
        manager,
        options: WriteOptions::default(),
    };
    object["apiVersion"] = kind.api_version().into();
    object["kind"] = (&*kind.kind).into();
    if core.store.view().get(&request.key(name)?).is_none() {
        match core.create(&request, object.clone()).await {
            // Another server has just created it.
            Err(status) if status.reason == "AlreadyExists" => {}
            result => return result.map(drop),
        }
    }
    if fields.is_empty() {
        return Ok(());
    }
    let change = |old: &Value| {
        let mut next = old.clone();
        for field in fields {
            let (parent, name) = field.rsplit_once('/').unwrap_or_default();
            if let (Some(parent), Some(value)) = (next.pointer_mut(parent), object.pointer(field)) {
                parent[name] = value.clone();
            }
        }
        Ok(NewState::at_any_revision(next))
    };
    core.modify(&request, Part::Whole, change).await.map(drop)
}
