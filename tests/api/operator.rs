//! A real operator: the sample runs in pods with an account of its own, and does what operators do.

use std::path::PathBuf;
use std::process::Command;

use registry_client::image_builder::{ImageFile, linux_image};
use registry_client::manifest::ProcessConfig;

use crate::support::cluster::Cluster;
use crate::support::images::Images;
use crate::support::kubectl::{Kubectl, KubectlOutput};
use crate::support::objects::{TIMEOUT, field, wait_for_field, wait_for_field_where};
use crate::support::wait::{self, LIMIT};
use crate::support::{BIREME, repository};

/// The program, which Cargo compiles with the tests.
fn program() -> PathBuf {
    let program = PathBuf::from(BIREME).with_file_name("examples/operator");
    assert!(program.exists(), "{} is missing: run this test with `cargo xtask test`", program.display());
    program
}

/// Publishes an image of the program with the libraries that it needs.
fn publish(images: &Images) -> String {
    let program = program();
    let libraries = Command::new("ldd").arg(&program).output().unwrap();
    let libraries = String::from_utf8(libraries.stdout).unwrap();
    let libraries = libraries.split_whitespace().filter(|word| word.starts_with('/'));
    let file = |source: &str, path: &str| ImageFile {
        path: path.trim_start_matches('/').into(),
        mode: 0o755,
        content: std::fs::read(source).unwrap(),
    };
    let mut files = vec![file(program.to_str().unwrap(), "operator")];
    files.extend(libraries.map(|library| file(library, library)));
    let digest = linux_image(&images.blobs, &files, ProcessConfig::default()).unwrap();
    images.publish("operator", &digest)
}

/// Creates a fleet. The webhook does not answer before its Service has endpoints, or while a replica that has lost its Lease
/// restarts.
fn create_fleet(kubectl: &Kubectl, name: &str, spec: &str) -> KubectlOutput {
    let fleet = format!("{{apiVersion: example.com/v1, kind: Fleet, metadata: {{name: {name}}}, spec: {spec}}}");
    let create = || kubectl.run_with(&["create", "-f", "-"], &fleet);
    let answered =
        wait::poll(LIMIT, || Some(create()).filter(|output| !output.stderr.contains("failed calling webhook")));
    answered.unwrap_or_else(create)
}

#[test]
fn an_operator_runs_as_a_pod_with_its_own_account() {
    let images = Images::serve();
    let image = publish(&images);
    let cluster = Cluster::start();
    let kubectl = cluster.kubectl();
    let manifest = std::fs::read_to_string(repository("samples/operator/operator.yaml")).unwrap();
    let system = Kubectl { namespace: "fleet-system".into(), ..kubectl.clone() };
    system.run_with(&["apply", "-f", "-"], &manifest.replace("IMAGE", &image)).ok();
    system.ok(&["wait", "--for=condition=available", "deployment/fleet-operator", TIMEOUT]);

    create_fleet(&kubectl, "argonauts", "{ships: 2}").ok();
    wait_for_field(&cluster, &kubectl, "fleet/argonauts", ".status.ships", "2");
    assert_eq!(field(&kubectl, "configmap/argonauts-roster", ".data.ships"), "argonauts-1\nargonauts-2");
    assert_eq!(field(&kubectl, "fleet/argonauts", ".spec.flag"), "plain");
    kubectl.ok(&["scale", "fleet/argonauts", "--replicas=3"]);
    wait_for_field(&cluster, &kubectl, "fleet/argonauts", ".status.ships", "3");

    // The schema, a rule in CEL, and the operator's own webhook refuse wrong fleets.
    let refused = |spec: &str| create_fleet(&kubectl, "wrong", spec).expect_failure(1);
    assert!(refused("{ships: -1}").contains("should be greater than or equal to 0"));
    assert!(refused("{ships: 4, flag: black}").contains("a black flag suits small fleets only"));
    assert!(refused("{ships: 101}").contains("denied the request: a fleet has at most 100 ships"));

    // The other replica takes over from a leader that is gone.
    let (lease, holder) = ("lease/fleet-operator", ".spec.holderIdentity");
    let leader = field(&system, lease, holder);
    system.ok(&["delete", "pod", &leader, "--grace-period=0", "--force"]);
    // The process of a deleted pod runs until the node has killed it, and may still do its work until then.
    wait_for_field_where(&cluster, &system, lease, holder, |holder| holder != leader);
    kubectl.ok(&["scale", "fleet/argonauts", "--replicas=5"]);
    wait_for_field(&cluster, &kubectl, "fleet/argonauts", ".status.ships", "5");

    kubectl.ok(&["delete", "fleet/argonauts", TIMEOUT]);
    kubectl.ok(&["wait", "--for=delete", "configmap/argonauts-roster", TIMEOUT]);
}
