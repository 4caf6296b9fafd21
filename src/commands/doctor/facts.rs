//! Gathers facts about a machine, without changing it.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Write};
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::Context;
use backup::status::{ScheduleStatus, StateError};
use network::firewall::BlockedTraffic;
use network::peers::PeerReport;
use runtime::local::outdated::pods_with_another_engine;
use runtime_contract::privileges::Privileges;

use super::firewall;
use super::peers::{self, PeerReportError};
use super::sysctls::{self, SysctlState};
use crate::roles::instance::{self, Instance, holder};
use crate::roles::leftovers;

/// Number of measured writes; their median counts.
const SYNCS: usize = 15;
/// Content of one such write, as long as a small log entry.
const SYNC_BYTES: [u8; 512] = [0; 512];

/// All facts that the checks use. Unknown ones are `None`.
#[derive(Debug)]
pub(super) struct Facts {
    pub(super) privileges: Privileges,
    /// Major and minor version.
    pub(super) kernel: Option<(u32, u32)>,
    pub(super) user_namespaces: Option<u64>,
    pub(super) overlay: Option<bool>,
    /// Whether the data directory is on an overlay.
    pub(super) is_in_container: bool,
    /// Controllers of cgroup v2 and of v1.
    pub(super) controllers: [Vec<String>; 2],
    /// Whether `nft` works with the kernel, or why not.
    pub(super) nft: Result<(), String>,
    /// Kernel modules that are not loaded, not built in, and not installed.
    pub(super) missing_modules: Option<Vec<&'static str>>,
    pub(super) seccomp: bool,
    pub(super) app_armor: bool,
    /// Whether SELinux is enforcing; `None` if it is disabled.
    pub(super) selinux: Option<bool>,
    /// Data directory, or its first parent that exists.
    pub(super) directory: PathBuf,
    /// Time of one synchronous write there, or the error.
    pub(super) sync: Result<Duration, String>,
    /// Free bytes there.
    pub(super) free_disk: Option<u64>,
    /// Size of that file system, in bytes.
    pub(super) disk_capacity: Option<u64>,
    pub(super) since_1970: Duration,
    pub(super) listen: SocketAddr,
    pub(super) port: Result<(), String>,
    /// Whether the cluster of the data directory listens on that port.
    pub(super) is_own_port: bool,
    pub(super) inotify_instances: Option<u64>,
    pub(super) open_files: Option<u64>,
    pub(super) pids: Option<u64>,
    pub(super) forwarding: Vec<SysctlState>,
    pub(super) conntrack: Vec<SysctlState>,
    /// Whether a node runs in the data directory.
    pub(super) has_running_node: bool,
    /// Traffic that the rules of other programs block, or why it is unknown. Only root can see them.
    /// With it, whether the data directory has a cluster, so that the names of its interfaces are known.
    pub(super) firewall: Result<(Vec<BlockedTraffic>, bool), String>,
    /// Results of the running node's probes of other nodes, or why they are unknown.
    pub(super) peers: Result<Option<PeerReport>, PeerReportError>,
    /// Free bytes of memory.
    pub(super) available_memory: Option<u64>,
    /// Whether the WebAssembly engine can be created, or why not.
    pub(super) wasm: Result<(), String>,
    /// Pods of the data directory that run the engine of another release, or why they are unknown.
    pub(super) outdated_pods: Result<BTreeSet<String>, String>,
    /// Remains of deleted clusters, or why they are unknown. Only root can see them.
    pub(super) leftovers: Result<Vec<String>, String>,
    /// Results of the backup schedule of the data directory if it has one, or why they are unknown.
    pub(super) backups: Result<Option<ScheduleStatus>, StateError>,
}

impl Facts {
    /// Gathers all facts. It writes and removes one small file.
    pub(super) fn gather(privileges: Privileges, data: &Path, listen: SocketAddr) -> Self {
        let directory = data.ancestors().find(|path| path.is_dir()).unwrap_or(Path::new("/")).to_owned();
        let number = |path: &str| fs::read_to_string(path).ok()?.trim().parse().ok();
        let modules = Modules::read();
        let disk = nix::sys::statvfs::statvfs(&directory).ok();
        Self {
            privileges,
            kernel: fs::read_to_string("/proc/sys/kernel/osrelease").ok().and_then(|text| version(&text)),
            user_namespaces: number("/proc/sys/user/max_user_namespaces"),
            overlay: if listed("/proc/filesystems", "overlay") { Some(true) } else { modules.has("overlay") },
            is_in_container: runtime::local::writable_layers::are_in_memory(&directory).unwrap_or_default(),
            controllers: controllers(),
            nft: nft(privileges),
            missing_modules: modules.missing(&["veth", "bridge"]),
            seccomp: Path::new("/proc/sys/kernel/seccomp/actions_avail").exists(),
            app_armor: fs::read_to_string("/sys/module/apparmor/parameters/enabled")
                .is_ok_and(|text| text.starts_with('Y')),
            selinux: number("/sys/fs/selinux/enforce").map(|mode| mode == 1),
            sync: sync_time(&directory).map_err(|error| error.to_string()),
            free_disk: disk.map(|disk| disk.blocks_available().saturating_mul(disk.fragment_size())),
            disk_capacity: disk.map(|disk| disk.blocks().saturating_mul(disk.fragment_size())),
            directory,
            since_1970: SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default(),
            listen,
            port: TcpListener::bind(listen).map(drop).map_err(|error| error.to_string()),
            is_own_port: holder::owns_port(data, listen.port()),
            inotify_instances: number("/proc/sys/fs/inotify/max_user_instances"),
            open_files: nix::sys::resource::getrlimit(nix::sys::resource::Resource::RLIMIT_NOFILE)
                .ok()
                .map(|(_, hard)| hard),
            pids: number("/proc/sys/kernel/pid_max"),
            forwarding: sysctls::forwarding(data),
            conntrack: sysctls::conntrack(),
            has_running_node: sysctls::has_running_node(data),
            firewall: firewall::find(privileges, data, listen).map_err(|error| format!("{error:#}")),
            peers: peers::read(data),
            available_memory: fs::read_to_string("/proc/meminfo").ok().and_then(|text| available(&text)),
            wasm: wasm::PreloadedEngines::new().map(drop).map_err(|error| error.to_string()),
            outdated_pods: outdated_pods(data).map_err(|error| format!("{error:#}")),
            leftovers: leftovers(privileges, data),
            backups: ScheduleStatus::read(data),
        }
    }
}

fn outdated_pods(data: &Path) -> anyhow::Result<BTreeSet<String>> {
    let path = instance::file(data);
    let instance: Instance = match fs::read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(BTreeSet::new()),
        read => serde_json::from_slice(&read.with_context(|| format!("cannot read {}", path.display()))?)?,
    };
    Ok(pods_with_another_engine(&instance.runtime_run_dir(), &wasm::engine_fingerprint()?)?)
}

fn leftovers(privileges: Privileges, data: &Path) -> Result<Vec<String>, String> {
    if privileges == Privileges::None {
        return Err("only root can see them".to_owned());
    }
    let found = leftovers::find(data).map_err(|error| format!("{error:#}"))?;
    Ok(found.iter().map(ToString::to_string).collect())
}

/// Parses `6.1` from `6.1.0-28-amd64`.
fn version(text: &str) -> Option<(u32, u32)> {
    let mut parts = text.trim().split(['.', '-']);
    Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
}

/// Returns `MemAvailable` in bytes.
fn available(meminfo: &str) -> Option<u64> {
    let line = meminfo.lines().find_map(|line| line.strip_prefix("MemAvailable:"))?;
    line.split_whitespace().next()?.parse::<u64>().ok()?.checked_mul(1024)
}

/// Whether a word is the last one on a line of a file.
fn listed(path: &str, word: &str) -> bool {
    fs::read_to_string(path).is_ok_and(|text| text.lines().any(|line| line.split_whitespace().last() == Some(word)))
}

/// Lists the controllers of cgroup v2 and of v1.
fn controllers() -> [Vec<String>; 2] {
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    let [mut unified, mut legacy] = [Vec::new(), Vec::new()];
    for line in mounts.lines() {
        let mut words = line.split_whitespace().skip(1);
        match (words.next(), words.next(), words.next()) {
            (Some(mount_point), Some("cgroup2"), _) => {
                let text = fs::read_to_string(Path::new(mount_point).join("cgroup.controllers")).unwrap_or_default();
                unified.extend(text.split_whitespace().map(str::to_owned));
            }
            (_, Some("cgroup"), Some(options)) => legacy.extend(options.split(',').map(str::to_owned)),
            _ => {}
        }
    }
    [unified, legacy]
}

/// Checks whether `nft` is installed and, as root, whether it can read the rules of the kernel.
fn nft(privileges: Privileges) -> Result<(), String> {
    let mut command = Command::new("nft");
    command.env("PATH", rootless::search_path());
    command.arg(if privileges == Privileges::Root { "list" } else { "--version" });
    if privileges == Privileges::Root {
        command.arg("tables");
    }
    let output = command.stdin(Stdio::null()).output().map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => "nft is not installed".to_owned(),
        _ => error.to_string(),
    })?;
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).trim().to_owned()) }
}

/// Lists of the kernel's modules, if they exist.
struct Modules {
    lists: Option<String>,
}

impl Modules {
    fn read() -> Self {
        let release = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
        let dir = Path::new("/lib/modules").join(release.trim());
        let list = |name: &str| fs::read_to_string(dir.join(name)).ok();
        let texts: Vec<String> = ["modules.builtin", "modules.dep"].into_iter().filter_map(list).collect();
        Self { lists: (!texts.is_empty()).then(|| texts.join("\n")) }
    }

    /// Whether a module is loaded, built in or installed. A machine without lists has everything built in, or runs
    /// under the kernel of another system, so only the loaded modules are known there.
    fn has(&self, name: &str) -> Option<bool> {
        if Path::new("/sys/module").join(name).exists() {
            return Some(true);
        }
        Some(self.lists.as_ref()?.contains(&format!("/{name}.ko")))
    }

    /// Returns those of some modules that the kernel lacks.
    fn missing(&self, names: &[&'static str]) -> Option<Vec<&'static str>> {
        let states = names.iter().map(|name| Some((*name, self.has(name)?))).collect::<Option<Vec<_>>>()?;
        Some(states.into_iter().filter(|(_, is_present)| !is_present).map(|(name, _)| name).collect())
    }
}

/// Measures the median time of small synchronous writes.
fn sync_time(directory: &Path) -> io::Result<Duration> {
    let path = directory.join(format!(".bireme-doctor-{}", std::process::id()));
    let times = write_often(&path);
    // The file may not exist, if it could not be created.
    fs::remove_file(&path)
        .or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })?;
    let mut times = times?;
    times.sort_unstable();
    Ok(times[SYNCS / 2])
}

fn write_often(path: &Path) -> io::Result<[Duration; SYNCS]> {
    let mut file = fs::File::options().write(true).create_new(true).open(path)?;
    let mut times = [Duration::ZERO; SYNCS];
    for time in &mut times {
        let started = Instant::now();
        file.write_all(&SYNC_BYTES)?;
        file.sync_data()?;
        *time = started.elapsed();
    }
    Ok(times)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_and_memory_are_parsed() {
        assert_eq!(version("6.1.0-28-amd64\n"), Some((6, 1)));
        assert_eq!(version("5.15-generic"), Some((5, 15)));
        assert_eq!(version("linux"), None);
        assert_eq!(available("MemTotal: 9 kB\nMemAvailable:    4 kB\n"), Some(4096));
    }
}
