//! The shim: one small process per pod, the parent of all the pod's containers.
//!
//! It keeps the pod's IPC and UTS namespaces and is in its network namespace. It starts containers and exec sessions,
//! writes their logs, and records their exits. It is single-threaded, one `poll` loop, and never compiles or parses
//! anything that a tenant has made. It stays in the node's mount namespace, because a copy would pin the mounts of all
//! other pods.

mod attach;
mod connection;
mod container;
mod control;
mod exits;
mod exec;
mod netns;
pub(crate) mod stderr_log;
mod output;
mod server;
mod sessions;
mod shared_worker;
mod start;
mod attached_pipe;

use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::net::UnixListener;
use std::path::PathBuf;
use std::sync::Arc;

use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::signal::{SigSet, Signal};
use runtime_contract::privileges::Privileges;
use runtime_contract::{IdMappings, SandboxConfig, SandboxOwner, runfile};
use serde::{Deserialize, Serialize};
use std_ext::error_chain;

use crate::cgroup::Hierarchy;
use crate::layout::PodDir;
use crate::{linux, sys};

/// Setting of a network namespace: the first port that needs no capability.
const UNPRIVILEGED_PORTS: &str = "sys/net/ipv4/ip_unprivileged_port_start";
/// Setting of a network namespace: the groups that may send echo requests without a capability. Set to all, as in
/// containerd.
const PING_GROUPS: &str = "sys/net/ipv4/ping_group_range";

/// The run file of a sandbox. The agent writes it before it starts the shim.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SandboxRecord {
    /// Configuration of the sandbox.
    pub config: SandboxConfig,
    /// Time of creation, nanoseconds since 1970.
    pub created_at: i64,
    /// Uid and gid of the pod's Wasm workers.
    pub worker_uid: u32,
    /// Id range of a pod with its own user namespace, unless its CRI client has chosen the ids.
    #[serde(default)]
    pub ids: Option<linux::IdRange>,
    /// Whether it is the sandbox of a shared worker instead of a pod.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shared: bool,
    /// The protocol version of its shim (see [`crate::protocol`]).
    #[serde(default = "first_version")]
    pub protocol: u8,
    /// Fingerprint of the compiled code that its shim can load; empty if the release did not record it.
    #[serde(default)]
    pub engine: String,
    /// Whether its shim may start further containers. Those of release 0.1 would ignore masked paths.
    #[serde(default, rename = "protectsPaths")]
    pub is_supported: bool,
    /// Device and inode of the binary that a shared worker runs, if its release has recorded them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub binary: Option<(u64, u64)>,
}

impl SandboxRecord {
    fn id_mappings(&self) -> Option<IdMappings> {
        self.config.id_mappings().or(self.ids.map(IdMappings::from))
    }
}

/// Protocol version of records without one.
const fn first_version() -> u8 {
    1
}

/// Errors of a shim.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ShimError {
    #[error("{attempt}")]
    Io {
        attempt: String,
        #[source]
        source: io::Error,
    },
    #[error(transparent)]
    RunFile(#[from] runfile::RunFileError),
    #[error("sandbox record {} is missing", .0.display())]
    Missing(PathBuf),
    #[error("join the container's cgroup")]
    Cgroup(#[from] crate::cgroup::CgroupError),
    #[error(transparent)]
    Linux(#[from] linux::LaunchError),
    #[error(transparent)]
    Confinement(#[from] confinement::ConfinementError),
    #[error("sysctl {0:?} is not a valid name below /proc/sys")]
    Sysctl(String),
    #[error("a pod with hostUsers: false has no group {0}: use one below 65536 in its sysctls")]
    NoGroup(u32),
    #[error("the shared Wasm worker is full: it has {0} containers")]
    Full(usize),
    #[error("cannot set sysctl {0}: it needs root; run `bireme up` as root, or remove it from the pod")]
    NeedsRoot(String),
}

/// Adds the operation to the error of a system call.
pub(crate) fn attempt<T, E: Into<io::Error>>(what: impl Into<String>, result: Result<T, E>) -> Result<T, ShimError> {
    result.map_err(|source| ShimError::Io { attempt: what.into(), source: source.into() })
}

/// Main function of a shim, which was just forked from the zygote; returns its exit code.
pub(crate) fn main(
    pod: &PodDir,
    privileges: Privileges,
    hierarchy: &Hierarchy,
    listener: UnixListener,
    parent: Option<&OwnedFd>,
    engine: &'static wasm::PreloadedEngines,
) -> i32 {
    match run(pod, privileges, hierarchy, listener, parent, engine) {
        Ok(()) => 0,
        Err(error) => {
            stderr_log::log_message(&format!("the shim ends with an error: {}", error_chain(&error)));
            1
        }
    }
}

fn run(
    pod: &PodDir,
    privileges: Privileges,
    hierarchy: &Hierarchy,
    listener: UnixListener,
    parent: Option<&OwnedFd>,
    engine: &'static wasm::PreloadedEngines,
) -> Result<(), ShimError> {
    let signals = detach_from_zygote(pod, &listener, parent)?;
    let record: SandboxRecord =
        runfile::read(&pod.sandbox_file())?.ok_or_else(|| ShimError::Missing(pod.sandbox_file()))?;
    // If this fails, the shim still answers requests, so that the agent gets the error.
    let result = match privileges {
        Privileges::Root | Privileges::Rootless => enter_namespaces(&record),
        Privileges::None => check_no_sysctls(&record.config).map(|()| None),
    };
    let (sandbox_status, users) = match result {
        Ok(users) => (Ok(()), users),
        Err(error) => (Err(error_chain(&error)), None),
    };
    if let Err(message) = &sandbox_status {
        stderr_log::log_message(message);
    }
    let hierarchy = hierarchy.clone();
    let mut shim = server::Shim::new(
        pod.clone(),
        privileges,
        record,
        sandbox_status,
        hierarchy,
        engine,
        listener,
        parent,
        signals,
    );
    shim.users = users;
    shim.run()
}

/// Leaves the zygote's session, streams and descriptors, and becomes the reaper of orphans. Returns a descriptor for
/// signals.
fn detach_from_zygote(
    pod: &PodDir,
    listener: &UnixListener,
    parent: Option<&OwnedFd>,
) -> Result<nix::sys::signalfd::SignalFd, ShimError> {
    let inherited = parent.map(AsRawFd::as_raw_fd).into_iter().chain(linux::EmptyNamespace::descriptor());
    let keep: Vec<_> = [listener.as_raw_fd()].into_iter().chain(inherited).collect();
    attempt("close the zygote's descriptors", sys::close_all_but(&keep))?;
    let log = std::fs::OpenOptions::new().create(true).append(true).open(pod.shim_log());
    let log = attempt("open the shim's log", log)?;
    let null = attempt("open /dev/null", std::fs::File::options().read(true).write(true).open("/dev/null"))?;
    attempt("redirect standard input", nix::unistd::dup2_stdin(&null))?;
    attempt("redirect standard output", nix::unistd::dup2_stdout(&null))?;
    attempt("redirect standard error", nix::unistd::dup2_stderr(&log))?;
    attempt("create a session", nix::unistd::setsid())?;
    attempt("become the reaper of orphans", nix::sys::prctl::set_child_subreaper(true))?;
    attempt("become non-dumpable", nix::sys::prctl::set_dumpable(false))?;
    attempt("set the process name", nix::sys::prctl::set_name(c"bireme-shim"))?;
    attempt("make the listener non-blocking", listener.set_nonblocking(true))?;
    let signals: SigSet = [Signal::SIGCHLD, Signal::SIGTERM].into_iter().collect();
    attempt("block signals", signals.thread_set_mask())?;
    let flags = nix::sys::signalfd::SfdFlags::SFD_CLOEXEC | nix::sys::signalfd::SfdFlags::SFD_NONBLOCK;
    attempt("make a signal descriptor", nix::sys::signalfd::SignalFd::with_flags(&signals, flags))
}

/// Enters the pod's namespaces, which the containers inherit, and creates its user namespace, which only the containers
/// enter.
fn enter_namespaces(record: &SandboxRecord) -> Result<Option<Arc<linux::UserNamespace>>, ShimError> {
    let config = &record.config;
    let users = if let Some(path) = &config.netns {
        let what = format!("enter network namespace {}", path.display());
        let namespace = attempt(what.clone(), std::fs::File::open(path))?;
        let users = record
            .id_mappings()
            .map(|ids| linux::UserNamespace::from_network_namespace(namespace.as_fd(), ids))
            .transpose()?;
        attempt(what, setns(namespace, CloneFlags::CLONE_NEWNET))?;
        let procfs = attempt("open /proc", linux::Procfs::open())?;
        // A pod has its own ports, so every process in it may use port 80 without a capability, as with other container
        // runtimes.
        attempt("allow all ports to the pod", procfs.write(UNPRIVILEGED_PORTS, "0"))?;
        // Both ends of the range must be mapped.
        let groups = if registry_client::overlay::is_in_user_namespace() { "0 65535" } else { "0 2147483647" };
        attempt("allow the pod to ping", procfs.write(PING_GROUPS, groups))?;
        users
    } else {
        record.id_mappings().map(linux::UserNamespace::new).transpose()?
    };
    let host_uts = matches!(&config.owner, SandboxOwner::Client(client) if client.host_uts);
    let mut flags = CloneFlags::empty();
    flags.set(CloneFlags::CLONE_NEWUTS, !host_uts);
    flags.set(CloneFlags::CLONE_NEWIPC, !config.host_ipc);
    match &users {
        Some(users) => users.enter_new_namespaces(flags)?,
        None => attempt("create the pod's namespaces", unshare(flags))?,
    }
    if !host_uts {
        attempt(format!("set the host name {:?}", config.hostname), nix::unistd::sethostname(&config.hostname))?;
    }
    for (name, value) in &config.sysctls {
        let path = sysctl_path(name)?;
        let written = sysctl_value(name, value, record.id_mappings())?;
        attempt(format!("set sysctl {name} to {value:?}"), std::fs::write(path, written))?;
    }
    Ok(users.map(Arc::new))
}

/// Refuses sysctls on a node without root: there containers share the node's namespaces, whose settings a pod must not
/// change.
fn check_no_sysctls(config: &SandboxConfig) -> Result<(), ShimError> {
    config.sysctls.keys().next().map_or(Ok(()), |name| Err(ShimError::NeedsRoot(name.clone())))
}

/// Returns the file of a setting such as `net.ipv4.ip_forward`. A name cannot lead out of `/proc/sys`.
fn sysctl_path(name: &str) -> Result<PathBuf, ShimError> {
    let parts: Vec<&str> = if name.contains('/') { name.split('/').collect() } else { name.split('.').collect() };
    let is_invalid = |part: &&str| part.is_empty() || *part == "." || *part == "..";
    if parts.iter().any(is_invalid) {
        return Err(ShimError::Sysctl(name.to_owned()));
    }
    Ok(["/proc/sys"].into_iter().chain(parts).collect())
}

/// Returns the value to write for a setting. Groups are ids of the pod, but the kernel interprets them as ids of the
/// writer, i.e. the node.
fn sysctl_value(name: &str, value: &str, ids: Option<IdMappings>) -> Result<String, ShimError> {
    let (Some(ids), "net.ipv4.ping_group_range") = (ids, name.replace('/', ".").as_str()) else {
        return Ok(value.to_owned());
    };
    let groups = value.split_whitespace().map(|word| match word.parse() {
        Ok(group) => ids.gids.to_node_id(group).map(|group| group.to_string()).ok_or(ShimError::NoGroup(group)),
        // Not a number; the kernel will refuse it.
        Err(_) => Ok(word.to_owned()),
    });
    Ok(groups.collect::<Result<Vec<_>, _>>()?.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sysctl_is_a_file_below_proc_sys() {
        let check = |name: &str| sysctl_path(name).ok().map(|path| path.display().to_string());
        assert_eq!(check("net.ipv4.ip_forward").as_deref(), Some("/proc/sys/net/ipv4/ip_forward"));
        assert_eq!(
            check("net/ipv4/conf/eth0.1/forwarding").as_deref(),
            Some("/proc/sys/net/ipv4/conf/eth0.1/forwarding")
        );
        assert_eq!(check("net..ip_forward"), None);
        assert_eq!(check("net/../../etc"), None);
    }

    #[test]
    fn groups_in_sysctls_are_mapped_to_the_node() {
        let ids = Some(linux::IdRange(1 << 16).into());
        let check = |name: &str, value: &str, ids| sysctl_value(name, value, ids).ok();
        let range = "net.ipv4.ping_group_range";
        assert_eq!(check(range, "0 1000", ids).as_deref(), Some("65536 66536"));
        assert_eq!(check("net/ipv4/ping_group_range", "1\t0", ids).as_deref(), Some("65537 65536"));
        assert_eq!(check(range, "0 70000", ids), None);
        assert_eq!(check(range, "0 70000", None).as_deref(), Some("0 70000"));
        assert_eq!(check("net.ipv4.tcp_syncookies", "1", ids).as_deref(), Some("1"));
    }
}
