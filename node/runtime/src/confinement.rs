//! Confines a network server of the node, such as the Ingress proxy, as strictly as a Wasm worker.
//!
//! The process gets a user of its own, no capabilities, an empty and read-only root directory, and a seccomp allow-list
//! without any system call that opens a file. It stays in the node's network namespace. Without root, it keeps the node's
//! user and root directory, and only the filter confines it.
//!
//! The API server gets as much of this as its work allows: see [`confine_api_server`].

use std::ffi::CStr;
use std::io;

use nix::sys::prctl;
use nix::unistd::{Gid, Uid};
use runtime_contract::Limits;
use runtime_contract::privileges::Privileges;

use crate::cgroup::{CgroupError, Hierarchy};
use crate::linux::seccomp::{Filter, api_server_profile, server_profile};
use crate::linux::{LaunchError, enter_empty_root};
use crate::sys;

/// The environment of a confined server.
#[derive(Debug)]
pub struct ServerConfinement<'a> {
    /// The node's rights on its machine.
    pub privileges: Privileges,
    /// The name of the process, of at most 15 bytes.
    pub name: &'a CStr,
    /// Its UID and GID.
    pub uid: u32,
    /// Its cgroup, which is created if it is missing.
    pub cgroup: &'a str,
}

/// A failure to confine a process, which must then exit.
#[derive(Debug, thiserror::Error)]
pub enum ConfinementError {
    /// A system call failed.
    #[error("cannot {attempt}")]
    Io {
        /// The operation.
        attempt: &'static str,
        /// Cause.
        #[source]
        source: io::Error,
    },
    /// The cgroup cannot be used.
    #[error("cannot join the cgroup")]
    Cgroup(#[from] CgroupError),
    /// The filter cannot be compiled or loaded.
    #[error("cannot apply the seccomp filter")]
    Filter(#[from] LaunchError),
}

fn attempt<T, E: Into<io::Error>>(attempt: &'static str, result: Result<T, E>) -> Result<T, ConfinementError> {
    result.map_err(|source| ConfinementError::Io { attempt, source: source.into() })
}

/// Confines the calling process, which must have one thread. It keeps only its standard streams, and leaves the session
/// and the cgroup of its parent, so that it can outlive it.
///
/// # Errors
/// The first step that fails.
pub fn confine_server(confinement: &ServerConfinement<'_>) -> Result<(), ConfinementError> {
    attempt("check that there is one thread", sys::check_single_threaded())?;
    attempt("close inherited descriptors", sys::close_all_but(&[]))?;
    attempt("create a session", nix::unistd::setsid())?;
    attempt("set the process name", prctl::set_name(confinement.name))?;

    if confinement.privileges.has_namespaces() {
        let group = Hierarchy::of(confinement.privileges)?.group(confinement.cgroup)?;
        group.create(&Limits::default())?;
        group.add_current_process()?;
        attempt("change the root directory", enter_empty_root())?;
        attempt("drop privileges", drop_privileges(confinement.uid, &[]))?;
    }
    attempt("disable new privileges", prctl::set_no_new_privs())?;
    attempt("become non-dumpable", prctl::set_dumpable(false))?;
    // The last step: the filter forbids all of the above.
    Ok(Filter::compile(&server_profile())?.load_keeping_speculation()?)
}

/// Confines the API server, which must have one thread. If it was started as root, `uid` becomes its UID and GID.
///
/// It keeps the machine's root directory: its settings can name any path, and the files for name resolution, the trusted
/// CAs and the libraries of its children are replaced while it runs.
///
/// # Errors
/// The first step that fails.
pub fn confine_api_server(uid: Option<u32>) -> Result<(), ConfinementError> {
    attempt("check that there is one thread", sys::check_single_threaded())?;
    if let Some(uid) = uid {
        attempt("drop privileges", drop_privileges(uid, &[]))?;
    }
    attempt("disable new privileges", prctl::set_no_new_privs())?;
    Ok(Filter::compile(&api_server_profile())?.load_keeping_speculation()?)
}

/// Gives up all privileges for good: ids, capabilities, bounding set.
pub(crate) fn drop_privileges(uid: u32, groups: &[u32]) -> io::Result<()> {
    let groups: Vec<Gid> = groups.iter().copied().map(Gid::from_raw).collect();
    nix::unistd::setgroups(&groups)?;
    let gid = Gid::from_raw(uid);
    nix::unistd::setresgid(gid, gid, gid)?;
    wasm::drop_bounding_set()?;
    let uid = Uid::from_raw(uid);
    nix::unistd::setresuid(uid, uid, uid)?;
    // Leaving uid 0 does not clear the inheritable set (capabilities(7)).
    Ok(wasm::clear_capabilities()?)
}
