//! Queries of pods to the DNS Service, and their settings for other servers.

use std::net::IpAddr;

use dns::Name;
use dns::message::{DnsAnswer, Query, Record, RecordType, ResponseCode};

use super::sockets::{Connection, Target, Transport, expect};
use super::{DualStack, Pod, parse, targets};
use crate::support::objects::{pod, service};
use crate::support::testbed::GATEWAY;
use crate::support::wait::{self, LIMIT};

/// Addresses of the DNS Service: the tenth of each range.
const SERVERS: [&str; 2] = ["10.96.0.10", "fd00:96::a"];
/// Number of addresses of `long.example.test`, which fit into no datagram.
const MANY: u8 = 100;

/// A response (RFC 1035, 4.1.1).
#[derive(Debug)]
struct Response(Vec<u8>);

impl Response {
    fn is_truncated(&self) -> bool {
        self.0[2] & 2 != 0
    }

    fn code(&self) -> ResponseCode {
        ResponseCode((self.0[3] & 0xf).into())
    }

    fn answers(&self) -> u16 {
        u16::from_be_bytes([self.0[6], self.0[7]])
    }

    /// Whether its only record ends with this data.
    fn is_only(&self, data: &[u8]) -> bool {
        self.answers() == 1 && self.0.ends_with(data)
    }
}

/// Asks until the response satisfies a condition.
#[track_caller]
fn resolve(client: &Pod, server: Target, name: &str, record_type: RecordType, condition: impl Fn(&Response) -> bool) {
    const HEADER: [u8; 12] = [0, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    let query = [&HEADER, Name::parse(name).unwrap().as_bytes(), &record_type.0.to_be_bytes(), &[0, 1]].concat();
    let mut last = None;
    let resolved = wait::poll(LIMIT, || {
        let response = last.insert(Connection::open(&client.netns, server).exchange(&query).map(Response));
        response.as_ref().is_ok_and(&condition).then_some(())
    });
    assert!(resolved.is_some(), "{name} {record_type:?} at {server:?}: {last:?}");
}

/// Checks that a name has exactly this address of its family, by all ways to the DNS Service.
#[track_caller]
pub(super) fn expect_address(client: &Pod, name: &str, address: IpAddr) {
    let (record_type, data) = match address {
        IpAddr::V4(address) => (RecordType::A, address.octets().to_vec()),
        IpAddr::V6(address) => (RecordType::AAAA, address.octets().to_vec()),
    };
    for server in targets(parse(SERVERS), 53) {
        resolve(client, server, name, record_type, |response| response.is_only(&data));
    }
}

pub(super) fn both_families_have_names(cluster: &DualStack, client: &Pod, far: &Pod) {
    let addresses = cluster.service("named", "selector: {app: far}");
    expect(&client.netns, &targets(addresses, 80), &["far"]);
    cluster.kubectl.create(&service("set", "clusterIP: None, ipFamilyPolicy: RequireDualStack, selector: {app: far}"));
    for (service, pod) in addresses.into_iter().zip(far.addresses) {
        let dashed = pod.to_string().replace(['.', ':'], "-");
        expect_address(client, "named.default.svc.cluster.local", service);
        expect_address(client, "set.default.svc.cluster.local", pod);
        expect_address(client, &format!("{dashed}.default.pod.cluster.local"), pod);
    }
    for (name, other) in [("ping", "pong"), ("pong", "ping")] {
        cluster
            .kubectl
            .create(&service(name, &format!("type: ExternalName, externalName: {other}.default.svc.cluster.local")));
    }
    cluster.expect_event("ping", "in a circle (ping.default -> pong.default -> ping.default)");
    let (server, name) = (targets(parse(SERVERS), 53)[0], "ping.default.svc.cluster.local");
    resolve(client, server, name, RecordType::A, |response| response.code() == ResponseCode::SERVER_FAILURE);
}

/// The response of the server outside the cluster, which cuts long ones off over UDP.
fn respond(transport: Transport, query: &[u8], _: IpAddr) -> Vec<u8> {
    let query = Query::parse(query).unwrap();
    let (name, record_type) = (&query.question.name, query.question.record_type);
    let count = match &*name.to_string() {
        "www.example.test." => 1,
        "long.example.test." => MANY,
        _ => return query.respond(&DnsAnswer::empty(ResponseCode::NO_SUCH_NAME), 0, None),
    };
    let record = |nth| Record { name: name.clone(), record_type, ttl: 60, data: [192, 0, 2, nth].into() };
    let answers = (1..=count).filter(|_| record_type == RecordType::A).map(record).collect();
    let answer = DnsAnswer { answers, ..DnsAnswer::empty(ResponseCode::NO_ERROR) };
    query.respond(&answer, 0, (transport == Transport::Udp).then_some(512))
}

pub(super) fn other_servers_are_asked(cluster: &DualStack, client: &Pod) {
    cluster.servers.serve(&cluster.outside, 53, respond);
    for server in targets(parse(SERVERS), 53) {
        resolve(client, server, "long.example.test", RecordType::A, |response| match server.0 {
            Transport::Udp => response.is_truncated(),
            Transport::Tcp => !response.is_truncated() && response.answers() == u16::from(MANY),
        });
    }
    let search = "searches: [example.test]";
    let pods = [
        ("first", format!("dnsConfig: {{{search}}}"), "ClusterFirst", SERVERS[0]),
        ("machine", format!("dnsConfig: {{{search}}}"), "Default", GATEWAY),
        ("own", format!("dnsConfig: {{{search}, nameservers: ['{}']}}", SERVERS[1]), "None", SERVERS[1]),
    ];
    let script = "until nslookup -type=a www > /tmp.txt; grep -q 192.0.2.1 /tmp.txt; do sleep 0.2; done; cat /tmp.txt";
    let container = format!("{{name: main, image: '{}', args: [sh, -c, '{script}']}}", cluster.image);
    for (name, config, policy, _) in &pods {
        let fields = ["nodeName: node0", "restartPolicy: Never", config, &format!("dnsPolicy: {policy}")];
        cluster.kubectl.create(&pod(name, &[&container], &fields));
    }
    for (name, _, _, server) in pods {
        cluster.wait_for(&format!("pod/{name}"), ".status.phase", |phase| phase == "Succeeded");
        let log = cluster.kubectl.ok(&["logs", name]);
        assert!(log.lines().any(|line| line.starts_with("Server:") && line.ends_with(server)), "{name}: {log}");
    }
}
