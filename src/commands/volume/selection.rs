//! Finds the volumes to restore, each in the backup that has it.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context;
use backup_repository::{Backup, Repository};

use crate::roles::backup::inventory::{self, INVENTORY_FILE, Outcome, SavedVolume, matches};

/// A volume in a backup.
#[derive(Clone, Debug)]
pub(super) struct Selected {
    pub(super) volume: SavedVolume,
    pub(super) backup: Backup,
    /// The nodes of all volumes in that backup.
    pub(super) nodes: BTreeSet<String>,
}

pub(super) fn read_inventory(repository: &mut Repository, backup: &Backup) -> anyhow::Result<Vec<SavedVolume>> {
    let mut file = Vec::new();
    repository.read_file(backup, INVENTORY_FILE, &mut file)?;
    inventory::decode(&file).with_context(|| format!("backup {}", backup.id))
}

/// Returns the volumes that match a pattern in the first of the backups that has any.
///
/// A volume that this backup has missed is taken from an earlier one. If none has it, it stays in the result as missed.
pub(super) fn select(
    backups: &[Backup],
    read: &mut dyn FnMut(&Backup) -> anyhow::Result<Vec<SavedVolume>>,
    pattern: &str,
) -> anyhow::Result<Vec<Selected>> {
    let mut selected: BTreeMap<String, Selected> = BTreeMap::new();
    let is_missed = |volume: &SavedVolume| matches!(volume.outcome, Outcome::Missed(_));

    for backup in backups {
        let missed: Vec<String> =
            selected.values().filter(|it| is_missed(&it.volume)).map(|it| it.volume.name.clone()).collect();
        if !selected.is_empty() && missed.is_empty() {
            break;
        }

        let (volumes, is_first) = (read(backup)?, selected.is_empty());
        let nodes: BTreeSet<String> = volumes.iter().map(|volume| volume.node.clone()).collect();
        for volume in volumes.into_iter().filter(|volume| matches(pattern, &volume.name)) {
            let replaced = missed.iter().find(|name| !is_missed(&volume) && matches(name, &volume.name));
            if is_first || replaced.is_some() {
                selected.retain(|name, _| Some(name) != replaced);
                selected.insert(volume.name.clone(), Selected { volume, backup: backup.clone(), nodes: nodes.clone() });
            }
        }
    }
    Ok(selected.into_values().collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::roles::backup::inventory::Definition;

    /// Each backup is a list of names, in which `!` marks a missed volume. The first backup has the ID 0.
    fn selected(backups: &[&str], pattern: &str) -> String {
        let backup = |id: usize| Backup {
            id: id.to_string(),
            time: api::meta::Timestamp::UNIX_EPOCH,
            cluster: String::new(),
            missed: 0,
            volumes: Vec::new(),
        };
        let volume = |text: &str| SavedVolume {
            name: text.trim_start_matches('!').to_owned(),
            node: String::new(),
            definition: Definition::Docker { name: String::new(), labels: BTreeMap::new() },
            outcome: if text.starts_with('!') { Outcome::Missed(String::new()) } else { Outcome::Saved },
        };
        let mut read = |backup: &Backup| Ok(backups[backup.id.parse::<usize>()?].split(' ').map(volume).collect());

        let found = select(&(0..backups.len()).map(backup).collect::<Vec<_>>(), &mut read, pattern).unwrap();
        let mark = |it: &Selected| if it.volume.outcome == Outcome::Saved { "" } else { "!" };
        found.iter().map(|it| format!("{}{}@{}", mark(it), it.volume.name, it.backup.id)).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn missed_and_deleted_volumes_come_from_earlier_backups() {
        let backups = ["a !b !d/* !never", "a !b d/1 d/2 deleted", "a b d/3 deleted"];

        assert_eq!(selected(&backups, "*"), "a@0 b@2 d/1@1 d/2@1 !never@0");
        assert_eq!(selected(&backups, "deleted"), "deleted@1");
        assert_eq!(selected(&backups[..1], "b"), "!b@0");
        assert_eq!(selected(&backups, "unknown"), "");
    }
}
