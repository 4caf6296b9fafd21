//! Tests of the names that follow from objects, and of the server's address.

use dns::ClusterRecords;
use dns::cluster::FoundName;
use dns::message::{Question, RecordType, ResponseCode};
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::ResourceExt;
use serde_json::{Value, json};

use super::*;

fn object<T: serde::de::DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

fn service(name: &str, spec: &Value) -> Service {
    object(json!({"metadata": {"namespace": "kube-system", "name": name}, "spec": spec}))
}

fn slice(name: &str, address: &str, ready: bool) -> EndpointSlice {
    object(json!({
        "metadata": {"namespace": "kube-system", "name": name, "labels": {"kubernetes.io/service-name": "db"}},
        "addressType": "IPv4", "ports": [{"name": "sql", "port": 5432, "protocol": "TCP"}],
        "endpoints": [{"addresses": [address], "conditions": {"ready": ready}}],
    }))
}

/// Number of addresses of a Service, or the error.
fn addresses(records: &ClusterRecords, service: &str) -> Result<usize, ResponseCode> {
    let name = Name::parse(&format!("{service}.kube-system.svc.cluster.local")).unwrap();
    let question = Question { name, record_type: RecordType::A, dnssec_ok: false, checking_disabled: false };
    match records.find(&question) {
        FoundName::Answer(answer) if answer.code == ResponseCode::NO_ERROR => Ok(answer.answers.len()),
        FoundName::Answer(answer) => Err(answer.code),
        other => panic!("{other:?}"),
    }
}

/// The creation or update of an object.
fn applied<K: ResourceExt>(object: K) -> Change<K> {
    let key = (object.namespace().unwrap(), object.name_any());
    Change { key, uid: String::new(), object: Some(Box::new(object)) }
}

#[tokio::test]
async fn names_follow_changes_of_services_and_endpoints() {
    let seam = Seam::real();
    let directory = tempfile::tempdir().unwrap();
    let cluster_dns = ClusterDns { servers: Vec::new(), domain: "cluster.local".to_owned() };
    let new = || NodeDns::new(&seam, cluster_dns.clone(), PathBuf::new(), directory.path().join("names"));
    let check = |dns: &NodeDns, name: &str, expected: Result<usize, ResponseCode>| {
        dns.0.resolver.change_records(|records| assert_eq!(addresses(records, name), expected, "{name}"));
    };
    let db = || applied(service("db", &json!({"clusterIP": "None"})));

    let dns = new();
    dns.learn(&[db(), applied(service("old", &json!({"clusterIP": "10.96.0.9"})))]);
    check(&dns, "old", Ok(1));
    // Its endpoints are not known yet.
    check(&dns, "db", Err(ResponseCode::SERVER_FAILURE));

    dns.learn(&[applied(slice("db-1", "10.1.0.1", true)), applied(slice("db-2", "10.1.0.2", false))]);
    check(&dns, "db", Ok(1));
    dns.learn(&[applied(slice("db-2", "10.1.0.2", true))]);
    check(&dns, "db", Ok(2));
    dns.learn(&[Change { object: None, ..applied(slice("db-1", "10.1.0.1", true)) }]);
    check(&dns, "db", Ok(1));

    // One Service is deleted while the agent is not running.
    saved::write(&dns, &seam).await;
    let restarted = new();
    check(&restarted, "old", Ok(1));
    restarted.learn(&[db()]);
    check(&restarted, "db", Ok(1));
    check(&restarted, "old", Err(ResponseCode::NO_SUCH_NAME));
}

#[tokio::test]
async fn the_dns_service_leads_to_this_node_also_after_a_restart() {
    let seam = Seam::real();
    let cluster_dns = ClusterDns { servers: vec!["10.96.0.10".parse().unwrap()], domain: "cluster.local".to_owned() };
    let folder = tempfile::tempdir().unwrap();
    let new = || NodeDns::new(&seam, cluster_dns.clone(), PathBuf::new(), folder.path().join("names"));
    let dns = new();
    let mut listening = dns.0.listening.subscribe();
    let _task = seam.spawn("listen", dns.clone().listen(seam.clone()));
    dns.set_ranges(&["127.77.1.0/24", "::/127"].map(|text| IpRange::parse(text).unwrap()));
    let both = listening.wait_for(|all| all.len() == 2).await.unwrap().clone();
    let ((udp, tcp), (udp6, tcp6)) = (both[0], both[1]);
    assert_eq!((udp.ip(), udp6.ip()), (IpAddr::from([127, 77, 1, 1]), Ipv6Addr::LOCALHOST.into()));

    let addresses_of_both = json!({"clusterIP": "10.96.0.77", "clusterIPs": ["10.96.0.77", "fd96::77"]});
    dns.learn(&[applied(service("kube-dns", &addresses_of_both))]);
    let endpoint = |address: &str, protocol, port| dns.endpoint(address.parse().unwrap(), protocol, port);
    let own = |address: SocketAddr| Some((address.ip(), address.port()));
    assert_eq!(endpoint("10.96.0.77", Protocol::Udp, 53), own(udp));
    assert_eq!(endpoint("10.96.0.77", Protocol::Tcp, 53), own(tcp));
    assert_eq!(endpoint("fd96::77", Protocol::Udp, 53), own(udp6));
    assert_eq!(endpoint("fd96::77", Protocol::Tcp, 53), own(tcp6));
    assert_eq!(endpoint("10.96.0.77", Protocol::Tcp, 9153), None);
    assert_eq!(endpoint("10.96.0.1", Protocol::Udp, 53), None);

    // The next agent knows the same before it reaches the control plane.
    saved::write(&dns, &seam).await;
    let restarted = new();
    assert_eq!(*restarted.0.wanted.borrow(), [udp.ip(), udp6.ip()]);
    restarted.0.resolver.change_records(|records| assert_eq!(addresses(records, "kube-dns"), Ok(1)));
}
