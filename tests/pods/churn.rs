//! Starts and stops many pods while the agent and shims are killed: exit codes are reported correctly, and nothing is left.
//!
//! The suite runs a short test; `BIREME_SOAK_PODS` and `BIREME_SOAK_SEED` change it. Another test starts 500 pods at once.

#![allow(clippy::print_stdout, reason = "it prints a table of leftovers")]

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use crate::support::cluster::Cluster;
use crate::support::images::Images;
use crate::support::kernel::{self, Process};
use crate::support::kubectl::Kubectl;
use crate::support::objects;
use crate::support::wait::LIMIT;
use crate::support::{leftovers, wait};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;

/// Default number of pods, and default seed of the random numbers.
const PODS: u64 = 40;
const SEED: u64 = 1;
/// Pods that run at once: enough to interfere with each other, few enough for many kills.
const BATCH: u64 = 10;
/// Linux pods, and as many Wasm pods, that are created at once: more than a node allows by default.
const CROWD: usize = 250;
/// Longest wait until the crowd runs or is gone, on a machine with two cores.
const CROWD_LIMIT: Duration = Duration::from_secs(600);

/// Generator of pseudorandom numbers (splitmix64).
struct Random(u64);

impl Random {
    fn below(&mut self, end: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % end
    }
}

/// Program of a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Program {
    /// A Linux process that exits with this code.
    Exits(i32),
    /// A Linux process that runs until it is stopped.
    Linux,
    /// A Wasm component that serves until it is stopped.
    Wasm,
}

/// A pod of a batch.
#[derive(Clone, Debug)]
struct TestPod {
    name: String,
    program: Program,
    /// Whether its shim was killed.
    shim_killed: bool,
}

impl TestPod {
    fn random(random: &mut Random, name: String) -> Self {
        const CODES: [i32; 4] = [0, 1, 42, 255];
        let program = match random.below(4) {
            0 | 1 => Program::Exits(CODES[usize::try_from(random.below(4)).unwrap()]),
            2 => Program::Linux,
            _ => Program::Wasm,
        };
        Self { name, program, shim_killed: false }
    }

    fn manifest(&self, images: &(String, String)) -> String {
        let (busybox, http) = images;
        let linux = |script: &str| format!("{{name: c, image: '{busybox}', args: [sh, -c, '{script}']}}");
        match self.program {
            // Some end while no agent runs.
            Program::Exits(code) => {
                objects::pod(&self.name, &[&linux(&format!("sleep 0.7; exit {code}"))], &["restartPolicy: Never"])
            }
            Program::Linux => objects::pod(&self.name, &[&linux("trap \"exit 0\" TERM; sleep 100000 & wait")], &[]),
            Program::Wasm => objects::pod(
                &self.name,
                &[&format!("{{name: c, image: '{http}', ports: [{{containerPort: 8080}}]}}")],
                &[],
            ),
        }
    }

    /// Whether the pod runs, or has ended as expected. Panics if its exit code or reason is wrong.
    fn is_done(&self, pod: &Value) -> bool {
        let status = &pod["status"];
        let Program::Exits(code) = self.program else {
            return status["phase"] == "Running" && status["containerStatuses"][0]["ready"] == true;
        };
        let ended = &status["containerStatuses"][0]["state"]["terminated"];
        if ended.is_null() || status["phase"] == "Running" || status["phase"] == "Pending" {
            return false;
        }
        let reported = (ended["exitCode"].as_i64().unwrap(), ended["reason"].as_str().unwrap_or_default());
        let expected = (i64::from(code), if code == 0 { "Completed" } else { "Error" });
        // The shim was killed before the start of the container, or with its exit code.
        let lost = [(128, "StartError"), (137, "ContainerStatusUnknown")];
        assert!(
            reported == expected || self.shim_killed && lost.contains(&reported),
            "{} ended with {code}: {pod:#}",
            self.name
        );
        true
    }
}

/// Resources of the machine that a cluster uses, by kind.
#[derive(Clone, Debug)]
struct Resources(Vec<(&'static str, Vec<String>)>);

impl Resources {
    fn of(cluster: &Cluster) -> Self {
        let instance = cluster.instance();
        let run = format!("/run/bireme/{instance}");
        let (folder, prefix) = (cluster.folder().to_str().unwrap().to_owned(), format!("b{instance}"));
        let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap();
        let mounts =
            mounts.lines().filter(|line| line.contains(&folder) || line.contains(&run)).map(str::to_owned).collect();
        let groups = kernel::cgroup_folders(&format!("bireme-{instance}"));
        // Shims don't keep the environment variable, but they are in the cluster's cgroup.
        let mut processes = leftovers::processes(&folder);
        processes.extend(kernel::processes(&format!("bireme-{instance}")));
        processes.sort();
        processes.dedup();
        let namespaces: std::collections::BTreeSet<String> =
            processes.iter().flat_map(|process| process.namespaces()).collect();
        let links = fs::read_dir("/sys/class/net").unwrap().flatten();
        let links = links
            .map(|link| link.file_name().to_string_lossy().into_owned())
            .filter(|link| link.starts_with(&prefix))
            .collect();
        Self(vec![
            ("mounts", mounts),
            ("cgroups", groups.iter().flat_map(|group| folders(group)).collect()),
            ("namespaces", namespaces.into_iter().collect()),
            ("processes", processes.iter().map(|process| process.command()).collect()),
            ("interfaces", links),
            ("files of the node", files(&cluster.data().join("node"))),
            ("files in /run", files(Path::new(&run))),
        ])
    }

    fn print(&self, after: &Self) {
        println!("{:<20}{:>8}{:>8}", "", "before", "after");
        for ((kind, before), (_, after)) in self.0.iter().zip(&after.0) {
            println!("{kind:<20}{:>8}{:>8}", before.len(), after.len());
        }
        for ((kind, before), (_, after)) in
            self.0.iter().zip(&after.0).filter(|(before, after)| before.1.len() != after.1.len())
        {
            let new: Vec<&String> = after.iter().filter(|item| !before.contains(item)).collect();
            println!("{kind} differ, these are new: {new:#?}");
        }
    }

    /// Number of resources of each kind. Their names change when processes are restarted.
    fn counts(&self) -> Vec<usize> {
        self.0.iter().map(|(_, items)| items.len()).collect()
    }

    /// Whether there are more of any kind. There can be fewer, because `before` may include something short-lived, such as
    /// a run of `nft`.
    fn exceed(&self, before: &Self) -> bool {
        self.counts().into_iter().zip(before.counts()).any(|(now, before)| now > before)
    }
}

/// Entries of a folder; none if it was removed meanwhile.
fn entries(folder: &Path) -> impl Iterator<Item = fs::DirEntry> {
    fs::read_dir(folder).into_iter().flatten().flatten()
}

fn is_folder(entry: &fs::DirEntry) -> bool {
    entry.file_type().is_ok_and(|kind| kind.is_dir())
}

fn folders(folder: &Path) -> Vec<String> {
    let inner = entries(folder).filter(is_folder).map(|inner| inner.path());
    inner.flat_map(|inner| folders(&inner).into_iter().chain([inner.display().to_string()])).collect()
}

fn files(folder: &Path) -> Vec<String> {
    let below = |entry: &fs::DirEntry| if is_folder(entry) { files(&entry.path()) } else { Vec::new() };
    entries(folder).flat_map(|entry| below(&entry).into_iter().chain([entry.path().display().to_string()])).collect()
}

/// All pods in the namespace.
fn pods(kubectl: &Kubectl) -> Vec<Value> {
    serde_json::from_str(&objects::field(kubectl, "pods", ".items")).unwrap()
}

/// The shim of a pod, which is the parent of the first process in its cgroup. `None` if no process runs.
fn shim(cluster: &Cluster, pod: &Value) -> Option<Process> {
    let group = kernel::pod_cgroup(cluster.instance(), pod["metadata"]["uid"].as_str()?)?;
    let all = kernel::processes(&group);
    let parent = all.iter().find_map(|process| process.parent().filter(|parent| !all.contains(parent)))?;
    parent.command().contains("bireme").then_some(parent)
}

fn kill_process(process: Process) {
    // It may have ended already.
    kill(Pid::from_raw(process.0), Signal::SIGKILL).unwrap_or_default();
}

/// State of a run.
struct Soak {
    cluster: Cluster,
    random: Random,
    images: (String, String),
    shims_killed: u64,
    agents_killed: u64,
}

impl Soak {
    /// Runs a batch of pods to its end.
    fn run_batch(&mut self, first: u64, count: u64) {
        let mut batch: Vec<TestPod> =
            (first..first + count).map(|number| TestPod::random(&mut self.random, format!("p{number}"))).collect();
        let manifests: Vec<String> = batch.iter().map(|pod| pod.manifest(&self.images)).collect();
        objects::create(&self.cluster.kubectl(), &manifests.join("---\n"));
        if self.random.below(4) != 0 {
            std::thread::sleep(Duration::from_millis(self.random.below(900)));
            self.kill_shims(&mut batch);
        }
        if self.random.below(2) == 0 {
            std::thread::sleep(Duration::from_millis(self.random.below(900)));
            self.kill_agent();
        }
        let kubectl = self.cluster.kubectl();
        self.cluster.wait_until("every pod runs or has ended", LIMIT, |_| {
            let current = pods(&kubectl);
            let find = |name: &str| current.iter().find(|pod| pod["metadata"]["name"] == *name);
            batch.iter().all(|expected| find(&expected.name).is_some_and(|pod| expected.is_done(pod))).then_some(())
        });
        kubectl.ok(&["delete", "pods", "--all", "--wait=false"]);
        if self.random.below(4) == 0 {
            self.kill_agent();
        }
        self.cluster.wait_until("every pod is gone", LIMIT, |_| pods(&kubectl).is_empty().then_some(()));
    }

    fn kill_shims(&mut self, batch: &mut [TestPod]) {
        let current = pods(&self.cluster.kubectl());
        for _ in 0..=self.random.below(3) {
            let index = usize::try_from(self.random.below(batch.len() as u64)).unwrap();
            let victim = &mut batch[index];
            let pod = current.iter().find(|pod| pod["metadata"]["name"] == *victim.name);
            if let Some(shim) = pod.and_then(|pod| shim(&self.cluster, pod)) {
                victim.shim_killed = true;
                kill_process(shim);
                self.shims_killed += 1;
            }
        }
    }

    fn kill_agent(&mut self) {
        kill_process(kernel::child(&self.cluster, "node-role"));
        let (code, log) = self.cluster.wait_for_exit();
        assert!(code.is_some_and(|code| code != 0), "{code:?}: {log}");
        // Some pods end while no agent runs.
        std::thread::sleep(Duration::from_millis(self.random.below(500)));
        self.cluster.restart();
        self.agents_killed += 1;
    }
}

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().unwrap_or_else(|error| panic!("{name}={text}: {error}")))
}

#[test]
fn pods_run_while_processes_are_killed_and_leave_nothing() {
    let (count, seed) = (setting("BIREME_SOAK_PODS", PODS), setting("BIREME_SOAK_SEED", SEED));
    let images = Images::serve();
    let references = (images.busybox(), images.guest("http-cases"));
    let mut soak =
        Soak { cluster: Cluster::start(), random: Random(seed), images: references, shims_killed: 0, agents_killed: 0 };
    // The first pods create what stays for later ones: images, compiled code, cgroups of QoS classes.
    for program in [Program::Exits(0), Program::Linux, Program::Wasm] {
        let pod = TestPod { name: "warm".to_owned(), program, shim_killed: false };
        let kubectl = soak.cluster.kubectl();
        objects::create(&kubectl, &pod.manifest(&soak.images));
        soak.cluster.wait_until("the first pods run", LIMIT, |_| {
            pods(&kubectl).iter().all(|current| pod.is_done(current)).then_some(())
        });
        kubectl.ok(&["delete", "pod", "warm", objects::TIMEOUT]);
    }
    soak.kill_agent();
    let before = baseline(&mut soak.cluster);
    let started = Instant::now();
    let mut done = 0;
    while done < count {
        let batch = BATCH.min(count - done);
        soak.run_batch(done, batch);
        done += batch;
    }
    let after = settled(&soak.cluster, Some(&before));
    let (shims, agents, seconds) = (soak.shims_killed, soak.agents_killed, started.elapsed().as_secs());
    println!("{count} pods, seed {seed}: {shims} shims and {agents} agents killed, {seconds} s");
    before.print(&after);
    assert!(!after.exceed(&before), "something is left on the machine");
}

fn deployment(name: &str, container: &str, replicas: usize) -> String {
    format!(
        "{{apiVersion: apps/v1, kind: Deployment, metadata: {{name: {name}}}, spec: {{replicas: {replicas}, \
         selector: {{matchLabels: {{app: {name}}}}}, template: {{metadata: {{labels: {{app: {name}}}}}, \
         spec: {{terminationGracePeriodSeconds: 1, containers: [{container}]}}}}}}}}\n"
    )
}

/// Resources of the cluster before a test's pods.
fn baseline(cluster: &mut Cluster) -> Resources {
    let names = cluster.data().join("node/pods/names");
    cluster.wait_until("the node has saved the names of Services", LIMIT, |_| names.exists().then_some(()));
    settled(cluster, None)
}

/// Resources of the cluster, once their numbers no longer change, or are at most the `expected` ones.
fn settled(cluster: &Cluster, expected: Option<&Resources>) -> Resources {
    let mut last = Resources::of(cluster);
    let reached = wait::poll(LIMIT, || {
        std::thread::sleep(Duration::from_millis(500));
        let now = Resources::of(cluster);
        let same = expected.map_or_else(|| now.counts() == last.counts(), |expected| !now.exceed(expected));
        last = now;
        same.then_some(())
    });
    if reached.is_none() {
        println!("not settled within {LIMIT:?}");
    }
    last
}

/// This takes minutes with a debug build.
mod extended {
    use super::*;

    #[test]
    fn five_hundred_pods_start_at_once_and_leave_nothing() {
        let images = Images::serve();
        let mut cluster = Cluster::configured(|_| format!("node: {{maxPods: {}}}\n", 2 * CROWD + 10));
        let kubectl = cluster.kubectl();
        let containers = [
            ("linux", format!("{{name: c, image: '{}', args: [sh, -c, 'sleep 100000']}}", images.busybox())),
            ("wasm", format!("{{name: c, image: '{}', ports: [{{containerPort: 8080}}]}}", images.guest("http-cases"))),
        ];
        for (name, container) in &containers {
            objects::create(&kubectl, &deployment(name, container, 1));
        }
        let running = |replicas: usize| {
            // Listing hundreds of pods again and again would take the CPU time that starting them needs.
            let counts = objects::field(&kubectl, "deployments", ".items[*].status.readyReplicas");
            if counts != format!("{replicas} {replicas}") {
                return None;
            }
            let current = pods(&kubectl);
            let ready = current.iter().filter(|pod| pod["status"]["containerStatuses"][0]["ready"] == true).count();
            (current.len() == 2 * replicas && ready == current.len()).then_some(current)
        };
        // The first pods create what stays for later ones.
        let _first = cluster.wait_until("the first pods run", LIMIT, |_| running(1));
        let before = baseline(&mut cluster);

        let started = Instant::now();
        let replicas = format!("--replicas={CROWD}");
        kubectl.ok(&["scale", "deployment/linux", "deployment/wasm", &replicas]);
        let all = cluster.wait_until("the crowd runs", CROWD_LIMIT, |_| running(CROWD));
        println!("{} pods were ready after {} s", all.len(), started.elapsed().as_secs());
        for pod in &all {
            assert_eq!(pod["status"]["containerStatuses"][0]["restartCount"], 0, "{pod:#}");
        }
        let ready = ".status.conditions[?(@.type==\"Ready\")].status";
        objects::wait_for_field(&cluster, &kubectl, "node/node", ready, "True");

        kubectl.ok(&["scale", "deployment/linux", "deployment/wasm", "--replicas=1"]);
        let _last = cluster.wait_until("the crowd is gone", CROWD_LIMIT, |_| running(1));
        let after = settled(&cluster, Some(&before));
        before.print(&after);
        assert!(!after.exceed(&before), "something is left on the machine");
    }
}
