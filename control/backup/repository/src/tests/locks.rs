//! restic's locking rules.

use std::cell::RefCell;
use std::fs;
use std::time::{Duration, Instant};

use jiff::{SignedDuration, Timestamp};
use rustic_core::PruneOptions;

use super::site::{FAST, Site, commit};
use crate::cipher::{Cipher, hash};
use crate::lock::{LockFile, Timing};
use crate::{Access, Directory, RepositoryError, Storage};

/// Larger than any PID that Linux assigns.
const DEAD_PID: i32 = i32::MAX;

fn restic_lock(exclusive: bool) -> LockFile {
    LockFile { exclusive, hostname: "elsewhere".to_owned(), pid: DEAD_PID, bireme_scope: None, ..LockFile::own() }
}

fn add_lock(site: &Site, cipher: &Cipher, lock: &LockFile) -> String {
    let content = cipher.encode(lock).unwrap();
    let name = format!("locks/{}", hash(&content).to_hex().as_str());
    Directory(site.path("")).write(&name, content).unwrap();
    name
}

fn wait_until(mut condition: impl FnMut() -> bool) {
    let started = Instant::now();
    while !condition() {
        assert!(started.elapsed() < Duration::from_secs(120));
        std::thread::sleep(Duration::from_millis(5));
    }
}

#[test]
fn an_open_repository_refreshes_its_lock_and_removes_it() {
    let site = Site::new();
    let repository = site.open();
    let [name] = site.files("locks").try_into().unwrap();
    let lock: LockFile = repository.cipher.decode(&fs::read(site.path(&name)).unwrap()).unwrap();
    assert_eq!((lock.exclusive, lock.pid.cast_unsigned()), (false, std::process::id()));
    drop(repository);

    let timing = Timing { refresh: Duration::from_millis(10), ..FAST };
    let mut repository = site.open_with(Access::Write, timing, &|_| ()).unwrap();
    let first = site.files("locks");
    wait_until(|| site.files("locks").iter().all(|name| !first.contains(name)));
    // `restic unlock` probes the holder in this way.
    nix::sys::signal::raise(nix::sys::signal::Signal::SIGHUP).unwrap();
    commit(site.begin(&mut repository, "a"), "one").unwrap();

    drop(repository);
    assert_eq!(site.files("locks"), [""; 0]);
}

#[test]
fn retention_changes_nothing_while_restic_has_a_lock_and_catches_up() {
    let site = Site::new();
    site.back_up("a");
    site.write("a", "a2");
    site.back_up("a");
    let lock = add_lock(&site, &site.open().cipher, &restic_lock(false));

    let index = site.files("index");
    let notes = site.keep(1).notes().concat();
    assert!(notes.contains("locked by restic (PID 2147483647 of ") && notes.contains(" on elsewhere"), "{notes}");
    assert_eq!((site.contents().as_str(), site.files("index")), ("a2 | a1", index));

    fs::remove_file(site.path(&lock)).unwrap();
    assert_eq!(site.keep(1).notes(), [""; 0]);
    assert_eq!(site.contents(), "a2");
    assert!(site.marked_packs() > 0);
}

#[test]
fn two_clusters_back_up_at_once_and_the_last_one_prunes() {
    let site = Site::new();
    site.back_up("a");
    site.write("a", "a2");

    // The other cluster has a volume of the same name, and builds on the snapshot that expires.
    let mut other = site.open();
    site.back_up("a");
    let report = site.keep(1);
    assert!(report.deleted == 1 && report.notes().concat().contains("locked by bireme"), "{report:?}");
    assert_eq!(site.marked_packs(), 0);

    commit(site.begin(&mut other, "a b"), "two").unwrap();
    assert_eq!(other.expire("two", 1.try_into().unwrap()).unwrap().postponed, None);
    drop(other);
    assert_eq!(site.contents(), "a2 b1 | a2");
    assert!(site.marked_packs() > 0);
    site.assert_intact();
}

#[test]
fn an_exclusive_lock_is_awaited_for_a_limited_time() {
    let site = Site::new();
    let lock = add_lock(&site, &site.open().cipher, &restic_lock(true));
    let error = site.open_with(Access::Read, FAST, &|_| ()).unwrap_err();
    assert!(matches!(&error, RepositoryError::Locked { holder, .. } if holder.contains("on elsewhere")), "{error}");
    assert_eq!(site.files("locks"), [lock.as_str()]);

    let message = RefCell::new(String::new());
    let finish = |line: &str| {
        message.borrow_mut().push_str(line);
        fs::remove_file(site.path(&lock)).unwrap();
    };
    site.open_with(Access::Write, Timing { wait: Timing::DEFAULT.wait, ..FAST }, &finish).unwrap();
    assert!(message.borrow().contains("on elsewhere"));
}

#[test]
fn only_old_locks_and_those_of_dead_local_processes_are_stale() {
    let site = Site::new();
    let (cipher, own) = (site.open().cipher.clone(), LockFile { exclusive: true, ..LockFile::own() });
    let aged = |minutes| LockFile {
        time: (Timestamp::now() - SignedDuration::from_mins(minutes)).to_string(),
        ..restic_lock(true)
    };

    for (lock, is_stale) in [
        (aged(31), true),
        (aged(20), false),
        (LockFile { pid: DEAD_PID, ..own.clone() }, true),
        (LockFile { pid: DEAD_PID, bireme_scope: None, ..own.clone() }, true),
        (LockFile { pid: DEAD_PID, bireme_scope: Some("a container".to_owned()), ..own.clone() }, false),
        (own.clone(), false),
    ] {
        let name = add_lock(&site, &cipher, &lock);
        assert_eq!(site.open_with(Access::Write, FAST, &|_| ()).is_ok(), is_stale, "{lock:?}");
        assert_eq!(fs::remove_file(site.path(&name)).is_err(), is_stale, "{lock:?}");
    }
}

#[test]
fn a_damaged_lock_stops_pruning_but_not_backups() {
    let site = Site::new();
    let lock = add_lock(&site, &site.open().cipher, &restic_lock(false));
    site.corrupt(&lock);

    site.back_up("a");
    assert!(site.open().warnings().concat().contains(&lock));
    assert!(site.keep(1).postponed.unwrap().contains(&lock));
}

#[test]
fn a_backup_that_has_lost_its_lock_is_not_committed() {
    let site = Site::new();
    let mut repository = site.open();
    let writer = site.begin(&mut repository, "a");
    site.files("locks").iter().for_each(|name| fs::remove_file(site.path(name)).unwrap());
    assert!(matches!(commit(writer, "one"), Err(RepositoryError::LockLost(_))));
    drop(repository);

    let timing = Timing { refresh: Duration::from_millis(10), lifetime: Duration::from_millis(200), ..FAST };
    let mut repository = site.open_with(Access::Write, timing, &|_| ()).unwrap();
    site.refuse(Some("write locks/"));
    wait_until(|| !repository.backend.lease.is_valid());
    site.refuse(None);
    assert!(commit(repository.begin_backup(), "one").unwrap_err().to_string().contains("keep its lock"));
    assert_eq!(site.contents(), "");
}

#[test]
fn a_read_only_repository_can_be_restored_and_checked() {
    let site = Site::new();
    site.back_up("a");
    site.refuse(Some("write"));

    assert_eq!(site.contents(), "a1");
    let mut repository = site.open_with(Access::Read, FAST, &|_| ()).unwrap();
    assert!(repository.check(100).unwrap().is_ok());
    assert!(repository.warnings().concat().contains("without a lock"));
    assert!(matches!(repository.expire("one", 1.try_into().unwrap()), Err(RepositoryError::LockLost(_))));
    assert!(site.open_with(Access::Write, FAST, &|_| ()).is_err());
}

#[test]
fn a_backup_recovers_data_that_a_client_without_locks_has_just_pruned() {
    let site = Site::new();
    let first = site.back_up("a");
    site.write("a", "a2");
    site.back_up("a");
    site.write("a", "a1");

    let mut slow = site.open();
    let mut writer = slow.begin_backup();
    let copy = writer.begin_volume("a", 0);
    let old = site.open();
    old.open.delete_snapshots(&old.snapshots_of(&first).map(|it| it.id).collect::<Vec<_>>()).unwrap();
    let options = PruneOptions::default();
    old.open.prune(&options, old.open.prune_plan(&options).unwrap()).unwrap();

    let copy = site.copy(&mut writer, copy, "a");
    writer.finish_volumes(&[copy]).unwrap();
    commit(writer, "one").unwrap();
    drop((slow, old));
    assert_eq!(site.contents(), "a1 | a2");
    assert!(site.open().check(0).unwrap().is_ok());
    assert_eq!(site.keep(1).postponed, None);
    site.assert_intact();
}
