//! A node whose API server is away for longer than its lease keeps its pods running, and reports correctly afterwards.

use std::time::Duration;

use crate::support::cluster::Cluster;
use crate::support::images::Images;
use crate::support::kernel;
use crate::support::objects::{self, TIMEOUT, field, wait_for_field};
use crate::support::wait::{self, LIMIT};
use k8s_openapi::jiff::Timestamp;

/// Longer than the lease of a node and the grace period before it counts as unknown: 40 seconds each.
const ABSENCE: Duration = Duration::from_secs(60);

#[test]
fn pods_keep_running_while_the_server_is_away_and_their_status_is_right_afterwards() {
    let images = Images::serve();
    let cluster = Cluster::start();
    let kubectl = cluster.kubectl();
    let container = |script: &str, fields: &str| {
        format!("{{name: main, image: '{}', args: [sh, -c, '{script}'], {fields}}}", images.busybox())
    };
    objects::create(&kubectl, &objects::pod("steady", &[&container("exec sleep 1000", "")], &[]));
    // It exits once, when the test creates a file while the server is away.
    let frail =
        "test -e /n/exit && exec sleep 1000; touch /n/started; until test -e /n/exit; do sleep 0.2; done; exit 3";
    let frail = container(frail, "volumeMounts: [{name: notes, mountPath: /n}]");
    objects::create(&kubectl, &objects::pod("frail", &[&frail], &["volumes: [{name: notes, emptyDir: {}}]"]));
    for pod in ["pod/steady", "pod/frail"] {
        kubectl.ok(&["wait", "--for=condition=Ready", pod, TIMEOUT]);
    }
    let identity = ".metadata.uid} {.status.containerStatuses[0].containerID";
    let before = field(&kubectl, "pod/steady", identity);
    let frail = field(&kubectl, "pod/frail", ".metadata.uid");
    let notes = cluster.data().join(format!("node/pods/pods/{frail}/volumes/notes"));
    wait::poll(LIMIT, || notes.join("started").exists().then_some(())).expect("the container's script does not run");

    let stopped = kernel::child(&cluster, "server-role").stop();
    std::fs::write(notes.join("exit"), "").unwrap();
    std::thread::sleep(ABSENCE);
    let returned = Timestamp::now();
    drop(stopped);

    kubectl.ok(&["wait", "--for=condition=Ready", "node/node", TIMEOUT]);
    wait_for_field(&cluster, &kubectl, "pod/frail", ".status.containerStatuses[0].restartCount", "1");
    assert_eq!(field(&kubectl, "pod/frail", ".metadata.uid"), frail);
    let ended = field(&kubectl, "pod/frail", ".status.containerStatuses[0].lastState.terminated.finishedAt");
    let ended: Timestamp = ended.parse().unwrap();
    assert!(ended < returned, "the container ended at {ended}, after the server's return at {returned}");
    for pod in ["pod/steady", "pod/frail"] {
        wait_for_field(&cluster, &kubectl, pod, ".status.conditions[?(@.type==\"Ready\")].status", "True");
        assert_eq!(field(&kubectl, pod, ".metadata.deletionTimestamp"), "", "{pod} was evicted");
    }
    assert_eq!(field(&kubectl, "pod/steady", identity), before, "the pod was replaced or restarted");
    wait_for_field(&cluster, &kubectl, "node/node", ".spec.taints", "");
}
