//! The role that creates a user namespace, and then either keeps it alive for a node or deletes files in it.
//!
//! Only a process outside the namespace can map its IDs, so the role takes two steps. It reports when it has created the
//! namespace, and gets its [`Task`] when the parent has run `newuidmap`.

use std::fs;
use std::io::BufRead;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::Context;
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use nix::unistd::{getgid, getuid};
use processes::{NOTIFY_SOCKET, OWN_BINARY, Report, parent_pipe};
use serde::{Deserialize, Serialize};

use super::prerequisites::{SUBGID, SUBUID, subordinate_ids};

/// Hidden first argument of the role.
pub const ROLE: &str = "rootless-role";

const CGROUPS: &str = "/sys/fs/cgroup";
/// The cgroup of the holder and the node, below the delegated one. A cgroup with controllers cannot have processes itself.
pub(super) const LEAF: &str = "init";
/// The controllers without which a delegated cgroup is not used.
const CONTROLLERS: [&str; 3] = ["cpu", "memory", "pids"];

/// The work of the role.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Task {
    /// Creates the other namespaces, and sleeps. With `is_delegated`, it tries to use its cgroup for pods.
    Hold { is_delegated: bool },
    /// Deletes trees whose files may belong to subordinate IDs.
    Remove(Vec<PathBuf>),
}

/// Runs the role.
pub fn run() -> anyhow::Result<()> {
    let created = unshare(CloneFlags::CLONE_NEWUSER).context("cannot create a user namespace");
    parent_pipe::write(&Report::from(created.map(|()| false)))?;

    match parent_pipe::read().context("cannot read the task")? {
        Task::Remove(paths) => {
            let remove =
                |path: &PathBuf| runtime::cleanup::remove(path).context(format!("cannot remove {}", path.display()));
            Ok(parent_pipe::write(&Report::from(paths.iter().try_for_each(remove).map(|()| false)))?)
        }
        Task::Hold { is_delegated } => {
            let held = hold(is_delegated);
            let has_failed = held.is_err();
            parent_pipe::write(&Report::from(held))?;
            anyhow::ensure!(!has_failed, "the namespaces are incomplete");
            loop {
                std::thread::park();
            }
        }
    }
}

/// Prepares the namespaces. Returns whether pods get cgroups.
fn hold(is_delegated: bool) -> anyhow::Result<bool> {
    nix::unistd::setsid().context("cannot leave the terminal's session")?;
    unshare(CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWNET)
        .context("cannot create a mount and a network namespace")?;

    // Mounts of the host still arrive, and volumes can propagate mounts to containers.
    let none: Option<&str> = None;
    mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_SHARED, none).context("cannot share the mounts")?;

    let Some(cgroup) = own_cgroup().filter(|_| is_delegated) else { return Ok(false) };
    let leaf = cgroup.join(LEAF);
    let entered = fs::create_dir_all(&leaf).and_then(|()| fs::write(leaf.join("cgroup.procs"), "0"));
    entered.with_context(|| format!("cannot enter the cgroup {}", leaf.display()))?;
    mount(Some(&cgroup), CGROUPS, none, MsFlags::MS_BIND, none).context("cannot mount the delegated cgroup")?;
    Ok(true)
}

/// Returns the directory of this process' cgroup, if it has the required controllers.
fn own_cgroup() -> Option<PathBuf> {
    let membership = fs::read_to_string("/proc/self/cgroup").ok()?;
    let directory = Path::new(CGROUPS).join(membership.lines().find_map(|line| line.strip_prefix("0::/"))?);
    let available = fs::read_to_string(directory.join("cgroup.controllers")).ok()?;
    CONTROLLERS.iter().all(|name| available.split_whitespace().any(|it| it == *name)).then_some(directory)
}

/// The process of this role or of the relay, as its parent sees it. If this is dropped before [`Helper::perform`], it exits.
#[derive(Debug)]
pub(super) struct Helper(Child);

impl Helper {
    /// Starts the role, optionally in a new scope of the user's systemd, and maps the user's IDs into its namespace.
    pub(super) fn start(scope: Option<&str>) -> anyhow::Result<Self> {
        let mut command = Command::new(OWN_BINARY);
        if let Some(scope) = scope {
            command = Command::new("systemd-run");
            command.args([
                "--user",
                "--scope",
                "--quiet",
                "--collect",
                "--property=Delegate=yes",
                "--unit",
                scope,
                "--",
            ]);
            command.arg(std::env::current_exe().context("cannot find the running binary")?);
        }
        let mut helper = Self::spawn(command.arg(ROLE)).context("cannot start the process for the user namespace")?;

        helper.read_report()?;
        helper.map_ids("newuidmap", getuid().as_raw(), SUBUID)?;
        helper.map_ids("newgidmap", getgid().as_raw(), SUBGID)?;
        Ok(helper)
    }

    pub(super) fn spawn(command: &mut Command) -> std::io::Result<Self> {
        command.current_dir("/").env_remove(NOTIFY_SOCKET);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().map(Self)
    }

    /// Waits until the process has exited.
    pub(super) fn wait(mut self) -> anyhow::Result<()> {
        self.0.wait().map(drop).context("cannot wait for a child process")
    }

    pub(super) fn id(&self) -> u32 {
        self.0.id()
    }

    /// Maps the user's own ID to 0, and the subordinate ones to 1 and up.
    fn map_ids(&self, program: &str, own: u32, file: (&str, &str)) -> anyhow::Result<()> {
        let (mut arguments, mut next) = (vec![self.id(), 0, own, 1], 1_u32);
        for (first, count) in subordinate_ids(file)? {
            arguments.extend([next, first, count]);
            next = next.saturating_add(count);
        }
        super::namespaces::run_program(Command::new(program).args(arguments.iter().map(u32::to_string)))
    }

    /// Sends the task, and waits for its result: whether pods get cgroups.
    pub(super) fn perform(&mut self, task: &impl Serialize) -> anyhow::Result<bool> {
        let mut input = self.0.stdin.take().context("the process has no standard input")?;
        std::io::Write::write_all(&mut input, format!("{}\n", serde_json::to_string(task)?).as_bytes())?;
        self.read_report()
    }

    fn read_report(&mut self) -> anyhow::Result<bool> {
        let (output, mut line) = (self.0.stdout.as_mut().context("the process has no standard output")?, String::new());
        std::io::BufReader::new(output).read_line(&mut line)?;
        match serde_json::from_str(&line).context("the process has exited before it could prepare the namespaces")? {
            Report::Ready(result) => Ok(result),
            Report::Failed(message) => anyhow::bail!("{message}"),
            Report::Waiting(_) | Report::Warning(_) | Report::CredentialsOutdated => {
                anyhow::bail!("unexpected report: {line}")
            }
        }
    }
}
