//! A cluster of an ordinary user. Wasm containers run, and Linux containers need `--rootless`.

use crate::support;
use crate::support::unused_port::unused_port;
use std::net::TcpListener;
use std::process::Command;

use crate::support::BIREME;
use crate::support::cluster::Cluster;
use crate::support::images::Images;
use crate::support::objects::{TIMEOUT, wait_for_field, wait_for_field_where};
use crate::support::wait::LIMIT;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// Id of a user and group without files.
const USER: u32 = 61_111;

/// A pod that runs once; `spec` has the further lines of its specification.
fn pod(name: &str, spec: &str) -> String {
    format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}}}\nspec:\n  restartPolicy: Never\n  \
         terminationGracePeriodSeconds: 1\n{spec}"
    )
}

/// A pod that serves HTTP on a port.
fn server(name: &str, image: &str, port: u16) -> String {
    pod(name, &format!("  containers: [{{name: main, image: '{image}', ports: [{{containerPort: {port}}}]}}]\n"))
}

/// Waits until a field of a pod's status contains `text`.
#[track_caller]
fn wait_for_status(cluster: &Cluster, name: &str, field: &str, text: &str) {
    let (pod, path) = (format!("pod/{name}"), format!(".status.{field}"));
    wait_for_field_where(cluster, &cluster.kubectl(), &pod, &path, |value| value.contains(text));
}

/// Sends a GET request to the loopback and returns the response.
fn fetch(port: u16, path: &str) -> String {
    support::http::get("127.0.0.1", port, path)
}

#[test]
fn wasm_containers_run_with_volumes_and_linux_containers_need_root() {
    let images = Images::serve();
    let mut cluster = Cluster::start_as(USER);
    let kubectl = cluster.kubectl();
    wait_for_field(&cluster, &kubectl, "node/node", ".status.conditions[?(@.type=='Ready')].status", "True");
    let label = "jsonpath={.metadata.labels.bireme\\.dev/sandbox-linux}";
    assert_eq!(kubectl.ok(&["get", "node", "node", "-o", label]), "false");

    kubectl.create("{apiVersion: v1, kind: Secret, metadata: {name: door}, stringData: {key: open}}");
    let container = format!(
        "  securityContext: {{fsGroup: 2000}}
  containers:
  - name: main
    image: '{}'
    args: [one, two, 'cat=/etc/app/key']
    volumeMounts:
    - {{name: scratch, mountPath: /scratch}}
    - {{name: door, mountPath: /door}}
    - {{name: door, mountPath: /etc/app/key, subPath: key}}
  volumes: [{{name: scratch, emptyDir: {{medium: Memory}}}}, {{name: door, secret: {{secretName: door}}}}]
",
        images.guest("hello-cli")
    );
    kubectl.create(&pod("guest", &container));
    wait_for_status(&cluster, "guest", "phase", "Succeeded");
    let logs = kubectl.ok(&["logs", "guest"]);
    assert!(logs.contains("one") && logs.contains("two") && logs.contains("file: open"), "{logs}");

    let busybox = images.busybox();
    kubectl.create(&pod("native", &format!("  containers: [{{name: main, image: '{busybox}', args: [\"true\"]}}]\n")));
    wait_for_status(&cluster, "native", "containerStatuses[0].state.waiting.message", "with --rootless");
    kubectl.ok(&["delete", "pod", "native", "guest", TIMEOUT]);
    let log = cluster.stop();
    assert!(log.contains("without root: only Wasm containers run"), "{log}");
}

#[test]
fn a_port_belongs_to_one_pod_which_survives_the_node() {
    let images = Images::serve();
    let mut cluster = Cluster::start_as(USER);
    let kubectl = cluster.kubectl();
    let (port, image) = (unused_port(), images.guest("http-cases"));
    kubectl.create(&server("first", &image, port));
    kubectl.ok(&["wait", "--for=condition=Ready", "pod/first", TIMEOUT]);
    assert!(fetch(port, "/at-first").contains("/at-first"));

    kubectl.create(&server("second", &image, port));
    let ended = "containerStatuses[0].state.terminated.message";
    wait_for_status(&cluster, "second", ended, &format!("listen on port {port}: Address already in use"));

    let container = ["get", "pod", "first", "-o", "jsonpath={.status.containerStatuses[0].containerID}"];
    let before = kubectl.ok(&container);
    cluster.stop();
    assert!(fetch(port, "/alone").contains("/alone"), "the pod stopped with its node");
    let down = Command::new(BIREME).args(["down", "--data-dir"]).arg(cluster.data()).output().unwrap();
    let refusal = String::from_utf8_lossy(&down.stderr);
    assert!(!down.status.success() && refusal.contains("created without root"), "{refusal}");

    cluster.restart();
    let kubectl = cluster.kubectl();
    kubectl.ok(&["wait", "--for=condition=Ready", "pod/first", TIMEOUT]);
    assert_eq!(kubectl.ok(&container), before, "the pod was restarted");
    assert!(fetch(port, "/again").contains("/again"));

    let shim = cluster
        .wait_until("only the running pod has a shim", LIMIT, |cluster| <[Pid; 1]>::try_from(shims(cluster)).ok());
    kill(shim[0], Signal::SIGKILL).unwrap();
    cluster.wait_until("the worker ends with its shim", LIMIT, |_| TcpListener::bind(("0.0.0.0", port)).ok());
    wait_for_status(&cluster, "first", "phase", "Failed");
}

/// Shims of a cluster that runs as [`USER`], whose binary is in the cluster's folder.
fn shims(cluster: &Cluster) -> Vec<Pid> {
    let processes = std::fs::read_dir("/proc").unwrap().flatten();
    let shims = processes.filter(|process| {
        let program = std::fs::read_link(process.path().join("exe")).unwrap_or_default();
        let name = std::fs::read_to_string(process.path().join("comm")).unwrap_or_default();
        program.starts_with(cluster.folder()) && name == "bireme-shim\n"
    });
    shims.map(|shim| Pid::from_raw(shim.file_name().to_str().unwrap().parse().unwrap())).collect()
}

#[test]
fn pods_alone_and_dense_reach_services_by_name_without_root() {
    let images = Images::serve();
    let cluster = Cluster::start_as(USER);
    let (kubectl, image) = (cluster.kubectl(), images.guest("http-cases"));
    let pods = ["alone", "one", "two"].map(|name| (name, unused_port()));
    for (name, port) in pods {
        let dense = if name == "alone" { "spec:\n" } else { "spec:\n  runtimeClassName: wasm-dense\n" };
        let metadata = format!(
            "metadata: {{name: {name}, labels: {{app: {name}}}, annotations: {{wasm.bireme.dev/outgoing-hosts.main: '*'}}}}"
        );
        let manifest = server(name, &image, port).replace("spec:\n", dense);
        kubectl.create(&manifest.replace(&format!("metadata: {{name: {name}}}"), &metadata));
    }
    kubectl.ok(&["wait", "--for=condition=Ready", "pod", "--all", TIMEOUT]);
    for (name, port) in pods {
        assert!(fetch(port, &format!("/{name}")).contains(&format!("\r\n/{name}")));
    }
    let (_, port) = pods[2];
    kubectl.create(&format!(
        "{{apiVersion: v1, kind: Service, metadata: {{name: web}}, spec: {{selector: {{app: two}}, ports: [{{port: 80, targetPort: {port}}}]}}}}"
    ));
    for ((name, port), host) in pods.into_iter().zip(["web", "web.default", "web.default.svc.cluster.local"]) {
        let mut last = String::new();
        let reached = support::wait::poll(LIMIT, || {
            last = fetch(port, &format!("/call?{host}"));
            last.contains("status 200").then_some(())
        });
        assert!(reached.is_some(), "{name} does not reach {host}: {last}");
    }
    // Sockets find it by the same names. The grant is for the address of the Service, which is not that of its pod.
    let address = kubectl.ok(&["get", "service", "web", "-o", "jsonpath={.spec.clusterIP}"]);
    let container = format!(
        "  containers: [{{name: main, image: '{}', args: ['connect=web:80', 'connect=web.default.svc:81']}}]\n",
        images.guest("hello-cli")
    );
    let grant = format!("annotations: {{wasm.bireme.dev/sockets.main: '{address}:80,name-lookup'}}");
    kubectl.create(&pod("socket", &container).replace("{name: socket}", &format!("{{name: socket, {grant}}}")));
    kubectl.ok(&["wait", "--for=jsonpath={.status.phase}=Succeeded", "pod/socket", TIMEOUT]);
    let log = kubectl.ok(&["logs", "socket"]);
    let outcomes: Vec<&str> = log.lines().filter_map(|line| line.strip_prefix("connect: ")).collect();
    assert_eq!(outcomes, ["connected", "access-denied"], "{log}");
}

/// Runs steps of `rootless.sh`.
fn run_rootless(steps: &[&str]) {
    let errors = tempfile::NamedTempFile::new().unwrap();
    let mut script = Command::new("bash");
    script.arg(support::repository("tests/node/rootless.sh")).args(steps).env("BIREME", BIREME);
    script.env("KUBECTL", support::kubectl::program()).env("DOCKER", support::tool("docker-clients/bin/docker"));
    let status = script.stdout(std::process::Stdio::null()).stderr(errors.reopen().unwrap()).status().unwrap();

    assert!(status.success(), "{}", std::fs::read_to_string(errors.path()).unwrap());
}

#[test]
fn a_rootless_node_runs_pods_and_docker_containers_across_restarts_and_leaves_nothing() {
    run_rootless(&[
        "start_cluster",
        "run_pods",
        "use_udp_and_the_dashboard",
        "run_wasm",
        "run_docker",
        "restart_and_remove",
    ]);
}

#[test]
fn a_rootless_node_reports_the_ports_limits_and_ids_that_it_lacks() {
    run_rootless(&["start_engine", "publish_ports", "describe_limits", "name_missing_ids", "reach_the_host"]);
}

#[test]
fn a_rootless_node_serves_ingresses_and_dns_while_it_is_stopped_and_restarts() {
    run_rootless(&["start_engine", "serve_while_stopped"]);
}

mod extended {
    #[test]
    fn a_rootless_container_gets_its_ports_back_after_a_restart_of_the_node() {
        super::run_rootless(&["start_engine", "reopen_ports"]);
    }
}

#[test]
fn the_demo_and_ci_work_without_root() {
    run_rootless(&["run_temporary_clusters"]);
}
