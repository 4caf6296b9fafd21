//! Checks the structure of a repository, and a share of its data.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fmt;

use rustic_core::repofile::{PackId, SnapshotFile};
use rustic_core::{FileType, Id};

use crate::backend::{self, if_present};
use crate::cipher::hash;
use crate::index::Fault;
use crate::repository::{BACKUP_TAG, CLUSTER, PARTIAL_TAG, VOLUMES_TAG, count, name, tag};
use crate::verification::Condition;
use crate::{Backup, Repository, Result};

/// Maximum number of damaged files that a report prints.
const FILES_PRINTED_MAX: usize = 100;

/// The result of a check. Its text names the damage, and says what to do.
#[derive(Clone, Debug, Default)]
pub struct CheckReport {
    location: String,
    backups: usize,
    packs: usize,
    packs_read: usize,
    damaged_files: BTreeSet<(String, Fault)>,
    /// Descriptions of the backups that cannot be restored completely, each with its affected parts.
    affected: BTreeMap<String, BTreeSet<String>>,
    /// The packs that snapshots need.
    pub(crate) used_packs: HashSet<PackId>,
    /// The snapshots of interrupted passes that lack data. They stop pruning.
    pub(crate) damaged_partials: Vec<Id>,
}

impl CheckReport {
    /// Whether the check has found no damage.
    #[must_use]
    pub fn is_ok(&self) -> bool {
        self.damaged_files.is_empty() && self.affected.is_empty()
    }

    /// Returns a line for each damaged file.
    pub fn damaged_files(&self) -> impl Iterator<Item = String> {
        self.damaged_files.iter().map(|(file, fault)| format!("{file} {fault}"))
    }

    fn advice(&self) -> Vec<String> {
        let is_key = |file: &str| file.starts_with(FileType::Key.dirname());
        let mut advice = Vec::new();
        if self.damaged_files.iter().any(|(_, fault)| *fault != Fault::NotIndexed) {
            advice.push("If you have a copy of the repository, restore the damaged files from it.".to_owned());
        }
        if self.damaged_files.iter().any(|(file, _)| !is_key(file)) {
            let has_content = self.damaged_files.iter().any(|(_, fault)| *fault == Fault::WrongContent);
            let flags = if has_content { "--read-data --repair" } else { "--repair" };
            advice.push(format!(
                "Run `bireme volume check {flags}`, which keeps all readable data and removes the rest."
            ));
        }
        if !self.affected.is_empty() {
            advice.push("Take a backup. It stores the lost data again if the volumes still have it.".to_owned());
            advice.push(
                "Delete backups that stay damaged with `bireme volume forget --backup ID`, and other snapshots with restic. \
                 Until then, their other volumes can be restored, but no space is freed."
                    .to_owned(),
            );
        }
        advice
    }
}

impl fmt::Display for CheckReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { location, backups, packs, packs_read, .. } = self;
        let verdict = if self.is_ok() { "has no errors" } else { "is damaged" };
        let plural = if *backups == 1 { "" } else { "s" };
        write!(f, "the repository {location} {verdict}: checked the structure of {backups} backup{plural}")?;
        if *packs_read > 0 {
            write!(f, ", and read {packs_read} of {packs} data files")?;
        }

        self.damaged_files().take(FILES_PRINTED_MAX).try_for_each(|line| write!(f, "\n  {line}"))?;
        if self.damaged_files.len() > FILES_PRINTED_MAX {
            write!(f, "\n  {} more files are damaged", self.damaged_files.len() - FILES_PRINTED_MAX)?;
        }
        for (backup, parts) in &self.affected {
            write!(f, "\n  {backup} cannot restore {}", Vec::from_iter(parts.iter().map(String::as_str)).join(", "))?;
        }
        self.advice().iter().try_for_each(|line| write!(f, "\n{line}"))
    }
}

fn describe(backup: &Backup) -> String {
    format!("backup {} of {:.0}", backup.id, backup.time)
}

impl Repository {
    /// Checks that every snapshot has its data, and reads a random share of the packs; none for 0, and all for 100.
    ///
    /// # Errors
    /// If the storage fails. Damage is no error, but part of the report.
    pub fn check(&mut self, data_percent: u8) -> Result<CheckReport> {
        self.backend.clear_caches();
        self.corrupt_packs.clear();
        self.reload()?;
        let mut report = CheckReport { location: self.location(), ..CheckReport::default() };

        let mut state = self.survey()?;
        let mut packs = state.packs();
        packs.retain(|pack| state.fault(pack) != Some(Fault::Missing));
        packs.sort_by_cached_key(|_| rand::random::<u64>());
        report.packs = packs.len();
        report.packs_read = (packs.len() * usize::from(data_percent.min(100))).div_ceil(100);
        self.read_packs(&packs[..report.packs_read])?;
        if !self.corrupt_packs.is_empty() {
            state = self.survey()?;
        }

        if self.check_snapshots(&mut report)? == Condition::TreeUnreadable {
            self.read_tree_packs()?;
            state = self.survey()?;
        }
        self.check_counts(&mut report);

        let not_indexed = state.not_indexed(&report.used_packs);
        let not_indexed = not_indexed.iter().map(|pack| (backend::name(FileType::Pack, &pack.id), Fault::NotIndexed));
        let snapshots =
            self.unreadable_snapshots.iter().map(|id| (backend::name(FileType::Snapshot, id), Fault::Unreadable));
        report.damaged_files.extend(state.damage().into_iter().chain(not_indexed).chain(snapshots));
        for id in self.backend.ids(FileType::Key)? {
            if if_present(self.backend.read(FileType::Key, &id))?.is_some_and(|content| hash(&content) != id) {
                report.damaged_files.insert((backend::name(FileType::Key, &id), Fault::Unreadable));
            }
        }
        Ok(report)
    }

    /// Adds the snapshots that lack data to a report, and returns the worst condition.
    fn check_snapshots(&mut self, report: &mut CheckReport) -> Result<Condition> {
        let (mut walker, backups, mut worst) = (self.walker()?, self.backups(), Condition::Intact);
        let owner = |snapshot: &SnapshotFile| match tag(snapshot, BACKUP_TAG) {
            Some(id) => {
                backups.iter().find(|it| it.id == id).map_or_else(|| format!("the unfinished backup {id}"), describe)
            }
            None => format!("restic's snapshot {}", snapshot.id),
        };

        for snapshot in &self.snapshots {
            let condition = walker.walk(snapshot)?;
            worst = worst.max(condition);
            if condition == Condition::Intact {
                continue;
            }

            if snapshot.tags.contains(PARTIAL_TAG) {
                report.damaged_partials.push(*snapshot.id);
                report.damaged_files.insert((backend::name(FileType::Snapshot, &snapshot.id), Fault::Unreadable));
            } else {
                let part =
                    if name(snapshot) == CLUSTER { "the cluster and its list of volumes" } else { name(snapshot) };
                report.affected.entry(owner(snapshot)).or_default().insert(part.to_owned());
            }
        }
        report.used_packs = walker.used_packs;
        Ok(worst)
    }

    /// Adds the backups that have lost snapshots to a report.
    fn check_counts(&self, report: &mut CheckReport) {
        for backup in self.backups() {
            report.backups += 1;
            let expected = self.snapshots_of(&backup.id).filter_map(|snapshot| count(snapshot, VOLUMES_TAG)).min();
            let lost = expected.unwrap_or(0).saturating_sub(backup.volumes.len());
            if lost > 0 {
                let part = format!("{lost} of its volumes (lost from `snapshots`)");
                report.affected.entry(describe(&backup)).or_default().insert(part);
            }
        }
    }
}
