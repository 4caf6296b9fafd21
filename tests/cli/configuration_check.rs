//! `--check`, and what an invalid configuration or a replaced binary does to a cluster that runs.

use std::fs;
use std::net::TcpListener;
use std::os::unix::net::{UnixDatagram, UnixListener};
use std::path::Path;
use std::process::Command;

use nix::sys::signal::{Signal, kill};

use crate::support::cluster::Cluster;
use crate::support::images::Images;
use crate::support::objects::{self, TIMEOUT};
use crate::support::wait::LIMIT;
use crate::support::{BIREME, kernel};

/// A command of the binary in a directory, with these settings in its configuration file.
fn bireme(folder: &Path, arguments: &str, settings: &str) -> Command {
    fs::write(folder.join("next.yaml"), format!("apiVersion: bireme.dev/v1alpha1\nkind: UpConfiguration\n{settings}"))
        .unwrap();
    let mut command = Command::new("timeout");
    command.args(["--kill-after=5", &LIMIT.as_secs().to_string(), BIREME]).args(arguments.split(' '));
    command.args(["--config", "next.yaml"]).current_dir(folder);
    command
}

/// Asserts the exit code of a command, and a part of its output.
#[track_caller]
fn expect(mut command: Command, code: i32, text: &str) {
    let output = command.output().unwrap();
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.code() == Some(code) && printed.contains(text), "expected {text:?}: {printed}");
}

/// Starts a pod, and returns the ID and restart count of its container.
fn start_pod(cluster: &Cluster, name: &str, image: &str) -> String {
    cluster.kubectl().create(&format!(
        "{{apiVersion: v1, kind: Pod, metadata: {{name: {name}}}, spec: {{terminationGracePeriodSeconds: 0, containers: \
         [{{name: main, image: '{image}', args: [sh, -c, 'sleep 100000']}}]}}}}"
    ));
    cluster.kubectl().ok(&["wait", "--for=condition=Ready", &format!("pod/{name}"), TIMEOUT]);
    container(cluster, name)
}

fn container(cluster: &Cluster, pod: &str) -> String {
    objects::field(
        &cluster.kubectl(),
        &format!("pod/{pod}"),
        ".status.containerStatuses[0]['containerID','restartCount']",
    )
}

#[test]
fn a_check_creates_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let check = |command: &str| bireme(folder, &format!("{command} --check"), "dataDir: data\nlisten: 127.0.0.1:0");
    expect(check("up"), 0, "data has no cluster yet");
    expect(check("server --cluster-init"), 0, "is valid");
    expect(check("server"), 1, "pass --cluster-init");
    expect(check("node"), 1, "has not joined a cluster");
    expect(check("node --join 127.0.0.1:1"), 1, "a token is required");
    expect(check("server --join 127.0.0.1:1 --token wrong"), 1, "invalid join token");

    let mut by_variable = bireme(folder, "up --ephemeral", "");
    by_variable.env("BIREME_CHECK", "true").env("TMPDIR", folder);
    expect(by_variable, 0, "is valid");
    assert_eq!(fs::read_dir(folder).unwrap().count(), 1);
}

#[test]
fn an_invalid_configuration_is_found_and_stops_no_pod() {
    const OWN: &str = "encryption: {keyFile: key}\ndocker: {socket: docker.sock}";
    let images = Images::serve();
    let mut cluster = Cluster::configured(|folder| {
        fs::write(folder.join("key"), format!("{}=\n", "A".repeat(43))).unwrap();
        format!("encryption: {{keyFile: {0}/key}}\ndocker: {{socket: {0}/docker.sock}}", folder.display())
    });
    let before = start_pod(&cluster, "lasting", &images.busybox());
    let folder = cluster.folder().to_owned();
    let server = cluster.kubectl().ok(&["config", "view", "-o", "jsonpath={.clusters[0].cluster.server}"]);
    let (listen, data) = (server.trim_start_matches("https://"), cluster.data());
    let up = |flags: &str, settings: &str| {
        bireme(&folder, &format!("up --node-name node --data-dir {} {flags}", data.display()), settings)
    };
    let check = |settings: &str| up(&format!("--check --listen {listen}"), settings);

    // The cluster's own port and socket are no obstacle.
    expect(check(OWN), 0, "is valid for the cluster in");
    expect(check(""), 1, "no key is given");

    let (port, _socket) =
        (TcpListener::bind("127.0.0.1:0").unwrap(), UnixListener::bind(folder.join("taken")).unwrap());
    let taken = port.local_addr().unwrap();
    let pem = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
    fs::write(folder.join("bad.pem"), pem).unwrap();
    fs::write(folder.join("policy"), "{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: None}]}").unwrap();
    fs::write(
        folder.join("hook"),
        "clusters: [{name: a, cluster: {server: 'https://localhost', certificate-authority: key}}]",
    )
    .unwrap();
    fs::write(folder.join("cpu_manager_state"), "").unwrap();
    let issuer = "issuer: {url: 'https://localhost', audiences: [a], certificateAuthority: none}";
    let with_key = |settings: &str| format!("encryption: {{keyFile: key}}\n{settings}");
    for (settings, error) in [
        ("lisen: 1", "unknown field `lisen`"),
        ("network: {podCIDRs: [10.1.0.0/16], serviceCIDRs: [10.2.0.0/16]}", "cannot be changed"),
        ("runtime: {endpoint: 'unix:///none'}", "run in the built-in runtime"),
        ("registry: {certificate: bad.pem, key: bad.pem}", "registry: key: no private key"),
        ("registry: {htpasswd: missing}", "registry: cannot read"),
        (&format!("registry: {{listen: '{taken}'}}"), "is in use, and not by the cluster"),
        (&format!("dashboard: {{listen: '{listen}'}}"), "is also that of --listen"),
        ("registry: {}\ningress: {httpPort: 5000}", "is also that of ingress: httpPort"),
        ("docker: {socket: taken}", "is in use by process"),
        ("cri: {listen: key}", "is not a socket"),
        ("kubeconfig: missing/file", "missing does not exist"),
        ("audit: {policyFile: policy, logPath: policy}", "runs as user 60999"),
        ("audit: {policyFile: policy, webhookConfigFile: hook}", "audit webhook https://localhost"),
        (
            &format!("authentication: {{jwt: [{{{issuer}, claimMappings: {{username: {{claim: a, prefix: b}}}}}}]}}"),
            "jwt[0]",
        ),
        (&format!("node: {{kubeletDirectory: {}}}", folder.display()), "belongs to a kubelet"),
    ] {
        expect(check(&with_key(settings)), 1, error);
    }
    expect(up("--listen 127.0.0.1:0", OWN), 1, "is in use by process");

    // Starts that fail in the parent, in the server, and in the node after it has adopted the pods.
    cluster.stop();
    let manager = UnixDatagram::bind(folder.join("notify")).unwrap();
    manager.set_nonblocking(true).unwrap();
    let mut typo = up("--listen 127.0.0.1:0", "lisen: 1");
    typo.env("NOTIFY_SOCKET", folder.join("notify"));
    expect(typo, 1, "unknown field `lisen`");
    let mut status = [0; 4096];
    let length = manager.recv(&mut status).unwrap();
    let status = String::from_utf8_lossy(&status[..length]);
    assert!(status.starts_with("STATUS=error: ") && status.contains("`lisen`"), "{status}");
    expect(up(&format!("--listen {taken}"), OWN), 1, "in use");
    expect(up("--listen 127.0.0.1:0", &with_key("docker: {socket: taken}")), 1, "docker: ");

    cluster.restart();
    cluster.kubectl().ok(&["exec", "lasting", "--", "sh", "-c", "true"]);
    assert_eq!(container(&cluster, "lasting"), before);
}

#[test]
fn a_cluster_keeps_working_after_its_binary_was_replaced() {
    let images = Images::serve();
    // A link takes no time to make, but must be on the same file system.
    let folder = tempfile::tempdir_in(Path::new(BIREME).parent().unwrap()).unwrap();
    let binary = folder.path().join("bireme");
    fs::hard_link(BIREME, &binary).unwrap();
    let mut cluster = Cluster::start_binary(binary.clone());
    fs::remove_file(&binary).unwrap();
    fs::write(&binary, "another version").unwrap();

    let node = kernel::child(&cluster, "node-role").0;
    kill(cluster.pid(), Signal::SIGUSR1).unwrap();
    let log = cluster.folder().join("up.log");
    let has_restarted = || fs::read_to_string(&log).unwrap().matches("starting the node").count() == 2;
    cluster.wait_until("the node starts again", LIMIT, |_| has_restarted().then_some(()));
    // The pod needs a new zygote, and a child that unpacks its image.
    start_pod(&cluster, "later", &images.busybox());
    assert_ne!(kernel::child(&cluster, "node-role").0, node);
}
