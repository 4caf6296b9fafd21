//! The process that runs in a data directory, with its descendants and their ports.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// State `TCP_LISTEN` in the tables of `/proc/net`.
const LISTENING: &str = "0A";
/// Maximum number of generations between the process and a descendant that serves a socket.
const GENERATIONS_MAX: usize = 4;

/// Returns the ID of the process that runs in a data directory. Trying its lock instead could make a cluster fail that
/// starts at that moment.
pub(crate) fn lock_holder(data: &Path) -> Option<String> {
    let file = super::lock_file(data);
    let (holder, metadata) = (fs::read_to_string(&file).ok()?, fs::metadata(&file).ok()?);
    let inode = format!(":{}", metadata.ino());

    // The fifth and sixth fields are the process and `MAJOR:MINOR:INODE` (proc_locks(5)).
    let is_held = |line: &str| {
        let mut fields = line.split_whitespace().skip(4);
        fields.next() == Some(holder.trim()) && fields.next().is_some_and(|file| file.ends_with(&inode))
    };
    fs::read_to_string("/proc/locks").ok()?.lines().any(is_held).then(|| holder.trim().to_owned())
}

/// Whether the process that runs in a data directory, or a descendant of it, listens on a port.
pub(crate) fn owns_port(data: &Path, port: u16) -> bool {
    let Some(holder) = lock_holder(data) else { return false };
    listens_on(port, &|process| process.file_name().is_some_and(|pid| descends_from(&pid.to_string_lossy(), &holder)))
}

/// Whether the Ingress proxy of any cluster listens on a port.
pub(crate) fn proxy_has_port(port: u16) -> bool {
    let name = format!("bireme-{}\n", ingress::DAEMON_NAME);
    listens_on(port, &|process| fs::read_to_string(process.join("comm")).is_ok_and(|found| found == name))
}

/// Whether one of the processes that are selected by their directory in `/proc` listens on a port.
fn listens_on(port: u16, is_selected: &dyn Fn(&Path) -> bool) -> bool {
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"].map(|path| fs::read_to_string(path).unwrap_or_default());
    let sockets: Vec<PathBuf> = tables.iter().flat_map(|table| listeners(table, port)).collect();

    let processes = entries(Path::new("/proc")).filter(|process| is_selected(process));
    let descriptors = processes.flat_map(|process| entries(&process.join("fd")));
    descriptors.filter_map(|link| fs::read_link(link).ok()).any(|target| sockets.contains(&target))
}

/// Whether a process is the one that runs in a data directory, or a descendant of it.
pub(crate) fn owns_process(data: &Path, pid: i32) -> bool {
    lock_holder(data).is_some_and(|holder| descends_from(&pid.to_string(), &holder))
}

fn descends_from(pid: &str, ancestor: &str) -> bool {
    std::iter::successors(Some(pid.to_owned()), |pid| parent(pid)).take(GENERATIONS_MAX).any(|pid| pid == ancestor)
}

fn parent(pid: &str) -> Option<String> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    status.lines().find_map(|line| line.strip_prefix("PPid:")).map(|pid| pid.trim().to_owned())
}

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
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
