//! The suite `rootless`, in which the clusters of ordinary tests belong to an unprivileged user.
//!
//! The tests themselves remain root, and enter the node's network namespace. From there they reach pods, and the node
//! reaches their registries, as on a node with root. `rootless-machine.sh` creates the user.

use std::cell::RefCell;
use std::fs::{self, File};
use std::path::Path;

use nix::sched::{CloneFlags, setns};

thread_local! {
    /// Ports of the registries that this test has started outside the node's namespace.
    static HOST_PORTS: RefCell<Vec<u16>> = RefCell::default();
}

/// Records the port of a registry, which a later node can reach only with permission if it is on the host.
pub(crate) fn add_registry(port: u16) {
    let namespace = |task| fs::read_link(format!("/proc/{task}/ns/net")).unwrap();
    if user().is_some() && namespace("thread-self") == namespace("self") {
        HOST_PORTS.with_borrow_mut(|ports| ports.push(port));
    }
}

/// Returns the flags of `bireme up` in this suite.
pub(crate) fn flags() -> Vec<String> {
    let allowed = HOST_PORTS.with_borrow(Clone::clone).into_iter().map(|port| format!("--allow-host-port={port}"));
    allowed.chain(["--rootless".to_owned()]).collect()
}

/// Returns the ID of the user, if this is a run of that suite.
pub(crate) fn user() -> Option<u32> {
    Some(std::env::var("ROOTLESS_USER").ok()?.parse().unwrap())
}

/// Returns the directory in `/proc` of the process that holds the namespaces of a rootless node.
pub(crate) fn holder(data: &Path) -> String {
    let record: serde_json::Value =
        serde_json::from_slice(&fs::read(data.join("run/namespaces.json")).unwrap()).unwrap();
    format!("/proc/{}", record["body"]["holder"]["pid"])
}

/// Moves the calling thread into the network namespace of a node.
pub(crate) fn enter_node(data: &Path) {
    enter(&holder(data));
}

/// Moves the calling thread into the network namespace of the machine.
pub(crate) fn enter_host() {
    enter("/proc/self");
}

fn enter(process: &str) {
    setns(File::open(format!("{process}/ns/net")).unwrap(), CloneFlags::CLONE_NEWNET).unwrap();
}
