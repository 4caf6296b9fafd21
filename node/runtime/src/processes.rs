//! Finds the processes of containers on a node that has no cgroups.

use std::fs;
use std::path::PathBuf;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// Lists all processes of the machine.
pub(crate) fn all() -> impl Iterator<Item = i32> {
    fs::read_dir("/proc").into_iter().flatten().filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok())
}

fn namespace(process: impl std::fmt::Display, kind: &str) -> Option<PathBuf> {
    fs::read_link(format!("/proc/{process}/ns/{kind}")).ok()
}

/// Lists the processes of the container with this first process: those in its PID namespace, or else in its mount namespace.
pub(crate) fn of_container(first: i32) -> Vec<i32> {
    let kind = if status(first).is_some_and(|status| status.is_init) { "pid" } else { "mnt" };
    match namespace(first, kind).filter(|own| Some(own) != namespace("self", kind).as_ref()) {
        Some(own) => all().filter(|pid| namespace(pid, kind).as_ref() == Some(&own)).collect(),
        None => vec![first],
    }
}

struct Status {
    parent: i32,
    /// Whether it is the first process of a PID namespace below this process' one.
    is_init: bool,
}

fn status(pid: i32) -> Option<Status> {
    let text = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let field = |name: &str| text.lines().find_map(|line| line.strip_prefix(name)).map(str::split_whitespace);
    Some(Status {
        parent: field("PPid:")?.next()?.parse().ok()?,
        is_init: field("NSpid:")?.skip(1).last() == Some("1"),
    })
}

/// Kills the containers of a rootless node whose shims have died. A process outside the node's user namespace has then
/// adopted their first processes.
pub(crate) fn kill_orphans() {
    let Some(own) = namespace("self", "user").filter(|_| registry_client::overlay::is_in_user_namespace()) else {
        return;
    };
    let is_inside = |pid: i32| namespace(pid, "user").as_ref() == Some(&own);

    for pid in all().filter(|pid| is_inside(*pid)) {
        if status(pid).is_some_and(|status| status.is_init && !is_inside(status.parent)) {
            // An error means that the process has ended.
            kill(Pid::from_raw(pid), Signal::SIGKILL).unwrap_or_default();
        }
    }
}
