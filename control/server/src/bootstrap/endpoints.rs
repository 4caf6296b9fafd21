//! The EndpointSlices and Endpoints of the Service `kubernetes`, with the addresses of all ready members. The
//! leader maintains them.
//!
//! Pods cannot reach a loopback address. If there is no other, the endpoint is the Service's own cluster IP, which is in the
//! server's certificate, and from which each node relays the connections of its pods.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use api::meta::Resource;
use api::node_features;
use api::status::Status;
use api::view::View;
use serde_json::{Value, json};
use std_ext::CollectBTree;
use store::{MemberId, MemberStatus};
use tokio_util::sync::CancellationToken;

use super::{SERVICE_PORT, ensure_object, service_address};
use crate::core::{Core, decode_record};

/// Interval of checks.
const INTERVAL: Duration = Duration::from_secs(2);
/// Failed checks after which a member's address is removed.
const MISSED_MAX: u32 = 2;
/// Label with the name of a slice's Service.
const SERVICE: (&str, &str) = ("kubernetes.io/service-name", "kubernetes");

/// Maintains the slices until the server stops.
pub(crate) async fn run(core: Arc<Core>, own: Vec<SocketAddr>, stop: CancellationToken) {
    let mut missed = BTreeMap::new();
    let mut voters = BTreeSet::new();
    let mut committed = 0;
    while stop.run_until_cancelled(next_check(&core, &mut voters)).await.is_some() {
        if !core.is_leader() {
            missed.clear();
            continue;
        }
        let members = core.store.members().await;
        let others = members.iter().filter(|member| member.id != core.store.id());
        let others = others.map(|member| (member.id, member.address.as_str(), is_ready(member, committed)));
        let addresses = reachable_addresses(&own, others, &mut missed);
        committed = members.iter().filter_map(|member| Some(member.progress?.committed)).max().unwrap_or(committed);

        if let Err(status) = write(&core, &addresses).await {
            tracing::debug!(%status, "cannot update the endpoints of the API; trying again");
        }
    }
}

/// Whether a member responds, can write, and has stored and applied what was committed at the previous check.
fn is_ready(member: &MemberStatus, committed: u64) -> bool {
    member.progress.is_some_and(|progress| progress.applied >= committed)
        && member.acknowledged.is_none_or(|index| index >= committed)
}

/// Waits for the end of an interval, or for a change of the voters: agents can fail over only to members that are published.
async fn next_check(core: &Core, voters: &mut BTreeSet<MemberId>) {
    if let Ok(changed) = core.seam.timeout(INTERVAL, core.store.wait_for_other_voters(voters)).await {
        *voters = changed;
    }
}

/// Addresses of the API. `others` are the IDs and addresses of the other members, and whether they are ready.
/// `missed` counts the checks that each member has missed in a row.
fn reachable_addresses<'a>(
    own: &[SocketAddr],
    others: impl Iterator<Item = (MemberId, &'a str, bool)>,
    missed: &mut BTreeMap<MemberId, u32>,
) -> BTreeSet<SocketAddr> {
    let mut addresses: BTreeSet<SocketAddr> = own.iter().copied().collect_btree();
    let missed_before = std::mem::take(missed);
    for (id, address, ready) in others {
        let missed_checks = if ready { 0 } else { missed_before.get(&id).map_or(1, |checks| checks + 1) };
        missed.insert(id, missed_checks);
        if missed_checks <= MISSED_MAX {
            addresses.extend(address.parse::<SocketAddr>());
        }
    }
    addresses
}

/// The addresses that are published for those of the members. Loopback addresses stay if there is no relay: for pods of a
/// node without root, which use the host network.
fn published_addresses(addresses: &BTreeSet<SocketAddr>, service: Option<IpAddr>, view: &View) -> BTreeSet<SocketAddr> {
    let has_relays = || {
        let mut nodes = view.list(&Resource::new("", "nodes"), None);
        nodes.all(|node| node_features::is_declared(node, node_features::API_RELAY))
    };
    let routable: BTreeSet<SocketAddr> =
        addresses.iter().copied().filter(|address| !address.ip().is_loopback()).collect_btree();
    match service {
        _ if !routable.is_empty() => routable,
        // Agents find the other members in the endpoints, so only a single address is replaced.
        Some(service) if addresses.len() == 1 && has_relays() => [SocketAddr::new(service, SERVICE_PORT)].into(),
        _ => addresses.clone(),
    }
}

/// Writes the slices and Endpoints for the addresses of the members.
pub(crate) async fn write(core: &Core, addresses: &BTreeSet<SocketAddr>) -> Result<(), Status> {
    let addresses = &published_addresses(addresses, service_address(&core.service_cidrs), &core.store.view());
    write_slices(core, addresses).await?;
    let endpoints = endpoints(addresses);
    let (_, service) = SERVICE;
    let stored = core.store.view().find("", "endpoints", "default", service).map(|stored| decode_record(stored));
    if stored.transpose()?.is_none_or(|stored| stored["subsets"] != endpoints["subsets"]) {
        ensure_object(core, ("", "endpoints", "default", service), endpoints, &["/subsets"]).await?;
    }
    Ok(())
}

/// The Endpoints for these addresses, with a subset for each port. They are not mirrored, because the slices exist.
fn endpoints(addresses: &BTreeSet<SocketAddr>) -> Value {
    let mut by_port: BTreeMap<u16, Vec<Value>> = BTreeMap::new();
    for address in addresses {
        by_port.entry(address.port()).or_default().push(json!({"ip": address.ip()}));
    }
    let ports = |port: u16| json!([{"name": "https", "port": port, "protocol": "TCP"}]);
    let subsets = by_port.into_iter().map(|(port, ips)| json!({"addresses": ips, "ports": ports(port)}));
    let labels = json!({"endpointslice.kubernetes.io/skip-mirror": "true"});
    json!({"metadata": {"name": SERVICE.1, "labels": labels}, "subsets": subsets.collect::<Vec<_>>()})
}

async fn write_slices(core: &Core, addresses: &BTreeSet<SocketAddr>) -> Result<(), Status> {
    let view = core.store.view();
    let mut slices = endpoint_slices(addresses);
    let (label, service) = SERVICE;
    for existing in view.with_label(&Resource::new("discovery.k8s.io", "endpointslices"), "default", label, service) {
        slices.entry(existing.key.name().to_owned()).or_insert_with(|| json!({"endpoints": []}));
    }
    for (name, slice) in &slices {
        let stored = view
            .find("discovery.k8s.io", "endpointslices", "default", name)
            .map(|stored| decode_record(stored))
            .transpose()?;
        let fields: Vec<&str> =
            ["/endpoints", "/ports"].into_iter().filter(|field| slice.pointer(field).is_some()).collect();
        let is_current = |stored: &Value| fields.iter().all(|field| stored.pointer(field) == slice.pointer(field));
        if !stored.as_ref().is_some_and(is_current) {
            let key = ("discovery.k8s.io", "endpointslices", "default", name.as_str());
            ensure_object(core, key, slice.clone(), &fields).await?;
        }
    }
    Ok(())
}

/// The slices for these addresses, by name. A slice has one IP family and one port.
fn endpoint_slices(addresses: &BTreeSet<SocketAddr>) -> BTreeMap<String, Value> {
    let mut slices = BTreeMap::new();
    for (family, base_name) in [("IPv4", "kubernetes"), ("IPv6", "kubernetes-ipv6")] {
        let mut by_port: BTreeMap<u16, Vec<IpAddr>> = BTreeMap::new();
        for address in addresses.iter().filter(|address| address.is_ipv4() == (family == "IPv4")) {
            by_port.entry(address.port()).or_default().push(address.ip());
        }
        let (label, service) = SERVICE;
        for (index, (port, ips)) in by_port.into_iter().enumerate() {
            let name = if index == 0 { base_name.to_owned() } else { format!("{base_name}-{}", index + 1) };
            // Several addresses in one endpoint would mean the same member, and clients would use only the first.
            let endpoint = |ip: IpAddr| json!({"addresses": [ip], "conditions": {"ready": true}});
            let endpoints: Vec<Value> = ips.into_iter().map(endpoint).collect();
            let slice = json!({
                "metadata": {"name": name, "labels": {label: service}},
                "addressType": family,
                "endpoints": endpoints,
                "ports": [{"name": "https", "port": port, "protocol": "TCP"}],
            });
            slices.insert(name, slice);
        }
    }
    slices
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_stays_an_endpoint_until_it_has_missed_several_checks() {
        let own: Vec<SocketAddr> = vec!["192.0.2.1:6443".parse().unwrap()];
        let mut missed = BTreeMap::new();
        let mut addresses =
            |responds| reachable_addresses(&own, [(2, "192.0.2.2:6443", responds)].into_iter(), &mut missed).len();
        assert_eq!(addresses(true), 2);
        for _ in 0..MISSED_MAX {
            assert_eq!(addresses(false), 2);
        }
        assert_eq!([addresses(false), addresses(false), addresses(true), addresses(false)], [1, 1, 2, 2]);
    }

    #[test]
    fn the_cluster_ip_replaces_loopback_addresses_if_all_nodes_relay_it() {
        let published = |addresses: &[&str], features: &[&str]| {
            let mut view = View::new();
            for (index, feature) in features.iter().enumerate() {
                let node =
                    json!({"metadata": {"name": format!("n{index}")}, "status": {"declaredFeatures": [feature]}});
                let kind = crate::core::stored_kind("", "nodes").unwrap();
                view.put(api::header::unstored_record(kind, &node).unwrap());
            }
            let addresses: BTreeSet<SocketAddr> = addresses.iter().map(|address| address.parse().unwrap()).collect();
            let published = published_addresses(&addresses, "10.96.0.1".parse().ok(), &view);
            published.iter().map(ToString::to_string).collect::<Vec<_>>()
        };
        let relay = node_features::API_RELAY;
        assert_eq!(published(&["127.0.0.1:6443"], &[relay]), ["10.96.0.1:443"]);
        assert_eq!(published(&["127.0.0.1:6443", "192.0.2.1:6443"], &[relay]), ["192.0.2.1:6443"]);
        assert_eq!(published(&["127.0.0.1:6443"], &[relay, "Other"]), ["127.0.0.1:6443"]);
        assert_eq!(published(&["127.0.0.1:6443"], &[]), ["10.96.0.1:443"]);
        assert_eq!(published(&["127.0.0.1:6443", "127.0.0.2:6443"], &[relay]), ["127.0.0.1:6443", "127.0.0.2:6443"]);
    }

    #[test]
    fn a_slice_has_one_family_and_one_port() {
        let addresses = ["[2001:db8::1]:6443", "192.0.2.1:6443", "192.0.2.2:6443", "192.0.2.3:7443"];
        let slices = endpoint_slices(&addresses.map(|address| address.parse().unwrap()).into());
        let summaries: Vec<String> = slices
            .iter()
            .map(|(name, slice)| {
                format!("{name} {} {}", slice["ports"][0]["port"], slice["endpoints"].as_array().unwrap().len())
            })
            .collect();
        assert_eq!(summaries, ["kubernetes 6443 2", "kubernetes-2 7443 1", "kubernetes-ipv6 6443 1"]);
        let endpoints = endpoints(&addresses.map(|address| address.parse().unwrap()).into());
        let subsets = endpoints["subsets"].as_array().unwrap().iter();
        let subsets = subsets.map(|one| (one["ports"][0]["port"].clone(), one["addresses"].as_array().unwrap().len()));
        assert_eq!(subsets.collect::<Vec<_>>(), [(json!(6443), 3), (json!(7443), 1)]);
    }
}
