//! Deployments whose pods are started by connections to their Services, and end after a time without any.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::{Duration, Instant};

use crate::support;
use crate::support::fixture::fixture;
use crate::support::kubectl::Kubectl;
use crate::support::objects::{TIMEOUT, field, wait_for_field};
use crate::support::wait::LIMIT;

/// A Deployment without pods that ends them after the shortest time, and its Service.
fn deployment(name: &str, container: &str) -> String {
    format!(
        "
---
apiVersion: apps/v1
kind: Deployment
metadata: {{name: {name}, annotations: {{bireme.dev/scale-from-zero: 30s}}}}
spec:
  replicas: 0
  selector: {{matchLabels: {{app: {name}}}}}
  template:
    metadata: {{labels: {{app: {name}}}}}
    spec: {{terminationGracePeriodSeconds: 1, containers: [{{name: main, {container}}}]}}
---
apiVersion: v1
kind: Service
metadata: {{name: {name}}}
spec: {{type: NodePort, selector: {{app: {name}}}, ports: [{{port: 80, targetPort: 8080}}]}}
"
    )
}

fn address(kubectl: &Kubectl, service: &str) -> String {
    field(kubectl, &format!("service/{service}"), ".spec.clusterIP")
}

/// Sends a request, and returns the time until the end of the response. Until the node knows that the Service has no pods,
/// connections are refused.
fn request(address: &str, port: u16, path: &str) -> Duration {
    let answered = support::wait::poll(LIMIT, || {
        let started = Instant::now();
        let response = support::http::try_get(address, port, path).ok()?;
        Some((response, started.elapsed()))
    });
    let (response, time) = answered.unwrap_or_else(|| panic!("{address}:{port} refuses connections"));
    assert!(response.contains(&format!("\r\n{path}")), "{response}");
    time
}

/// Sends text, closes this direction, and returns what comes back.
fn exchange(stream: &mut TcpStream, text: &str) -> String {
    stream.write_all(text.as_bytes()).unwrap();
    stream.shutdown(Shutdown::Write).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

#[test]
fn connections_start_pods_and_keep_them_while_they_are_open() {
    let fixture = fixture();
    let (cluster, images) = (&fixture.cluster, &fixture.images);
    cluster.kubectl().create_namespace("on-demand");
    let kubectl = Kubectl { namespace: "on-demand".to_owned(), ..cluster.kubectl() };
    let echo = format!("image: '{}', args: [sh, -c, 'exec nc -ll -p 8080 -e cat']", images.busybox());
    let probe = "readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1, timeoutSeconds: 60}";
    let http = format!("image: '{}', ports: [{{containerPort: 8080}}]", images.guest("http-cases"));
    kubectl.create(&(deployment("linux", &format!("{echo}, {probe}")) + &deployment("wasm", &http)));
    for service in ["service/linux", "service/wasm"] {
        wait_for_field(cluster, &kubectl, service, ".metadata.labels.bireme\\.dev/scale-from-zero", "true");
    }
    println!("a Wasm pod answered the first request after {:?}", request(&address(&kubectl, "wasm"), 80, "/first"));

    // The first connection is one with the pod itself, in both directions.
    let linux = address(&kubectl, "linux");
    let first = support::wait::poll(LIMIT, || TcpStream::connect((linux.as_str(), 80)).ok());
    let mut first = first.expect("the Service refuses connections");
    first.set_read_timeout(Some(LIMIT)).unwrap();
    let idle = TcpStream::connect((linux.as_str(), 80)).unwrap();
    assert_eq!(exchange(&mut first, "to a Linux pod"), "to a Linux pod");

    // Only the Deployment without an open connection ends its pod.
    wait_for_field(cluster, &kubectl, "deployment/wasm", ".spec.replicas", "0");
    assert_eq!(field(&kubectl, "deployment/linux", ".spec.replicas"), "1", "a connection is open");
    drop(idle);
    kubectl.ok(&["wait", "--for=delete", "pod", "-l", "app=wasm", TIMEOUT]);
    let node = format!("{}.1", field(&kubectl, "node/node", ".spec.podCIDR").rsplit_once('.').unwrap().0);
    let port = field(&kubectl, "service/wasm", ".spec.ports[0].nodePort").parse().unwrap();
    println!("… and the next one after {:?}", request(&node, port, "/second"));
    kubectl.ok(&["delete", "namespace", "on-demand", "--wait=false"]);
}
