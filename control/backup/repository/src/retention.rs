//! Deletes old backups, and the data that only they have used.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::num::NonZeroUsize;

use jiff::{SignedDuration, Timestamp};
use rustic_core::PruneOptions;
use rustic_core::repofile::{SnapshotFile, SnapshotId};
use std_ext::CollectBTree;

use crate::lock::Mode;
use crate::repository::{
    BACKUP_TAG, CLUSTER, CLUSTER_TAG, MISSED_TAG, PARTIAL_TAG, REDUCED_TAG, VOLUMES_TAG, name, tag,
};
use crate::verification::Condition;
use crate::writer::tags;
use crate::{Backup, Repository, RepositoryError, Result};

/// Age at which the snapshots of a backup that never finished are deleted.
const ABANDONED_AGE: SignedDuration = SignedDuration::from_hours(7 * 24);

/// The result of deleting backups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RetentionReport {
    /// Number of backups that were deleted completely.
    pub deleted: usize,
    /// IDs of the expired backups that remain, each with the volumes of which it has the last intact copy.
    pub last_copies: BTreeMap<String, BTreeSet<String>>,
    /// The work that was left for a later time, and the reason.
    pub postponed: Option<String>,
}

impl RetentionReport {
    /// Returns a line for each thing that was kept.
    #[must_use]
    pub fn notes(&self) -> Vec<String> {
        let describe = |(id, volumes): (&String, &BTreeSet<String>)| {
            let volumes = Vec::from_iter(volumes.iter().map(String::as_str)).join(", ");
            format!(
                "keeping the last copy of {volumes} in the expired backup {id}: \
                 to delete it, run `bireme volume forget --backup {id}`"
            )
        };
        self.last_copies.iter().map(describe).chain(self.postponed.clone()).collect()
    }
}

/// Returns the backups to delete, among those of one cluster with the newest first.
///
/// A backup that missed volumes never displaces a complete one. Backups from the future are left alone, because one of the
/// clocks was wrong.
fn expired<'a>(backups: impl Iterator<Item = &'a Backup>, keep: NonZeroUsize, now: Timestamp) -> Vec<&'a Backup> {
    let (mut newer_complete, mut expired) = (0, Vec::new());
    for (newer, backup) in backups.filter(|backup| backup.time <= now).enumerate() {
        let rank = if backup.missed == 0 { newer_complete } else { newer };
        newer_complete += usize::from(backup.missed == 0);
        expired.extend((rank >= keep.get()).then_some(backup));
    }
    expired
}

/// The UIDs of volumes, by the ID of their backup and their name.
type Uids<'a> = HashMap<(&'a str, &'a str), &'a str>;

/// Returns the earlier backups of a cluster in which another volume had the name, and had data.
fn predecessors<'a>(backups: &'a [Backup], uids: &Uids<'_>, later: &Backup, volume: &str) -> Vec<&'a Backup> {
    let uid = |backup: &Backup| uids.get(&(backup.id.as_str(), volume)).map(|uid| (*uid).to_owned());
    let is_other = |backup: &&Backup| uid(backup).zip(uid(later)).is_some_and(|(earlier, later)| earlier != later);
    backups
        .iter()
        .filter(|it| it.cluster == later.cluster && it.time < later.time)
        .filter(is_other)
        .filter(|backup| has_data(backup, volume))
        .collect()
}

fn has_data(backup: &Backup, volume: &str) -> bool {
    backup.volumes.iter().any(|(name, size)| name == volume && *size > 0)
}

/// Returns the IDs of the expired backups that have the newest intact copy of a volume, each with those volumes.
///
/// The backups are sorted with the newest first. If all copies of a volume are damaged, the newest one counts. A volume that
/// has been deleted and created again does not replace its predecessor, but that replaces all earlier ones. An empty copy
/// does not replace the last one with data.
fn last_copies(
    backups: &[Backup],
    expired: &[&Backup],
    uids: &Uids<'_>,
    is_intact: &mut dyn FnMut(&Backup, &str) -> Result<bool>,
) -> Result<BTreeMap<String, BTreeSet<String>>> {
    let volumes: BTreeSet<&String> =
        expired.iter().flat_map(|backup| &backup.volumes).map(|(name, _)| name).collect_btree();
    let mut last_copies: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();

    for volume in volumes {
        let copies: Vec<&Backup> =
            backups.iter().filter(|backup| backup.volumes.iter().any(|(name, _)| name == volume)).collect();
        let predecessors = copies.first().map(|newest| predecessors(backups, uids, newest, volume)).unwrap_or_default();
        let is_emptied = copies.first().is_some_and(|newest| !has_data(newest, volume));
        let with_data = copies.iter().copied().filter(|backup| is_emptied && has_data(backup, volume)).collect();

        for copies in [copies, predecessors, with_data] {
            let intact =
                copies.iter().find_map(|backup| is_intact(backup, volume).map(|it| it.then_some(backup)).transpose());
            let last = intact.transpose()?.or(copies.first());
            if let Some(last) = last.filter(|last| expired.iter().any(|backup| backup.id == last.id)) {
                last_copies.entry(last.id.clone()).or_default().insert(volume.clone());
            }
        }
    }
    Ok(last_copies)
}

impl Repository {
    /// Returns, for each volume of a backup that had been deleted and created again, the ID of the newest backup from before.
    #[must_use]
    pub fn predecessors(&self, backup: &Backup) -> BTreeMap<String, String> {
        let (backups, uids) = (self.backups(), self.uids());
        let find =
            |name: &String| Some((name.clone(), predecessors(&backups, &uids, backup, name).first()?.id.clone()));
        backup.volumes.iter().filter_map(|(name, _)| find(name)).collect_btree()
    }

    /// Keeps the newest backups of a cluster and the last copy of each of its volumes, and deletes the rest.
    ///
    /// Work that another lock or damage prevents is left for the next call, and named in the report.
    ///
    /// # Errors
    /// If the storage fails, or the lock was lost.
    pub fn expire(&mut self, cluster: &str, keep: NonZeroUsize) -> Result<RetentionReport> {
        let Some(holder) = self.lock.try_upgrade()? else {
            return self.then_downgrade(|repository| {
                repository.repair_index()?;
                let report = repository.delete_expired(cluster, keep)?;
                repository.delete_abandoned()?;
                Ok(RetentionReport { postponed: repository.prune()?, ..report })
            });
        };

        // Bireme's commands do not mind if a snapshot vanishes. Otherwise, a cluster whose backups always end during those of
        // another one could never delete any.
        let (report, skipped) = if holder.is_bireme() {
            self.reload()?;
            (self.delete_expired(cluster, keep)?, "unused data")
        } else {
            (RetentionReport::default(), "old backups and unused data")
        };
        let postponed =
            format!("leaving {skipped} for a later backup to prune, because the repository is locked by {holder}");
        Ok(RetentionReport { postponed: Some(postponed), ..report })
    }

    /// Deletes a backup of any cluster, even an unfinished one, and prunes the repository. If it has to wait for the
    /// exclusive lock, `on_wait` gets a message that names the holder.
    ///
    /// # Errors
    /// If there is no such backup, the repository stays locked, or the storage fails.
    pub fn forget(&mut self, id: &str, on_wait: &dyn Fn(&str)) -> Result<RetentionReport> {
        if self.snapshots_of(id).next().is_none() {
            return Err(RepositoryError::UnknownBackup(id.to_owned()));
        }

        self.lock.acquire(Mode::Exclusive, on_wait)?;
        self.then_downgrade(|repository| {
            repository.delete_snapshots(repository.snapshots_of(id))?;
            repository.repair_index()?;
            Ok(RetentionReport { deleted: 1, postponed: repository.prune()?, ..RetentionReport::default() })
        })
    }

    fn delete_expired(&mut self, cluster: &str, keep: NonZeroUsize) -> Result<RetentionReport> {
        let (mut backups, now) = (self.backups(), Timestamp::now());
        backups.retain(|backup| backup.cluster == cluster && backup.time <= now);
        let expired = expired(backups.iter(), keep, now);
        if expired.is_empty() {
            return Ok(RetentionReport::default());
        }

        // A restore needs the backup's list of volumes as well.
        let mut walker = self.walker()?;
        let mut is_intact = |backup: &Backup, volume: &str| {
            let mut parts = self.snapshots_of(&backup.id).filter(|it| name(it) == volume || name(it) == CLUSTER);
            parts.try_fold(true, |is_intact, snapshot| Ok(is_intact && walker.walk(snapshot)? == Condition::Intact))
        };
        let last_copies = last_copies(&backups, &expired, &self.uids(), &mut is_intact)?;

        for backup in &expired {
            match last_copies.get(&backup.id) {
                Some(volumes) => self.reduce(backup, volumes)?,
                None => self.delete_snapshots(self.snapshots_of(&backup.id))?,
            }
        }
        self.reload()?;
        Ok(RetentionReport { deleted: expired.len() - last_copies.len(), last_copies, postponed: None })
    }

    /// Deletes the other volumes of a backup. They then count as missed, so that no release takes the backup for complete.
    fn reduce(&self, backup: &Backup, kept: &BTreeSet<String>) -> Result<()> {
        let last = self.snapshots_of(&backup.id).find(|snapshot| name(snapshot) == CLUSTER);
        let Some(last) = last.filter(|_| kept.len() < backup.volumes.len()) else { return Ok(()) };

        let tags = tags([
            format!("{BACKUP_TAG}{}", backup.id),
            format!("{CLUSTER_TAG}{}", backup.cluster),
            format!("{MISSED_TAG}{}", backup.missed + backup.volumes.len() - kept.len()),
            format!("{VOLUMES_TAG}{}", kept.len()),
            REDUCED_TAG.to_owned(),
        ]);
        self.explain("reduce an old backup", self.open.save_snapshots(vec![SnapshotFile { tags, ..last.clone() }]))?;
        self.delete_snapshots(self.snapshots_of(&backup.id).filter(|snapshot| !kept.contains(name(snapshot))))
    }

    /// Deletes the old snapshots of backups that never finished.
    fn delete_abandoned(&self) -> Result<()> {
        // An unreadable snapshot may be the one that finishes a backup.
        if !self.unreadable_snapshots.is_empty() {
            return Ok(());
        }

        let (backups, now) = (self.backups(), Timestamp::now());
        let is_unfinished = |snapshot: &&SnapshotFile| match tag(snapshot, BACKUP_TAG) {
            Some(id) => backups.iter().all(|backup| backup.id != id),
            None => snapshot.tags.contains(PARTIAL_TAG),
        };
        let old = self.snapshots.iter().filter(|it| now.duration_since(it.time.timestamp()) > ABANDONED_AGE);
        self.delete_snapshots(old.filter(is_unfinished))
    }

    pub(crate) fn delete_snapshots<'a>(&self, snapshots: impl Iterator<Item = &'a SnapshotFile>) -> Result<()> {
        let (last, volumes): (Vec<_>, Vec<_>) = snapshots.partition(|snapshot| name(snapshot) == CLUSTER);
        // A backup becomes invisible before it loses a volume.
        for snapshots in [last, volumes] {
            let ids: Vec<SnapshotId> = snapshots.iter().map(|snapshot| snapshot.id).collect();
            self.explain("delete old backups", self.open.delete_snapshots(&ids))?;
        }
        Ok(())
    }

    /// Marks unused data, deletes what was marked at least 23 hours ago, and recovers marked data that is in use again.
    /// Needs the exclusive lock. If damage hides which data is in use, it changes nothing and returns the reason.
    pub(crate) fn prune(&mut self) -> Result<Option<String>> {
        self.reload()?;
        if !self.unreadable_snapshots.is_empty() {
            return Ok(Some("not pruning unused data, because a snapshot is unreadable".to_owned()));
        }

        // The library's threads panic if it meets a missing tree.
        let mut walker = self.walker()?;
        for snapshot in &self.snapshots {
            if walker.walk(snapshot)? != Condition::Intact {
                return Ok(Some(
                    "not pruning unused data, because a backup is damaged: run `bireme volume check`".to_owned(),
                ));
            }
        }
        self.unmark(&walker.used_packs)?;
        drop(walker);
        self.survey()?;

        let options = PruneOptions::default();
        let plan = self.explain("find unused data", self.open.prune_plan(&options))?;
        self.lock.confirm()?;
        self.explain("delete unused data", self.open.prune(&options, plan)).map(|()| None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Applies the retention to backups with these numbers of missed volumes, of which the first is from the future.
    fn expired_positions(missed: &[usize], keep: usize) -> Vec<String> {
        let backup = |(position, missed): (i64, &usize)| Backup {
            id: position.to_string(),
            time: Timestamp::from_second(101 - position).unwrap(),
            cluster: String::new(),
            missed: *missed,
            volumes: Vec::new(),
        };
        let backups: Vec<Backup> = (0..).zip(missed).map(backup).collect();
        let expired = expired(backups.iter(), keep.try_into().unwrap(), Timestamp::from_second(100).unwrap());
        expired.into_iter().map(|backup| backup.id.clone()).collect()
    }

    #[test]
    fn incomplete_and_future_backups_never_displace_complete_ones() {
        assert_eq!(expired_positions(&[0, 0, 0, 0], 2), ["3"]);
        assert_eq!(expired_positions(&[0, 1, 1, 1, 0, 0, 0], 2), ["3", "6"]);
    }

    /// Returns the IDs that remain if all but the first backup expire. Each has an ID, and the UID and size of one volume.
    fn kept<const N: usize>(history: [(&str, &str, u64); N]) -> Vec<String> {
        let backups = history.map(|(id, _, size)| Backup {
            id: id.to_owned(),
            time: Timestamp::from_second(id.parse().unwrap()).unwrap(),
            cluster: String::new(),
            missed: 0,
            volumes: vec![("data".to_owned(), size)],
        });
        let uids = history.iter().map(|(id, uid, _)| ((*id, "data"), *uid)).collect();

        let kept = last_copies(&backups, &Vec::from_iter(&backups[1..]), &uids, &mut |_, _| Ok(true)).unwrap();
        kept.into_keys().collect()
    }

    #[test]
    fn a_volume_that_was_created_again_does_not_replace_its_last_predecessor_with_data() {
        assert_eq!(
            kept([("4", "new", 0), ("3", "empty", 0), ("2", "old", 9), ("1", "old", 9), ("0", "oldest", 9)]),
            ["2"]
        );
    }

    #[test]
    fn an_emptied_volume_does_not_replace_its_last_copy_with_data() {
        assert_eq!(
            kept([("4", "new", 0), ("3", "new", 0), ("2", "new", 9), ("1", "new", 9), ("0", "old", 9)]),
            ["0", "2"]
        );
        assert_eq!(kept([("2", "new", 1), ("1", "new", 0), ("0", "new", 9)]), [""; 0]);
    }
}
