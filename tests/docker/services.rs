//! Docker's services and stacks on two nodes, driven by the real `docker`. The scenario is `docker/services.sh`.

use std::process::Command;

use nix::sched::{CloneFlags, unshare};

use crate::docker::search_path;
use crate::support::netns::Netns;
use crate::support::{BIREME, kubectl, repository};

#[test]
fn a_stack_runs_on_all_nodes_and_follows_its_updates() {
    unshare(CloneFlags::CLONE_NEWNET).unwrap();
    Netns::of_thread().run("ip link set lo up");
    let folder = tempfile::tempdir().unwrap();

    let script = ". \"$SCENARIOS/prelude.sh\"; . \"$SCENARIOS/services.sh\"";
    let mut ci = Command::new(BIREME);
    ci.args(["ci", "--docker", "--nodes", "2", "--", "bash", "-c", script]).current_dir(&folder);
    ci.env("PATH", search_path()).env("DOCKER_CONFIG", folder.path());
    let output = ci.env("SCENARIOS", repository("tests/docker")).env("KUBECTL", kubectl::program()).output().unwrap();

    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
