//! Backups, restores and checks of a damaged repository.

use std::fs;
use std::sync::Arc;

use rustic_core::repofile::BlobType;

use super::site::{Site, commit};
use crate::RepositoryError;

fn truncate(site: &Site, name: &str, length: u64) {
    fs::File::options().write(true).open(site.path(name)).unwrap().set_len(length).unwrap();
}

fn remove(site: &Site, name: &str) {
    fs::remove_file(site.path(name)).unwrap();
}

/// Returns the text of a check that fails.
#[track_caller]
fn findings(site: &Site, data_percent: u8) -> String {
    let report = site.open().check(data_percent).unwrap();
    assert!(!report.is_ok(), "{report}");
    report.to_string()
}

fn repair(site: &Site, data_percent: u8) {
    let mut repository = site.open();
    let report = repository.check(data_percent).unwrap();
    repository.repair(&report, &|_| ()).unwrap();
}

#[test]
fn a_backup_stores_lost_data_again() {
    type Damage = fn(&Site, &str);
    let shorten: Damage = |site, name| truncate(site, name, 10);
    let cases: [(BlobType, Damage); 5] = [
        (BlobType::Data, remove),
        (BlobType::Data, shorten),
        (BlobType::Tree, remove),
        (BlobType::Tree, shorten),
        (BlobType::Tree, Site::corrupt),
    ];

    for (kind, damage) in cases {
        let site = Site::new();
        let (id, pack) = (site.back_up("a b"), site.pack_of("a", kind));
        damage(&site, &pack);
        assert_eq!(site.contents(), "? b1");
        let text = findings(&site, 0);
        assert!(text.contains(&pack) && text.contains(&id) && text.contains("cannot restore a\n"), "{text}");

        let mut repository = site.open();
        commit(site.begin(&mut repository, "a b"), "one").unwrap();
        assert!(repository.warnings().concat().contains(&pack));
        assert_eq!(site.contents(), "a1 b1 | a1 b1");
        site.assert_intact();
    }
}

#[test]
fn a_backup_stores_lost_data_again_while_another_command_has_a_lock() {
    let site = Site::new();
    site.back_up("a");
    remove(&site, &site.pack_of("a", BlobType::Data));

    let (_other, index) = (site.open(), site.files("index"));
    site.back_up("a");
    assert_eq!(site.contents(), "a1 | a1");
    assert!(index.iter().all(|name| site.path(name).exists()));
}

#[test]
fn a_backup_that_loses_files_before_its_commit_fails() {
    for directory in ["data", "snapshots"] {
        let site = Site::new();
        let mut repository = site.open();
        let writer = site.begin(&mut repository, "a");
        site.files(directory).iter().for_each(|name| remove(&site, name));

        assert!(matches!(commit(writer, "one"), Err(RepositoryError::Incomplete(name)) if name == "a"));
        assert_eq!(site.contents(), "");
    }
}

#[test]
fn lost_and_damaged_index_files_stop_neither_restores_nor_backups() {
    for (damage, is_repaired) in [(remove as fn(&Site, &str), true), (remove, false), (Site::corrupt, false)] {
        let site = Site::new();
        site.back_up("a b");
        site.files("index").iter().for_each(|name| damage(&site, name));
        assert_eq!(site.contents(), "a1 b1");
        let text = findings(&site, 0);
        assert!(text.contains("missing from the index") && text.contains("--repair"), "{text}");
        assert!(!text.contains("cannot restore"), "{text}");

        if is_repaired {
            repair(&site, 0);
        } else {
            site.back_up("a");
        }
        site.assert_intact();
    }
}

#[test]
fn damaged_content_is_found_by_reading_and_stored_again_after_a_repair() {
    let site = Site::new();
    site.write_file("a", "dir/other", "+");
    site.back_up("a b");
    let pack = site.pack_of("a", BlobType::Data);
    site.corrupt(&pack);

    assert!(site.open().check(0).unwrap().is_ok());
    assert!(site.open().check(50).unwrap().to_string().contains("read 3 of 6 data files"));
    let text = findings(&site, 100);
    assert!(text.contains(&format!("{pack} has damaged content")) && text.contains("--read-data --repair"), "{text}");

    // The intact blob of the pack moves to a new one.
    let blobs = || site.open().survey().unwrap().indexed().map(|pack| pack.blobs.len()).sum::<usize>();
    let before = blobs();
    repair(&site, 100);
    assert_eq!((blobs(), site.path(&pack).exists()), (before - 1, false));
    assert!(findings(&site, 0).contains("cannot restore a\n"));

    site.back_up("a b");
    assert_eq!(site.contents(), "a1+ b1 | a1+ b1");
    site.assert_intact();
}

#[test]
fn a_restore_names_the_pack_with_damaged_content() {
    let site = Site::new();
    site.back_up("a");
    let pack = site.pack_of("a", BlobType::Data);
    site.corrupt(&pack);

    let mut repository = site.open();
    let backup = repository.backups().remove(0);
    let error = repository.read_volume(&backup, "a", &mut |_| Ok(()), &(Arc::new(|_, _| ()) as _)).unwrap_err();
    let id = &pack.rsplit('/').next().unwrap()[..8];
    let expected = format!("cannot read a file of the backup: a part of the pack {id} is unreadable; ");
    assert!(error.to_string().starts_with(&expected), "{error}");
}

#[test]
fn a_pack_that_has_lost_only_its_end_stays_readable() {
    let site = Site::new();
    site.back_up("a");
    let pack = site.pack_of("a", BlobType::Data);
    truncate(&site, &pack, fs::metadata(site.path(&pack)).unwrap().len() - 1);

    assert_eq!(site.contents(), "a1");
    repair(&site, 0);
    assert_eq!(site.contents(), "a1");
    site.assert_intact();
}

#[test]
fn an_unreadable_snapshot_is_a_warning_and_stops_pruning() {
    let site = Site::new();
    site.back_up("a");
    let name = format!("snapshots/{}", "0".repeat(64));
    fs::write(site.path(&name), "").unwrap();

    site.write("a", "a2");
    site.back_up("a");
    assert_eq!(site.contents(), "a2 | a1");
    assert!(site.open().warnings().concat().contains(&name));
    assert!(site.keep(1).postponed.unwrap().contains("unreadable"));
    assert_eq!(site.marked_packs(), 0);
    assert!(findings(&site, 0).contains(&name));

    repair(&site, 0);
    assert_eq!(site.open().warnings(), [""; 0]);
    assert_eq!(site.keep(1).postponed, None);
    assert!(site.marked_packs() > 0);
}

#[test]
fn a_backup_that_has_lost_its_last_snapshot_is_unfinished() {
    let site = Site::new();
    site.back_up("a");
    site.write("a", "a2");
    let id = site.back_up("a");
    let repository = site.open();
    assert_eq!(repository.newest_unfinished(), None);

    let last = repository.snapshots_of(&id).filter(|it| crate::repository::name(it) == crate::repository::CLUSTER);
    repository.delete_snapshots(last).unwrap();
    assert_eq!(site.contents(), "a1");
    assert_eq!(site.open().newest_unfinished(), Some((id.as_str(), repository.backups()[0].time)));
}

#[test]
fn a_storage_that_fails_is_not_taken_for_damage() {
    let site = Site::new();
    site.back_up("a");
    let mut repository = site.open();
    for operations in ["read snapshots/", "read index/", "read data/"] {
        site.refuse(Some(operations));
        assert!(matches!(repository.check(0), Err(RepositoryError::Io(_))), "{operations}");
    }
}
