//! Backups and restores of volumes on one node. The steps are the functions in `docker/volume-backups.sh`.

use std::fs;
use std::process::{Command, Stdio};

use crate::docker::{run, search_path, start};
use crate::support::cluster::Cluster;
use crate::support::images::Images;
use crate::support::netns::Netns;
use crate::support::objects::{field, wait_for_field};
use crate::support::unused_port::unused_port;
use crate::support::wait::{self, LIMIT};
use crate::support::{BIREME, kernel, tool};
use crate::wasm::default_store::{self, Client};

fn run_steps(cluster: &mut Cluster, steps: &str) {
    let restic = tool("restic/bin/restic").display().to_string();
    run(cluster, &format!(". $SCENARIOS/volume-backups.sh; {steps}"), &[("RESTIC", &restic)]);
}

#[test]
fn claims_and_namespaces_are_restored_and_data_is_replaced_only_on_request() {
    run_steps(&mut start(|_| String::new()), "prepare; restore_claims");
}

#[test]
fn docker_volumes_are_restored_and_volumes_of_one_pod_are_from_one_moment() {
    run_steps(&mut start(|_| String::new()), "prepare; restore_docker_volumes; capture_one_moment");
}

#[test]
fn slow_hooks_and_sparse_files_do_not_hold_up_other_namespaces() {
    run_steps(&mut start(|_| String::new()), "prepare; isolate_namespaces");
}

#[test]
fn a_repository_and_a_prepared_cluster_of_release_0_2_0_still_open() {
    run_steps(&mut start(|_| String::new()), "prepare; open_released_files");
}

#[test]
fn a_node_that_was_killed_during_a_freeze_resumes_its_containers_and_runs_their_hooks() {
    let mut cluster = start(|_| String::new());
    // The hook changes so many files that the freeze is long enough to be noticed.
    let hooks =
        "backup.bireme.dev/before: 'cd /data; seq 20000 | xargs touch', backup.bireme.dev/after: 'touch /tmp/after'";
    run_steps(&mut cluster, &format!("prepare; claim data; workload app \"{hooks}\" 'sleep 9999' data"));
    let group =
        kernel::pod_cgroup(cluster.instance(), &field(&cluster.kubectl(), "pod/app-0", ".metadata.uid")).unwrap();

    let mut backup = Command::new(BIREME);
    backup.args(["backup", "repository", "--volumes", "--passphrase-file", "passphrase"]).env("PATH", search_path());
    backup.env("KUBECONFIG", cluster.kubeconfig()).current_dir(cluster.folder().join("client")).stderr(Stdio::null());
    let mut backup = backup.spawn().unwrap();

    let is_frozen = || {
        let containers =
            kernel::cgroup_folders(&group).into_iter().flat_map(|pod| fs::read_dir(pod).unwrap().flatten());
        let state =
            |container: fs::DirEntry| ["cgroup.freeze", "freezer.state"].map(|name| container.path().join(name));
        containers
            .flat_map(state)
            .any(|file| fs::read_to_string(file).is_ok_and(|it| matches!(it.trim(), "1" | "FROZEN")))
    };
    while !is_frozen() {
        assert!(backup.try_wait().unwrap().is_none(), "the backup ended without a freeze");
        std::thread::sleep(std::time::Duration::from_millis(2));
    }
    let agent = nix::unistd::Pid::from_raw(kernel::child(&cluster, "node-role").0);
    nix::sys::signal::kill(agent, nix::sys::signal::Signal::SIGKILL).unwrap();
    cluster.wait_for_exit();
    backup.kill().and_then(|()| backup.wait()).unwrap();

    cluster.restart();
    assert!(!is_frozen());
    run_steps(&mut cluster, "eventually after k exec app-0 -- ls /tmp/after");
}

#[test]
fn a_cluster_without_root_backs_up_its_default_store_on_a_schedule() {
    let images = Images::serve();
    let mut cluster = Cluster::start_as(61_113);
    let (kubectl, port) = (cluster.kubectl(), unused_port());
    kubectl.create(&default_store::pod("web", &images.guest("storage-http"), port, "restartPolicy: Never"));
    wait_for_field(&cluster, &kubectl, "pod/web", ".status.phase", "Running");
    let client = Client(Netns::of_thread(), port);
    assert_eq!(client.increment("127.0.0.1"), "1");

    let passphrase = cluster.folder().join("passphrase");
    fs::write(&passphrase, "correct horse battery").unwrap();
    cluster.stop();
    cluster.configure(&format!("backup: {{interval: 5s, volumes: true, passphraseFile: {}}}", passphrase.display()));
    cluster.restart();
    let metric = "bireme_backup_last_success_timestamp_seconds{destination=\"volumes\"} ";
    let has_succeeded = || {
        let metrics = kubectl.run(&["get", "--raw", "/metrics"]).stdout;
        metrics.lines().find_map(|line| line.strip_prefix(metric)).is_some_and(|time| time != "0").then_some(())
    };
    assert!(wait::poll(LIMIT, has_succeeded).is_some(), "{}", cluster.logs());
    cluster.stop();
    cluster.configure("");
    cluster.restart();

    assert_eq!(client.increment("127.0.0.1"), "2");
    let repository = cluster.data().join(format!("backups/bireme-{}", cluster.instance()));
    let mut restore = Command::new(BIREME);
    restore
        .args(["volume", "restore"])
        .arg(repository)
        .args(["--all", "--overwrite", "--passphrase-file"])
        .arg(passphrase);
    let restored = restore.env("KUBECONFIG", cluster.kubeconfig()).output().unwrap();
    assert!(restored.status.success(), "{restored:?}");
    assert_eq!(client.increment("127.0.0.1"), "2");
}

mod extended {
    use super::{run_steps, start};

    #[test]
    fn a_pinned_pod_is_restored_and_a_repeated_restore_ignores_a_backup_of_its_own_leftovers() {
        run_steps(&mut start(|_| String::new()), "prepare; restore_pinned_pod; continue_with_the_same_backup");
    }
}
