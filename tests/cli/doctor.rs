//! `bireme doctor`, as root and as an ordinary user.

use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::process::{Command, Output};

use serde_json::Value;

const BIREME: &str = env!("CARGO_BIN_EXE_bireme");
/// Id of a user and group without files.
const USER: u32 = 61_111;

/// Runs `bireme doctor` with an empty data directory, as root or another user.
fn doctor(user: Option<u32>, arguments: &[&str]) -> Output {
    let data = tempfile::tempdir().unwrap();
    std::fs::set_permissions(data.path(), std::fs::Permissions::from_mode(0o777)).unwrap();
    let mut command = Command::new(BIREME);
    command.arg("doctor").arg("--data-dir").arg(data.path()).args(arguments);
    if let Some(user) = user {
        command.uid(user).gid(user);
    }
    let output = command.output().unwrap();
    assert_eq!(std::fs::read_dir(data.path()).unwrap().count(), 0, "it left files in the data directory");
    output
}

fn json(output: &Output) -> Value {
    serde_json::from_slice(&output.stdout).unwrap_or_else(|error| panic!("{error}: {output:?}"))
}

/// State of a check in the report.
fn state<'a>(report: &'a Value, name: &str) -> &'a str {
    let checks = report["checks"].as_array().unwrap();
    checks.iter().find(|check| check["name"] == name).and_then(|check| check["state"].as_str()).unwrap()
}

#[test]
fn root_on_this_machine_can_run_a_cluster() {
    let output = doctor(None, &["--listen", "127.0.0.1:0", "-o", "json"]);
    let report = json(&output);
    assert_eq!((output.status.code(), &report["canRun"]), (Some(0), &Value::Bool(true)), "{report:#}");
    for name in ["privileges", "overlayfs", "nftables", "seccomp", "WebAssembly", "port"] {
        assert_eq!(state(&report, name), "ok", "{name}: {report:#}");
    }
    assert!(["ok", "unchecked"].contains(&state(&report, "pod network")), "{report:#}");
}

#[test]
fn the_report_for_an_ordinary_user_lists_the_limits_without_root() {
    let output = doctor(Some(USER), &["--listen", "127.0.0.1:0"]);
    let text = String::from_utf8(output.stdout).unwrap();
    assert_eq!(output.status.code(), Some(0), "{text}");
    assert!(text.contains("limited   not root"), "{text}");
    assert!(text.contains("impact: only Wasm containers run"), "{text}");
    assert!(text.contains("only root can read the rules; not used without root"), "{text}");
    assert!(text.contains("fix:    run as root: sudo bireme up"), "{text}");
    assert!(text.ends_with("A cluster can run on this machine, with the limitations above.\n"), "{text}");
}

#[test]
fn a_port_in_use_fails_the_check_with_a_remedy() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let output = doctor(None, &["--listen", &address, "-o", "json"]);
    let report = json(&output);
    assert_eq!((output.status.code(), state(&report, "port")), (Some(1), "missing"));
    let text = String::from_utf8(doctor(None, &["--listen", &address]).stdout).unwrap();
    assert!(text.contains(&address) && text.contains("choose another port with --listen 127.0.0.1:0"), "{text}");
}

#[test]
fn a_read_only_data_directory_fails_the_check() {
    let output = Command::new(BIREME)
        .args(["doctor", "--listen", "127.0.0.1:0", "--data-dir", "/proc/1/none", "-o", "json"])
        .output()
        .unwrap();
    assert_eq!((output.status.code(), state(&json(&output), "disk writes")), (Some(1), "missing"));
}

#[test]
fn a_firewall_that_drops_packets_of_pods_is_found() {
    let data = tempfile::tempdir().unwrap();
    // Rules of their own network namespace, in the two places where the kernel keeps them.
    for (program, chain) in
        [("iptables-nft", "ip filter FORWARD"), ("iptables-legacy", "iptables-legacy filter FORWARD")]
    {
        let script = format!(
            "{program} -P FORWARD DROP && exec '{BIREME}' doctor --listen 127.0.0.1:0 --data-dir '{}' -o json",
            data.path().display()
        );
        let output = Command::new("unshare").args(["--net", "sh", "-c", &script]).output().unwrap();
        let report = json(&output);
        assert_eq!(state(&report, "firewall"), "limited", "{report:#}");
        assert!(report.to_string().contains(&format!("{chain} blocks connections between pods")), "{report:#}");
    }
}

#[test]
fn the_port_of_the_running_cluster_is_fine_but_that_of_another_program_is_not() {
    let fixture = crate::support::fixture::fixture();
    let kubeconfig = std::fs::read_to_string(fixture.cluster.kubeconfig()).unwrap();
    let own = kubeconfig.split("https://").nth(1).unwrap().split(['"', '\'', '\n']).next().unwrap();
    let other = TcpListener::bind("127.0.0.1:0").unwrap();

    for (address, expected) in [(own.to_owned(), "ok"), (other.local_addr().unwrap().to_string(), "missing")] {
        let mut command = Command::new(BIREME);
        command.args(["doctor", "-o", "json", "--listen", &address, "--data-dir"]).arg(fixture.cluster.data());
        let report = json(&command.output().unwrap());
        assert_eq!(state(&report, "port"), expected, "{report:#}");
    }
}
