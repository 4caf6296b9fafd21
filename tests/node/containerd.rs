//! Pods in Debian's containerd, which the node uses through CRI, with the node's own pod network.

use std::io::{BufRead, BufReader};
use std::sync::Arc;

use crate::support::cluster::Cluster;
use crate::support::containerd::Containerd;
use crate::support::fixture::Shared;
use crate::support::images::{BUSYBOX, Images};
use crate::support::kubectl::Kubectl;
use crate::support::objects::{TIMEOUT, create, field, pod, wait_for_field, wait_for_field_where};
use crate::support::wait::LIMIT;
use crate::support::{http, kernel, wait};
use registry_client::image_builder::{ImageFile, linux_image};
use registry_client::manifest::ProcessConfig;

/// A cluster whose node uses containerd. The cluster is dropped before its runtime.
#[derive(Debug)]
struct Fixture {
    cluster: Cluster,
    containerd: Containerd,
    images: Images,
}

impl Fixture {
    fn new() -> Self {
        let images = Images::serve();
        let containerd = Containerd::for_pods(&pause_image(&images));
        let folder = containerd.folder().display().to_string();
        let cluster = Cluster::configured(|_| {
            format!(
                "runtime: {{endpoint: 'unix://{folder}/socket', cniConfDir: {folder}/cni/net.d, cniBinDir: {folder}/cni/bin}}\n"
            )
        });
        Self { cluster, containerd, images }
    }

    /// Ids of containerd's containers for pods of a namespace, including sandboxes.
    fn containers(&self, namespace: &str) -> String {
        let filter = format!("labels.\"io.kubernetes.pod.namespace\"=={namespace}");
        let list = ["--namespace", "k8s.io", "containers", "ls", "--quiet", &filter];
        let output = self.containerd.ctr(&list).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }
}

/// Publishes an image whose only process sleeps, which containerd needs for sandboxes.
fn pause_image(images: &Images) -> String {
    let file = ImageFile { path: "busybox".into(), mode: 0o755, content: std::fs::read(BUSYBOX).unwrap() };
    let words = ["/busybox", "sleep", "100000000"].map(str::to_owned).to_vec();
    let process = ProcessConfig { entrypoint: Some(words), ..ProcessConfig::default() };
    images.publish("pause", &linux_image(&images.blobs, &[file], process).unwrap())
}

fn fixture() -> Arc<Fixture> {
    static FIXTURE: Shared<Fixture> = Shared::new();
    FIXTURE.get(Fixture::new)
}

/// Manifest of a web server with a ConfigMap volume and a Service.
fn web(image: &str) -> String {
    format!(
        "
apiVersion: v1
kind: ConfigMap
metadata: {{name: page}}
data: {{index.html: from the map}}
---
apiVersion: v1
kind: Service
metadata: {{name: web}}
spec: {{selector: {{app: web}}, ports: [{{port: 80, targetPort: 8080}}]}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {{name: web}}
spec:
  replicas: 2
  selector: {{matchLabels: {{app: web}}}}
  template:
    metadata: {{labels: {{app: web}}}}
    spec:
      terminationGracePeriodSeconds: 1
      volumes: [{{name: page, configMap: {{name: page}}}}]
      containers:
      - name: main
        image: '{image}'
        args: [sh, -c, 'busybox --install -s /bin; echo hello from $NAME; exec httpd -f -p 8080 -h /www']
        env: [{{name: NAME, valueFrom: {{fieldRef: {{fieldPath: metadata.name}}}}}}]
        resources: {{limits: {{memory: 64Mi, cpu: 500m}}}}
        volumeMounts: [{{name: page, mountPath: /www}}]
        readinessProbe: {{httpGet: {{path: /, port: 8080}}, timeoutSeconds: 60}}
        livenessProbe: {{exec: {{command: [/bin/busybox, test, -f, /www/index.html]}}, periodSeconds: 3, timeoutSeconds: 60}}
"
    )
}

/// Creates [`web`], waits until its Deployment is ready and its Service responds, and returns the name of a pod.
fn deploy_web(fixture: &Fixture, kubectl: &Kubectl) -> String {
    create(kubectl, &web(&fixture.images.busybox()));
    let ready = kubectl.run(&["rollout", "status", "deployment/web", TIMEOUT]);
    assert!(ready.code == Some(0), "{ready}\n{}\n{}", fixture.cluster.logs(), fixture.containerd.log());
    // The node loads the rules of the Service after the pods are ready.
    let address = field(kubectl, "service/web", ".spec.clusterIP");
    let served = wait::poll(LIMIT, || http::try_get(&address, 80, "/").ok());
    assert!(served.is_some(), "the Service does not respond\n{}", fixture.cluster.logs());
    let name = field(kubectl, "pods", ".items[?(@.metadata.labels.app=='web')].metadata.name");
    name.split(' ').next().unwrap().to_owned()
}

#[test]
fn pods_in_containerd_behave_like_those_of_the_own_runtime() {
    let fixture = fixture();
    let kubectl = in_namespace(&fixture, "containerd");
    let name = deploy_web(&fixture, &kubectl);
    let version = field(&kubectl, "node/node", ".status.nodeInfo.containerRuntimeVersion");
    assert!(version.starts_with("containerd://1."), "{version}");

    // The Service is reachable from the node and from a pod, and port-forward works.
    let address = field(&kubectl, "service/web", ".spec.clusterIP");
    assert!(http::get(&address, 80, "/").ends_with("from the map"));
    let script = format!("wget -q -O - http://{address}/ && exit 4");
    let client = format!("{{name: main, image: '{}', args: [sh, -c, '{script}']}}", fixture.images.busybox());
    create(&kubectl, &pod("client", &[&client], &["restartPolicy: Never"]));
    wait_for_field(&fixture.cluster, &kubectl, "pod/client", ".status.phase", "Failed");
    assert_eq!(kubectl.ok(&["logs", "client"]), "from the map");
    assert_eq!(field(&kubectl, "pod/client", ".status.containerStatuses[0].state.terminated.exitCode"), "4");
    let mut forward = kubectl.spawn(&["port-forward", &name, ":8080"]);
    // Its output stays open, because it exits when it cannot write.
    let (mut output, mut line) = (BufReader::new(forward.stdout.take().unwrap()), String::new());
    output.read_line(&mut line).unwrap();
    let port = line.split_once("127.0.0.1:").and_then(|(_, rest)| rest.split(' ').next()?.parse().ok());
    let page = http::get("127.0.0.1", port.unwrap_or_else(|| panic!("{line:?}")), "/");
    forward.kill().and_then(|()| forward.wait()).unwrap();
    assert!(page.ends_with("from the map"), "{page}");

    // Logs, exec, cp, limits and metrics work.
    assert_eq!(kubectl.ok(&["logs", &name]), format!("hello from {name}\n"));
    kubectl.run(&["exec", &name, "--", "sh", "-c", "exit 3"]).expect_failure(3);
    assert_eq!(kubectl.run_with(&["exec", "-i", &name, "--", "cat"], "to its end").ok(), "to its end");
    let copy = fixture.cluster.folder().join("hosts").display().to_string();
    kubectl.ok(&["cp", &format!("{name}:/etc/hosts"), &copy]);
    assert!(std::fs::read_to_string(copy).unwrap().contains(&name));
    let uid = field(&kubectl, &format!("pod/{name}"), ".metadata.uid");
    let id = field(&kubectl, &format!("pod/{name}"), ".status.containerStatuses[0].containerID");
    let group = kernel::pod_cgroup(fixture.cluster.instance(), &uid).unwrap();
    let group = format!("{group}/{}", id.strip_prefix("containerd://").unwrap());
    assert_eq!(kernel::cgroup_value(&group, "memory.limit_in_bytes", "memory.max").trim(), (64 << 20).to_string());
    let measured = || kubectl.run(&["top", "pod", &name, "--no-headers"]).stdout.contains("Mi").then_some(());
    wait::poll(LIMIT, measured).expect("kubectl top has no figures of the pod");

    let containers = || fixture.containers(&kubectl.namespace);
    assert_eq!(containers().lines().count(), 6, "expected a sandbox and a container for each of three pods");
    kubectl.ok(&["delete", "deployment,pod,service", "--all", TIMEOUT]);
    kubectl.ok(&["wait", "--for=delete", "pod", "--all", TIMEOUT]);
    wait::poll(LIMIT, || containers().is_empty().then_some(())).expect("containers are left");
    assert!(kernel::pod_cgroup(fixture.cluster.instance(), &uid).is_none());
}

/// Creates a namespace and returns a kubectl for it.
fn in_namespace(fixture: &Fixture, name: &str) -> Kubectl {
    let kubectl = fixture.cluster.kubectl();
    kubectl.create_namespace(name);
    Kubectl { namespace: name.to_owned(), ..kubectl }
}

#[test]
fn failed_containers_are_restarted_and_leave_a_termination_message() {
    let fixture = fixture();
    let kubectl = in_namespace(&fixture, "restarts");
    let script = "echo line 1; sleep 0.3; echo line 2; echo bye > /dev/termination-log; exit 7";
    let image = fixture.images.busybox();
    create(&kubectl, &pod("again", &[&format!("{{name: main, image: '{image}', args: [sh, -c, '{script}']}}")], &[]));
    let status = ".status.containerStatuses[0]";
    wait_for_field_where(&fixture.cluster, &kubectl, "pod/again", &format!("{status}.restartCount"), |count| {
        count >= "1"
    });
    let last = |field: &str| format!("{status}.lastState.terminated.{field}");
    wait_for_field(&fixture.cluster, &kubectl, "pod/again", &last("exitCode"), "7");
    assert_eq!(field(&kubectl, "pod/again", &last("message")), "bye\n");
    // The next restart removes this log before the pod has another previous one.
    let previous = || kubectl.run(&["logs", "--previous", "again"]);
    let kept = wait::poll(LIMIT, || (previous().stdout == "line 1\nline 2\n").then_some(()));
    assert!(kept.is_some(), "{}", previous());

    let talker =
        format!("{{name: main, image: '{image}', args: [sh, -c, 'for i in 1 2 3; do echo $i; sleep 0.5; done']}}");
    create(&kubectl, &pod("talker", &[&talker], &["restartPolicy: Never"]));
    kubectl.ok(&["wait", "--for=jsonpath={.status.containerStatuses[0].containerID}", "pod/talker", TIMEOUT]);
    assert_eq!(kubectl.ok(&["logs", "--follow", "talker"]), "1\n2\n3\n");
}

#[test]
fn features_that_the_runtime_lacks_are_refused_by_name() {
    let fixture = fixture();
    let kubectl = in_namespace(&fixture, "refused");
    let (busybox, guest) = (fixture.images.busybox(), fixture.images.guest("hello-module"));
    let check_event = |name: &str, image: &str, fields: &[&str], words: &str| {
        create(&kubectl, &pod(name, &[&format!("{{name: main, image: '{image}', args: [sh]}}")], fields));
        let events = || {
            let events = kubectl.ok(&["events", "--for", &format!("pod/{name}")]);
            events.contains(words).then_some(())
        };
        let found = wait::poll(LIMIT, events);
        assert!(found.is_some(), "no event contains {words:?}: {}", kubectl.ok(&["events"]));
    };
    let reason = "the node uses containerd";
    check_event("wasm", &guest, &[], &format!("this runtime cannot run Wasm artifact {guest}: {reason}"));
    let handlers = field(&kubectl, "node/node", ".status.runtimeHandlers[*].name");
    assert_eq!(handlers.trim(), "linux", "the node lists a handler that containerd lacks");
    check_event(
        "users",
        &busybox,
        &["hostUsers: false"],
        "cannot give a pod its own user namespace (hostUsers: false)",
    );
}

#[test]
fn pods_keep_running_while_the_node_or_the_runtime_is_down() {
    let mut fixture = Fixture::new();
    let kubectl = fixture.cluster.kubectl();
    let name = deploy_web(&fixture, &kubectl);
    let identity = || field(&kubectl, &format!("pod/{name}"), ".status.containerStatuses[0].containerID");
    let (before, address) = (identity(), field(&kubectl, "service/web", ".spec.clusterIP"));

    fixture.cluster.kill();
    assert!(http::get(&address, 80, "/").ends_with("from the map"), "the pods stopped with the node");
    fixture.cluster.restart();
    let ready = ".status.conditions[?(@.type=='Ready')]";
    wait_for_field(&fixture.cluster, &kubectl, "node/node", &format!("{ready}.status"), "True");

    fixture.containerd.kill();
    wait_for_field(&fixture.cluster, &kubectl, "node/node", &format!("{ready}.status"), "False");
    let message = field(&kubectl, "node/node", &format!("{ready}.message"));
    assert!(message.starts_with("container runtime is down: unix://"), "{message}");
    assert!(http::get(&address, 80, "/").ends_with("from the map"), "the pods stopped with the runtime");
    fixture.containerd.launch();
    wait_for_field(&fixture.cluster, &kubectl, "node/node", &format!("{ready}.status"), "True");
    kubectl.run(&["exec", &name, "--", "sh", "-c", "exit 3"]).expect_failure(3);
    let restarts = field(&kubectl, &format!("pod/{name}"), ".status.containerStatuses[0].restartCount");
    assert_eq!((identity(), restarts.as_str()), (before, "0"));

    // `bireme down`, which ends the cluster, removes its containers from the runtime too.
    let Fixture { cluster, containerd, images } = fixture;
    drop(cluster);
    let left = containerd.ctr(&["--namespace", "k8s.io", "containers", "ls", "--quiet"]).output().unwrap();
    assert_eq!(String::from_utf8(left.stdout).unwrap(), "");
    assert!(!containerd.folder().join("cni/net.d/00-bireme.conflist").exists());
    drop(images);
}
