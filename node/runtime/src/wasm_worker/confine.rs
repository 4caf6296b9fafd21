//! Confines a worker before it runs a guest.

use std::io;
use std::os::fd::{AsFd, RawFd};
use std::path::{Path, PathBuf};

use nix::sched::CloneFlags;
use nix::sys::signal::{SigSet, Signal};
use nix::unistd::Pid;
use runtime_contract::privileges::Privileges;

use super::{WorkerStdio, filter};
use crate::cgroup::Cgroup;
use crate::confinement::drop_privileges;
use crate::linux::worker_root::{self, BindMount};
use crate::shim::{ShimError, attempt};
use crate::{linux, sys};

/// Directory of volumes in a worker's root. They are not nested as in the guest, because a link in one tenant's volume
/// must not decide where the next one is mounted.
const VOLUMES: &str = "volumes";

/// Returns the path of a volume in the worker's root.
pub(super) fn volume(number: usize) -> PathBuf {
    Path::new("/").join(VOLUMES).join(number.to_string())
}

/// The environment of a confined worker.
#[derive(Debug)]
pub(super) struct Confinement<'a> {
    pub(super) privileges: Privileges,
    pub(super) group: &'a Cgroup,
    /// Uid and gid.
    pub(super) uid: u32,
    pub(super) groups: &'a [u32],
    /// Files and directories in its root.
    pub(super) bind_mounts: Vec<BindMount>,
    /// Its own namespaces, in addition to the mount namespace.
    pub(super) namespaces: CloneFlags,
    /// Whether it serves HTTP with a pool of instances, and so needs its own page map.
    pub(super) needs_page_map: bool,
}

/// Confines the calling process, which was just forked from `shim`. The descriptors in `keep` stay open.
pub(super) fn confine(
    confinement: &Confinement<'_>,
    shim: Pid,
    streams: WorkerStdio,
    keep: &[RawFd],
) -> Result<(), ShimError> {
    attempt("create a session", nix::unistd::setsid())?;
    if nix::unistd::isatty(&streams.stdin).unwrap_or_default() {
        // Makes Ctrl-C reach the worker.
        attempt("set the controlling terminal", linux::set_controlling_terminal(streams.stdin.as_fd()))?;
    }
    attempt("redirect standard input", nix::unistd::dup2_stdin(&streams.stdin))?;
    attempt("redirect standard output", nix::unistd::dup2_stdout(&streams.stdout))?;
    attempt("redirect standard error", nix::unistd::dup2_stderr(&streams.stderr))?;
    drop(streams);
    attempt("set the process name", nix::sys::prctl::set_name(c"bireme-wasm"))?;
    confinement.group.join_v1_trees()?;
    // Signal handlers stay: the engine, which was created in the zygote, turns SIGFPE, SIGILL and SIGSEGV of a guest
    // into traps.
    attempt("unblock signals", SigSet::empty().thread_set_mask())?;
    // The new root does not show this setting.
    wasm::max_mappings();
    match confinement.privileges {
        Privileges::Root | Privileges::Rootless => {
            attempt("change the root", worker_root::enter(&confinement.bind_mounts, confinement.namespaces))?;
        }
        // Without a cgroup a worker of a dead shim could not be found.
        Privileges::None => attempt("tie the worker to its shim", die_with_parent(shim))?,
    }
    attempt("close the shim's descriptors", sys::close_all_but(keep))?;

    if confinement.privileges.has_namespaces() {
        if confinement.needs_page_map {
            // Only root can open the page map of a non-dumpable process. With this capability, it would show physical
            // addresses. Without a page map the worker is only slower.
            attempt("drop CAP_SYS_ADMIN", linux::drop_sys_admin())?;
            wasm::open_page_map();
        }
        attempt("drop privileges", drop_privileges(confinement.uid, confinement.groups))?;
    }
    // A change of the user resets the signal, so this comes after it.
    if confinement.privileges == Privileges::Rootless && !confinement.group.is_usable() {
        attempt("tie the worker to its shim", die_with_parent(shim))?;
    }
    attempt("disable new privileges", nix::sys::prctl::set_no_new_privs())?;
    attempt("become non-dumpable", nix::sys::prctl::set_dumpable(false))?;
    // The last step: the filter forbids all of the above.
    Ok(filter::worker_filter()?.load()?)
}

fn die_with_parent(shim: Pid) -> io::Result<()> {
    nix::sys::prctl::set_pdeathsig(Signal::SIGKILL)?;
    // The shim may have died just before.
    if nix::unistd::getppid() == shim { Ok(()) } else { Err(io::Error::other("the shim is dead")) }
}
