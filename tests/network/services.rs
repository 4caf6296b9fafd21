//! Ports of pods and Services on the node, Services with addresses of an additional ServiceCIDR, and the repair of deleted
//! addresses and ranges.

use crate::support;
use crate::support::recorded_events::wait_for_event;

use crate::support::cluster::Cluster;
use crate::support::images::Images;
use crate::support::objects::{TIMEOUT, wait_for_field};
use crate::support::wait::LIMIT;

/// A range of the network that is reserved for benchmarks (RFC 2544), so that no machine has its addresses.
const RANGE: &str = "198.18.77.0/29";
/// An address of [`RANGE`].
const ADDRESS: &str = "198.18.77.2";

#[test]
fn a_service_of_an_additional_range_is_reachable_and_blocks_the_deletion_of_the_range() {
    let images = Images::serve();
    let mut cluster = Cluster::start();
    let kubectl = cluster.kubectl();
    let (busybox, http) = (images.busybox(), images.guest("http-cases"));
    kubectl.create(&format!(
        "
apiVersion: networking.k8s.io/v1
kind: ServiceCIDR
metadata: {{name: more}}
spec: {{cidrs: ['{RANGE}']}}
---
apiVersion: v1
kind: Service
metadata: {{name: web}}
spec:
  clusterIP: {ADDRESS}
  selector: {{app: web}}
  ports: [{{port: 80, targetPort: 8080}}]
---
apiVersion: v1
kind: Pod
metadata: {{name: web, labels: {{app: web}}}}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: wasm
    image: '{http}'
    ports: [{{containerPort: 8080}}]
    readinessProbe: {{httpGet: {{path: /ready, port: 8080}}, periodSeconds: 1, timeoutSeconds: 60}}
---
apiVersion: v1
kind: Pod
metadata: {{name: client}}
spec:
  restartPolicy: Never
  containers:
  - name: main
    image: '{busybox}'
    args: [sh, -c, 'until wget -q -O - http://{ADDRESS}/from-a-pod; do sleep 0.2; done']
"
    ));
    kubectl.ok(&["wait", "--for=condition=Ready", "servicecidr/more", TIMEOUT]);
    kubectl.ok(&["wait", "--for=jsonpath={.status.phase}=Succeeded", "pod/client", TIMEOUT]);
    assert!(kubectl.ok(&["logs", "client"]).contains("/from-a-pod"));
    let routed = support::wait::poll(LIMIT, || route().contains("dev lo").then_some(()));
    assert!(routed.is_some(), "the node has no route to the range: {}", route());
    let response = support::http::get(ADDRESS, 80, "/from-the-node");
    assert!(response.contains("\r\n/from-the-node"), "{response}");

    kubectl.ok(&["delete", "servicecidr", "more", "--wait=false"]);
    let terminating = "--for=jsonpath={.status.conditions[0].reason}=Terminating";
    kubectl.ok(&["wait", terminating, "servicecidr/more", TIMEOUT]);
    let message = kubectl.ok(&["get", "servicecidr", "more", "-o", "jsonpath={.status.conditions[0].message}"]);
    let expected =
        "There are still IPAddresses referencing the ServiceCIDR, please remove them or create a new ServiceCIDR";
    assert_eq!(message, expected);
    let response = support::http::get(ADDRESS, 80, "/while-it-goes");
    assert!(response.contains("\r\n/while-it-goes"), "{response}");
    kubectl.ok(&["delete", "service", "web"]);
    kubectl.ok(&["wait", "--for=delete", "servicecidr/more", TIMEOUT]);
    if support::wait::poll(LIMIT, || (!route().contains("dev lo")).then_some(())).is_none() {
        cluster.fail(&format!("the node still has a route to {RANGE}: {}", route()));
    }
}

/// A port of the node that nothing else uses: the kernel gives higher ones to clients.
const HOST_PORT: u16 = 8471;

#[test]
fn a_node_opens_host_ports_of_pods_and_answers_health_checks_of_load_balancers() {
    let images = Images::serve();
    let mut cluster = Cluster::start();
    let kubectl = cluster.kubectl();
    let http = images.guest("http-cases");
    kubectl.create(&format!(
        "
apiVersion: v1
kind: Service
metadata: {{name: web}}
spec:
  type: LoadBalancer
  externalTrafficPolicy: Local
  selector: {{app: web}}
  ports: [{{port: 80, targetPort: 8080, nodePort: 30471}}]
---
apiVersion: v1
kind: Pod
metadata: {{name: web, labels: {{app: web}}}}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: wasm
    image: '{http}'
    ports:
    - {{containerPort: 8080, hostPort: {HOST_PORT}}}
    - {{containerPort: 8081, hostPort: 30471}}
    readinessProbe: {{httpGet: {{path: /ready, port: 8080}}, periodSeconds: 1, timeoutSeconds: 60}}
"
    ));
    kubectl.ok(&["wait", "--for=condition=Ready", "pod/web", TIMEOUT]);
    let range = kubectl.ok(&["get", "node", "node", "-o", "jsonpath={.spec.podCIDR}"]);
    // The node's own address among its pods, since a test machine may have no other but the loopback's.
    let node = format!("{}.1", range.rsplit_once('.').unwrap().0);
    let health = kubectl.ok(&["get", "service", "web", "-o", "jsonpath={.spec.healthCheckNodePort}"]).parse().unwrap();
    let get = |host: &str, port, expected: &str| {
        let mut last = String::new();
        let found = support::wait::poll(LIMIT, || {
            last = support::http::try_get(host, port, "/on-the-node").unwrap_or_else(|error| error.to_string());
            last.contains(expected).then_some(())
        });
        assert!(found.is_some(), "{host}:{port}: {last}, not {expected}");
    };
    get(&node, HOST_PORT, "/on-the-node");
    get("127.0.0.1", HOST_PORT, "/on-the-node");
    get(&node, 30471, "/on-the-node");
    get("127.0.0.1", health, "\"localEndpoints\":1");
    wait_for_event(&kubectl, "web", "Host port 0.0.0.0:30471/TCP is not available for this pod");

    cluster.stop();
    get(&node, HOST_PORT, "/on-the-node");
    cluster.restart();
    let kubectl = cluster.kubectl();
    get(&node, HOST_PORT, "/on-the-node");
    kubectl.ok(&["delete", "pod", "web"]);
    get(&node, HOST_PORT, "refused");
    get("127.0.0.1", health, "503 Service Unavailable");
}

#[test]
fn deleted_ip_addresses_and_service_cidrs_are_created_again() {
    let mut cluster = Cluster::start();
    let kubectl = cluster.kubectl();
    kubectl.ok(&["create", "service", "clusterip", "web", "--tcp=80"]);
    let address = kubectl.ok(&["get", "service", "web", "-o", "jsonpath={.spec.clusterIP}"]);
    kubectl.ok(&["delete", "ipaddress", &address]);
    wait_for_event(&kubectl, "web", &format!("Cluster IP [IPv4]: {address} is not allocated; repairing"));
    let parent = ".spec.parentRef['resource','namespace','name']";
    wait_for_field(&cluster, &kubectl, &format!("ipaddress/{address}"), parent, "services default web");

    // The default ServiceCIDR can be deleted while another one covers its addresses. It is created again.
    let range = kubectl.ok(&["get", "servicecidr", "kubernetes", "-o", "jsonpath={.spec.cidrs[0]} {.metadata.uid}"]);
    let (text, uid) = range.split_once(' ').unwrap();
    let twin = format!(
        "{{apiVersion: networking.k8s.io/v1, kind: ServiceCIDR, metadata: {{name: twin}}, spec: {{cidrs: ['{text}']}}}}"
    );
    kubectl.create(&twin);
    kubectl.ok(&["delete", "servicecidr", "kubernetes", TIMEOUT]);
    let again = kubectl.wait_for_field("servicecidr/kubernetes", ".metadata.uid", LIMIT, |now| now != uid);
    if again.is_err() {
        cluster.fail("the default ServiceCIDR was not created again");
    }
}

/// The node's route to [`RANGE`], if it has one.
fn route() -> String {
    let output = std::process::Command::new("ip").args(["route", "show", "to", "exact", RANGE]).output().unwrap();
    String::from_utf8(output.stdout).unwrap()
}
