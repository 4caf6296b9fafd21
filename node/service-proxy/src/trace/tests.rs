//! Reasons for which connections fail.

use expect_test::{Expect, expect};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::*;

fn parse<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

fn pod(name: &str, node: &str, address: &str) -> Pod {
    parse(json!({
        "metadata": {"name": name, "namespace": "shop", "uid": name, "labels": {"app": name}},
        "spec": {"nodeName": node, "containers": [{"name": "main", "ports": [{"name": "http", "containerPort": 8080}]}]},
        "status": {"phase": "Running", "podIP": address, "podIPs": [{"ip": address}],
            "conditions": [{"type": "Ready", "status": "True"}]},
    }))
}

/// A pod `a` that connects to the Service `b`, whose pod is on another node.
fn objects() -> TracedObjects {
    let node = |name: &str, range: &str| {
        parse(json!({"metadata": {"name": name}, "spec": {"podCIDRs": [range]},
            "status": {"conditions": [{"type": "Ready", "status": "True"}]}}))
    };
    let service = json!({"metadata": {"name": "b", "namespace": "shop"}, "spec": {"clusterIP": "10.96.0.7",
        "selector": {"app": "b"}, "ports": [{"name": "http", "port": 80, "targetPort": "http"}, {"name": "admin", "port": 81, "targetPort": "admin"}]}});
    TracedObjects {
        client: pod("a", "n1", "10.1.0.2"),
        aliases: Vec::new(),
        target: TraceTarget::Service(parse(service)),
        slices: vec![parse(json!({"metadata": {}, "addressType": "IPv4", "ports": [{"name": "http", "port": 8080}],
            "endpoints": [{"addresses": ["10.1.1.2"], "nodeName": "n2", "conditions": {"ready": true}}]}))],
        pods: vec![pod("b", "n2", "10.1.1.2")],
        nodes: vec![node("n1", "10.1.0.0/24"), node("n2", "10.1.1.0/24")],
        namespaces: ["shop", "kube-system"]
            .map(|name| parse(json!({"metadata": {"name": name, "labels": {"is": name}}})))
            .into(),
        policies: Vec::new(),
        domain: "cluster.local".to_owned(),
    }
}

fn service(objects: &mut TracedObjects) -> &mut Service {
    match &mut objects.target {
        TraceTarget::Service(service) => service,
        TraceTarget::Pod(_) => panic!("no Service"),
    }
}

fn policy(spec: Value) -> NetworkPolicy {
    parse(json!({"metadata": {"name": "p", "namespace": "shop"}, "spec": spec}))
}

/// Traces a connection after a change, and compares the checks that fail, or all if none does.
#[track_caller]
fn check_after(change: impl FnOnce(&mut TracedObjects), port: Option<&str>, expected: &Expect) {
    let mut objects = objects();
    change(&mut objects);
    let port = port.map(|port| TracePort { port: port.to_owned(), protocol: None });
    let checks = trace(&objects, port.as_ref());
    let is_failure = |check: &TraceCheck| check.state >= TraceState::FailsPartly;
    let fails = checks.iter().any(is_failure);
    let shown = checks.iter().filter(|check| !fails || is_failure(check));
    expected.assert_eq(&shown.map(|check| format!("{}: {}\n", check.name, check.found)).collect::<String>());
}

#[test]
fn a_connection_leads_to_a_pod_that_accepts_it() {
    check_after(
        |_| {},
        None,
        &expect![[r#"
        client: 10.1.0.2 of pod a on node n1
        name: b, in full b.shop.svc.cluster.local
        service: 10.96.0.7:80, port http (80/TCP)
        endpoints: 10.1.1.2:8080 of pod b on node n2
        egress: no policy restricts the client's egress
        ingress: no policy restricts the endpoint's ingress
        listener: pod b declares port 8080, but no readiness probe shows that it listens there
    "#]],
    );
    let from_a = json!({"podSelector": {"matchLabels": {"app": "b"}}, "policyTypes": ["Ingress"],
        "ingress": [{"from": [{"podSelector": {"matchLabels": {"app": "a"}}}], "ports": [{"port": "http"}]}]});
    check_after(
        |objects| objects.policies = vec![policy(from_a)],
        Some("http"),
        &expect![[r#"
        client: 10.1.0.2 of pod a on node n1
        name: b, in full b.shop.svc.cluster.local
        service: 10.96.0.7:80, port http (80/TCP)
        endpoints: 10.1.1.2:8080 of pod b on node n2
        egress: no policy restricts the client's egress
        ingress: allowed by NetworkPolicy shop/p
        listener: pod b declares port 8080, but no readiness probe shows that it listens there
    "#]],
    );
    let to_pod = |objects: &mut TracedObjects| objects.target = TraceTarget::Pod(Box::new(pod("b", "n2", "10.1.1.2")));
    check_after(
        to_pod,
        Some("9000"),
        &expect![[r#"
        client: 10.1.0.2 of pod a on node n1
        pod: 10.1.1.2:9000 of pod b on node n2
        egress: no policy restricts the client's egress
        ingress: no policy restricts the endpoint's ingress
        listener: pod b does not declare port 9000/TCP, only 8080/TCP: check the port, and the targetPort of a Service
    "#]],
    );
    let on_demand = |objects: &mut TracedObjects| {
        objects.slices.clear();
        service(objects).metadata.labels = Some([("bireme.dev/scale-from-zero".into(), "true".into())].into());
    };
    check_after(
        on_demand,
        None,
        &expect![[r#"
        client: 10.1.0.2 of pod a on node n1
        name: b, in full b.shop.svc.cluster.local
        service: 10.96.0.7:80, port http (80/TCP)
        endpoints: none yet: the connection starts a pod, and waits for it
        policies: the address of the target is not known yet
    "#]],
    );
}

#[test]
fn a_service_says_why_it_leads_nowhere() {
    check_after(
        |_| {},
        Some("8080"),
        &expect![[r#"
        service: the Service b has no port 8080; it has port http (80/TCP), port admin (81/TCP)
    "#]],
    );
    check_after(
        |_| {},
        Some("admin"),
        &expect![[r#"
        endpoints: no ready pod has a port with the name admin (targetPort)
    "#]],
    );
    let other_selector = |objects: &mut TracedObjects| {
        objects.slices.clear();
        service(objects).spec.as_mut().unwrap().selector = Some([("app".into(), "c".into())].into());
    };
    check_after(
        other_selector,
        None,
        &expect![[r#"
        endpoints: no pod has the labels app=c of the Service's selector
    "#]],
    );
    let unready = |objects: &mut TracedObjects| {
        objects.slices.clear();
        let status = objects.pods[0].status.as_mut().unwrap();
        status.conditions = Some(vec![parse(json!({"type": "Ready", "status": "False"}))]);
        let waiting = json!({"waiting": {"reason": "CrashLoopBackOff", "message": "back-off 10s"}});
        let container =
            json!({"name": "main", "ready": false, "restartCount": 3, "image": "", "imageID": "", "state": waiting});
        status.container_statuses = Some(vec![parse(container)]);
    };
    check_after(
        unready,
        None,
        &expect![[r#"
        endpoints: no pod of the Service is ready: pod b is not ready: container main is waiting: CrashLoopBackOff (back-off 10s)
    "#]],
    );
    let local = |objects: &mut TracedObjects| {
        service(objects).spec.as_mut().unwrap().internal_traffic_policy = Some("Local".into());
    };
    check_after(
        local,
        None,
        &expect![[r#"
        endpoints: internalTrafficPolicy is Local, and no ready pod of the Service is on the client's node n1
    "#]],
    );
}

#[test]
fn pods_and_nodes_that_cannot_communicate_are_named() {
    let pending = |objects: &mut TracedObjects| {
        objects.client.spec.as_mut().unwrap().node_name = None;
        let scheduled = json!({"type": "PodScheduled", "status": "False", "message": "0/2 nodes are available"});
        objects.client.status = Some(parse(json!({"phase": "Pending", "conditions": [scheduled]})));
    };
    check_after(
        pending,
        None,
        &expect![[r#"
        client: pod a is not scheduled: 0/2 nodes are available
    "#]],
    );
    let lost_node = |objects: &mut TracedObjects| {
        let condition =
            json!({"type": "Ready", "status": "Unknown", "message": "Kubelet stopped posting node status."});
        objects.nodes[1].status.as_mut().unwrap().conditions = Some(vec![parse(condition)]);
    };
    check_after(
        lost_node,
        None,
        &expect![[r#"
        endpoints: pod b is on node n2, which is not ready: Kubelet stopped posting node status.
    "#]],
    );
}

/// Returns the state of one check.
fn state(objects: &TracedObjects, name: &str) -> TraceState {
    trace(objects, None).into_iter().find(|check| check.name == name).unwrap().state
}

#[test]
fn dns_is_allowed_by_its_labels_and_unchecked_if_they_cannot_be_read() {
    let dns = json!({"namespaceSelector": {"matchLabels": {"is": "kube-system"}},
        "podSelector": {"matchLabels": {"k8s-app": "kube-dns"}}});
    let mut objects = objects();
    objects.policies = vec![policy(json!({"podSelector": {}, "policyTypes": ["Egress"], "egress": [{"to": [dns]}]}))];
    assert_eq!((state(&objects, "name"), state(&objects, "egress")), (TraceState::Passes, TraceState::Fails));

    assert_eq!(state(&TracedObjects { nodes: Vec::new(), ..objects.clone() }, "name"), TraceState::Unchecked);
    objects.namespaces.clear();
    assert_eq!((state(&objects, "name"), state(&objects, "egress")), (TraceState::Unchecked, TraceState::Unchecked));
}

#[test]
fn only_a_readiness_probe_shows_that_a_program_listens() {
    let mut objects = objects();
    assert_eq!(state(&objects, "listener"), TraceState::Unchecked);
    objects.pods[0].spec.as_mut().unwrap().containers[0].readiness_probe =
        parse(json!({"tcpSocket": {"port": "http"}}));
    assert_eq!(state(&objects, "listener"), TraceState::Passes);
    objects.slices[0].ports.as_mut().unwrap()[0].port = Some(80);
    assert_eq!(state(&objects, "listener"), TraceState::Doubtful);
}

#[test]
fn policies_say_what_they_would_allow() {
    let accepts = json!({"podSelector": {}, "policyTypes": ["Ingress"], "ingress": [
        {"from": [{"namespaceSelector": {"matchLabels": {"team": "x"}}}, {"ipBlock": {"cidr": "10.0.0.0/8", "except": ["10.1.0.0/16"]}}]},
        {"ports": [{"port": 9000, "endPort": 9010}]}]});
    check_after(
        |objects| objects.policies = vec![policy(accepts)],
        None,
        &expect![[r#"
        ingress: NetworkPolicy shop/p allows only from all pods in namespaces with team=x or 10.0.0.0/8 except 10.1.0.0/16; from everybody at port 9000-9010/TCP
    "#]],
    );
    let closed = json!({"podSelector": {}, "policyTypes": ["Egress"]});
    check_after(
        |objects| objects.policies = vec![policy(closed)],
        None,
        &expect![[r#"
        name: b, in full b.shop.svc.cluster.local: the pod cannot look it up, because NetworkPolicy shop/p allows nothing
        egress: NetworkPolicy shop/p allows nothing
    "#]],
    );
}
