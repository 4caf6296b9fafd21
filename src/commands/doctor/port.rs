//! Finds out whether a port in use belongs to the cluster of a data directory.

use std::fs;
use std::path::{Path, PathBuf};

use super::sysctls::lock_holder;

/// State `TCP_LISTEN` in the tables of `/proc/net`.
const LISTENING: &str = "0A";

/// Whether the process that runs in a data directory, or a child of it, listens on a port.
pub(super) fn is_own(data: &Path, port: u16) -> bool {
    let Some(holder) = lock_holder(data) else { return false };
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"].map(|path| fs::read_to_string(path).unwrap_or_default());
    let sockets: Vec<PathBuf> = tables.iter().flat_map(|table| listeners(table, port)).collect();

    let is_of_cluster = |process: &PathBuf| process.ends_with(&holder) || parent(process).as_ref() == Some(&holder);
    let descriptors =
        entries(Path::new("/proc")).filter(is_of_cluster).flat_map(|process| entries(&process.join("fd")));
    descriptors.filter_map(|link| fs::read_link(link).ok()).any(|target| sockets.contains(&target))
}

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
}

fn parent(process: &Path) -> Option<String> {
    let status = fs::read_to_string(process.join("status")).ok()?;
    status.lines().find_map(|line| line.strip_prefix("PPid:")).map(|pid| pid.trim().to_owned())
}

/// Returns the sockets of a table that listen on a port, as the links of file descriptors name them (proc_net(5)).
fn listeners(table: &str, port: u16) -> impl Iterator<Item = PathBuf> {
    let suffix = format!(":{port:04X}");
    table.lines().filter_map(move |line| match line.split_whitespace().collect::<Vec<_>>().as_slice() {
        [_, local, _, LISTENING, _, _, _, _, _, inode, ..] if local.ends_with(&suffix) => {
            Some(format!("socket:[{inode}]").into())
        }
        _ => None,
    })
}
