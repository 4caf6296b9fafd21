//! Sharing of compiled code between nodes through a registry, so that an artifact is compiled once.

use std::fs;

use crate::support::cluster::Cluster;
use crate::support::debian_registry::DebianRegistry;
use crate::support::images::Images;
use crate::support::objects::{self, wait_for_field};
use crate::support::wait::LIMIT;

/// Starts a cluster that shares compiled code through a registry, with further settings.
fn start_node(registry: &DebianRegistry, settings: &str) -> Cluster {
    let repository = format!("{}/team/compiled", registry.address);
    Cluster::configured(|_| format!("compiledCode: {{repository: '{repository}', {settings}}}\n"))
}

/// Runs a component to its end, and waits for a message in the node's log.
fn run_and_check_log(cluster: &mut Cluster, image: &str, message: &str) {
    let kubectl = cluster.kubectl();
    objects::create(
        &kubectl,
        &objects::pod("once", &[&format!("{{name: app, image: '{image}'}}")], &["restartPolicy: Never"]),
    );
    wait_for_field(cluster, &kubectl, "pod/once", ".status.phase", "Succeeded");
    let log = cluster.data().join("node.log");
    cluster.wait_until(message, LIMIT, |_| fs::read_to_string(&log).unwrap().contains(message).then_some(()));
}

#[test]
fn compiled_code_of_a_node_is_loaded_by_nodes_that_trust_its_key() {
    let (images, registry) = (Images::serve(), DebianRegistry::open());
    let image = images.guest("hello-cli");
    let mut compiler = start_node(&registry, "publish: true");
    run_and_check_log(&mut compiler, &image, "compiled code is shared");
    let key = fs::read_to_string(compiler.data().join("node/runtime/compiled/signer.pub")).unwrap();
    run_and_check_log(
        &mut start_node(&registry, &format!("trustedKeys: ['{}']", key.trim())),
        &image,
        "compiled by another node",
    );
    // With another trusted key no shared code is loaded, and the pod runs all the same.
    let stranger = format!("trustedKeys: ['ed25519:{}']", "0".repeat(64));
    run_and_check_log(&mut start_node(&registry, &stranger), &image, "no trusted key signed this code");
}
