//! Tests of Linux containers.

use std::path::PathBuf;

use runtime_contract::{ContainerConfig, ContainerState, Limits, Mount, Runtime, RuntimeError};

use crate::node::{Node, TIMEOUT_MS, default_config, shell_config};

pub(crate) async fn a_container_logs_its_output_and_exits() {
    let mut node = Node::start().await;
    let image = node.pull("busybox").await;
    node.run_sandbox("pod").await;
    let id = node.start_container(shell_config("pod", &image, "echo out; echo err >&2; printf tail; exit 7")).await;
    let exit = node.wait_for_exit(&id).await;
    assert_eq!((exit.code, exit.signal, exit.reason.as_str()), (7, None, "Error"));
    assert!(exit.started_at > 0 && exit.finished_at >= exit.started_at);
    let log = node.read_log(&id).await;
    for entry in ["stdout F out\n", "stderr F err\n", "stdout P tail\n"] {
        assert!(log.contains(entry), "{entry:?} in {log:?}");
    }
    assert!(matches!(node.container(&id).await.state, ContainerState::Exited(_)));
    let entrypoint = node.start_container(ContainerConfig { attempt: 1, ..default_config("pod", &image) }).await;
    assert_eq!(node.wait_for_exit(&entrypoint).await.reason, "Completed");
}

pub(crate) async fn a_container_gets_its_environment_and_files() {
    let mut node = Node::start().await;
    let image = node.pull("busybox").await;
    node.run_sandbox("pod").await;
    let volume = tempfile::tempdir().unwrap();
    let script_text = "b=/bin/busybox; $b echo $FROM $ADDED $HOSTNAME; $b hostname; $b grep pod-host /etc/hosts; \
                 $b cat /etc/resolv.conf /etc/hostname; $b echo written > /data/file; $b printf bye > /dev/termination-log";
    let mut config = shell_config("pod", &image, script_text);
    config.env = vec![("ADDED".to_owned(), "pod".to_owned())];
    config.mounts = vec![Mount::new(volume.path(), "/data", false)];
    let id = node.start_container(config).await;
    let exit = node.wait_for_exit(&id).await;
    assert_eq!((exit.code, exit.message.as_str()), (0, "bye"));
    let log = node.read_log(&id).await.replace("stdout F ", "");
    assert_eq!(log, "image pod pod-host\npod-host\n192.0.2.2 pod-host\nnameserver 192.0.2.1\npod-host\n");
    assert_eq!(std::fs::read_to_string(volume.path().join("file")).unwrap(), "written\n");
}

pub(crate) async fn a_container_is_stopped_by_signal_and_then_killed() {
    let mut node = Node::start().await;
    let image = node.pull("busybox").await;
    node.run_sandbox("pod").await;
    let exits_on_sigterm = "trap 'exit 3' TERM; echo ready; while :; do /bin/busybox sleep 0.05; done";
    let id = node.start_container(shell_config("pod", &image, exits_on_sigterm)).await;
    node.wait_for_log(&id, "ready").await;
    node.runtime.stop_container(&id, TIMEOUT_MS).await.unwrap();
    assert_eq!(node.wait_for_exit(&id).await.code, 3);
    node.runtime.stop_container(&id, TIMEOUT_MS).await.unwrap();

    let ignores_sigterm = "trap '' TERM; echo ready; while :; do /bin/busybox sleep 0.05; done";
    let id = node.start_container(ContainerConfig { attempt: 1, ..shell_config("pod", &image, ignores_sigterm) }).await;
    node.wait_for_log(&id, "ready").await;
    node.runtime.stop_container(&id, 50).await.unwrap();
    let exit = node.wait_for_exit(&id).await;
    assert_eq!((exit.code, exit.signal, exit.oom_killed), (137, Some(9), false));
    node.runtime.remove_container(&id).await.unwrap();
    node.runtime.remove_container(&id).await.unwrap();
}

pub(crate) async fn exec_sync_returns_output_and_exit_code() {
    let node = Node::start().await;
    let image = node.pull("busybox").await;
    node.run_sandbox("pod").await;
    let id = node.start_container(shell_config("pod", &image, "exec /bin/busybox sleep 1000")).await;
    let run = |script: &'static str, timeout| {
        let command = ["/bin/busybox", "sh", "-c", script].map(str::to_owned);
        let runtime = node.runtime.clone();
        let id = id.clone();
        async move { runtime.exec_sync(&id, &command, timeout).await }
    };
    let outcome = run("echo $FROM; echo err >&2; exit 5", TIMEOUT_MS).await.unwrap();
    assert_eq!((outcome.code, String::from_utf8(outcome.output).unwrap().as_str()), (5, "image\nerr\n"));
    let long = run("/bin/busybox head -c 100000 /dev/zero", TIMEOUT_MS).await.unwrap();
    assert_eq!((long.code, long.output.len()), (0, 16 * 1024));
    let late = run("/bin/busybox sleep 1000", 200).await.unwrap_err();
    assert!(
        matches!(&late, RuntimeError::System { cause, .. } if cause.kind() == std::io::ErrorKind::TimedOut),
        "{late}"
    );
    let used = node.runtime.usage(&node.sandbox_config("pod").id).await.unwrap();
    let [container] = used.containers.as_slice() else { panic!("one container runs: {used:?}") };
    assert_eq!((&container.id, container.usage.oom_kills), (&id, 0), "{used:?}");
    let usage = container.usage;
    assert!(
        usage.pids > 0
            && usage.cpu_nanos > 0
            && usage.page_faults > 0
            && usage.memory_usage >= usage.memory_working_set,
        "{used:?}"
    );
    assert!(used.total.cpu_nanos >= usage.cpu_nanos && used.total.pids >= 1, "{used:?}");

    let pod = node.sandbox_config("pod").id;
    let times = node.runtime.cpu_times().await;
    assert!(matches!(&times[..], [(id, nanos)] if *id == pod && *nanos >= used.total.cpu_nanos), "{times:?}");
    node.runtime.stop_pod_sandbox(&pod).await.unwrap();
    assert_eq!(node.runtime.cpu_times().await, [], "a stopped pod would stay in the metrics");
}

pub(crate) async fn a_pod_can_share_its_processes() {
    let mut node = Node::start().await;
    let image = node.pull("busybox").await;
    let config = node.sandbox_config("pod");
    node.runtime.run_pod_sandbox(runtime_contract::SandboxConfig { share_processes: true, ..config }).await.unwrap();
    let first = node.start_container(shell_config("pod", &image, "exec /bin/busybox sleep 1234")).await;
    // A process has no command line for a moment while it executes another program.
    let list = "until /bin/busybox ps | /bin/busybox grep 'sleep 123[4]'; do /bin/busybox sleep 0.02; done";
    let other = ContainerConfig { name: "other".to_owned(), ..shell_config("pod", &image, list) };
    let second = node.start_container(other).await;
    assert_eq!(node.wait_for_exit(&second).await.code, 0);
    assert!(node.read_log(&second).await.contains("sleep 1234"));
    node.runtime.stop_pod_sandbox(&node.sandbox_config("pod").id).await.unwrap();
    assert_eq!(node.wait_for_exit(&first).await.signal, Some(9));
}

pub(crate) async fn a_container_beyond_its_memory_limit_is_killed() {
    let mut node = Node::start().await;
    let image = node.pull("busybox").await;
    node.run_sandbox("pod").await;
    let mut config = shell_config("pod", &image, "exec /bin/busybox dd if=/dev/zero of=/dev/null bs=200M count=1");
    config.limits = Limits { memory: Some(32 << 20), ..Limits::default() };
    let id = node.start_container(config).await;
    let exit = node.wait_for_exit(&id).await;
    assert_eq!((exit.code, exit.oom_killed, exit.reason.as_str()), (137, true, "OOMKilled"));
}

pub(crate) async fn a_failed_start_is_reported() {
    let mut node = Node::start().await;
    let image = node.pull("busybox").await;
    node.run_sandbox("pod").await;
    let config = ContainerConfig { command: vec!["/nowhere".to_owned()], ..default_config("pod", &image) };
    let id = node.runtime.create_container(config).await.unwrap();
    let error = node.runtime.start_container(&id).await.unwrap_err();
    assert!(
        matches!(&error, RuntimeError::Start { reason: "StartError", message } if message.contains("/nowhere")),
        "{error}"
    );
    let exit = node.wait_for_exit(&id).await;
    assert_eq!((exit.code, exit.reason.as_str(), exit.started_at), (128, "StartError", 0));
    let escape = ContainerConfig { name: "../escape".to_owned(), ..default_config("pod", &image) };
    assert!(matches!(node.runtime.create_container(escape).await, Err(RuntimeError::Invalid(_))));
    let missing = node.try_pull("absent").await.unwrap_err();
    assert!(missing.contains("not found in the registry"), "{missing}");
    assert!(!PathBuf::from("/escape").exists());
}
