//! Handlers for networks.

use std::net::IpAddr;
use std::sync::Arc;

use http::StatusCode;
use serde_json::{Map, Value, json};
use std_ext::CollectBTree;

use super::containers::PRUNE_FILTERS;
use super::inspect::merged;
use super::request::Request;
use super::response::{self, Response};
use super::swarm::networks as overlay;
use crate::containers::ContainerRecord;
use crate::engine::Engine;
use crate::error::{Error, Result};
use crate::model::{IpamPool, NetworkConnection, NetworkSpec};
use crate::networks::{BRIDGE, NetworkRecord};
use crate::spec::network_options::BRIDGE_NAME;
use crate::spec::networks::Subnet;
use crate::time;

const FILTERS: [&str; 8] = ["dangling", "driver", "id", "label", "label!", "name", "scope", "type"];

pub(super) async fn list(engine: &Engine, request: &Request) -> Result<Response> {
    let filters = request.filters(&FILTERS)?;
    let (names, ids, dangling) = (filters.patterns("name")?, filters.patterns("id")?, filters.flag("dangling")?);

    let mut networks = engine.networks();
    networks.retain(|network| {
        let is_unused = !network.is_built_in() && !engine.objects().has_members(&network.spec.name);
        names.matches(&network.spec.name)
            && ids.matches(&network.id)
            && dangling.is_none_or(|dangling| dangling == is_unused)
            && filters.allows("driver", &network.spec.driver)
            && filters.allows("scope", "local")
            && filters.allows("type", if network.is_built_in() { "builtin" } else { "custom" })
            && filters.allows_labels(&network.spec.labels)
    });
    let overlays = overlay::list(engine, &filters).await?;
    Ok(response::ok(&networks.iter().map(|network| describe(engine, network)).chain(overlays).collect()))
}

pub(super) async fn inspect(engine: &Engine, name: &str, request: &Request) -> Result<Response> {
    let network = match (request.text("scope"), overlay::find_local(engine, name).await) {
        ("swarm", _) | ("", Err(Error::NotFound(_))) => return Ok(response::ok(&overlay::find(engine, name).await?)),
        ("" | "local", network) => network?,
        _ => return Err(Error::NotFound(format!("network {name} not found"))),
    };

    let name = &network.spec.name;
    let is_member = |record: &ContainerRecord| record.state.run.is_some() && record.networks.contains_key(name);
    let members = engine.containers().into_iter().filter(|container| container.read(is_member)).map(|container| {
        let record = container.record();
        let endpoint = describe_endpoint(engine, Some(name), &record);
        let with_prefix = |address: &str, length: &str| match endpoint[address].as_str() {
            None | Some("") => String::new(),
            Some(address) => format!("{address}/{}", endpoint[length]),
        };
        let member = json!({
            "Name": record.name,
            "EndpointID": endpoint["EndpointID"],
            "MacAddress": endpoint["MacAddress"],
            "IPv4Address": with_prefix("IPAddress", "IPPrefixLen"),
            "IPv6Address": with_prefix("GlobalIPv6Address", "GlobalIPv6PrefixLen"),
        });
        (record.id, member)
    });
    Ok(response::ok(&merged(describe(engine, &network), json!({"Containers": members.collect_btree::<Map<_, _>>()}))))
}

fn describe(engine: &Engine, network: &NetworkRecord) -> Value {
    let spec = &network.spec;
    let own = json!({"Id": network.id, "Created": time::format(network.created), "Scope": "local", "Containers": {}});
    let mut description = merged(json!(spec), own);
    description["EnableIPv4"] = spec.enable_ipv4.unwrap_or(true).into();
    description["IPAM"]["Driver"] = "default".into();

    let pools = spec.ipam.config.iter().filter(|pool| **pool != IpamPool::default()).cloned();
    let pools = pools
        .chain(network.allocated.iter().map(|range| IpamPool { subnet: range.to_string(), ..IpamPool::default() }));
    let with_gateway =
        |(pool, subnet): (IpamPool, Subnet)| json!(IpamPool { gateway: subnet.gateway.to_string(), ..pool });
    description["IPAM"]["Config"] = pools.zip(network.subnets()).map(with_gateway).collect();
    description["EnableIPv6"] = (spec.enable_ipv6 || network.options().has_ipv6 == Some(true)).into();
    if spec.name == BRIDGE {
        description["Options"][BRIDGE_NAME] = engine.uplink(network).name().into();
    }
    description
}

/// Describes a container in one of its networks. Without a network, all values are empty.
pub(super) fn describe_endpoint(engine: &Engine, name: Option<&str>, record: &ContainerRecord) -> Value {
    let network = name.and_then(|name| engine.network_named(name));
    let name = name.unwrap_or_default();
    let addresses = record.addresses_in(name);

    let mut endpoint = json!(record.networks.get(name).cloned().unwrap_or_default());
    endpoint["NetworkID"] = network.as_ref().map_or("", |network| &network.id).into();
    endpoint["EndpointID"] = if addresses.is_empty() { "" } else { record.id.as_str() }.into();
    endpoint["DNSNames"] = json!(Some(record.dns_names(name)).filter(|names| !names.is_empty()));
    let mac = record.endpoint(name).and_then(|own| own.interface.mac());
    if let Some(octets) = mac.filter(|_| network.as_ref().is_some_and(|network| network.spec.driver != "ipvlan")) {
        endpoint["MacAddress"] = octets.map(|octet| format!("{octet:02x}")).join(":").into();
    }

    let subnets: Vec<_> = network.iter().flat_map(|network| network.subnets()).collect();
    let has_gateway = network.as_ref().is_some_and(|network| !network.is_internal());

    let families = [
        (true, ["IPAddress", "IPPrefixLen", "Gateway"]),
        (false, ["GlobalIPv6Address", "GlobalIPv6PrefixLen", "IPv6Gateway"]),
    ];
    for (is_ipv4, [address_key, length_key, gateway_key]) in families {
        let text = |address: Option<IpAddr>| address.map(|address| address.to_string()).unwrap_or_default().into();
        let address = addresses.iter().copied().find(|address| address.is_ipv4() == is_ipv4);
        let subnet = address.and_then(|address| subnets.iter().find(|subnet| subnet.range.contains(address)));
        endpoint[address_key] = text(address);
        endpoint[length_key] = subnet.map_or(0, |subnet| subnet.range.prefix_length).into();
        endpoint[gateway_key] = text(subnet.filter(|_| has_gateway).map(|subnet| subnet.gateway));
    }
    endpoint
}

pub(super) async fn create(engine: &Arc<Engine>, mut request: Request) -> Result<Response> {
    let spec: NetworkSpec = request.decode().await?;
    if spec.driver == "overlay" {
        return Ok(response::created(&overlay::create(engine, &spec).await?));
    }
    let network = engine.create_network(spec).await?;
    Ok(response::created(&json!({"Id": network.id, "Warning": ""})))
}

pub(super) async fn remove(engine: &Engine, name: &str) -> Result<Response> {
    match overlay::find_local(engine, name).await {
        Err(Error::NotFound(_)) => overlay::remove(engine, name).await?,
        network => engine.remove_network(&network?).await?,
    }
    Ok(response::no_content())
}

/// Connects a container, or disconnects it.
pub(super) async fn change(engine: &Arc<Engine>, name: &str, connects: bool, mut request: Request) -> Result<Response> {
    let NetworkConnection { container, endpoint_config } = request.decode().await?;
    overlay::refuse_for_container(engine, name).await?;
    let (network, container) = (engine.find_network(name)?, engine.container(&container)?);
    if connects {
        engine.connect(&network, &container, endpoint_config).await?;
    } else {
        engine.disconnect(&network, &container).await?;
    }
    Ok(response::empty(StatusCode::OK))
}

pub(super) async fn prune(engine: &Engine, request: &Request) -> Result<Response> {
    let filters = request.filters(&PRUNE_FILTERS)?;
    let mut names = engine.prune_networks(&filters).await?;
    names.extend(overlay::prune(engine, &filters).await?);
    Ok(response::ok(&json!({"NetworksDeleted": names})))
}
