//! Finds the volumes to restore, each in the backup that has it.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use backup_repository::Backup;
use std_ext::CollectBTree;

use crate::inventory::{Inventory, Outcome, SavedVolume, matches};

/// Returns the inventory of a backup.
type ReadInventory<'a> = &'a mut dyn FnMut(&Backup) -> anyhow::Result<Rc<Inventory>>;

/// A volume in a backup.
#[derive(Clone, Debug)]
pub(super) struct Selected {
    pub(super) volume: SavedVolume,
    pub(super) backup: Rc<Backup>,
    /// The nodes of all volumes in that backup.
    pub(super) nodes: Rc<BTreeSet<String>>,
}

fn is_missed(volume: &SavedVolume) -> bool {
    matches!(volume.outcome, Outcome::Missed(_))
}

/// Returns the volumes of a backup that a filter accepts.
fn volumes_of(backup: &Backup, inventory: &Inventory, is_wanted: &dyn Fn(&str) -> bool) -> Vec<Selected> {
    let nodes = inventory.volumes.iter().map(|volume| volume.node.clone()).filter(|node| !node.is_empty());
    let (backup, nodes) = (Rc::new(backup.clone()), Rc::new(nodes.collect_btree::<BTreeSet<_>>()));
    let select = |volume: &SavedVolume| Selected {
        volume: volume.clone(),
        backup: Rc::clone(&backup),
        nodes: Rc::clone(&nodes),
    };
    inventory.volumes.iter().filter(|volume| is_wanted(&volume.name)).map(select).collect()
}

/// Returns the volumes that match a pattern in the first of the backups that has any.
///
/// A volume that this backup has missed is taken from an earlier one. If none has it, it stays in the result as missed. A
/// backup that has missed all of them, such as the first one of a rebuilt cluster, does not hide the volumes of the next.
pub(super) fn select(backups: &[Backup], read: ReadInventory<'_>, pattern: &str) -> anyhow::Result<Vec<Selected>> {
    let mut selected: BTreeMap<String, Selected> = BTreeMap::new();
    for backup in backups {
        let missed: Vec<String> =
            selected.values().filter(|it| is_missed(&it.volume)).map(|it| it.volume.name.clone()).collect();
        if !selected.is_empty() && missed.is_empty() {
            break;
        }

        let (is_first, has_none) = (selected.is_empty(), selected.len() == missed.len());
        for found in volumes_of(backup, &*read(backup)?, &|name| matches(pattern, name)) {
            let name = found.volume.name.clone();
            let replaced = missed.iter().find(|missed| !is_missed(&found.volume) && matches(missed, &name));
            if is_first || replaced.is_some() || (has_none && !is_missed(&found.volume)) {
                replaced.map(|replaced| selected.remove(replaced));
                selected.insert(name, found);
            }
        }
    }
    Ok(selected.into_values().collect())
}

/// Takes volumes that must be from one moment from the first of the backups that has them all. If none has, they count as
/// missed.
pub(super) fn align(backups: &[Backup], read: ReadInventory<'_>, group: &mut [&mut Selected]) -> anyhow::Result<()> {
    let ids: BTreeSet<&str> = group.iter().map(|it| it.backup.id.as_str()).collect_btree();
    if ids.len() <= 1 || group.iter().any(|it| is_missed(&it.volume)) {
        return Ok(());
    }

    let names: Vec<String> = group.iter().map(|it| it.volume.name.clone()).collect();
    for backup in backups {
        let mut found = volumes_of(backup, &*read(backup)?, &|name| names.iter().any(|it| it == name));
        found.retain(|it| !is_missed(&it.volume));
        if found.len() == group.len() {
            for found in found {
                group.iter_mut().filter(|it| it.volume.name == found.volume.name).for_each(|it| **it = found.clone());
            }
            return Ok(());
        }
    }

    let reason = format!("no backup has {} from one moment: restore them with separate commands", names.join(" and "));
    group.iter_mut().for_each(|it| it.volume.outcome = Outcome::Missed(reason.clone()));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::inventory::Definition;

    /// Each backup is a list of names, in which `!` marks a missed volume. The first backup has the ID 0.
    fn selected(backups: &[&str], pattern: &str, is_one_pod: bool) -> String {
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
            group: None,
            workload: None,
        };
        let mut read = |backup: &Backup| {
            let volumes = backups[backup.id.parse::<usize>()?].split(' ').map(volume).collect();
            Ok(Rc::new(Inventory { volumes, ..Inventory::default() }))
        };

        let backups: Vec<Backup> = (0..backups.len()).map(backup).collect();
        let mut found = select(&backups, &mut read, pattern).unwrap();
        if is_one_pod {
            align(&backups, &mut read, &mut found.iter_mut().collect::<Vec<_>>()).unwrap();
        }
        let mark = |it: &Selected| if it.volume.outcome == Outcome::Saved { "" } else { "!" };
        found.iter().map(|it| format!("{}{}@{}", mark(it), it.volume.name, it.backup.id)).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn missed_and_deleted_volumes_come_from_earlier_backups() {
        let backups = ["a !b !d/* !never", "a !b d/1 d/2 deleted", "a b d/3 deleted"];

        assert_eq!(selected(&backups, "*", false), "a@0 b@2 d/1@1 d/2@1 !never@0");
        assert_eq!(selected(&backups, "deleted", false), "deleted@1");
        assert_eq!(selected(&backups[..1], "b", false), "!b@0");
        assert_eq!(selected(&backups, "unknown", false), "");
    }

    #[test]
    fn a_backup_that_has_missed_everything_hides_nothing() {
        assert_eq!(selected(&["!a", "a d/1"], "*", false), "a@1 d/1@1");
    }

    #[test]
    fn the_volumes_of_one_pod_come_from_one_backup_or_not_at_all() {
        assert_eq!(selected(&["data !wal", "!data wal", "data wal"], "*", true), "data@2 wal@2");
        assert_eq!(selected(&["data !wal", "!data wal"], "*", true), "!data@0 !wal@1");
    }
}
