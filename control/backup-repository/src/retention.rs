//! Deletes old backups, and the data that only they have used.

use std::num::NonZeroUsize;

use jiff::{SignedDuration, Timestamp};
use rustic_core::PruneOptions;
use rustic_core::repofile::{SnapshotFile, SnapshotId};

use crate::repository::{BACKUP_TAG, CLUSTER, PARTIAL_TAG, name, tag};
use crate::{Backup, Repository, Result};

/// Age at which the snapshots of a backup that never finished are deleted.
const ABANDONED_AGE: SignedDuration = SignedDuration::from_hours(7 * 24);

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

impl Repository {
    /// Keeps the newest backups of a cluster, and deletes its others. Returns their number.
    ///
    /// # Errors
    /// If the storage fails, or the repository is damaged.
    pub fn expire(&mut self, cluster: &str, keep: NonZeroUsize) -> Result<usize> {
        let (backups, now) = (self.backups(), Timestamp::now());
        let expired = expired(backups.iter().filter(|backup| backup.cluster == cluster), keep, now);

        let is_obsolete = |snapshot: &&SnapshotFile| {
            let is_abandoned = now.duration_since(snapshot.time.timestamp()) > ABANDONED_AGE;
            match tag(snapshot, BACKUP_TAG) {
                Some(id) if backups.iter().any(|backup| backup.id == id) => {
                    expired.iter().any(|backup| backup.id == id)
                }
                Some(_) => is_abandoned,
                None => is_abandoned && snapshot.tags.contains(PARTIAL_TAG),
            }
        };
        let (last, volumes): (Vec<_>, Vec<_>) =
            self.snapshots.iter().filter(is_obsolete).partition(|it| name(it) == CLUSTER);

        // A backup becomes invisible before it loses a volume.
        for snapshots in [&last, &volumes] {
            let ids: Vec<SnapshotId> = snapshots.iter().map(|snapshot| snapshot.id).collect();
            self.check("delete old backups", self.open.delete_snapshots(&ids))?;
        }
        if !(last.is_empty() && volumes.is_empty()) {
            self.prune()?;
            self.reload()?;
        }
        Ok(expired.len())
    }

    /// Marks unused data, deletes what was marked at least 23 hours ago, and recovers marked data that is in use again.
    pub(crate) fn prune(&mut self) -> Result<()> {
        self.forget_index();
        let options = PruneOptions::default();
        let plan = self.check("find unused data", self.open.prune_plan(&options))?;
        self.check("delete unused data", self.open.prune(&options, plan))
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
}
