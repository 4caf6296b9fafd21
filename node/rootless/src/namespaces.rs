//! The lifetime of a rootless node's namespaces: from the first `up` until `down` or a reboot.

use std::fs;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::Context;
use processes::{Process, boot_id};
use runtime::config::LocalConfig;
use runtime_contract::runfile;
use serde::{Deserialize, Serialize};

use super::holder::{Helper, LEAF, Task};
use super::{GATEWAY, NODE_ADDRESS, PREFIX_LENGTH};

/// Maximum number of passes that kill the processes in the namespaces. A process can fork during a pass.
const KILL_PASSES_MAX: usize = 100;
/// Interval at which pasta is checked, and started again if it has exited.
const PASTA_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of restarts in a row after which pasta does not run.
const PASTA_RESTARTS_MAX: u32 = 30;

/// The processes that keep a node's namespaces alive and connected. This is also the content of their run file.
#[derive(Debug, Serialize, Deserialize)]
pub struct Namespaces {
    boot: Option<String>,
    holder: Process,
    pasta: Option<Process>,
    /// The systemd scope with the cgroups of pods, if one could be delegated.
    scope: Option<String>,
}

fn record_path(run_dir: &Path) -> PathBuf {
    run_dir.join("namespaces.json")
}

/// Whether the machine has cgroup v2, and the user's systemd has a bus.
fn can_delegate() -> bool {
    let has_bus =
        std::env::var_os("XDG_RUNTIME_DIR").is_some_and(|directory| Path::new(&directory).join("bus").exists());
    has_bus && Path::new("/sys/fs/cgroup/cgroup.controllers").exists()
}

/// Runs a program, and fails with its message.
pub(super) fn run_program(command: &mut Command) -> anyhow::Result<()> {
    let name = command.get_program().to_string_lossy().into_owned();
    // A file, because a program that continues in the background may keep a pipe open.
    let errors = tempfile::NamedTempFile::new().context("cannot create a temporary file")?;
    let status = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(errors.reopen()?).status();

    let status = status.with_context(|| format!("cannot run {name}"))?;
    anyhow::ensure!(status.success(), "{name} failed with {status}: {}", fs::read_to_string(errors.path())?.trim());
    Ok(())
}

impl Namespaces {
    /// Returns the namespaces of this boot, even if their holder has died.
    fn recorded(run_dir: &Path) -> anyhow::Result<Option<Self>> {
        Ok(runfile::read::<Self>(&record_path(run_dir))?.filter(|recorded| recorded.boot == boot_id()))
    }

    fn save(&self, run_dir: &Path) -> anyhow::Result<()> {
        Ok(runfile::write(&record_path(run_dir), self)?)
    }

    /// Returns the namespaces of an instance, and creates them if necessary. The caller holds the instance's lock.
    pub fn open(run_dir: &Path, config: &LocalConfig) -> anyhow::Result<Self> {
        if let Some(existing) = Self::recorded(run_dir)?.filter(|recorded| recorded.holder.is_running()) {
            return Ok(existing);
        }
        // The run files describe namespaces that are gone, as after a reboot of a node with root.
        stop(run_dir, config)?;
        let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(run_dir);
        created.with_context(|| format!("cannot create {}", run_dir.display()))?;

        // The name is new each time, because systemd forgets an earlier scope only a moment after its end.
        let scope = format!("{}-{}.scope", config.cgroup_root, std::process::id());
        let in_scope = can_delegate().then(|| Helper::start(Some(&scope)).ok());
        let (helper, is_delegated) = match in_scope.flatten() {
            Some(helper) => (helper, true),
            None => (Helper::start(None)?, false),
        };

        // The holder stays only after it has got its task, so no process is ever left without a record.
        let holder = Process::of(i32::try_from(helper.id())?).context("the process for the namespaces has exited")?;
        let mut namespaces = Self { boot: boot_id(), holder, pasta: None, scope: None };
        namespaces.save(run_dir)?;
        namespaces.scope = helper.perform(&Task::Hold { is_delegated })?.then_some(scope);
        namespaces.save(run_dir)?;
        Ok(namespaces)
    }

    /// Process ID of the holder.
    pub fn holder(&self) -> i32 {
        self.holder.id()
    }

    /// Whether pods get cgroups.
    pub fn has_cgroups(&self) -> bool {
        self.scope.is_some()
    }

    /// Connects the namespaces to other machines, unless they are connected. This fails on a machine without a network.
    pub fn connect(&mut self, run_dir: &Path) -> anyhow::Result<()> {
        if self.pasta.as_ref().is_some_and(Process::is_running) {
            return Ok(());
        }
        // The AppArmor profile of pasta lets it write only to a few places, which include the temporary directory.
        let directory = tempfile::tempdir().context("cannot create a temporary directory")?;
        let (mut pasta, pid_file) = (Command::new("pasta"), directory.path().join("pasta.pid"));

        pasta.args(["--quiet", "--config-net", "--ipv4-only", "--mtu", "65520", "--pid"]).arg(&pid_file);
        pasta.args(["--address", &NODE_ADDRESS.to_string(), "--netmask", &PREFIX_LENGTH.to_string()]);
        pasta.args(["--gateway", &GATEWAY.to_string()]);
        // By default, pasta would forward ports in both directions, and map the gateway to the host's loopback.
        pasta.args(["--no-map-gw", "-t", "none", "-u", "none", "-T", "none", "-U", "none"]);
        run_program(pasta.arg(self.holder().to_string()).current_dir("/"))?;

        let pid = fs::read_to_string(&pid_file).context("pasta has written no process ID")?;
        let pid = pid.trim().parse().context("pasta has written an invalid process ID")?;
        self.pasta = Some(Process::of(pid).context("pasta has exited")?);
        self.save(run_dir)
    }

    /// Restarts pasta whenever it exits. This never returns, and may be cancelled at any time.
    pub async fn keep_connected(&mut self, run_dir: &Path, warn: fn(&str)) -> std::convert::Infallible {
        let mut restarts = 0;
        // Without pasta, the cluster is offline until its next start.
        while self.pasta.is_some() {
            tokio::time::sleep(PASTA_CHECK_INTERVAL).await;
            if self.pasta.as_ref().is_some_and(Process::is_running) {
                restarts = 0;
                continue;
            }
            if restarts == 0 {
                warn("pasta has exited, which ends the connections of pods to other machines: restarting it");
            }

            restarts += 1;
            // The ID of a dead holder may be that of another process.
            let restarted = match self.holder.is_running() {
                true if restarts <= PASTA_RESTARTS_MAX => self.connect(run_dir),
                true => Err(anyhow::anyhow!("pasta keeps exiting")),
                false => Err(anyhow::anyhow!("the process that holds the node's namespaces has exited")),
            };
            if let Err(error) = restarted
                && restarts >= PASTA_RESTARTS_MAX
            {
                warn(&format!("until the next start, pods cannot reach other machines: {error:#}"));
                self.pasta = None;
            }
        }
        std::future::pending().await
    }

    /// Moves a node into the delegated cgroup. Only systemd can move a process out of a login session's cgroup.
    pub fn attach(&self, node: u32) -> anyhow::Result<()> {
        let Some(scope) = &self.scope else { return Ok(()) };
        let mut busctl = Command::new("busctl");
        // The variable may name the bus of a desktop, or that of the user who has called `su`.
        busctl.env_remove("DBUS_SESSION_BUS_ADDRESS");
        busctl.args(["--user", "call", "org.freedesktop.systemd1", "/org/freedesktop/systemd1"]);
        busctl.args(["org.freedesktop.systemd1.Manager", "AttachProcessesToUnit", "ssau", scope]);
        run_program(busctl.args([&format!("/{LEAF}"), "1", &node.to_string()])).context(
            "cannot move the node into the cgroup of its pods: start it in a login session, or run `bireme down` first",
        )
    }

    /// Kills every process in the user namespace. The containers' other processes end with their first one.
    fn kill(&self) -> anyhow::Result<()> {
        let user_namespace = |pid: i32| fs::read_link(format!("/proc/{pid}/ns/user")).ok();
        // Once the holder is gone, another namespace can get the same number.
        let own = user_namespace(self.holder()).filter(|_| self.holder.is_running());

        for _ in 0..KILL_PASSES_MAX {
            let pids = fs::read_dir("/proc")?.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
            let members = pids.filter(|pid| own.is_some() && *pid != self.holder() && user_namespace(*pid) == own);
            let members: Vec<Process> = members.filter_map(Process::of).collect();
            if members.is_empty() {
                break;
            }
            Process::kill_all(&members)?;
        }
        Process::kill_all(self.pasta.iter().chain([&self.holder]))
    }
}

/// Stops all pods of an instance. Their mounts, interfaces, rules and cgroups disappear with the namespaces.
pub fn stop(run_dir: &Path, config: &LocalConfig) -> anyhow::Result<()> {
    daemon::kill_all(run_dir).context("cannot stop the Ingress proxy and the DNS server")?;
    if let Some(namespaces) = Namespaces::recorded(run_dir)? {
        if !namespaces.holder.is_running() {
            runtime::cleanup::stop_shims(config).context("cannot stop the pods")?;
        }
        namespaces.kill()?;
    }
    remove_files(vec![runtime::cleanup::writable_layers_directory(config), run_dir.to_owned()])
}

/// Deletes trees in which files belong to the user's subordinate IDs.
pub fn remove_files(mut paths: Vec<PathBuf>) -> anyhow::Result<()> {
    paths.retain(|path| path.exists());
    if paths.is_empty() { Ok(()) } else { Helper::start(None)?.perform(&Task::Remove(paths)).map(drop) }
}
