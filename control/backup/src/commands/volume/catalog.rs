//! The backups of a repository, and the choice among those of several clusters.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::Path;
use std::rc::Rc;

use anyhow::Context;
use backup_repository::{Access, Backup, Repository};
use cli::progress::Progress;
use std_ext::CollectBTree;
use tempfile::NamedTempFile;
use tokio::runtime::Handle;

use super::warn;
use crate::cluster::Cluster;
use crate::encryption::{FileKey, Passphrase};
use crate::file::BackupFile;
use crate::inventory::{self, CLUSTER_FILE, CLUSTER_KEY_FILE, INVENTORY_FILE, Inventory, Outcome};
use crate::lineage::{self, Lineage};
use crate::location::RepositoryLocation;

/// Number of digits of a cluster's ID that messages show.
const SHORT_ID_LENGTH: usize = 8;
/// Maximum number of nodes, and of namespaces, by which a cluster is described.
const NAMES_MAX: usize = 5;

pub(crate) fn short_cluster_id(id: &str) -> &str {
    id.get(..SHORT_ID_LENGTH).unwrap_or(id)
}

/// Returns the time of a backup, to the second.
pub(super) fn format_time(backup: &Backup) -> String {
    format!("{:.0}", backup.time)
}

pub(crate) fn describe(backup: &Backup) -> String {
    format!("backup {} of {} (cluster {})", backup.id, format_time(backup), short_cluster_id(&backup.cluster))
}

/// An open repository with its backups.
pub(crate) struct Catalog {
    pub(super) repository: Repository,
    /// The newest comes first.
    pub(super) backups: Vec<Backup>,
    inventories: BTreeMap<String, Rc<Inventory>>,
    /// The repository's warnings that have been printed.
    warnings: BTreeSet<String>,
}

impl Catalog {
    /// Opens the repository that an argument names. It must have a backup.
    pub(crate) fn open(argument: &Path, passphrase: &Passphrase, runtime: &Handle) -> anyhow::Result<Self> {
        let (storage, on_wait) =
            (RepositoryLocation::parse(argument)?.storage(runtime)?, |line: &str| Progress::new().print_line(line));
        let repository = Repository::open_with(storage, passphrase.text()?, Access::Read, &on_wait)?;

        let backups = repository.backups();
        let mut catalog = Self { repository, backups, inventories: BTreeMap::new(), warnings: BTreeSet::new() };
        catalog.print_new_warnings();
        anyhow::ensure!(!catalog.backups.is_empty(), "{} has no backup", catalog.repository.location());
        Ok(catalog)
    }

    fn print_new_warnings(&mut self) {
        self.repository.warnings().iter().filter(|it| self.warnings.insert((*it).clone())).for_each(|it| warn(it));
    }

    /// Returns the newest backup of each cluster, the newest first.
    pub(crate) fn clusters(&self) -> Vec<Backup> {
        let mut seen = BTreeSet::new();
        self.backups.iter().filter(|backup| seen.insert(&backup.cluster)).cloned().collect()
    }

    /// Returns the backups to restore from, in the order of preference. The result is never empty.
    ///
    /// They are those that the user has named, or else those of the running cluster and of its ancestors.
    pub(crate) fn choose(
        &mut self,
        id: Option<&str>,
        named_cluster: Option<&str>,
        running: Option<&Cluster>,
    ) -> anyhow::Result<Vec<Backup>> {
        let (location, newest) = (self.repository.location(), self.clusters());
        let mut clusters: Vec<String> = newest.iter().map(|backup| backup.cluster.clone()).collect();

        if let Some(prefix) = named_cluster {
            clusters.retain(|cluster| cluster.starts_with(prefix));
            let count = if clusters.is_empty() { "no cluster" } else { "several clusters" };
            anyhow::ensure!(
                clusters.len() == 1,
                "{location} has {count} with the ID {prefix:?}:{}",
                self.describe_clusters()
            );
        } else if id.is_none() && (clusters.len() > 1 || self.has_lost_backups_of(running)?) {
            clusters = match running {
                Some(cluster) => lineage::cluster_and_ancestors(cluster)?,
                None => sole_successor(&newest, &self.inventory(&newest[0])?.lineage).into_iter().collect(),
            };
        }

        let of_cluster =
            |cluster: &String| self.backups.iter().filter(|it| it.cluster == *cluster).cloned().collect::<Vec<_>>();
        let mut backups: Vec<Backup> = clusters.iter().flat_map(of_cluster).collect();
        if let Some(id) = id {
            backups.retain(|backup| backup.id == id);
            anyhow::ensure!(
                !backups.is_empty(),
                "{location} has no backup {id}: `bireme volume backups` lists the IDs"
            );
        }
        anyhow::ensure!(
            !backups.is_empty(),
            "{location} has the backups of {}: choose one with --from-cluster ID{}",
            if running.is_some() { "other clusters only" } else { "several clusters" },
            self.describe_clusters()
        );

        if let Some((later, time)) = self.repository.newest_unfinished()
            && id.is_none()
            && time > backups[0].time
        {
            warn(&format!(
                "skipping the later backup {later} of {time:.0}: it is still running, was interrupted, or has lost its \
                 snapshot of /cluster"
            ));
        }
        Ok(backups)
    }

    /// Whether a cluster has written to the repository, in which only the backups of a stranger remain.
    fn has_lost_backups_of(&self, cluster: Option<&Cluster>) -> anyhow::Result<bool> {
        let lineage = cluster.map(Lineage::read).transpose()?.unwrap_or_default();
        Ok(lineage.has_used(&self.repository.id())
            && self.backups.iter().all(|it| lineage.start(&it.cluster).is_none()))
    }

    /// Describes each cluster on a line that starts with a line break, so that a user can recognize it.
    pub(super) fn describe_clusters(&mut self) -> String {
        let names = |all: BTreeSet<&str>| {
            let more = if all.len() > NAMES_MAX { ", …" } else { "" };
            all.into_iter().take(NAMES_MAX).collect::<Vec<_>>().join(", ") + more
        };

        let mut lines = String::new();
        for backup in self.clusters() {
            lines += &format!("\n  {}: last backup {}", short_cluster_id(&backup.cluster), format_time(&backup));
            let volumes = self.inventory(&backup).map(|inventory| inventory.volumes.clone()).unwrap_or_default();
            let nodes = volumes.iter().map(|volume| volume.node.as_str()).filter(|node| !node.is_empty());
            let namespaces = volumes.iter().filter_map(|volume| volume.name.strip_prefix("pvc/")?.split('/').next());

            for (title, names) in
                [("nodes", names(nodes.collect_btree())), ("namespaces", names(namespaces.collect_btree()))]
            {
                lines.extend((!names.is_empty()).then(|| format!("; {title} {names}")));
            }
        }
        lines
    }

    /// Returns the inventory of a backup. A volume whose snapshot is gone counts as missed.
    pub(super) fn inventory(&mut self, backup: &Backup) -> anyhow::Result<Rc<Inventory>> {
        if let Some(known) = self.inventories.get(&backup.id) {
            return Ok(Rc::clone(known));
        }

        let mut file = Vec::new();
        let read = self.repository.read_file(backup, INVENTORY_FILE, &mut file).map_err(anyhow::Error::new);
        // Damage to the index shows only when data is read.
        self.print_new_warnings();
        let mut inventory = read.and_then(|()| inventory::decode(&file)).with_context(|| {
            format!("cannot read backup {} (`bireme volume check` finds the intact ones for --backup)", backup.id)
        })?;

        let stored: BTreeSet<&String> = backup.volumes.iter().map(|(name, _)| name).collect_btree();
        for volume in
            inventory.volumes.iter_mut().filter(|it| it.outcome == Outcome::Saved && !stored.contains(&it.name))
        {
            volume.outcome = Outcome::Missed("its snapshot has been deleted or is damaged".to_owned());
        }
        Ok(Rc::clone(self.inventories.entry(backup.id.clone()).or_insert(Rc::new(inventory))))
    }

    /// Copies the control plane's part of a backup to a file that the repository's present passphrase opens.
    pub(crate) fn extract_cluster_file(
        &mut self,
        backup: &Backup,
        passphrase: &Passphrase,
    ) -> anyhow::Result<NamedTempFile> {
        let new_file = || NamedTempFile::new().context("cannot create a temporary file");
        let mut file = new_file()?;
        self.repository.read_file(backup, CLUSTER_FILE, &mut file)?;
        let Err(error) = BackupFile::open(file.path(), Some(passphrase)) else { return Ok(file) };

        if !self.inventory(backup)?.has_cluster_key {
            return Err(error.context(format!(
                "backup {} needs the passphrase with which it was taken: add that with `restic key add`, and use it here",
                backup.id
            )));
        }
        let (mut key, mut copy) = (FileKey([0; 32]), new_file()?);
        self.repository.read_file(backup, CLUSTER_KEY_FILE, &mut key.0.as_mut_slice())?;
        let copied = File::open(file.path()).and_then(|file| key.reencrypt(file, passphrase, &mut copy));
        copied.with_context(|| format!("cannot read the objects of backup {}", backup.id))?;
        Ok(copy)
    }
}

/// Returns the cluster of the newest backup if all others are its ancestors, and ended before it began.
///
/// `newest` has the newest backup of each cluster, the newest first, and `lineage` is that of the first.
fn sole_successor(newest: &[Backup], lineage: &Lineage) -> Option<String> {
    let (successor, others) = newest.split_first()?;
    let began = lineage.start(&successor.cluster)?;
    let has_ended = |other: &Backup| lineage.start(&other.cluster).is_some() && other.time < began;
    others.iter().all(has_ended).then(|| successor.cluster.clone())
}

#[cfg(test)]
mod tests {
    use api::meta::Timestamp;

    use super::*;

    #[test]
    fn a_rebuilt_cluster_is_chosen_but_neither_a_clone_nor_a_stranger() {
        let time = |seconds| Timestamp::from_second(seconds).unwrap();
        let lineage = Lineage([("old", 0), ("new", 20)].map(|(id, at)| (id.to_owned(), time(at).to_string())).into());
        let choose = |other: &str, last: i64| {
            let backup = |cluster: &str, seconds| Backup {
                id: String::new(),
                time: time(seconds),
                cluster: cluster.to_owned(),
                missed: 0,
                volumes: Vec::new(),
            };
            sole_successor(&[backup("new", 30), backup(other, last)], &lineage)
        };

        assert_eq!([choose("old", 10), choose("old", 25), choose("other", 10)], [Some("new".to_owned()), None, None]);
    }
}
