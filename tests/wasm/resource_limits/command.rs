//! Wasm commands that exhaust resources.

use std::time::Duration;

use super::guests::{self, HOST_RESOURCES, hoarder};
use super::{Fixture, fixture};
use crate::support::cluster::Cluster;
use crate::support::images::Images;
use crate::support::kernel;
use crate::support::objects::{self, field};
use crate::support::wait::{self, LIMIT};

const NEVER: &str = "restartPolicy: Never";
const TERMINATED: &str = ".status.containerStatuses[0].state.terminated";
const WAITING: &str = ".status.containerStatuses[0].state.waiting";

/// Runs a guest to its end, and checks the reason and exit code, the message, and the neighbour's health.
#[track_caller]
fn check(fixture: &Fixture, name: &str, text: &str, container: &str, fields: &[&str], expected: &str, words: &str) {
    let image = guests::publish(&fixture.images, name, text);
    let fields: Vec<&str> = fields.iter().copied().chain([NEVER]).collect();
    fixture.create(name, &image, container, &fields);
    fixture.wait_for_field(name, &format!("{TERMINATED}['reason','exitCode']"), expected);
    let message = field(&fixture.kubectl(), &format!("pod/{name}"), &format!("{TERMINATED}.message"));
    assert!(message.contains(words), "{name}: {message}");
    fixture.check_health();
    fixture.delete(name);
}

#[test]
fn a_compile_bomb_is_stopped_while_other_images_are_pulled() {
    let fixture = fixture();
    let image = guests::publish(&fixture.images, "bomb", &guests::compile_bomb());
    fixture.create("bomb", &image, "", &[NEVER]);
    let compiling = format!("Waiting for the Wasm compiler to compile image \"{image}\"");
    wait::until_ok(|| {
        let description = fixture.kubectl().ok(&["describe", "pod", "bomb"]);
        if description.contains(&compiling) { Ok(()) } else { Err(description) }
    });
    let small = guests::publish(&fixture.images, "small", "(module $small (func (export \"_start\")))");
    fixture.create("small", &small, "", &[NEVER]);
    fixture.wait_for_field("small", ".status.phase", "Succeeded");
    fixture.check_health();
    fixture.wait_for_field("bomb", &format!("{WAITING}.reason"), "ImagePullBackOff");
    let message = field(&fixture.kubectl(), "pod/bomb", &format!("{WAITING}.message"));
    let limits = ["of memory and was stopped", "of CPU time and was stopped"];
    assert!(limits.iter().any(|limit| message.contains(limit)), "{message}");
    assert!(message.contains("simplify the largest functions"), "{message}");
    fixture.check_health();
    fixture.delete("bomb");
    fixture.delete("small");
}

/// Number of unfinished files of compiled code.
fn unfinished_files(cluster: &Cluster) -> usize {
    let files = std::fs::read_dir(cluster.data().join("node/runtime/compiled")).unwrap();
    files.filter(|file| file.as_ref().unwrap().file_name().to_string_lossy().starts_with("scratch-")).count()
}

#[test]
fn a_node_that_is_killed_during_compilation_compiles_again() {
    let images = Images::serve();
    let image = guests::publish(&images, "slow", &guests::slow_to_compile());
    let mut cluster = Cluster::start();
    let kubectl = cluster.kubectl();
    objects::create(&kubectl, &objects::pod("slow", &[&format!("{{name: main, image: '{image}'}}")], &[NEVER]));
    cluster.wait_until("the node compiles the guest", LIMIT, |cluster| (unfinished_files(cluster) > 0).then_some(()));
    cluster.kill();
    cluster.restart();
    objects::wait_for_field(&cluster, &cluster.kubectl(), "pod/slow", ".status.phase", "Succeeded");
    cluster.wait_until("unfinished files are removed", LIMIT, |cluster| (unfinished_files(cluster) == 0).then_some(()));
}

#[test]
fn an_endless_start_function_is_stopped_with_its_pod() {
    let fixture = fixture();
    let image = guests::publish(&fixture.images, "endless", guests::ENDLESS_START);
    fixture.create("endless", &image, "resources: {limits: {cpu: 200m}}", &[NEVER]);
    fixture.wait_for_field("endless", ".status.phase", "Running");
    fixture.check_health();
    let id = field(&fixture.kubectl(), "pod/endless", ".metadata.uid");
    let group = kernel::pod_cgroup(fixture.cluster.instance(), &id).unwrap();
    let begin = std::time::Instant::now();
    fixture.delete("endless");
    assert!(begin.elapsed() < Duration::from_secs(30), "the deletion took {:?}", begin.elapsed());
    assert!(kernel::processes(&group).is_empty());
}

#[test]
fn endless_recursion_traps() {
    let words = "wasm trap: call stack exhausted\n";
    check(&fixture(), "deep", guests::RECURSION, "", &[], "WasmTrap 134", words);
}

#[test]
fn a_table_grows_up_to_its_limit() {
    // 16 times 625,000 elements make the limit of ten million.
    check(&fixture(), "table", guests::TABLE, "", &[], "Error 16", "");
}

#[test]
fn logs_are_limited_in_size() {
    let fixture = fixture();
    let image = guests::publish(&fixture.images, "flood", guests::FLOOD);
    fixture.create("flood", &image, "", &[NEVER]);
    // It may have ended before its phase is read.
    let has_started = |phase: &str| matches!(phase, "Running" | "Failed");
    objects::wait_for_field_where(&fixture.cluster, &fixture.kubectl(), "pod/flood", ".status.phase", has_started);
    fixture.check_health();
    fixture.wait_for_field("flood", &format!("{TERMINATED}.exitCode"), "5");
    let tail = fixture.kubectl().ok(&["logs", "flood", "--tail", "1"]);
    assert!(tail.starts_with("xxx"), "{}", tail.len());
    let size = log_size(&fixture, "flood");
    assert!(size < 55 << 20, "expected at most five files of 10 MiB, not {size} bytes");
    fixture.check_health();
    fixture.delete("flood");
}

/// Total size of a pod's logs, in bytes.
fn log_size(fixture: &Fixture, name: &str) -> u64 {
    let id = field(&fixture.kubectl(), &format!("pod/{name}"), ".metadata.uid");
    let output = std::process::Command::new("find")
        .arg(fixture.cluster.data())
        .args(["-path", &format!("*{id}*"), "-name", "*.log*"])
        .args(["-printf", "%s\\n"])
        .output()
        .unwrap();
    let sizes = String::from_utf8(output.stdout).unwrap();
    assert!(!sizes.is_empty(), "no logs are found");
    sizes.lines().map(|size| size.parse::<u64>().unwrap()).sum()
}

#[test]
fn resources_of_the_host_are_limited_for_each_guest() {
    let fixture = fixture();
    for (kind, function) in &HOST_RESOURCES {
        let words = "the guest holds 10000 files, streams, sockets, pollables and requests";
        check(&fixture, &format!("hoards-{kind}"), &hoarder(function), "", &[], "WasmTrap 134", words);
    }
    // A module reaches the limit of descriptors, which preview 1 reports as `io`.
    let volume = "volumes: [{name: v, emptyDir: {}}]";
    let mount = "volumeMounts: [{name: v, mountPath: /v}]";
    check(&fixture, "hoards-files", guests::DESCRIPTORS, mount, &[volume], "Error 29", "");
    objects::wait_for_field(&fixture.cluster, &fixture.kubectl(), "node/node", ".spec.taints", "");
}
