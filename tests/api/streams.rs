//! `exec`, `port-forward` and `logs` with thousands of open sessions, and with clients and files that disappear.
//! `tests/clients` has the ordinary cases.

#![allow(clippy::print_stderr, reason = "it prints the memory for each client")]

use std::fs;
use std::time::Instant;

use crate::support::cluster::{Cluster, OPEN_FILES};
use crate::support::fixture::fixture;
use crate::support::kubectl::Kubectl;
use crate::support::objects::{TIMEOUT, create, pod};
use crate::support::wait::LIMIT;
use crate::support::{kernel, wait};
use futures::StreamExt;
use http::Request;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use kube::Client;
use kube::client::Body;
use kube::config::{KubeConfigOptions, Kubeconfig};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Clients with an open connection that send nothing.
const SILENT: usize = 2000;
/// Connections that are opened at the same time.
const OPENING: usize = 50;
/// Most memory for each silent client in the server and the node together, in kB. A thread with its stack would need more.
const COST_MAX: usize = 150;

/// Starts a pod with all programs of busybox in its `PATH`.
fn start(kubectl: &Kubectl, image: &str, name: &str) {
    let script = "busybox --install -s /bin && exec sleep 1000";
    let probe = "readinessProbe: {exec: {command: [/bin/zcat, --help]}, periodSeconds: 1}";
    create(
        kubectl,
        &pod(name, &[&format!("{{name: main, image: '{image}', args: [sh, -c, '{script}'], {probe}}}")], &[]),
    );
    kubectl.ok(&["wait", "--for=condition=Ready", &format!("pod/{name}"), TIMEOUT]);
}

#[test]
fn a_command_is_stopped_when_its_client_is_killed() {
    let fixture = fixture();
    let kubectl = fixture.cluster.kubectl();
    start(&kubectl, &fixture.images.busybox(), "killed");
    let runs = || kubectl.run(&["exec", "killed", "--", "sh", "-c", "ps | grep -q '[s]leep 4321'"]).code == Some(0);
    let mut client = kubectl.spawn(&["exec", "-i", "killed", "--", "sleep", "4321"]);
    wait::poll(LIMIT, || runs().then_some(())).expect("the command did not start");
    // kubectl is a child of `timeout`, whose SIGKILL would not reach it.
    let id = client.id();
    let child = fs::read_to_string(format!("/proc/{id}/task/{id}/children")).unwrap();
    kill(Pid::from_raw(child.trim().parse().unwrap()), Signal::SIGKILL).unwrap();
    client.wait().unwrap();
    wait::poll(LIMIT, || (!runs()).then_some(())).expect("the command is still running without its client");
}

#[test]
fn input_reaches_a_command_whose_client_has_disconnected() {
    const MESSAGES: usize = 1000;
    /// A binary WebSocket frame with a mask of zeros, for channel 0 and [`LENGTH`] bytes.
    const HEADER: [u8; 7] = [0x82, 0x80 | 101, 0, 0, 0, 0, 0];
    const LENGTH: usize = 100;
    const CLOSE: [u8; 6] = [0x88, 0x80, 0, 0, 0, 0];
    let fixture = fixture();
    let kubectl = fixture.cluster.kubectl();
    start(&kubectl, &fixture.images.busybox(), "upload");

    // The command reads nothing until the client is gone, and then writes to the closed connection.
    let script = "until test -e /go; do sleep 0.1; done; seq 100000; wc -c >/part; mv /part /length";
    let script: String = script.bytes().map(|byte| format!("%{byte:02x}")).collect();
    let query = format!("stdin=true&stdout=true&command=sh&command=-c&command={script}");
    let request = Request::get(format!("/api/v1/namespaces/default/pods/upload/exec?{query}"))
        .header("connection", "Upgrade")
        .header("upgrade", "websocket")
        .header("sec-websocket-version", "13")
        .header("sec-websocket-key", "AAAAAAAAAAAAAAAAAAAAAA==")
        .header("sec-websocket-protocol", "v4.channel.k8s.io");
    let tasks = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    tasks.block_on(async {
        let mut connection = TokioIo::new(upgrade(&client(&fixture.cluster).await, request).await);
        // The first message. Closing a socket with unread data would discard what it has not sent yet.
        connection.read_exact(&mut [0; 3]).await.unwrap();
        let messages = [&HEADER[..], &[b'x'; LENGTH]].concat().repeat(MESSAGES);
        connection.write_all(&[&messages[..], &CLOSE].concat()).await.unwrap();
        connection.shutdown().await.unwrap();
    });

    let read = ["exec", "upload", "--", "sh", "-c", "touch /go; cat /length 2>/dev/null; true"];
    let length = wait::poll(LIMIT, || Some(kubectl.ok(&read)).filter(|length| !length.is_empty()));
    assert_eq!(length, Some(format!("{}\n", MESSAGES * LENGTH)));
}

#[test]
fn a_ready_pod_has_no_reason_and_its_log_survives_the_removal_of_its_directory() {
    let fixture = fixture();
    let kubectl = fixture.cluster.kubectl();
    let probe =
        "readinessProbe: {exec: {command: [/bin/sh, -c, 'test -e /ready']}, periodSeconds: 1, timeoutSeconds: 60}";
    let image = fixture.images.busybox();
    let main = format!("{{name: main, image: '{image}', args: [sh, -c, 'echo old; exec sleep 1000'], {probe}}}");
    create(&kubectl, &pod("talker", &[&main], &[]));
    let field = |path: &str| kubectl.ok(&["get", "pod/talker", "-o", &format!("jsonpath={{{path}}}")]);
    let run = |script: &str| kubectl.ok(&["exec", "talker", "--", "sh", "-c", script]);
    let has_log =
        |text: &str| wait::poll(LIMIT, || (kubectl.run(&["logs", "talker"]).stdout == text).then_some(())).is_some();

    kubectl.ok(&["wait", "--for=jsonpath={.status.phase}=Running", "pod/talker", TIMEOUT]);
    assert!(field(".status.conditions[*].reason").contains("ContainersNotReady"));
    run(": >/ready");
    kubectl.ok(&["wait", "--for=condition=Ready", "pod/talker", TIMEOUT]);
    assert_eq!(field(".status.conditions[*]['reason','message']"), "");

    assert!(has_log("old\n"));
    fs::remove_dir_all(format!("/var/log/pods/default_talker_{}", field(".metadata.uid"))).unwrap();
    assert_eq!(kubectl.ok(&["logs", "talker"]), "");
    run("echo new >/proc/1/fd/1");
    assert!(has_log("new\n"));
    kubectl.ok(&["delete", "pod/talker", "--wait=false"]);
}

#[test]
fn thousands_of_silent_clients_need_little_memory_and_do_not_delay_others() {
    let fixture = fixture();
    let (cluster, kubectl) = (&fixture.cluster, fixture.cluster.kubectl());
    start(&kubectl, &fixture.images.busybox(), "quiet");
    let tasks = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let before = memory(cluster);
    let connections = tasks.block_on(async {
        let client = client(cluster).await;
        let opened = futures::stream::iter(0..SILENT).map(|_| open(&client)).buffer_unordered(OPENING);
        opened.collect::<Vec<_>>().await
    });
    let cost = memory(cluster).saturating_sub(before) / SILENT;
    eprintln!("each of {SILENT} silent port forwards needs {cost} kB in the server and the node together");
    assert!(cost < COST_MAX, "{cost} kB");
    let started = Instant::now();
    assert_eq!(kubectl.ok(&["exec", "quiet", "--", "echo", "still there"]), "still there\n");
    assert!(started.elapsed() < LIMIT);
    // Containers do not inherit the soft limit of the shell that started the cluster.
    let limit: u32 = kubectl.ok(&["exec", "quiet", "--", "sh", "-c", "ulimit -n"]).trim().parse().unwrap();
    assert!(limit > OPEN_FILES, "{limit}");
    drop(connections);
}

async fn client(cluster: &Cluster) -> Client {
    let config = Kubeconfig::read_from(cluster.kubeconfig()).unwrap();
    let config = kube::Config::from_custom_kubeconfig(config, &KubeConfigOptions::default()).await.unwrap();
    Client::try_from(config).unwrap()
}

/// Opens a connection for forwarding ports.
async fn open(client: &Client) -> Upgraded {
    let request = Request::post("/api/v1/namespaces/default/pods/quiet/portforward")
        .header("connection", "Upgrade")
        .header("upgrade", "SPDY/3.1")
        .header("x-stream-protocol-version", "portforward.k8s.io");
    upgrade(client, request).await
}

async fn upgrade(client: &Client, request: http::request::Builder) -> Upgraded {
    let response = client.send(request.body(Body::empty()).unwrap()).await.unwrap();
    assert_eq!(response.status(), 101);
    hyper::upgrade::on(response).await.unwrap()
}

/// PSS of the server and the agent, in kB.
fn memory(cluster: &Cluster) -> usize {
    let pss = |role: &str| -> usize {
        let text = fs::read_to_string(format!("/proc/{}/smaps_rollup", kernel::child(cluster, role).0)).unwrap();
        let value = text.lines().find_map(|line| line.strip_prefix("Pss:")).unwrap();
        value.trim().trim_end_matches(" kB").parse().unwrap()
    };
    pss("server-role") + pss("node-role")
}
