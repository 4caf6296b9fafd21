//! Requests to the runtime, and the meaning of its responses.

use runtime_contract::Security;
use serde_json::{Value, json};

use super::*;

/// Minimal container configuration, changed by these settings.
fn config(settings: &Value) -> contract::ContainerConfig {
    let limits = json!({"cpu_request_milli": null, "cpu_limit_milli": null, "memory": null, "pids": null});
    let mut config = json!({
        "sandbox": "u", "name": "app", "attempt": 2, "image": "r/i@sha256:1", "kind": null, "command": [], "args": [],
        "working_dir": null, "env": [["A", "b"]], "mounts": [], "limits": limits, "security": Security::default(),
        "oom_score_adj": 999, "stdin": false, "tty": false, "termination_message_path": "/dev/termination-log",
        "wasm": contract::WasmConfig::default(),
    });
    let changes = settings.as_object().unwrap().clone();
    config.as_object_mut().unwrap().extend(changes);
    serde_json::from_value(config).unwrap()
}

fn pod(netns: Option<&str>) -> SandboxConfig {
    let limits = Limits::default();
    serde_json::from_value(json!({
        "id": "u", "namespace": "ns", "name": "pod", "hostname": "pod", "netns": netns, "addresses": [],
        "limits": limits, "log_dir": "/logs", "resolv_conf": "nameserver 10.0.0.10\n", "hosts": "", "sysctls": {},
        "share_processes": false, "host_pid": false, "host_ipc": false,
    }))
    .unwrap()
}

fn request_for(config: &contract::ContainerConfig, image_user: Option<&str>) -> ContainerConfig {
    let hosts = Path::new("/run/hosts");
    let termination = Path::new("/run/message");
    let sandbox = &pod(Some("/ns"));
    let image_user = image_user.map(str::to_owned);
    to_cri(&ContainerInputs { config, sandbox, node: "bireme-x", hosts, termination, image_user }).unwrap()
}

#[test]
fn a_container_has_the_kubelets_labels_and_mounts() {
    let settings = json!({"mounts": [Mount::new("/volume", "/etc/hosts", true)]});
    let request = request_for(&config(&settings), None);
    let labels = ["io.kubernetes.container.name", "io.kubernetes.pod.name", "io.kubernetes.pod.uid"];
    assert_eq!(labels.map(|label| request.labels[label].as_str()), ["app", "pod", "u"]);
    assert_eq!(request.log_path, "app/2.log");
    let mounts: Vec<_> =
        request.mounts.iter().map(|mount| (mount.host_path.as_str(), mount.container_path.as_str())).collect();
    assert_eq!(
        mounts,
        [("/run/message", "/dev/termination-log"), ("/volume", "/etc/hosts")],
        "the pod's own mount replaces the default one"
    );
    assert_eq!(metadata::read_container(&request.annotations).unwrap().image, "r/i@sha256:1");
    assert_eq!(
        request.linux.unwrap().resources.unwrap().cpu_shares,
        2,
        "a container without a CPU request has the least weight"
    );
}

#[test]
fn a_group_is_combined_with_the_images_user() {
    let group = config(&json!({"security": Security { group: Some(7), ..Security::default() }}));
    let context = |user| request_for(&group, user).linux.unwrap().security_context.unwrap();
    let numbered = context(Some("5:6"));
    assert_eq!((numbered.run_as_user.unwrap().value, numbered.run_as_group.unwrap().value), (5, 7));
    let named = context(Some("web"));
    assert_eq!((named.run_as_user, named.run_as_username.as_str()), (None, "web"));
}

#[test]
fn settings_that_cri_cannot_express_are_refused_by_name() {
    let check = |settings: Value, info: RuntimeInfo, expected: Option<&str>| {
        let unsupported = unsupported_feature(&config(&settings), &info);
        match expected {
            Some(text) => assert!(unsupported.as_ref().unwrap().contains(text), "{unsupported:?}"),
            None => assert_eq!(unsupported, None),
        }
    };
    let full_support = || RuntimeInfo { recursive_read_only: true, strict_groups: true, ..RuntimeInfo::default() };
    let recursive = json!({"mounts": [Mount { recursive: true, ..Mount::new("/a", "/a", true) }]});
    check(recursive.clone(), RuntimeInfo::default(), Some("recursiveReadOnly"));
    check(recursive, full_support(), None);
    let strict = json!({"security": Security { strict_groups: true, ..Security::default() }});
    check(strict.clone(), RuntimeInfo::default(), Some("supplementalGroupsPolicy"));
    check(strict, full_support(), None);
    check(json!({"stop_signal": "SIGUSR1"}), full_support(), Some("lifecycle.stopSignal"));
    check(json!({"kind": "wasm"}), full_support(), Some("runtimeClassName"));
}

#[test]
fn new_limits_remove_old_ones() {
    let lifted = resource_update(&Limits { cpu_limit_milli: Some(500), ..Limits::default() });
    assert_eq!((lifted.cpu_quota, lifted.memory_limit_in_bytes, lifted.cpu_shares), (50_000, -1, 2));
}

#[test]
fn an_exited_container_keeps_its_termination_message() {
    let status = |reason: &str, code: i32| ContainerStatus {
        state: ContainerState::ContainerExited.into(),
        exit_code: code,
        reason: reason.to_owned(),
        message: "the runtime's".to_owned(),
        ..ContainerStatus::default()
    };
    let check = |status: &ContainerStatus, message: &str, expected: (&str, &str, bool)| {
        let contract::ContainerState::Exited(exit) = container_state(status, 0, message) else { panic!("it runs") };
        assert_eq!((exit.reason.as_str(), exit.message.as_str(), exit.oom_killed), expected);
    };
    check(&status("Error", 3), "its own", ("Error", "its own", false));
    check(&status("", 0), "", ("Completed", "the runtime's", false));
    check(&status("OOMKilled", 137), "", ("OOMKilled", "the runtime's", true));
    let contract::ContainerState::Exited(exit) = lost_container_state(&contract::ContainerState::Created, 9) else {
        panic!("it runs")
    };
    assert_eq!((exit.code, exit.finished_at), (137, 9));
}
