//! StatefulSets, DaemonSets and other workloads with pods that run.

use crate::support::control_plane::ControlPlane;
use crate::support::fixture::fixture;
use crate::support::objects::{TIMEOUT, create, field, wait_for_field, wait_for_field_where};
use crate::support::testbed::Testbed;
use crate::support::wait::{self, LIMIT};
use crate::workloads::scheduling::wait_until;

/// Manifest of a workload named `web`; `fields` are YAML of one line each.
pub(crate) fn workload(kind: &str, container: &str, fields: &[&str]) -> String {
    format!(
        "apiVersion: apps/v1\nkind: {kind}\nmetadata: {{name: web}}\nspec:\n  selector: {{matchLabels: {{app: web}}}}\n  \
         {}\n  template:\n    metadata: {{labels: {{app: web}}}}\n    spec:\n      terminationGracePeriodSeconds: 1\n      \
         containers: [{{name: main, {container}}}]\n",
        fields.join("\n  ")
    )
}

#[test]
fn a_pod_of_a_stateful_set_comes_back_with_its_name_and_data() {
    let fixture = fixture();
    let kubectl = fixture.cluster.kubectl().in_new_namespace("stateful");
    let script = "hostname >> /data/log; cat /data/log; exec sleep 1000";
    let container = format!(
        "image: '{}', args: [sh, -c, '{script}'], volumeMounts: [{{name: data, mountPath: /data}}]",
        fixture.images.busybox()
    );
    let claim = "{accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}";
    let claims = format!("volumeClaimTemplates: [{{metadata: {{name: data}}, spec: {claim}}}]");
    let service =
        "apiVersion: v1\nkind: Service\nmetadata: {name: all}\nspec: {clusterIP: None, selector: {app: web}}\n";
    let set = workload("StatefulSet", &container, &["replicas: 2", "serviceName: all", &claims]);
    create(&kubectl, &format!("{service}---\n{set}"));
    kubectl.ok(&["rollout", "status", "statefulset/web", TIMEOUT]);
    let wait_for_log = |expected: &str| {
        let log = || kubectl.run(&["logs", "web-1"]);
        assert!(wait::poll(LIMIT, || (log().stdout == expected).then_some(())).is_some(), "{}", log());
    };
    wait_for_log("web-1\n");
    let uid = field(&kubectl, "pod/web-1", ".metadata.uid");
    kubectl.ok(&["delete", "pod", "web-1", TIMEOUT]);
    wait_for_field_where(&fixture.cluster, &kubectl, "pod/web-1", ".metadata.uid", |current| current != uid);
    wait_for_field(&fixture.cluster, &kubectl, "pod/web-1", ".status.phase", "Running");
    wait_for_field(&fixture.cluster, &kubectl, "statefulset/web", ".status.readyReplicas", "2");
    wait_for_log("web-1\nweb-1\n");
    let address = field(&kubectl, "pod/web-1", ".status.podIP");
    let found = wait::poll(LIMIT, || {
        let ask = "nslookup web-1.all.stateful.svc.cluster.local";
        let answer = kubectl.run(&["exec", "web-0", "--", "sh", "-c", ask]).stdout;
        answer.contains(&address).then_some(())
    });
    assert!(found.is_some(), "web-1 has no name\n{}", fixture.cluster.logs());
}

#[test]
fn a_daemon_set_runs_on_both_nodes_and_leaves_one_that_no_longer_matches() {
    let testbed = Testbed::with_nodes(2);
    let container = format!("image: '{}', args: [sh, -c, 'exec sleep 1000']", testbed.import_busybox());
    let kubectl = testbed.control_plane.members[0].kubectl();
    // A DaemonSet is rolled out without the nodes that are not registered yet, or still have the taint of new nodes.
    for node in ["node/node0", "node/node1"] {
        kubectl.wait_for_field(node, ".spec.taints[*].key", LIMIT, str::is_empty).unwrap();
    }
    kubectl.ok(&["label", "nodes", "--all", "disk=ssd"]);
    let set = workload("DaemonSet", &container, &[]);
    create(&kubectl, &set.replace("    spec:\n", "    spec:\n      nodeSelector: {disk: ssd}\n"));
    kubectl.ok(&["rollout", "status", "daemonset/web", TIMEOUT]);
    let nodes = || {
        let nodes = kubectl.ok(&["get", "pods", "-l", "app=web", "-o", "jsonpath={.items[*].spec.nodeName}"]);
        let mut nodes: Vec<String> = nodes.split_whitespace().map(str::to_owned).collect();
        nodes.sort();
        nodes
    };
    assert_eq!(nodes(), ["node0", "node1"]);
    kubectl.ok(&["label", "node", "node1", "disk-"]);
    let left = wait::poll(LIMIT, || (nodes() == ["node0"]).then_some(()));
    assert!(left.is_some(), "{:?}\n{}", nodes(), kubectl.ok(&["describe", "daemonset", "web"]));
}

#[test]
fn a_replication_controller_counts_its_pods_and_a_finished_job_expires() {
    let fixture = fixture();
    let (cluster, image) = (&fixture.cluster, fixture.images.busybox());
    let kubectl = cluster.kubectl().in_new_namespace("older-kinds");
    let pod = format!(
        "terminationGracePeriodSeconds: 0, containers: [{{name: main, image: '{image}', args: [sh, -c, 'exec sleep 1000']}}]"
    );
    let template = format!("template: {{metadata: {{labels: {{app: old}}}}, spec: {{{pod}}}}}");
    create(
        &kubectl,
        &format!(
            "{{apiVersion: v1, kind: ReplicationController, metadata: {{name: old}}, spec: {{replicas: 2, {template}}}}}"
        ),
    );
    wait_for_field(cluster, &kubectl, "replicationcontroller/old", ".status.readyReplicas", "2");
    kubectl.ok(&["scale", "rc", "old", "--replicas=1"]);
    wait_for_field(cluster, &kubectl, "replicationcontroller/old", ".status.replicas", "1");

    kubectl.ok(&["create", "job", "once", "--image", &image, "--", "sh", "-c", "exit 0"]);
    kubectl.ok(&["wait", "--for=condition=Complete", "job/once", TIMEOUT]);
    kubectl.ok(&["patch", "job", "once", "--type=merge", "--patch", r#"{"spec": {"ttlSecondsAfterFinished": 1}}"#]);
    let is_gone = || kubectl.ok(&["get", "jobs", "-o", "name"]).is_empty().then_some(());
    assert!(wait::poll(LIMIT, is_gone).is_some(), "{}", cluster.logs());
}

#[test]
fn controllers_do_not_wait_for_the_time_of_a_deleted_object() {
    let control_plane = ControlPlane::single();
    let kubectl = control_plane.members[0].kubectl();
    let wait_for_queue = |length: u8| {
        let line = format!("\nworkqueue_depth{{name=\"event-expiry-controller\"}} {length}\n");
        wait_until(&control_plane, &kubectl, &["get", "--raw=/metrics"], |metrics| metrics.contains(&line));
    };
    kubectl.create("apiVersion: v1\nkind: Event\nmetadata: {name: seen}\ninvolvedObject: {namespace: default}");
    wait_for_queue(1);
    kubectl.ok(&["delete", "event", "seen"]);
    wait_for_queue(0);
}
