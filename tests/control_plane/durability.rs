//! Kills processes of a cluster in the middle of work: acknowledged writes and pods survive, and an ephemeral cluster leaves
//! nothing.

use std::collections::BTreeSet;
use std::future::ready;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::Instant;

use crate::support::cluster::Cluster;
use crate::support::images::Images;
use crate::support::kernel::{self, Process};
use crate::support::kubectl::Kubectl;
use crate::support::objects::{self, TIMEOUT, field};
use crate::support::wait::LIMIT;
use crate::support::{BIREME, leftovers, wait};
use futures::StreamExt;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, ListParams, ObjectMeta, PostParams, WatchEvent, WatchParams};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// Writes that are acknowledged before the kill, and concurrent writers.
const WRITES: usize = 100;
const WRITERS: usize = 8;

/// A pod with a Linux and a Wasm container, which run until they are stopped. The Linux one logs a counter.
fn lasting(images: &Images) -> String {
    let script = "trap \"exit 0\" TERM; n=0; while true; do n=$((n+1)); echo line $n; sleep 0.1; done";
    let linux = format!("{{name: linux, image: '{}', args: [sh, -c, '{script}']}}", images.busybox());
    let wasm = format!("{{name: wasm, image: '{}', ports: [{{containerPort: 8080}}]}}", images.guest("http-cases"));
    objects::pod("lasting", &[&linux, &wasm], &[])
}

fn start_lasting(kubectl: &Kubectl, images: &Images) {
    objects::create(kubectl, &lasting(images));
    kubectl.ok(&["wait", "--for=condition=Ready", "pod/lasting", TIMEOUT]);
}

/// Properties of a pod that change when any of its containers is restarted.
#[derive(Debug, PartialEq, Eq)]
struct PodIdentity {
    processes: Vec<(Process, Option<String>)>,
    containers: String,
    restarts: String,
    ip: String,
}

fn pod_identity(cluster: &Cluster) -> PodIdentity {
    let kubectl = cluster.kubectl();
    let field = |path: &str| field(&kubectl, "pod/lasting", path);
    PodIdentity {
        processes: processes(cluster, &field(".metadata.uid")),
        containers: field(".status.containerStatuses[*].containerID"),
        restarts: field(".status.containerStatuses[*].restartCount"),
        ip: field(".status.podIP"),
    }
}

/// First processes of the pod's containers, with their start times. Their children change.
fn processes(cluster: &Cluster, uid: &str) -> Vec<(Process, Option<String>)> {
    let group = kernel::pod_cgroup(cluster.instance(), uid);
    let all = group.map(|group| kernel::processes(&group)).unwrap_or_default();
    let first = all.iter().filter(|process| process.parent().is_some_and(|parent| !all.contains(&parent)));
    first.map(|process| (*process, process.started())).collect()
}

/// Concurrent clients that create ConfigMaps until the API is gone.
struct Writers {
    acknowledged: mpsc::Receiver<String>,
    _tasks: tokio::runtime::Runtime,
}

impl Writers {
    fn start(cluster: &Cluster) -> Self {
        let tasks = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let objects = tasks.block_on(config_maps(cluster));
        let (sender, acknowledged) = mpsc::channel();
        for writer in 0..WRITERS {
            let (objects, sender) = (objects.clone(), sender.clone());
            tasks.spawn(async move {
                for number in 0.. {
                    let name = format!("written-{writer}-{number}");
                    let metadata = ObjectMeta { name: Some(name.clone()), ..ObjectMeta::default() };
                    let object = ConfigMap { metadata, ..ConfigMap::default() };
                    let written = objects.create(&PostParams::default(), &object).await;
                    if written.is_err() || sender.send(name).is_err() {
                        break;
                    }
                }
            });
        }
        Self { acknowledged, _tasks: tasks }
    }

    /// Waits for some acknowledged writes, calls `interrupt` while others are in flight, and returns the names of all
    /// acknowledged objects.
    fn interrupted_by(self, interrupt: impl FnOnce()) -> BTreeSet<String> {
        let mut names: BTreeSet<String> =
            (0..WRITES).map(|_| self.acknowledged.recv_timeout(LIMIT).expect("writes succeed")).collect();
        interrupt();
        // The channel closes when the last request of every writer has failed.
        let end = Instant::now() + LIMIT;
        while let Ok(name) = self.acknowledged.recv_timeout(end.saturating_duration_since(Instant::now())) {
            names.insert(name);
        }
        names
    }
}

async fn config_maps(cluster: &Cluster) -> Api<ConfigMap> {
    let file = kube::config::Kubeconfig::read_from(cluster.kubeconfig()).unwrap();
    let config = kube::Config::from_custom_kubeconfig(file, &kube::config::KubeConfigOptions::default()).await.unwrap();
    Api::default_namespaced(kube::Client::try_from(config).unwrap())
}

/// Names of all ConfigMaps, and the revision at which they were listed.
fn stored(cluster: &Cluster) -> (BTreeSet<String>, String) {
    let tasks = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let all = tasks.block_on(async { config_maps(cluster).await.list(&ListParams::default()).await.unwrap() });
    let names = all.items.into_iter().filter_map(|object| object.metadata.name).collect();
    (names, all.metadata.resource_version.unwrap())
}

/// Names of the ConfigMaps whose creation a watch reports, from a revision before the server's restart until `last`.
fn watched(cluster: &Cluster, from: &str, last: &str) -> BTreeSet<String> {
    let tasks = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    tasks.block_on(async {
        let objects = config_maps(cluster).await;
        let events = objects.watch(&WatchParams::default(), from).await.unwrap();
        let added = events.map(|event| match event.unwrap() {
            WatchEvent::Added(object) => object.metadata.name,
            WatchEvent::Error(status) => panic!("the watch failed: {status:?}"),
            _ => None,
        });
        added.filter_map(ready).take_while(|name| ready(name != last)).collect().await
    })
}

fn kill_process(victim: Process) {
    kill(Pid::from_raw(victim.0), Signal::SIGKILL).unwrap();
}

/// Kills a process of the cluster during writes, and checks that no acknowledged write is lost and the pod is untouched.
/// `victim` is the role of a child, or `None` for the parent.
#[track_caller]
fn check(victim: Option<&str>) {
    let images = Images::serve();
    let mut cluster = Cluster::start();
    start_lasting(&cluster.kubectl(), &images);
    let before = pod_identity(&cluster);
    assert_eq!(before.restarts, "0 0");
    assert!(before.processes.len() >= 2, "{before:?}");
    let uid = field(&cluster.kubectl(), "pod/lasting", ".metadata.uid");

    let (_, from) = stored(&cluster);
    let writers = Writers::start(&cluster);
    let acknowledged = writers.interrupted_by(|| match victim {
        None => cluster.kill(),
        Some(role) => {
            kill_process(kernel::child(&cluster, role));
            let (code, log) = cluster.wait_for_exit();
            assert!(code != Some(0) && code.is_some(), "exit code {code:?}: {log}");
            let says = |words: &str| log.contains(&format!("the {role} process {words}: signal: 9"));
            assert!(says("exited unexpectedly"), "{log}");
            assert!(log.contains("see the logs in"), "{log}");
        }
    });
    assert_eq!(processes(&cluster, &uid), before.processes, "the pod did not survive the kill");

    cluster.restart();
    let kubectl = cluster.kubectl();
    let lost: Vec<_> = acknowledged.difference(&stored(&cluster).0).cloned().collect();
    assert!(lost.is_empty(), "{} of {} acknowledged writes are lost: {lost:?}", lost.len(), acknowledged.len());
    objects::create(&kubectl, "{apiVersion: v1, kind: ConfigMap, metadata: {name: after}}");
    let missed: Vec<_> = acknowledged.difference(&watched(&cluster, &from, "after")).cloned().collect();
    assert!(missed.is_empty(), "the continued watch misses {missed:?}");
    kubectl.ok(&["wait", "--for=condition=Ready", "pod/lasting", TIMEOUT]);
    assert_eq!(pod_identity(&cluster), before);
    // The restarted node continues the pod's log without a gap.
    let count = || kubectl.ok(&["logs", "lasting", "-c", "linux"]).lines().count();
    let before_restart = count();
    cluster.wait_until("the pod's log grows", LIMIT, |_| (count() > before_restart).then_some(()));
    let logs = kubectl.ok(&["logs", "lasting", "-c", "linux"]);
    let complete = logs.lines().enumerate().all(|(at, line)| line == format!("line {}", at + 1));
    assert!(complete, "{logs}");
    // It can also stop the pod.
    kubectl.ok(&["delete", "pod", "lasting", TIMEOUT]);
    cluster.wait_until("its processes end", LIMIT, |cluster| processes(cluster, &uid).is_empty().then_some(()));
}

#[test]
fn writes_and_pods_survive_a_kill_of_the_parent() {
    check(None);
}

#[test]
fn writes_and_pods_survive_a_kill_of_the_server() {
    check(Some("server-role"));
}

#[test]
fn writes_and_pods_survive_a_kill_of_the_node() {
    check(Some("node-role"));
}

#[test]
fn ctrl_c_leaves_pods_running_and_down_ends_them() {
    let images = Images::serve();
    let mut cluster = Cluster::start();
    start_lasting(&cluster.kubectl(), &images);
    let before = pod_identity(&cluster);
    let uid = field(&cluster.kubectl(), "pod/lasting", ".metadata.uid");
    let has_logs = || {
        let mut pods = std::fs::read_dir("/var/log/pods").unwrap().map(|pod| pod.unwrap().file_name());
        pods.any(|pod| pod.to_str().unwrap().ends_with(&uid))
    };
    let log = cluster.stop();
    assert!(log.contains("pods keep running"), "{log}");
    assert!(has_logs());
    assert_eq!(processes(&cluster, &uid), before.processes);
    let down = Command::new(BIREME).args(["down", "--data-dir"]).arg(cluster.data()).output().unwrap();
    assert!(down.status.success(), "{}", String::from_utf8_lossy(&down.stderr));
    assert_eq!(processes(&cluster, &uid), []);
    assert!(!has_logs());
    assert_eq!(leftovers::find(cluster.instance(), cluster.folder()), Vec::<String>::new());
    // Another cluster must not get the addresses that the stored objects have.
    let claims = std::fs::read_dir("/run/bireme/slots").unwrap();
    let mut owners = claims.filter_map(|claim| std::fs::read_to_string(claim.unwrap().path()).ok());
    assert!(owners.any(|owner| cluster.data().as_os_str() == owner.as_str()), "the cluster lost its address slot");
    // The object still exists, so the next start runs the pod again.
    cluster.restart();
    let kubectl = cluster.kubectl();
    let ids = |cluster: &mut Cluster| {
        let ids = field(&kubectl, "pod/lasting", ".status.containerStatuses[*].containerID");
        (!processes(cluster, &uid).is_empty() && ids != before.containers).then_some(())
    };
    cluster.wait_until("the pod runs again", LIMIT, ids);
    kubectl.ok(&["wait", "--for=condition=Ready", "pod/lasting", TIMEOUT]);
}

#[test]
fn a_shutdown_during_a_start_ends_the_pods_of_earlier() {
    let images = Images::serve();
    let mut cluster = Cluster::start();
    start_lasting(&cluster.kubectl(), &images);
    let uid = field(&cluster.kubectl(), "pod/lasting", ".metadata.uid");
    cluster.stop();
    assert_ne!(processes(&cluster, &uid), []);
    let mut up = Command::new(BIREME);
    up.args(["up", "--listen", "127.0.0.1:0", "--node-name", "node", "--data-dir"]).arg(cluster.data());
    let mut up = up.stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(up.stderr.take().unwrap()).lines().map(|line| line.unwrap());
    assert!(lines.any(|line| line.contains("starting the API server")));
    kill(Pid::from_raw(i32::try_from(up.id()).unwrap()), Signal::SIGPWR).unwrap();
    let log: Vec<String> = lines.collect();
    assert_eq!(up.wait().unwrap().code(), Some(0), "{log:?}");
    assert_eq!(processes(&cluster, &uid), [], "{log:?}");
    // This release has used the data directory, so an earlier one cannot clean up after it.
    cluster.restart();
}

#[test]
fn what_a_deleted_cluster_left_is_named_and_removed() {
    let images = Images::serve();
    let mut cluster = Cluster::start();
    start_lasting(&cluster.kubectl(), &images);
    let uid = field(&cluster.kubectl(), "pod/lasting", ".metadata.uid");
    cluster.stop();
    let before = processes(&cluster, &uid);
    let (instance, unused) = (cluster.instance().to_owned(), cluster.folder().join("unused"));
    let run = |arguments: &[&str]| {
        let output = Command::new(BIREME).args(arguments).arg("--data-dir").arg(&unused).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let down = format!("--leftovers={instance}");
    let nothing = run(&["down", &down]);
    assert!(nothing.contains("no leftovers of deleted clusters found"), "{nothing}");
    assert_eq!(processes(&cluster, &uid), before, "the cluster still has its data directory");

    std::fs::write(cluster.data().join("place.json"), "{").unwrap();
    let nothing = run(&["down", &down]);
    assert!(nothing.contains("no leftovers of deleted clusters found"), "{nothing}");
    assert_eq!(processes(&cluster, &uid), before, "a damaged data directory is not a deleted one");

    cluster.delete_data();
    // A cluster that starts meanwhile must not take the address slot, whose claim leads to the mounted volumes.
    drop(Cluster::ephemeral());
    let report = run(&["doctor", "--listen", "127.0.0.1:0"]);
    let line = report.lines().find(|line| line.starts_with("deleted clusters")).unwrap();
    assert!(line.contains("limited") && line.contains(&instance), "{report}");
    let removed = run(&["down", &down]);
    let expected = [format!("removed {instance}: "), "processes".to_owned(), format!("/run/bireme/{instance}")];
    assert!(expected.iter().all(|part| removed.contains(part)), "{removed}");
    assert_eq!(leftovers::find(&instance, cluster.folder()), Vec::<String>::new());
}

/// Restarts the cluster after changing the protocol version of the shim in the pod's record.
fn restart_with_shim_version(cluster: &mut Cluster, uid: &str, version: u8) {
    cluster.stop();
    let file = format!("/run/bireme/{}/runtime/pods/{uid}/sandbox.json", cluster.instance());
    let mut record: serde_json::Value = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
    assert_eq!(record["body"]["protocol"].as_u64(), Some(if version == 1 { 2 } else { 1 }));
    record["body"]["protocol"] = version.into();
    std::fs::write(&file, record.to_string()).unwrap();
    cluster.restart();
}

#[test]
fn a_pod_of_a_newer_release_keeps_running_until_that_release_is_back() {
    let images = Images::serve();
    let mut cluster = Cluster::start();
    let kubectl = cluster.kubectl();
    start_lasting(&kubectl, &images);
    let before = pod_identity(&cluster);
    let uid = field(&kubectl, "pod/lasting", ".metadata.uid");
    restart_with_shim_version(&mut cluster, &uid, 2);
    let selector = "--field-selector=involvedObject.name=lasting,reason=UnmanagedPodSandbox";
    cluster.wait_until("the node reports that it does not manage the pod", LIMIT, |_| {
        let messages = kubectl.ok(&["get", "events", selector, "-o", "jsonpath={.items[*].message}"]);
        messages.contains("its shim uses protocol version 2, and this release supports 1 to 1").then_some(())
    });
    assert_eq!(pod_identity(&cluster), before);
    assert_eq!(field(&kubectl, "pod/lasting", ".status.conditions[?(@.type=='Ready')].status"), "True");

    // The same as a start of the newer release.
    restart_with_shim_version(&mut cluster, &uid, 1);
    let count = || kubectl.run(&["logs", "lasting", "-c", "linux"]).stdout.lines().count();
    cluster.wait_until("the pod's logs are read again", LIMIT, |_| (count() > 0).then_some(()));
    assert_eq!(pod_identity(&cluster), before);

    restart_with_shim_version(&mut cluster, &uid, 2);
    kubectl.ok(&["delete", "pod", "lasting", TIMEOUT]);
    assert_eq!(processes(&cluster, &uid), []);
}

#[test]
fn a_killed_ephemeral_cluster_leaves_nothing() {
    let images = Images::serve();
    let mut cluster = Cluster::ephemeral();
    start_lasting(&cluster.kubectl(), &images);
    let (data, instance) = (cluster.data(), cluster.instance().to_owned());
    let left = |cluster: &Cluster| {
        let mut left = leftovers::find(&instance, cluster.folder());
        left.extend(data.exists().then(|| data.display().to_string()));
        left
    };
    assert!(left(&cluster).len() > 5, "the search finds too little while the cluster runs: {:?}", left(&cluster));
    cluster.kill();
    if wait::poll(LIMIT, || left(&cluster).is_empty().then_some(())).is_none() {
        panic!("left {LIMIT:?} after the end: {:#?}", left(&cluster));
    }
}
