//! Backup of a cluster, and its restoration after the state is lost.

mod bucket;
mod model;
mod failures;
mod rebuild;
mod repository;
mod single_node;
mod volumes;

use std::fs;
use std::process::{Command, Output};

use crate::support::BIREME;
use crate::support::cluster::Cluster;
use crate::support::images::Images;
use crate::support::objects::{create, field, pod, wait_for_field};

fn bireme(arguments: &[&str]) -> Output {
    Command::new(BIREME).args(arguments).output().unwrap()
}

#[track_caller]
pub(crate) fn check_output(output: &Output, success: bool, words: &str) {
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() == success && stderr.contains(words), "{words:?} is not in {stderr}");
}

#[test]
fn a_cluster_is_restored_from_its_backup_and_its_pods_keep_running() {
    let images = Images::serve();
    let mut cluster = Cluster::start();
    let kubectl = cluster.kubectl();
    let map = |name: &str| format!("{{apiVersion: v1, kind: ConfigMap, metadata: {{name: {name}}}}}");
    create(&kubectl, &map("kept"));
    create(
        &kubectl,
        &pod("runs", &[&format!("{{name: main, image: '{}', args: [busybox, sleep, '1000']}}", images.busybox())], &[]),
    );
    wait_for_field(&cluster, &kubectl, "pod/runs", ".status.containerStatuses[0].ready", "true");
    let container = field(&kubectl, "pod/runs", ".status.containerStatuses[0].containerID");

    let file = cluster.folder().join("backup").display().to_string();
    let kubeconfig = cluster.kubeconfig().display().to_string();
    check_output(&bireme(&["backup", &file, "--kubeconfig", &kubeconfig]), true, "objects as of revision");
    check_output(
        &bireme(&["backup", "/nowhere/backup", "--kubeconfig", &kubeconfig]),
        false,
        "cannot write /nowhere/backup",
    );
    check_output(&bireme(&["backup", &kubeconfig, "--kubeconfig", &kubeconfig]), false, "would overwrite");
    let folder = cluster.folder().display().to_string();
    check_output(&bireme(&["backup", &folder, "--kubeconfig", &kubeconfig]), false, "not a regular file");
    create(&kubectl, &map("lost"));
    let lost = field(&kubectl, "configmap/lost", ".metadata.resourceVersion");
    let data = cluster.data().display().to_string();
    check_output(&bireme(&["restore", &file, "--data-dir", &data]), false, "is in use by process");
    cluster.stop();
    check_output(
        &bireme(&["restore", &file, "--data-dir", &data]),
        false,
        "it holds the state of a cluster; move it away",
    );

    fs::remove_dir_all(cluster.data().join("server/store")).unwrap();
    check_output(
        &bireme(&["restore", &kubeconfig, "--data-dir", &data]),
        false,
        "cannot use the backup: the file is not a Bireme backup",
    );
    check_output(&bireme(&["restore", &file, "--data-dir", &data]), true, "start the cluster");
    cluster.restart();
    let kubectl = cluster.kubectl();
    assert_eq!(kubectl.ok(&["get", "configmaps", "-o", "name"]), "configmap/kept\nconfigmap/kube-root-ca.crt\n");
    wait_for_field(&cluster, &kubectl, "pod/runs", ".status.containerStatuses[0].containerID", &container);
    // Watches from before the restoration must start again, and no revision is used twice.
    let watch = format!("/api/v1/namespaces/default/configmaps?watch=1&timeoutSeconds=1&resourceVersion={lost}");
    let output = kubectl.run(&["get", "--raw", &watch]);
    assert!(format!("{}{}", output.stdout, output.stderr).contains("too old resource version"), "{output:?}");
    create(&kubectl, &map("new"));
    let new: u64 = field(&kubectl, "configmap/new", ".metadata.resourceVersion").parse().unwrap();
    assert!(new > lost.parse().unwrap());
}
