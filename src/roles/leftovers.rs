//! Things that a cluster left on this machine because its data directory was deleted without `bireme down`: pods,
//! cgroups, interfaces, nftables tables and run files. Each has the instance id in its name.
//!
//! An id is in use as long as a data directory has it. The claims of address slots name the data directories of this
//! machine; should a claim be lost, the open files of the pods still lead there.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::Context;
use runtime::cgroup::Hierarchy;
use runtime_contract::privileges::Privileges;
use std_ext::CollectBTree;

use super::instance::{self, Instance};
use super::janitor;

/// Kernel's mark of an open file that was deleted, in `/proc/PID/fd`.
pub(super) const DELETED: &str = " (deleted)";

/// Remains of one cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Leftovers {
    /// The instance id.
    id: String,
    /// Everything that was found, in words.
    found: Vec<String>,
}

impl std::fmt::Display for Leftovers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {}", self.id, self.found.join(", "))
    }
}

/// Finds the remains of clusters without a data directory. Only root can read all data directories. `data` is one more
/// directory that a cluster may have.
pub(crate) fn find(data: &Path) -> anyhow::Result<Vec<Leftovers>> {
    // A new cluster has its data directory before anything else, so ids are listed first. One that ends gives up its
    // claim last, so its remains are listed after the claims.
    let ids = instance_ids()?;
    let mut used = BTreeSet::new();
    for directory in instance::claimed_directories()?.into_iter().map(|(_, directory)| directory).chain([data.into()]) {
        // One damaged directory must not prevent the cleanup of others. Its processes still lead to it.
        used.extend(instance::id_of(&directory).ok().flatten());
    }
    let mut all = Vec::new();
    for id in ids.difference(&used) {
        let leftovers = Leftovers { id: id.clone(), found: remains(&Instance::without_data(id))? };
        if !leftovers.found.is_empty() && !is_used_by_pods(id)? {
            all.push(leftovers);
        }
    }
    Ok(all)
}

/// Removes all that [`find`] finds, or that of one instance, and returns it.
///
/// # Errors
/// If a process still manages a cluster whose data directory was deleted, or something cannot be removed.
pub(crate) fn remove(data: &Path, only: Option<&str>) -> anyhow::Result<Vec<Leftovers>> {
    // No cluster can claim an address slot meanwhile.
    let _claims = instance::lock_claims()?;
    let mut all = find(data)?;
    all.retain(|leftovers| only.is_none_or(|id| leftovers.id == id));
    let claimed_directories = instance::claimed_directories()?;
    if !all.is_empty() {
        ensure_unmanaged(&claimed_directories)?;
    }
    for leftovers in &all {
        let instance = Instance::without_data(&leftovers.id);
        janitor::clean(&instance)
            .with_context(|| format!("cannot remove the leftovers of cluster {}", leftovers.id))?;
    }
    for (claim, directory) in claimed_directories {
        if !instance::has_cluster(&directory) {
            janitor::unmount_volumes(&directory)?;
            match fs::remove_file(&claim) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(error).with_context(|| format!("cannot remove {}", claim.display()));
                }
                _ => {}
            }
        }
    }
    Ok(all)
}

/// Lists the ids of instances that have a run directory, a cgroup or an nftables table.
fn instance_ids() -> anyhow::Result<BTreeSet<String>> {
    let [cgroups, tables] = [Instance::CGROUP_PREFIX, Instance::NETWORK_PREFIX];
    let mut ids: BTreeSet<String> = names_in(Path::new(instance::RUN))?.into_iter().collect_btree();
    for root in cgroup_roots()? {
        ids.extend(names_in(&root)?.iter().filter_map(|name| name.strip_prefix(cgroups).map(str::to_owned)));
    }
    ids.extend(nftables()?.iter().filter_map(|name| name.strip_prefix(tables).map(str::to_owned)));
    ids.retain(|id| instance::is_id(id));
    Ok(ids)
}

/// Lists what is there of an instance, in words.
fn remains(instance: &Instance) -> anyhow::Result<Vec<String>> {
    let mut found = Vec::new();
    let mut add = |count: usize, one: &str, several: &str| match count {
        0 => {}
        1 => found.push(format!("1 {one}")),
        count => found.push(format!("{count} {several}")),
    };
    add(processes(instance)?.len(), "process", "processes");
    let group = instance.cgroup();
    let groups = cgroup_roots()?.into_iter().filter(|root| root.join(&group).is_dir()).count();
    add(groups, "cgroup", "cgroups");
    let network = instance.network_name();
    let interfaces = names_in(Path::new("/sys/class/net"))?;
    add(interfaces.iter().filter(|name| name.starts_with(&network)).count(), "interface", "interfaces");
    add(nftables()?.iter().filter(|name| **name == network).count(), "nftables table", "nftables tables");
    let run_dir = instance.run_dir();
    found.extend(run_dir.exists().then(|| run_dir.display().to_string()));
    Ok(found)
}

fn processes(instance: &Instance) -> anyhow::Result<Vec<i32>> {
    let group = Hierarchy::of(Privileges::Root).and_then(|hierarchy| hierarchy.group(&instance.cgroup()));
    group.and_then(|group| group.procs()).context("cannot list the processes of pods")
}

/// Whether a process of the instance has an open file in a data directory with this id, or with a damaged one.
fn is_used_by_pods(id: &str) -> anyhow::Result<bool> {
    let files = processes(&Instance::without_data(id))?.into_iter().flat_map(open_files);
    let directories: BTreeSet<PathBuf> =
        files.flat_map(|file| file.ancestors().skip(1).map(Path::to_owned).collect::<Vec<_>>()).collect_btree();
    // Pods can open anything, also pipes that block a reader.
    let is_data = |directory: &PathBuf| {
        instance::file(directory).is_file()
            && instance::id_of(directory).map_or(true, |found| found.as_deref() == Some(id))
    };
    Ok(directories.iter().any(is_data))
}

/// Fails if a process holds the lock of a deleted data directory: it would start the pods again.
fn ensure_unmanaged(claimed_directories: &[(PathBuf, PathBuf)]) -> anyhow::Result<()> {
    let is_lock_of = |file: &Path, directory: &Path| {
        file.as_os_str() == format!("{}{DELETED}", instance::lock_file(directory).display()).as_str()
    };
    let processes = names_in(Path::new("/proc"))?.into_iter().filter_map(|name| name.parse::<i32>().ok());
    for process in processes {
        let files = open_files(process);
        let locked = claimed_directories.iter().find(|(_, data)| files.iter().any(|file| is_lock_of(file, data)));
        // An ephemeral cluster that ends gives up its claim before it deletes its directory.
        if let Some((_, data)) = locked.filter(|(claim, _)| claim.exists()) {
            let data = data.display();
            anyhow::bail!(
                "process {process} still runs a cluster whose data directory {data} was deleted: stop it first"
            );
        }
    }
    Ok(())
}

/// Open files of a process; none if it has exited.
fn open_files(process: i32) -> Vec<PathBuf> {
    let entries = fs::read_dir(format!("/proc/{process}/fd")).into_iter().flatten().flatten();
    entries.filter_map(|entry| fs::read_link(entry.path()).ok()).filter(|file| file.is_absolute()).collect()
}

/// Names in a directory; none if it does not exist.
pub(super) fn names_in(directory: &Path) -> anyhow::Result<Vec<String>> {
    match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        entries => {
            let entries = entries.with_context(|| format!("cannot list {}", directory.display()))?;
            Ok(entries.flatten().filter_map(|entry| entry.file_name().into_string().ok()).collect())
        }
    }
}

/// Mount points of all cgroup trees.
fn cgroup_roots() -> anyhow::Result<BTreeSet<PathBuf>> {
    let mounts = runtime_contract::mount_table::read().context("cannot list the mounts")?;
    let trees = mounts.into_iter().filter(|mount| mount.file_system == "cgroup" || mount.file_system == "cgroup2");
    Ok(trees.map(|mount| mount.point).collect_btree())
}

/// Names of the nftables tables; none without `nft`.
fn nftables() -> anyhow::Result<Vec<String>> {
    let output = Command::new("nft").args(["list", "tables"]).stdin(Stdio::null()).output();
    let output = match output {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        output => output.context("cannot run nft")?,
    };
    let text = String::from_utf8_lossy(&output.stdout);
    Ok(text.lines().filter_map(|line| line.split(' ').nth(2)).map(str::to_owned).collect())
}
