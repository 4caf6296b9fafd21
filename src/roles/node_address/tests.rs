//! Tests of the choice of addresses, with imaginary machines.

use super::*;

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

/// A machine whose default route is on `wan`, and whose cluster is on `lan`.
fn machine() -> MachineNetwork {
    let addresses = [
        ("127.0.0.1", "lo"),
        ("10.64.0.1", "lo"),
        ("169.254.7.7", "wan"),
        ("203.0.113.4", "wan"),
        ("192.168.0.4", "lan"),
        ("192.168.0.100", "lan"),
        ("fd00::4", "lan"),
    ];
    let addresses = addresses.map(|(address, interface)| (ip(address), interface.to_owned())).into();
    MachineNetwork { addresses, default_source: Some(ip("203.0.113.4")), servers: Vec::new() }
}

#[test]
fn the_route_to_the_server_wins_over_the_default_route() {
    let detect = |server: &str, source: Option<&str>| {
        MachineNetwork { servers: vec![(ip(server), source.map(ip))], ..machine() }.detect(None).unwrap()
    };
    assert_eq!(detect("192.168.0.1", Some("192.168.0.4")), ip("192.168.0.4"));
    assert_eq!(detect("fd00::1", Some("fd00::4")), ip("192.168.0.4"));
    assert_eq!(detect("fd00::1", None), ip("203.0.113.4"));
    assert_eq!(detect("127.0.0.2", Some("127.0.0.1")), ip("203.0.113.4"));
    assert_eq!(detect("192.168.0.100", Some("192.168.0.100")), ip("203.0.113.4"));
}

#[test]
fn a_machine_without_a_default_route_uses_loopback_only_if_nobody_else_connects() {
    let isolated = MachineNetwork { default_source: None, ..machine() };
    let detect = |listen: &str| isolated.detect(Some(ip(listen))).unwrap();
    assert_eq!(detect("127.0.0.1"), ip("127.0.0.1"));
    assert_eq!(detect("0.0.0.0"), ip("203.0.113.4"));
    assert_eq!(detect("192.168.0.4"), ip("192.168.0.4"));

    let mut offline = MachineNetwork::default();
    assert_eq!(offline.detect(Some(ip("0.0.0.0"))).unwrap(), ip("127.0.0.1"));
    offline.servers.push((ip("192.168.0.1"), None));
    assert!(offline.detect(None).unwrap_err().to_string().contains("has no IPv4 address"));
}

#[test]
fn configured_addresses_and_interfaces_must_exist() {
    let choose = |addresses: &[&str], interface: Option<&str>| {
        let addresses: Vec<_> = addresses.iter().copied().map(ip).collect();
        machine().choose(&AddressSource::new(&addresses, interface)?, None)
    };
    assert_eq!(choose(&["192.168.0.4", "fd00::4"], None).unwrap(), [ip("192.168.0.4"), ip("fd00::4")]);
    assert_eq!(choose(&[], Some("wan")).unwrap(), [ip("203.0.113.4")]);

    for (result, expected) in [
        (choose(&["192.168.0.4", "fd00::5"], None), "does not have the address fd00::5: use one of"),
        (choose(&["fd00::4"], None), "expected one IPv4 address"),
        (choose(&[], Some("eth7")), "no interface eth7 with an IPv4 address"),
        (choose(&["192.168.0.4"], Some("lan")), "cannot be combined"),
    ] {
        let error = result.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}
