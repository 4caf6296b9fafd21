//! The process of a shared worker, which runs the Wasm containers of a namespace's dense pods, from its fork in the
//! shim to the call into crate `wasm`.
//!
//! It is confined like a worker of one container, and its network namespace is empty too. The shim opens the sockets of
//! its guests, since it may enter their pods' networks, and sends their directories as descriptors.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd};

use nix::sched::CloneFlags;
use nix::unistd::Pid;
use runtime_contract::privileges::Privileges;
use std_ext::error_chain;
use wasm::Link;
use wasm::worker::shared::StdioChannel;

use super::WorkerStdio;
use super::confine::{Confinement, confine};
use crate::cgroup::Cgroup;
use crate::shim::stderr_log::log_message;
use crate::sys::{self, Fork};

/// Exit code of a process that could not be confined or started.
const EXIT_NOT_STARTED: i32 = 128;

/// Forks the worker from the shim into its cgroup. It writes errors to the shim's log.
pub(crate) fn fork(
    engine: &'static wasm::PreloadedEngines,
    privileges: Privileges,
    group: &Cgroup,
    uid: u32,
) -> io::Result<(Pid, Link, StdioChannel)> {
    let confinement = Confinement {
        privileges,
        group,
        uid,
        groups: &[],
        bind_mounts: Vec::new(),
        namespaces: CloneFlags::CLONE_NEWNET,
        needs_page_map: true,
        concurrency: None,
    };
    let (link, worker_link) = Link::pair()?;
    let (stdio, worker_stdio) = StdioChannel::pair()?;
    let null = File::options().read(true).write(true).open("/dev/null")?;
    let streams = WorkerStdio {
        stdin: null.try_clone()?.into(),
        stdout: null.into(),
        stderr: io::stderr().as_fd().try_clone_to_owned()?,
    };
    let shim = nix::unistd::getpid();
    let clone_target = group.open_clone_target().map_err(io::Error::other)?;
    match sys::fork_into(clone_target.as_ref().map(AsFd::as_fd))? {
        Fork::Parent(pid) => Ok((pid, link, stdio)),
        Fork::Child => sys::exit_now(child(engine, &confinement, shim, streams, worker_link, worker_stdio)),
    }
}

/// Main function of the worker process; returns its exit code.
fn child(
    engine: &'static wasm::PreloadedEngines,
    confinement: &Confinement<'_>,
    shim: Pid,
    streams: WorkerStdio,
    link: Link,
    stdio: StdioChannel,
) -> i32 {
    if let Err(error) = confine(confinement, shim, streams, &[link.as_raw_fd(), stdio.as_raw_fd()]) {
        log_message(&format!("cannot confine the shared Wasm worker: {}", error_chain(&error)));
        return EXIT_NOT_STARTED;
    }
    match wasm::worker::shared::run(engine, link, stdio) {
        Ok(()) => 0,
        Err(exit) => {
            log_message(&format!("the shared Wasm worker: {}", exit.message));
            exit.code
        }
    }
}
