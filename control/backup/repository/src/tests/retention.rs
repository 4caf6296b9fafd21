//! Retention keeps the last intact copy of each volume.

use std::fs;

use rustic_core::FileType;
use rustic_core::repofile::BlobType;

use super::site::{Site, commit};
use crate::{RepositoryError, backend, repository};

/// Takes a backup with `a1 b1`, changes both volumes, and returns the backup's ID.
fn first_backup(site: &Site) -> String {
    let id = site.back_up("a b");
    site.write("a", "a2");
    site.write("b", "b2");
    id
}

#[test]
fn an_expired_backup_is_reduced_to_the_volumes_that_later_ones_lack() {
    let site = Site::new();
    let first = first_backup(&site);
    for _ in 0..2 {
        site.back_up("a");
        let notes = site.keep(1).notes().concat();
        assert!(notes.contains(&format!("last copy of b in the expired backup {first}")), "{notes}");
        assert_eq!(site.contents(), "a2 | b1");
    }
    site.assert_intact();

    let repository = site.open();
    let state: Vec<_> = repository.backups().iter().map(|it| (it.missed, repository.is_reduced(it))).collect();
    assert_eq!(state, [(0, false), (1, true)]);
    drop(repository);

    // Another cluster's volume of the same name is no copy of this one.
    commit(site.begin(&mut site.open(), "b"), "two").unwrap();
    assert_eq!(site.keep(1).last_copies.len(), 1);
    site.back_up("a b");
    assert_eq!(site.keep(1).notes(), [""; 0]);
    assert_eq!(site.contents(), "a2 b2 | b2");
}

#[test]
fn an_interrupted_reduction_is_finished_later() {
    let site = Site::new();
    first_backup(&site);
    site.back_up("a");

    site.refuse(Some("remove snapshots/"));
    site.open().expire("one", 1.try_into().unwrap()).unwrap_err();
    site.refuse(None);
    assert_eq!(site.contents(), "a2 | a1 b1");

    site.keep(1);
    assert_eq!((site.contents().as_str(), site.files("snapshots").len()), ("a2 | b1", 4));
    assert_eq!(site.open().backups()[1].missed, 1);
}

#[test]
fn a_damaged_copy_does_not_displace_an_intact_one() {
    let site = Site::new();
    first_backup(&site);
    let second = site.back_up("a b");
    fs::remove_file(site.path(&site.pack_of("b", BlobType::Data))).unwrap();

    assert!(site.keep(1).postponed.unwrap().contains("volume check"));
    assert_eq!(site.contents(), "a2 ? | b1");

    assert_eq!(site.open().forget(&second, &|_| ()).unwrap().postponed, None);
    assert_eq!(site.contents(), "b1");
    site.assert_intact();
}

#[test]
fn a_backup_that_has_lost_a_snapshot_is_incomplete() {
    let site = Site::new();
    first_backup(&site);
    let second = site.back_up("a b");
    let lost = site.open().snapshots_of(&second).find(|it| repository::name(it) == "b").unwrap().id;
    fs::remove_file(site.path(&backend::name(FileType::Snapshot, &lost))).unwrap();

    assert_eq!(site.open().backups()[0].missed, 1);
    assert!(site.open().check(0).unwrap().to_string().contains("cannot restore 1 of its volumes"));
    site.keep(1);
    assert_eq!(site.contents(), "a2 | a1 b1");
}

#[test]
fn a_volume_whose_attempt_has_failed_is_no_copy() {
    let site = Site::new();
    first_backup(&site);
    let mut repository = site.open();
    let mut writer = site.begin(&mut repository, "a");
    let copy = writer.begin_volume("b", 0);
    let copy = site.copy(&mut writer, copy, "b");

    site.refuse(Some("remove snapshots/"));
    writer.finish_volumes(&[copy]).unwrap_err();
    site.refuse(None);
    commit(writer, "one").unwrap();
    site.keep(1);
    assert_eq!(site.contents(), "a2 | b1");
}

#[test]
fn a_backup_of_any_cluster_is_forgotten_under_the_exclusive_lock() {
    let site = Site::new();
    site.back_up("a");
    let id = commit(site.begin(&mut site.open(), "b"), "two").unwrap();
    assert!(matches!(site.open().forget("unknown", &|_| ()), Err(RepositoryError::UnknownBackup(_))));

    let other = site.open();
    assert!(matches!(site.open().forget(&id, &|_| ()), Err(RepositoryError::Locked { .. })));
    assert_eq!(site.contents(), "b1 | a1");
    drop(other);

    site.open().forget(&id, &|_| ()).unwrap();
    assert_eq!(site.contents(), "a1");
    assert!(site.marked_packs() > 0);
}
