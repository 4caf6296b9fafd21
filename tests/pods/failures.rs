//! Failures of pods: their status and events name the cause and a remedy, and other pods are not affected.

use std::path::Path;
use std::sync::Arc;

use crate::support::cluster::Cluster;
use crate::support::fixture::Shared;
use crate::support::images::{self, Images};
use crate::support::kubectl::Kubectl;
use crate::support::objects::{self, TIMEOUT, field};
use crate::support::tarball::{Entry, image_of};
use crate::support::wait::{self, LIMIT};

const NEVER: &str = "restartPolicy: Never";
const WAITING: &str = ".status.containerStatuses[0].state.waiting";
const TERMINATED: &str = ".status.containerStatuses[0].state.terminated";

/// A cluster with a healthy pod.
#[derive(Debug)]
struct Fixture {
    // Dropped before the registry that it pulls from.
    cluster: Cluster,
    images: Images,
    busybox: String,
}

fn fixture() -> Arc<Fixture> {
    static FIXTURE: Shared<Fixture> = Shared::new();
    FIXTURE.get(|| {
        let images = Images::serve();
        let busybox = images.busybox();
        let cluster = Cluster::start();
        let kubectl = cluster.kubectl();
        let script = "trap \"exit 0\" TERM; sleep 100000 & wait";
        let container = format!("{{name: main, image: '{busybox}', args: [sh, -c, '{script}']}}");
        objects::create(&kubectl, &objects::pod("healthy", &[&container], &[]));
        kubectl.ok(&["wait", "--for=condition=Ready", "pod/healthy", TIMEOUT]);
        Fixture { cluster, images, busybox }
    })
}

/// Runs a test in a new namespace. Afterwards, the healthy pod must still be healthy, and new ones run.
#[track_caller]
fn check(namespace: &str, test: impl FnOnce(&Fixture, &Kubectl)) {
    let fixture = fixture();
    let kubectl = Kubectl { namespace: namespace.into(), ..fixture.cluster.kubectl() };
    objects::create(&kubectl, &format!("{{apiVersion: v1, kind: Namespace, metadata: {{name: {namespace}}}}}"));
    test(&fixture, &kubectl);
    let healthy = |path: &str| objects::field(&fixture.cluster.kubectl(), "pod/healthy", path);
    assert_eq!(healthy(".status.phase"), "Running");
    assert_eq!(healthy(".status.containerStatuses[0]['ready','restartCount']"), "true 0");
    objects::create(&kubectl, &fixture.pod("later", "echo well", NEVER));
    objects::wait_for_field(&fixture.cluster, &kubectl, "pod/later", ".status.phase", "Succeeded");
    assert_eq!(kubectl.ok(&["logs", "later"]), "well\n");
}

impl Fixture {
    /// A pod that runs a shell script.
    fn pod(&self, name: &str, script: &str, field: &str) -> String {
        let container = format!("{{name: main, image: '{}', args: [sh, -c, '{script}']}}", self.busybox);
        objects::pod(name, &[&container], &[field])
    }

    /// Waits until a field of the pod `failing` has a value.
    #[track_caller]
    fn wait_for_field(&self, kubectl: &Kubectl, path: &str, value: &str) {
        objects::wait_for_field(&self.cluster, kubectl, "pod/failing", path, value);
    }

    /// Creates the pod `failing` with an image that cannot be pulled; returns the message of its status and of the event.
    #[track_caller]
    fn pull_error(&self, kubectl: &Kubectl, image: &str) -> String {
        objects::create(kubectl, &objects::pod("failing", &[&format!("{{name: main, image: '{image}'}}")], &[]));
        // Both fields are read at once, because each new attempt changes them.
        let path = format!("{WAITING}['reason','message']");
        let message = objects::wait_for_field_where(&self.cluster, kubectl, "pod/failing", &path, |waiting| {
            waiting.starts_with("ImagePullBackOff ")
        });
        assert!(message.contains(&format!("Back-off pulling image \"{image}\"")), "{message}");
        wait_for_event(self, kubectl, "failing", "Error: ErrImagePull");
        let events = wait_for_event(self, kubectl, "failing", "Failed to pull image");
        let pull = events.lines().find(|line| line.contains("Failed to pull image")).unwrap();
        assert!(pull.contains(image), "{pull}");
        format!("{message}\n{pull}")
    }
}

/// Waits for an event of a pod that contains `words`, and returns all its events.
#[track_caller]
fn wait_for_event(fixture: &Fixture, kubectl: &Kubectl, pod: &str, words: &str) -> String {
    let selector = format!("involvedObject.name={pod}");
    let path = "jsonpath={range .items[*]}{.type} {.reason} {.message}{\"\\n\"}{end}";
    let mut events = String::new();
    let found = wait::poll(LIMIT, || {
        events = kubectl.ok(&["get", "events", "--field-selector", &selector, "-o", path]);
        events.contains(words).then_some(())
    });
    assert!(found.is_some(), "no event contains {words:?}:\n{events}\n{}", fixture.cluster.logs());
    events
}

#[test]
fn an_unknown_tag_is_reported_and_pulled_once_it_exists() {
    check("unknown-tag", |fixture, kubectl| {
        let wasm = images::guest(&fixture.images.blobs, "hello-module");
        let known = fixture.images.publish("not-yet", &wasm);
        let missing = known.replace(":1", ":2");
        let error = fixture.pull_error(kubectl, &missing);
        assert!(error.contains("not found in the registry; check the name and the tag"), "{error}");
        fixture.images.publish_as("not-yet", "2", &wasm);
        fixture.wait_for_field(kubectl, ".status.containerStatuses[0].lastState.terminated.exitCode", "3");
    });
}

#[test]
fn an_altered_layer_is_refused() {
    check("altered", |fixture, kubectl| {
        let blobs = &fixture.images.blobs;
        let image = image_of(blobs, &[&[Entry::file("bin/altered", b"as published")]]);
        let reference = fixture.images.publish("altered", &image);
        let manifest: serde_json::Value = serde_json::from_slice(&blobs.read(&image).unwrap()).unwrap();
        let layer = manifest["layers"][0]["digest"].as_str().unwrap().to_owned();
        let path = blobs.path(&layer.parse().unwrap());
        let mut bytes = std::fs::read(&path).unwrap();
        let at = bytes.windows(12).position(|window| window == b"as published").unwrap();
        bytes[at..at + 12].copy_from_slice(b"as forged!!!");
        std::fs::write(&path, bytes).unwrap();
        let error = fixture.pull_error(kubectl, &reference);
        assert!(error.contains(&format!("not {layer}: the content was altered")), "{error}");
    });
}

#[test]
fn an_altered_manifest_is_refused() {
    check("altered-manifest", |fixture, kubectl| {
        let blobs = &fixture.images.blobs;
        let image = image_of(blobs, &[&[Entry::file("bin/other", b"as published")]]);
        let reference = fixture.images.publish("altered-manifest", &image);
        let by_digest = format!("{}@{image}", reference.strip_suffix(":1").unwrap());
        let text = String::from_utf8(blobs.read(&image).unwrap()).unwrap();
        std::fs::write(blobs.path(&image), text.replace("\"schemaVersion\":2", "\"schemaVersion\": 2")).unwrap();
        let error = fixture.pull_error(kubectl, &by_digest);
        assert!(error.contains(image.as_str()) && error.contains("the content was altered"), "{error}");
    });
}

/// Name of a file that a layer tries to write outside its directory.
const ESCAPED_FILE: &str = "escaped-from-a-layer";

/// Checks that an image whose layer would write outside its directory is refused with `words`, and writes nothing there.
#[track_caller]
fn check_escape(namespace: &str, entries: impl FnOnce(&Path) -> Vec<Entry>, words: &str) {
    check(namespace, |fixture, kubectl| {
        let outside = fixture.cluster.folder().join(namespace);
        std::fs::create_dir(&outside).unwrap();
        let image = image_of(&fixture.images.blobs, &[&entries(&outside)]);
        let error = fixture.pull_error(kubectl, &fixture.images.publish(namespace, &image));
        assert!(error.contains("layer") && error.contains(words), "{error}");
        assert_eq!(std::fs::read_dir(&outside).unwrap().count(), 0, "the layer wrote a file outside its directory");
        assert_eq!(find(&fixture.cluster.data(), ESCAPED_FILE), Vec::<String>::new(), "files of the layer are left");
    });
}

/// Paths of the files with a name, below a folder.
fn find(folder: &Path, name: &str) -> Vec<String> {
    let output = std::process::Command::new("find").arg(folder).args(["-name", name]).output().unwrap();
    String::from_utf8(output.stdout).unwrap().lines().map(str::to_owned).collect()
}

#[test]
fn a_layer_with_a_path_above_its_root_is_refused() {
    let entries = |_: &Path| vec![Entry::file(&format!("../../../../{ESCAPED_FILE}"), b"evil")];
    check_escape("climbing", entries, "leads out of the layer");
}

/// Links lead where they lead in a container: `..` of the root is the root, and so is `/`.
#[test]
fn files_behind_symbolic_links_stay_in_the_image() {
    check("linking", |fixture, kubectl| {
        let shell = std::fs::read(images::BUSYBOX).unwrap();
        let outside = fixture.cluster.folder().join("linking");
        std::fs::create_dir(&outside).unwrap();
        let entries = [
            Entry::link("up", "../../../.."),
            Entry::file("up/evil", b"caught"),
            Entry::file("up/sh", &shell),
            Entry::link("way", outside.to_str().unwrap()),
            Entry::file("way/evil", b" twice"),
        ];
        let image = fixture.images.publish("linking", &image_of(&fixture.images.blobs, &[&entries]));
        let container = format!("{{name: main, image: '{image}', command: [/sh, -c, 'cat /evil /way/evil']}}");
        objects::create(kubectl, &objects::pod("failing", &[&container], &[NEVER]));
        fixture.wait_for_field(kubectl, ".status.phase", "Succeeded");
        assert_eq!(kubectl.ok(&["logs", "failing"]), "caught twice");
        assert_eq!(std::fs::read_dir(&outside).unwrap().count(), 0, "the layer wrote a file outside its directory");
        let paths = find(&fixture.cluster.data(), "evil");
        let outside = paths.iter().filter(|path| !path.contains("/images/layers/"));
        assert_eq!(outside.collect::<Vec<_>>(), Vec::<&String>::new());
    });
}

#[test]
fn a_missing_import_is_named() {
    check("import", |fixture, kubectl| {
        let image = fixture.images.guest("needs-import");
        objects::create(kubectl, &objects::pod("failing", &[&format!("{{name: main, image: '{image}'}}")], &[]));
        let message = objects::wait_for_field_where(
            &fixture.cluster,
            kubectl,
            "pod/failing",
            &format!("{WAITING}.message"),
            |message| message.contains("example:unknown/store@1.0.0-rc1"),
        );
        assert!(!message.contains("wasi:cli/environment"), "an available import is named too: {message}");
        wait_for_event(fixture, kubectl, "failing", "example:unknown/store@1.0.0-rc1");
    });
}

#[test]
fn a_trap_is_reported_with_its_functions() {
    check("trap", |fixture, kubectl| {
        let image = fixture.images.guest("trap");
        objects::create(kubectl, &objects::pod("failing", &[&format!("{{name: main, image: '{image}'}}")], &[NEVER]));
        fixture.wait_for_field(kubectl, ".status.phase", "Failed");
        assert_eq!(field(kubectl, "pod/failing", &format!("{TERMINATED}.reason")), "WasmTrap");
        let messages = [
            field(kubectl, "pod/failing", &format!("{TERMINATED}.message")),
            wait_for_event(fixture, kubectl, "failing", "Warning WasmTrap Container main trapped: wasm trap: "),
        ];
        for message in messages {
            let expected = ["integer divide by zero", "faulty!divide_by_zero"];
            assert!(expected.iter().all(|words| message.contains(words)), "{message}");
        }
    });
}

#[test]
fn a_command_that_does_not_exist_is_named() {
    check("command", |fixture, kubectl| {
        let container = format!("{{name: main, image: '{}', command: [/no/such/program]}}", fixture.busybox);
        objects::create(kubectl, &objects::pod("failing", &[&container], &[NEVER]));
        fixture.wait_for_field(kubectl, ".status.phase", "Failed");
        assert_eq!(field(kubectl, "pod/failing", &format!("{TERMINATED}.reason")), "StartError");
        assert_eq!(field(kubectl, "pod/failing", &format!("{TERMINATED}.exitCode")), "128");
        let message = field(kubectl, "pod/failing", &format!("{TERMINATED}.message"));
        assert!(message.contains("/no/such/program"), "{message}");
        wait_for_event(fixture, kubectl, "failing", "/no/such/program");
    });
}

#[test]
fn a_working_directory_that_is_a_file_is_named() {
    check("directory", |fixture, kubectl| {
        let container = format!("{{name: main, image: '{}', args: [sh], workingDir: /bin/sh}}", fixture.busybox);
        objects::create(kubectl, &objects::pod("failing", &[&container], &[NEVER]));
        fixture.wait_for_field(kubectl, ".status.phase", "Failed");
        let message = field(kubectl, "pod/failing", &format!("{TERMINATED}.message"));
        assert!(message.contains("/bin/sh"), "{message}");
    });
}

#[test]
fn a_crashing_container_is_restarted_with_back_off_and_keeps_its_previous_log() {
    check("crash", |fixture, kubectl| {
        let script = "echo last words of $HOSTNAME; exit 5";
        objects::create(kubectl, &fixture.pod("failing", script, "restartPolicy: Always"));

        // The container keeps restarting, so one version of the status is checked, and the commands are repeated.
        let path = ".status.containerStatuses[0]";
        let status = objects::wait_for_field_where(&fixture.cluster, kubectl, "pod/failing", path, |status| {
            status.contains("\"reason\":\"CrashLoopBackOff\"") && !status.contains("\"restartCount\":0")
        });
        let status: serde_json::Value = serde_json::from_str(&status).unwrap();
        let last = &status["lastState"]["terminated"];
        assert!(last["exitCode"] == 5 && last["reason"] == "Error", "{status}");
        let delay = 5 << status["restartCount"].as_u64().unwrap();
        let expected = format!("back-off {delay}s restarting failed container=main pod=failing");
        assert!(status["state"]["waiting"]["message"].as_str().unwrap().contains(&expected), "{status}");

        let previous = || kubectl.run(&["logs", "--previous", "failing"]);
        let kept = wait::poll(LIMIT, || (previous().stdout == "last words of failing\n").then_some(()));
        assert!(kept.is_some(), "{}", previous());
        let row = || kubectl.ok(&["get", "pod", "failing", "--no-headers"]);
        let is_shown = || row().split_whitespace().take(3).eq(["failing", "0/1", "CrashLoopBackOff"]);
        assert!(wait::poll(LIMIT, || is_shown().then_some(())).is_some(), "{}", row());
        wait_for_event(fixture, kubectl, "failing", "Back-off restarting failed container main");
    });
}

#[test]
fn a_container_over_its_memory_limit_is_killed_alone() {
    check("memory", |fixture, kubectl| {
        let limit = "resources: {limits: {memory: 16Mi}}";
        let eat = "[sh, -c, 'exec dd if=/dev/zero of=/dev/null bs=64M count=1']";
        let hungry = format!("{{name: hungry, image: '{}', args: {eat}, {limit}}}", fixture.busybox);
        let modest = format!("{{name: modest, image: '{}', args: [sh, -c, 'sleep 1000']}}", fixture.busybox);
        objects::create(kubectl, &objects::pod("failing", &[&hungry, &modest], &[NEVER]));
        let of = |name: &str, field: &str| format!(".status.containerStatuses[?(@.name=='{name}')].state.{field}");
        fixture.wait_for_field(kubectl, &of("hungry", "terminated.reason"), "OOMKilled");
        fixture.wait_for_field(kubectl, &of("hungry", "terminated.exitCode"), "137");
        let started = of("modest", "running.startedAt");
        objects::wait_for_field_where(&fixture.cluster, kubectl, "pod/failing", &started, |time| !time.is_empty());
    });
}

/// Checks that a container with a reference to a missing object reports `words`, and runs once the object exists.
#[track_caller]
fn check_missing(namespace: &str, environment: &str, words: &str, missing: &str) {
    check(namespace, |fixture, kubectl| {
        let container = format!(
            "{{name: main, image: '{}', args: [sh, -c, 'echo \"value $VALUE\"'], {environment}}}",
            fixture.busybox
        );
        objects::create(kubectl, &objects::pod("failing", &[&container], &[NEVER]));
        fixture.wait_for_field(kubectl, &format!("{WAITING}.reason"), "CreateContainerConfigError");
        assert_eq!(field(kubectl, "pod/failing", &format!("{WAITING}.message")), words);
        wait_for_event(fixture, kubectl, "failing", words);
        objects::create(kubectl, missing);
        fixture.wait_for_field(kubectl, ".status.phase", "Succeeded");
        assert_eq!(kubectl.ok(&["logs", "failing"]), "value found\n");
    });
}

#[test]
fn a_container_waits_for_a_missing_config_map() {
    check_missing(
        "no-config-map",
        "env: [{name: VALUE, valueFrom: {configMapKeyRef: {name: absent, key: VALUE}}}]",
        "configmap \"absent\" not found",
        "{apiVersion: v1, kind: ConfigMap, metadata: {name: absent}, data: {VALUE: found}}",
    );
}

#[test]
fn a_container_waits_for_a_missing_secret() {
    check_missing(
        "no-secret",
        "envFrom: [{secretRef: {name: absent}}]",
        "secret \"absent\" not found",
        "{apiVersion: v1, kind: Secret, metadata: {name: absent}, stringData: {VALUE: found}}",
    );
}

#[test]
fn a_pod_waits_for_the_config_map_of_a_volume() {
    check("no-volume", |fixture, kubectl| {
        let container = format!(
            "{{name: main, image: '{}', args: [sh, -c, 'cat /in/key'], volumeMounts: [{{name: in, mountPath: /in}}]}}",
            fixture.busybox
        );
        let volumes = "volumes: [{name: in, configMap: {name: absent}}]";
        objects::create(kubectl, &objects::pod("failing", &[&container], &[NEVER, volumes]));
        let events = wait_for_event(fixture, kubectl, "failing", "FailedMount");
        assert!(events.contains("configmap \"absent\" not found") && events.contains("\"in\""), "{events}");
        fixture.wait_for_field(kubectl, &format!("{WAITING}.reason"), "ContainerCreating");
        objects::create(kubectl, "{apiVersion: v1, kind: ConfigMap, metadata: {name: absent}, data: {key: found}}");
        fixture.wait_for_field(kubectl, ".status.phase", "Succeeded");
        assert_eq!(kubectl.ok(&["logs", "failing"]), "found");
    });
}

#[test]
fn linux_and_wasm_containers_see_their_volumes() {
    check("volumes", |fixture, kubectl| {
        objects::create(kubectl, "{apiVersion: v1, kind: ConfigMap, metadata: {name: settings}, data: {color: blue}}");
        objects::create(
            kubectl,
            "{apiVersion: v1, kind: Secret, metadata: {name: keys}, stringData: {token: opensesame}}",
        );
        let mounts = "volumeMounts: [{name: settings, mountPath: /settings}, {name: keys, mountPath: /keys, readOnly: \
                      true}, {name: scratch, mountPath: /scratch}]";
        let linux = format!(
            "{{name: linux, image: '{}', args: [sh, -c, 'cat /settings/color /keys/token; until grep . /scratch/note \
             2>/dev/null; do sleep 0.1; done; touch /settings/x 2>/dev/null || echo read-only'], {mounts}}}",
            fixture.busybox
        );
        let wasm = format!(
            "{{name: wasm, image: '{}', args: [cat=/settings/color, cat=/keys/token, write=/scratch/note, \
             write=/settings/x], {mounts}}}",
            fixture.images.guest("hello-cli")
        );
        let volumes = "volumes: [{name: settings, configMap: {name: settings}}, {name: keys, secret: {secretName: keys}}, \
                       {name: scratch, emptyDir: {}}]";
        objects::create(kubectl, &objects::pod("reader", &[&linux, &wasm], &[NEVER, volumes]));
        objects::wait_for_field(&fixture.cluster, kubectl, "pod/reader", ".status.phase", "Succeeded");
        let linux = kubectl.ok(&["logs", "reader", "-c", "linux"]);
        assert!(linux.starts_with("blueopensesame") && linux.contains("written by the guest"), "{linux}");
        assert!(linux.ends_with("read-only\n"), "{linux}");
        let wasm = kubectl.ok(&["logs", "reader", "-c", "wasm"]);
        assert!(wasm.contains("file: blue\nfile: opensesame\nwrite: 20 bytes\n"), "{wasm}");
        assert!(wasm.contains("write: read-only") || wasm.contains("write: not-permitted"), "{wasm}");
    });
}

#[test]
fn all_errors_of_a_manifest_are_reported_at_once() {
    check("manifest", |_, kubectl| {
        let manifest = "
apiVersion: v1
kind: Pod
metadata: {name: Wrong_Name}
spec:
  restartPolicy: Sometimes
  containers:
  - {name: same, image: 'busybox:1', imagePullPolicy: Perhaps}
  - {name: same, image: '', ports: [{containerPort: 99999}]}
  - {name: asks, image: 'busybox:1', resources: {requests: {memory: 2Gi}, limits: {memory: 1Gi}}}
  - {name: mounts, image: 'busybox:1', volumeMounts: [{name: nothing, mountPath: /x}]}
";
        let error = kubectl.run_with(&["create", "-f", "-"], manifest).expect_failure(1);
        for field in [
            "metadata.name: Invalid value: \"Wrong_Name\"",
            "spec.restartPolicy: Unsupported value: \"Sometimes\": supported values: \"Always\", \"OnFailure\", \"Never\"",
            "spec.containers[0].imagePullPolicy: Unsupported value: \"Perhaps\"",
            "spec.containers[1].name: Duplicate value: \"same\"",
            "spec.containers[1].image: Required value",
            "spec.containers[1].ports[0].containerPort: Invalid value: 99999: must be between 1 and 65535, inclusive",
            "spec.containers[2].resources.requests: Invalid value: \"2Gi\": must be less than or equal to memory limit",
            "spec.containers[3].volumeMounts[0].name: Not found: \"nothing\"",
        ] {
            assert!(error.contains(field), "{field} is not in:\n{error}");
        }
    });
}
