//! Comparison with recorded answers of CoreDNS, and changes of Services.

use std::fmt::Write;

use super::*;

/// Recorded answers of CoreDNS 1.8.4 about the objects of [`shop`].
const COREDNS: &str = include_str!("coredns.txt");

/// Answers that differ on purpose: the question, and ours.
const DIFFERENT: [(&str, &str); 8] = [
    // A zone has a server.
    ("cluster.local NS", "cluster.local NS NOERROR\n  cluster.local. NS ns.dns.cluster.local.\n"),
    // An alias is one for every type of record (RFC 1034, 3.6.2). The resolver notices circles.
    ("inside.shop.svc.cluster.local AAAA", "alias for web.shop.svc.cluster.local.\n"),
    ("loop-a.shop.svc.cluster.local A", "alias for loop-b.shop.svc.cluster.local.\n"),
    ("outside.shop.svc.cluster.local SRV", "alias for example.test.\n"),
    ("outside.shop.svc.cluster.local TXT", "alias for example.test.\n"),
    // The name exists, only not with this type.
    ("dns-version.cluster.local A", "dns-version.cluster.local A NOERROR\n"),
    // Names of addresses that the cluster does not know are looked up elsewhere; a known one has just no other records.
    ("5.0.1.10.in-addr.arpa A", "5.0.1.10.in-addr.arpa A NOERROR\n"),
    ("7.0.1.10.in-addr.arpa PTR", "elsewhere\n"),
];

fn port(name: &str, protocol: &str, number: u16) -> NamedPort {
    NamedPort { name: name.into(), protocol: protocol.into(), number }
}

fn endpoint(host: Option<&str>, address: &str, ports: &[NamedPort]) -> EndpointRecords {
    EndpointRecords::new(host, address.parse().unwrap(), ports.into())
}

fn service(address: &str, ports: Vec<NamedPort>) -> ServiceRecords {
    ServiceRecords { addresses: vec![address.parse().unwrap()], ports, ..ServiceRecords::default() }
}

/// A cluster with Services of every kind.
fn shop() -> ClusterRecords {
    let mut cluster = ClusterRecords::new(Name::parse("cluster.local").unwrap());
    cluster.set_namespaces(["default", "shop"]);
    cluster.set_complete(true);
    let mut set = |name: &str, records| cluster.set_service("shop", name, Some(records));
    set("web", service("10.96.1.1", vec![port("http", "tcp", 80), port("https", "tcp", 443), port("dns", "udp", 53)]));
    set("plain", service("10.96.1.2", vec![port("", "tcp", 80)]));
    let sql = [port("sql", "tcp", 5432)];
    let endpoints = vec![
        endpoint(Some("db-0"), "10.1.0.5", &sql),
        endpoint(None, "10.1.0.6", &sql),
        endpoint(Some("db-0"), "fd00::5", &sql),
        endpoint(None, "fd00::6", &sql),
    ];
    set("db", ServiceRecords { endpoints, ..ServiceRecords::default() });
    let endpoints = vec![endpoint(Some("early-0"), "10.1.0.9", &[port("peer", "tcp", 7000)])];
    set("early", ServiceRecords { endpoints, ..ServiceRecords::default() });
    set("empty", ServiceRecords::default());
    set("noports", ServiceRecords { endpoints: vec![endpoint(Some("n-0"), "10.1.0.10", &[])], ..Default::default() });
    for (name, target) in [
        ("outside", "example.test"),
        ("inside", "web.shop.svc.cluster.local"),
        ("loop-a", "loop-b.shop.svc.cluster.local"),
        ("loop-b", "loop-a.shop.svc.cluster.local"),
    ] {
        set(name, ServiceRecords { external_name: Some(Name::parse(target).unwrap()), ..Default::default() });
    }
    let balanced = service("10.96.1.3", vec![port("http", "tcp", 80)]);
    let endpoints = vec![endpoint(Some("b-0"), "10.1.0.11", &[port("http", "tcp", 8080)])];
    set("balanced", ServiceRecords { external_addresses: vec!["192.0.2.9".parse().unwrap()], endpoints, ..balanced });
    cluster
}

fn question(name: &str, record_type: &str) -> Question {
    let record_type = match record_type {
        "A" => RecordType::A,
        "AAAA" => RecordType::AAAA,
        "SRV" => RecordType::SRV,
        "TXT" => RecordType::TXT,
        "PTR" => RecordType::PTR,
        "NS" => RecordType::NS,
        "SOA" => RecordType::SOA,
        "CNAME" => RecordType::CNAME,
        "ANY" => RecordType(255),
        other => panic!("{other}"),
    };
    Question { name: Name::parse(name).unwrap(), record_type, dnssec_ok: false, checking_disabled: false }
}

fn show(record: &Record) -> String {
    let name = |at: usize| Name::read(&record.data, &mut { at }).unwrap().0;
    let number = |at: usize| u16::from_be_bytes([record.data[at], record.data[at + 1]]);
    let data = match record.record_type {
        RecordType::A => format!("A {}", Ipv4Addr::from(<[u8; 4]>::try_from(&*record.data).unwrap())),
        RecordType::AAAA => format!("AAAA {}", Ipv6Addr::from(<[u8; 16]>::try_from(&*record.data).unwrap())),
        RecordType::SRV => format!("SRV {} {} {} {}", number(0), number(2), number(4), name(6)),
        RecordType::PTR => format!("PTR {}", name(0)),
        RecordType::NS => format!("NS {}", name(0)),
        RecordType::SOA => "SOA …".to_owned(),
        RecordType::TXT => format!("TXT {:?}", std::str::from_utf8(&record.data[1..]).unwrap()),
        other => panic!("{other:?}"),
    };
    format!("{} {data}\n", record.name)
}

/// The answer in the form of the recorded ones.
fn ask(cluster: &ClusterRecords, name: &str, record_type: &str) -> String {
    let answer = match cluster.find(&question(name, record_type)) {
        FoundName::Answer(answer) => answer,
        FoundName::Alias(target) => return format!("alias for {target}\n"),
        FoundName::Elsewhere => return "elsewhere\n".to_owned(),
    };
    let code = match answer.code {
        ResponseCode::NO_ERROR => "NOERROR",
        ResponseCode::NO_SUCH_NAME => "NXDOMAIN",
        other => panic!("{other:?}"),
    };
    assert_eq!(answer.answers.is_empty(), !answer.authority.is_empty(), "{name}: negative answers have a SOA record");
    let mut text = format!("{name} {record_type} {code}\n");
    for (records, start) in [(&answer.answers, "  "), (&answer.additional, "  + ")] {
        let mut lines: Vec<String> = records.iter().map(show).collect();
        lines.sort();
        lines.iter().for_each(|line| write!(text, "{start}{line}").unwrap());
    }
    text
}

#[test]
fn answers_are_those_of_coredns() {
    let cluster = shop();
    let mut recorded: Vec<String> = Vec::new();
    for line in COREDNS.lines() {
        match recorded.last_mut().filter(|_| line.starts_with(' ')) {
            Some(answer) => *answer += &format!("{line}\n"),
            None => recorded.push(format!("{line}\n")),
        }
    }
    assert!(recorded.len() > 70);
    let mut findings = String::new();
    for expected in recorded {
        let (question, _) = expected.lines().next().unwrap().rsplit_once(' ').unwrap();
        let (name, record_type) = question.split_once(' ').unwrap();
        let answer = ask(&cluster, name, record_type);
        let alias = answer.strip_prefix("alias for ").map(str::trim_end);
        let expected = match DIFFERENT.iter().find(|(different, _)| *different == question) {
            Some((_, ours)) => (*ours).to_owned(),
            // The resolver follows aliases.
            None if alias.is_some_and(|target| expected.contains(&format!("CNAME {target}"))) => continue,
            None => expected,
        };
        if answer != expected {
            writeln!(findings, "want {expected} got {answer}").unwrap();
        }
    }
    assert!(findings.is_empty(), "{findings}");
}

#[test]
fn a_changed_service_leaves_no_old_names() {
    let mut cluster = shop();
    cluster.set_service("shop", "web", Some(service("10.96.1.9", Vec::new())));
    assert_eq!(ask(&cluster, "1.1.96.10.in-addr.arpa", "PTR"), "elsewhere\n");
    assert!(ask(&cluster, "9.1.96.10.in-addr.arpa", "PTR").contains("PTR web.shop.svc.cluster.local."));
    cluster.set_service("shop", "web", None);
    assert_eq!(ask(&cluster, "9.1.96.10.in-addr.arpa", "PTR"), "elsewhere\n");
    assert_eq!(ask(&cluster, "web.shop.svc.cluster.local", "A"), "web.shop.svc.cluster.local A NXDOMAIN\n");
}

#[test]
fn the_name_server_of_the_domain_has_the_address_of_its_service() {
    let mut cluster = shop();
    cluster.set_service("kube-system", "kube-dns", Some(service("10.96.0.10", Vec::new())));
    let expected = "ns.dns.cluster.local A NOERROR\n  ns.dns.cluster.local. A 10.96.0.10\n";
    assert_eq!(ask(&cluster, "ns.dns.cluster.local", "A"), expected);
}

#[test]
fn no_name_is_missing_before_all_services_are_known() {
    let mut cluster = ClusterRecords::new(Name::parse("cluster.local").unwrap());
    let web = question("web.shop.svc.cluster.local", "A");
    let failure = FoundName::Answer(DnsAnswer::empty(ResponseCode::SERVER_FAILURE));
    assert_eq!(cluster.find(&web), failure);
    cluster.set_service("shop", "web", Some(service("10.96.1.1", Vec::new())));
    assert_ne!(cluster.find(&web), failure);
}
