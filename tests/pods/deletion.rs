//! Deletion of pods in every phase, with the grace period that the client chooses.

use crate::support;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::support::cluster::Cluster;
use crate::support::fixture::Shared;
use crate::support::images::Images;
use crate::support::objects::{self, TIMEOUT, field, wait_for_field};
use crate::support::wait::LIMIT;

/// Grace period of all pods here: far longer than the tests wait.
const GRACE: &str = "terminationGracePeriodSeconds: 300";
/// Far less than the grace period, and enough for a busy machine.
const SOON: Duration = Duration::from_secs(60);

/// A cluster with an image for its pods.
#[derive(Debug)]
struct Fixture {
    // Dropped before the registry that it pulls from.
    cluster: Cluster,
    busybox: String,
    _images: Images,
}

fn fixture() -> Arc<Fixture> {
    static FIXTURE: Shared<Fixture> = Shared::new();
    FIXTURE.get(|| {
        let images = Images::serve();
        Fixture { cluster: Cluster::start(), busybox: images.busybox(), _images: images }
    })
}

impl Fixture {
    fn container(&self, name: &str, script: &str, fields: &str) -> String {
        format!("{{name: {name}, image: '{}', args: [sh, -c, '{script}'], {fields}}}", self.busybox)
    }

    /// Creates a pod with init containers.
    fn create(&self, name: &str, init: &[&str], main: &str, fields: &[&str]) {
        let pod = objects::pod(name, &[main], fields).replace("  terminationGracePeriodSeconds: 1\n", "");
        let pod = match init {
            [] => pod,
            all => {
                pod.replace("  containers:", &format!("  initContainers:\n  - {}\n  containers:", all.join("\n  - ")))
            }
        };
        objects::create(&self.cluster.kubectl(), &pod);
    }

    /// Deletes a pod, and asserts that this does not take the whole grace period.
    #[track_caller]
    fn delete(&self, name: &str, options: &[&str]) {
        let begin = Instant::now();
        self.cluster.kubectl().ok(&[&["delete", "pod", name, TIMEOUT], options].concat());
        assert!(begin.elapsed() < SOON, "{name} took {:?}\n{}", begin.elapsed(), self.cluster.logs());
    }

    /// Waits until a process has `word` among its arguments.
    #[track_caller]
    fn wait_until_started(&self, word: &str) {
        let started = support::wait::poll(LIMIT, || runs(word).then_some(()));
        assert!(started.is_some(), "{word} does not run\n{}", self.cluster.logs());
    }

    /// Waits until no process has `word` among its arguments.
    #[track_caller]
    fn wait_until_ended(&self, word: &str) {
        let gone = support::wait::poll(LIMIT, || (!runs(word)).then_some(()));
        assert!(gone.is_some(), "{word} still runs\n{}", self.cluster.logs());
    }
}

/// Whether a process has `word` among its arguments.
fn runs(word: &str) -> bool {
    let processes = std::fs::read_dir("/proc").unwrap().filter_map(Result::ok);
    processes.into_iter().any(|process| {
        let words = std::fs::read(process.path().join("cmdline")).unwrap_or_default();
        words.split(|byte| *byte == 0).any(|argument| argument == word.as_bytes())
    })
}

#[test]
fn a_pod_that_is_pulling_its_image_is_deleted_at_once() {
    let fixture = fixture();
    // A registry that accepts connections and never responds.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let image = format!("{{name: main, image: '{}/no/answer:1'}}", silent.local_addr().unwrap());
    fixture.create("pulling", &[], &image, &[GRACE]);
    let (_connection, _) = silent.accept().unwrap();
    let waits = ".status.containerStatuses[0].state.waiting.reason";
    wait_for_field(&fixture.cluster, &fixture.cluster.kubectl(), "pod/pulling", waits, "ContainerCreating");
    fixture.delete("pulling", &[]);
}

#[test]
fn a_pod_is_deleted_during_its_init_container_or_post_start_hook() {
    let fixture = fixture();
    let kubectl = fixture.cluster.kubectl();
    let obeys = |seconds: u32| format!("trap \"exit 0\" TERM; sleep {seconds} & wait");
    let init = fixture.container("init", &obeys(70_001), "");
    let never = fixture.container("main", "exec sleep 70002", "");
    fixture.create("preparing", &[&init], &never, &[GRACE]);
    let started = ".status.initContainerStatuses[0].state.running.startedAt";
    objects::wait_for_field_where(&fixture.cluster, &kubectl, "pod/preparing", started, |time| !time.is_empty());
    // The shell ignores SIGTERM until it has set its trap.
    fixture.wait_until_started("70001");
    fixture.delete("preparing", &[]);
    fixture.wait_until_ended("70001");
    assert!(!runs("70002"), "the main container was started");
    // The same with a post-start hook that never ends.
    let hook = "lifecycle: {postStart: {exec: {command: [/bin/busybox, sleep, \"70003\"]}}}";
    let hooked = fixture.container("main", &obeys(70_004), hook);
    fixture.create("hooked", &[], &hooked, &[GRACE]);
    fixture.wait_until_started("70003");
    fixture.wait_until_started("70004");
    fixture.delete("hooked", &[]);
    fixture.wait_until_ended("70003");
    fixture.wait_until_ended("70004");
}

#[test]
fn clients_can_shorten_the_grace_period() {
    let fixture = fixture();
    let deaf = |seconds: u32| fixture.container("main", &format!("trap \"\" TERM; exec sleep {seconds}"), "");
    let ready = |name: &str| {
        let pod = format!("pod/{name}");
        fixture.cluster.kubectl().ok(&["wait", "--for=condition=Ready", &pod, TIMEOUT]);
    };
    fixture.create("now", &[], &deaf(70_005), &[GRACE]);
    ready("now");
    fixture.delete("now", &["--now"]);
    fixture.wait_until_ended("70005");
    fixture.create("forced", &[], &deaf(70_006), &[GRACE]);
    ready("forced");
    fixture.delete("forced", &["--grace-period=0", "--force"]);
    fixture.wait_until_ended("70006");
    // A second deletion with a shorter grace period counts.
    fixture.create("again", &[], &deaf(70_007), &[GRACE]);
    ready("again");
    let kubectl = fixture.cluster.kubectl();
    kubectl.ok(&["delete", "pod", "again", "--wait=false"]);
    assert_eq!(field(&kubectl, "pod/again", ".metadata.deletionGracePeriodSeconds"), "300");
    fixture.delete("again", &["--grace-period=1"]);
    fixture.wait_until_ended("70007");
}

#[test]
fn a_pod_succeeds_with_its_main_container_although_a_sidecar_runs() {
    let fixture = fixture();
    let kubectl = fixture.cluster.kubectl();
    let mount = "volumeMounts: [{name: notes, mountPath: /n}]";
    let side = "trap \"exit 5\" TERM; touch /n/trapped; sleep 70008 & wait";
    let side = fixture.container("side", side, &format!("restartPolicy: Always, {mount}"));
    let work = "until test -e /n/trapped; do sleep 0.1; done; test -e /n/tried || { touch /n/tried; exit 3; }";
    let work = fixture.container("main", work, mount);
    let fields = ["restartPolicy: OnFailure", "volumes: [{name: notes, emptyDir: {}}]", GRACE];
    fixture.create("work", &[&side], &work, &fields);
    wait_for_field(&fixture.cluster, &kubectl, "pod/work", ".status.phase", "Succeeded");
    let main = |path: &str| field(&kubectl, "pod/work", &format!(".status.containerStatuses[0].{path}"));
    assert_eq!((main("restartCount"), main("state.terminated.exitCode")), ("1".to_owned(), "0".to_owned()));
    assert_eq!(main("lastState.terminated.exitCode"), "3");
    let side = |path: &str| field(&kubectl, "pod/work", &format!(".status.initContainerStatuses[0].{path}"));
    assert_eq!((side("restartCount"), side("state.terminated.exitCode")), ("0".to_owned(), "5".to_owned()));
    fixture.wait_until_ended("70008");
    fixture.delete("work", &[]);
}
