//! Data stays visible in the places where the previous release put it, and its loss is noticed.
//!
//! In the suite `upgrade`, that release writes the data. Otherwise this build writes it to the same places.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Output};

use super::default_store::{Client, PORT, STORE, pod, pod_template, wait_for};
use crate::control_plane::backup::check_output;
use crate::support::cluster::Cluster;
use crate::support::images::Images;
use crate::support::kubectl::Kubectl;
use crate::support::netns::Netns;
use crate::support::objects::{TIMEOUT, field};
use crate::support::wait::{self, LIMIT};
use crate::support::{BIREME, first_release};

const ARGO_LABEL: &str = "rollouts-pod-template-hash";
const CLAIM: &str = "data-bireme-store-0";

/// A cluster that runs the counting guest.
struct Counters {
    cluster: Cluster,
    kubectl: Kubectl,
    client: Client,
    image: String,
    _images: Images,
}

impl Counters {
    fn start() -> Self {
        let (images, cluster) = (Images::serve(), Cluster::start());
        let (kubectl, image) = (cluster.kubectl(), images.guest("storage-http"));
        Self { cluster, kubectl, client: Client(Netns::of_thread(), PORT), image, _images: images }
    }

    fn upgrade(&mut self) {
        self.cluster.stop();
        self.cluster.restart();
    }

    /// Creates an object, and returns the address of its pod, whose label `app` is `name`.
    #[track_caller]
    fn run(&self, name: &str, manifest: &str) -> String {
        self.kubectl.create(manifest);
        let pod = self.expect_output(&["get", "pods", "-l", &format!("app={name}"), "-o", "name"], "pod/");
        wait_for(&self.kubectl, pod.trim(), ".status.phase", |phase| phase == "Running");
        field(&self.kubectl, pod.trim(), ".status.podIP")
    }

    /// Runs the ReplicaSet `NAME-HASH`, whose pods have the hash in `label`.
    #[track_caller]
    fn run_revision(&self, name: &str, label: &str) -> String {
        let labels = format!("labels: {{{label}: {}, ", name.rsplit_once('-').unwrap().1);
        let template = pod_template(name, &self.image, PORT, "").replace("labels: {", &labels);
        let spec = format!("selector: {{matchLabels: {{app: {name}}}}}, template: {{{template}}}");
        self.run(
            name,
            &format!("{{apiVersion: apps/v1, kind: ReplicaSet, metadata: {{name: {name}}}, spec: {{{spec}}}}}"),
        )
    }

    /// Replaces a pod whose runtime configuration names a file on a volume, and increments its counter.
    #[track_caller]
    fn count_with_path(&self, name: &str, class: &str, choice: &str) -> String {
        let volume = self.cluster.folder().join("volume");
        let fields = format!("runtimeClassName: {class}, volumes: [{{name: data, hostPath: {{path: {volume:?}}}}}]");
        let mount = "volumeMounts: [{name: data, mountPath: /data}]";
        let manifest = pod(name, &self.image, PORT, &fields)
            .replace("annotations: {", "annotations: {wasm.bireme.dev/runtime-config.app: config/toml, ")
            .replace("ports:", &format!("{mount}, env: [{{name: BIREME_STORE_FILES, value: '{choice}'}}], ports:"));

        self.kubectl.ok(&["delete", "pod", name, "--ignore-not-found", TIMEOUT]);
        self.client.increment(&self.run(name, &manifest))
    }

    /// Runs a command that must succeed, and returns its output.
    #[track_caller]
    fn bireme(&self, arguments: &[&str]) -> String {
        let output =
            Command::new(BIREME).args(arguments).env("KUBECONFIG", self.cluster.kubeconfig()).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Takes a backup with volumes that replaces the earlier ones.
    fn back_up(&self) -> Output {
        let (folder, kubeconfig) = (self.cluster.folder(), self.cluster.kubeconfig());
        fs::write(folder.join("passphrase"), "correct horse battery").unwrap();
        let arguments = ["backup", "repository", "--volumes", "--keep=1", "--passphrase-file=passphrase"];
        Command::new(BIREME).args(arguments).current_dir(folder).env("KUBECONFIG", kubeconfig).output().unwrap()
    }

    /// Waits until the output of kubectl contains `part`, and returns it.
    #[track_caller]
    fn expect_output(&self, arguments: &[&str], part: &str) -> String {
        let output = wait::poll(LIMIT, || Some(self.kubectl.ok(arguments)).filter(|output| output.contains(part)));
        output.unwrap_or_else(|| panic!("{part:?} is not in {}", self.kubectl.run(arguments)))
    }
}

#[test]
fn a_pod_keeps_serving_with_its_engine_and_doctor_names_it_until_it_is_replaced() {
    let mut counters = Counters::start();
    let manifest = pod("counter", &counters.image, PORT, "");
    let address = counters.run("counter", &manifest);
    assert_eq!(counters.client.increment(&address), "1");

    counters.cluster.stop();
    assert_eq!(counters.client.increment(&address), "2");
    counters.cluster.restart();
    assert_eq!(counters.client.increment(&address), "3");
    assert_eq!(field(&counters.kubectl, "pod/counter", ".status.containerStatuses[0].restartCount"), "0");

    let is_named = || {
        let report = Command::new(BIREME).args(["doctor", "--data-dir"]).arg(counters.cluster.data()).output().unwrap();
        String::from_utf8(report.stdout).unwrap().contains("default/counter")
    };
    assert_eq!(is_named(), first_release() != Path::new(BIREME));
    counters.kubectl.ok(&["delete", "pod", "counter", TIMEOUT]);
    assert_eq!(counters.client.increment(&counters.run("counter", &manifest)), "4");
    assert!(!is_named());
}

#[test]
fn rollouts_keep_their_data_and_its_loss_must_be_accepted() {
    let mut counters = Counters::start();
    // Without the label of Argo Rollouts, each revision gets a store of its own.
    let old = ["web-5d4f8b7c9", "cart-5d4f8b7c9", "cart-6c7b9d8f4"].map(|name| counters.run_revision(name, "revision"));
    assert_eq!([0, 1, 2, 2].map(|pod| counters.client.increment(&old[pod])), ["1", "1", "1", "2"]);

    counters.upgrade();
    let Counters { client, kubectl, .. } = &counters;
    let web = counters.run_revision("web-7f8d9c4b5", ARGO_LABEL);
    assert_eq!([&web, &old[0], &old[2]].map(|pod| client.increment(pod)), ["2", "3", "3"]);

    let cart = counters.run_revision("cart-7f8d9c4b5", ARGO_LABEL);
    client.expect_error(&cart, "kubectl exec bireme-store-0 -- choose rollout.cart DIRECTORY");
    kubectl.ok(&["exec", STORE, "--", "choose", "rollout.cart", "replicaset.cart-6c7b9d8f4"]);
    assert_eq!(client.increment(&cart), "4");

    let volume = kubectl.ok(&["get", "pv", "-o", "jsonpath={.items[0].spec.local.path}"]);
    fs::remove_dir_all(Path::new(&volume).join("replicaset.web-5d4f8b7c9")).unwrap();
    client.expect_error(&web, "kubectl exec bireme-store-0 -- accept-loss rollout.web");
    kubectl.ok(&["exec", STORE, "--", "accept-loss", "rollout.web"]);
    assert_eq!([client.increment(&web), client.increment(&cart)], ["1", "5"]);

    // The volume is emptied, and the store starts again.
    counters.expect_output(&["describe", "secret", "bireme-store"], "bireme.dev/store-started-on");
    check_output(&counters.back_up(), true, ": 1 volume and");
    fs::read_dir(&volume).unwrap().try_for_each(|entry| fs::remove_dir_all(entry?.path())).unwrap();
    kubectl.ok(&["delete", STORE, TIMEOUT]);
    counters.expect_output(&["get", "pods", "--field-selector=status.phase=Running"], "bireme-store-0");
    wait_for(kubectl, STORE, ".status.containerStatuses[0].ready", |ready| ready == "true");
    client.expect_error(&cart, "bireme volume accept-loss");
    check_output(&counters.back_up(), false, "the volume of the default store has been emptied");
    counters.bireme(&["volume", "accept-loss", CLAIM]);
    assert_eq!(client.increment(&cart), "1");

    kubectl.ok(&["delete", &format!("pvc/{CLAIM}"), STORE, "--wait=false"]);
    counters.expect_output(&["get", "events", "--field-selector=reason=FailedMount"], "bireme volume accept-loss");
    client.expect_error(&cart, "the default store");
    let explanation = counters.bireme(&["why", "replicaset/cart-7f8d9c4b5"]);
    assert!(explanation.contains("The default store of this namespace is not running"), "{explanation}");
    counters.bireme(&["volume", "accept-loss", CLAIM]);
    assert_eq!(client.increment(&cart), "1");
}

#[test]
fn data_in_the_default_store_is_not_hidden_by_a_path() {
    let mut counters = Counters::start();
    let volume = counters.cluster.folder().join("volume");
    fs::create_dir(&volume).unwrap();
    fs::set_permissions(&volume, fs::Permissions::from_mode(0o777)).unwrap();
    let config = "--from-literal=toml=key_value_store.default = {type = 'spin', path = '/data/shop.db'}";
    counters.kubectl.ok(&["create", "secret", "generic", "config", config]);
    assert_eq!(counters.count_with_path("shop", "wasm", "ignore"), "1");

    counters.upgrade();
    assert_eq!(counters.count_with_path("shop", "wasm", ""), "2");
    counters.expect_output(&["logs", "shop"], "uses the default store, because /data/shop.db is missing");

    assert_eq!(counters.count_with_path("shop", "wasm", "use"), "1");
    assert_eq!(counters.count_with_path("shop", "wasm", ""), "3");
    let log = counters.expect_output(&["logs", "shop"], "both /data/shop.db and the default store have data");
    assert!(log.contains("BIREME_STORE_FILES=use"), "{log}");

    assert_eq!(counters.count_with_path("new", "wasm-dense", ""), "2");
    assert_eq!(counters.count_with_path("new", "wasm-dense", "ignore"), "1");

    // Without any data, the file is created. Each worker has its own user, and `hostPath` has no `fsGroup`.
    fs::remove_file(volume.join("shop.db")).unwrap();
    assert_eq!(["blue", "green"].map(|name| counters.count_with_path(name, "wasm", "")), ["1", "2"]);
}
