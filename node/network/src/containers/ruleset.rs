//! The chains and set elements for Docker containers. Everything here is pure.
//!
//! The rules know interfaces and not containers, so members of a network can use any addresses among themselves. They are
//! written for both kinds of machines: those that filter bridged packets (`br_netfilter`), and those that do not.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use api::ip_range::IpRange;
use std_ext::CollectBTree;

use super::ContainerRules;
use crate::contract::PortAddress;
use crate::elements::{Element, KeyBytes, Value};
use crate::family::Family;
use crate::rules::CLOSED;

/// Bit in the mark of packets from containers to Services and published ports.
pub(crate) const FROM_CONTAINER: u32 = 0x0400_0000;
/// Names of all sets and maps.
pub(super) const SETS: [&str; 7] =
    ["segments", "internal", "masqueraded", "links", "published", "node_ports", "address_ports"];
/// Length of an interface name in the kernel's registers (`IFNAMSIZ`).
const INTERFACE_NAME_SIZE: usize = 16;

/// Returns the name of the tables of a node instance.
pub(crate) fn table_name(instance: &str) -> String {
    format!("{instance}-docker")
}

/// Writes the transaction that replaces the table of a family. It has the elements too, so that running containers are neither
/// exposed nor cut off for a moment.
pub(super) fn render(instance: &str, family: Family, pod_ranges: &[IpRange], rules: &ContainerRules) -> String {
    let (ip, address) = (family.keyword(), family.address());
    let table = format!("{ip} {}", table_name(instance));
    let mut lines = vec![format!("add table {table}\ndelete table {table}\nadd table {table}")];

    let types = [
        "ifname".to_owned(),
        "ifname".to_owned(),
        "ifname".to_owned(),
        "ifname . ifname".to_owned(),
        format!("inet_proto . {address} . inet_service"),
        format!("inet_proto . inet_service : {address} . inet_service"),
        format!("inet_proto . {address} . inet_service : {address} . inet_service"),
    ];
    for (set, key) in SETS.iter().zip(types) {
        let keyword = if key.contains(':') { "map" } else { "set" };
        lines.push(format!("add {keyword} {table} {set} {{ type {key}; }}"));
    }
    for Entry { set, key, target } in entries(rules, family) {
        let value = target.map(|target| format!(" : {} . {}", target.ip(), target.port())).unwrap_or_default();
        lines.push(format!("add element {table} {set} {{ {}{value} }}", key.text()));
    }

    let chains =
        filter_chains(instance, family, pod_ranges).into_iter().chain(nat_chains(instance, family, pod_ranges));
    for (chain, hook, rules) in chains {
        lines.push(format!("add chain {table} {chain} {hook}"));
        lines.extend(rules.iter().map(|rule| format!("add rule {table} {chain} {rule}")));
    }
    lines.join("\n") + "\n"
}

/// A chain: its name, its hook, and its rules.
type Chain = (&'static str, &'static str, Vec<String>);

fn filter_chains(instance: &str, family: Family, pod_ranges: &[IpRange]) -> [Chain; 4] {
    let (ip, loopback) = (family.keyword(), family.loopback());
    let established = "ct state established,related accept".to_owned();
    let spoofed = "fib saddr . iif oif missing drop";

    let prerouting = vec![
        "iifname != @segments return".to_owned(),
        // Containers answer programs that reach them at 127.0.0.1, and must not begin connections to it.
        format!("{ip} daddr {loopback} ct direction original drop"),
        format!("ct status dnat ct direction original meta mark set meta mark | {FROM_CONTAINER:#x}"),
    ];

    let mut from_container = vec![
        "iifname . oifname @links accept".to_owned(),
        "iifname @internal drop".to_owned(),
        "oifname @segments ct status & dnat == 0 drop".to_owned(),
        established.clone(),
        spoofed.to_owned(),
        // Services and published ports.
        "ct status dnat return".to_owned(),
        format!("oifname \"{instance}*\" drop"),
    ];
    from_container.extend(family.ranges(pod_ranges).iter().map(|range| format!("{ip} daddr {range} drop")));

    let forward = vec![
        "iifname @segments jump from_container".to_owned(),
        established.clone(),
        format!("oifname @segments ct status dnat meta l4proto . {ip} daddr . th dport @published accept"),
        "oifname @segments drop".to_owned(),
    ];

    let mut input = vec!["iifname != @segments return".to_owned(), established];
    input.extend(
        (family == Family::V6).then(|| "icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert } accept".to_owned()),
    );
    input.extend(["iifname @internal drop".to_owned(), spoofed.to_owned()]);
    [
        ("prerouting", "{ type filter hook prerouting priority -95; }", prerouting),
        ("from_container", "", from_container),
        ("forward", "{ type filter hook forward priority -2; }", forward),
        ("input", "{ type filter hook input priority -2; }", input),
    ]
}

/// Destinations are translated after those of Services, which keep their ports. Sources are translated before, because a
/// Service's endpoint outside the cluster could not answer the node's address among its pods.
fn nat_chains(instance: &str, family: Family, pod_ranges: &[IpRange]) -> [Chain; 3] {
    let (ip, loopback) = (family.keyword(), family.loopback());
    let publish = [
        format!("dnat {ip} to meta l4proto . {ip} daddr . th dport map @address_ports"),
        format!("fib daddr type local dnat {ip} to meta l4proto . th dport map @node_ports"),
    ];

    // Other machines must not reach what is published only on the loopback, or what the firewall has closed.
    let closed = [
        format!("{ip} daddr {loopback} return"),
        format!("meta mark & {CLOSED:#x} != 0 return"),
        "iifname @internal return".to_owned(),
    ];
    let prerouting = closed.into_iter().chain(publish.clone()).collect();
    // IPv6 cannot route packets of the loopback to another interface.
    let unroutable = (family == Family::V6).then(|| format!("{ip} daddr {loopback} return"));

    let mut postrouting = vec![
        // A reply to a container could take a shorter way than through the node, and one to the loopback has none.
        format!("oifname @segments meta mark & {FROM_CONTAINER:#x} != 0 masquerade"),
        format!("oifname @segments ct status dnat {ip} saddr {loopback} masquerade"),
        "oifname @segments return".to_owned(),
        format!("oifname \"{instance}*\" return"),
    ];
    postrouting.extend(family.ranges(pod_ranges).iter().map(|range| format!("{ip} daddr {range} return")));
    postrouting.push("iifname @masqueraded masquerade".to_owned());
    [
        ("nat_prerouting", "{ type nat hook prerouting priority -99; }", prerouting),
        ("nat_output", "{ type nat hook output priority -99; }", unroutable.into_iter().chain(publish).collect()),
        ("nat_postrouting", "{ type nat hook postrouting priority 99; }", postrouting),
    ]
}

/// An element of a set or map, before it is written as text or bytes.
struct Entry<'a> {
    set: &'static str,
    key: Key<'a>,
    target: Option<SocketAddr>,
}

enum Key<'a> {
    Interfaces(Vec<&'a str>),
    /// An unspecified address is left out.
    Port(PortAddress),
}

impl Key<'_> {
    fn text(&self) -> String {
        match self {
            Self::Interfaces(names) => names.iter().map(|name| format!("\"{name}\"")).collect::<Vec<_>>().join(" . "),
            Self::Port(PortAddress { address, protocol, port }) if address.is_unspecified() => {
                format!("{} . {port}", protocol.number())
            }
            Self::Port(PortAddress { address, protocol, port }) => {
                format!("{} . {address} . {port}", protocol.number())
            }
        }
    }

    fn bytes(&self) -> Vec<u8> {
        match self {
            Self::Interfaces(names) => names
                .iter()
                .flat_map(|name| name.bytes().chain(std::iter::repeat(0)).take(INTERFACE_NAME_SIZE))
                .collect(),
            Self::Port(PortAddress { address, protocol, port }) => {
                let key = KeyBytes(vec![protocol.number(), 0, 0, 0]);
                if address.is_unspecified() { key } else { key.address(*address) }.port(*port).0
            }
        }
    }
}

fn entries(rules: &ContainerRules, family: Family) -> Vec<Entry<'_>> {
    let mut all = Vec::new();
    for segment in &rules.segments {
        let sets = [("segments", true), ("internal", segment.is_internal), ("masqueraded", segment.is_masqueraded)];
        let entry = |(set, _)| Entry { set, key: Key::Interfaces(vec![&segment.interface]), target: None };
        all.extend(sets.into_iter().filter(|(_, is_member)| *is_member).map(entry));
    }
    all.extend(rules.links.iter().map(|(from, to)| Entry {
        set: "links",
        key: Key::Interfaces(vec![from, to]),
        target: None,
    }));

    for (port, target) in rules.ports.iter().filter(|(port, _)| Family::of(port.address) == family) {
        let set = if port.address.is_unspecified() { "node_ports" } else { "address_ports" };
        all.push(Entry { set, key: Key::Port(*port), target: Some(*target) });
        let inner = PortAddress { address: target.ip(), protocol: port.protocol, port: target.port() };
        all.push(Entry { set: "published", key: Key::Port(inner), target: None });
    }
    all
}

/// Returns the elements of all sets in the table of a family.
pub(super) fn elements(rules: &ContainerRules, family: Family) -> BTreeSet<Element> {
    let element = |Entry { set, key, target }: Entry<'_>| {
        let value = target.map(|target| Value::Data(KeyBytes::default().address(target.ip()).port(target.port()).0));
        Element { set, key: key.bytes(), last_key: None, value }
    };
    entries(rules, family).into_iter().map(element).collect_btree()
}
