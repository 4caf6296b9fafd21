//! Wasm guests and HTTP clients that exhaust resources: limits hold, the status names them, and neighbours and the node are not
//! affected. Dropping the cluster checks that nothing is left.

mod command;
mod guests;
mod http;
mod layers;

use crate::support;
use std::sync::Arc;

use crate::support::cluster::Cluster;
use crate::support::fixture::Shared;
use crate::support::images::Images;
use crate::support::kubectl::Kubectl;
use crate::support::objects::{self, TIMEOUT, field};

/// A cluster with a healthy pod that serves HTTP.
#[derive(Debug)]
struct Fixture {
    // Dropped before the registry that it pulls from.
    cluster: Cluster,
    images: Images,
    /// Reference of the guest `http-cases`.
    server_image: String,
    /// Address of the healthy pod.
    neighbour: String,
}

fn fixture() -> Arc<Fixture> {
    static FIXTURE: Shared<Fixture> = Shared::new();
    FIXTURE.get(|| {
        let images = Images::serve();
        let server_image = images.guest("http-cases");
        let cluster = Cluster::start();
        let mut fixture = Fixture { cluster, images, server_image, neighbour: String::new() };
        fixture.neighbour = fixture.serve("neighbour", "");
        fixture
    })
}

impl Fixture {
    fn kubectl(&self) -> Kubectl {
        self.cluster.kubectl()
    }

    /// Creates a pod of one container.
    fn create(&self, name: &str, image: &str, container: &str, fields: &[&str]) {
        let container = format!("{{name: main, image: '{image}', {container}}}");
        objects::create(&self.kubectl(), &objects::pod(name, &[&container], fields));
    }

    /// Creates a pod that serves `http-cases`, and returns its address.
    fn serve(&self, name: &str, container: &str) -> String {
        self.create(name, &self.server_image, &format!("ports: [{{containerPort: 80}}], {container}"), &[]);
        self.kubectl().ok(&["wait", "--for=condition=Ready", &format!("pod/{name}"), TIMEOUT]);
        field(&self.kubectl(), &format!("pod/{name}"), ".status.podIP")
    }

    #[track_caller]
    fn wait_for_field(&self, name: &str, path: &str, value: &str) {
        objects::wait_for_field(&self.cluster, &self.kubectl(), &format!("pod/{name}"), path, value);
    }

    #[track_caller]
    fn delete(&self, name: &str) {
        self.kubectl().ok(&["delete", "pod", name, TIMEOUT]);
    }

    /// Asserts that the neighbour and the node are healthy.
    #[track_caller]
    fn check_health(&self) {
        let response = support::http::get(&self.neighbour, 80, "/neighbour");
        assert!(response.starts_with("HTTP/1.1 200") && response.contains("/neighbour"), "{response}");
        assert_eq!(
            field(&self.kubectl(), "pod/neighbour", ".status.containerStatuses[0]['ready','restartCount']"),
            "true 0"
        );
        let conditions = ".status.conditions[?(@.status==\"True\")].type";
        assert_eq!(field(&self.kubectl(), "node/node", conditions), "Ready");
    }
}
