//! Overlay networks, which share their routes with the networks of the node.

use std::sync::Arc;

use serde_json::{Value, json};
use std_ext::error_chain;

use super::{active, search};
use crate::engine::Engine;
use crate::error::{Error, Result};
use crate::filters::Filters;
use crate::images::created;
use crate::model::NetworkSpec;
use crate::networks::{NetworkRecord, no_such_network};
use crate::orchestrator::{EngineVolumes, ID_LENGTH, ImageResolver, SwarmKind};

/// Lists the overlay networks. The networks of the node must stay usable while the cluster does not answer, so a
/// failure only leaves the list empty.
async fn all(engine: &Engine) -> Vec<Value> {
    let Ok(orchestrator) = active(engine) else { return Vec::new() };
    orchestrator.list(SwarmKind::Network).await.unwrap_or_else(|error| {
        tracing::warn!(error = error_chain(&error), "cannot list the overlay networks");
        Vec::new()
    })
}

pub(in crate::server) async fn list(engine: &Engine, filters: &Filters) -> Result<Vec<Value>> {
    let (names, ids) = (filters.patterns("name")?, filters.patterns("id")?);
    let is_wanted = filters.allows("driver", "overlay")
        && filters.allows("scope", "swarm")
        && filters.allows("type", "custom")
        && filters.flag("dangling")? != Some(true);

    let mut networks = if is_wanted { all(engine).await } else { Vec::new() };
    networks.retain(|network| {
        names.matches(search::name(network))
            && ids.matches(search::id(network))
            && filters.allows_labels(&search::labels(network, "/Labels"))
    });
    Ok(networks)
}

pub(in crate::server) async fn find(engine: &Engine, name: &str) -> Result<Value> {
    match active(engine) {
        // Clients look up every network of a service, and this is the only one of the node that it can have.
        Ok(_) if name == "host" => Ok(json!({"Id": name, "Name": name, "Driver": name, "Scope": "swarm"})),
        Ok(orchestrator) => search::find(orchestrator, SwarmKind::Network, name).await,
        Err(_) => Err(Error::NotFound(format!("network {name} not found"))),
    }
}

/// Finds a network of the node, unless an overlay network matches better: an id precedes a name, and a name precedes the
/// beginning of an id.
pub(in crate::server) async fn find_local(engine: &Engine, wanted: &str) -> Result<Arc<NetworkRecord>> {
    let local = engine.find_network(wanted);
    let is_name = wanted == "default" || engine.network_named(wanted).is_some();
    // The usual lookups do not wait for the cluster.
    let is_settled = match &local {
        Ok(network) => network.id == wanted || (is_name && wanted.len() != ID_LENGTH),
        Err(error) => matches!(error, Error::NotFound(_)),
    };

    let is_better = |network: &Value| search::id(network) == wanted || (!is_name && search::name(network) == wanted);
    if !is_settled && all(engine).await.iter().any(is_better) { Err(no_such_network(wanted)) } else { local }
}

/// Refuses an overlay network for a container, which would otherwise be reported as missing.
pub(in crate::server) async fn refuse_for_container(engine: &Engine, name: &str) -> Result<()> {
    let is_elsewhere = !name.starts_with("container:") && find_local(engine, name).await.is_err();
    match is_elsewhere && find(engine, name).await.is_ok() {
        true => Err(Error::unsupported(format!("containers in the overlay network {name}: create a service"))),
        false => Ok(()),
    }
}

pub(in crate::server) async fn create(engine: &Arc<Engine>, spec: &NetworkSpec) -> Result<Value> {
    let orchestrator = active(engine)?;
    if engine.objects().networks.contains_key(&spec.name) {
        return Err(Error::Conflict(format!("network with name {} already exists", spec.name)));
    }
    let images = ImageResolver { engine: Arc::clone(engine), credentials: None };
    orchestrator.create(SwarmKind::Network, json!(spec), &images, &EngineVolumes(Arc::clone(engine))).await
}

pub(in crate::server) async fn remove(engine: &Engine, name: &str) -> Result<()> {
    let network = find(engine, name).await?;
    active(engine)?.remove(SwarmKind::Network, search::id(&network)).await
}

/// Removes the overlay networks without services that match filters. Returns their names.
pub(in crate::server) async fn prune(engine: &Engine, filters: &Filters) -> Result<Vec<String>> {
    let until = filters.until()?;
    let mut names = Vec::new();
    for network in all(engine).await {
        let is_selected =
            created(&network["Created"]) < until && filters.allows_labels(&search::labels(&network, "/Labels"));
        if !is_selected || network["Ingress"] == true {
            continue;
        }
        match active(engine)?.remove(SwarmKind::Network, search::id(&network)).await {
            Ok(()) => names.push(search::name(&network).to_owned()),
            Err(Error::Conflict(_) | Error::NotFound(_)) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(names)
}
