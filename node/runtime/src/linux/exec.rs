//! Runs another command in a running container.

use nix::sched::{CloneFlags, setns};

use super::container_root::ContainerRoot;
use super::process::{self, PreparedProcess};
use super::{ExecSpec, LaunchError, LaunchedProcess, Stdio, spawn, sys, tty};

/// Runs a command in a container, with the file system, processes, cgroup and rules for users of its first process.
/// Returns once the command runs; the caller reaps it.
///
/// The caller must be single-threaded and becomes non-dumpable.
///
/// # Errors
/// The container has ended, or as for [`super::launch`].
pub fn exec(spec: &ExecSpec) -> Result<LaunchedProcess, LaunchError> {
    let prepared = PreparedProcess::new(&spec.process, spec.users.as_deref())?;
    let target = sys::pidfd_open(spec.pid).map_err(LaunchError::system("find the container's process"))?;
    spawn::spawn(CloneFlags::empty(), &spec.group.for_exec(spec.pid), Some(&target), |channel| {
        setns(&target, CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWCGROUP | CloneFlags::CLONE_NEWIPC)
            .map_err(LaunchError::system("join the container's namespaces"))?;
        let terminal = match spec.process.stdio {
            Stdio::Pipes { .. } => None,
            Stdio::Terminal => {
                let root = ContainerRoot::current().map_err(LaunchError::system("open the container's root"))?;
                Some(tty::PseudoTerminal::open(&root)?)
            }
        };
        let users =
            spec.users.as_deref().map(|users| process::UserNamespaceEntry { namespace: users, own_mounts: false });
        process::become_process(&spec.process, prepared, terminal, users, channel)
    })
}
