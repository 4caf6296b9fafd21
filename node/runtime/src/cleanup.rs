//! Removes processes, mounts, cgroups and files that a node left behind: after the end of an ephemeral node, or by
//! hand.

use std::io::{self, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::mount::{MntFlags, umount2};
use runtime_contract::privileges::Privileges;

use crate::cgroup::{Cgroup, Hierarchy};
use crate::config::LocalConfig;
use crate::layout::{Layout, PodDir};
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
    /// Detached mounts, the innermost first.
    pub unmounted: Vec<PathBuf>,
    /// Removed directories.
    pub directories: Vec<PathBuf>,
}

/// Kills every process of the node's pods, detaches every mount below its directories, and removes cgroups, run
/// directory and writable layers. Images and compiled code stay. A second call does nothing.
///
/// The caller must not be in the node's cgroup, and no agent may run on the same directories.
///
/// # Errors
/// The first step that fails. Earlier steps stay done, and a second call continues from there.
pub fn cleanup(config: &LocalConfig) -> io::Result<CleanupReport> {
    let layout = Layout::new(config);
    let killed = match config.privileges {
        Privileges::Root => kill_node_cgroup(&layout)?,
        Privileges::None => stop_shims(&layout)?,
    };
    let unmounted = unmount(&[&config.run, &config.state])?;
    let mut report = CleanupReport { killed, unmounted, directories: Vec::new() };
    node_cgroup(config.privileges, &layout)?.remove().map_err(io::Error::other)?;
    for dir in [config.run.clone(), layout.writable_layers()] {
        if remove(&dir)? {
            report.directories.push(dir);
        }
    }
    Ok(report)
}

/// Detaches every mount at or below the directories; returns the mount points, the innermost first.
///
/// # Errors
/// The first mount that cannot be detached. The files below it may belong to somebody else and must not be removed.
pub fn unmount(dirs: &[&Path]) -> io::Result<Vec<PathBuf>> {
    let mounts = std::fs::read_to_string("/proc/self/mountinfo")?;
    // The kernel lists real paths.
    let real: Vec<PathBuf> = dirs.iter().map(|dir| dir.canonicalize().unwrap_or_else(|_| dir.to_path_buf())).collect();
    let mut unmounted = Vec::new();
    for target in mounts_below(&mounts, &real.iter().map(PathBuf::as_path).collect::<Vec<_>>()) {
        match umount2(&target, MntFlags::MNT_DETACH) {
            // Another process has detached it.
            Err(nix::errno::Errno::EINVAL | nix::errno::Errno::ENOENT) => {}
            detached => {
                detached?;
                unmounted.push(target);
            }
        }
    }
    Ok(unmounted)
}

/// Removes a directory; returns whether it existed. A process that is being killed may still write into it, so that the
/// directory fills while it is emptied.
fn remove(dir: &Path) -> io::Result<bool> {
    let mut tries = REMOVE_TRIES;
    loop {
        match std::fs::remove_dir_all(dir) {
            Ok(()) => return Ok(true),
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(tries < REMOVE_TRIES),
            Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty && tries > 0 => tries -= 1,
            Err(error) => return Err(error),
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

/// Stops every shim, and with it its workers.
fn stop_shims(layout: &Layout) -> io::Result<usize> {
    let pods = match std::fs::read_dir(layout.pods()) {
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

/// Returns the mount points at or below the directories, the latest mount first, because it covers earlier ones.
fn mounts_below(mountinfo: &str, dirs: &[&Path]) -> Vec<PathBuf> {
    let target = |line: &str| line.split(' ').nth(4).map(|field| PathBuf::from(unescaped(field)));
    let mut targets: Vec<PathBuf> =
        mountinfo.lines().filter_map(target).filter(|path| dirs.iter().any(|dir| path.starts_with(dir))).collect();
    targets.reverse();
    targets
}

/// Replaces the octal escapes for space, tab, newline and backslash in `mountinfo` (proc(5)).
pub(crate) fn unescaped(field: &str) -> String {
    [("\\040", " "), ("\\011", "\t"), ("\\012", "\n"), ("\\134", "\\")]
        .iter()
        .fold(field.to_owned(), |text, (code, meaning)| text.replace(code, meaning))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mounts_below_a_directory_are_listed_latest_first() {
        let mountinfo = "22 1 8:1 / / rw - ext4 /dev/vda rw\n\
                         30 22 0:5 / /run/node rw - tmpfs tmpfs rw\n\
                         31 30 0:6 / /run/node/a\\040b rw - tmpfs tmpfs rw\n\
                         32 22 0:7 / /run/node2 rw - tmpfs tmpfs rw\n";
        let mounts = mounts_below(mountinfo, &[Path::new("/run/node")]);
        assert_eq!(mounts, [Path::new("/run/node/a b"), Path::new("/run/node")]);
    }
}
