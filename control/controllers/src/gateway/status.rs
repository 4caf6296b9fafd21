//! The addresses and the status of Gateways.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use api::gateway::{GATEWAYS, GROUP, Gateway, ListenerId, Placement, Problem};
use api::json;
use api::record::Record;
use serde_json::{Value, json};
use std_ext::CollectBTree;

use super::conditions::{Condition, to_json};
use super::listeners::{ListenerStatus, key_pair_problem, node_port};
use super::{Snapshot, nodes, report_ignored, service};
use crate::decision::{Decision, DecodeError};

/// Maximum number of addresses that the CRD allows in a status.
const ADDRESSES_MAX: usize = 16;

/// The addresses of a Gateway.
#[derive(Default)]
struct Addresses {
    list: Vec<Value>,
    /// The reason why it is not reachable as it should be.
    problem: Option<Problem>,
    /// An explanation for a Gateway with its own address.
    note: String,
}

pub(super) fn decide(snapshot: &Snapshot<'_>, decision: &mut Decision) -> Result<(), DecodeError> {
    let mut attached: BTreeMap<ListenerId, usize> = BTreeMap::new();
    for id in snapshot.topology.routes.iter().flat_map(|route| route.attachments().into_keys()) {
        *attached.entry(id).or_default() += 1;
    }

    for (nth, gateway) in snapshot.topology.gateways.iter().enumerate() {
        let object = &*gateway.object;
        let Some(record) = snapshot.record(GATEWAYS, object) else { continue };
        let placement = snapshot.allocation.placements.get(&nth);
        let addresses = addresses(snapshot, (gateway, record), placement, decision)?;
        let states: Vec<ListenerStatus> =
            gateway.listeners.iter().map(|it| ListenerStatus::new(snapshot, gateway, placement, it)).collect();

        let listeners = gateway.listeners.iter().zip(&states).enumerate().map(|(index, (listener, state))| {
            let mut before = json::items(object, "/status/listeners").iter();
            let before = before.find(|before| before["name"] == listener.name).unwrap_or(&Value::Null);
            let kinds = listener.route_kinds.iter().map(|kind| json!({"group": GROUP, "kind": kind}));
            json!({
                "name": listener.name,
                "supportedKinds": kinds.collect::<Value>(),
                "attachedRoutes": attached.get(&(nth, index)).copied().unwrap_or_default(),
                "conditions": to_json(state.conditions(), &before["conditions"], object, snapshot.now),
            })
        });
        let conditions = conditions(snapshot, gateway, &states, &addresses);
        let conditions = to_json(conditions, &object["status"]["conditions"], object, snapshot.now);

        // The number of attached routes changes often, and is no reason for another event.
        if conditions != object["status"]["conditions"] {
            let fields = ["labels", "annotations"];
            let has_metadata = fields.iter().any(|field| !json::is_empty(&object["spec"]["infrastructure"][field]));
            let is_unused = has_metadata && placement == Some(&Placement::Shared);
            report_ignored(record, object, if is_unused { &["infrastructure"] } else { &[] }, decision);
        }
        let list = addresses.list.iter().take(ADDRESSES_MAX).cloned().collect::<Value>();
        let status = json!({"addresses": list, "listeners": listeners.collect::<Value>(), "conditions": conditions});
        snapshot.write_status(GATEWAYS, object, &status, decision);
    }
    Ok(())
}

/// Finds the addresses of a Gateway, and gives it a Service if it needs one.
fn addresses(
    snapshot: &Snapshot<'_>,
    (gateway, record): (&Gateway, &Record),
    placement: Option<&Placement>,
    decision: &mut Decision,
) -> Result<Addresses, DecodeError> {
    let ports: Vec<u16> = gateway.bound_listeners().map(|(_, listener)| node_port(placement, listener)).collect();
    let serving = nodes::serving(&snapshot.nodes, &ports);
    let unassigned = |message: &str| Some(("AddressNotAssigned", message.to_owned()));

    if let Some(Placement::Dedicated { reason, ports }) = placement.filter(|_| !ports.is_empty()) {
        let service = service::ensure(snapshot.view, (gateway, record), ports, &serving, decision)?;
        let mut note = format!("{reason}, so this Gateway uses the address of the Service {}", service.name);
        if service.is_internal {
            note += ", which is a cluster IP until a load balancer is assigned";
        }
        let problem = unassigned(&note).filter(|_| service.addresses.is_empty());
        return Ok(Addresses { list: service.addresses, problem, note });
    }

    service::remove(snapshot.view, record, decision);
    if placement != Some(&Placement::Shared) {
        return Ok(Addresses::default());
    }

    let (usable, problem): (BTreeSet<&IpAddr>, _) = if gateway.addresses.is_empty() {
        let usable: BTreeSet<_> = serving.iter().filter_map(|node| node.addresses().next()).collect_btree();
        let problem = unassigned("no node is serving this Gateway yet").filter(|_| usable.is_empty());
        (usable, problem)
    } else {
        let is_usable = |address: &&IpAddr| serving.iter().any(|node| node.addresses().any(|own| own == *address));
        let unusable = gateway.addresses.iter().find(|address| !is_usable(address));
        let message = |address| format!("{address} is not the address of a node that serves this Gateway");
        (
            gateway.addresses.iter().filter(is_usable).collect_btree(),
            unusable.map(|it| ("AddressNotUsable", message(it))),
        )
    };
    let list = usable.into_iter().map(|address| json!({"type": "IPAddress", "value": address})).collect();
    Ok(Addresses { list, problem, note: String::new() })
}

fn conditions(
    snapshot: &Snapshot<'_>,
    gateway: &Gateway,
    listeners: &[ListenerStatus],
    addresses: &Addresses,
) -> Vec<Condition> {
    let named = || gateway.listeners.iter().map(|listener| listener.name.as_str()).zip(listeners);
    let describe = |name: &str, (reason, message): &Problem| (*reason, format!("listener {name}: {message}"));

    let invalid = named().find_map(|(name, it)| Some(describe(name, it.refused.as_ref().or(it.unresolved.as_ref())?)));
    let invalid = invalid.map(|(_, message)| ("ListenersNotValid", message));
    let accepted = Condition {
        status: gateway.refused.is_none() && listeners.iter().any(|listener| listener.refused.is_none()),
        ..Condition::unless("Accepted", gateway.refused.as_ref().or(invalid.as_ref()))
    };

    let idle = named().find_map(|(name, listener)| Some(describe(name, listener.unprogrammed.as_ref()?)));
    let idle = idle.filter(|_| listeners.iter().all(|listener| listener.unprogrammed.is_some()));
    let mut programmed = Condition::unless("Programmed", idle.as_ref().or(addresses.problem.as_ref()));
    if programmed.status {
        programmed.message.clone_from(&addresses.note);
    }

    let mut conditions = vec![accepted, programmed];
    if let Some(secret) = &gateway.client_certificate {
        let problem = key_pair_problem(snapshot, secret, "InvalidClientCertificateRef");
        conditions.push(Condition::unless("ResolvedRefs", problem.as_ref()));
    }
    let mut validations = gateway.listeners.iter().filter_map(|listener| listener.client_validation.as_ref());
    if validations.any(|validation| validation.is_optional) {
        let message = "clients without a valid certificate are served".to_owned();
        conditions.push(Condition::because("InsecureFrontendValidationMode", ("ConfigurationChanged", message)));
    }
    conditions
}
