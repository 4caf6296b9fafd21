//! The chains and set elements for Docker containers. Everything here is pure.
//!
//! Containers with the same networks form a group. A new connection looks up the group of its source, and then whether
//! that group may reach the destination. So one network of n containers needs 2n elements, and not n².

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use api::ip_range::IpRange;

use super::ContainerEndpoint;
use crate::elements::{Element, KeyBytes, Value};
use crate::family::Family;
use crate::rules::CLOSED;

/// Names of all sets and maps.
pub(super) const SETS: [&str; 8] =
    ["interfaces", "internal", "containers", "groups", "reachable", "hairpin", "node_ports", "address_ports"];
/// Length of an interface name in the kernel's registers (`IFNAMSIZ`).
const INTERFACE_NAME_SIZE: usize = 16;

/// Returns the name of the tables of a node instance.
pub(crate) fn table_name(instance: &str) -> String {
    format!("{instance}-docker")
}

/// The number of each group, by its networks. A group keeps its number as long as it has members.
#[derive(Debug, Default)]
pub(super) struct GroupNumbers {
    numbers: BTreeMap<BTreeSet<String>, u32>,
    last: u32,
}

impl GroupNumbers {
    pub(super) fn update(&mut self, containers: &[ContainerEndpoint]) {
        let current: BTreeSet<&BTreeSet<String>> = containers.iter().map(|container| &container.networks).collect();
        self.numbers.retain(|networks, _| current.contains(networks));
        for networks in current {
            self.numbers.entry(networks.clone()).or_insert_with(|| {
                self.last = self.last.wrapping_add(1);
                self.last
            });
        }
    }
}

/// Writes the commands that create the table of a family, or replace its rules. The elements of its sets stay.
pub(super) fn render(instance: &str, family: Family, pod_ranges: &[IpRange]) -> String {
    let (ip, address) = (family.keyword(), family.address());
    let table = format!("{ip} {}", table_name(instance));
    let mut lines = vec![format!("add table {table}")];

    let types = [
        "ifname".to_owned(),
        "ifname".to_owned(),
        address.to_owned(),
        format!("{address} : classid"),
        format!("classid . {address}"),
        format!("{address} . {address}"),
        format!("inet_proto . inet_service : {address} . inet_service"),
        format!("inet_proto . {address} . inet_service : {address} . inet_service"),
    ];
    for (set, key) in SETS.iter().zip(types) {
        let keyword = if key.contains(':') { "map" } else { "set" };
        lines.push(format!("add {keyword} {table} {set} {{ type {key}; }}"));
    }

    for (chain, hook, rules) in
        filter_chains(instance, family, pod_ranges).into_iter().chain(nat_chains(instance, family))
    {
        lines.push(format!("add chain {table} {chain} {hook}\nflush chain {table} {chain}"));
        lines.extend(rules.iter().map(|rule| format!("add rule {table} {chain} {rule}")));
    }
    lines.join("\n") + "\n"
}

/// A chain: its name, its hook, and its rules.
type Chain = (&'static str, &'static str, Vec<String>);

fn filter_chains(instance: &str, family: Family, pod_ranges: &[IpRange]) -> [Chain; 3] {
    let ip = family.keyword();
    let established = "ct state established,related accept".to_owned();
    let spoofed = "fib saddr . iif oif missing drop";

    let mut from_container = vec![
        spoofed.to_owned(),
        format!(
            "meta priority set {ip} saddr map @groups meta priority . {ip} daddr @reachable meta priority set 0 accept"
        ),
        "meta priority set 0".to_owned(),
        "iifname @internal drop".to_owned(),
        // Services and published ports.
        "ct status dnat accept".to_owned(),
        format!("oifname \"{instance}*\" drop"),
    ];
    from_container.extend(family.ranges(pod_ranges).iter().map(|range| format!("{ip} daddr {range} drop")));

    let forward = vec![
        established.clone(),
        "iifname @interfaces goto from_container".to_owned(),
        "oifname @interfaces ct status dnat accept".to_owned(),
        "oifname @interfaces drop".to_owned(),
    ];
    let input = vec![established, "iifname @internal drop".to_owned(), format!("iifname @interfaces {spoofed}")];
    [
        ("from_container", "", from_container),
        ("forward", "{ type filter hook forward priority -2; }", forward),
        ("input", "{ type filter hook input priority -2; }", input),
    ]
}

/// The chains come after those of Services, which keep their ports.
fn nat_chains(instance: &str, family: Family) -> [Chain; 3] {
    let (ip, loopback) = (family.keyword(), family.loopback());
    let publish = [
        format!("dnat {ip} to meta l4proto . {ip} daddr . th dport map @address_ports"),
        format!("fib daddr type local dnat {ip} to meta l4proto . th dport map @node_ports"),
    ];

    // Other machines must not reach what is published only on the loopback, or what the firewall has closed.
    let closed = [format!("{ip} daddr {loopback} return"), format!("meta mark & {CLOSED:#x} != 0 return")];
    let prerouting = closed.into_iter().chain(publish.clone()).collect();
    // IPv6 cannot route packets of the loopback to another interface.
    let unroutable = (family == Family::V6).then(|| format!("{ip} daddr {loopback} return"));
    let postrouting = vec![
        format!("ct status dnat {ip} saddr . {ip} daddr @hairpin masquerade"),
        format!("{ip} saddr @containers oifname != \"{instance}*\" oifname != \"lo\" ct status & dnat == 0 masquerade"),
    ];
    [
        ("nat_prerouting", "{ type nat hook prerouting priority -99; }", prerouting),
        ("nat_output", "{ type nat hook output priority -99; }", unroutable.into_iter().chain(publish).collect()),
        ("nat_postrouting", "{ type nat hook postrouting priority 101; }", postrouting),
    ]
}

/// Returns the elements of all sets in the table of a family.
pub(super) fn elements(containers: &[ContainerEndpoint], groups: &GroupNumbers, family: Family) -> BTreeSet<Element> {
    let mut all = BTreeSet::new();
    let mut add = |set, key: KeyBytes, value: Option<KeyBytes>| {
        all.insert(Element { set, key: key.0, last_key: None, value: value.map(|value| Value::Data(value.0)) });
    };
    let key = KeyBytes::default;

    for container in containers {
        let mut interface = container.interface.clone().into_bytes();
        interface.resize(INTERFACE_NAME_SIZE, 0);
        add("interfaces", KeyBytes(interface.clone()), None);
        if container.is_internal {
            add("internal", KeyBytes(interface), None);
        }

        let addresses: Vec<IpAddr> =
            container.addresses.iter().copied().filter(|it| Family::of(*it) == family).collect();
        for &address in &addresses {
            add("containers", key().address(address), None);
            add("hairpin", key().address(address).address(address), None);
            for (networks, &number) in &groups.numbers {
                if *networks == container.networks {
                    add("groups", key().address(address), Some(key().number(number)));
                }
                if !networks.is_disjoint(&container.networks) {
                    add("reachable", key().number(number).address(address), None);
                }
            }
        }

        for (port, target) in container.ports.iter().filter(|(port, _)| Family::of(port.address) == family) {
            let Some(&address) = addresses.first() else { continue };
            let protocol = KeyBytes(vec![port.protocol.number(), 0, 0, 0]);
            let target = Some(key().address(address).port(*target));
            match port.address.is_unspecified() {
                true => add("node_ports", protocol.port(port.port), target),
                false => add("address_ports", protocol.address(port.address).port(port.port), target),
            }
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_elements_of_a_network_grow_linearly_with_its_members() {
        let container = |number: u8| ContainerEndpoint {
            interface: format!("b{number}"),
            addresses: vec![IpAddr::from([10, 0, 0, number])],
            networks: BTreeSet::from(["bridge".to_owned()]),
            is_internal: false,
            ports: Vec::new(),
        };
        let count = |members: u8| {
            let containers: Vec<ContainerEndpoint> = (0..members).map(container).collect();
            let mut groups = GroupNumbers::default();
            groups.update(&containers);
            elements(&containers, &groups, Family::V4).len()
        };

        assert_eq!(count(200), 20 * count(10));
    }
}
