//! Endpoints and load-balancer addresses of Services, and the Service of the cluster's DNS.

use crate::support::control_plane::ControlPlane;
use crate::support::wait::{self, LIMIT};

#[test]
fn the_service_of_the_cluster_dns_has_the_usual_address_and_returns_when_deleted() {
    let control_plane = ControlPlane::single();
    let kubectl = control_plane.members[0].kubectl();
    let shown = "jsonpath={.metadata.uid} {.spec.clusterIP} {.spec.ports[*].port} {.metadata.labels.k8s-app}";
    let read = || kubectl.run(&["get", "service", "-n", "kube-system", "kube-dns", "-o", shown]).stdout;
    let wait_for_another = |uid: &str| {
        wait::poll(LIMIT, || {
            let (now, rest) = read().split_once(' ').map(|(uid, rest)| (uid.to_owned(), rest.to_owned()))?;
            (now != uid).then_some((now, rest))
        })
        .unwrap_or_else(|| panic!("no new Service kube-dns\n{}", control_plane.logs()))
    };
    let range = kubectl.wait_for_field("servicecidr/kubernetes", ".spec.cidrs[0]", LIMIT, |_| true).unwrap();
    let expected = format!("{} 53 53 kube-dns", range.replace(".0/", ".10/").split('/').next().unwrap());
    let (uid, first) = wait_for_another("");
    assert_eq!(first, expected);
    kubectl.ok(&["delete", "service", "-n", "kube-system", "kube-dns"]);
    assert_eq!(wait_for_another(&uid).1, expected);
}

/// A Service with a pod, and one with an address that a person has written.
const OBJECTS: &str = "
apiVersion: v1
kind: Node
metadata: {name: worker, labels: {topology.kubernetes.io/zone: north}}
---
{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 80}]}}
---
apiVersion: v1
kind: Pod
metadata: {name: web, labels: {app: web}}
spec: {nodeName: worker, containers: [{name: main, image: none}]}
---
{apiVersion: v1, kind: Service, metadata: {name: db}, spec: {ports: [{port: 5432}]}}
---
apiVersion: v1
kind: Endpoints
metadata: {name: db}
subsets: [{addresses: [{ip: 192.0.2.99}], ports: [{port: 5432}]}]
";

#[test]
fn services_get_endpoints_and_addresses_of_a_pool() {
    let control_plane = ControlPlane::single();
    let kubectl = control_plane.members[0].kubectl();
    let (api, lease) = (kubectl.api(), "{apiVersion: coordination.k8s.io/v1, kind: Lease, metadata: {name: worker}}");
    api.create(lease, "kube-node-lease").unwrap();
    let wait_for = |arguments: &[&str], expected: &str| {
        let mut last = String::new();
        let reached = wait::poll(LIMIT, || {
            // No agent renews it, and the node should not fail during the test.
            let now = api::time::format_micro(api::meta::Timestamp::now());
            api.patch("lease/worker", &serde_json::json!({"spec": {"renewTime": now}}), "kube-node-lease").unwrap();
            last = kubectl.run(arguments).stdout;
            (last == expected).then_some(())
        });
        assert!(reached.is_some(), "{arguments:?} is {last:?}, not {expected:?}\n{}", control_plane.logs());
    };
    // Pods are refused before it exists.
    wait_for(&["get", "serviceaccount", "default", "-o", "name"], "serviceaccount/default\n");
    kubectl.create(OBJECTS);
    let pool = "--from-literal=office=192.0.2.10-192.0.2.10";
    kubectl.ok(&["create", "configmap", "load-balancer-pools", "-n", "kube-system", pool]);
    let set_status = |object: &str, status: &str| {
        let status = format!("{{\"status\": {status}}}");
        kubectl.ok(&["patch", object, "--subresource=status", "--type=merge", "-p", &status]);
    };
    set_status("node/worker", r#"{"conditions": [{"type": "Ready", "status": "True"}]}"#);
    let conditions = r#"[{"type": "Ready", "status": "True"}]"#;
    let addresses = r#""podIP": "10.1.2.3", "podIPs": [{"ip": "10.1.2.3"}]"#;
    set_status("pod/web", &format!(r#"{{"phase": "Running", "conditions": {conditions}, {addresses}}}"#));
    wait_for(
        &["get", "endpoints", "web", "-o", "jsonpath={.subsets[0].addresses[0].ip}:{.subsets[0].ports[0].port}"],
        "10.1.2.3:80",
    );
    let slice = "jsonpath={.items[*].endpoints[*].addresses[*]} {.items[*].endpoints[*].zone}";
    let slices = |service: &str| format!("kubernetes.io/service-name={service}");
    wait_for(&["get", "endpointslices", "-l", &slices("web"), "-o", slice], "10.1.2.3 north");
    wait_for(&["get", "endpointslices", "-l", &slices("db"), "-o", slice], "192.0.2.99 ");

    let address = "jsonpath={.status.loadBalancer.ingress[*].ip} {.metadata.annotations.bireme\\.dev/announced-by}";
    let expose = |name: &str| kubectl.ok(&["create", "service", "loadbalancer", name, "--tcp=80"]);
    expose("first");
    wait_for(&["get", "service", "first", "-o", address], "192.0.2.10 worker");
    expose("second");
    let events = "involvedObject.name=second,type=Warning";
    wait_for(
        &["get", "events", "--field-selector", events, "-o", "jsonpath={.items[*].reason}"],
        "AddressPoolExhausted",
    );
    kubectl.ok(&["delete", "service", "first"]);
    wait_for(&["get", "service", "second", "-o", address], "192.0.2.10 worker");
}
