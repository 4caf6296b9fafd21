//! Tests of the files that Wasm containers see.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use runtime_contract::{ContainerConfig, Mount, Runtime, SandboxConfig, Security};

use crate::node::{Node, default_config, wait_until};

/// Creates a directory with files beside the node's, which everybody may write.
fn volume(node: &Node, name: &str, files: &[&str]) -> PathBuf {
    let volume = node.config.run.with_file_name(name);
    std::fs::create_dir(&volume).unwrap();
    std::fs::set_permissions(&volume, Permissions::from_mode(0o777)).unwrap();
    for file in files {
        std::fs::write(volume.join(file), format!("{name}/{file}")).unwrap();
        std::fs::set_permissions(volume.join(file), Permissions::from_mode(0o666)).unwrap();
    }
    volume
}

/// Runs `hello-cli` with these arguments, and returns what it says about files.
async fn run(node: &mut Node, config: ContainerConfig, arguments: &[&str]) -> Vec<String> {
    let args = arguments.iter().map(|argument| (*argument).to_owned()).collect();
    let container = node.start_container(ContainerConfig { args, ..config }).await;
    let exit = node.wait_for_exit(&container).await;
    assert_eq!(exit.code, 0, "{}", exit.message);
    let log = node.read_log(&container).await;
    let lines = log.lines().map(|line| line.trim_start_matches("stdout F ").to_owned());
    let message = (!exit.message.is_empty()).then(|| format!("termination message: {}", exit.message));
    lines
        .filter(|line| !line.starts_with("arguments: ") && !line.starts_with("environment: HOSTNAME"))
        .chain(message)
        .collect()
}

/// Runs a pod with its own worker, and a dense one.
async fn run_pods(node: &Node) -> [&'static str; 2] {
    node.run_sandbox("own").await;
    let dense = SandboxConfig { dense: true, ..node.sandbox_config("dense") };
    node.runtime.run_pod_sandbox(dense).await.unwrap();
    ["own", "dense"]
}

pub(crate) async fn a_guest_sees_its_images_files_and_volumes_in_them() {
    let mut node = Node::start().await;
    let image = node.pull("wasm-files").await;
    let volume = volume(&node, "volume", &["app.yaml", "greeting"]);
    for pod in run_pods(&node).await {
        let mounts = vec![
            Mount::new(volume.join("app.yaml"), "/etc/app/app.yaml", true),
            Mount::new(&volume, "/srv/data", false),
        ];
        let config = ContainerConfig { mounts, ..default_config(pod, &image) };
        let arguments = [
            "cat=/greeting.txt",
            "cat=/gone.txt",
            "cat=/etc/app/default.yaml",
            "cat=/etc/app/app.yaml",
            "cat=/srv/data/greeting",
            "cat=/etc/hostname",
            "cat=/../../proc/self/environ",
            "write=/etc/app/app.yaml",
            "write=/etc/app/default.yaml",
            "write=/etc/app/new.yaml",
        ];
        let expected = [
            "environment: PWD=/srv",
            "file: upper",
            "file: no-entry",
            "file: lower",
            "file: volume/app.yaml",
            "file: volume/greeting",
            "file: pod-host",
            "file: not-permitted",
            // WASI's code for the kernel's EROFS.
            "write: io",
            "write: 20 bytes",
            "write: 20 bytes",
        ];
        assert_eq!(run(&mut node, config.clone(), &arguments).await, expected, "{pod}");

        // The next container has the image's files again, and can only write in volumes, also those of the image.
        let security = Security { read_only_root: true, ..Security::default() };
        let read_only = ContainerConfig { attempt: 1, security, ..config };
        let arguments = [
            "cat=/etc/app/default.yaml",
            "write=/etc/app/default.yaml",
            &format!("write=/srv/data/{pod}"),
            "write=/var/state/new",
            "write=/dev/termination-log",
        ];
        let expected = [
            "environment: PWD=/srv",
            "file: lower",
            "write: not-permitted",
            "write: 20 bytes",
            "write: 20 bytes",
            "write: 20 bytes",
            "termination message: written by the guest",
        ];
        assert_eq!(run(&mut node, read_only, &arguments).await, expected, "{pod}");
    }
}

pub(crate) async fn single_files_and_nested_volumes_need_no_files_in_the_image() {
    let mut node = Node::start().await;
    let image = node.pull("hello-cli").await;
    let outer = volume(&node, "outer", &["one"]);
    let inner = volume(&node, "inner", &["two"]);
    for pod in run_pods(&node).await {
        let file = Mount::new(outer.join("one"), "/etc/app/one", true);
        let config = ContainerConfig { mounts: vec![file], ..default_config(pod, &image) };
        let found = run(&mut node, config.clone(), &["cat=/etc/app/one", "cat=/etc/passwd"]).await;
        assert_eq!(found, ["file: outer/one", "file: no-entry"], "{pod}");

        // A read-only volume gets no mount point, so the inner one is only a directory of its own.
        for (attempt, read_only) in [(1, true), (2, false)] {
            let mounts = vec![Mount::new(&inner, "/data/inner", true), Mount::new(&outer, "/data", read_only)];
            let config = ContainerConfig { mounts, attempt, ..config.clone() };
            let found = run(&mut node, config, &["cat=/data/one", "cat=/data/inner/two"]).await;
            assert_eq!(found, ["file: outer/one", "file: inner/two"], "{pod}");
        }
        let mounts = vec![Mount::new(&inner, "/inner", true), Mount::new(&outer, "/", true)];
        let config = ContainerConfig { mounts, attempt: 3, ..config };
        assert_eq!(
            run(&mut node, config, &["cat=/one", "cat=/inner/two"]).await,
            ["file: outer/one", "file: inner/two"]
        );
    }
    // A link in a volume leads a mount to a directory of the container, not of the node.
    std::os::unix::fs::symlink("/etc", outer.join("away")).unwrap();
    let mounts =
        vec![Mount::new(&outer, "/data", false), Mount::new(inner.join("two"), "/data/away/bireme-two", false)];
    let config = ContainerConfig { mounts, attempt: 4, ..default_config("own", &image) };
    assert_eq!(run(&mut node, config, &["cat=/etc/bireme-two"]).await, ["file: inner/two"]);
    assert!(!Path::new("/etc/bireme-two").exists());
    assert!(!outer.join("etc").exists(), "the pod's own files are not put into a volume");
}

pub(crate) async fn a_guest_has_a_writable_tmp() {
    const ARGUMENTS: [&str; 3] = ["cat=/tmp/file", "write=/tmp/file", "cat=/tmp/file"];
    let mut node = Node::start().await;
    let plain = node.pull("hello-cli").await;
    let with_files = node.pull("wasm-files").await;
    let own = volume(&node, "own-tmp", &["file"]);
    for pod in run_pods(&node).await {
        // Each container starts with an empty directory.
        for (attempt, image) in [(0, &plain), (1, &plain), (2, &with_files)] {
            let found = run(&mut node, ContainerConfig { attempt, ..default_config(pod, image) }, &ARGUMENTS).await;
            let found: Vec<&String> = found.iter().filter(|line| !line.starts_with("environment: ")).collect();
            assert_eq!(found, ["file: no-entry", "write: 20 bytes", "file: written by the guest"], "{pod} {attempt}");
        }

        let security = Security { read_only_root: true, ..Security::default() };
        let read_only = ContainerConfig { attempt: 3, security, ..default_config(pod, &plain) };
        assert_eq!(run(&mut node, read_only, &ARGUMENTS[..1]).await, ["file: no directory holds /tmp/file"], "{pod}");

        let mounts = vec![Mount::new(&own, "/tmp", true)];
        let mounted = ContainerConfig { attempt: 4, mounts, ..default_config(pod, &plain) };
        assert_eq!(run(&mut node, mounted, &ARGUMENTS[..1]).await, ["file: own-tmp/file"], "{pod}");

        let args = vec![ARGUMENTS[1].to_owned()];
        let container = node.start_container(ContainerConfig { attempt: 5, args, ..default_config(pod, &plain) }).await;
        node.wait_for_exit(&container).await;
        let usage = node.runtime.disk_usage(&container).await.unwrap();
        assert_eq!(usage.writable.inodes, 1, "the file counts as ephemeral storage in {pod}");
    }
}

pub(crate) async fn images_of_an_earlier_release_get_their_files() {
    let mut node = Node::start().await;
    let image = node.pull("wasm-files").await;
    let index = node.config.state.join("images/index.json");
    let current = std::fs::read_to_string(&index).unwrap();
    let (before, rest) = current.split_once(",\"layers\":[").unwrap();
    let earlier = format!("{before}{}", rest.split_once(']').unwrap().1);
    let path = index.clone();
    node.restart(async move { std::fs::write(path, earlier).unwrap() }).await;
    wait_until("files of the image", || std::fs::read_to_string(&index).unwrap() == current).await;
    node.run_sandbox("pod").await;
    let found = run(&mut node, default_config("pod", &image), &["cat=/greeting.txt"]).await;
    assert_eq!(found, ["environment: PWD=/srv", "file: upper"]);
}
