//! Starts a container.

use std::fs::File;
use std::os::fd::OwnedFd;

use nix::sched::{CloneFlags, unshare};

use super::device_access::DeviceBarrier;
use super::empty_namespace::EmptyNamespace;
use super::process::{self, PreparedProcess, io_failed};
use super::{LaunchError, LaunchSpec, LaunchedProcess, PidNamespace, rootfs, spawn, sys};
use crate::cgroup::Cgroup;

/// Starts a container and returns once its command runs.
///
/// The process is a child of the caller, which reaps it. Its mounts are in the container's mount namespace and
/// disappear with its last process. The caller removes the cgroup and the directories of the root file system.
///
/// The caller must be single-threaded and becomes non-dumpable.
///
/// # Errors
/// The specification is invalid, the kernel refuses a step, or the command cannot be executed. No process is left then.
pub fn launch(spec: &LaunchSpec) -> Result<LaunchedProcess, LaunchError> {
    let prepared = PreparedProcess::new(&spec.process, spec.users.as_deref())?;
    if !spec.options.single_process_oom_kill {
        spec.group.enable_group_oom_kill()?;
    }
    let devices = DeviceBarrier::set_up(spec)?;

    let (namespaces, join) = pid_namespace(&spec.pid_namespace)?;
    spawn::spawn(CloneFlags::CLONE_NEWNS | namespaces, &spec.group, join.as_ref(), |channel| {
        if !spec.shares_cgroup_namespace() {
            unshare(CloneFlags::CLONE_NEWCGROUP).map_err(LaunchError::system("create a cgroup namespace"))?;
        }
        spec.shared_memory
            .join_ipc_namespace()
            .map_err(LaunchError::system("join the other container's IPC namespace"))?;
        let rootfs = rootfs::enter(spec, devices)?;
        let users =
            spec.users.as_deref().map(|users| process::UserNamespaceEntry { namespace: users, own_mounts: true });
        process::become_process(&spec.process, prepared, rootfs.terminal, users, channel)
    })
}

fn pid_namespace(namespace: &PidNamespace) -> Result<(CloneFlags, Option<OwnedFd>), LaunchError> {
    match namespace {
        PidNamespace::Own => Ok((CloneFlags::CLONE_NEWPID, None)),
        PidNamespace::Host => Ok((CloneFlags::empty(), None)),
        PidNamespace::Join(path) => {
            let fd = File::open(path).map_err(io_failed("open the pod's process namespace"))?;
            Ok((CloneFlags::empty(), Some(fd.into())))
        }
    }
}

/// Starts a process that only reaps orphans: the init of the process namespace that a pod's containers share. It has an
/// empty root, no capabilities and no descriptors; it ends with SIGKILL.
///
/// # Errors
/// The kernel refuses.
pub fn pause(group: &Cgroup) -> Result<LaunchedProcess, LaunchError> {
    let empty = EmptyNamespace::get().map_err(io_failed("create an empty mount namespace"))?;
    spawn::spawn(CloneFlags::CLONE_NEWPID, group, None, |_channel| {
        rootfs::enter_empty(empty)?;
        process::become_nobody()?;
        sys::reap_forever()
    })
}
