//! Wasm servers under load, with the cgroup and the probes of a real pod.

use std::io::{Read, Write};
use std::net::TcpStream;

use crate::support::fixture::fixture;
use crate::support::objects::{self, field, wait_for_field};
use crate::support::wait::LIMIT;

const READY: &str = ".status.containerStatuses[0].ready";

/// A pod of the guest `memory-cases`, whose paths say how to use memory.
fn pod(name: &str, image: &str, annotations: &str, container: &str) -> String {
    format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}, annotations: {{{annotations}}}}}\n\
         spec: {{terminationGracePeriodSeconds: 1, containers: [{{name: app, image: '{image}', \
         ports: [{{containerPort: 80}}], resources: {{limits: {{memory: 128Mi}}}}, {container}}}]}}\n"
    )
}

/// Sends requests at the same time, and returns the statuses with the open connections.
fn send_all(address: &str, paths: &[&str]) -> (Vec<String>, Vec<TcpStream>) {
    let send = |path: &&str| {
        let mut stream = TcpStream::connect((address, 80)).unwrap();
        stream.set_read_timeout(Some(LIMIT)).unwrap();
        stream.write_all(format!("GET {path} HTTP/1.1\r\nHost: test\r\n\r\n").as_bytes()).unwrap();
        stream
    };
    let status = |mut stream: &TcpStream| {
        let mut line = [0; 12];
        stream.read_exact(&mut line).unwrap();
        String::from_utf8_lossy(&line[9..]).into_owned()
    };
    let streams: Vec<_> = paths.iter().map(send).collect();
    (streams.iter().map(status).collect(), streams)
}

#[test]
fn a_server_at_its_memory_limit_is_not_killed() {
    let fixture = fixture();
    let (cluster, image) = (&fixture.cluster, fixture.images.guest("memory-cases"));
    let kubectl = cluster.kubectl().in_new_namespace("wasm-memory");
    objects::create(&kubectl, &pod("full", &image, "", ""));
    wait_for_field(cluster, &kubectl, "pod/full", READY, "true");
    let address = field(&kubectl, "pod/full", ".status.podIP");

    assert_eq!(send_all(&address, &["/t1/s200"; 40]).0, ["200"; 40]);
    assert_eq!(send_all(&address, &["/s50/t30/s20"; 8]).0, ["200"; 8]);
    assert_eq!(send_all(&address, &["/a50/s20"; 6]).0, ["200"; 6]);
    assert_eq!(send_all(&address, &["/g200"]).0, ["500"]);

    let (statuses, _) = send_all(&address, &["/g200", "/g200", "/g200", "/s10"]);
    assert!(statuses[..3].iter().all(|status| status == "500" || status == "503") && statuses[3] == "200");
    assert_eq!(field(&kubectl, "pod/full", ".status.containerStatuses[0].restartCount"), "0");
    assert!(kubectl.ok(&["logs", "full"]).contains("GET /g200: the instance exceeded its memory limit"));
}

#[test]
fn probes_reach_a_server_whose_streams_use_all_of_its_concurrency() {
    let fixture = fixture();
    let (cluster, image) = (&fixture.cluster, fixture.images.guest("memory-cases"));
    let kubectl = cluster.kubectl().in_new_namespace("wasm-streams");
    // The probe begins after the streams, and has a user agent of its own.
    let probe = "readinessProbe: {httpGet: {port: 80, httpHeaders: [{name: User-Agent, value: own}]}, \
                 initialDelaySeconds: 2, timeoutSeconds: 20}";
    let annotations = "wasm.bireme.dev/concurrency.app: '3', wasm.bireme.dev/request-timeout-ms.app: '3600000'";
    objects::create(&kubectl, &pod("busy", &image, annotations, probe));
    wait_for_field(cluster, &kubectl, "pod/busy", ".status.containerStatuses[0].started", "true");

    let (statuses, _streams) = send_all(&field(&kubectl, "pod/busy", ".status.podIP"), &["/h/s600000"; 3]);
    assert_eq!(statuses, ["200"; 3]);
    wait_for_field(cluster, &kubectl, "pod/busy", READY, "true");
}
