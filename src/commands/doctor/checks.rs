//! Checks: what each fact means for a cluster. They are pure, and do not access the machine.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::time::Duration;

use network::firewall::BlockedTraffic;
use runtime_contract::privileges::Privileges;
use std_ext::CollectBTree;

use super::facts::Facts;
use super::sysctls::SysctlState;

/// First kernel with all system calls that Bireme needs: `clone3` (5.3), `openat2` (5.6), `close_range` (5.9) and
/// `mount_setattr` (5.12).
const KERNEL_NEEDED: (u32, u32) = (5, 12);
/// First kernel with overlay file systems in user namespaces.
const KERNEL_FOR_USERS: (u32, u32) = (5, 19);
/// Time of a synchronous write from which every change of the cluster is noticeably slow.
const SYNC_SLOW: Duration = Duration::from_millis(10);
const MIB: u64 = 1 << 20;
/// Free disk space without which a cluster does not start: log, checkpoint and a small image.
const DISK_NEEDED: u64 = 256 * MIB;
/// Free disk space below which images soon fill the disk.
const DISK_WANTED: u64 = 4096 * MIB;
/// Memory without which server and node do not run.
const MEMORY_NEEDED: u64 = 128 * MIB;
/// Memory below which few pods fit.
const MEMORY_WANTED: u64 = 512 * MIB;
/// 2026-01-01. Before this time no certificate of this release is valid.
const EARLIEST_TIME: Duration = Duration::from_secs(1_767_225_600);
/// Limits that a node with 110 pods reaches.
const INOTIFY_WANTED: u64 = 128;
const FILES_WANTED: u64 = 8192;
const PIDS_WANTED: u64 = 16_384;
/// Finding for a kernel module of which nothing is known.
const NO_MODULE_LIST: &str = "not loaded, and /lib/modules does not list the modules of this kernel";
/// Name of the only check that depends on a setting instead of the machine.
pub(super) const PORT: &str = "port";
/// Name of the check of scheduled backups.
pub(super) const BACKUPS: &str = "backups";

/// Result of a check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Finding {
    /// Name of the check.
    pub(super) name: &'static str,
    /// State of the machine.
    pub(super) found: String,
    /// Consequence for a cluster.
    pub(super) outcome: Outcome,
}

/// Consequence of a finding for a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// Nothing is missing.
    Fine,
    /// The state of the machine could not be determined.
    Unchecked,
    /// A cluster runs, but something does not work.
    Limited(Shortcoming),
    /// A cluster cannot run with these settings.
    Missing(Shortcoming),
}

/// Consequence of a problem, and its remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Shortcoming {
    pub(super) cost: &'static str,
    pub(super) remedy: Cow<'static, str>,
}

impl Outcome {
    pub(super) fn can_run(&self) -> bool {
        !matches!(self, Self::Missing(_))
    }
}

/// Name of a check, and its function.
type Check = (&'static str, fn(&Facts) -> (String, Outcome));

const CHECKS: &[Check] = &[
    ("privileges", privileges),
    ("kernel", kernel),
    ("cgroups", cgroups),
    ("overlayfs", overlay),
    ("user namespaces", user_namespaces),
    ("nftables", nftables),
    ("pod network", pod_network),
    ("ip forwarding", forwarding),
    ("conntrack", conntrack),
    ("firewall", firewall),
    ("other nodes", other_nodes),
    ("seccomp", seccomp),
    ("AppArmor", app_armor),
    ("SELinux", selinux),
    ("WebAssembly", web_assembly),
    ("Wasm pods", wasm_pods),
    ("disk writes", disk_writes),
    ("disk room", disk_room),
    ("memory", memory),
    ("time", time),
    (PORT, port),
    ("inotify", inotify),
    ("open files", open_files),
    ("processes", processes),
    ("virtualization", virtualization),
    ("deleted clusters", deleted_clusters),
    (BACKUPS, backups),
];

/// Runs all checks.
pub(super) fn all(facts: &Facts) -> Vec<Finding> {
    let run = |(name, check): &Check| {
        let (found, outcome) = check(facts);
        Finding { name, found, outcome }
    };
    CHECKS.iter().map(run).collect()
}

const fn limited(cost: &'static str, remedy: &'static str) -> Outcome {
    Outcome::Limited(Shortcoming { cost, remedy: Cow::Borrowed(remedy) })
}

const fn missing(cost: &'static str, remedy: &'static str) -> Outcome {
    Outcome::Missing(Shortcoming { cost, remedy: Cow::Borrowed(remedy) })
}

/// Result of a check that only matters for Linux containers: without root there are none.
fn for_linux(facts: &Facts, found: String, outcome: Outcome) -> (String, Outcome) {
    match facts.privileges {
        Privileges::Root => (found, outcome),
        Privileges::Rootless | Privileges::None => (format!("{found}; not used without root"), Outcome::Fine),
    }
}

/// Returns `otherwise` if the number is too small.
fn at_least(number: Option<u64>, wanted: u64, otherwise: Outcome) -> Outcome {
    match number {
        None => Outcome::Unchecked,
        Some(number) if number >= wanted => Outcome::Fine,
        Some(_) => otherwise,
    }
}

fn format_number(number: Option<u64>) -> String {
    number.map_or_else(|| "unknown".to_owned(), |number| number.to_string())
}

fn privileges(facts: &Facts) -> (String, Outcome) {
    match facts.privileges {
        Privileges::Root => ("root".to_owned(), Outcome::Fine),
        Privileges::Rootless | Privileges::None => {
            let cost = "only Wasm containers run, on the host network; CPU limits are not enforced, and memory limits cover only a container's linear memory and tables";
            ("not root".to_owned(), limited(cost, "run as root: sudo bireme up; or without: bireme up --rootless"))
        }
    }
}

fn kernel(facts: &Facts) -> (String, Outcome) {
    let Some((major, minor)) = facts.kernel else { return ("unknown".to_owned(), Outcome::Unchecked) };
    let outcome = if (major, minor) < KERNEL_NEEDED {
        missing("containers cannot start because required system calls are missing", "boot Linux 5.12 or newer")
    } else if (major, minor) < KERNEL_FOR_USERS {
        limited("pods with hostUsers: false cannot start", "boot Linux 5.19 or newer")
    } else {
        Outcome::Fine
    };
    (format!("Linux {major}.{minor}"), outcome)
}

fn cgroups(facts: &Facts) -> (String, Outcome) {
    let [unified, legacy] = &facts.controllers;
    let is_available = |name: &str| unified.iter().chain(legacy).any(|controller| controller == name);
    let missing_controllers: Vec<&str> =
        ["cpu", "memory", "pids"].into_iter().filter(|name| !is_available(name)).collect();
    let version = match (unified.is_empty(), legacy.is_empty()) {
        (false, true) => "v2",
        (false, false) => "v1 and v2",
        (true, false) => "v1",
        (true, true) => "none",
    };
    if !missing_controllers.is_empty() {
        let remedy =
            "mount cgroup2 at /sys/fs/cgroup, or boot with systemd.unified_cgroup_hierarchy=1 cgroup_enable=memory";
        let outcome = missing("resource requests and limits cannot be enforced", remedy);
        return for_linux(facts, format!("{version}, without {}", missing_controllers.join(", ")), outcome);
    }
    let outcome = if unified.is_empty() {
        let remedy = "boot with systemd.unified_cgroup_hierarchy=1";
        limited("memory.min, pressure (PSI) metrics and whole-group OOM kills are unavailable", remedy)
    } else {
        Outcome::Fine
    };
    for_linux(facts, version.to_owned(), outcome)
}

fn overlay(facts: &Facts) -> (String, Outcome) {
    let Some(is_supported) = facts.overlay else {
        return for_linux(facts, NO_MODULE_LIST.to_owned(), Outcome::Unchecked);
    };
    if is_supported && facts.is_in_container {
        let outcome =
            limited("the writable layers of containers are stored in memory", "use a volume for the data directory");
        return for_linux(facts, format!("available, but {} is on an overlay", facts.directory.display()), outcome);
    }
    if is_supported {
        return ("available".to_owned(), Outcome::Fine);
    }
    let outcome = missing("Linux containers cannot start because image layers cannot be mounted", "modprobe overlay");
    for_linux(facts, "not supported by this kernel".to_owned(), outcome)
}

fn user_namespaces(facts: &Facts) -> (String, Outcome) {
    let remedy = "sysctl -w user.max_user_namespaces=15000";
    let outcome = at_least(facts.user_namespaces, 1, limited("pods with hostUsers: false cannot start", remedy));
    for_linux(facts, format!("at most {}", format_number(facts.user_namespaces)), outcome)
}

fn nftables(facts: &Facts) -> (String, Outcome) {
    match &facts.nft {
        Ok(()) if facts.privileges == Privileges::Root => ("nft works".to_owned(), Outcome::Fine),
        Ok(()) => for_linux(facts, "nft is installed".to_owned(), Outcome::Fine),
        Err(why) => {
            let cost = "Service IPs do not work, and pods cannot reach other networks";
            for_linux(facts, why.clone(), missing(cost, "apt-get install nftables; modprobe nf_tables"))
        }
    }
}

fn pod_network(facts: &Facts) -> (String, Outcome) {
    let Some(missing_modules) = &facts.missing_modules else {
        return for_linux(facts, format!("veth or bridge is {NO_MODULE_LIST}"), Outcome::Unchecked);
    };
    if missing_modules.is_empty() {
        return ("veth and bridge".to_owned(), Outcome::Fine);
    }
    let outcome =
        missing("pod networking does not work", "modprobe -a veth bridge, or install the kernel modules package");
    for_linux(facts, format!("no {}", missing_modules.join(", no ")), outcome)
}

fn forwarding(facts: &Facts) -> (String, Outcome) {
    let cost = "pods cannot reach each other or other machines";
    let (found, outcome) = match too_low(&facts.forwarding) {
        None if facts.forwarding.is_empty() => ("unknown", Outcome::Unchecked),
        None => ("on", Outcome::Fine),
        Some(state) if !state.is_writable => ("off, and read-only here", Outcome::Missing(raise(cost, state))),
        Some(state) if facts.has_running_node => {
            ("off although a node is running: another program turned it off", Outcome::Limited(raise(cost, state)))
        }
        Some(_) => ("off; a node turns it on and keeps it on", Outcome::Fine),
    };
    for_linux(facts, found.to_owned(), outcome)
}

fn conntrack(facts: &Facts) -> (String, Outcome) {
    let (found, outcome) = match (too_low(&facts.conntrack), facts.conntrack.first()) {
        (Some(state), _) if state.is_writable => {
            let SysctlState { sysctl, value, .. } = state;
            (format!("{} is {value}; a node raises it to {}", sysctl.name, sysctl.minimum), Outcome::Fine)
        }
        (Some(state), _) => {
            let outcome = Outcome::Limited(raise("connections may be slow or dropped under load", state));
            (format!("{} is {}, and read-only here", state.sysctl.name, state.value), outcome)
        }
        (None, Some(state)) => (format!("{} is {}", state.sysctl.name, state.value), Outcome::Fine),
        (None, None) => ("not loaded yet".to_owned(), Outcome::Fine),
    };
    for_linux(facts, found, outcome)
}

fn too_low(states: &[SysctlState]) -> Option<&SysctlState> {
    states.iter().find(|state| state.value < state.sysctl.minimum)
}

fn raise(cost: &'static str, state: &SysctlState) -> Shortcoming {
    let place = if state.is_writable { "and remove lower values from /etc/sysctl.d" } else { "with full privileges" };
    Shortcoming { cost, remedy: format!("run sysctl -w {}={} {place}", state.sysctl.name, state.sysctl.minimum).into() }
}

fn firewall(facts: &Facts) -> (String, Outcome) {
    let (blocked, has_cluster) = match &facts.firewall {
        Err(why) => return for_linux(facts, format!("unknown: {why}"), Outcome::Unchecked),
        Ok((blocked, _)) if blocked.is_empty() => {
            return ("found no rule that blocks the cluster's traffic".to_owned(), Outcome::Fine);
        }
        Ok((blocked, has_cluster)) => (blocked, *has_cluster),
    };

    let found: BTreeSet<String> = blocked.iter().map(ToString::to_string).collect_btree();
    // The commands for pods name the cluster's interfaces.
    let remedy = if has_cluster || blocked.iter().all(|blocked| blocked.traffic.starts_with("port ")) {
        Cow::Owned(BlockedTraffic::remedy(blocked))
    } else {
        Cow::Borrowed("run bireme doctor again after the first bireme up to get the exact command")
    };
    (Vec::from_iter(found).join("; "), Outcome::Limited(Shortcoming { cost: "these connections fail", remedy }))
}

fn other_nodes(facts: &Facts) -> (String, Outcome) {
    let report = match &facts.peers {
        Ok(report) => report.clone().unwrap_or_default(),
        Err(why) => return for_linux(facts, format!("unknown: {why}"), Outcome::Unchecked),
    };
    let (found, advice): (Vec<_>, Vec<_>) = report.problems().into_iter().map(|it| (it.finding, it.advice)).unzip();
    if !found.is_empty() {
        let cost = "connections to the pods of these nodes fail, also through Services";
        return (found.join(". "), Outcome::Limited(Shortcoming { cost, remedy: advice.join(". ").into() }));
    }
    if !report.doubtful.is_empty() {
        let nodes = Vec::from_iter(report.doubtful).join(", ");
        return (format!("no answer to the last probe from {nodes}; check again in two minutes"), Outcome::Unchecked);
    }
    match report.probed_nodes {
        0 => ("none are probed from this machine".to_owned(), Outcome::Fine),
        count => (format!("{count} probed; their pods are reachable"), Outcome::Fine),
    }
}

fn seccomp(facts: &Facts) -> (String, Outcome) {
    if facts.seccomp {
        return ("available".to_owned(), Outcome::Fine);
    }
    let remedy = "boot a kernel with CONFIG_SECCOMP_FILTER";
    ("not supported by this kernel".to_owned(), missing("containers cannot start without a seccomp filter", remedy))
}

fn app_armor(facts: &Facts) -> (String, Outcome) {
    if facts.app_armor {
        return ("enabled".to_owned(), Outcome::Fine);
    }
    let remedy = "boot with apparmor=1 security=apparmor if you need AppArmor profiles";
    for_linux(facts, "not enabled".to_owned(), limited("pods that request an AppArmor profile are rejected", remedy))
}

fn selinux(facts: &Facts) -> (String, Outcome) {
    let cost = "containers get no SELinux labels, so seLinuxOptions have no effect and SELinux does not separate containers; \
                namespaces, capabilities and seccomp still do. Bireme has not been tested under an enforcing policy";
    let remedy = "if a container fails with `permission denied`, look for denials with: ausearch -m avc -ts recent";
    match facts.selinux {
        None => ("disabled".to_owned(), Outcome::Fine),
        Some(false) => ("permissive".to_owned(), Outcome::Fine),
        Some(true) => for_linux(facts, "enforcing".to_owned(), limited(cost, remedy)),
    }
}

fn web_assembly(facts: &Facts) -> (String, Outcome) {
    match &facts.wasm {
        Ok(()) => ("the engine works".to_owned(), Outcome::Fine),
        Err(why) => (
            why.clone(),
            missing("Wasm containers cannot start", "raise the virtual memory limit: ulimit -v unlimited"),
        ),
    }
}

fn wasm_pods(facts: &Facts) -> (String, Outcome) {
    match &facts.outdated_pods {
        Ok(pods) if pods.is_empty() => ("none runs the engine of another release".to_owned(), Outcome::Fine),
        Ok(pods) => {
            let names = Vec::from_iter(pods.iter().map(String::as_str)).join(", ");
            let cost = "these pods lack the fixes and features of the current engine";
            let remedy = "replace them, for example with `kubectl rollout restart`".into();
            (format!("the engine of another release runs {names}"), Outcome::Limited(Shortcoming { cost, remedy }))
        }
        Err(why) => (format!("unknown: {why}"), Outcome::Unchecked),
    }
}

fn disk_writes(facts: &Facts) -> (String, Outcome) {
    let directory = facts.directory.display();
    match &facts.sync {
        Err(why) => {
            let outcome = missing("the cluster cannot store its state", "choose a writable directory with --data-dir");
            (format!("{directory}: {why}"), outcome)
        }
        Ok(time) => {
            let slow = limited("slow disk syncs delay every API write", "choose a faster disk with --data-dir");
            let outcome = if *time > SYNC_SLOW { slow } else { Outcome::Fine };
            (format!("{:.2} ms per sync in {directory}", time.as_secs_f64() * 1e3), outcome)
        }
    }
}

fn disk_room(facts: &Facts) -> (String, Outcome) {
    let remedy = "free up disk space, or choose another disk with --data-dir";
    let eviction_threshold = facts.disk_capacity.map_or(0, agent::Protection::default_disk_threshold);
    let outcome = match facts.free_disk {
        Some(free) if free < DISK_NEEDED => missing("the cluster stops when the disk is full", remedy),
        Some(free) if free < eviction_threshold => limited(
            "with the default eviction thresholds, the node reports DiskPressure and starts no pods",
            "free up disk space, or lower nodefs.available in node.evictionHard",
        ),
        free => {
            at_least(free, DISK_WANTED, limited("there is little space for images, and pods may be evicted", remedy))
        }
    };
    (mebibytes(facts.free_disk), outcome)
}

fn memory(facts: &Facts) -> (String, Outcome) {
    let outcome = match facts.available_memory {
        Some(free) if free < MEMORY_NEEDED && !facts.is_own_port => {
            missing("there is not enough memory to run a cluster", "stop other programs, or add memory")
        }
        free => at_least(
            free,
            MEMORY_WANTED,
            limited("there is only enough memory for a few pods", "stop other programs, or add memory"),
        ),
    };
    (mebibytes(facts.available_memory), outcome)
}

fn mebibytes(bytes: Option<u64>) -> String {
    bytes.map_or_else(|| "unknown".to_owned(), |bytes| format!("{} MiB free", bytes / MIB))
}

fn time(facts: &Facts) -> (String, Outcome) {
    if facts.since_1970 >= EARLIEST_TIME {
        return ("plausible".to_owned(), Outcome::Fine);
    }
    let remedy = "set the clock, preferably with NTP: timedatectl set-ntp true";
    (
        "the clock is set to before this release".to_owned(),
        missing("certificates are not valid yet, and clients cannot connect", remedy),
    )
}

fn port(facts: &Facts) -> (String, Outcome) {
    match &facts.port {
        Ok(()) => (format!("{} is free", facts.listen), Outcome::Fine),
        Err(_) if facts.is_own_port => (format!("{} is in use by this cluster", facts.listen), Outcome::Fine),
        Err(why) => {
            let outcome = missing(
                "a new API server cannot listen on this address",
                "if your cluster has the port, run sudo bireme doctor with its --data-dir; otherwise stop the process \
                 that uses the port, or choose another port with --listen 127.0.0.1:0",
            );
            (format!("{}: {why}", facts.listen), outcome)
        }
    }
}

fn inotify(facts: &Facts) -> (String, Outcome) {
    let remedy = "sysctl -w fs.inotify.max_user_instances=1024";
    let outcome = limited("containers that watch files may run out of inotify instances", remedy);
    (
        format!("{} instances per user", format_number(facts.inotify_instances)),
        at_least(facts.inotify_instances, INOTIFY_WANTED, outcome),
    )
}

fn open_files(facts: &Facts) -> (String, Outcome) {
    let outcome = limited("watches and connections may fail under load", "ulimit -Hn 1048576");
    (format!("at most {}", format_number(facts.open_files)), at_least(facts.open_files, FILES_WANTED, outcome))
}

fn processes(facts: &Facts) -> (String, Outcome) {
    let outcome = limited("pods that run many processes may run out of PIDs", "sysctl -w kernel.pid_max=4194304");
    (format!("at most {}", format_number(facts.pids)), at_least(facts.pids, PIDS_WANTED, outcome))
}

fn virtualization(_: &Facts) -> (String, Outcome) {
    ("/dev/kvm is not needed".to_owned(), Outcome::Fine)
}

fn deleted_clusters(facts: &Facts) -> (String, Outcome) {
    match &facts.leftovers {
        Ok(found) if found.is_empty() => ("no leftovers".to_owned(), Outcome::Fine),
        Ok(found) => {
            let cost = "pods of deleted clusters may still be running and using memory and network resources";
            (found.join("; "), limited(cost, "bireme down --leftovers"))
        }
        Err(why) => for_linux(facts, format!("unknown: {why}"), Outcome::Unchecked),
    }
}

fn backups(facts: &Facts) -> (String, Outcome) {
    let problems = match &facts.backups {
        Ok(Some(status)) => status.problems(facts.since_1970.as_secs().try_into().unwrap_or(i64::MAX)),
        Ok(None) => return ("none are scheduled on this machine".to_owned(), Outcome::Fine),
        Err(why) => return (format!("unknown: {why}"), Outcome::Unchecked),
    };
    if problems.is_empty() {
        return ("no scheduled backup has failed or is overdue".to_owned(), Outcome::Fine);
    }

    let messages: Vec<String> = problems.into_iter().map(|problem| problem.message).collect();
    let remedy =
        "fix the cause, which the output of `bireme up` shows; the schedule tries again by itself, and after a restart";
    (messages.join("; "), limited("a restore may lose recent data, or fail", remedy))
}

#[cfg(test)]
mod tests;
