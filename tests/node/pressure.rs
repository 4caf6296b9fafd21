//! Node pressure and shutdown: conditions and taints of the node, and evictions in the documented order.

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::support::cluster::Cluster;
use crate::support::images::Images;
use crate::support::kernel;
use crate::support::kubectl::Kubectl;
use crate::support::objects::{self, TIMEOUT, field};
use crate::support::recorded_events::wait_for_event;

const SLEEP: &str = "args: [sh, -c, 'trap \"exit 0\" TERM; sleep 1000 & wait']";

/// A cluster with an image for its pods.
struct Fixture {
    // Dropped before the registry that it pulls from.
    cluster: Cluster,
    busybox: String,
    _images: Images,
}

impl Fixture {
    /// Starts a cluster with these settings of the node.
    fn new(node: &str) -> Self {
        let images = Images::serve();
        let busybox = images.busybox();
        let cluster = Cluster::configured(|_| format!("node: {node}\n"));
        Self { cluster, busybox, _images: images }
    }

    fn pod(&self, name: &str, container: &str, fields: &[&str]) -> String {
        objects::pod(name, &[&format!("{{name: main, image: '{}', {container}}}", self.busybox)], fields)
    }

    #[track_caller]
    fn wait_for_field(&self, object: &str, path: &str, value: &str) {
        objects::wait_for_field(&self.cluster, &self.cluster.kubectl(), object, path, value);
    }

    /// Path of a condition's status, reason and message.
    fn condition(kind: &str) -> String {
        format!(".status.conditions[?(@.type=='{kind}')]['status','reason','message']")
    }
}

fn create(kubectl: &Kubectl, manifest: &str) {
    objects::create(kubectl, manifest);
}

#[test]
fn pods_are_evicted_one_by_one_under_memory_pressure() {
    let mut fixture = Fixture::new("{maxPods: 110}");
    let kubectl = fixture.cluster.kubectl();
    let with_request = format!("{SLEEP}, resources: {{requests: {{memory: 64Mi}}}}");
    let exists = "tolerations: [{operator: Exists}]";
    create(&kubectl, &fixture.pod("modest", &with_request, &[exists]));
    create(&kubectl, &fixture.pod("greedy", SLEEP, &[exists]));
    kubectl.ok(&["wait", "--for=condition=Ready", "pod/modest", "pod/greedy", TIMEOUT]);

    // The threshold comes only now, so that no pod is evicted before both run. It is more than any machine has.
    let soft = "evictionSoft: {memory.available: 1Pi}, evictionSoftGracePeriod: {memory.available: 1s}";
    let settings = format!("{soft}, evictionMaxPodGracePeriod: 1, evictionPressureTransitionPeriod: 1s");
    fixture.cluster.stop();
    let file = fixture.cluster.folder().join("up.yaml");
    std::fs::write(&file, std::fs::read_to_string(&file).unwrap().replace("maxPods: 110", &settings)).unwrap();
    fixture.cluster.restart();

    let short = "True KubeletHasInsufficientMemory kubelet has insufficient memory available";
    fixture.wait_for_field("node/node", &Fixture::condition("MemoryPressure"), short);
    fixture.wait_for_field(
        "node/node",
        ".spec.taints[?(@.key=='node.kubernetes.io/memory-pressure')].effect",
        "NoSchedule",
    );
    wait_for_event(
        &kubectl,
        "node",
        "Normal NodeHasInsufficientMemory Node node status is now: NodeHasInsufficientMemory",
    );
    wait_for_event(&kubectl, "node", "Warning EvictionThresholdMet Attempting to reclaim memory");
    fixture.wait_for_field("pod/greedy", ".status.phase", "Failed");
    let words = field(&kubectl, "pod/greedy", ".status['reason','message']");
    assert!(
        words.starts_with("Evicted The node was low on resource: memory. Threshold quantity: 1Pi, available: "),
        "{words}"
    );
    assert!(words.contains("Container main was using "), "{words}");
    assert!(words.ends_with(", request is 0, has larger consumption of memory. "), "{words}");
    let target = ".status.conditions[?(@.type=='DisruptionTarget')]['status','reason']";
    assert_eq!(field(&kubectl, "pod/greedy", target), "True TerminationByKubelet");
    wait_for_event(&kubectl, "greedy", "Warning Evicted The node was low on resource: memory.");
    // The pod within its request is evicted after the one without a request.
    fixture.wait_for_field("pod/modest", ".status['phase','reason']", "Failed Evicted");
    let ended = |name: &str| field(&kubectl, name, ".status.containerStatuses[0].state.terminated.finishedAt");
    assert!(ended("pod/greedy") <= ended("pod/modest"));
    // This pod bypasses the scheduler, which respects the taint.
    create(&kubectl, &fixture.pod("late", SLEEP, &["nodeName: node"]));
    fixture.wait_for_field("pod/late", ".status.reason", "Evicted");
    let words = field(&kubectl, "pod/late", ".status.message");
    assert_eq!(words, "Pod was rejected: The node had condition: [MemoryPressure]. ");
}

#[test]
fn a_pod_over_its_ephemeral_storage_limit_is_evicted() {
    let fixture = Fixture::new("{podPidsLimit: 100, kubeReserved: {cpu: 100m, memory: 64Mi}, maxPods: 7}");
    let kubectl = fixture.cluster.kubectl();
    let fill = |path: &str| format!("args: [sh, -c, 'dd if=/dev/zero of={path} bs=1M count=8; sleep 1000']");
    let volume = "volumes: [{name: v, emptyDir: {sizeLimit: 2Mi}}]";
    let mounts = "volumeMounts: [{name: v, mountPath: /v}]";
    create(&kubectl, &fixture.pod("volume", &format!("{}, {mounts}", fill("/v/file")), &[volume]));
    let limit = "resources: {limits: {ephemeral-storage: 3Mi}}";
    create(&kubectl, &fixture.pod("layer", &format!("{}, {limit}", fill("/file")), &[]));
    for (pod, message) in [
        ("volume", "Usage of EmptyDir volume \"v\" exceeds the limit \"2Mi\". "),
        ("layer", "Pod ephemeral local storage usage exceeds the total limit of containers 3Mi. "),
    ] {
        fixture.wait_for_field(
            &format!("pod/{pod}"),
            ".status['phase','reason','message']",
            &format!("Failed Evicted {message}"),
        );
        wait_for_event(&kubectl, pod, &format!("Warning Evicted {message}"));
    }
    // The other settings show in the node's status.
    assert_eq!(field(&kubectl, "node/node", ".status.allocatable.pods"), "7");
    let memory = |list: &str| field(&kubectl, "node/node", &format!(".status.{list}.memory"));
    let kib = |list: &str| memory(list).strip_suffix("Ki").unwrap().parse::<u64>().unwrap();
    assert_eq!(kib("capacity") - kib("allocatable"), (64 + 100) << 10);
}

#[test]
fn a_node_that_shuts_down_stops_pods_by_priority_and_rejects_new_ones() {
    let groups = "[{priority: 0, shutdownGracePeriodSeconds: 600}, {priority: 1000, shutdownGracePeriodSeconds: 2}]";
    let mut fixture = Fixture::new(&format!("{{shutdownGracePeriodByPodPriority: {groups}}}"));
    let kubectl = fixture.cluster.kubectl();
    create(&kubectl, "{apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: high}, value: 1000}");
    let slow = "args: [sh, -c, 'trap \"\" TERM; exec sleep 1000']";
    create(&kubectl, &fixture.pod("low", slow, &[]).replace("PeriodSeconds: 1", "PeriodSeconds: 600"));
    // It needs more than a second to end, because times in a status are whole seconds.
    let slow_end = "args: [sh, -c, 'trap \"sleep 1.2; exit 0\" TERM; sleep 1000 & wait']";
    create(&kubectl, &fixture.pod("high", slow_end, &["priorityClassName: high", "priority: 1000"]));
    kubectl.ok(&["wait", "--for=condition=Ready", "pod/low", "pod/high", TIMEOUT]);
    kill(fixture.cluster.pid(), Signal::SIGPWR).unwrap();
    fixture.wait_for_field("node/node", &Fixture::condition("Ready"), "False KubeletNotReady node is shutting down");
    create(&kubectl, &fixture.pod("late", SLEEP, &["nodeName: node"]));
    fixture.wait_for_field("pod/late", ".status.reason", "NodeShutdown");
    assert_eq!(field(&kubectl, "pod/high", ".status.phase"), "Running");

    // The shutdown has waited for this pod so far.
    let group = kernel::pod_cgroup(fixture.cluster.instance(), &field(&kubectl, "pod/low", ".metadata.uid")).unwrap();
    let sleeper = kernel::processes(&group).into_iter().find(|process| process.command().starts_with("sleep"));
    kill(Pid::from_raw(sleeper.expect("the pod has not got its grace period").0), Signal::SIGKILL).unwrap();
    let (code, log) = fixture.cluster.wait_for_exit();
    assert_eq!(code, Some(0), "{log}");
    fixture.cluster.restart();
    let ended = "Failed Terminated Pod was terminated in response to imminent node shutdown.";
    let [low, high] = ["pod/low", "pod/high"].map(|pod| {
        fixture.wait_for_field(pod, ".status['phase','reason','message']", ended);
        field(&kubectl, pod, ".status.containerStatuses[0].state.terminated.finishedAt")
    });
    assert!(!low.is_empty() && low < high, "the pod of lower priority must end first: {low}, then {high}");
    let target = ".status.conditions[?(@.type=='DisruptionTarget')]['status','reason']";
    assert_eq!(field(&kubectl, "pod/high", target), "True TerminationByKubelet");
    fixture.wait_for_field(
        "node/node",
        &Fixture::condition("Ready"),
        "True KubeletReady kubelet is posting ready status",
    );
}
