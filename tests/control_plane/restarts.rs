//! Life of a whole cluster: restarts, renewed certificates, cleanup, and refused settings.

use std::process::Command;

use crate::support::cluster::Cluster;
use crate::support::images::Images;
use crate::support::kubectl::Kubectl;
use crate::support::objects::{self, TIMEOUT};
use crate::support::wait::LIMIT;
use crate::support::{BIREME, kernel};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// A pod that runs until it is stopped.
fn lasting(image: &str) -> String {
    format!(
        "{{apiVersion: v1, kind: Pod, metadata: {{name: lasting}}, spec: {{terminationGracePeriodSeconds: 1, containers: \
         [{{name: main, image: '{image}', args: [sh, -c, 'trap \"exit 0\" TERM; sleep 100000 & wait']}}]}}}}"
    )
}

/// Waits until the pod is ready; returns the id and restart count of its container.
fn container_identity(kubectl: &Kubectl) -> String {
    const PATH: &str =
        "jsonpath={.status.containerStatuses[0].containerID} {.status.containerStatuses[0].restartCount}";
    kubectl.ok(&["wait", "--for=condition=Ready", "pod/lasting", TIMEOUT]);
    kubectl.ok(&["get", "pod", "lasting", "-o", PATH])
}

#[test]
fn pods_and_objects_survive_a_restart_and_a_kill() {
    let images = Images::serve();
    let mut cluster = Cluster::start();
    let kubectl = cluster.kubectl();
    kubectl.create(&lasting(&images.busybox()));
    let before = container_identity(&kubectl);
    let output = cluster.stop();
    assert!(output.contains("pods keep running") && output.contains("bireme down --data-dir"), "{output}");
    cluster.restart();
    assert_eq!(container_identity(&kubectl), before);
    // The same without an orderly end.
    kubectl.create("{apiVersion: v1, kind: ConfigMap, metadata: {name: kept}, data: {key: value}}");
    cluster.kill();
    cluster.restart();
    assert_eq!(kubectl.ok(&["get", "configmap", "kept", "-o", "jsonpath={.data.key}"]), "value");
    assert_eq!(container_identity(&kubectl), before);
}

#[test]
fn certificates_are_renewed_while_pods_run() {
    let images = Images::serve();
    let mut cluster = Cluster::start();
    let kubectl = cluster.kubectl();
    kubectl.create(&lasting(&images.busybox()));
    let before = container_identity(&kubectl);
    let (old, file) = (std::fs::read(cluster.kubeconfig()).unwrap(), cluster.kubeconfig());
    let log = cluster.folder().join("up.log");
    let starts = || std::fs::read_to_string(&log).unwrap().matches("starting the node").count();
    assert_eq!(starts(), 1);

    kill(cluster.pid(), Signal::SIGUSR1).unwrap();
    cluster.wait_until("the kubeconfig is renewed", LIMIT, |_| (std::fs::read(&file).unwrap() != old).then_some(()));
    cluster.wait_until("the node starts again", LIMIT, |_| (starts() == 2).then_some(()));
    // This needs the new certificates of both the API server and the node's endpoint.
    kubectl.run(&["exec", "lasting", "--", "sh", "-c", "exit 3"]).expect_failure(3);
    assert_eq!(container_identity(&kubectl), before);
    assert!(cluster.stop().contains("pods keep running"));
}

#[test]
fn a_node_reports_its_features_and_events_of_starts_and_reboots() {
    let mut cluster = Cluster::start();
    let kubectl = cluster.kubectl();
    let field = |path: &str| objects::field(&kubectl, "node/node", &format!(".status.{path}"));
    assert_eq!(field("features.supplementalGroupsPolicy"), "true");
    assert_eq!(field("runtimeHandlers[?(@.name==\"linux\")].features.userNamespaces"), "true");
    assert_eq!(field("runtimeHandlers[?(@.name==\"wasm\")].features.userNamespaces"), "false");
    let wait_for_event = |cluster: &mut Cluster, reason: &str, message: &str| {
        let events = ["get", "events", "--field-selector", &format!("reason={reason},involvedObject.kind=Node")];
        let arguments = [&events[..], &["-o", "jsonpath={.items[*].message}"]].concat();
        cluster.wait_until(&format!("event {reason} of the node"), LIMIT, |_| {
            kubectl.ok(&arguments).contains(message).then_some(())
        });
    };
    wait_for_event(&mut cluster, "Starting", "Starting kubelet.");
    wait_for_event(&mut cluster, "NodeAllocatableEnforced", "Updated Node Allocatable limit across pods");
    wait_for_event(&mut cluster, "NodeHasSufficientMemory", "Node node status is now: NodeHasSufficientMemory");
    let boot = field("nodeInfo.bootID");
    let other = r#"{"status": {"nodeInfo": {"bootID": "another"}}}"#;
    // A running agent could correct the status, and then stop before it has sent the event.
    let agent = Pid::from_raw(kernel::child(&cluster, "node-role").0);
    kill(agent, Signal::SIGSTOP).unwrap();
    kubectl.ok(&["patch", "node", "node", "--subresource=status", "--type=merge", "-p", other]);
    kill(agent, Signal::SIGKILL).unwrap();
    cluster.wait_for_exit();
    cluster.restart();
    wait_for_event(&mut cluster, "Rebooted", &format!("Node node has been rebooted, boot id: {boot}"));
    assert_eq!(field("nodeInfo.bootID"), boot);
}

#[test]
fn down_refuses_while_the_cluster_is_up() {
    let cluster = Cluster::start();
    let down = Command::new(BIREME).args(["down", "--data-dir"]).arg(cluster.data()).output().unwrap();
    let output = String::from_utf8_lossy(&down.stderr);
    assert!(!down.status.success() && output.contains("is in use by process"), "{output}");
    cluster.kubectl().ok(&["get", "nodes"]);
}

#[test]
fn wrong_settings_are_refused_by_name() {
    let check = |arguments: &[&str], expected: &str| {
        let output = Command::new(BIREME).args(arguments).output().unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && stderr.contains(expected), "{arguments:?}: {stderr}");
    };
    check(&["up", "--listen", "nowhere"], "--listen");
    check(&["up", "--ephemeral", "--data-dir", "x"], "--data-dir");
    check(&["up", "--config", "/nonexistent.yaml"], "/nonexistent.yaml");
    check(&["down", "--data-dir", "/nonexistent"], "/nonexistent is not the data directory of a cluster");
}
