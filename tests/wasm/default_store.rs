//! The default store of Wasm containers in a cluster.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::node::joining::Node;
use crate::support::cluster::Cluster;
use crate::support::images::Images;
use crate::support::kubectl::Kubectl;
use crate::support::netns::Netns;
use crate::support::objects::field;
use crate::support::testbed::Testbed;
use crate::support::unused_port::unused_port;
use crate::support::wait::{self, LIMIT};
use crate::support::{http, kernel, repository};

pub(crate) const IMAGE: &str = "storage-http:test";
pub(crate) const STORE: &str = "pod/bireme-store-0";
pub(crate) const PORT: u16 = 8080;

/// Metadata and specification of a pod that may use the default store, and meets the standard `restricted`.
pub(crate) fn pod_template(name: &str, image: &str, port: u16, fields: &str) -> String {
    format!(
        "metadata: {{name: {name}, labels: {{app: {name}}}, annotations: \
           {{wasm.bireme.dev/key-value.app: default, wasm.bireme.dev/blobs.app: files}}}}, \
         spec: {{containers: [{{name: app, image: '{image}', ports: [{{containerPort: {port}}}], \
           securityContext: {{runAsNonRoot: true, allowPrivilegeEscalation: false, capabilities: {{drop: [ALL]}}, \
             seccompProfile: {{type: RuntimeDefault}}}}}}], {fields}}}"
    )
}

pub(crate) fn pod(name: &str, image: &str, port: u16, fields: &str) -> String {
    format!("{{apiVersion: v1, kind: Pod, {}}}", pod_template(name, image, port, fields))
}

/// The Deployment `web`, whose replicas run on different nodes. `revision` changes its template.
pub(crate) fn deployment(replicas: usize, revision: u32) -> String {
    let fields = format!(
        "terminationGracePeriodSeconds: {revision}, affinity: {{podAntiAffinity: \
         {{requiredDuringSchedulingIgnoredDuringExecution: \
           [{{topologyKey: kubernetes.io/hostname, labelSelector: {{matchLabels: {{app: web}}}}}}]}}}}"
    );
    format!(
        "{{apiVersion: apps/v1, kind: Deployment, metadata: {{name: web}}, spec: {{replicas: {replicas}, \
         selector: {{matchLabels: {{app: web}}}}, template: {{{}}}}}}}",
        pod_template("web", IMAGE, PORT, &fields)
    )
}

#[track_caller]
pub(crate) fn wait_for(kubectl: &Kubectl, object: &str, path: &str, condition: impl Fn(&str) -> bool) -> String {
    kubectl.wait_for_field(object, path, LIMIT, condition).unwrap_or_else(|last| {
        panic!("{object}: {path} is still {last:?}\n{}", kubectl.run(&["describe", "pods,statefulsets"]))
    })
}

/// Waits for the replicas of `web`, and returns their addresses.
#[track_caller]
pub(crate) fn replicas(kubectl: &Kubectl, count: usize) -> Vec<String> {
    wait_for(kubectl, "deployment/web", ".status.readyReplicas", |ready| ready == count.to_string());
    let addresses = kubectl.ok(&["get", "pods", "-l", "app=web", "-o", "jsonpath={.items[*].status.podIP}"]);
    addresses.split(' ').map(str::to_owned).collect()
}

/// Returns the body of a successful response, `missing` for status 404, or the error.
fn outcome(response: &str) -> String {
    let (head, body) = response.split_once("\r\n\r\n").unwrap_or_default();
    let body = if head.contains("chunked") { body.split("\r\n").skip(1).step_by(2).collect() } else { body.to_owned() };
    match head.split(' ').nth(1).unwrap_or_default() {
        "200" => body,
        "404" => "missing".to_owned(),
        status => format!("status {status}: {body}"),
    }
}

/// A client of the guest in the network of a node.
pub(crate) struct Client(pub(crate) Netns, pub(crate) u16);

impl Client {
    fn get(&self, address: &str, path: &str) -> String {
        self.0.enter(|| http::try_get(address, self.1, path).map_or_else(|error| error.to_string(), |it| outcome(&it)))
    }

    /// Waits until reading the counter gives an error that contains `part`.
    #[track_caller]
    pub(crate) fn expect_error(&self, address: &str, part: &str) {
        let read = || self.get(address, "/kv/get/default/count");
        assert!(wait::poll(LIMIT, || read().contains(part).then_some(())).is_some(), "{}", read());
    }

    /// Reads the counter until the guest reaches the store.
    #[track_caller]
    fn counter(&self, address: &str) -> String {
        let read = || self.get(address, "/kv/get/default/count");
        let is_answer = |text: &String| text == "missing" || text.parse::<u32>().is_ok();
        wait::poll(LIMIT, || Some(read()).filter(is_answer)).unwrap_or_else(read)
    }

    #[track_caller]
    pub(crate) fn increment(&self, address: &str) -> String {
        self.counter(address);
        self.get(address, "/kv/increment/default/count")
    }
}

/// Kills the process of the store's container.
fn kill_store(kubectl: &Kubectl) {
    let uid = field(kubectl, STORE, ".metadata.uid");
    let mut instances = std::fs::read_dir("/run/bireme").unwrap().flatten();
    let group = instances.find_map(|instance| kernel::pod_cgroup(instance.file_name().to_str()?, &uid)).unwrap();
    let worker = kernel::processes(&group).into_iter().find(|process| process.status("Name") == "bireme-wasm");
    kill(Pid::from_raw(worker.unwrap().0), Signal::SIGKILL).unwrap();
}

#[test]
pub(crate) fn replicas_on_two_nodes_share_a_durable_store_that_others_cannot_see() {
    let mut testbed = Testbed::with_nodes(1);
    let mut node = Node::new(&testbed.add_machine().1);
    let member = &testbed.control_plane.members[0];
    node.start(&["--join", &member.address, "--token", &testbed.control_plane.token(&[])]);
    let guest = repository("samples/fixtures/storage-http.wasm");
    let imported = member.bireme(&["image", "import", guest.to_str().unwrap(), "--name", IMAGE]);
    assert!(imported.status.success(), "{imported:?}");
    let client = Client(testbed.netns(0), PORT);

    let shop = member.kubectl().in_new_namespace("shop");
    shop.ok(&["label", "namespace", "shop", "pod-security.kubernetes.io/enforce=restricted"]);
    shop.create(&deployment(2, 1));
    let web = replicas(&shop, 2);
    assert_eq!([client.increment(&web[0]), client.increment(&web[1])], ["1", "2"]);
    assert_eq!([client.get(&web[0], "/blob/create/files"), client.get(&web[0], "/blob/put/files/a")], ["", ""]);

    // A successor, which has another user, can start before this pod has ended.
    let volume = format!("pv/{}", field(&shop, "pvc/data-bireme-store-0", ".spec.volumeName"));
    let store = Path::new(&field(&shop, &volume, ".spec.local.path")).join("deployment.web");
    assert_eq!(store.join("version").metadata().unwrap().mode() & 0o777, 0o664);

    kill_store(&shop);
    wait_for(&shop, STORE, ".status.containerStatuses[0].restartCount", |count| count == "1");
    assert_eq!([client.counter(&web[0]), client.counter(&web[1])], ["2", "2"]);

    // New pods for both the store and the workload.
    shop.ok(&["delete", "deployment/web", "--cascade=foreground"]);
    shop.ok(&["delete", STORE]);
    shop.create(&deployment(1, 2));
    let web = replicas(&shop, 1);
    assert_eq!(client.increment(&web[0]), "3");
    assert_eq!(client.get(&web[0], "/blob/list/files"), "a\n");

    let other = member.kubectl().in_new_namespace("other");
    other.create(&deployment(1, 1));
    shop.create(&pod("dense", IMAGE, PORT, "runtimeClassName: wasm-dense"));
    wait_for(&shop, "pod/dense", ".status.phase", |phase| phase == "Running");
    assert_eq!(client.counter(&field(&shop, "pod/dense", ".status.podIP")), "missing");
    assert_eq!(client.counter(&replicas(&other, 1)[0]), "missing");

    let stores = member.kubectl().ok(&["get", "statefulsets", "-A", "-o", "jsonpath={.items[*].metadata.namespace}"]);
    assert_eq!(stores, "other shop");
}

#[test]
fn a_rootless_node_runs_the_store() {
    let images = Images::serve();
    let cluster = Cluster::start_as(61_112);
    let (kubectl, port) = (cluster.kubectl(), unused_port());
    kubectl.create(&pod("web", &images.guest("storage-http"), port, "restartPolicy: Never"));

    wait_for(&kubectl, "pod/web", ".status.phase", |phase| phase == "Running");
    assert_eq!(Client(Netns::of_thread(), port).increment("127.0.0.1"), "1");
    assert_eq!(kubectl.ok(&["exec", "bireme-store-0", "--", "ls", "/data"]), "pod.web\n");
}
