//! Removes processes, mounts, cgroups and files that a node left behind: after the end of an ephemeral node, or by
//! hand.

use std::io::{self, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use file_io::file_tree::remove_tree;
use runtime_contract::privileges::Privileges;

use crate::cgroup::{Cgroup, Hierarchy};
use crate::config::LocalConfig;
use crate::layout::{Layout, PodDir};
use crate::local::writable_layers;
use crate::wire;

/// Timeout for a shim to end with all its containers: the shim's own timeout, and a margin for a loaded machine.
const SHIM_TIMEOUT: Duration = Duration::from_secs(20);

/// Attempts to remove a directory into which a dying process still writes.
const REMOVE_TRIES: u32 = 50;
/// Wait between attempts: a second in total, far more than a killed process needs to end.
const REMOVE_WAIT: Duration = Duration::from_millis(20);

/// Everything that a clean-up removed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CleanupReport {
    /// Number of killed processes; without root, number of stopped shims.
    pub killed: usize,
}

/// Kills every process of the node's pods, and removes cgroups, run directory and writable layers. Images, compiled code
/// and the mounts of an administrator stay. A second call does nothing.
///
/// The caller must not be in the node's cgroup, and no agent may run on the same directories.
///
/// # Errors
/// The first step that fails. Earlier steps stay done, and a second call continues from there.
pub fn cleanup(config: &LocalConfig) -> io::Result<CleanupReport> {
    let layout = Layout::new(config);
    let killed = match config.privileges {
        Privileges::Root => kill_node_cgroup(&layout)?,
        Privileges::Rootless | Privileges::None => stop_shims(config)?,
    };
    node_cgroup(config.privileges, &layout)?.remove().map_err(io::Error::other)?;

    remove(&config.run)?;
    writable_layers::unmount(&layout.writable_layers())?;
    match remove(&layout.writable_layers()) {
        // The layers have a disk of their own, from which the next start removes them.
        Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {}
        removed => removed?,
    }
    Ok(CleanupReport { killed })
}

/// Removes a directory into which a process that is being killed may still write.
///
/// # Errors
/// As for [`remove_tree`].
pub fn remove(dir: &Path) -> io::Result<()> {
    let mut tries = REMOVE_TRIES;
    loop {
        match remove_tree(dir) {
            Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty && tries > 0 => tries -= 1,
            removed => return removed,
        }
        std::thread::sleep(REMOVE_WAIT);
    }
}

fn node_cgroup(privileges: Privileges, layout: &Layout) -> io::Result<Cgroup> {
    Hierarchy::of(privileges).and_then(|hierarchy| hierarchy.group(layout.cgroup_root())).map_err(io::Error::other)
}

fn kill_node_cgroup(layout: &Layout) -> io::Result<usize> {
    let group = node_cgroup(Privileges::Root, layout)?;
    let killed = group.procs().map_err(io::Error::other)?.len();
    group.kill_all().map_err(io::Error::other)?;
    Ok(killed)
}

/// Returns the directory with the writable layers of containers.
#[must_use]
pub fn writable_layers_directory(config: &LocalConfig) -> PathBuf {
    Layout::new(config).writable_layers()
}

/// Stops every shim, and with it its containers. Returns the number of shims.
///
/// # Errors
/// If a shim does not exit.
pub fn stop_shims(config: &LocalConfig) -> io::Result<usize> {
    let pods = match std::fs::read_dir(Layout::new(config).pods()) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
        pods => pods?,
    };
    pods.into_iter().try_fold(0, |stopped, pod| Ok(stopped + usize::from(stop_shim(&PodDir(pod?.path()))?)))
}

/// Stops the shim of a pod; returns whether there was one.
fn stop_shim(pod: &PodDir) -> io::Result<bool> {
    // Uses the directory's descriptor, because the address of a Unix socket has at most 108 bytes.
    let directory = std::fs::File::open(pod.path())?;
    let socket = format!("/proc/self/fd/{}/{}", directory.as_raw_fd(), PodDir::SOCKET);
    let mut shim = match UnixStream::connect(socket) {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused) => {
            return Ok(false);
        }
        connected => connected?,
    };
    let timeout_error = |error: io::Error| {
        io::Error::new(error.kind(), format!("the shim of pod {} does not exit: {error}", pod.path().display()))
    };
    shim.set_read_timeout(Some(SHIM_TIMEOUT))?;
    // A shim that is already ending closes the connection, which is fine.
    match shim.write_all(&wire::SHUTDOWN_FRAME).and_then(|()| shim.read_to_end(&mut Vec::new())) {
        Err(error) if !matches!(error.kind(), io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset) => {
            Err(timeout_error(error))
        }
        Ok(_) | Err(_) => Ok(true),
    }
}
