//! Power failures: pods keep their history and nothing runs twice, and every file outside the server's directory has a rule
//! for its loss or damage.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::support::BIREME;
use crate::support::cluster::Cluster;
use crate::support::images::Images;
use crate::support::kernel;
use crate::support::objects::{self, field, wait_for_field};
use crate::support::unused_port::unused_port;
use crate::support::wait::LIMIT;

/// The reaction of a start to a file that is missing, empty or truncated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rule {
    /// It starts, and creates the file again when it is needed.
    Rebuilt,
    /// It fails, and names the file and the remedy.
    Refused,
}

/// The rules of "Files of a node" in docs/reference/data-directory.md. `*` stands for a name, and a final `**` for all
/// files in a directory.
const RULES: &[(&str, Rule)] = &[
    ("place.json", Rule::Refused),
    ("children.json", Rule::Rebuilt),
    ("lock", Rule::Rebuilt),
    ("kubeconfig", Rule::Rebuilt),
    ("dashboard-link", Rule::Rebuilt),
    ("server.log", Rule::Rebuilt),
    ("node.log", Rule::Rebuilt),
    ("node/pods/images.json", Rule::Rebuilt),
    ("node/pods/members.json", Rule::Rebuilt),
    ("node/pods/names", Rule::Rebuilt),
    ("node/pods/required/*", Rule::Rebuilt),
    ("node/pods/pods/*/allocation.json", Rule::Rebuilt),
    ("node/pods/pods/*/containers/*", Rule::Rebuilt),
    ("node/pods/pods/*/volumes/**", Rule::Rebuilt),
    ("node/runtime/compiled/*", Rule::Rebuilt),
    ("node/runtime/containers/**", Rule::Rebuilt),
    ("node/runtime/images/index.json", Rule::Rebuilt),
    ("node/runtime/images/blobs/**", Rule::Rebuilt),
    ("node/runtime/images/layers/**", Rule::Rebuilt),
    ("node/runtime/images/manifests/*", Rule::Rebuilt),
    ("node/runtime/images/records/*", Rule::Rebuilt),
    ("node/runtime/images/registry/**", Rule::Rebuilt),
];

/// Extensions of files whose writing was interrupted. Nothing reads them.
const UNFINISHED: [&str; 2] = ["new", "partial"];

#[derive(Clone, Copy, Debug)]
enum Damage {
    Truncated,
    Empty,
    Missing,
}

impl Damage {
    const ALL: [Self; 3] = [Self::Truncated, Self::Empty, Self::Missing];

    fn apply(self, path: &Path) {
        let file = File::options().write(true).open(path).unwrap();
        match self {
            Self::Truncated => file.set_len(file.metadata().unwrap().len() / 2),
            Self::Empty => file.set_len(0),
            Self::Missing => fs::remove_file(path),
        }
        .unwrap();
    }
}

/// Entries of a directory and of those below it, each directory after its content.
fn entries_below(dir: &Path) -> Vec<PathBuf> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(dir).unwrap().map(Result::unwrap) {
        if entry.file_type().unwrap().is_dir() {
            paths.extend(entries_below(&entry.path()));
        }
        paths.push(entry.path());
    }
    paths
}

fn regular_files(dir: &Path) -> impl Iterator<Item = PathBuf> {
    entries_below(dir).into_iter().filter(|path| path.symlink_metadata().unwrap().is_file())
}

fn matches(pattern: &str, path: &Path) -> bool {
    let mut names = path.iter();
    for part in pattern.split('/') {
        match (part, names.next()) {
            ("**", Some(_)) => return true,
            (part, Some(name)) if part == "*" || name == part => {}
            _ => return false,
        }
    }
    names.next().is_none()
}

/// The files of a data directory that have a rule. Panics at a file without any.
fn files_with(rule: Rule, data: &Path) -> Vec<PathBuf> {
    let has_rule = |file: &PathBuf| {
        let path = file.strip_prefix(data).unwrap();
        if path.starts_with("server") || UNFINISHED.iter().any(|ending| path.extension() == Some(ending.as_ref())) {
            return false;
        }
        let found = RULES.iter().find(|(pattern, _)| matches(pattern, path));
        let remedy = "decide what happens if it is damaged, and add it to RULES and docs/reference/data-directory.md";
        found.unwrap_or_else(|| panic!("{} has no rule: {remedy}", path.display())).1 == rule
    };
    regular_files(data).filter(has_rule).collect()
}

/// Whether all threads of a process have ended, so that it holds no locks or ports.
fn has_exited(process: kernel::Process) -> bool {
    let status = fs::read_to_string(format!("/proc/{}/status", process.0)).unwrap_or_default();
    status.is_empty() || status.contains("State:\tZ") && status.contains("Threads:\t1\n")
}

/// Kills the cluster and its pods, and removes their mounts, cgroups and run files.
pub(crate) fn cut_power(cluster: &mut Cluster) {
    let children = ["node-role", "server-role"].map(|role| kernel::child(cluster, role));
    for child in children {
        kill(Pid::from_raw(child.0), Signal::SIGSTOP).unwrap();
    }
    cluster.kill();

    let group = format!("bireme-{}", cluster.instance());
    let kill_all = |processes: &[kernel::Process]| {
        // A process can end between the listing and the signal.
        processes.iter().for_each(|process| kill(Pid::from_raw(process.0), Signal::SIGKILL).unwrap_or_default());
    };
    kill_all(&children);
    cluster.wait_until("all processes have ended", LIMIT, |_| {
        let processes = kernel::processes(&group);
        kill_all(&processes);
        (processes.is_empty() && children.into_iter().all(has_exited)).then_some(())
    });

    let run = Path::new("/run/bireme").join(cluster.instance());
    runtime_contract::mount_table::unmount_below(&run).unwrap();
    runtime_contract::mount_table::unmount_below(&cluster.data()).unwrap();
    fs::remove_dir_all(run).unwrap();
    cluster.wait_until("the cgroups are removed", LIMIT, |_| {
        let hierarchies = kernel::cgroup_folders(&group);
        let mut groups = hierarchies.iter().flat_map(|top| entries_below(top)).filter(|path| path.is_dir());
        groups.all(|group| fs::remove_dir(group).is_ok()).then_some(())
    });
}

/// A cluster with pods of all restart policies. Their Linux containers count their runs in a directory of the host.
struct Fixture {
    cluster: Cluster,
    busybox: String,
    /// Address of the built-in registry.
    registry: String,
    reboots: usize,
}

impl Fixture {
    fn start(images: &Images) -> Self {
        let busybox = images.busybox();
        let registry = format!("127.0.0.1:{}", unused_port());
        let container = |name: &str, end: &str| {
            let script = format!("echo >> /runs/{name}; echo run $(wc -l < /runs/{name}); {end}");
            format!(
                "{{name: {name}, image: '{busybox}', args: [sh, -c, '{script}'], volumeMounts: [{{name: runs, mountPath: /runs}}]}}"
            )
        };
        let lasting = |name: &str| container(name, "exec sleep 9999");
        let pod = |folder: &Path, name: &str, containers: &[&str], fields: &[&str]| {
            let volumes = format!("volumes: [{{name: runs, hostPath: {{path: {}}}}}]", folder.join("runs").display());
            objects::pod(name, containers, &[fields, &[volumes.as_str()]].concat())
        };

        let cluster = Cluster::configured(|folder| {
            let manifests = folder.join("manifests");
            for dir in [&manifests, &folder.join("runs")] {
                fs::create_dir(dir).unwrap();
            }
            let manifest = pod(folder, "static", &[&lasting("static")], &["restartPolicy: Never"]);
            fs::write(manifests.join("static.yaml"), manifest).unwrap();
            format!("staticPodPath: {}\nregistry: {{listen: '{registry}'}}\n", manifests.display())
        });

        let (kubectl, folder) = (cluster.kubectl(), cluster.folder());
        let init = format!("initContainers: [{}]", container("init", "true"));
        kubectl.create(&pod(folder, "once", &[&lasting("once")], &["restartPolicy: Never"]));
        kubectl.create(&pod(folder, "done", &[&container("done", "true")], &["restartPolicy: Never"]));
        let halves = [lasting("busy"), container("finished", "true")];
        kubectl.create(&pod(folder, "half", &[&halves[0], &halves[1]], &["restartPolicy: OnFailure", &init]));
        let guest = format!("{{name: app, image: '{}', ports: [{{containerPort: 80}}]}}", images.guest("calls-http"));
        kubectl.create(&objects::pod("dense", &[&guest], &["runtimeClassName: wasm-dense"]));
        Self { cluster, busybox, registry, reboots: 0 }
    }

    #[track_caller]
    fn wait_for(&self, pod: &str, path: &str, value: &str) {
        wait_for_field(&self.cluster, &self.cluster.kubectl(), &format!("pod/{pod}"), path, value);
    }

    /// Waits until the pods are in the state that follows from the number of reboots, and checks how often each container ran.
    fn check_pods(&mut self) {
        let interrupted = if self.reboots == 0 { "Running" } else { "Failed" };
        for (pod, phase) in [("once", interrupted), ("static-node", interrupted), ("done", "Succeeded")] {
            self.wait_for(pod, ".status.phase", phase);
        }
        for pod in ["half", "dense"] {
            self.wait_for(pod, ".status.containerStatuses[0].restartCount", &self.reboots.to_string());
            self.wait_for(pod, ".status.containerStatuses[0].ready", "true");
        }
        self.wait_for("half", ".status.containerStatuses[1].state.terminated.reason", "Completed");

        let every_boot = self.reboots + 1;
        let runs =
            [("once", 1), ("static", 1), ("done", 1), ("finished", 1), ("init", every_boot), ("busy", every_boot)];
        for (name, expected) in runs {
            let file = self.cluster.folder().join("runs").join(name);
            let count = || fs::read(&file).map_or(0, |lines| lines.len());
            self.cluster.wait_until(&format!("{name} has run"), LIMIT, |_| (count() >= expected).then_some(()));
            assert_eq!(count(), expected, "runs of {name} after {} reboots", self.reboots);
        }
    }

    /// Checks the first log of the containers that ran before the first reboot.
    fn check_logs(&mut self) {
        let kubectl = self.cluster.kubectl();
        let previous = format!("--previous={}", self.reboots > 0);
        for arguments in [&["logs", "once"][..], &["logs", "done"], &["logs", "half", "-c", "busy", &previous]] {
            let has_log = |_: &mut Cluster| (kubectl.run(arguments).stdout == "run 1\n").then_some(());
            self.cluster.wait_until(&format!("{arguments:?} prints the first run"), LIMIT, has_log);
        }
    }

    /// Pushes an image of the node to its registry, which needs all of its blobs.
    fn push(&self) {
        let mut push = Command::new(BIREME);
        push.args(["image", "push", &self.busybox, &format!("{}/team/app:1", self.registry)]);
        let output = push.arg("--kubeconfig").arg(self.cluster.kubeconfig()).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }

    fn reboot(&mut self, while_off: impl FnOnce(&Path)) {
        cut_power(&mut self.cluster);
        while_off(&self.cluster.data());
        self.cluster.restart();
        self.reboots += 1;
        self.check_pods();
    }
}

/// Checks that a start fails while a file is damaged, and restores the file.
fn check_refused(data: &Path, file: &Path, damage: Damage) {
    let content = fs::read(file).unwrap();
    damage.apply(file);
    let mut up = Command::new("timeout");
    up.arg(LIMIT.as_secs().to_string()).args([BIREME, "up", "--listen", "127.0.0.1:0", "--node-name", "node"]);
    let output = up.arg("--data-dir").arg(data).output().unwrap();
    fs::write(file, content).unwrap();

    let log = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{damage:?}: {log}");
    assert!(log.contains(file.to_str().unwrap()) && log.contains("restore it"), "{damage:?}: {log}");
}

#[test]
fn pods_keep_their_history_across_power_failures_that_damage_files() {
    let images = Images::serve();
    let mut fixture = Fixture::start(&images);
    fixture.check_pods();
    fixture.check_logs();
    fixture.push();

    fixture.reboot(|data| {
        regular_files(&data.join("node/runtime/images/layers")).for_each(|file| Damage::Truncated.apply(&file));
    });
    fixture.check_logs();
    let kubectl = fixture.cluster.kubectl();
    for (pod, state) in [("pod/once", "state"), ("pod/half", "lastState"), ("pod/dense", "lastState")] {
        let exit =
            |name: &str| field(&kubectl, pod, &format!(".status.containerStatuses[0].{state}.terminated.{name}"));
        assert_eq!([exit("exitCode"), exit("reason")], ["255", "Unknown"], "{pod}");
    }

    for damage in Damage::ALL {
        fixture.reboot(|data| {
            files_with(Rule::Refused, data).iter().for_each(|file| check_refused(data, file, damage));
            // Only the node remembers a static pod, so it would run again without any record.
            let is_kept = |file: &PathBuf| matches!(damage, Damage::Missing) && file.ends_with("static.0.json");
            files_with(Rule::Rebuilt, data).iter().filter(|file| !is_kept(file)).for_each(|file| damage.apply(file));
        });
        fixture.push();
    }
}

#[test]
fn a_cluster_keeps_its_slot_and_is_never_replaced_by_an_empty_one() {
    let mut script = Command::new("timeout");
    script.args(["--signal=KILL", &(LIMIT * 3).as_secs().to_string()]);
    script.args(["unshare", "--mount-proc", "--net", "--pid", "--kill-child"]);
    let output = script.args(["bash", "-c", include_str!("data_directory.sh"), "test", BIREME]).output().unwrap();
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(output.status.success(), "{stdout}\n{stderr}");
}
