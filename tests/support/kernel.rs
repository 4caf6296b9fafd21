//! Processes and cgroups of a cluster, read from the kernel.

use std::fs;
use std::path::{Path, PathBuf};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::cluster::Cluster;

/// A process of this machine, by its id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Process(pub(crate) i32);

impl Process {
    /// All processes of the machine.
    pub(crate) fn all() -> impl Iterator<Item = Self> {
        let entries = fs::read_dir("/proc").unwrap().flatten();
        entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).map(Self)
    }

    /// A file of its directory in `/proc`; empty if it has exited.
    pub(crate) fn read(self, file: &str) -> String {
        let path = format!("/proc/{}/{file}", self.0);
        fs::read(&path).map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).unwrap_or_default()
    }

    /// Identity of its namespace of that kind (namespaces(7)).
    #[track_caller]
    pub(crate) fn namespace(self, kind: &str) -> String {
        let path = format!("/proc/{}/ns/{kind}", self.0);
        let link = fs::read_link(&path).unwrap_or_else(|error| panic!("{path}: {error}"));
        link.to_string_lossy().into_owned()
    }

    /// Identities of all its namespaces; empty if it has exited.
    pub(crate) fn namespaces(self) -> Vec<String> {
        let links = fs::read_dir(format!("/proc/{}/ns", self.0)).into_iter().flatten().flatten();
        links.filter_map(|link| Some(fs::read_link(link.path()).ok()?.to_string_lossy().into_owned())).collect()
    }

    /// A field of its status (proc_pid_status(5)).
    #[track_caller]
    pub(crate) fn status(self, name: &str) -> String {
        let status = self.read("status");
        let line = status.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        line.unwrap_or_else(|| panic!("process {} has no {name}: {status}", self.0)).trim().to_owned()
    }

    /// Its parent; `None` if it has exited.
    pub(crate) fn parent(self) -> Option<Self> {
        self.read("status").lines().find_map(|line| line.strip_prefix("PPid:")?.trim().parse().ok()).map(Self)
    }

    /// Paths of its cgroups, below the roots of their hierarchies.
    pub(crate) fn cgroups(self) -> Vec<String> {
        let text = self.read("cgroup");
        text.lines().filter_map(|line| line.splitn(3, ':').nth(2)).map(str::to_owned).collect()
    }

    /// Its command line, with spaces between the arguments.
    pub(crate) fn command(self) -> String {
        self.read("cmdline").replace('\0', " ")
    }

    /// CPU time of all its threads (proc_pid_stat(5), fields 14 and 15), in clock ticks.
    pub(crate) fn cpu_ticks(self) -> u64 {
        const AFTER_NAME: usize = 11;
        let stat = self.read("stat");
        let fields = stat.rsplit_once(") ").map_or("", |(_, fields)| fields).split(' ');
        fields.skip(AFTER_NAME).take(2).filter_map(|field| field.parse::<u64>().ok()).sum()
    }

    /// Stops it by SIGSTOP. It continues when the returned value is dropped.
    pub(crate) fn stop(self) -> Stopped {
        kill(Pid::from_raw(self.0), Signal::SIGSTOP).unwrap();
        Stopped(self)
    }

    /// Time of its start (proc_pid_stat(5), field 22), which differs from that of a later process with the same id.
    pub(crate) fn started(self) -> Option<String> {
        const AFTER_NAME: usize = 19;
        self.read("stat").rsplit_once(") ")?.1.split(' ').nth(AFTER_NAME).map(str::to_owned)
    }
}

/// A stopped process, which continues on drop.
#[derive(Debug)]
pub(crate) struct Stopped(Process);

impl Drop for Stopped {
    fn drop(&mut self) {
        kill(Pid::from_raw(self.0.0), Signal::SIGCONT).unwrap();
    }
}

/// The child of `bireme up` with a role: `server-role`, `node-role` or `janitor-role`.
#[track_caller]
pub(crate) fn child(cluster: &Cluster, role: &str) -> Process {
    child_of(cluster.pid(), role)
}

/// The child of a process that has a role.
#[track_caller]
pub(crate) fn child_of(parent: Pid, role: &str) -> Process {
    let mut children = Process::all()
        .filter(|process| process.command().contains(role) && process.parent() == Some(Process(parent.as_raw())));
    children.next().unwrap_or_else(|| panic!("process {parent} has no child {role}"))
}

/// Folders of a cgroup in all hierarchies: one per controller (v1), or one for all (v2).
pub(crate) fn cgroup_folders(group: &str) -> Vec<PathBuf> {
    let root = Path::new("/sys/fs/cgroup");
    let hierarchies = fs::read_dir(root).unwrap().map(|entry| entry.unwrap().path());
    let mut folders: Vec<_> =
        hierarchies.chain([root.to_owned()]).filter_map(|path| path.join(group).canonicalize().ok()).collect();
    folders.sort();
    folders.dedup();
    folders
}

/// The cgroup of a pod of any QoS class; `None` if the pod is gone.
pub(crate) fn pod_cgroup(instance: &str, uid: &str) -> Option<String> {
    let classes = ["", "burstable/", "besteffort/"].map(|class| format!("bireme-{instance}/pods/{class}{uid}"));
    classes.into_iter().find(|group| !cgroup_folders(group).is_empty())
}

/// Processes in a cgroup and in those below it.
pub(crate) fn processes(group: &str) -> Vec<Process> {
    let mut processes: Vec<_> = cgroup_folders(group).iter().flat_map(|folder| processes_below(folder)).collect();
    processes.sort();
    processes.dedup();
    processes
}

fn processes_below(folder: &Path) -> Vec<Process> {
    // A cgroup may be removed while it is read.
    let own = fs::read_to_string(folder.join("cgroup.procs")).unwrap_or_default();
    let mut processes: Vec<_> = own.lines().filter_map(|id| id.parse().ok()).map(Process).collect();
    let inner = fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    processes.extend(inner.filter(|path| path.is_dir()).flat_map(|path| processes_below(&path)));
    processes
}

/// Content of a file of a cgroup, by its names in v1 and v2.
#[track_caller]
pub(crate) fn cgroup_value(group: &str, v1: &str, v2: &str) -> String {
    let value = cgroup_folders(group)
        .into_iter()
        .find_map(|folder| [v1, v2].into_iter().find_map(|name| fs::read_to_string(folder.join(name)).ok()));
    value.unwrap_or_else(|| panic!("{group} has neither {v1} nor {v2}")).trim().to_owned()
}
